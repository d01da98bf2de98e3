use super::*;
use crate::device::Presence;
use crate::limits::INDEXED_TAGS_MAX;

fn update(identity: &IdentityId, connected: bool, sequence: u64) -> Command {
    let presence = Presence { connected, sequence, ..Presence::default() };
    Command::UpdatePresence { identity: identity.clone(), presence }
}

#[test]
fn presence_is_stored_only_if_newer_and_registered() {
    let mut records = with_device();
    let known = identity("d");
    let unknown = identity("x");
    for (sequence, connected, kept) in [(5, true, 5), (6, false, 6), (5, true, 6), (6, true, 6)] {
        assert_eq!(run(update(&known, connected, sequence), &mut records), Outcome::Done);
        assert_eq!(records.presences[&known].sequence, kept);
    }
    assert!(records.presences[&known].connected, "an update with the same sequence number");
    assert_eq!(run(update(&unknown, true, 1), &mut records), Outcome::Done);
    assert!(!records.presences.contains_key(&unknown));
    let precondition = IfMatch::Any;
    run(Command::DeleteDevice { id: known.device.clone(), precondition }, &mut records);
    assert!(records.presences.is_empty());
}

#[test]
fn sequence_numbers_increase_even_if_the_clock_goes_back() {
    let mut presence = Presence::default();
    let mut last = 0;
    for now in [10, 10, 9, 11, 0, 12, u64::MAX, u64::MAX] {
        presence.sequence = presence.next_sequence(UnixMs(now));
        assert!(presence.sequence > last || last == u64::MAX, "{now}");
        last = presence.sequence;
    }
}

#[test]
fn number_of_indexed_tags_is_limited() {
    let mut records = Memory::default();
    let paths =
        |count: usize, bytes: usize| Command::SetIndexedTags(vec!["p".repeat(bytes); count]);
    for (command, good) in [
        (paths(INDEXED_TAGS_MAX, 1024), true),
        (paths(0, 0), true),
        (paths(INDEXED_TAGS_MAX + 1, 1), false),
        (paths(1, 0), false),
        (paths(1, 1025), false),
    ] {
        assert_eq!(run(command, &mut records) == Outcome::Done, good);
    }
}
