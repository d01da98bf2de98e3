//! The records of containers and blobs, and their limits.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::conditions::Current;
use super::file::FileId;
use super::lease::Lease;
use crate::time::UnixMs;

/// Largest content in the replicated state, in bytes. Checkpoints are smaller than 1 KiB; larger blobs would make the log
/// of the partition, and the snapshots of its state, expensive.
pub const SMALL_BLOB_BYTES_MAX: usize = 64 << 10;
/// Most blocks of a blob, as in Azure Blob Storage. It can have as many uncommitted ones.
pub const BLOCKS_MAX: usize = 50_000;
/// Most small blobs of a container. Further blobs are stored as files.
pub const SMALL_BLOBS_MAX: u64 = 100_000;
/// Most bytes of all small blobs of a container, including their names and headers. Further blobs are stored as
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

/// The properties of a blob. Its content is a record of its own, so that a renewed lease does not write the
/// content again.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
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
    pub bytes: u64,
    /// The ETag with which the content was written. The record of the content contains it, too, so that readers never
    /// combine two versions.
    pub content_tag: String,
    /// The number of [`Content::segments`]; 0 for a small blob.
    pub segments: u32,
}

/// The content of a blob. At least one of the fields is empty.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Content {
    /// The content of a small blob.
    pub inline: Bytes,
    /// The parts of any other blob, in order. A block that is listed twice has two segments with the same file.
    pub segments: Vec<Segment>,
}

/// A part of a blob.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Segment {
    pub file: FileId,
    /// Length of the file's content in bytes.
    pub bytes: u64,
    /// The decoded block id. Empty if the blob was written in one request.
    pub block: Bytes,
    /// An uncommitted block with the same id was dropped. A list that asks for the latest block must not get this one instead,
    /// or the blob would mix two versions.
    pub is_superseded: bool,
}

/// An uncommitted block.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StagedBlock {
    pub segment: Segment,
    /// The expiry of the URL with which it was uploaded.
    pub expires: UnixMs,
}

/// The sums of the uncommitted blocks of a blob, if it has any.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Staging {
    pub blocks: u32,
    pub bytes: u64,
    /// The length of each block id in bytes.
    pub id_bytes: usize,
    /// No block expires before this time.
    pub expires: UnixMs,
}

impl Blob {
    /// The properties that conditional requests compare.
    pub fn current(&self) -> Current<'_> {
        Current { etag: &self.etag, modified: self.modified, lease: self.lease.as_ref() }
    }

    /// Whether the content is in the replicated state.
    pub fn is_small(&self) -> bool {
        self.segments == 0
    }

    /// The bytes that a small blob adds to the [`Usage`] of its container.
    pub fn size(&self, name: &str) -> u64 {
        let headers: usize =
            self.headers.iter().map(|(name, value)| name.len() + value.len()).sum();
        RECORD_BYTES + self.bytes + (name.len() + headers) as u64
    }
}

/// The small blobs of a container.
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
