//! The end of the log: a torn write is dropped, and damage is reported.

use std::sync::Arc;

use ironhub_cluster::GroupId;
use ironhub_cluster::log::{
    Disk, GroupWrite, HardState, LogOptions, LogStore, LogWrite, SegmentLog, WriteMark,
};
use ironhub_cluster::testing::SimDisk;

use crate::log_damage::{
    GROUP, check_cut, damage_copy, disk_with_writes, entry, frames_end, open, write_group,
};

/// Checks that the group is reported as damaged, also after a write and another restart.
pub fn check_lost(disk: &SimDisk, at: &str) {
    for crash in [7, 8] {
        let log = open(disk).unwrap_or_else(|error| panic!("{at}: {error}"));
        assert!(log.group(GROUP).is_some_and(|found| found.is_damaged), "{at}");
        let other = GroupWrite { hard_state: Some(HardState::default()), ..GroupWrite::default() };
        log.write(&LogWrite { groups: vec![(GroupId(9), other)] }).unwrap();
        assert!(!log.group(GroupId(9)).unwrap().is_damaged, "{at}");
        drop(log);
        disk.crash(crash);
    }
}

#[test]
fn last_frame_is_dropped_if_it_is_torn_and_reported_if_it_is_damaged() {
    let (disk, name, _, from) = disk_with_writes(5);
    let log = open(&disk).unwrap();
    let data: Vec<_> = (0..2000).map(|at| at as u8 | 1).collect();
    write_group(&log, entry(6, data)).unwrap();
    drop(log);
    let whole = disk.contents(&name).unwrap();
    let to = frames_end(&whole);
    let sectors: Vec<_> = (from / 512..=(to - 1) / 512).collect();
    for lost in 1..1_u32 << sectors.len() {
        let torn = damage_copy(&disk, &name, |bytes| {
            for sector in sectors.iter().filter(|sector| lost >> (*sector - sectors[0]) & 1 == 1) {
                bytes[from.max(sector * 512)..to.min((sector + 1) * 512)].fill(0);
            }
        });
        check_cut(&torn, 5);
    }
    for at in (from..from + 200).chain((from + 200..to).step_by(50)).chain(to - 20..to) {
        let copy = damage_copy(&disk, &name, |bytes| bytes[at] ^= 1 << (at % 8));
        match at {
            // Header and directory are corrected.
            _ if at < from + 28 || at >= to - 13 => {
                let found = open(&copy).unwrap().group(GROUP).unwrap();
                assert!(found.last_index == 6 && !found.is_damaged, "byte {at}: {found:?}");
            }
            _ => check_lost(&copy, &format!("byte {at}")),
        }
        // A wrong length can look like a frame that was cut off.
        if !(from + 20..from + 24).contains(&at) {
            let copy = damage_copy(&disk, &name, |bytes| bytes[at] ^= 0x5a);
            check_lost(&copy, &format!("several bits of byte {at}"));
        }
    }
}

#[test]
fn zeros_in_the_data_do_not_make_a_damaged_frame_look_torn() {
    let mut one_bit = vec![0; 1100];
    one_bit[550] = 1;
    let single_bits = (0..1100).map(|at| u8::from(at % 128 == 0)).collect();
    for data in [vec![0; 1100], one_bit, single_bits] {
        let (disk, name, _, from) = disk_with_writes(5);
        let change = entry(6, data);
        write_group(&open(&disk).unwrap(), change.clone()).unwrap();
        assert_eq!(open(&disk).unwrap().entries(GROUP, 6, 7, u64::MAX).unwrap(), change.entries);
        let to = frames_end(&disk.contents(&name).unwrap());
        for at in from + 28..to - 13 {
            let copy = damage_copy(&disk, &name, |bytes| bytes[at] ^= 1);
            assert!(open(&copy).unwrap().group(GROUP).unwrap().is_damaged, "byte {at}");
        }
        // Several bits of the header, which cannot be corrected.
        check_lost(&damage_copy(&disk, &name, |bytes| bytes[from + 9] ^= 0x5a), "the header");
    }
}

#[test]
fn missing_end_of_the_log_is_detected() {
    let (disk, name, from, to) = disk_with_writes(130);
    for length in from..to {
        check_lost(&damage_copy(&disk, &name, |bytes| bytes.truncate(length)), "a short file");
    }
    disk.delete(&name).unwrap();
    check_lost(&disk, "the newest segment is gone");
}

#[test]
fn only_the_mark_shows_that_the_end_of_the_log_was_zeroed() {
    let path = std::env::temp_dir().join(format!("ironhub-mark-{}", std::process::id()));
    let (disk, name, _, from) = disk_with_writes(5);
    let scan = |disk: &SimDisk, is_only_copy| {
        let options = LogOptions { is_only_copy, ..LogOptions::default() };
        SegmentLog::scan(Arc::new(disk.clone()), options, WriteMark::read(&path)).unwrap()
    };
    let log = scan(&disk, false).open(WriteMark::open(&path).ok(), 1).unwrap();
    write_group(&log, entry(6, vec![1; 50])).unwrap();
    assert_eq!(scan(&disk, false).lost_end(), None);
    let zeroed = damage_copy(&disk, &name, |bytes| bytes[from..].fill(0));
    for is_only_copy in [true, false] {
        let found = scan(&zeroed, is_only_copy);
        assert!(found.lost_end().is_some());
        assert_eq!(found.groups()[0].1.is_damaged, !is_only_copy);
    }
    std::fs::write(&path, [0xff; 12]).unwrap();
    assert_eq!(scan(&zeroed, false).lost_end(), None, "a damaged mark proves nothing");
    std::fs::remove_file(&path).unwrap();
}
