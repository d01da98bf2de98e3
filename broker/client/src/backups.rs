//! Reads a backup from a hub (docs/BACKUP.md).

use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use hyper::client::conn::http1::SendRequest;
use hyper::{Method, StatusCode};
use tokio::time::timeout;

use super::rest::{Call, RESPONSE_TIMEOUT, header_text, refusal};
use super::{ClientError, RestClient, blobs};

/// A running backup. All parts use one connection, so that a distant hub is not slowed down by handshakes.
pub struct BackupReader {
    /// Hexadecimal digits that tell the hub from others with the same host name, also from its restored copies.
    pub hub: String,
    rest: RestClient,
    path: String,
    sender: Option<SendRequest<Full<Bytes>>>,
}

impl RestClient {
    /// Begins a backup with everything that the hub has acknowledged so far.
    pub async fn begin_backup(&self) -> Result<BackupReader, ClientError> {
        let json = self.call(Call::new(Method::POST, "/backups")).await?.json;
        let (Some(id), Some(hub)) = (json["id"].as_str(), json["hub"].as_str()) else {
            return Err(self.bad_reply("the backup has no id"));
        };
        // It becomes part of a file name.
        let hub = hub.chars().filter(char::is_ascii_hexdigit).collect();
        Ok(BackupReader { hub, rest: self.clone(), path: format!("/backups/{id}"), sender: None })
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
        let read = timeout(RESPONSE_TIMEOUT, self.exchange(part, bytes_max)).await;
        read.map_err(|_| ClientError::timeout(&self.rest.address.connect_to, RESPONSE_TIMEOUT))?
    }

    async fn exchange(&mut self, part: u64, max: usize) -> Result<Option<Bytes>, ClientError> {
        let rest = &self.rest;
        let request =
            rest.request(Call::new(Method::GET, format!("{}/parts/{part}", self.path)))?;
        let mut sender = match self.sender.take() {
            Some(sender) if !sender.is_closed() => sender,
            _ => blobs::open(&rest.address, &rest.trust).await?,
        };
        sender.ready().await.map_err(|error| rest.bad_reply(error))?;
        let reply = sender.send_request(request).await.map_err(|error| rest.bad_reply(error))?;
        let (head, body) = reply.into_parts();
        let body = Limited::new(body, max).collect().await;
        let body = body.map_err(|error| rest.bad_reply(error))?.to_bytes();
        self.sender = Some(sender);
        match head.status {
            StatusCode::OK => Ok(Some(body)),
            StatusCode::NO_CONTENT => Ok(None),
            status => {
                let name = header_text(&head.headers, "iothub-errorcode").unwrap_or_default();
                Err(refusal(status.as_u16(), &name, &body))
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
