//! Blobs in the hub's own data directory.
//!
//! ```text
//! blobs/incoming/{random}.part          content that is being received; deleted at every start
//! blobs/incoming/{digest}.commit        marks a write to this blob; the next start cleans up after a crash
//! blobs/pending/{digest}/{until}-{id}   uncommitted blocks, kept until their token expires
//! blobs/pending/{digest}/name           the name of their blob
//! blobs/stored/{hh}/{digest}/blob.json  manifest: the properties of the blob, and its segments in order
//! blobs/stored/{hh}/{digest}/{random}   segments: the content of a Put Blob, or one block
//! ```
//!
//! Committing a block list copies no content. The blocks stay in their files, which get a second name (hard link) in
//! the blob's folder, and the manifest contains their order. The duration of a commit therefore does not depend on the
//! size of the blocks, and no additional disk space is needed. The commit takes effect by one rename: after a crash
//! before it, the old blob and the uncommitted blocks still exist.
//!
//! All functions here block, so call them on threads for blocking work. Read next: `manifest.rs`, `pending.rs`,
//! `sweep.rs`, `moving.rs`.

mod copy;
mod dirs;
pub mod folder;
pub mod incoming;
mod listing;
pub mod manifest;
mod moving;
pub(crate) mod pending;
mod properties;
mod sweep;
#[cfg(test)]
mod tests;
mod usage;

use std::collections::{BTreeMap, HashMap};
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ironhub_domain::blob::lease::{self, Lease};
use ironhub_domain::blob::{Conditions, Stamp};
use ironhub_domain::time::UnixMs;
use parking_lot::{Mutex, MutexGuard};

use super::blocks::{BlockId, ListedBlock, Origin};
use super::containers::new_etag;
use super::error::BlobError;
use super::name::BlobName;
pub(crate) use copy::{check_source, with_headers_of};
use dirs::create_dir;
pub(crate) use dirs::{names_in, remove_dir, sync_dir};
use incoming::Incoming;
use manifest::{Manifest, Segment};
use pending::{PendingCache, file_name, pending_files};

/// The file in a folder of uncommitted blocks that contains the name of their blob. Blocks never have such a name.
const PENDING_NAME: &str = "name";
/// Number of locks. With this many, writes to different blobs rarely wait for each other.
const LOCKS: usize = 64;

/// The properties of a new blob, and the conditions for writing it.
#[derive(Clone, Debug, Default)]
pub struct NewBlob {
    /// See [`Manifest::headers`].
    pub headers: BTreeMap<String, String>,
    /// See [`Manifest::md5`].
    pub md5: Option<String>,
    /// Conditions for the current blob.
    pub conditions: Conditions,
}

/// Properties that stay the same when the content of a blob is replaced.
struct RetainedProperties {
    created: u64,
    lease: Option<Lease>,
}

impl RetainedProperties {
    fn of(old: Option<&Manifest>, stamp: Stamp) -> Self {
        let lease = old.and_then(|old| old.lease.as_ref());
        Self {
            created: old.map_or(stamp.now.0, |old| old.created),
            lease: lease::after_write(lease, stamp.lease_clock),
        }
    }
}

/// The blobs in one folder.
pub struct FileStore {
    incoming: PathBuf,
    pending: PathBuf,
    stored: PathBuf,
    locks: [Mutex<()>; LOCKS],
    /// A cache of the names in `pending`.
    recent: Arc<PendingCache>,
}

impl FileStore {
    /// Opens or creates the folder, and cleans up after a crash. Stores share `recent`, so that its limit applies to
    /// all of them.
    fn open(dir: &Path, recent: Arc<PendingCache>) -> io::Result<Self> {
        let store = Self {
            incoming: dir.join("incoming"),
            pending: dir.join("pending"),
            stored: dir.join("stored"),
            locks: [const { Mutex::new(()) }; LOCKS],
            recent,
        };
        for dir in [&store.incoming, &store.pending, &store.stored] {
            fs::create_dir_all(dir)?;
        }
        sync_dir(dir)?;
        store.recover()?;
        Ok(store)
    }

    /// Creates a temporary file for content.
    pub fn receive(&self) -> io::Result<Incoming> {
        Incoming::create(&self.incoming)
    }

    /// Reads the manifest of a blob without a long list of segments. `None` if the blob does not exist.
    pub fn read_properties(&self, name: &BlobName) -> io::Result<Option<Manifest>> {
        Manifest::read_properties(&self.blob_dir(&name.digest()))
    }

    /// Reads the manifest of a blob with all segments. `None` if the blob does not exist.
    pub fn read(&self, name: &BlobName) -> io::Result<Option<Manifest>> {
        Manifest::read(&self.blob_dir(&name.digest()))
    }

    /// Opens the file of a segment. Fails with `NotFound` if the blob was replaced or deleted in the meantime.
    pub fn open_segment(&self, name: &BlobName, file: &str) -> io::Result<File> {
        File::open(self.blob_dir(&name.digest()).join(file))
    }

    /// Stores `content` as the blob, and deletes the blob's uncommitted blocks. On disk when this returns.
    pub fn put(
        &self,
        name: &BlobName,
        content: Incoming,
        new: NewBlob,
        stamp: Stamp,
    ) -> Result<Manifest, BlobError> {
        content.sync()?;
        let digest = name.digest();
        let _lock = self.lock(&digest);
        let old = Manifest::read_properties(&self.blob_dir(&digest))?;
        new.conditions.check_write(old.as_ref().map(Manifest::current), stamp.lease_clock)?;
        let segment = new_segment(None, content.bytes());
        let kept = RetainedProperties::of(old.as_ref(), stamp);
        self.replace(name, &digest, kept, new, vec![segment], stamp.now, |dir, segments| {
            content.place(&dir.join(&segments[0].file))
        })
    }

    /// Stores an uncommitted block, until a block list commits it or `until` passes. On disk when this returns.
    pub fn put_block(
        &self,
        name: &BlobName,
        id: &BlockId,
        content: Incoming,
        until: UnixMs,
    ) -> Result<(), BlobError> {
        content.sync()?;
        let digest = name.digest();
        let _lock = self.lock(&digest);
        let dir = self.pending.join(&digest);
        let hex = id.hex();
        let mut waiting = self.recent.take(&dir)?;
        if let Err(refusal) = waiting.check(&hex) {
            self.recent.keep(dir, waiting);
            return Err(refusal);
        }
        if create_dir(&dir)? {
            fs::write(dir.join(PENDING_NAME), name.as_str())?;
            sync_dir(&self.pending)?;
        }
        content.place(&dir.join(file_name(until.0, &hex)))?;
        for older in waiting.add(hex, until.0) {
            fs::remove_file(dir.join(older))?;
        }
        sync_dir(&dir)?;
        self.recent.keep(dir, waiting);
        Ok(())
    }

    /// Commits the listed blocks as the blob, in this order, and deletes all other uncommitted blocks. On disk when
    /// this returns.
    pub fn commit(
        &self,
        name: &BlobName,
        list: &[(Origin, BlockId)],
        new: NewBlob,
        stamp: Stamp,
    ) -> Result<Manifest, BlobError> {
        let digest = name.digest();
        let _lock = self.lock(&digest);
        let old = Manifest::read(&self.blob_dir(&digest))?;
        new.conditions.check_write(old.as_ref().map(Manifest::current), stamp.lease_clock)?;
        let pending_dir = self.pending.join(&digest);
        let waiting: HashMap<String, String> =
            pending_files(&pending_dir)?.into_iter().map(|block| (block.hex, block.file)).collect();
        let stored: HashMap<&str, &Segment> = old
            .iter()
            .flat_map(|old| &old.segments)
            .filter_map(|segment| Some((segment.block.as_deref()?, segment)))
            .collect();
        // The segment that each uncommitted block of the list becomes.
        let mut linked: HashMap<&BlockId, Segment> = HashMap::new();
        let mut segments = Vec::with_capacity(list.len());
        for (origin, id) in list {
            if let Some(segment) = linked.get(id).filter(|_| *origin != Origin::Committed) {
                segments.push(segment.clone());
            } else if let Some(file) = waiting.get(&id.hex())
                && *origin != Origin::Committed
            {
                let bytes = fs::metadata(pending_dir.join(file))?.len();
                let segment = new_segment(Some(id.base64()), bytes);
                linked.insert(id, segment.clone());
                segments.push(segment);
            } else if let Some(segment) = stored.get(id.base64().as_str())
                && *origin != Origin::Uncommitted
            {
                segments.push((*segment).clone());
            } else {
                return Err(BlobError::UnknownBlock);
            }
        }
        let kept = RetainedProperties::of(old.as_ref(), stamp);
        self.replace(name, &digest, kept, new, segments, stamp.now, |dir, _| {
            for (id, segment) in &linked {
                let file = waiting.get(&id.hex()).ok_or(io::ErrorKind::NotFound)?;
                fs::hard_link(pending_dir.join(file), dir.join(&segment.file))?;
            }
            Ok(())
        })
    }

    /// Deletes a blob and its uncommitted blocks.
    pub fn delete(
        &self,
        name: &BlobName,
        conditions: &Conditions,
        lease_clock: UnixMs,
    ) -> Result<(), BlobError> {
        let digest = name.digest();
        let _lock = self.lock(&digest);
        let dir = self.blob_dir(&digest);
        let old = Manifest::read_properties(&dir)?.ok_or(BlobError::NotFound)?;
        conditions.check_write(Some(old.current()), lease_clock)?;
        self.remove_stored(&digest)?;
        Ok(self.remove_pending(&digest)?)
    }

    /// Returns the committed and the uncommitted blocks of a blob. `NotFound` if there are neither.
    pub fn blocks(
        &self,
        name: &BlobName,
    ) -> Result<(Vec<ListedBlock>, Vec<ListedBlock>), BlobError> {
        let digest = name.digest();
        let _lock = self.lock(&digest);
        let stored = Manifest::read(&self.blob_dir(&digest))?;
        let dir = self.pending.join(&digest);
        let waiting = pending_files(&dir)?;
        if stored.is_none() && waiting.is_empty() {
            return Err(BlobError::NotFound);
        }
        let segments = stored.into_iter().flat_map(|blob| blob.segments);
        let committed =
            segments.filter_map(|segment| Some((BlockId::parse(&segment.block?)?, segment.bytes)));
        let mut uncommitted = Vec::new();
        for block in waiting {
            let Some(id) = BlockId::from_hex(&block.hex) else { continue };
            uncommitted.push((id, fs::metadata(dir.join(&block.file))?.len()));
        }
        Ok((committed.collect(), uncommitted))
    }

    /// Replaces the content of a blob. `place` moves or links the files of the segments into the blob's folder.
    #[expect(
        clippy::too_many_arguments,
        reason = "everything that one write of a blob consists of"
    )]
    fn replace(
        &self,
        name: &BlobName,
        digest: &str,
        kept: RetainedProperties,
        new: NewBlob,
        segments: Vec<Segment>,
        now: UnixMs,
        place: impl FnOnce(&Path, &[Segment]) -> io::Result<()>,
    ) -> Result<Manifest, BlobError> {
        let files: HashMap<&str, u64> =
            segments.iter().map(|segment| (segment.file.as_str(), segment.bytes)).collect();
        let mut manifest = Manifest {
            name: name.as_str().to_owned(),
            etag: new_etag(),
            bytes: segments.iter().map(|segment| segment.bytes).sum(),
            created: kept.created,
            lease: kept.lease,
            modified: now.0,
            md5: new.md5,
            headers: new.headers,
            disk_bytes: files.values().sum(),
            segment_file: None,
            segments,
            content: None,
        };
        self.install(digest, &mut manifest, place)?;
        self.remove_pending(digest)?;
        Ok(manifest)
    }

    /// Makes `manifest` the current version of the blob. `place` moves or links the files of the segments.
    fn install(
        &self,
        digest: &str,
        manifest: &mut Manifest,
        place: impl FnOnce(&Path, &[Segment]) -> io::Result<()>,
    ) -> io::Result<()> {
        let dir = self.blob_dir(digest);
        let marker = self.incoming.join(format!("{digest}.commit"));
        File::create(&marker)?;
        let written = self
            .make_blob_dir(&dir)
            .and_then(|()| place(&dir, &manifest.segments))
            .and_then(|()| manifest.write(&dir));
        // Even if the write failed, delete all files that the current manifest does not name.
        Self::tidy(&dir)?;
        fs::remove_file(&marker)?;
        written
    }

    /// Deletes the uncommitted blocks of a blob. The caller must hold the lock of the blob.
    fn remove_pending(&self, digest: &str) -> io::Result<()> {
        let dir = self.pending.join(digest);
        self.recent.forget(&dir);
        remove_dir(&dir)
    }

    fn make_blob_dir(&self, dir: &Path) -> io::Result<()> {
        let Some(parent) = dir.parent() else { return Ok(()) };
        if create_dir(parent)? {
            sync_dir(&self.stored)?;
        }
        if create_dir(dir)? {
            sync_dir(parent)?;
        }
        Ok(())
    }

    fn blob_dir(&self, digest: &str) -> PathBuf {
        self.stored.join(digest.get(..2).unwrap_or_default()).join(digest)
    }

    fn lock(&self, digest: &str) -> MutexGuard<'_, ()> {
        let bits = digest.get(..4).and_then(|bits| usize::from_str_radix(bits, 16).ok());
        self.locks[bits.unwrap_or_default() % LOCKS].lock()
    }
}

/// The file name of the segment with this number.
pub(super) fn segment_name(number: u128) -> String {
    format!("{number:032x}")
}

fn new_segment(block: Option<String>, bytes: u64) -> Segment {
    Segment { file: new_segment_name(), bytes, block }
}

fn new_segment_name() -> String {
    segment_name(rand::random())
}
