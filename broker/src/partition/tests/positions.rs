use ironhub_domain::HubError;
use ironhub_domain::event::StartPosition::{
    self, Earliest, EnqueuedTime, Latest, Offset, Sequence,
};
use ironhub_domain::partition::{Command, RestoreTime, Retention, Stream, TrimMark};

use super::*;
use crate::partition::{backup, retention};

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
        rig.run_one(Command::TrimEvents(mark));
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

#[test]
fn positions_and_retention_cross_the_gaps_of_restores() {
    let mut rig = filled();
    for restore in 1..=2 {
        let time = RestoreTime(UnixMs(1_800_000_000_000 + restore));
        let view = rig.store.view().unwrap();
        backup::skip_lost_numbers(&*view, &[PARTITION], time, &mut |changes| {
            rig.store.write(changes)
        })
        .unwrap();
        rig = Rig::over(rig.store);
        let lost = Sequence { value: rig.reader().bounds().next_sequence + 5, inclusive: false };
        let restart = rig.reader().resolve(lost).unwrap();
        rig.apply(&[batch("d1", 2000 * restore, &["new"])]);
        assert_eq!(bodies(&rig.reader().read(restart, usize::MAX, 9).unwrap()), ["new"]);
    }
    let all = rig.all();
    let reader = rig.reader();
    assert_eq!((all.len(), reader.bounds().count_from(0)), (32, 32));
    let first_at = |position| reader.read(reader.resolve(position).unwrap(), 1, 1).unwrap().pop();
    for (index, event) in all.iter().enumerate() {
        let next = all.get(index + 1);
        assert_eq!(first_at(Sequence { value: event.sequence, inclusive: false }).as_ref(), next);
        assert_eq!(first_at(Offset { value: event.offset, inclusive: false }).as_ref(), next);
        let found = first_at(EnqueuedTime { time: event.enqueued, inclusive: true });
        assert_eq!(found.as_ref(), all.iter().find(|stored| stored.enqueued >= event.enqueued));
    }
    for before_gap in [29, 30] {
        let lost = Offset { value: all[before_gap].offset + 5000, inclusive: false };
        assert_eq!(first_at(lost).as_ref(), all.get(before_gap + 1));
    }
    for (now, remaining) in [(1050, 17), (1500, 2), (3000, 1), (5000, 0)] {
        let limits = Retention { age_ms: 0, bytes_max: Some(1 << 20) };
        let trim = retention::trim_command(&reader, &limits, UnixMs(now)).unwrap().unwrap();
        rig.run_one(trim);
        assert_eq!(rig.all().len(), remaining);
    }
}
