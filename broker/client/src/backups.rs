//! Reads a backup from a hub (docs/operations/backup.md).

use std::time::Duration;

use bytes::Bytes;
use hyper::{Method, StatusCode};
use ironhub_api::replies::backups::{BackupList, NewBackup};

use super::http::{HttpClient, UNLIMITED};
use super::rest::{Call, RESPONSE_TIMEOUT, read_refusal};
use super::tls::HttpsListener;
use super::{ClientError, RestClient};

/// Interval between the requests of [`BackupReader::keep_alive`]. The hub ends a backup after five minutes without one.
const KEEP_ALIVE: Duration = Duration::from_secs(60);

/// The file system of a node.
#[derive(Clone, Copy, Debug)]
pub struct HubDisk {
    /// Its size.
    pub bytes: u64,
    /// With less free space, the node slows devices down.
    pub keep_free_bytes: u64,
}

/// A running backup. All parts use one connection, so that a distant hub is not slowed down by handshakes.
pub struct BackupReader {
    /// Hexadecimal digits that tell the hub from others with the same host name, also from its restored copies.
    pub hub: String,
    /// The disk of the node that makes the backup.
    pub disk: HubDisk,
    rest: RestClient,
    path: String,
    http: HttpClient<HttpsListener>,
}

impl RestClient {
    /// The time of the newest stored backup, and the running ones.
    pub async fn backups(&self) -> Result<BackupList, ClientError> {
        self.fetch(Call::new(Method::GET, "/backups")).await
    }

    /// Begins a backup with everything that the hub has acknowledged so far.
    pub async fn begin_backup(&self) -> Result<BackupReader, ClientError> {
        let NewBackup { id, hub, disk_bytes, keep_free_bytes } =
            self.fetch(Call::new(Method::POST, "/backups")).await?;
        // It becomes part of a file name.
        let hub = hub.chars().filter(char::is_ascii_hexdigit).collect();
        let disk = HubDisk { bytes: disk_bytes, keep_free_bytes };
        Ok(BackupReader {
            hub,
            disk,
            rest: self.clone(),
            path: format!("/backups/{id}"),
            http: HttpClient::with_reuse(self.listener(), UNLIMITED),
        })
    }
}

impl BackupReader {
    /// Returns a part of at most `bytes_max` bytes, or `None` after the last one. Parts are numbered from 0, and must be
    /// read in order. After an error, the same part can be requested again.
    pub async fn read(
        &mut self,
        part: u64,
        bytes_max: usize,
    ) -> Result<Option<Bytes>, ClientError> {
        let request =
            self.rest.request(Call::new(Method::GET, format!("{}/parts/{part}", self.path)))?;
        // A part may take any time on a slow line, as long as it advances.
        let (head, body) = self.http.send(request, RESPONSE_TIMEOUT).await?.into_parts();
        let body = body.read(bytes_max).await?;
        match head.status {
            StatusCode::OK => Ok(Some(body)),
            StatusCode::NO_CONTENT => Ok(None),
            _ => Err(read_refusal(&head, &body)),
        }
    }

    /// Requests the latest part again at intervals, so that the hub waits while the caller stores it. Runs until dropped.
    pub fn keep_alive(
        &self,
        part: u64,
        bytes_max: usize,
    ) -> impl Future<Output = ()> + Send + use<> {
        let mut reader = Self {
            hub: self.hub.clone(),
            disk: self.disk,
            rest: self.rest.clone(),
            path: self.path.clone(),
            http: HttpClient::new(self.rest.listener()),
        };
        async move {
            loop {
                tokio::time::sleep(KEEP_ALIVE).await;
                // The request for the next part reports errors.
                drop(reader.read(part, bytes_max).await);
            }
        }
    }

    /// Tells the hub that the backup is stored, for its metrics.
    pub async fn report_stored(&self) -> Result<(), ClientError> {
        self.rest.call(Call::new(Method::POST, format!("{}/stored", self.path))).await.map(drop)
    }

    /// Frees the resources of the backup in the hub.
    pub async fn cancel(&self) -> Result<(), ClientError> {
        self.rest.call(Call::new(Method::DELETE, &self.path)).await.map(drop)
    }
}
