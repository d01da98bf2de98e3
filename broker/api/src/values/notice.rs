//! Feedback and file upload notifications.

use ironhub_domain::ids::{DeviceId, IdentityId};
use ironhub_domain::notice::{FeedbackStatus, Notice, NoticeKind};
use ironhub_domain::time::UnixMs;

use crate::wire::Inline;

names!(NoticeKind { 1 Feedback, 2 FileUpload });
names!(FeedbackStatus { 1 Success, 2 Expired, 3 DeliveryCountExceeded, 4 Rejected, 5 Purged });

/// The variants of a [`Notice`] without the time, which is stored before them.
enum NoticeDetails {
    Feedback {
        original_message_id: String,
        identity: IdentityId,
        generation: String,
        status: FeedbackStatus,
    },
    FileUpload {
        device: DeviceId,
        blob_uri: String,
        blob_name: String,
        last_updated: UnixMs,
        bytes: u64,
    },
}
choice!(NoticeDetails {
    1 Feedback { 1 original_message_id, 2 identity, 3 generation, 4 status },
    2 FileUpload { 1 device, 2 blob_uri, 3 blob_name, 4 last_updated, 5 bytes }
});

struct StoredNotice {
    at: UnixMs,
    details: NoticeDetails,
}
message!(StoredNotice { 1 at, 2 details as Inline });
through!(message Notice, StoredNotice, split_time, |notice| Ok(join_time(notice)));

fn split_time(notice: &Notice) -> StoredNotice {
    let details = match notice.clone() {
        Notice::Feedback { original_message_id, identity, generation, status, at: _ } => {
            NoticeDetails::Feedback { original_message_id, identity, generation, status }
        }
        Notice::FileUpload { device, blob_uri, blob_name, last_updated, bytes, at: _ } => {
            NoticeDetails::FileUpload { device, blob_uri, blob_name, last_updated, bytes }
        }
    };
    StoredNotice { at: notice.at(), details }
}

fn join_time(StoredNotice { at, details }: StoredNotice) -> Notice {
    match details {
        NoticeDetails::Feedback { original_message_id, identity, generation, status } => {
            Notice::Feedback { original_message_id, identity, generation, status, at }
        }
        NoticeDetails::FileUpload { device, blob_uri, blob_name, last_updated, bytes } => {
            Notice::FileUpload { device, blob_uri, blob_name, last_updated, bytes, at }
        }
    }
}
