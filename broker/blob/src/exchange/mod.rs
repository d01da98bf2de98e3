//! Containers that are given as a SAS URL, for imports, exports and storage endpoints.
//!
//! `https://{this hub}/ironhub-storage/{container}?{token}` is a container of this hub. It is accessed without HTTP,
//! but its token is checked in the same way. Any other URL is a container of Azure Blob Storage or of a compatible
//! service. Content is read and written in pieces, and a write replaces the blob only when it is complete. Read next:
//! `url.rs`, `local.rs`, `azure.rs`, `lines.rs`.

#[cfg_attr(not(feature = "cloud-storage"), path = "azure_absent.rs")]
mod azure;
#[cfg(feature = "cloud-storage")]
pub(crate) mod bucket;
mod lines;
mod local;
#[cfg(test)]
mod tests;
mod url;

use std::sync::Arc;

use bytes::Bytes;
use ironhub_domain::time::UnixMs;
use ironhub_net::outbound::Outbound;

use super::error::BlobError;
use super::name::BlobName;
use super::reading::Download;
use super::service::{BlobService, account_host};
pub use lines::Lines;
use url::ContainerUrl;

/// A container, with the access that the signature of its URL grants.
pub struct SasContainer(Location);

enum Location {
    Local(local::LocalContainer),
    Azure(azure::AzureContainer),
}

impl SasContainer {
    /// Parses the URL and, for a container of this hub, checks its token. Makes no connection. Requests to an external
    /// container follow the rules of `outbound`.
    ///
    /// Errors: [`BlobError::ContainerUrl`] if the URL is invalid, [`BlobError::Sas`] if a token of this hub is invalid
    /// or has expired, [`BlobError::Remote`] for an external container if this build does not support them.
    pub(super) fn open(
        service: &Arc<BlobService>,
        hostname: &str,
        sas_url: &str,
        outbound: &Outbound,
        now: UnixMs,
    ) -> Result<Self, BlobError> {
        let url = ContainerUrl::parse(sas_url)?;
        let location = if url.belongs_to(hostname) || url.belongs_to(account_host(hostname)) {
            Location::Local(local::LocalContainer::open(service, &url, now)?)
        } else {
            Location::Azure(azure::AzureContainer::open(&url, outbound)?)
        };
        Ok(Self(location))
    }

    /// Starts reading a blob. Needs the permission `r`. [`BlobError::NotFound`] if the blob does not exist.
    pub async fn read(&self, name: &BlobName, now: UnixMs) -> Result<BlobReader, BlobError> {
        Ok(match &self.0 {
            Location::Local(container) => {
                let (bytes, download) = container.read(name, now).await?;
                BlobReader { bytes, reader: Reader::Local(Box::new(download)) }
            }
            Location::Azure(container) => {
                let (bytes, reader) = container.read(name).await?;
                BlobReader { bytes, reader: Reader::Azure(reader) }
            }
        })
    }

    /// Like [`SasContainer::read`], but line by line.
    pub async fn read_lines(&self, name: &BlobName, now: UnixMs) -> Result<Lines, BlobError> {
        Ok(Lines::new(self.read(name, now).await?))
    }

    /// Starts writing a blob. Needs the permission `w`, or `c` for a new blob. Creates a missing container of this hub
    /// if the token has `c`.
    pub async fn write(&self, name: &BlobName, now: UnixMs) -> Result<BlobWriter, BlobError> {
        let writer = match &self.0 {
            Location::Local(container) => Writer::Local(container.write(name, now).await?),
            Location::Azure(container) => Writer::Azure(container.write(name)?),
        };
        Ok(BlobWriter { writer, bytes: 0 })
    }
}

/// Reads the content of a blob from its beginning.
pub struct BlobReader {
    reader: Reader,
    bytes: u64,
}

enum Reader {
    Local(Box<Download>),
    Azure(azure::Reader),
}

impl BlobReader {
    /// Length of the whole blob in bytes.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Returns the next piece, of a few MiB at most; `None` at the end. Fails if the blob was replaced in the meantime,
    /// so that pieces of two versions are never mixed.
    pub async fn next(&mut self) -> Result<Option<Bytes>, BlobError> {
        match &mut self.reader {
            Reader::Local(reader) => reader.next().await,
            Reader::Azure(reader) => reader.next().await,
        }
    }
}

/// A blob that is being written. It becomes visible with [`BlobWriter::finish`]. If the writer is dropped earlier,
/// nothing remains, except for uncommitted blocks in Azure, which Azure deletes after a week.
pub struct BlobWriter {
    writer: Writer,
    bytes: u64,
}

enum Writer {
    Local(local::Writer),
    Azure(azure::Writer),
}

impl BlobWriter {
    /// Appends data. Do not call this again after an error.
    pub async fn write(&mut self, data: &[u8]) -> Result<(), BlobError> {
        self.bytes += data.len() as u64;
        match &mut self.writer {
            Writer::Local(writer) => writer.write(data).await,
            Writer::Azure(writer) => writer.write(data).await,
        }
    }

    /// Stores the written data as the blob, and returns its length in bytes. On disk when this returns.
    pub async fn finish(self, now: UnixMs) -> Result<u64, BlobError> {
        match self.writer {
            Writer::Local(writer) => writer.finish(now).await?,
            Writer::Azure(writer) => writer.finish().await?,
        }
        Ok(self.bytes)
    }
}
