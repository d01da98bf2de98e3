//! Frees the space of deleted log segments and table files in small steps.
//!
//! A disk that discards freed blocks can need 100 ms for one such file, and syncs of the log wait meanwhile. RocksDB deletes
//! ten files at once, and its Rust binding cannot slow that down. So a thread keeps the newest files open, which keeps their
//! blocks allocated, and truncates each one gradually after it has lost its name.

use std::collections::{BTreeMap, VecDeque};
use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::time::{Duration, Instant, SystemTime};
use std::{io, thread};

use ironhub_cluster::log::disk::is_full;
use tokio::sync::oneshot;

use crate::config::Config;
use crate::hub::guard;

const SCAN_INTERVAL: Duration = Duration::from_secs(1);
/// Open files of one directory, including deleted ones.
const FILES_MAX: usize = 48;
const STEP_BYTES: u64 = 1 << 20;
/// The pause after a step, as a multiple of its duration.
const PAUSE_FACTOR: u32 = 3;
const PAUSE_MAX: Duration = Duration::from_millis(500);
/// With more deleted files in a directory, the steps have no pauses.
const BACKLOG_MAX: usize = 16;
/// No file is kept open unless this much space is free above the level at which the guard begins to limit writes.
const SPARE_BYTES_MIN: u64 = 512 << 20;

#[derive(Debug, thiserror::Error)]
enum Error {
    /// Fatal to the node, because the kernel may not report the same error to the log or the state store.
    #[error("fsync of {0}: {1}")]
    Sync(PathBuf, io::Error),
    #[error(transparent)]
    Other(#[from] io::Error),
}

/// Runs the thread until the future is dropped. Returns only if the node must stop, with the reason.
pub(crate) async fn run(config: &Config) -> String {
    let slowdown = guard::disk_levels(config).slowdown;
    let mut directories = [("log", "log"), ("state", "sst")]
        .map(|(name, extension)| Directory::new(config.data_dir.join(name), extension));
    let (sender, failure) = oneshot::channel();
    let work = move || {
        while !sender.is_closed() {
            for directory in &mut directories {
                let free = guard::space(&directory.path).map_or(0, |space| space.free);
                let spare = free.saturating_sub(slowdown);
                match directory.scan(spare).and_then(|()| directory.free_next()) {
                    Ok(()) => {}
                    Err(error @ Error::Sync(..)) => return drop(sender.send(error.to_string())),
                    Err(Error::Other(error)) => {
                        tracing::debug!(%error, "deleted files are freed at once");
                        directory.close_all();
                    }
                }
            }
            if directories.iter().all(|directory| directory.deleted.is_empty()) {
                thread::sleep(SCAN_INTERVAL);
            }
        }
    };
    match thread::Builder::new().name("reclaim".into()).spawn(work) {
        Ok(_) => failure.await.unwrap_or_else(|_| "the thread \"reclaim\" has panicked".into()),
        Err(error) => format!("cannot start a thread: {error}"),
    }
}

struct Directory {
    path: PathBuf,
    extension: &'static str,
    /// The modification time of the directory when it was last listed.
    listed_at: Option<SystemTime>,
    /// By the length of the name and the name, which is the order of creation.
    live: BTreeMap<(usize, PathBuf), File>,
    deleted: VecDeque<File>,
}

impl Directory {
    fn new(path: PathBuf, extension: &'static str) -> Self {
        Self { path, extension, listed_at: None, live: BTreeMap::new(), deleted: VecDeque::new() }
    }

    fn close_all(&mut self) {
        *self = Self::new(self.path.clone(), self.extension);
    }

    /// Finds the files that were deleted, and opens new ones.
    fn scan(&mut self, spare_bytes: u64) -> Result<(), Error> {
        if spare_bytes < SPARE_BYTES_MIN {
            self.close_all();
            return Ok(());
        }
        let is_deleted = |file: &File| file.metadata().is_ok_and(|metadata| metadata.nlink() == 0);
        let deleted = self.live.extract_if(.., |_, file| is_deleted(file));
        self.deleted.extend(deleted.map(|(_, file)| file));
        let modified = fs::metadata(&self.path)?.modified()?;
        if self.listed_at.replace(modified) == Some(modified) {
            return Ok(());
        }
        let paths = fs::read_dir(&self.path)?.flatten().map(|entry| entry.path());
        let paths = paths
            .filter(|path| path.extension().is_some_and(|extension| extension == self.extension));
        let mut keys: Vec<_> = paths.map(|path| (path.as_os_str().len(), path)).collect();
        keys.sort();
        // NFS gives an open file another name instead of deleting it.
        self.live.retain(|key, file| keys.binary_search(key).is_ok() || is_deleted(file));
        let room = FILES_MAX - self.deleted.len();
        for key in keys.into_iter().rev().take(room) {
            if !self.live.contains_key(&key)
                && let Ok(file) = File::options().write(true).open(&key.1)
            {
                self.live.insert(key, file);
            }
        }
        while self.live.len() > room {
            self.live.pop_first();
        }
        Ok(())
    }

    /// Truncates one deleted file until it is empty, or the next scan is due.
    fn free_next(&mut self) -> Result<(), Error> {
        let Some(file) = self.deleted.pop_front().filter(is_only_handle) else { return Ok(()) };
        // Otherwise a crash could bring back the name of a truncated file.
        File::open(&self.path)?.sync_all().map_err(|error| {
            if is_full(&error) {
                Error::Other(error)
            } else {
                Error::Sync(self.path.clone(), error)
            }
        })?;
        let next_scan = Instant::now() + SCAN_INTERVAL;
        for step in (0..file.metadata()?.len().div_ceil(STEP_BYTES)).rev() {
            let start = Instant::now();
            if start > next_scan {
                self.deleted.push_front(file);
                break;
            }
            file.set_len(step * STEP_BYTES)?;
            if self.deleted.len() < BACKLOG_MAX {
                thread::sleep((start.elapsed() * PAUSE_FACTOR).min(PAUSE_MAX));
            }
        }
        Ok(())
    }
}

/// Whether nobody else has the file open, in any process. Linux grants a write lease only then.
#[cfg(target_os = "linux")]
fn is_only_handle(file: &File) -> bool {
    /// From `fcntl.h`. The default signal for a broken lease would end the process.
    const F_SETSIG: libc::c_int = 10;
    let descriptor = std::os::fd::AsRawFd::as_raw_fd(file);
    [(F_SETSIG, libc::SIGURG), (libc::F_SETLEASE, libc::F_WRLCK), (libc::F_SETLEASE, libc::F_UNLCK)]
        .into_iter()
        // SAFETY: the descriptor is open for the whole call; no memory is passed.
        .all(|(command, value)| unsafe { libc::fcntl(descriptor, command, value) } == 0)
}

#[cfg(not(target_os = "linux"))]
fn is_only_handle(_: &File) -> bool {
    false
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use std::os::unix::fs::OpenOptionsExt;

    use super::*;

    const BYTES: u64 = 3 * STEP_BYTES + 1;

    fn create_directory(name: &str, files: impl IntoIterator<Item = usize>) -> Directory {
        let path = std::env::temp_dir().join(format!("ironhub-{name}-{}", std::process::id()));
        fs::create_dir_all(&path).unwrap();
        for number in files {
            File::create(path.join(format!("{number}.sst"))).unwrap().set_len(BYTES).unwrap();
        }
        Directory::new(path, "sst")
    }

    #[test]
    fn only_files_without_a_name_and_without_a_reader_are_truncated() {
        let mut directory = create_directory("reclaim", 0..4);
        let paths = [0, 1, 2, 3].map(|number| directory.path.join(format!("{number}.sst")));
        // Such a handle cannot read, and does not prevent a lease.
        let observe =
            |path| File::options().read(true).custom_flags(libc::O_PATH).open(path).unwrap();
        let observers = paths.each_ref().map(observe);
        directory.scan(SPARE_BYTES_MIN).unwrap();
        let _reader = File::open(&paths[1]).unwrap();
        fs::hard_link(&paths[2], directory.path.join("copy")).unwrap();
        paths[..3].iter().for_each(|path| fs::remove_file(path).unwrap());
        directory.listed_at = None;
        directory.scan(SPARE_BYTES_MIN).unwrap();
        assert_eq!(directory.live.len(), 1);
        while !directory.deleted.is_empty() {
            directory.free_next().unwrap();
        }
        assert_eq!(observers.map(|file| file.metadata().unwrap().len()), [0, BYTES, BYTES, BYTES]);
        fs::remove_dir_all(directory.path).unwrap();
    }

    #[test]
    fn failed_sync_is_fatal() {
        let mut directory = create_directory("reclaim-sync", [0]);
        directory.scan(SPARE_BYTES_MIN).unwrap();
        fs::remove_file(directory.path.join("0.sst")).unwrap();
        directory.scan(SPARE_BYTES_MIN).unwrap();
        fs::remove_dir(&directory.path).unwrap();
        // Linux refuses to sync this device.
        directory.path = "/dev/null".into();
        assert!(matches!(directory.free_next(), Err(Error::Sync(..))));
    }

    #[test]
    fn open_files_are_bounded_and_closed_when_space_is_short() {
        let mut directory = create_directory("reclaim-bound", 0..2 * FILES_MAX);
        directory.scan(SPARE_BYTES_MIN).unwrap();
        let oldest = directory.live.first_key_value().unwrap().0.1.clone();
        assert!(oldest.ends_with(format!("{FILES_MAX}.sst")), "{oldest:?}");
        fs::remove_file(oldest).unwrap();
        directory.listed_at = None;
        directory.scan(SPARE_BYTES_MIN).unwrap();
        assert_eq!((directory.live.len(), directory.deleted.len()), (FILES_MAX - 1, 1));
        directory.scan(SPARE_BYTES_MIN - 1).unwrap();
        assert!(directory.live.is_empty() && directory.deleted.is_empty());
        fs::remove_dir_all(directory.path).unwrap();
    }
}
