use std::sync::Arc;

use bytes::Bytes;

use super::*;
use crate::log::{EntryKind, GroupWrite, HardState, LogStart};
use crate::testing::SimDisk;

fn entry(index: u64, term: u64, data: &str) -> LogEntry {
    LogEntry { index, term, kind: EntryKind::Normal, data: Bytes::copy_from_slice(data.as_bytes()) }
}

#[test]
fn writes_survive_a_restart() {
    let disk = SimDisk::new(1);
    let options = LogOptions { segment_bytes: 4096, rewrite_after: 4, ..LogOptions::default() };
    let log = SegmentLog::open(Arc::new(disk.clone()), options).unwrap();
    for index in 1..200 {
        let group = GroupWrite {
            hard_state: Some(HardState { term: 1, vote: 2, commit: index - 1 }),
            entries: vec![entry(index, 1, "some bytes that fill the segment")],
            ..GroupWrite::default()
        };
        log.write(&LogWrite { groups: vec![(GroupId(1), group)] }).unwrap();
    }
    disk.crash(1);
    let log = SegmentLog::open(Arc::new(disk.clone()), options).unwrap();
    assert_eq!(log.groups()[0].1.last_index, 199);
    assert_eq!(log.entries(GroupId(1), 1, 200, u64::MAX).unwrap().len(), 199);
    let before = log.bytes();
    log.compact(GroupId(1), 150).unwrap();
    let hard_state = Some(HardState::default());
    let group = GroupWrite { hard_state, ..GroupWrite::default() };
    log.write(&LogWrite { groups: vec![(GroupId(1), group)] }).unwrap();
    assert!(log.bytes() < before);
    disk.crash(2);
    let log = SegmentLog::open(Arc::new(disk.clone()), options).unwrap();
    assert_eq!(log.groups()[0].1.start, LogStart { index: 150, term: 1 });
    assert_eq!(log.entries(GroupId(1), 151, 200, u64::MAX).unwrap().len(), 49);
}

#[test]
fn a_large_segment_is_replaced_after_a_start_with_smaller_ones() {
    let disk = SimDisk::new(1);
    let open = |segment_bytes| {
        let options = LogOptions { segment_bytes, ..LogOptions::default() };
        SegmentLog::open(Arc::new(disk.clone()), options).unwrap()
    };
    drop(open(1 << 20));
    let log = open(4096);
    for index in 1..200 {
        let group = GroupWrite { entries: vec![entry(index, 1, "bytes")], ..GroupWrite::default() };
        log.write(&LogWrite { groups: vec![(GroupId(1), group)] }).unwrap();
        log.compact(GroupId(1), index - 1).unwrap();
    }
    assert!(log.bytes() <= 2 * 4096, "{} bytes", log.bytes());
}

fn write_entry(log: &SegmentLog, index: u64, data: &[u8]) {
    let entries = vec![LogEntry { data: Bytes::copy_from_slice(data), ..entry(index, 1, "") }];
    let groups = vec![(GroupId(1), GroupWrite { entries, ..GroupWrite::default() })];
    log.write(&LogWrite { groups }).unwrap();
}

fn scan(disk: &SimDisk) -> LogScan {
    let options = LogOptions { segment_bytes: 8192, ..LogOptions::default() };
    SegmentLog::scan(Arc::new(disk.clone()), options, 0).unwrap()
}

#[test]
fn data_that_imitates_a_frame_in_a_torn_write_is_ignored() {
    const PLACE: usize = 2048;
    // The second log is one of version 0.2, so the client knows its next numbers.
    for (first, guess, segment) in [(1 << 50, 1 << 60, 1), (1, 6, 2)] {
        let write = |data: Vec<u8>| {
            let disk = SimDisk::new(1);
            let log = scan(&disk).open(None, first).unwrap();
            log.conceal_writes(7);
            write_entry(&log, 1, &data);
            (disk.contents(&segment_name(segment)).unwrap(), disk)
        };
        let mut data = vec![7; 3000];
        let start = write(data.clone()).0.windows(100).position(|bytes| bytes == [7; 100]).unwrap();
        let mut forged = frame::FrameBuffer::default();
        forged.begin();
        let forged = forged.seal(segment, PLACE as u64, guess, frame::FrameKind::Write);
        data[PLACE - start..][..forged.len()].copy_from_slice(forged);
        let (mut bytes, disk) = write(data);
        // The first sector of the write is lost. The frame before it is empty.
        bytes[frame::HEADER_BYTES + frame::END_BYTES..512].fill(0);
        disk.set_contents(&segment_name(segment), bytes);
        let scan = scan(&disk);
        assert!(!scan.has_holes() && scan.lost_end().is_none(), "{first}");
    }
}

#[test]
fn the_jump_to_secret_numbers_happens_once_and_hides_no_damage() {
    // The bytes of a segment that are inverted, and whether a frame is then missing.
    let cases = [(1, 0..0, false), (2, 0..4, true), (1, 29..33, true)];
    for (segment, damaged, has_holes) in cases {
        let disk = SimDisk::new(1);
        let log = scan(&disk).open(None, 1).unwrap();
        for index in 1..=3 {
            write_entry(&log, index, b"event");
            log.conceal_writes(u64::MAX);
        }
        assert!(log.writes() > SECRET_SEQUENCES.start && log.segments() == 2);
        let mut bytes = disk.contents(&segment_name(segment)).unwrap();
        bytes[damaged].iter_mut().for_each(|byte| *byte = !*byte);
        disk.set_contents(&segment_name(segment), bytes);
        let scan = scan(&disk);
        assert_eq!((scan.has_holes(), scan.lost_end()), (has_holes, None), "segment {segment}");
        let reopened = scan.open(None, 1).unwrap();
        assert_eq!((reopened.writes(), reopened.groups()[0].1.last_index), (log.writes(), 3));
    }
}
