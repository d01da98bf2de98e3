//! Damages every file of a closed database in many places. The database must open again, and each group must have
//! either all of its rows, or none, which the engine detects.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use ironhub_cluster::storage::{Area, Change, RocksStore, StateStore, StateView, StorageError};

use crate::rocks::{Directory, row};

const GROUPS: std::ops::Range<u32> = 1..4;

/// The rows of each group, or the error of a group that cannot be read.
fn read(store: &RocksStore) -> Vec<Result<Vec<u8>, StorageError>> {
    let rows = |group: u32| {
        let from = group.to_be_bytes();
        let to = (group + 1).to_be_bytes();
        let mut rows = Vec::new();
        for area in [Area::Records, Area::Events] {
            store.scan(area, &from, &to, &mut |key, value| {
                rows.extend_from_slice(key);
                rows.extend_from_slice(value);
                std::ops::ControlFlow::Continue(())
            })?;
        }
        Ok(rows)
    };
    GROUPS.map(rows).collect()
}

fn copy(from: &Path, to: &Path) {
    let _ = fs::remove_dir_all(to);
    fs::create_dir_all(to).unwrap();
    for file in fs::read_dir(from).unwrap().map(|file| file.unwrap()) {
        fs::copy(file.path(), to.join(file.file_name())).unwrap();
    }
}

#[test]
fn database_opens_after_any_damage_and_groups_are_complete_or_empty() {
    let origin = Directory::new("sound");
    let directory = Directory::new("any-damage");
    let store = origin.open();
    let mut states = BTreeSet::new();
    for round in 0..3 {
        let records = GROUPS.flat_map(|group| (0..100).map(move |at| row(group, at, 200)));
        let records = records.map(|row| match row {
            Change::Put(_, key, value) => Change::Put(Area::Records, key, value),
            other => other,
        });
        let events =
            GROUPS.flat_map(|group| (0..60).map(move |at| row(group, round * 60 + at, 900)));
        store.write(&records.chain(events).collect::<Vec<_>>()).unwrap();
        store.flush().unwrap();
        states.insert(read(&store).into_iter().map(Result::unwrap).collect::<Vec<_>>());
    }
    drop(store);
    let source = origin.0.join("state");
    let target = directory.0.join("state");
    let is_read = |name: &String| !name.starts_with("LOG") && !name.starts_with("OPTIONS");
    let names = fs::read_dir(&source).unwrap().map(|file| file.unwrap().file_name());
    for file in names.map(|name| name.into_string().unwrap()).filter(is_read) {
        let bytes = fs::read(source.join(&file)).unwrap();
        let mut damaged: Vec<(String, Option<Vec<u8>>)> = vec![("deleted".into(), None)];
        for cut in [0, bytes.len() / 2, bytes.len().saturating_sub(1)] {
            damaged.push((format!("cut at {cut}"), Some(bytes[..cut].to_vec())));
        }
        let last = bytes.len().saturating_sub(2_000);
        for at in (0..last).step_by(last / 2 + 1).chain((last..bytes.len()).step_by(397)) {
            let mut changed = bytes.clone();
            changed[at] ^= 1 << (at % 8);
            damaged.push((format!("byte {at} of {}", bytes.len()), Some(changed)));
        }
        for (what, bytes) in damaged {
            let _ = fs::remove_dir_all(&directory.0);
            copy(&source, &target);
            match bytes {
                Some(bytes) => fs::write(target.join(&file), bytes).unwrap(),
                None => fs::remove_file(target.join(&file)).unwrap(),
            }
            // The first read may find the damage, then the next start rebuilds the database.
            let _ = read(&directory.open());
            let found = read(&directory.open()).into_iter().collect::<Result<Vec<_>, _>>();
            let found = found.unwrap_or_else(|error| panic!("{file:?} {what}: {error}"));
            // A truncated manifest results in an older state, from which the engine replays the log.
            let is_right = |state: &Vec<Vec<u8>>| {
                found.iter().zip(state).all(|(found, rows)| found.is_empty() || found == rows)
            };
            assert!(states.iter().any(is_right), "{file:?} {what}: rows are wrong or missing");
        }
    }
}
