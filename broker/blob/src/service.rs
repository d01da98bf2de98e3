//! The hub's own blob endpoint without its HTTP API: files, signing key, and limits.

use std::collections::HashMap;
use std::io;
use std::net::IpAddr;
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::Instant;

use anyhow::Context;
use ironhub_client::storage_key::KEY_FILE;
use ironhub_domain::auth::CredentialMark;
use ironhub_domain::blob::Conditions;
use ironhub_domain::time::UnixMs;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, SemaphorePermit};

use super::bearer::{Bearer, CredentialCheck};
use super::containers::{ContainerName, Containers};
use super::error::BlobError;
use super::http::upload::PENDING_BLOCK_MS_MAX;
use super::name::BlobName;
use super::query::Query;
use super::quota::{FILE_BYTES, Quota};
use super::sas::{ALL, Resource, SasError, SasKey};
use super::signing_key::SigningKey;
use super::state::ReplicatedState;
use super::transfer_slots::{TransferSlot, TransferSlots};
use crate::disk_space::space;

/// The folder of all files, in the data directory.
pub(crate) const BLOBS_DIR: &str = "blobs";
/// The container of uploads, and the first path segment of its URLs on the hub's host. No other API of the hub has
/// paths that begin with it.
pub const CONTAINER: &str = "ironhub-uploads";
/// The first path segment of the URLs of all containers, including the container of uploads. Azure's URLs have the name
/// of the storage account there if it is not in the host name.
pub const ACCOUNT: &str = "ironhub-storage";
/// Expiry of the token in the storage connection string. In practice, the token is valid until its signing key is
/// renewed.
const NEVER: UnixMs = UnixMs(253_370_764_800_000);

/// Buffer size of each transfer, in bytes.
pub const CHUNK_BYTES: usize = 128 * 1024;
/// Most lists of one kind (blocks of a blob, or blobs of a container) that are in memory at the same time.
const LISTS_MAX: usize = 8;

/// Pause after a scan of the uploaded files, as a multiple of the scan's duration.
const SCAN_PAUSE_FACTOR: u32 = 50;
/// Most expired files that one scan deletes. The next scans delete the rest.
const EXPIRED_MAX: usize = 10_000;

/// Returns the free disk space in bytes.
pub type FreeSpace = Box<dyn Fn() -> io::Result<u64> + Send + Sync>;

/// Connection strings with which the Azure SDKs access the hub's own storage.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConnectionStrings {
    /// With a SAS token that grants full access.
    pub signature: String,
    /// With the account key, for programs that sign URLs themselves.
    pub account_key: String,
}

/// The host name in the URL of the account. The Node SDK treats `localhost` as an emulator, which has the account in
/// the path, but the .NET and Java SDKs do not.
pub(super) fn account_host(name: &str) -> &str {
    if name.eq_ignore_ascii_case("localhost") { "127.0.0.1" } else { name }
}

/// The URL of the account at `host[:port]`, in a form that all SDKs understand.
///
/// The .NET and Java SDKs take the first label of the host name as the account, and the first path segment as the
/// container. They expect the account in the path only if the host is an IP address, or if the port is one of the
/// emulators'.
fn account_endpoint(host: &str) -> String {
    let (name, port) = host.rsplit_once(':').unwrap_or((host, ""));
    let host = host.replacen(name, account_host(name), 1);
    let name = account_host(name);
    let is_emulators = port.parse::<u16>().is_ok_and(|port| {
        [10_000, 10_100, 11_000, 11_100].iter().any(|first| (*first..first + 5).contains(&port))
    });
    if name.parse::<IpAddr>().is_ok() || is_emulators {
        format!("https://{host}/{ACCOUNT}")
    } else {
        format!("https://{host}/")
    }
}

/// Limits the number of tasks that hold a long list in memory. Only for work on this node's disk: a task that waits for
/// a client would block all others.
pub(super) struct ListLimit(Semaphore);

impl ListLimit {
    fn new() -> Self {
        Self(Semaphore::new(LISTS_MAX))
    }

    pub(super) async fn acquire(&self) -> Result<SemaphorePermit<'_>, BlobError> {
        self.0.acquire().await.map_err(|_| BlobError::Busy)
    }
}

/// Limits of uploaded files.
#[derive(Clone, Copy, Debug, Default)]
pub struct UploadLimits {
    /// Most bytes per device; `None` is unlimited.
    pub device_bytes: Option<u64>,
    /// Age in milliseconds at which an uploaded file is deleted; `None` keeps it.
    pub retention_ms: Option<u64>,
}

/// The hub's own blob endpoint.
pub struct BlobService {
    /// The containers.
    pub(super) containers: Containers,
    /// The signing key.
    pub(super) key: SigningKey,
    credentials: OnceLock<Arc<CredentialCheck>>,
    free: FreeSpace,
    reserve: u64,
    pub(super) slots: TransferSlots,
    /// For lists of the blocks of a blob, which devices may request.
    pub(super) block_lists: ListLimit,
    /// For lists of the blobs of a container.
    pub(super) blob_lists: ListLimit,
    pub(super) quota: Arc<Quota>,
    pub(super) retention_ms: Mutex<Option<u64>>,
    next_scan: Mutex<Instant>,
}

impl BlobService {
    /// Opens `blobs/` and `blob.key` in the data directory. Uploads that would leave less than `reserve` bytes free are
    /// refused.
    pub async fn open(
        data_dir: &Path,
        reserve: u64,
        state: Arc<dyn ReplicatedState>,
        now: UnixMs,
    ) -> anyhow::Result<Arc<Self>> {
        let dir = data_dir.join(BLOBS_DIR);
        let watched = data_dir.to_owned();
        let free = Box::new(move || Ok(space(&watched)?.free));
        let containers = Containers::open(&dir, uploads(), state, now)
            .await
            .with_context(|| format!("opening {}", dir.display()))?;
        let key = SigningKey::open(data_dir.join(KEY_FILE))?;
        Ok(Arc::new(Self::new(containers, key, free, reserve)))
    }

    /// Changes the limits of uploaded files. A new service has none.
    pub fn limit_uploads(&self, limits: UploadLimits) {
        self.quota.set_max(limits.device_bytes);
        *self.retention_ms.lock() = limits.retention_ms;
    }

    pub(super) fn new(
        containers: Containers,
        key: SigningKey,
        free: FreeSpace,
        reserve: u64,
    ) -> Self {
        Self {
            containers,
            key,
            credentials: OnceLock::new(),
            free,
            reserve,
            slots: TransferSlots::new(),
            block_lists: ListLimit::new(),
            blob_lists: ListLimit::new(),
            quota: Quota::new(None),
            retention_ms: Mutex::default(),
            next_scan: Mutex::new(Instant::now()),
        }
    }

    /// Creates the query, including `?`, that permits writing and reading `name` until `expires`, as long as the
    /// device's `credential` is valid.
    pub fn upload_token(
        &self,
        name: &BlobName,
        expires: UnixMs,
        credential: CredentialMark,
    ) -> String {
        let container = self.containers.uploads_name();
        self.key.current().upload_token(container, name, expires, credential)
    }

    /// Sets the function that checks the credentials of devices. Without it, they are not checked. Only the first call
    /// has an effect.
    pub fn check_credentials(&self, check: Arc<CredentialCheck>) {
        let _ = self.credentials.set(check);
    }

    /// The device that an upload URL was issued to, if `query` belongs to such a URL that `key` signed.
    /// [`SasError::Signature`] if the device's credential was removed.
    pub(super) fn bearer(
        &self,
        key: &SasKey,
        name: &BlobName,
        query: &Query,
    ) -> Result<Option<Bearer>, SasError> {
        let credential = key.credential(name, query);
        let (Some(credential), Some(check)) = (credential, self.credentials.get()) else {
            return Ok(None);
        };
        let bearer = Bearer::admit(name.device(), credential, check.clone());
        bearer.map(Some).ok_or(SasError::Signature)
    }

    /// Connection strings with access to all containers. For the same host, they change only when `blob.key` is
    /// renewed.
    pub fn connection_strings(&self, host: &str) -> ConnectionStrings {
        let endpoint = account_endpoint(host);
        let token = self.own_token();
        let token = token.trim_start_matches('?');
        let key = self.key.current().account_key();
        ConnectionStrings {
            signature: format!("BlobEndpoint={endpoint};SharedAccessSignature={token}"),
            account_key: format!(
                "DefaultEndpointsProtocol=https;AccountName={ACCOUNT};AccountKey={key};BlobEndpoint={endpoint}"
            ),
        }
    }

    /// Replaces the signing key. Tokens and the account key of the old one stay valid if `keep_old` is true. Otherwise all
    /// transfers end.
    pub async fn renew_key(self: &Arc<Self>, keep_old: bool) -> Result<(), BlobError> {
        self.blocking(move |service| service.key.renew(keep_old).map_err(key_error)).await
    }

    /// Makes the old key invalid. All transfers end.
    pub async fn end_old_key(self: &Arc<Self>) -> Result<(), BlobError> {
        self.blocking(move |service| service.key.end_old().map_err(key_error)).await
    }

    /// Time of the last request with the old key, if it was used since the renewal or the start of the hub.
    pub fn old_key_used(&self) -> Option<UnixMs> {
        self.key.old_used()
    }

    /// The query, including `?`, that grants full access to all containers.
    pub(super) fn own_token(&self) -> String {
        self.key.current().token(Resource::Account, ALL, NEVER)
    }

    /// The age in milliseconds after which the hub deletes uploaded files or blocks, whichever is longer.
    pub(super) fn longest_age(&self) -> u64 {
        self.retention_ms.lock().unwrap_or(0).max(PENDING_BLOCK_MS_MAX)
    }

    /// Deletes expired blocks and files, and updates the storage use of all devices. Call this regularly. Returns the
    /// number of deleted blocks and files.
    pub async fn sweep(self: &Arc<Self>, now: UnixMs) -> Result<usize, BlobError> {
        self.containers.clear_deleted(now).await?;
        let blocks = self.blocking(move |service| Ok(service.containers.sweep(now)?)).await?;
        let started = Instant::now();
        if started < *self.next_scan.lock() {
            return Ok(blocks);
        }
        let expired = self.blocking(move |service| service.scan(now)).await?;
        let uploads = self.containers.uploads();
        let mut deleted = 0;
        for (name, etag) in expired {
            let Ok(name) = BlobName::new(name) else { continue };
            match uploads.delete(&name, Conditions::if_match(etag), uploads.stamp(now)).await {
                Ok(()) => deleted += 1,
                // Replaced or deleted in the meantime.
                Err(BlobError::ConditionNotMet | BlobError::NotFound) => {}
                Err(error) => return Err(error),
            }
        }
        *self.next_scan.lock() = Instant::now() + started.elapsed() * SCAN_PAUSE_FACTOR;
        Ok(blocks + deleted)
    }

    /// Scans the uploaded files. Returns the names and ETags of expired ones.
    fn scan(&self, now: UnixMs) -> Result<Vec<(String, String)>, BlobError> {
        let oldest = self.retention_ms.lock().map_or(0, |age| now.0.saturating_sub(age));
        let uploads = self.containers.uploads();
        let mut usage = HashMap::new();
        let mut expired = Vec::new();
        self.quota.begin_scan();
        uploads.for_each_blob(&mut |blob| {
            if blob.modified < oldest && expired.len() < EXPIRED_MAX {
                expired.push((blob.name, blob.etag));
            } else {
                add_usage(&mut usage, &blob.name, blob.counted_bytes());
            }
        })?;
        if let Some(files) = uploads.folder().files() {
            files.for_each_pending(&mut |name, bytes| add_usage(&mut usage, name, bytes))?;
        }
        self.quota.end_scan(usage);
        Ok(expired)
    }

    /// Checks that the reserve stays free if this many more bytes are stored.
    pub(super) fn check_room(&self, bytes: u64) -> Result<(), BlobError> {
        let free = (self.free)()?;
        if free.saturating_sub(bytes) < self.reserve { Err(BlobError::Full) } else { Ok(()) }
    }

    /// Waits for a transfer slot. For the hub's own transfers, which have no client that could retry.
    pub(super) async fn own_transfer(&self) -> Result<TransferSlot, BlobError> {
        self.slots.wait().await
    }

    /// Runs `work` on a thread for blocking work.
    pub(super) async fn blocking<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&Self) -> Result<T, BlobError> + Send + 'static,
    ) -> Result<T, BlobError> {
        let service = self.clone();
        let done = tokio::task::spawn_blocking(move || work(&service)).await;
        done.map_err(|error| BlobError::Io(io::Error::other(error)))?
    }
}

fn key_error(error: anyhow::Error) -> BlobError {
    BlobError::Io(io::Error::other(format!("{error:#}")))
}

/// Adds a stored file to the storage use of its device.
fn add_usage(usage: &mut HashMap<Arc<str>, u64>, name: &str, bytes: u64) {
    let device = name.split('/').next().unwrap_or_default();
    let bytes = bytes.saturating_add(FILE_BYTES);
    match usage.get_mut(device) {
        Some(sum) => *sum = sum.saturating_add(bytes),
        None => drop(usage.insert(device.into(), bytes)),
    }
}

/// The name of the container of uploads.
pub(super) fn uploads() -> ContainerName {
    ContainerName::new(CONTAINER).unwrap_or_else(|_| unreachable!("{CONTAINER} is a name"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn account_is_in_the_path_only_if_all_sdks_expect_it_there() {
        for (host, expected) in [
            ("hub.test", "https://hub.test/"),
            ("hub.test:8443", "https://hub.test:8443/"),
            ("hub.test:10000", "https://hub.test:10000/ironhub-storage"),
            ("localhost:8443", "https://127.0.0.1:8443/ironhub-storage"),
            ("10.0.0.1", "https://10.0.0.1/ironhub-storage"),
            ("10.0.0.1:8443", "https://10.0.0.1:8443/ironhub-storage"),
        ] {
            assert_eq!(account_endpoint(host), expected);
        }
    }
}
