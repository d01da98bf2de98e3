//! The records of containers and small blobs, and their limits.

use std::collections::BTreeMap;

use super::conditions::Current;
use super::lease::Lease;
use crate::time::UnixMs;

/// Largest content of a replicated blob, in bytes. Checkpoints are smaller than 1 KiB; larger blobs would make the log
/// of the partition, and the snapshots of its state, expensive.
pub const SMALL_BLOB_BYTES_MAX: usize = 64 << 10;
/// Most blocks of a replicated blob.
pub const SMALL_BLOB_BLOCKS_MAX: usize = 64;
/// Most replicated blobs of a container. Further blobs are stored as files.
pub const SMALL_BLOBS_MAX: u64 = 100_000;
/// Most bytes of all replicated blobs of a container, including their names and headers. Further blobs are stored as
/// files.
pub const SMALL_BLOBS_BYTES_MAX: u64 = 256 << 20;
/// Added to the size of each blob, for its keys and the remaining properties.
const RECORD_BYTES: u64 = 256;

/// Prefix of the headers with user-defined metadata.
pub const METADATA: &str = "x-ms-meta-";

/// A container. If it is deleted and created again, it gets another number.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ContainerId {
    /// The name in URLs: lowercase letters, digits and hyphens.
    pub name: String,
    /// A random number.
    pub number: u32,
}

/// The properties of a container that clients can read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Container {
    pub id: ContainerId,
    /// Quoted. Changes with every change of the container itself, but not with writes of its blobs.
    pub etag: String,
    /// Time of the last change of the container itself.
    pub modified: UnixMs,
    /// `x-ms-meta-*` headers.
    pub metadata: BTreeMap<String, String>,
}

impl Container {
    /// The properties that conditional requests compare.
    pub fn current(&self) -> Current<'_> {
        Current { etag: &self.etag, modified: self.modified, lease: None }
    }
}

/// The properties of a replicated blob. Its content is a record of its own, so that a renewed lease does not write the
/// content again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Blob {
    /// Quoted. Changes with every write.
    pub etag: String,
    pub created: UnixMs,
    pub modified: UnixMs,
    /// MD5 of the content in base64.
    pub md5: Option<String>,
    /// Headers that every reader gets, such as `content-type` and `x-ms-meta-*`.
    pub headers: BTreeMap<String, String>,
    /// The lease, if one was acquired and not released.
    pub lease: Option<Lease>,
    /// Length of the content in bytes.
    pub bytes: u32,
    /// The ETag with which the content was written. The record of the content contains it, too, so that readers never
    /// combine two versions.
    pub content_tag: String,
    /// The blocks of the content, in order. Empty if it was written in one request.
    pub blocks: Vec<Block>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Block {
    /// The block id in base64.
    pub id: String,
    /// Length in bytes.
    pub bytes: u32,
}

impl Blob {
    /// The properties that conditional requests compare.
    pub fn current(&self) -> Current<'_> {
        Current { etag: &self.etag, modified: self.modified, lease: self.lease.as_ref() }
    }

    /// The bytes that the blob adds to the [`Usage`] of its container.
    pub fn size(&self, name: &str) -> u64 {
        let headers: usize =
            self.headers.iter().map(|(name, value)| name.len() + value.len()).sum();
        let blocks: usize = self.blocks.iter().map(|block| block.id.len() + 4).sum();
        RECORD_BYTES + u64::from(self.bytes) + (name.len() + headers + blocks) as u64
    }
}

/// The replicated blobs of a container.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    pub blobs: u64,
    /// Their size in bytes.
    pub bytes: u64,
}

/// The headers of a blob that a change replaces.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HeaderChange {
    /// All headers that begin with [`METADATA`].
    Metadata(BTreeMap<String, String>),
    /// All other headers, and the MD5 that the client sent.
    Properties(BTreeMap<String, String>, Option<String>),
}

impl HeaderChange {
    /// Changes the headers and the MD5 of a blob.
    pub fn apply(self, headers: &mut BTreeMap<String, String>, md5: &mut Option<String>) {
        match self {
            Self::Metadata(new) => {
                headers.retain(|name, _| !name.starts_with(METADATA));
                headers.extend(new);
            }
            Self::Properties(new, new_md5) => {
                headers.retain(|name, _| name.starts_with(METADATA));
                headers.extend(new);
                *md5 = new_md5;
            }
        }
    }
}
