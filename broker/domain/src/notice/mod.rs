//! Feedback and file upload notifications, which the hub sends to services (service-protocols.md 3.6, 3.7).
//!
//! Each partition stores its notifications in order until a service completes them or they expire. Only the partition
//! leader knows which ones are locked. After a change of the leader, they are delivered again.

mod json;

use crate::ids::{DeviceId, IdentityId};
use crate::time::UnixMs;

pub use json::{FEEDBACK_TYPE, FILE_UPLOAD_TYPE, FeedbackRecord};

/// Each kind has its own queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum NoticeKind {
    /// The outcomes of cloud-to-device messages.
    Feedback,
    FileUpload,
}

/// The outcome of a cloud-to-device message (device-protocols.md 7.4).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FeedbackStatus {
    /// The device completed the message.
    Success,
    Expired,
    /// The message was delivered too often without being completed or rejected.
    DeliveryCountExceeded,
    Rejected,
    /// A service purged the queue.
    Purged,
}

impl FeedbackStatus {
    /// The value of `statusCode`.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Success => "Success",
            Self::Expired => "Expired",
            Self::DeliveryCountExceeded => "DeliveryCountExceeded",
            Self::Rejected => "Rejected",
            Self::Purged => "Purged",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Notice {
    /// The feedback for a cloud-to-device message.
    Feedback {
        original_message_id: String,
        /// The receiver of the message.
        identity: IdentityId,
        /// The generation id of the device.
        generation: String,
        status: FeedbackStatus,
        at: UnixMs,
    },
    /// A device uploaded a file.
    FileUpload {
        device: DeviceId,
        blob_uri: String,
        /// `{deviceId}/{name}`
        blob_name: String,
        last_updated: UnixMs,
        /// The size of the blob.
        bytes: u64,
        /// The time at which the device reported the upload.
        at: UnixMs,
    },
}

impl Notice {
    /// The queue of this notification.
    pub const fn kind(&self) -> NoticeKind {
        match self {
            Self::Feedback { .. } => NoticeKind::Feedback,
            Self::FileUpload { .. } => NoticeKind::FileUpload,
        }
    }

    /// The time at which the notification was created. Its TTL starts here.
    pub const fn at(&self) -> UnixMs {
        match self {
            Self::Feedback { at, .. } | Self::FileUpload { at, .. } => *at,
        }
    }
}
