//! Events in segment files.

use std::fmt::Debug;
use std::ops::{ControlFlow, Range};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use ironhub_cluster::GroupId;
use ironhub_cluster::log::Disk;
use ironhub_cluster::partition::{Defect, Defects};
use ironhub_cluster::storage::{Area, Change, Direction, SegmentStore, StateStore, StateView};
use ironhub_cluster::testing::contract::event_key;
use ironhub_cluster::testing::segment_model::{run, small_options};
use ironhub_cluster::testing::{MemoryStore, SimDisk};

use crate::rocks::count_rows;

const STEPS: usize = 400;
const ROW_BYTES: u64 = 116;

#[test]
fn store_survives_crashes_full_disks_and_damage() {
    for seed in 0..60 {
        run(seed, STEPS, Defects::default()).unwrap_or_else(|error| panic!("seed {seed}: {error}"));
    }
}

#[test]
fn each_seeded_defect_is_noticed() {
    for (defect, reason) in [
        (Defect::RecordsBeforeSegments, "a crash has damaged the events"),
        (Defect::ForgetSegmentNames, "a crash has damaged the events"),
        (Defect::DeleteBeforeFlush, "a crash has damaged the events"),
        (Defect::IgnoreChecksum, "damage is not noticed"),
        (Defect::SkipDamagedRows, "damage is not noticed"),
        (Defect::IgnoreFailedSync, "continues after a failed sync"),
        (Defect::IgnoreFullDisk, "a full disk has damaged the events"),
        (Defect::CheckpointInWrite, "a write waits for the disk"),
    ] {
        let mut errors =
            (0..60).filter_map(|seed| run(seed, STEPS, Defects::new(Some(defect))).err());
        assert!(errors.any(|error| error.contains(reason)), "{defect:?}");
    }
}

struct Disks {
    records: MemoryStore,
    files: SimDisk,
    defects: Defects,
}

impl Disks {
    fn new() -> Self {
        Self::with_defect(None)
    }

    fn with_defect(defect: Option<Defect>) -> Self {
        Self { records: MemoryStore::new(), files: SimDisk::new(1), defects: Defects::new(defect) }
    }

    fn open(&self) -> SegmentStore {
        let options = small_options(self.defects);
        let records = Arc::new(self.records.clone());
        SegmentStore::open(records, Arc::new(self.files.clone()), options).unwrap()
    }
}

/// Checks that `observe` returns `expected`, and that each of the defects changes this.
fn check<T: Debug + PartialEq>(expected: T, defects: &[Defect], observe: impl Fn(Disks) -> T) {
    assert_eq!(observe(Disks::new()), expected);
    for defect in defects {
        assert_ne!(observe(Disks::with_defect(Some(*defect))), expected, "{defect:?}");
    }
}

fn append(store: &SegmentStore, group: u32, numbers: Range<u64>) {
    let rows =
        numbers.map(|number| Change::Put(Area::Events, event_key(group, number), vec![7; 100]));
    let record = Change::Put(Area::Records, event_key(group, 0), Vec::new());
    store.write(&rows.chain([record]).collect::<Vec<_>>()).unwrap();
}

fn trim(store: &SegmentStore, group: u32, end: u64) {
    let rows = Change::DeleteRange(Area::Events, event_key(group, 0), event_key(group, end));
    store.write(&[rows]).unwrap();
}

fn count(view: &dyn StateView, group: u32) -> u64 {
    count_rows(view, Area::Events, &event_key(group, 0), &event_key(group + 1, 0)).unwrap()
}

#[test]
fn deleted_rows_use_at_most_a_fifth_of_the_space_of_a_stream() {
    let disks = Disks::new();
    let store = disks.open();
    for end in (100..20_000).step_by(100) {
        append(&store, 1, end - 100..end);
        trim(&store, 1, end.saturating_sub(2_000));
        store.flush().unwrap();
        assert!(disks.files.used() <= 2_000 * ROW_BYTES * 6 / 5, "{}", disks.files.used());
    }
    assert!(disks.files.list().unwrap().len() <= 12);
}

#[test]
fn a_quiet_stream_frees_its_rows_after_another_retention_time() {
    let disks = Disks::new();
    let store = disks.open();
    for number in 0..20 {
        append(&store, 1, number..number + 1);
        trim(&store, 1, number.saturating_sub(1));
        store.flush().unwrap();
        assert!(disks.files.used() <= 4 * ROW_BYTES, "after row {number}");
    }
}

#[test]
fn a_view_of_one_group_keeps_only_the_files_of_this_group() {
    let disks = Disks::new();
    let store = disks.open();
    (1..=2).for_each(|group| append(&store, group, 0..50));
    store.flush().unwrap();
    let view = store.view_of(GroupId(1)).unwrap();
    (1..=2).for_each(|group| trim(&store, group, 50));
    store.flush().unwrap();
    assert_eq!((count(&*view, 1), disks.files.used()), (50, 50 * ROW_BYTES));
    drop(view);
    store.flush().unwrap();
    assert_eq!(disks.files.used(), 0);
}

#[test]
fn a_missing_or_short_file_is_reported_at_the_start() {
    check(([GroupId(1), GroupId(3)].into(), 5), &[Defect::TrustShortSegment], |disks| {
        let store = disks.open();
        (1..=3).for_each(|group| append(&store, group, 0..5));
        store.flush().unwrap();
        let names = disks.files.list().unwrap();
        disks.files.delete(&names[0]).unwrap();
        disks.files.open(&names[2]).unwrap().truncate(5 * ROW_BYTES - 1).unwrap();
        let store = disks.open();
        (store.damaged_groups().take(), count(&store, 2))
    });
}

#[test]
fn a_start_removes_the_rows_of_a_checkpoint_whose_records_are_lost() {
    let defects = [Defect::KeepSegmentTails, Defect::KeepUnknownSegments];
    check((5, 5 * ROW_BYTES, 1), &defects, |mut disks| {
        let store = disks.open();
        append(&store, 1, 0..5);
        store.flush().unwrap();
        let flushed = disks.records.fork();
        append(&store, 1, 5..50);
        store.checkpoint().unwrap();
        disks.records = flushed;
        let store = disks.open();
        store.flush().unwrap();
        (count(&store, 1), disks.files.used(), disks.files.list().unwrap().len())
    });
}

/// The numbers of the rows of group 1, which must be the same in both directions.
fn list_numbers(store: &SegmentStore) -> Vec<u64> {
    let [forward, mut back] = [Direction::Forward, Direction::Back].map(|direction| {
        let mut numbers = Vec::new();
        let (from, to) = (event_key(1, 0), event_key(2, 0));
        let visit = &mut |key: &[u8], _: &[u8]| {
            numbers.extend(key.last_chunk().copied().map(u64::from_be_bytes));
            ControlFlow::Continue(())
        };
        store.scan_in(direction, Area::Events, &from..&to, visit).unwrap();
        numbers
    });
    back.reverse();
    assert_eq!(forward, back);
    forward
}

#[test]
fn the_only_copy_skips_exactly_its_damaged_rows_until_the_file_is_back() {
    let disks = Disks::new();
    let store = disks.open();
    store.damaged_groups().set_only_copies([GroupId(1)].into());
    append(&store, 1, 0..20);
    store.flush().unwrap();
    let name = &disks.files.list().unwrap()[0];
    let intact = disks.files.contents(name).unwrap();
    let places = (0..intact.len()).step_by(5);
    for (from, length) in places.flat_map(|from| [(from, 1), (from, 300)]) {
        let damaged = from..intact.len().min(from + length);
        let mut bytes = intact.clone();
        bytes[damaged.clone()].iter_mut().for_each(|byte| *byte ^= 0x55);
        disks.files.set_contents(name, bytes);
        let store = disks.open();
        let lost = damaged.start as u64 / ROW_BYTES..=(damaged.end as u64 - 1) / ROW_BYTES;
        let expected = Vec::from_iter((0..20).filter(|number| !lost.contains(number)));
        assert_eq!(list_numbers(&store), expected, "{damaged:?}");
        let [rows] = &store.damaged_groups().list_skipped()[..] else { panic!("{damaged:?}") };
        assert_eq!(rows.key, event_key(1, *lost.end()));
        store.damaged_groups().forget_skipped(rows);
        disks.files.set_contents(name, intact.clone());
        assert_eq!(list_numbers(&store).len(), 20);
    }
    assert_eq!(store.damaged_groups().take(), [].into());
}

#[test]
fn a_start_finds_the_damage_in_a_noted_file_without_a_reader() {
    for is_only_copy in [false, true] {
        let disks = Disks::new();
        let store = disks.open();
        let damage = store.damaged_groups();
        damage.set_only_copies(is_only_copy.then_some(GroupId(1)).into_iter().collect());
        append(&store, 1, 0..20);
        store.flush().unwrap();
        let name = &disks.files.list().unwrap()[0];
        let intact = disks.files.contents(name).unwrap();
        let mut damaged = intact.clone();
        *damaged.last_mut().unwrap() ^= 1;
        for (bytes, is_damaged) in [(intact, false), (damaged, true)] {
            disks.files.set_contents(name, bytes);
            damage.note_file(name.clone());
            disks.open();
            assert_eq!(damage.list_files().contains(name), is_damaged);
            assert_eq!(damage.has_skipped(GroupId(1)), is_damaged && is_only_copy);
            assert_eq!(damage.take().contains(&GroupId(1)), is_damaged && !is_only_copy);
        }
    }
}

#[test]
fn a_file_of_another_hub_is_damage() {
    let (own, other) = (Disks::new(), Disks::new());
    for (disks, byte) in [(&own, 1), (&other, 2)] {
        let store = disks.open();
        store.write(&[Change::Put(Area::Events, event_key(1, 0), vec![byte; 100])]).unwrap();
        store.flush().unwrap();
    }
    let name = &own.files.list().unwrap()[0];
    own.files.set_contents(name, other.files.contents(name).unwrap());
    let error = own.open().get(Area::Events, &event_key(1, 0)).unwrap_err();
    assert!(error.to_string().contains("another node or hub"), "{error}");
}

#[test]
fn a_checkpoint_notices_that_its_file_was_deleted() {
    let disks = Disks::new();
    let store = disks.open();
    append(&store, 1, 0..2);
    store.flush().unwrap();
    disks.files.delete(&disks.files.list().unwrap()[0]).unwrap();
    append(&store, 1, 2..3);
    store.flush().unwrap();
    assert_eq!(store.damaged_groups().take(), [GroupId(1)].into());
}

#[test]
fn a_sync_that_reports_a_full_disk_is_not_repeated() {
    for (working, name) in [(0, ".events"), (1, "directory")] {
        let disks = Disks::new();
        let store = disks.open();
        append(&store, 1, 0..1);
        disks.files.fill_sync_after(working);
        for result in [store.checkpoint(), store.flush(), store.write(&[])] {
            let error = result.unwrap_err();
            assert!(!error.is_full() && error.to_string().contains(name), "{error}");
        }
    }
}

#[test]
fn a_checkpoint_of_many_streams_has_few_files_open() {
    check(64, &[Defect::UnlimitedOpenFiles], |disks| {
        let store = disks.open();
        (1..=200).for_each(|group| append(&store, group, 0..1));
        store.flush().unwrap();
        disks.files.open_files_max()
    });
}

#[test]
fn the_files_of_a_group_that_has_lost_its_records_stay_until_it_is_replaced() {
    let mut disks = Disks::new();
    let store = disks.open();
    append(&store, 1, 0..5);
    store.flush().unwrap();
    disks.records = MemoryStore::new();
    let store = disks.open();
    append(&store, 2, 0..1);
    store.flush().unwrap();
    assert_eq!((count(&store, 1), disks.files.used()), (0, 6 * ROW_BYTES));
    trim(&store, 1, 5);
    store.flush().unwrap();
    assert_eq!(disks.files.used(), ROW_BYTES);
}

#[test]
fn writers_are_asked_to_wait_until_a_checkpoint_has_made_room() {
    let expected = [(false, true), (false, true), (true, true), (true, false)];
    check(expected, &[Defect::UnlimitedBuffer], |disks| {
        let store = disks.open();
        let states = [0, 1, 2, 3].map(|round| {
            append(&store, 1, 40 * round..40 * (round + 1));
            (store.is_behind(), store.has_room())
        });
        store.maintain();
        assert!(store.has_room() && !store.is_behind());
        states
    });
}

/// Each batch gives two of ten records the same new value, so some value always occurs twice.
#[test]
fn readers_see_whole_batches_while_checkpoints_run() {
    const BATCHES: u64 = 20_000;
    let store = Disks::new().open().start_thread().unwrap();
    let is_done = AtomicBool::new(false);
    let write = || {
        for batch in 0..BATCHES {
            let record =
                |key: u64| Change::Put(Area::Records, vec![key as u8], batch.to_be_bytes().into());
            let event = Change::Put(Area::Events, event_key(1, batch), vec![1; 200]);
            store.write(&[record(batch % 5), record(5 + batch % 5), event]).unwrap();
            trim(&store, 1, batch.saturating_sub(99));
        }
        is_done.store(true, Ordering::Release);
    };
    std::thread::scope(|scope| {
        scope.spawn(write);
        while !is_done.load(Ordering::Acquire) {
            let mut values = Vec::new();
            let visit = &mut |_: &[u8], value: &[u8]| {
                values.push(value.to_vec());
                ControlFlow::Continue(())
            };
            store.scan(Area::Records, &[0], &[10], visit).unwrap();
            let (low, high) = values.split_at(values.len() / 2);
            assert_eq!(low, high);
            assert!(count(&store, 1) <= 101);
        }
    });
    assert_eq!(count(&store, 1), 100);
}
