use super::*;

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
