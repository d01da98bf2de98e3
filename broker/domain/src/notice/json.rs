//! The JSON of feedback and file upload notifications (service-protocols.md 3.5, 3.6).

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::Notice;
use crate::time::UnixMs;

/// Content type of a batch of feedback records.
pub const FEEDBACK_TYPE: &str = "application/vnd.microsoft.iothub.feedback.json";
/// Content type of a file upload notification.
pub const FILE_UPLOAD_TYPE: &str = "application/vnd.microsoft.iothub.filenotification.json";

/// An element of a feedback batch.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[allow(missing_docs, reason = "the members are those of service-protocols.md 3.5")]
pub struct FeedbackRecord {
    pub original_message_id: String,
    pub enqueued_time_utc: String,
    pub status_code: String,
    pub description: String,
    pub device_id: String,
    pub device_generation_id: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub module_id: Option<String>,
}

impl Notice {
    /// The JSON object: an element of a feedback batch, or a whole file upload notification.
    pub fn json(&self) -> Value {
        match self {
            Self::Feedback { original_message_id, identity, generation, status, at } => {
                json!(FeedbackRecord {
                    original_message_id: original_message_id.clone(),
                    enqueued_time_utc: seven_digits(*at),
                    status_code: status.as_str().into(),
                    description: status.as_str().into(),
                    device_id: identity.device.as_str().into(),
                    device_generation_id: generation.clone(),
                    module_id: identity.module.as_ref().map(|module| module.as_str().into()),
                })
            }
            Self::FileUpload { device, blob_uri, blob_name, last_updated, bytes, at } => json!({
                "deviceId": device.as_str(),
                "blobUri": blob_uri,
                "blobName": blob_name,
                "lastUpdatedTime": with_offset(*last_updated),
                "blobSizeInBytes": bytes,
                "enqueuedTimeUtc": seven_digits(*at),
            }),
        }
    }
}

/// With seven fractional digits, as in Azure IoT Hub.
fn seven_digits(at: UnixMs) -> String {
    let text = at.iso8601();
    format!("{}0000Z", text.trim_end_matches('Z'))
}

/// In whole seconds, with an offset instead of `Z`.
fn with_offset(at: UnixMs) -> String {
    let text = at.iso8601();
    format!("{}+00:00", text.split('.').next().unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::{DeviceId, IdentityId, ModuleId};
    use crate::notice::FeedbackStatus;

    #[test]
    fn notifications_have_the_format_of_the_sdks() {
        let device = DeviceId::new("d1").unwrap();
        let feedback = |identity| Notice::Feedback {
            original_message_id: "mm1".into(),
            identity,
            generation: "638".into(),
            status: FeedbackStatus::Success,
            at: UnixMs(1_767_323_045_678),
        };
        let mut expected = json!({
            "originalMessageId": "mm1", "enqueuedTimeUtc": "2026-01-02T03:04:05.6780000Z",
            "statusCode": "Success", "description": "Success", "deviceId": "d1",
            "deviceGenerationId": "638",
        });
        assert_eq!(feedback(device.clone().into()).json(), expected);
        expected["moduleId"] = "m".into();
        let module = IdentityId::module(device.clone(), ModuleId::new("m").unwrap());
        assert_eq!(feedback(module).json(), expected);
        let file = Notice::FileUpload {
            device,
            blob_uri: "https://h/c/d1/f".into(),
            blob_name: "d1/f".into(),
            last_updated: UnixMs(1_767_323_045_678),
            bytes: 10_000,
            at: UnixMs(1_767_323_045_678),
        };
        assert_eq!(
            file.json(),
            json!({
                "deviceId": "d1", "blobUri": "https://h/c/d1/f", "blobName": "d1/f",
                "lastUpdatedTime": "2026-01-02T03:04:05+00:00", "blobSizeInBytes": 10_000,
                "enqueuedTimeUtc": "2026-01-02T03:04:05.6780000Z",
            })
        );
    }
}
