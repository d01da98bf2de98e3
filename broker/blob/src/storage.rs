//! The common interface to the hub's own blobs and to external storage for uploads.

use std::sync::Arc;
use std::time::Duration;

use ironhub_api::replies::storage::{StorageEntry, StoragePage};
use ironhub_domain::auth::CredentialMark;
use ironhub_domain::time::UnixMs;
use ironhub_net::outbound::Outbound;

use super::containers::ContainerName;
use super::error::BlobError;
use super::exchange::SasContainer;
use super::files::Files;
use super::name::BlobName;
use super::remote::RemoteStorage;
use super::service::{ACCOUNT, BlobService, CONTAINER};
use super::settings::StorageSettings;
use super::state::ReplicatedState;
use crate::containers::listing::{Entry, PageRequest};
use crate::disk_space::space;

/// The destination of an upload. The URL is `https://{host_name}/{container_name}/{blob_name}{sas_token}`
/// (device-protocols.md 5).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UploadTarget {
    /// Host name. For external storage with the port, unless it is 443. The hub's own storage has the same port as the
    /// hub.
    pub host_name: String,
    /// Container name. If the account is in the path, the account and a slash precede it.
    pub container_name: String,
    /// Blob name, not encoded.
    pub blob_name: String,
    /// The query, including `?`.
    pub sas_token: String,
}

/// The properties of a stored blob.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BlobFacts {
    /// Length in bytes.
    pub bytes: u64,
    /// Time of the last write.
    pub last_modified: UnixMs,
    /// The URL, without a token.
    pub uri: String,
}

/// The destination of uploads, and the hub's own blob endpoint, which always exists.
pub struct Storage {
    service: Arc<BlobService>,
    /// The hub's DNS name.
    hostname: String,
    /// The external storage for uploads, if one is configured.
    uploads_elsewhere: Option<RemoteStorage>,
    /// Rules for requests to containers that users name by a URL.
    outbound: Outbound,
    /// Size of the file system with the data directory, in bytes.
    disk_bytes: Option<u64>,
}

/// How often expired blocks and files are deleted.
const SWEEP_EVERY: Duration = Duration::from_secs(30);

impl Storage {
    /// Opens the blobs in the replicated state and in `files`, and the external storage that the settings
    /// name.
    pub async fn open(
        settings: &StorageSettings<'_>,
        state: Arc<dyn ReplicatedState>,
        files: Arc<Files>,
        now: UnixMs,
    ) -> anyhow::Result<Self> {
        let outbound = settings.outbound.clone();
        let uploads_elsewhere = RemoteStorage::open(settings.uploads, &outbound)?;
        let service = BlobService::open(settings.data_dir, state, files, now).await?;
        Ok(Self {
            service,
            hostname: settings.hostname.to_owned(),
            uploads_elsewhere,
            outbound,
            disk_bytes: space(settings.data_dir).ok().map(|space| space.size),
        })
    }

    /// Sets the limits of uploads in the hub's own storage: the quota of each device in bytes (0 is unlimited, `None` a
    /// tenth of the file system, or less if it is almost full), and the age in hours at which files are deleted (`None` keeps them).
    pub fn limit_uploads(&self, device_quota_bytes: Option<u64>, retention_hours: Option<u64>) {
        let device_bytes = match device_quota_bytes {
            Some(0) => None,
            Some(bytes) => Some(bytes),
            None => self.disk_bytes.map(|size| size / 10),
        };
        self.service.quota.set_max(device_bytes, device_quota_bytes.is_none());
        *self.service.retention_ms.lock() =
            retention_hours.map(|hours| hours.saturating_mul(3_600_000));
    }

    /// The blob endpoint of this node.
    pub fn endpoint(&self) -> &Arc<BlobService> {
        &self.service
    }

    /// Opens a container by its URL with a signature, on this node or elsewhere. Makes no request yet.
    pub fn container(&self, sas_url: &str, now: UnixMs) -> Result<SasContainer, BlobError> {
        SasContainer::open(&self.service, &self.hostname, sas_url, &self.outbound, now)
    }

    /// Opens a container of this hub for the hub itself, with full access. The first write creates the container if it
    /// does not exist.
    pub fn own_container(
        &self,
        name: &ContainerName,
        now: UnixMs,
    ) -> Result<SasContainer, BlobError> {
        let token = self.service.own_token();
        self.container(&format!("https://{}/{ACCOUNT}/{name}{token}", self.hostname), now)
    }

    /// Lists the containers of this hub whose names have a prefix. `from` is the continuation of the previous page, or empty.
    pub async fn list_containers(
        &self,
        prefix: &str,
        from: &str,
        max: usize,
    ) -> Result<StoragePage, BlobError> {
        let (containers, continuation) = self.service.containers.list(prefix, from, max).await?;
        let entries = containers.into_iter().map(|(_, container)| StorageEntry {
            name: container.id.name,
            bytes: None,
            modified_time: Some(container.modified),
        });
        Ok(StoragePage { entries: entries.collect(), continuation })
    }

    /// The same for the files and folders in a container.
    pub async fn list_files(
        &self,
        container: &ContainerName,
        prefix: &str,
        from: &str,
        max: usize,
    ) -> Result<StoragePage, BlobError> {
        let request = PageRequest {
            prefix: prefix.into(),
            delimiter: Some("/".into()),
            from: from.into(),
            max,
            with_uncommitted: false,
        };
        let page = self.service.containers.get(container).await?.list(request).await?;
        let entries = page.entries.into_iter().map(|entry| match entry {
            Entry::Blob(name, blob) => {
                StorageEntry { name, bytes: Some(blob.bytes), modified_time: Some(blob.modified) }
            }
            Entry::Prefix(name) => StorageEntry { name, ..StorageEntry::default() },
        });
        Ok(StoragePage { entries: entries.collect(), continuation: page.next })
    }

    /// Deletes expired blocks and files regularly, until dropped. `now` returns the time for deleting data that has this age in
    /// milliseconds.
    pub async fn watch(self: Arc<Self>, now: impl Fn(u64) -> UnixMs) {
        loop {
            match self.service.sweep(now(self.service.longest_age())).await {
                Ok(0) => {}
                Ok(dropped) => {
                    tracing::debug!(dropped, "deleted expired blocks and files")
                }
                // Normal while a node gets its replicas, or a leader moves.
                Err(error @ (BlobError::Busy | BlobError::Unavailable(_))) => {
                    tracing::debug!(%error, "expired blocks and files are deleted later")
                }
                // The next round tries again.
                Err(error) => tracing::warn!(%error, "failed to delete expired blocks and files"),
            }
            let _ = tokio::time::timeout(SWEEP_EVERY, self.service.containers.wait_for_deletion())
                .await;
        }
    }

    /// Creates a destination for `name` that permits writing and reading until `expires`. In the hub's own storage it
    /// becomes invalid earlier if the device's `credential` is removed. Makes no request; fails only if the URL cannot
    /// be signed.
    pub async fn upload_target(
        &self,
        name: &BlobName,
        expires: UnixMs,
        now: UnixMs,
        credential: CredentialMark,
    ) -> Result<UploadTarget, BlobError> {
        if let Some(remote) = &self.uploads_elsewhere {
            return remote.upload_target(name, expires, now).await;
        }
        Ok(UploadTarget {
            host_name: self.hostname.clone(),
            container_name: CONTAINER.into(),
            blob_name: name.as_str().into(),
            sas_token: self.service.upload_token(name, expires, credential),
        })
    }

    /// The properties of a blob; `None` if it does not exist.
    pub async fn stat(&self, name: &BlobName) -> Result<Option<BlobFacts>, BlobError> {
        if let Some(remote) = &self.uploads_elsewhere {
            return remote.stat(name).await;
        }
        let blob = self.service.containers.uploads().find(name).await?;
        Ok(blob.map(|blob| BlobFacts {
            bytes: blob.bytes,
            last_modified: blob.modified,
            uri: format!("https://{}/{CONTAINER}/{}", self.hostname, name.url_path()),
        }))
    }
}
