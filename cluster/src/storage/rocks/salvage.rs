//! Rebuilds a database with damaged files from the groups that can still be read.
//!
//! RocksDB stops writing when a compaction reads a damaged block, and cannot open a database with certain damaged
//! files. So the readable groups are copied to a new database. A group with a damaged row is left out: its replica has
//! lost its state and must be replaced. The damaged database is kept beside the new one, because it may contain the
//! only copy of that group.

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::{fs, io};

use super::{Mode, RocksOptions, RocksStore, engine_error};
use crate::machine::GroupId;
use crate::storage::{Area, Change, StateStore, StateView, StorageError, delete_group, key_range};

/// If a database directory contains this file, the next start rebuilds the database.
pub(super) const MARKER: &str = "DAMAGED";
const CURRENT: &str = "CURRENT";
const REBUILT: &str = "rebuilt";
/// Bytes of one batch of copied rows.
const BATCH_BYTES: usize = 4 << 20;

/// Rebuilds the database in `path`.
pub(super) fn salvage(
    path: &Path,
    options: RocksOptions,
    is_only_copy: bool,
) -> Result<RocksStore, StorageError> {
    let rebuilt = beside(path, REBUILT);
    tracing::error!(path = %path.display(), "the state is damaged; copying the partitions that can be read");
    remove(&rebuilt)?;
    restore_current(path)?;
    let open = |mode| RocksStore::open_with(path, options, mode);
    match open(Mode::ReadOnly).or_else(|_| open(Mode::Damaged)) {
        Ok(source) => {
            let target = RocksStore::open_with(&rebuilt, options, Mode::Normal)?;
            copy(&source, &target, is_only_copy)?;
            target.flush()?;
        }
        Err(error) => {
            tracing::error!(%error, "no partition can be read");
            fs::create_dir_all(&rebuilt).map_err(io_error)?;
        }
    }
    // Never overwrites the database of an earlier salvage, which may contain the only copy of a partition.
    let names = (1..).map(|number| beside(path, &format!("damaged-{number}")));
    let damaged = names.into_iter().find(|name| !name.exists()).unwrap_or_default();
    fs::rename(path, &damaged).map_err(io_error)?;
    fs::rename(&rebuilt, path).map_err(io_error)?;
    tracing::error!(path = %damaged.display(), "the damaged state is kept here; delete it when all partitions are back");
    RocksStore::open_with(path, options, Mode::Normal)
}

/// Whether there are table files but no file `CURRENT`. RocksDB would then create a new database and delete the tables.
pub(super) fn is_incomplete(path: &Path) -> bool {
    !path.join(CURRENT).exists() && names(path).iter().any(|name| name.ends_with(".sst"))
}

/// Refuses a manifest on which RocksDB 11 would loop for ever: one flipped bit can give a record a type that only recycled
/// write-ahead logs have. RocksDB finds all other damage itself.
pub(super) fn check_manifest(path: &Path) -> Result<(), StorageError> {
    const BLOCK_BYTES: usize = 32 << 10;
    let name = fs::read_to_string(path.join(CURRENT)).unwrap_or_default();
    let manifest = fs::read(path.join(name.trim())).unwrap_or_default();
    for mut block in manifest.chunks(BLOCK_BYTES) {
        // The header of a record has a checksum, the length, and the type.
        while let Some((&[_, _, _, _, low, high, kind], rest)) = block.split_first_chunk() {
            if matches!(kind, 5..=8 | 11 | 131) {
                return Err(StorageError::Damaged(format!(
                    "{} has an invalid record",
                    name.trim()
                )));
            }
            block = rest.get(usize::from(u16::from_le_bytes([low, high]))..).unwrap_or_default();
        }
    }
    Ok(())
}

/// Restores the file `CURRENT`, which names the manifest, if there is only one manifest.
fn restore_current(path: &Path) -> Result<(), StorageError> {
    let names = names(path);
    let mut manifests = names.iter().filter(|name| name.starts_with("MANIFEST-"));
    match (manifests.next(), manifests.next()) {
        (Some(name), None) => fs::write(path.join(CURRENT), format!("{name}\n")).map_err(io_error),
        (Some(_) | None, _) => Ok(()),
    }
}

fn names(path: &Path) -> Vec<String> {
    let files = fs::read_dir(path).into_iter().flatten().flatten();
    files.filter_map(|file| file.file_name().into_string().ok()).collect()
}

/// Completes a rebuild that a crash interrupted after the damaged database was moved away.
pub(super) fn finish(path: &Path) -> Result<(), StorageError> {
    let rebuilt = beside(path, REBUILT);
    if !path.exists() && rebuilt.exists() {
        fs::rename(&rebuilt, path).map_err(io_error)?;
    }
    Ok(())
}

/// Copies all groups whose rows can be read.
fn copy(source: &RocksStore, target: &RocksStore, is_only_copy: bool) -> Result<(), StorageError> {
    // The key range of each file comes from the manifest, so it is known even for damaged files.
    let files = source.db.live_files().map_err(engine_error)?;
    let groups = files.iter().filter_map(|file| {
        Some(group_of(file.start_key.as_ref()?)?..=group_of(file.end_key.as_ref()?)?)
    });
    for next in groups.flatten().collect::<BTreeSet<u32>>() {
        match copy_group(source, target, next) {
            Ok(()) => {}
            Err(CopyError::Unreadable(Area::Events, error)) if is_only_copy => {
                tracing::error!(partition = %GroupId(next), %error, "the index of the segment files is damaged and left out");
                let (from, to) = key_range(GroupId(next));
                target.write(&[Change::DeleteRange(Area::Events, from, to)])?;
            }
            Err(CopyError::Unreadable(_, error)) => {
                tracing::error!(partition = %GroupId(next), %error, "partition is damaged and left out");
                target.write(&delete_group(GroupId(next)))?;
            }
            Err(CopyError::Unwritable(error)) => return Err(error),
        }
    }
    Ok(())
}

enum CopyError {
    Unreadable(Area, StorageError),
    Unwritable(StorageError),
}

fn copy_group(source: &RocksStore, target: &RocksStore, group: u32) -> Result<(), CopyError> {
    let (from, to) = key_range(GroupId(group));
    for area in [Area::Records, Area::Events] {
        let mut batch = Vec::new();
        let mut bytes = 0;
        let mut result = Ok(());
        let scanned = source.scan(area, &from, &to, &mut |key, value| {
            bytes += key.len() + value.len();
            batch.push(Change::Put(area, key.to_vec(), value.to_vec()));
            if bytes >= BATCH_BYTES {
                result = target.write(&std::mem::take(&mut batch));
                bytes = 0;
            }
            if result.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        });
        scanned.map_err(|error| CopyError::Unreadable(area, error))?;
        result.and_then(|()| target.write(&batch)).map_err(CopyError::Unwritable)?;
    }
    Ok(())
}

fn group_of(key: &[u8]) -> Option<u32> {
    key.first_chunk().copied().map(u32::from_be_bytes)
}

/// Appends an extension to a path: `state` becomes `state.rebuilt`.
fn beside(path: &Path, ending: &str) -> PathBuf {
    let mut name = path.file_name().unwrap_or_default().to_os_string();
    name.push(".");
    name.push(ending);
    path.with_file_name(name)
}

fn remove(path: &Path) -> Result<(), StorageError> {
    match fs::remove_dir_all(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(io_error(error)),
        Ok(()) | Err(_) => Ok(()),
    }
}

fn io_error(error: io::Error) -> StorageError {
    let full = crate::log::disk::is_full(&error);
    StorageError::Engine { message: error.to_string(), full }
}

/// Writes the marker file that makes the next start rebuild the database.
pub(super) fn mark(path: &Path, message: &str) {
    if let Err(error) = fs::write(path.join(MARKER), message) {
        tracing::error!(%error, "cannot mark the state as damaged");
    }
}
