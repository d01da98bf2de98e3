//! Moves blobs between files and the replicated state.

use std::fs;
use std::io::{self, Read};
use std::path::Path;

use bytes::Bytes;
use ironhub_domain::blob::Blob;

use super::manifest::{Manifest, Segment};
use super::{FileStore, new_segment, remove_dir, sync_dir};
use crate::name::BlobName;

impl FileStore {
    /// Returns whether a blob has any files: its own, or uncommitted blocks.
    pub(crate) fn has_files(&self, name: &BlobName) -> io::Result<bool> {
        Ok(self.has_stored(name)? || self.pending.join(name.digest()).try_exists()?)
    }

    /// Returns whether a version of the blob is stored as files.
    pub(crate) fn has_stored(&self, name: &BlobName) -> io::Result<bool> {
        self.blob_dir(&name.digest()).try_exists()
    }

    /// Stores a small blob as files, with all its properties. Uncommitted blocks remain.
    pub(crate) fn restore(&self, name: &BlobName, blob: &Blob, content: &Bytes) -> io::Result<()> {
        let digest = name.digest();
        let _lock = self.lock(&digest);
        let mut manifest = Manifest::of_small(name, blob.clone());
        manifest.segments = match blob.blocks.as_slice() {
            [] => vec![new_segment(None, manifest.bytes)],
            blocks => blocks
                .iter()
                .map(|block| new_segment(Some(block.id.clone()), block.bytes.into()))
                .collect(),
        };
        self.install(&digest, &mut manifest, |dir, segments| write_segments(dir, segments, content))
    }

    /// Reads the whole content of a small blob.
    pub(crate) fn read_small(&self, name: &BlobName, blob: &Manifest) -> io::Result<Bytes> {
        let mut content = Vec::with_capacity(usize::try_from(blob.bytes).unwrap_or_default());
        for segment in &blob.segments {
            let mut file = self.open_segment(name, &segment.file)?.take(segment.bytes);
            file.read_to_end(&mut content)?;
        }
        if content.len() as u64 != blob.bytes {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        Ok(content.into())
    }

    /// Deletes the files of a blob, but not its uncommitted blocks.
    pub(crate) fn discard(&self, name: &BlobName) -> io::Result<()> {
        let digest = name.digest();
        let _lock = self.lock(&digest);
        match self.remove_stored(&digest) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            outcome => outcome,
        }
    }

    /// Deletes the uncommitted blocks of a blob.
    pub(crate) fn discard_pending(&self, name: &BlobName) -> io::Result<()> {
        let digest = name.digest();
        let _lock = self.lock(&digest);
        self.remove_pending(&digest)
    }

    /// Deletes the folder of a blob. The caller must hold the lock of the blob.
    pub(super) fn remove_stored(&self, digest: &str) -> io::Result<()> {
        let dir = self.blob_dir(digest);
        // One rename, so that after a crash the blob exists either completely or not at all.
        let gone = self.incoming.join(format!("{:032x}.gone", rand::random::<u128>()));
        fs::rename(&dir, &gone)?;
        if let Some(parent) = dir.parent() {
            sync_dir(parent)?;
        }
        remove_dir(&gone)
    }
}

fn write_segments(dir: &Path, segments: &[Segment], content: &Bytes) -> io::Result<()> {
    let mut rest = &content[..];
    for segment in segments {
        let bytes = usize::try_from(segment.bytes).unwrap_or(usize::MAX);
        let (part, after) = rest.split_at_checked(bytes).ok_or(io::ErrorKind::UnexpectedEof)?;
        let path = dir.join(&segment.file);
        fs::write(&path, part)?;
        fs::File::open(&path)?.sync_all()?;
        rest = after;
    }
    Ok(())
}
