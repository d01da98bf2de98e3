//! Recovery from every kind of torn write, and from damage that a crash cannot explain.

use std::sync::Arc;

use bytes::Bytes;
use ironhub_cluster::GroupId;
use ironhub_cluster::log::{
    Disk, EntryKind, GroupWrite, HardState, LogEntry, LogError, LogOptions, LogStore, LogWrite,
    SegmentLog,
};
use ironhub_cluster::testing::SimDisk;
use proptest::prelude::*;

use crate::log_end::check_lost;

const OPTIONS: LogOptions =
    LogOptions { segment_bytes: 4096, rewrite_after: 100, is_only_copy: false };
pub const GROUP: GroupId = GroupId(3);

pub fn open(disk: &SimDisk) -> Result<SegmentLog, LogError> {
    SegmentLog::open(Arc::new(disk.clone()), OPTIONS)
}

/// A change that appends one entry of term 1.
pub fn entry(index: u64, data: impl Into<Bytes>) -> GroupWrite {
    let entry = LogEntry { index, term: 1, kind: EntryKind::Normal, data: data.into() };
    GroupWrite { entries: vec![entry], ..GroupWrite::default() }
}

/// Writes a change of [`GROUP`].
pub fn write_group(log: &SegmentLog, change: GroupWrite) -> Result<(), LogError> {
    log.write(&LogWrite { groups: vec![(GROUP, change)] })
}

fn write(log: &SegmentLog, index: u64) {
    let hard_state = Some(HardState { term: 1, vote: 1, commit: index - 1 });
    let data = format!("the data of entry {index}");
    write_group(log, GroupWrite { hard_state, ..entry(index, data) }).unwrap();
}

/// Checks that a damaged log opens. Either the group is reported as damaged, or it has its newest vote and entries and
/// lacks only the oldest entries. Returns the number of missing entries, or `None` for a damaged group.
fn check_damaged(disk: &SimDisk, count: u64, at: &str) -> Option<u64> {
    let log = open(disk).unwrap_or_else(|error| panic!("{at}: {error}"));
    let found = log.group(GROUP).unwrap_or_else(|| panic!("{at}: the group is unknown"));
    if found.is_damaged {
        return None;
    }
    assert_eq!(found.last_index, count, "{at}");
    assert_eq!(found.hard_state, HardState { term: 1, vote: 1, commit: count - 1 }, "{at}");
    let read = log.entries(GROUP, found.start.index + 1, count + 1, u64::MAX).unwrap();
    for entry in read {
        assert_eq!(entry.data, format!("the data of entry {}", entry.index), "{at}");
    }
    // The log accepts another write, which survives a restart.
    write(&log, count + 1);
    drop(log);
    disk.crash(5);
    assert_eq!(open(disk).unwrap().group(GROUP).unwrap().last_index, count + 1, "{at}");
    Some(found.start.index)
}

/// The last index of the log. Also checks that all entries can be read.
fn last_index(log: &SegmentLog) -> u64 {
    let last = log.groups().first().map_or(0, |(_, log)| log.last_index);
    assert_eq!(log.entries(GROUP, 1, last + 1, u64::MAX).map_or(0, |read| read.len() as u64), last);
    last
}

fn newest(disk: &SimDisk) -> String {
    disk.list().unwrap().pop().unwrap()
}

/// A disk with `count` writes, and the file, start and end of the last frame.
pub fn disk_with_writes(count: u64) -> (SimDisk, String, usize, usize) {
    let disk = SimDisk::new(1);
    let log = open(&disk).unwrap();
    let end = |disk: &SimDisk, name: &str| frames_end(&disk.contents(name).unwrap());
    (1..count).for_each(|index| write(&log, index));
    let name = newest(&disk);
    let from = end(&disk, &name);
    write(&log, count);
    assert_eq!(newest(&disk), name, "the last write must not begin a segment");
    let to = end(&disk, &name);
    drop(log);
    (disk.fork(), name, from, to)
}

/// End of the frames of an undamaged segment: each has its length at byte 20.
pub fn frames_end(bytes: &[u8]) -> usize {
    let mut at = 0;
    while bytes[at..].starts_with(b"IrLg") {
        at += 28 + u32::from_le_bytes(bytes[at + 20..at + 24].try_into().unwrap()) as usize;
    }
    at
}

/// Changes one file of a copy of the disk.
pub fn damage_copy(disk: &SimDisk, name: &str, change: impl FnOnce(&mut Vec<u8>)) -> SimDisk {
    let copy = disk.fork();
    let mut bytes = copy.contents(name).unwrap();
    change(&mut bytes);
    copy.set_contents(name, bytes);
    copy
}

/// Checks that the log ends at index `before`, has a zeroed tail, and accepts a write that survives a restart.
pub fn check_cut(disk: &SimDisk, before: u64) {
    let log = open(disk).unwrap();
    assert_eq!(last_index(&log), before);
    let wiped = disk.contents(&newest(disk)).unwrap();
    assert!(wiped[frames_end(&wiped)..].iter().all(|byte| *byte == 0), "the tail is clean");
    write(&log, before + 1);
    drop(log);
    disk.crash(7);
    assert_eq!(last_index(&open(disk).unwrap()), before + 1);
}

#[test]
fn last_frame_cut_off_at_any_byte_is_dropped_whole() {
    let (disk, name, from, to) = disk_with_writes(20);
    for cut in from..to {
        check_cut(&damage_copy(&disk, &name, |bytes| bytes[cut..].fill(0)), 19);
    }
    check_cut(&damage_copy(&disk, &name, |_| {}), 20);
}

#[test]
fn changed_byte_before_the_last_frame_loses_the_entries_up_to_it() {
    let (disk, name, from, _) = disk_with_writes(20);
    let mut missing = Vec::new();
    for at in 0..from {
        for change in [0x01, 0x80, 0xff] {
            let copy = damage_copy(&disk, &name, |bytes| bytes[at] ^= change);
            missing.extend(check_damaged(&copy, 20, &format!("byte {at}")));
        }
    }
    assert!(missing.contains(&1) && missing.contains(&18), "{missing:?}");
    assert_eq!(missing.len(), 3 * from, "a later write always confirms the group");
}

#[test]
fn damage_in_an_older_segment_loses_the_entries_up_to_it() {
    let (disk, name, ..) = disk_with_writes(130);
    let older = "00000002.log";
    assert!(older < name.as_str());
    let used = frames_end(&disk.contents(older).unwrap());
    for at in (0..used).step_by(7).chain(used - 30..used) {
        let copy = damage_copy(&disk, older, |bytes| bytes[at] ^= 0x10);
        assert!(check_damaged(&copy, 130, &format!("byte {at}")).is_some());
        let copy = damage_copy(&disk, older, |bytes| bytes[at..].fill(0));
        assert!(check_damaged(&copy, 130, &format!("cut at {at}")).is_some());
    }
}

#[test]
fn missing_segment_loses_the_entries_up_to_it() {
    let (disk, ..) = disk_with_writes(130);
    let names = disk.list().unwrap();
    assert!(names.len() > 2);
    for name in &names[..names.len() - 1] {
        let copy = disk.fork();
        copy.delete(name).unwrap();
        assert!(check_damaged(&copy, 130, name).is_some_and(|missing| missing > 0));
    }
}

#[test]
fn damaged_frame_affects_only_the_groups_that_need_it() {
    let disk = SimDisk::new(1);
    let log = open(&disk).unwrap();
    let append = |group: u32, index| (GroupId(group), entry(index, vec![group as u8; 50]));
    // Groups 1 to 3 in one frame, then each of them but 2 once more.
    log.write(&LogWrite { groups: (1..4).map(|group| append(group, 1)).collect() }).unwrap();
    log.write(&LogWrite { groups: vec![append(1, 2), append(3, 2)] }).unwrap();
    drop(log);
    let name = newest(&disk);
    let bytes = disk.contents(&name).unwrap();
    let damage = |at: usize| {
        let copy = damage_copy(&disk, &name, |bytes| bytes[at] ^= 0x5a);
        let log = open(&copy).unwrap();
        (1..4)
            .map(|group| log.group(GroupId(group)).map(|log| (log.start.index, log.is_damaged)))
            .collect::<Vec<_>>()
    };
    let data_of = |group: u8| bytes.windows(50).position(|data| data == vec![group; 50]).unwrap();
    let fine = Some((0, false));
    let lost = Some((0, true));
    assert_eq!(damage(data_of(2)), [fine, lost, fine], "its newest entry is lost");
    assert_eq!(damage(data_of(1)), [Some((1, false)), fine, fine], "an older entry is lost");
    // With a damaged frame header, it is unknown that the frame had a part for group 2.
    let header = data_of(1) - 28;
    let found = damage(header - 61 - 30);
    assert_eq!((found[0], found[2]), (Some((1, false)), Some((1, false))));
    assert_eq!(found[1], None);
}

#[test]
fn log_in_an_obsolete_format_is_refused_and_left_unchanged() {
    // An empty checkpoint, as a development version wrote it.
    let mut segment = b"IrLf\x01\0\0\0\x01\0\0\0\0\0\0\0\xf7\x2f\x93\x82\x01\0\0\0\xff".to_vec();
    segment.resize(4096, 0);
    let (with_newer_segments, ..) = disk_with_writes(130);
    for disk in [SimDisk::new(1), with_newer_segments] {
        disk.set_contents("00000001.log", segment.clone());
        let Err(error) = open(&disk) else { panic!("the log was opened") };
        assert!(matches!(error, LogError::ObsoleteFormat { .. }), "{error}");
        assert!(error.to_string().contains("run `ironhub export`"), "{error}");
        assert_eq!(disk.contents("00000001.log").as_ref(), Some(&segment));
    }
}

#[test]
fn unfinished_new_segment_is_dropped() {
    let (disk, name, ..) = disk_with_writes(130);
    let next = format!("{:08x}.log", u32::from_str_radix(&name[..8], 16).unwrap() + 1);
    for bytes in [vec![], vec![0; 4096], vec![0x5a; 100]] {
        let copy = disk.fork();
        copy.set_contents(&next, bytes);
        check_cut(&copy, 130);
    }
}

#[test]
fn bytes_of_another_segment_are_not_valid_frames() {
    let (disk, name, _, to) = disk_with_writes(130);
    let old = disk.contents("00000002.log").unwrap();
    let copy = damage_copy(&disk, &name, |bytes| {
        let length = bytes.len();
        bytes[to..].copy_from_slice(&old[to..length]);
    });
    check_lost(&copy, "a misplaced write");
}

#[test]
fn damage_after_the_start_is_reported_by_the_read() {
    let (disk, name, from, to) = disk_with_writes(20);
    let log = open(&disk).unwrap();
    let mut bytes = disk.contents(&name).unwrap();
    bytes[from..to].iter_mut().for_each(|byte| *byte ^= 1);
    assert_eq!(last_index(&log), 20);
    disk.open(&name).unwrap().write_at(0, &bytes).unwrap();
    assert!(matches!(log.entries(GROUP, 20, 21, 100), Err(LogError::Damaged { .. })));
    assert!(log.entries(GROUP, 1, 20, u64::MAX).is_ok());
}

#[test]
fn full_disk_refuses_the_write_and_accepts_it_later() {
    let disk = SimDisk::new(1);
    let log = open(&disk).unwrap();
    disk.set_capacity(Some(disk.used()));
    let write_big = |index| write_group(&log, entry(index, vec![1; 3000]));
    write_big(1).unwrap();
    for _ in 0..3 {
        let Err(LogError::Full { needed }) = write_big(2) else { panic!("it fits") };
        assert!(needed >= 3000);
        assert_eq!(last_index(&log), 1);
    }
    // Writes that fit into the present segment still work, and a restart shows nothing of the refused write.
    let hard_state = Some(HardState { term: 2, vote: 1, commit: 1 });
    let small = GroupWrite { hard_state, ..GroupWrite::default() };
    write_group(&log, small).unwrap();
    disk.set_capacity(None);
    write_big(2).unwrap();
    assert_eq!(last_index(&log), 2);
    disk.crash(3);
    assert_eq!(last_index(&open(&disk).unwrap()), 2);
}

#[test]
fn too_many_open_files_refuse_the_write_like_a_full_disk() {
    let disk = SimDisk::new(1);
    let log = open(&disk).unwrap();
    let write_big = |index| write_group(&log, entry(index, vec![1; 3000]));
    write_big(1).unwrap();
    disk.fail_opens(1);
    assert!(matches!(write_big(2), Err(LogError::Full { .. })));
    write_big(2).unwrap();
    disk.crash(3);
    assert_eq!(last_index(&open(&disk).unwrap()), 2);
}

#[test]
fn compaction_frees_a_disk_that_is_full_to_the_last_byte() {
    let disk = SimDisk::new(1);
    let log = open(&disk).unwrap();
    disk.set_capacity(Some(3 * 4096));
    let append = |index, bytes: usize| write_group(&log, entry(index, vec![1; bytes]));
    let mut last = 0;
    for round in 0..20 {
        // First large entries, then the smallest frames that there are.
        while append(last + 1, 700).is_ok() {
            last += 1;
        }
        let hard_state = Some(HardState { term: 1, vote: 1, commit: last });
        let small = GroupWrite { hard_state, ..GroupWrite::default() };
        while write_group(&log, small.clone()).is_ok() {}
        assert!(matches!(append(last + 1, 3000), Err(LogError::Full { .. })));
        log.compact(GROUP, last - round % 2).unwrap();
        append(last + 1, 3000).unwrap();
        last += 1;
    }
    disk.crash(1);
    assert_eq!(open(&disk).unwrap().groups()[0].1.last_index, last);
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn any_sectors_of_the_last_frame_may_be_lost(kept in proptest::collection::vec(any::<bool>(), 8)) {
        let (disk, name, from, _) = disk_with_writes(60);
        let copy = damage_copy(&disk, &name, |bytes| {
            for at in from..bytes.len() {
                if !kept[at / 512] {
                    bytes[at] = 0;
                }
            }
        });
        let log = open(&copy).unwrap();
        prop_assert!([59, 60].contains(&last_index(&log)));
    }
}
