//! A directory in memory. At a crash it loses what a real one may lose, determined by a seed.
//!
//! * Clones of a [`SimDisk`] share the directory. Each file uses its full preallocated length of memory, so give the
//!   log small segments ([`crate::log::LogOptions::segment_bytes`]).
//! * [`SimDisk::crash`] simulates a power cut. Of the bytes written since a file's last sync, it keeps none, all, a
//!   prefix or any set of 512-byte sectors. Creations and deletions since the last directory sync may be undone. File
//!   handles from before the crash fail, so a crashed component cannot write any more; open the files again with the
//!   same `SimDisk`.
//! * [`SimDisk::set_capacity`] simulates a full disk. [`SimDisk::fail_syncs`] and [`SimDisk::fail_writes`] inject I/O
//!   errors.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

use crate::log::disk::{Disk, DiskFile};

/// Unit of atomic writes.
const SECTOR_BYTES: u64 = 512;

/// The simulated directory; a cheap handle.
#[derive(Clone)]
pub struct SimDisk(Arc<Mutex<Directory>>);

struct Directory {
    files: BTreeMap<String, Arc<Mutex<Content>>>,
    /// Names as of the last directory sync.
    durable: BTreeMap<String, Arc<Mutex<Content>>>,
    capacity: u64,
    /// Increases with each crash. Handles of an earlier generation fail.
    generation: u64,
    rng: StdRng,
    /// Number of syncs that succeed before the failing ones.
    working_syncs: u64,
    failing_syncs: u64,
    /// Error code of the failing syncs.
    sync_error: i32,
    failing_writes: u64,
    /// Error code of the failing writes.
    write_error: i32,
    failing_opens: u64,
    /// Each open file has a clone.
    open_files: Arc<()>,
    open_files_max: usize,
}

#[derive(Default)]
struct Content {
    live: Vec<u8>,
    /// As of the last sync.
    durable: Vec<u8>,
    /// Sectors written since the last sync.
    unsynced: BTreeSet<u64>,
}

impl SimDisk {
    /// An empty directory of unlimited size. `seed` determines how many bytes a failing write writes.
    pub fn new(seed: u64) -> SimDisk {
        SimDisk(Arc::new(Mutex::new(Directory {
            files: BTreeMap::new(),
            durable: BTreeMap::new(),
            capacity: u64::MAX,
            generation: 0,
            rng: StdRng::seed_from_u64(seed),
            working_syncs: 0,
            failing_syncs: 0,
            sync_error: libc::EIO,
            failing_writes: 0,
            write_error: libc::EIO,
            failing_opens: 0,
            open_files: Arc::default(),
            open_files_max: 0,
        })))
    }

    /// Cuts the power: unsynced bytes and names are kept or lost as `seed` decides. Injected failures end.
    pub fn crash(&self, seed: u64) {
        let mut directory = self.0.lock();
        let mut rng = StdRng::seed_from_u64(seed);
        let mut names: BTreeSet<String> = directory.files.keys().cloned().collect();
        names.extend(directory.durable.keys().cloned());
        let mut left = BTreeMap::new();
        for name in names {
            let now = directory.files.get(&name);
            let before = directory.durable.get(&name);
            let same = now.zip(before).is_some_and(|(now, before)| Arc::ptr_eq(now, before));
            let kept = if same || rng.random_bool(0.5) { now } else { before };
            if let Some(content) = kept {
                let mut torn = content.lock();
                torn.tear(&mut rng);
                left.insert(name, Content::synced(torn.durable.clone()));
            }
        }
        directory.files = left;
        directory.durable = directory.files.clone();
        directory.generation += 1;
        directory.failing_syncs = 0;
        directory.failing_writes = 0;
    }

    /// Simulates a killed process: all bytes and names stay, whether synced or not, and old handles fail.
    pub fn kill(&self) {
        self.0.lock().generation += 1;
    }

    /// Bytes that all files together may have; creating or extending beyond it gives `ENOSPC`.
    pub fn set_capacity(&self, bytes: Option<u64>) {
        self.0.lock().capacity = bytes.unwrap_or(u64::MAX);
    }

    /// Bytes that all files together have.
    pub fn used(&self) -> u64 {
        self.0.lock().used()
    }

    /// Lets the next `count` file or directory syncs fail with `EIO`. The data stays unsynced.
    pub fn fail_syncs(&self, count: u64) {
        self.fail_syncs_after(0, count);
    }

    /// Lets `working` syncs succeed, and then `count` syncs fail.
    pub fn fail_syncs_after(&self, working: u64, count: u64) {
        let mut directory = self.0.lock();
        directory.working_syncs = working;
        directory.failing_syncs = count;
        directory.sync_error = libc::EIO;
    }

    /// Lets `working` syncs succeed, and the next one fail with `ENOSPC`, as on NFS or a thinly provisioned volume.
    pub fn fill_sync_after(&self, working: u64) {
        self.fail_syncs_after(working, 1);
        self.0.lock().sync_error = libc::ENOSPC;
    }

    /// Lets the next `count` writes fail with `EIO` after a random part of their bytes.
    pub fn fail_writes(&self, count: u64) {
        let mut directory = self.0.lock();
        directory.failing_writes = count;
        directory.write_error = libc::EIO;
    }

    /// Lets the next `count` writes fail with `ENOSPC` after a random part of their bytes. A copy-on-write file system
    /// may do this even inside a preallocated file.
    pub fn fill_writes(&self, count: u64) {
        let mut directory = self.0.lock();
        directory.failing_writes = count;
        directory.write_error = libc::ENOSPC;
    }

    /// Lets the next `count` attempts to open or create a file fail with `EMFILE`.
    pub fn fail_opens(&self, count: u64) {
        self.0.lock().failing_opens = count;
    }

    /// The most files that were open at the same time.
    pub fn open_files_max(&self) -> usize {
        self.0.lock().open_files_max
    }

    /// A file as a reader sees it now.
    pub fn contents(&self, name: &str) -> Option<Vec<u8>> {
        self.0.lock().files.get(name).map(|content| content.lock().live.clone())
    }

    /// Replaces the content of a file durably. Tests use it to damage files.
    pub fn set_contents(&self, name: &str, bytes: Vec<u8>) {
        let mut directory = self.0.lock();
        let content = Content::synced(bytes);
        directory.files.insert(name.to_owned(), content.clone());
        directory.durable.insert(name.to_owned(), content);
    }

    /// An independent, durable copy of the directory as readers see it now.
    pub fn fork(&self) -> SimDisk {
        let copy = SimDisk::new(0);
        let names: Vec<String> = self.0.lock().files.keys().cloned().collect();
        for name in names {
            copy.set_contents(&name, self.contents(&name).unwrap_or_default());
        }
        copy
    }

    fn handle(&self, directory: &mut Directory, content: Arc<Mutex<Content>>) -> Arc<dyn DiskFile> {
        let Directory { generation, open_files, open_files_max, .. } = directory;
        *open_files_max = Arc::strong_count(open_files).max(*open_files_max);
        let _open = Arc::clone(open_files);
        Arc::new(SimFile { disk: self.clone(), generation: *generation, content, _open })
    }
}

impl Directory {
    fn used(&self) -> u64 {
        self.files.values().map(|content| content.lock().live.len() as u64).sum()
    }

    fn check_room(&self, more: u64) -> io::Result<()> {
        if self.used().saturating_add(more) > self.capacity {
            return Err(io::Error::from_raw_os_error(libc::ENOSPC));
        }
        Ok(())
    }

    fn open(&mut self) -> io::Result<()> {
        if self.failing_opens > 0 {
            self.failing_opens -= 1;
            return Err(io::Error::from_raw_os_error(libc::EMFILE));
        }
        Ok(())
    }

    fn sync(&mut self) -> io::Result<()> {
        if self.failing_syncs > 0 && self.working_syncs > 0 {
            self.working_syncs -= 1;
        } else if self.failing_syncs > 0 {
            self.failing_syncs -= 1;
            return Err(io::Error::from_raw_os_error(self.sync_error));
        }
        Ok(())
    }
}

impl Content {
    /// A file whose bytes are all durable.
    fn synced(bytes: Vec<u8>) -> Arc<Mutex<Self>> {
        Arc::new(Mutex::new(Self {
            live: bytes.clone(),
            durable: bytes,
            unsynced: BTreeSet::new(),
        }))
    }

    fn write(&mut self, offset: u64, bytes: &[u8]) {
        let end = offset as usize + bytes.len();
        if end > self.live.len() {
            self.live.resize(end, 0);
        }
        self.live[offset as usize..end].copy_from_slice(bytes);
        if !bytes.is_empty() {
            self.unsynced.extend(offset / SECTOR_BYTES..=(end as u64 - 1) / SECTOR_BYTES);
        }
    }

    fn sync(&mut self) {
        self.durable.resize(self.live.len(), 0);
        for sector in std::mem::take(&mut self.unsynced) {
            self.keep(sector, SECTOR_BYTES);
        }
    }

    /// Makes the first `bytes` of a sector durable.
    fn keep(&mut self, sector: u64, bytes: u64) {
        let from = (sector * SECTOR_BYTES) as usize;
        let to = (from + bytes as usize).min(self.live.len()).min(self.durable.len());
        if from < to {
            self.durable[from..to].copy_from_slice(&self.live[from..to]);
        }
    }

    /// Keeps some of the unsynced writes.
    fn tear(&mut self, rng: &mut StdRng) {
        let how = rng.random_range(0..4);
        let sectors = std::mem::take(&mut self.unsynced);
        if self.durable.len() != self.live.len() && (how == 1 || rng.random_bool(0.5)) {
            self.durable.resize(self.live.len(), 0);
        }
        let prefix = rng.random_range(0..=sectors.len());
        let share = rng.random_range(0.05..0.95);
        for (place, sector) in sectors.into_iter().enumerate() {
            match how {
                0 => {}
                1 => self.keep(sector, SECTOR_BYTES),
                2 if place < prefix => self.keep(sector, SECTOR_BYTES),
                2 if place == prefix => self.keep(sector, rng.random_range(0..SECTOR_BYTES)),
                2 => {}
                _ if rng.random_bool(share) => self.keep(sector, SECTOR_BYTES),
                _ => {}
            }
        }
    }
}

impl Disk for SimDisk {
    fn create(&self, name: &str, bytes: u64) -> io::Result<Arc<dyn DiskFile>> {
        let mut directory = self.0.lock();
        directory.open()?;
        if directory.files.contains_key(name) {
            return Err(io::Error::from_raw_os_error(libc::EEXIST));
        }
        // As with the real system calls, the file is created even if its space cannot be allocated.
        let content = Arc::new(Mutex::new(Content::default()));
        directory.files.insert(name.to_owned(), content.clone());
        directory.check_room(bytes)?;
        content.lock().live.resize(bytes as usize, 0);
        Ok(self.handle(&mut directory, content))
    }

    fn open(&self, name: &str) -> io::Result<Arc<dyn DiskFile>> {
        let mut directory = self.0.lock();
        directory.open()?;
        let content = directory.files.get(name).cloned();
        let content = content.ok_or_else(|| io::Error::from_raw_os_error(libc::ENOENT))?;
        Ok(self.handle(&mut directory, content))
    }

    fn list(&self) -> io::Result<Vec<String>> {
        Ok(self.0.lock().files.keys().cloned().collect())
    }

    fn delete(&self, name: &str) -> io::Result<()> {
        let removed = self.0.lock().files.remove(name);
        removed.map(|_| ()).ok_or_else(|| io::Error::from_raw_os_error(libc::ENOENT))
    }

    fn sync_dir(&self) -> io::Result<()> {
        let mut directory = self.0.lock();
        directory.sync()?;
        directory.durable = directory.files.clone();
        Ok(())
    }

    fn free_bytes(&self) -> io::Result<u64> {
        let directory = self.0.lock();
        Ok(directory.capacity.saturating_sub(directory.used()))
    }
}

struct SimFile {
    disk: SimDisk,
    generation: u64,
    content: Arc<Mutex<Content>>,
    _open: Arc<()>,
}

impl SimFile {
    /// Locks the directory. Fails if this handle is from before a crash.
    fn lock_directory(&self) -> io::Result<parking_lot::MutexGuard<'_, Directory>> {
        let directory = self.disk.0.lock();
        if directory.generation == self.generation {
            Ok(directory)
        } else {
            Err(io::Error::other("this handle is from before a crash"))
        }
    }
}

impl DiskFile for SimFile {
    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let mut directory = self.lock_directory()?;
        let length = self.content.lock().live.len() as u64;
        let more = (offset + bytes.len() as u64).saturating_sub(length);
        if more > 0 {
            directory.check_room(more)?;
        }
        if directory.failing_writes > 0 {
            directory.failing_writes -= 1;
            let part = directory.rng.random_range(0..bytes.len().max(1));
            self.content.lock().write(offset, &bytes[..part]);
            return Err(io::Error::from_raw_os_error(directory.write_error));
        }
        self.content.lock().write(offset, bytes);
        Ok(())
    }

    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        let _alive = self.lock_directory()?;
        let content = self.content.lock();
        let rest = content.live.get(offset as usize..).unwrap_or_default();
        let count = rest.len().min(buffer.len());
        buffer[..count].copy_from_slice(&rest[..count]);
        Ok(count)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.lock_directory()?.sync()?;
        self.content.lock().sync();
        Ok(())
    }

    fn len(&self) -> io::Result<u64> {
        let _alive = self.lock_directory()?;
        Ok(self.content.lock().live.len() as u64)
    }

    fn truncate(&self, bytes: u64) -> io::Result<()> {
        let _alive = self.lock_directory()?;
        self.content.lock().live.resize(bytes as usize, 0);
        Ok(())
    }
}
