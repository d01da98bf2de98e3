//! A container of Azure Blob Storage or of a compatible service, such as Azurite or another hub.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ironhub_net::outbound::{ObjectClient, Outbound};
use object_store::azure::{AzureConfigKey, MicrosoftAzureBuilder};
use object_store::path::Path;
use object_store::{
    BackoffConfig, GetOptions, GetRange, MultipartUpload, ObjectStore, ObjectStoreExt, RetryConfig,
};

use super::url::ContainerUrl;
use crate::error::BlobError;
use crate::name::BlobName;
use crate::remote::path;

/// Bytes per request: a block of an upload, or a range of a download. With Azure's limit of 50,000 blocks, a blob can
/// have almost 200 GiB.
const PIECE_BYTES: usize = 4 << 20;

/// No device waits for these requests, so they may be retried often and take longer. The pauses add up to some minutes.
const RETRIES_MAX: usize = 40;
const CONNECT_TIME_MAX: Duration = Duration::from_secs(10);
const STALL_TIME: Duration = Duration::from_secs(60);
/// Time from the first attempt in which a request is retried. S3 refuses its signature afterwards.
const RETRY_TIME: Duration = Duration::from_secs(15 * 60);

pub(super) struct AzureContainer {
    pub(super) objects: Arc<dyn ObjectStore>,
}

impl AzureContainer {
    pub(super) fn open(url: &ContainerUrl, outbound: &Outbound) -> Result<Self, BlobError> {
        let first_label = url.host().split('.').next().unwrap_or_default();
        let (account, endpoint) = match &url.account {
            Some(account) => (account.as_str(), format!("{}/{account}", url.origin)),
            None => (first_label, url.origin.clone()),
        };
        let objects = MicrosoftAzureBuilder::new()
            .with_account(account)
            .with_container_name(url.container.as_str())
            .with_endpoint(endpoint)
            .with_config(AzureConfigKey::SasKey, url.query.as_str())
            .with_http_connector(client(outbound))
            .with_retry(retries())
            .build()
            .map_err(to_blob_error)?;
        Ok(Self { objects: Arc::new(objects) })
    }

    /// Returns the length of a blob, and its reader.
    pub(super) async fn read(&self, name: &BlobName) -> Result<(u64, Reader), BlobError> {
        let path = path(name)?;
        let found = self.objects.head(&path).await.map_err(to_blob_error)?;
        let objects = self.objects.clone();
        Ok((found.size, Reader { objects, path, bytes: found.size, etag: found.e_tag, read: 0 }))
    }

    pub(super) fn write(&self, name: &BlobName) -> Result<Writer, BlobError> {
        let objects = self.objects.clone();
        Ok(Writer { objects, path: path(name)?, upload: None, buffer: Vec::new() })
    }
}

pub(super) struct Reader {
    objects: Arc<dyn ObjectStore>,
    path: Path,
    bytes: u64,
    /// All ranges must come from the same version of the blob.
    etag: Option<String>,
    read: u64,
}

impl Reader {
    pub(super) async fn next(&mut self) -> Result<Option<Bytes>, BlobError> {
        if self.read == self.bytes {
            return Ok(None);
        }
        let end = self.bytes.min(self.read + PIECE_BYTES as u64);
        let options = GetOptions {
            range: Some(GetRange::Bounded(self.read..end)),
            if_match: self.etag.clone(),
            ..GetOptions::default()
        };
        let piece = self.objects.get_opts(&self.path, options).await.map_err(to_blob_error)?;
        let piece = piece.bytes().await.map_err(to_blob_error)?;
        if piece.is_empty() {
            return Err(BlobError::Incomplete);
        }
        self.read += piece.len() as u64;
        Ok(Some(piece))
    }
}

pub(super) struct Writer {
    objects: Arc<dyn ObjectStore>,
    path: Path,
    /// Set when there is more than one piece.
    upload: Option<Box<dyn MultipartUpload>>,
    buffer: Vec<u8>,
}

impl Writer {
    pub(super) async fn write(&mut self, mut data: &[u8]) -> Result<(), BlobError> {
        while !data.is_empty() {
            let (part, rest) = data.split_at(data.len().min(PIECE_BYTES - self.buffer.len()));
            self.buffer.extend_from_slice(part);
            data = rest;
            if self.buffer.len() == PIECE_BYTES {
                let piece = std::mem::take(&mut self.buffer);
                let upload = match &mut self.upload {
                    Some(upload) => upload,
                    None => {
                        let upload =
                            self.objects.put_multipart(&self.path).await.map_err(to_blob_error)?;
                        self.upload.insert(upload)
                    }
                };
                upload.put_part(piece.into()).await.map_err(to_blob_error)?;
            }
        }
        Ok(())
    }

    pub(super) async fn finish(mut self) -> Result<(), BlobError> {
        let Some(mut upload) = self.upload.take() else {
            self.objects.put(&self.path, self.buffer.into()).await.map_err(to_blob_error)?;
            return Ok(());
        };
        if !self.buffer.is_empty() {
            upload.put_part(self.buffer.into()).await.map_err(to_blob_error)?;
        }
        upload.complete().await.map_err(to_blob_error)?;
        Ok(())
    }
}

pub(super) fn client(outbound: &Outbound) -> ObjectClient {
    ObjectClient::new(outbound, CONNECT_TIME_MAX, STALL_TIME)
}

pub(super) fn retries() -> RetryConfig {
    // Each pause is random, up to this multiple of the last one. With the default of 2, the pauses hardly grow.
    let backoff = BackoffConfig { base: 3.0, ..BackoffConfig::default() };
    RetryConfig { max_retries: RETRIES_MAX, retry_timeout: RETRY_TIME, backoff }
}

fn to_blob_error(error: object_store::Error) -> BlobError {
    match error {
        object_store::Error::NotFound { .. } => BlobError::NotFound,
        object_store::Error::Precondition { .. } => BlobError::ConditionNotMet,
        error => BlobError::Remote(error.to_string()),
    }
}
