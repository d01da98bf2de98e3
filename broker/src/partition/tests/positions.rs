use ironhub_domain::HubError;
use ironhub_domain::event::StartPosition::{
    self, Earliest, EnqueuedTime, Latest, Offset, Sequence,
};
use ironhub_domain::partition::{Command, Stream, TrimMark};

use super::*;

/// Ten rows of three events in two batches. The rows have the times 1000, 1010, …, and the second batch is 5 ms later.
fn filled() -> Rig {
    let mut rig = Rig::new();
    for row in 0..10 {
        let time = 1000 + row * 10;
        rig.apply(&[batch("d1", time, &["a", "bb"]), batch("d2", time + 5, &["ccc"])]);
    }
    rig
}

/// Compares the result of the reader with a linear search over all events, for every position.
#[test]
fn a_start_position_resolves_to_the_first_event_after_it() {
    let mut rig = filled();
    for trimmed in [0, 12, 30] {
        let all = Rig::over(rig.store.clone()).all();
        let log = rig.reader().bounds();
        let offset =
            all.iter().find(|e| e.sequence == trimmed).map_or(log.next_offset, |e| e.offset);
        let mark = TrimMark { stream: Stream::BUILT_IN, sequence: trimmed, offset };
        rig.apply_one(commands::encode(&Command::TrimEvents(mark)));
        let all = rig.all();
        let reader = rig.reader();
        let log = reader.bounds();
        assert_eq!(log.first_sequence, trimmed);
        let check = |position: StartPosition, wanted: &dyn Fn(&Event) -> bool| {
            let expected = all.iter().find(|e| wanted(e)).map_or(log.next_sequence, |e| e.sequence);
            assert_eq!(reader.resolve(position), Ok(expected), "{position:?} trimmed {trimmed}");
        };
        check(Earliest, &|_| true);
        check(Latest, &|_| false);
        for value in 0..log.next_sequence {
            check(Sequence { value, inclusive: true }, &|e| e.sequence >= value);
            check(Sequence { value, inclusive: false }, &|e| e.sequence > value);
        }
        for value in 0..=log.last_offset {
            check(Offset { value, inclusive: true }, &|e| e.offset >= value);
            let after = Offset { value, inclusive: false };
            if value < log.first_offset || all.iter().any(|e| e.offset == value) {
                check(after, &|e| e.offset > value);
            } else {
                // A checkpoint of another log. Its consumer would skip events.
                let refused = reader.resolve(after);
                assert!(matches!(refused, Err(HubError::InvalidArgument(_))), "{after:?}");
            }
        }
        for time in (990..1110).map(UnixMs) {
            check(EnqueuedTime { time, inclusive: true }, &|e| e.enqueued >= time);
            check(EnqueuedTime { time, inclusive: false }, &|e| e.enqueued > time);
        }
        check(EnqueuedTime { time: UnixMs(u64::MAX), inclusive: false }, &|_| false);
    }
}

#[test]
fn a_start_position_beyond_the_end_is_refused() {
    let rig = filled();
    let reader = rig.reader();
    let log = reader.bounds();
    let next = Sequence { value: log.next_sequence, inclusive: true };
    assert_eq!(reader.resolve(next), Ok(log.next_sequence));
    for inclusive in [true, false] {
        for position in [
            Sequence { value: log.next_sequence + u64::from(inclusive), inclusive },
            Sequence { value: u64::MAX, inclusive },
            Offset { value: log.last_offset + 1, inclusive },
            Offset { value: u64::MAX, inclusive },
        ] {
            let refused = reader.resolve(position);
            assert!(matches!(refused, Err(HubError::InvalidArgument(_))), "{position:?}");
        }
    }
}

#[test]
fn start_positions_in_an_empty_partition_resolve_to_the_next_event() {
    let reader = Rig::new().reader();
    let time = UnixMs(5);
    for position in [Earliest, Latest, EnqueuedTime { time, inclusive: false }] {
        assert_eq!(reader.resolve(position), Ok(0), "{position:?}");
    }
}
