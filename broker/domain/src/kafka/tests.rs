use std::collections::BTreeMap;

use bytes::Bytes;
use proptest::prelude::*;

use super::GroupError::*;
use super::limits::*;
use super::*;
use crate::partition::Stream;
use crate::time::UnixMs;

fn at(seconds: u64) -> Moment {
    Moment { time: UnixMs(1 + seconds * 1000), ticks_ms: seconds * 1000 }
}

fn partition(partition: u32) -> LogPartition {
    LogPartition { log: Stream::BUILT_IN, partition }
}

/// `a.1` and `a.2` are two runs of the static member `a`.
fn caller(id: &str, generation: i32) -> Caller {
    let instance_id = id.split_once('.').map(|(instance, _)| instance.to_owned());
    Caller { id: MemberId(id.into()), instance_id, generation: Some(generation) }
}

/// With a session timeout of 10 s and a rebalance timeout of 20 s.
fn request(id: &str) -> Join {
    let Caller { id, instance_id, .. } = caller(id, 0);
    let member = Member {
        instance_id,
        session_timeout_ms: 10_000,
        rebalance_timeout_ms: 20_000,
        protocols: vec![("range".into(), Bytes::new())],
        ..Member::default()
    };
    Join { id, is_new: true, confirms_id: false, protocol_type: "consumer".into(), member }
}

fn join(group: &mut Group, id: &str, seconds: u64) -> Option<Generation> {
    group.join(request(id), at(seconds)).unwrap();
    group.poll_join(&caller(id, 0), at(seconds)).unwrap()
}

fn assignments<'a>(
    owners: impl IntoIterator<Item = (&'a str, u8)>,
) -> BTreeMap<MemberId, MemberAssignment> {
    let all = owners.into_iter().map(|(id, number)| {
        (
            MemberId(id.into()),
            MemberAssignment {
                encoded: vec![number].into(),
                partitions: vec![partition(number.into())],
            },
        )
    });
    all.collect()
}

fn offsets(number: u32, offset: i64) -> Offsets {
    [(partition(number), CommittedOffset::at(offset))].into()
}

/// A group after its first joins, at 3 s.
fn joined(ids: &[&str]) -> Group {
    let mut group = Group::new(GroupRecord { partitions: 2, ..GroupRecord::default() }, at(0));
    for id in ids {
        assert_eq!(join(&mut group, id, 0), None);
    }
    group.tick(at(3));
    group
}

fn stable(ids: &[&str]) -> Group {
    let mut group = joined(ids);
    group.sync(&caller(ids[0], 1), &assignments(ids.iter().copied().zip(0..)), at(3)).unwrap();
    group
}

fn last_cause(group: &Group) -> RebalanceCause {
    group.record().rebalances.last().unwrap().cause
}

#[test]
fn only_the_leader_sees_the_members_and_assigns() {
    let mut group = joined(&["a", "b"]);
    for (id, members) in [("a", 2), ("b", 0)] {
        let generation = group.poll_join(&caller(id, 0), at(3)).unwrap().unwrap();
        assert_eq!((generation.number, generation.members.len()), (1, members));
    }
    let greedy = assignments([("b", 0)]);
    assert_eq!(group.sync(&caller("b", 1), &greedy, at(3)), Ok(None));
    group.sync(&caller("a", 1), &assignments([("a", 0), ("b", 1)]), at(3)).unwrap();
    assert_eq!(group.sync(&caller("b", 1), &greedy, at(3)), Ok(Some(vec![1].into())));
}

#[test]
fn invalid_joins_change_nothing() {
    type Change = fn(&mut Join);
    let cases: [(Change, _); 7] = [
        (|join| join.confirms_id = true, MemberIdRequired),
        (|join| join.is_new = false, UnknownMember),
        (|join| join.member.session_timeout_ms = 5999, InvalidSessionTimeout),
        (|join| join.protocol_type = "connect".into(), InconsistentProtocol),
        (|join| join.member.protocols[0].0 = "sticky".into(), InconsistentProtocol),
        (|join| join.member.instance_id = Some("i".repeat(257)), InvalidRequest),
        (|join| join.member.protocols[0].1 = vec![0; GROUP_BYTES_MAX].into(), Full),
    ];
    for (change, error) in cases {
        let (mut group, mut join) = (stable(&["a"]), request("b"));
        change(&mut join);
        assert_eq!(group.join(join, at(4)), Err(error));
        assert_eq!(group.record(), stable(&["a"]).record());
    }
}

#[test]
fn a_silent_member_is_removed_but_a_waiting_one_is_not() {
    let mut group = stable(&["a", "b", "c"]);
    group.heartbeat(&caller("a", 1), at(12)).unwrap();
    group.heartbeat(&caller("b", 1), at(12)).unwrap();
    group.tick(at(13));
    assert_eq!(last_cause(&group), RebalanceCause::SessionTimeout);
    assert_eq!(group.heartbeat(&caller("c", 1), at(13)), Err(UnknownMember));
    assert_eq!(join(&mut group, "b", 13), None);
    // The leader is alive, but does not join within the rebalance timeout.
    assert_eq!(group.heartbeat(&caller("a", 1), at(32)), Err(Rebalancing));
    group.tick(at(33));
    let generation = group.poll_join(&caller("b", 1), at(33)).unwrap().unwrap();
    assert_eq!(
        (generation.number, generation.leader.0.as_str(), generation.members.len()),
        (2, "b", 1)
    );
}

#[test]
fn a_leader_that_does_not_assign_is_removed() {
    let mut group = joined(&["a", "b"]);
    group.sync(&caller("b", 1), &BTreeMap::new(), at(3)).unwrap();
    group.heartbeat(&caller("a", 1), at(22)).unwrap();
    group.tick(at(23));
    assert_eq!(last_cause(&group), RebalanceCause::AssignmentTimeout);
    assert_eq!(join(&mut group, "b", 23).unwrap().leader.0, "b");
}

#[test]
fn a_static_member_restarts_without_a_rebalance_and_fences_its_former_run() {
    let mut group = stable(&["a.1", "b.1"]);
    let generation = join(&mut group, "a.2", 4).unwrap();
    assert_eq!((generation.number, generation.leader.0.as_str()), (1, "a.1"));
    assert_eq!(group.sync(&caller("a.2", 1), &BTreeMap::new(), at(4)), Ok(Some(vec![0].into())));
    assert_eq!(group.commit(&caller("a.1", 1), offsets(0, 1), at(4)), Err(Fenced));
    assert_eq!(group.heartbeat(&caller("b.1", 1), at(4)), Ok(()));
}

#[test]
fn only_current_members_commit_while_there_are_any() {
    for (mut group, caller, expected) in [
        (stable(&["a"]), caller("a", 1), Ok(())),
        (stable(&["a"]), caller("a", 0), Err(IllegalGeneration)),
        (stable(&["a"]), caller("b", 1), Err(UnknownMember)),
        (stable(&["a"]), Caller::default(), Err(UnknownMember)),
        (joined(&["a"]), caller("a", 1), Err(Rebalancing)),
        (joined(&[]), caller("a", 1), Err(IllegalGeneration)),
        (joined(&[]), Caller::default(), Ok(())),
    ] {
        assert_eq!(group.commit(&caller, offsets(0, 7), at(4)), expected);
        assert_eq!(group.record().position(partition(0)), expected.ok().map(|()| 7));
    }
}

#[test]
fn offsets_expire_a_week_after_the_last_member_has_left() {
    let mut group = stable(&["a"]);
    group.commit(&caller("a", 1), offsets(0, 7), at(4)).unwrap();
    assert_eq!((group.record().expiry(), group.delete()), (None, Err(NotEmpty)));
    assert_eq!(group.delete_offsets(|_| true), [Stream::BUILT_IN]);
    group.leave(&caller("a", 1), at(9)).unwrap();
    assert_eq!(group.record().expiry(), Some(at(9 + 7 * 86_400).time));
    assert_eq!([group.delete(), group.delete()], [Ok(()), Err(NotFound)]);
}

#[test]
fn a_full_group_still_replaces_its_offsets() {
    let mut group = joined(&[]);
    group.commit(&Caller::default(), offsets(0, 1), at(4)).unwrap();
    group.set_bytes_max(0);
    assert_eq!(group.commit(&Caller::default(), offsets(0, 2), at(4)), Ok(()));
    assert_eq!(group.commit(&Caller::default(), offsets(1, 2), at(4)), Err(Full));
}

#[test]
fn new_partitions_start_at_their_beginning_and_cause_a_rebalance() {
    let mut group = stable(&["a", "b"]);
    group.commit(&caller("a", 1), offsets(0, 7), at(4)).unwrap();
    group.set_partitions(4, at(4));
    let positions = [0, 1, 2, 3].map(|number| group.record().position(partition(number)));
    assert_eq!(positions, [Some(7), None, Some(0), Some(0)]);
    group.tick(at(10));
    assert_eq!(last_cause(&group), RebalanceCause::NewPartitions);
}

proptest! {
    /// The coordinator stores the record before each successful reply, and a failover loses everything else.
    #[test]
    fn a_partition_has_one_owner_in_each_generation(steps in prop::collection::vec((0..12, 0..3_usize, [0..6_u8, 0..6, 0..6]), 0..400)) {
        const IDS: [&str; 3] = ["a", "b", "c.1"];
        let mut group = joined(&[]);
        let (mut stored, mut stored_revision) = (group.record().clone(), 0);
        let (mut generations, mut owners, mut seconds) = ([0; 3], BTreeMap::new(), 3);
        for (step, index, partitions) in steps {
            let member = caller(IDS[index], generations[index]);
            let has_reply = match step {
                0..4 => join(&mut group, IDS[index], seconds).map(|new| generations[index] = new.number).is_some(),
                4..8 => {
                    let assigned = group.sync(&member, &assignments(IDS.into_iter().zip(partitions)), at(seconds)).ok().flatten();
                    if let Some(partition) = assigned.clone() {
                        prop_assert_eq!(*owners.entry((member.generation, partition)).or_insert(index), index);
                    }
                    assigned.is_some()
                }
                8 => group.leave(&member, at(seconds)).is_ok(),
                9 => {
                    (group, stored_revision) = (Group::new(stored.clone(), at(seconds)), 0);
                    false
                }
                _ => {
                    seconds += u64::from(partitions[0]);
                    group.tick(at(seconds));
                    false
                }
            };
            prop_assert!(group.revision() > stored_revision || *group.record() == stored);
            if has_reply {
                (stored, stored_revision) = (group.record().clone(), group.revision());
            }
        }
        for minutes in 1..=3 {
            group.tick(at(seconds + 60 * minutes));
        }
        prop_assert_eq!(group.record().phase, GroupPhase::Empty);
    }
}
