//! Uploaded blocks that are not part of a blob yet, and a cache of their names.
//!
//! Each blob has a folder for such blocks. The cache [`PendingCache`] avoids reading the whole folder for every new block,
//! but only the folder is authoritative. A function that adds a block holds the lock of the blob, takes the folder's
//! entry out of the cache, and puts it back after success. After an error there is no entry, and the next block reads
//! the folder again. Functions that remove blocks call [`PendingCache::forget`] first. Entries of deleted containers leave
//! the cache when it is full.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;

use super::names_in;
use crate::blocks::PENDING_BLOCKS_MAX;
use crate::error::BlobError;

/// Most blocks in the cache, for all containers of a hub: two of the longest uploads, or thousands of usual ones. Each
/// block takes up to 200 bytes.
pub(crate) const CACHED_BLOCKS_MAX: usize = 2 * PENDING_BLOCKS_MAX;
/// A folder counts as at least this many blocks, because its path and its entry take memory too.
const FOLDER_MIN: usize = 16;

/// An uncommitted block, parsed from its file name.
pub(super) struct PendingBlock {
    pub file: String,
    /// Expiry of the token, in milliseconds since 1970.
    pub until: u64,
    pub hex: String,
}

impl PendingBlock {
    fn parse(file: String) -> Option<Self> {
        let (until, hex) = file.split_once('-')?;
        let until = u64::from_str_radix(until, 16).ok()?;
        let hex = hex.to_owned();
        Some(Self { file, until, hex })
    }
}

/// The file name of an uncommitted block.
pub(super) fn file_name(until: u64, hex: &str) -> String {
    format!("{until:016x}-{hex}")
}

/// The uncommitted blocks in a folder, sorted by expiry. Empty if the folder does not exist.
pub(super) fn pending_files(dir: &Path) -> io::Result<Vec<PendingBlock>> {
    let mut files: Vec<PendingBlock> =
        names_in(dir)?.into_iter().filter_map(PendingBlock::parse).collect();
    files.sort_by(|a, b| a.file.cmp(&b.file));
    Ok(files)
}

/// The blocks in one folder, to check new blocks: their number is limited, and all ids must have the same length.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct PendingBlocks {
    /// Ids in hexadecimal digits, and their expiry. A crash can leave two files with the same id.
    blocks: BTreeSet<(String, u64)>,
}

impl PendingBlocks {
    /// Reads a folder. A missing folder has no blocks.
    pub fn read(dir: &Path) -> io::Result<Self> {
        let files = names_in(dir)?.into_iter().filter_map(PendingBlock::parse);
        Ok(Self { blocks: files.map(|block| (block.hex, block.until)).collect() })
    }

    /// Checks whether a block with this id may be added.
    pub fn check(&self, hex: &str) -> Result<(), BlobError> {
        if self.blocks.first().is_some_and(|(other, _)| other.len() != hex.len()) {
            return Err(BlobError::BlockId);
        }
        if self.blocks.len() >= PENDING_BLOCKS_MAX && self.expiry_times(hex).is_empty() {
            return Err(BlobError::TooManyBlocks);
        }
        Ok(())
    }

    /// Adds a block whose file is in its place. Returns the files of older blocks with the same id, which the caller
    /// must delete.
    pub fn add(&mut self, hex: String, until: u64) -> Vec<String> {
        let mut older = self.expiry_times(&hex);
        older.retain(|end| *end != until);
        for end in &older {
            self.blocks.remove(&(hex.clone(), *end));
        }
        let files = older.into_iter().map(|end| file_name(end, &hex)).collect();
        self.blocks.insert((hex, until));
        files
    }

    /// The expiry times of the blocks with an id.
    fn expiry_times(&self, hex: &str) -> Vec<u64> {
        let all = (hex.to_owned(), 0)..=(hex.to_owned(), u64::MAX);
        self.blocks.range(all).map(|(_, until)| *until).collect()
    }

    fn size(&self) -> usize {
        self.blocks.len().max(FOLDER_MIN)
    }
}

/// A cache of the uncommitted blocks of running uploads, in all containers.
pub(crate) struct PendingCache {
    size_max: usize,
    folders: Mutex<Folders>,
}

#[derive(Default)]
struct Folders {
    /// The blocks of each folder, with the number of the folder's last use.
    by_path: HashMap<Arc<Path>, (u64, PendingBlocks)>,
    by_use: BTreeMap<u64, Arc<Path>>,
    uses: u64,
    /// Sum of [`PendingBlocks::size`].
    size: usize,
}

impl Folders {
    fn remove(&mut self, dir: &Path) -> Option<PendingBlocks> {
        let (last_use, waiting) = self.by_path.remove(dir)?;
        self.by_use.remove(&last_use);
        self.size -= waiting.size();
        Some(waiting)
    }

    fn insert(&mut self, dir: Arc<Path>, waiting: PendingBlocks) {
        self.uses += 1;
        self.size += waiting.size();
        self.by_use.insert(self.uses, dir.clone());
        self.by_path.insert(dir, (self.uses, waiting));
    }
}

impl PendingCache {
    /// Creates a cache for at most `size_max` blocks.
    pub fn new(size_max: usize) -> Arc<Self> {
        Arc::new(Self { size_max, folders: Mutex::default() })
    }

    /// Takes the blocks of a folder out of the cache. Reads the folder if they are not cached.
    pub(super) fn take(&self, dir: &Path) -> io::Result<PendingBlocks> {
        let cached = self.folders.lock().remove(dir);
        cached.map_or_else(|| PendingBlocks::read(dir), Ok)
    }

    /// Puts the blocks of a folder into the cache. Evicts the least recently used folders if the cache is full.
    pub(super) fn keep(&self, dir: PathBuf, waiting: PendingBlocks) {
        // Freed after the lock is released, because freeing many blocks takes a while.
        let mut evicted = Vec::new();
        let mut folders = self.folders.lock();
        evicted.extend(folders.remove(&dir));
        folders.insert(dir.into(), waiting);
        while folders.size > self.size_max {
            let Some((_, oldest)) = folders.by_use.first_key_value() else { break };
            let oldest = oldest.clone();
            evicted.extend(folders.remove(&oldest));
        }
    }

    /// Removes a folder from the cache. Call this before deleting blocks of the folder, while holding the lock of its
    /// blob.
    pub fn forget(&self, dir: &Path) {
        let evicted = self.folders.lock().remove(dir);
        drop(evicted);
    }

    /// The size of a folder's entry, as a number of blocks.
    #[cfg(test)]
    pub fn cached_blocks(&self, dir: &Path) -> Option<usize> {
        self.folders.lock().by_path.get(dir).map(|(_, waiting)| waiting.blocks.len())
    }
}
