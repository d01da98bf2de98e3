//! The hub's own blob endpoint without its HTTP API: containers, signing key, and limits.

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
use tokio::sync::Semaphore;

use super::bearer::{Bearer, CredentialCheck};
use super::containers::{ContainerName, Containers};
use super::error::BlobError;
use super::files::Files;
use super::http::upload::PENDING_BLOCK_MS_MAX;
use super::name::BlobName;
use super::query::Query;
use super::quota::Quota;
use super::reads::ListOldBlobs;
use super::sas::{ALL, Resource, SasKey};
use super::signing_key::SigningKey;
use super::state::ReplicatedState;
use super::transfer_slots::TransferSlots;

/// The container of uploads, and the first path segment of its URLs on the hub's host. No other API of the hub has
/// paths that begin with it.
pub const CONTAINER: &str = "ironhub-uploads";
/// The first path segment of the URLs of all containers, including the container of uploads. Azure's URLs have the name
/// of the storage account there if it is not in the host name.
pub const ACCOUNT: &str = "ironhub-storage";
/// Expiry of the token in the storage connection string. In practice, the token is valid until its signing key is
/// renewed.
const NEVER: UnixMs = UnixMs(253_370_764_800_000);

/// Most lists of one kind (blocks of a blob, or blobs of a container) that are in memory at the same time.
pub(super) const LISTS_MAX: usize = 8;

/// Pause after a scan of the uploaded files, as a multiple of the scan's duration.
const SCAN_PAUSE_FACTOR: u32 = 50;
/// A change of a blob with more blocks than this is a long one.
const SHORT_CHANGE_BLOCKS_MAX: usize = 1000;
/// Pause after a change with a long list of blocks, as a multiple of its duration.
const CHANGE_PAUSE_FACTOR: u32 = 4;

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

/// The hub's own blob endpoint.
pub struct BlobService {
    /// The containers.
    pub(super) containers: Containers,
    /// The signing key.
    pub(super) key: SigningKey,
    credentials: OnceLock<Arc<CredentialCheck>>,
    pub(super) slots: TransferSlots,
    /// Held during a change with a long list of blocks. Contains the earliest time for the next one.
    long_changes: tokio::sync::Mutex<tokio::time::Instant>,
    /// Limits the lists of blobs that are in memory. Never held while a task waits for a client.
    pub(super) blob_lists: Semaphore,
    pub(super) quota: Quota,
    /// Age in milliseconds at which an uploaded file is deleted; `None` keeps it.
    pub(super) retention_ms: Mutex<Option<u64>>,
    next_scan: Mutex<Instant>,
}

impl BlobService {
    /// Opens the containers, and `blob.key` in the data directory.
    pub async fn open(
        data_dir: &Path,
        state: Arc<dyn ReplicatedState>,
        files: Arc<Files>,
        now: UnixMs,
    ) -> anyhow::Result<Arc<Self>> {
        let containers = Containers::open(ContainerName::new(CONTAINER)?, state, files, now).await;
        Ok(Arc::new(Self {
            containers: containers.context("creating the container of uploads")?,
            key: SigningKey::open(data_dir.join(KEY_FILE))?,
            credentials: OnceLock::new(),
            slots: TransferSlots::new(),
            long_changes: tokio::time::Instant::now().into(),
            blob_lists: Semaphore::new(LISTS_MAX),
            quota: Quota::new(),
            retention_ms: Mutex::default(),
            next_scan: Mutex::new(Instant::now()),
        }))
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
    /// Fails if the device's credential was removed.
    pub(super) async fn bearer(
        &self,
        key: &SasKey,
        name: &BlobName,
        query: &Query,
    ) -> Result<Option<Bearer>, BlobError> {
        let credential = key.credential(name, query);
        let (Some(credential), Some(check)) = (credential, self.credentials.get()) else {
            return Ok(None);
        };
        Bearer::admit(name.device(), credential, check.clone()).await.map(Some)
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

    /// Reads the signing keys again, after another node has changed their files. Blocks.
    pub fn reload_key(&self) -> anyhow::Result<()> {
        self.key.reload()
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

    /// Deletes expired blocks and uploads, and the blobs of deleted containers. Call this regularly. Returns the number of
    /// blobs with expired content.
    pub async fn sweep(self: &Arc<Self>, now: UnixMs) -> Result<usize, BlobError> {
        self.quota.forget_outdated();
        let staged = self.containers.sweep(now).await?;
        let started = Instant::now();
        let retention_ms = *self.retention_ms.lock();
        let uploads = self.containers.uploads();
        let Some(age) =
            retention_ms.filter(|_| uploads.is_led() && started >= *self.next_scan.lock())
        else {
            return Ok(staged);
        };
        let oldest = UnixMs(now.0.saturating_sub(age));
        let expired = uploads.ask(|container| ListOldBlobs { container, before: oldest }).await?;
        *self.next_scan.lock() = Instant::now() + started.elapsed() * SCAN_PAUSE_FACTOR;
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
        Ok(staged + deleted)
    }

    /// Checks whether a quorum of nodes can store this many more bytes.
    pub(super) fn check_room(&self, bytes: u64) -> Result<(), BlobError> {
        self.containers.uploads().files().check_room(bytes)
    }

    /// Runs a change that concerns this number of blocks. Long changes run one at a time and with pauses, because they delay
    /// the other writes of their partition. `change` must not wait for a client.
    pub(super) async fn pace<T>(&self, blocks: usize, change: impl Future<Output = T>) -> T {
        if blocks <= SHORT_CHANGE_BLOCKS_MAX {
            return change.await;
        }
        let mut next = self.long_changes.lock().await;
        tokio::time::sleep_until(*next).await;
        let started = Instant::now();
        let outcome = change.await;
        *next = tokio::time::Instant::now() + started.elapsed() * CHANGE_PAUSE_FACTOR;
        outcome
    }

    /// Runs `work` on a thread for blocking work.
    pub(super) async fn blocking<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&Self) -> Result<T, BlobError> + Send + 'static,
    ) -> Result<T, BlobError> {
        let service = self.clone();
        crate::blocking(move || work(&service)).await
    }
}

fn key_error(error: anyhow::Error) -> BlobError {
    BlobError::Io(io::Error::other(format!("{error:#}")))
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
