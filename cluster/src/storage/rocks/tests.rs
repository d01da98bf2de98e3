use super::*;
use crate::testing::{MemoryStore, digest};

#[test]
fn key_before_the_end_of_a_range_is_inside_it() {
    for end in [&[1, 0, 0][..], &[1, 2], &[1], &[7, 255], &[0, 1]] {
        assert!(key_before(end).as_slice() < end, "{end:?}");
    }
}

#[test]
fn second_opener_gets_a_clear_error() {
    let path = std::env::temp_dir().join(format!("ironhub-rocks-{}", std::process::id()));
    let store = RocksStore::open(&path, RocksOptions::default()).unwrap();
    let Err(StorageError::Engine { message, full }) =
        RocksStore::open(&path, RocksOptions::default())
    else {
        panic!("opened twice")
    };
    assert!(message.contains("another ironhub uses this data directory"), "{message}");
    assert!(!full);
    drop(store);
    std::fs::remove_dir_all(&path).unwrap();
}

/// Rows of three groups; one deletes its oldest rows repeatedly.
#[test]
fn deleted_event_ranges_free_whole_files_and_no_row_comes_back() {
    let path = std::env::temp_dir().join(format!("ironhub-ranges-{}", std::process::id()));
    let options = RocksOptions {
        memtable_bytes: 256 << 10,
        events_file_bytes: 64 << 10,
        ..RocksOptions::default()
    };
    let store = RocksStore::open(&path, options).unwrap();
    let model = MemoryStore::new();
    let row = |group: u8, at: u64| [&[group][..], &at.to_be_bytes()].concat();
    let mut unlinked = 0;
    for batch in 0..6000_u64 {
        let value = vec![batch as u8; 900];
        let put = |group| Change::Put(Area::Events, row(group, batch), value.clone());
        let mut changes: Vec<_> = (0..3).map(put).collect();
        let last = batch % 600 == 599;
        if last {
            let drop = (row(1, batch.saturating_sub(900)), row(1, batch - 50));
            changes.push(Change::DeleteRange(Area::Events, drop.0, drop.1));
        }
        store.write(&changes).unwrap();
        model.write(&changes).unwrap();
        if last {
            unlinked += u32::from(store.any_file_inside(&store.ranges.list()).unwrap());
            store.flush().unwrap();
            assert!(!*store.paused.lock());
            let same = digest(&store, &[]).unwrap() == digest(&model, &[]).unwrap();
            assert!(same, "rows differ after batch {batch}");
        }
    }
    assert!(unlinked > 0, "no file was ever inside a dropped range");
    drop(store);
    let store = RocksStore::open(&path, options).unwrap();
    assert_eq!(digest(&store, &[]).unwrap(), digest(&model, &[]).unwrap());
    drop(store);
    std::fs::remove_dir_all(&path).unwrap();
}

#[test]
fn a_manifest_with_the_record_type_of_a_recycled_log_is_damage() {
    let dir = std::env::temp_dir().join(format!("ironhub-manifest-{}", std::process::id()));
    let path = dir.join("state");
    std::fs::create_dir_all(&dir).unwrap();
    drop(RocksStore::open(&path, RocksOptions::default()).unwrap());
    salvage::check_manifest(&path).unwrap();
    let name = std::fs::read_to_string(path.join("CURRENT")).unwrap();
    let mut manifest = std::fs::read(path.join(name.trim())).unwrap();
    let second = 7 + usize::from(u16::from_le_bytes([manifest[4], manifest[5]]));
    manifest[second + 6] ^= 4;
    std::fs::write(path.join(name.trim()), manifest).unwrap();
    drop(RocksStore::open(&path, RocksOptions::default()).unwrap());
    assert!(dir.join("state.damaged-1").exists());
    std::fs::remove_dir_all(&dir).unwrap();
}

/// All results of reads in the range `[from]..[to]`.
fn read_all(view: &dyn StateView, from: u8, to: u8) -> Vec<Option<Vec<u8>>> {
    let mut found: Vec<_> =
        (from..to).map(|key| view.get(Area::Records, &[key]).unwrap()).collect();
    let visit = &mut |key: &[u8], value: &[u8]| {
        found.push(Some([key, value].concat()));
        std::ops::ControlFlow::Continue(())
    };
    view.scan(Area::Records, &[from], &[to], visit).unwrap();
    view.scan_back(Area::Records, &[from], &[to], visit).unwrap();
    found
}

#[test]
fn reads_and_views_combine_buffered_and_stored_rows() {
    use rand::{Rng as _, SeedableRng as _};
    let path = std::env::temp_dir().join(format!("ironhub-buffer-{}", std::process::id()));
    let store = RocksStore::open(&path, RocksOptions::default()).unwrap();
    let model = MemoryStore::new();
    let mut random = rand::rngs::StdRng::seed_from_u64(1);
    let mut views = (store.view().unwrap(), model.view().unwrap());
    for step in 0..3000_u32 {
        let key = vec![random.random_range(0..16)];
        let change = [match random.random_range(0..3) {
            0 => Change::Delete(Area::Records, key),
            _ => Change::Put(Area::Records, key, step.to_be_bytes().to_vec()),
        }];
        store.write(&change).unwrap();
        model.write(&change).unwrap();
        match random.random_range(0..20) {
            0 => views = (store.view().unwrap(), model.view().unwrap()),
            1 | 2 => store.write_buffer().unwrap(),
            _ => {}
        }
        let from = random.random_range(0..17);
        let to = random.random_range(0..17);
        assert_eq!(read_all(&store, from, to), read_all(&model, from, to), "step {step}");
        assert_eq!(read_all(&*views.0, from, to), read_all(&*views.1, from, to), "step {step}");
    }
    drop((views, store));
    std::fs::remove_dir_all(&path).unwrap();
}
