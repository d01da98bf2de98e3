//! The folder of a container. It is created with the container's first file on this node.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;

use super::FileStore;
use super::pending::PendingCache;

/// The folder of a container.
pub struct Folder {
    dir: PathBuf,
    recent: Arc<PendingCache>,
    store: OnceLock<FileStore>,
    /// Held while the folder is being created.
    creating: Mutex<()>,
}

impl Folder {
    /// A folder that does not exist yet.
    pub(crate) fn new(dir: PathBuf, recent: Arc<PendingCache>) -> Self {
        Self { dir, recent, store: OnceLock::new(), creating: Mutex::new(()) }
    }

    /// The path.
    pub(crate) fn path(&self) -> &Path {
        &self.dir
    }

    /// The files. `None` if the container has had no files since this node started.
    pub(crate) fn files(&self) -> Option<&FileStore> {
        self.store.get()
    }

    /// The files. Creates the folder if it does not exist, so call this on a thread for blocking work.
    pub(crate) fn create(&self) -> io::Result<&FileStore> {
        if let Some(store) = self.store.get() {
            return Ok(store);
        }
        let _creating = self.creating.lock();
        if self.store.get().is_none() {
            let store = FileStore::open(&self.dir, self.recent.clone())?;
            return Ok(self.store.get_or_init(|| store));
        }
        self.store.get().ok_or_else(|| io::ErrorKind::NotFound.into())
    }
}
