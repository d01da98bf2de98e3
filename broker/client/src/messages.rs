//! Cloud-to-device messages and their feedback over HTTPS (service-protocols.md 2.3, 2.12, 6.2).

use bytes::Bytes;
use hyper::Method;
use ironhub_api::replies::identities::PurgeResult;
use ironhub_domain::notice::FeedbackRecord;

use super::rest::{Call, device_path, read_etag};
use super::{ClientError, RestClient};

const FEEDBACK_PATH: &str = "/messages/serviceBound/feedback";

/// A cloud-to-device message to send.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OutgoingMessage {
    /// System properties: header names and values.
    pub system: Vec<(&'static str, String)>,
    /// Application properties. HTTP does not preserve the letter case of their names.
    pub properties: Vec<(String, String)>,
    /// Message body.
    pub body: Bytes,
}

/// A batch of feedback. The hub has locked it for this client for a minute.
#[derive(Clone, Debug, PartialEq)]
pub struct FeedbackBatch {
    /// Lock token, which is needed to complete the batch.
    pub lock: String,
    /// One record for each message.
    pub records: Vec<FeedbackRecord>,
}

impl RestClient {
    /// Sends a message to a device.
    pub async fn send_c2d(&self, id: &str, message: OutgoingMessage) -> Result<(), ClientError> {
        let path = format!("{}/messages/deviceBound", device_path(id));
        let mut call = Call::new(Method::POST, path);
        for (name, value) in message.system {
            call = call.header(name, value);
        }
        for (name, value) in message.properties {
            call = call.header(format!("iothub-app-{name}"), value);
        }
        call.body = message.body;
        self.call(call).await.map(drop)
    }

    /// Deletes all queued messages of a device, and returns their number.
    pub async fn purge_c2d(&self, id: &str) -> Result<u32, ClientError> {
        let path = format!("{}/commands", device_path(id));
        Ok(self.fetch::<PurgeResult>(Call::new(Method::DELETE, path)).await?.total_messages_purged)
    }

    /// Receives the next batch of feedback. Returns `None` if no feedback is available. The hub collects feedback for up
    /// to 15 s.
    pub async fn feedback(&self) -> Result<Option<FeedbackBatch>, ClientError> {
        let response = self.call(Call::new(Method::GET, FEEDBACK_PATH)).await?;
        let records: Option<_> =
            serde_json::from_value(response.json).map_err(|error| self.bad_reply(error))?;
        Ok(records.map(|records| FeedbackBatch { lock: read_etag(&response.headers), records }))
    }

    /// Completes a batch, which deletes it from the hub.
    pub async fn complete_feedback(&self, lock: &str) -> Result<(), ClientError> {
        self.call(Call::new(Method::DELETE, format!("{FEEDBACK_PATH}/{lock}"))).await.map(drop)
    }
}
