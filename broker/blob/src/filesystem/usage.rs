//! Visits all blobs of a container, to measure their size and age.

use std::fs;
use std::io;

use super::manifest::Manifest;
use super::pending::pending_files;
use super::{FileStore, PENDING_NAME, names_in};

impl FileStore {
    /// Calls `each` with every blob, without long lists of segments. May miss blobs that are written or deleted at the
    /// same time.
    pub fn for_each_blob(&self, each: &mut dyn FnMut(Manifest)) -> io::Result<()> {
        for bits in names_in(&self.stored)? {
            let dir = self.stored.join(bits);
            for digest in names_in(&dir)? {
                if let Some(blob) = Manifest::read_properties(&dir.join(digest))? {
                    each(blob);
                }
            }
        }
        Ok(())
    }

    /// Calls `each` with the name of every blob that has uncommitted blocks, and with their size in bytes.
    pub fn for_each_pending(&self, each: &mut dyn FnMut(&str, u64)) -> io::Result<()> {
        for digest in names_in(&self.pending)? {
            let _lock = self.lock(&digest);
            let dir = self.pending.join(&digest);
            // Older versions did not store the name of the blob. Their blocks expire within a week.
            let Ok(name) = fs::read_to_string(dir.join(PENDING_NAME)) else { continue };
            let mut bytes = 0;
            for block in pending_files(&dir)? {
                bytes += fs::metadata(dir.join(&block.file))?.len();
            }
            each(&name, bytes);
        }
        Ok(())
    }
}
