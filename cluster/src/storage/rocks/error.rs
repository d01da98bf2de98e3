//! Classifies the errors of RocksDB, which are only texts.

use std::path::Path;

use crate::storage::StorageError;

pub(super) fn open_error(path: &Path, error: rocksdb::Error) -> StorageError {
    let words: &str = error.as_ref();
    // "While lock file: …/LOCK: Resource temporarily unavailable", or "lock hold by current process …/LOCK".
    if words.contains("/LOCK") && words.contains("lock ") {
        let path = path.display();
        let message = format!("another ironhub uses this data directory ({path})");
        return StorageError::Engine { message, full: false };
    }
    engine_error(error)
}

pub(super) fn engine_error(error: rocksdb::Error) -> StorageError {
    let message = error.into_string();
    // Besides corruption, a missing file and an unreadable sector are damage.
    let damaged = ["No such file", "While pread"];
    if message.starts_with("Corruption") || damaged.iter().any(|words| message.contains(words)) {
        return StorageError::Damaged(message);
    }
    let full = ["No space left", "NoSpace", "Space limit reached", "Disk quota exceeded"];
    let full = full.iter().any(|words| message.contains(words));
    StorageError::Engine { message, full }
}
