//! Deletes expired uncommitted blocks, and files that a crash left behind.

use std::collections::HashSet;
use std::fs;
use std::io;
use std::path::Path;

use ironhub_domain::time::UnixMs;

use super::manifest::{FILE, Manifest};
use super::pending::{PendingBlock, pending_files};
use super::{FileStore, names_in, remove_dir};

impl FileStore {
    /// Deletes uncommitted blocks whose token has expired (device-protocols.md 5.2). Returns the number of deleted
    /// blocks.
    pub fn sweep(&self, now: UnixMs) -> io::Result<usize> {
        let mut dropped = 0;
        for digest in names_in(&self.pending)? {
            let _lock = self.lock(&digest);
            let dir = self.pending.join(&digest);
            let blocks = pending_files(&dir)?;
            let expired: Vec<&PendingBlock> =
                blocks.iter().filter(|block| block.until <= now.0).collect();
            if expired.len() == blocks.len() {
                self.remove_pending(&digest)?;
            } else if !expired.is_empty() {
                self.recent.forget(&dir);
                for block in &expired {
                    fs::remove_file(dir.join(&block.file))?;
                }
            }
            dropped += expired.len();
        }
        Ok(dropped)
    }

    /// Cleans up after a crash. Must run before the store receives anything, while nobody else uses these files.
    pub(super) fn recover(&self) -> io::Result<()> {
        for name in names_in(&self.incoming)? {
            if let Some(digest) = name.strip_suffix(".commit") {
                Self::tidy(&self.blob_dir(digest))?;
            }
            let path = self.incoming.join(&name);
            if path.is_dir() {
                remove_dir(&path)?;
            } else {
                fs::remove_file(path)?;
            }
        }
        Ok(())
    }

    /// Deletes all files in a blob's folder that its manifest does not name. Deletes the folder if there is no
    /// manifest.
    pub(super) fn tidy(dir: &Path) -> io::Result<()> {
        let Some(manifest) = Manifest::read(dir)? else {
            return remove_dir(dir);
        };
        let mut named: HashSet<&str> =
            manifest.segments.iter().map(|segment| segment.file.as_str()).collect();
        named.insert(FILE);
        named.extend(manifest.segment_file.as_deref());
        for name in names_in(dir)? {
            if !named.contains(name.as_str()) {
                fs::remove_file(dir.join(name))?;
            }
        }
        Ok(())
    }
}
