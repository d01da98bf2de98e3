//! `blob.json`: the properties of a blob, and the files that contain its content, in order.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, BufReader, BufWriter, Write};
use std::path::Path;

use bytes::Bytes;
use ironhub_domain::blob::lease::Lease;
use ironhub_domain::blob::record::{SMALL_BLOB_BLOCKS_MAX, SMALL_BLOB_BYTES_MAX};
use ironhub_domain::blob::{Blob, Current};
use ironhub_domain::time::UnixMs;
use serde::{Deserialize, Serialize};

use super::new_segment_name;
use crate::name::BlobName;

/// Most segments that `blob.json` itself contains. A longer list has its own file, so that reading the properties of a
/// blob is fast even if it has many blocks.
const SEGMENTS_INLINE_MAX: usize = 64;

/// The file name of the manifest in a blob's folder. Segments never have such a name.
pub const FILE: &str = "blob.json";
const FILE_NEW: &str = "blob.json.new";

/// The manifest of a blob. It is replaced as a whole, so a reader sees either the old or the new version.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Manifest {
    /// The blob's name. The folder's name is only a digest of it.
    pub name: String,
    /// Quoted. Changes with every write.
    pub etag: String,
    /// Length of the content in bytes.
    pub bytes: u64,
    /// Time of the first write, in milliseconds since 1970.
    pub created: u64,
    /// Time of the last write, in milliseconds since 1970.
    pub modified: u64,
    /// MD5 of the content in base64. Computed if the blob was written in one request, otherwise sent by the client.
    pub md5: Option<String>,
    /// Headers that every reader gets, such as `content-type` and `x-ms-meta-*`.
    pub headers: BTreeMap<String, String>,
    /// Bytes on disk, including a separate file of segments. A block that is listed twice counts once. 0 in files of
    /// older versions.
    #[serde(default)]
    pub disk_bytes: u64,
    /// The lease, if one was acquired and not released.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "lease_json")]
    pub lease: Option<Lease>,
    /// The content, in order. Empty after [`Manifest::read_properties`] if the segments are in `segment_file`.
    pub segments: Vec<Segment>,
    /// The file in the blob's folder that contains the segments, if there are many.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub segment_file: Option<String>,
    /// The content of a small blob, which has no files. `None` if only its properties were read.
    #[serde(skip)]
    pub content: Option<Bytes>,
}

/// A file with a part of the content. A block that is listed twice has one file, but two segments.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Segment {
    /// File name in the blob's folder.
    pub file: String,
    /// Length in bytes.
    pub bytes: u64,
    /// The block id in base64. `None` for the content of Put Blob.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub block: Option<String>,
}

impl Manifest {
    /// The properties of a small blob, which has no files.
    pub fn of_small(name: &BlobName, blob: Blob) -> Self {
        Self {
            disk_bytes: blob.bytes.into(),
            name: name.as_str().to_owned(),
            etag: blob.etag,
            bytes: blob.bytes.into(),
            created: blob.created.0,
            modified: blob.modified.0,
            md5: blob.md5,
            headers: blob.headers,
            lease: blob.lease,
            segments: Vec::new(),
            segment_file: None,
            content: None,
        }
    }

    /// Returns whether the blob is small enough for the replicated state.
    pub fn is_small(&self) -> bool {
        self.bytes <= SMALL_BLOB_BYTES_MAX as u64
            && self.segment_file.is_none()
            && self.segments.len() <= SMALL_BLOB_BLOCKS_MAX
    }

    /// Reads the manifest in `dir` with all segments; `None` if it does not exist. Needs about 10 MB of memory for
    /// 50,000 blocks.
    pub fn read(dir: &Path) -> io::Result<Option<Self>> {
        loop {
            let Some(mut manifest) = Self::read_properties(dir)? else { return Ok(None) };
            let Some(file) = &manifest.segment_file else { return Ok(Some(manifest)) };
            match File::open(dir.join(file)) {
                Ok(file) => {
                    manifest.segments = serde_json::from_reader(BufReader::new(file))?;
                    return Ok(Some(manifest));
                }
                Err(error) if error.kind() == io::ErrorKind::NotFound => {
                    let newer = Self::read_properties(dir)?;
                    if newer.is_some_and(|newer| newer.segment_file == manifest.segment_file) {
                        return Err(io::Error::new(io::ErrorKind::InvalidData, error));
                    }
                    // The blob was replaced or deleted in the meantime.
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Reads the manifest in `dir`, without segments that have their own file; `None` if it does not exist.
    pub fn read_properties(dir: &Path) -> io::Result<Option<Self>> {
        match fs::read(dir.join(FILE)) {
            Ok(bytes) => serde_json::from_slice(&bytes)
                .map(Some)
                .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Writes this manifest to `dir`. On disk when this returns.
    pub fn write(&mut self, dir: &Path) -> io::Result<()> {
        if self.segments.len() <= SEGMENTS_INLINE_MAX {
            return self.write_properties(dir);
        }
        let name = new_segment_name();
        let mut file = BufWriter::new(File::create_new(dir.join(&name))?);
        serde_json::to_writer(&mut file, &self.segments)?;
        let file = file.into_inner()?;
        file.sync_all()?;
        self.disk_bytes += file.metadata()?.len();
        self.segment_file = Some(name);
        let segments = std::mem::take(&mut self.segments);
        let written = self.write_properties(dir);
        self.segments = segments;
        written
    }

    fn write_properties(&self, dir: &Path) -> io::Result<()> {
        let beside = dir.join(FILE_NEW);
        let mut file = File::create(&beside)?;
        file.write_all(&serde_json::to_vec(self)?)?;
        file.sync_all()?;
        fs::rename(&beside, dir.join(FILE))?;
        File::open(dir)?.sync_all()
    }

    /// Bytes that count towards the quota of a device.
    pub fn counted_bytes(&self) -> u64 {
        if self.disk_bytes > 0 { self.disk_bytes } else { self.bytes }
    }

    /// The properties that conditional requests compare.
    pub fn current(&self) -> Current<'_> {
        Current { etag: &self.etag, modified: UnixMs(self.modified), lease: self.lease.as_ref() }
    }
}

/// The format of leases in `blob.json`.
mod lease_json {
    use serde::{Deserializer, Serializer};

    use super::{Deserialize, Lease, Serialize};

    #[derive(Serialize, Deserialize)]
    struct Json {
        id: String,
        seconds: Option<u32>,
        until: u64,
        broken: bool,
    }

    pub(super) fn serialize<S: Serializer>(
        lease: &Option<Lease>,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        let json = lease.clone().map(|Lease { id, seconds, until, broken }| Json {
            id,
            seconds,
            until,
            broken,
        });
        json.serialize(serializer)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Option<Lease>, D::Error> {
        let json = Option::<Json>::deserialize(deserializer)?;
        Ok(json.map(|Json { id, seconds, until, broken }| Lease { id, seconds, until, broken }))
    }
}
