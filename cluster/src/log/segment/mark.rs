//! The number of the last synced write, in a file outside of the log.
//!
//! A log whose end was zeroed, or whose newest file was replaced by an older copy, looks like an intact shorter one. Only this
//! mark shows the difference. It is written after each sync of the log, and never synced itself: a crash can leave it lower than the
//! log, but not higher.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

/// The open file. It contains the number and its checksum.
pub struct WriteMark(File);

impl WriteMark {
    /// Opens the file, and creates it if necessary.
    pub fn open(path: &Path) -> io::Result<Self> {
        OpenOptions::new().create(true).truncate(false).write(true).open(path).map(Self)
    }

    /// The number in a file. 0 if the file is missing or damaged.
    pub fn read(path: &Path) -> u64 {
        let bytes = std::fs::read(path).unwrap_or_default();
        let number = bytes.first_chunk().copied().map_or(0, u64::from_le_bytes);
        if bytes == encode(number) { number } else { 0 }
    }

    /// An error only leaves an older mark.
    pub(super) fn store(&self, number: u64) {
        let _ = self.0.write_all_at(&encode(number), 0);
    }
}

fn encode(number: u64) -> [u8; 12] {
    let mut bytes = [0; 12];
    let (head, checksum) = bytes.split_at_mut(8);
    head.copy_from_slice(&number.to_le_bytes());
    checksum.copy_from_slice(&crc32c::crc32c(head).to_le_bytes());
    bytes
}
