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
