//! Messages of devices and services, and direct methods.

use ironhub_domain::c2d::{
    AckMode, C2dMessage, C2dProperties, Delivery, DeliveryPolicy, Entry, Holder, Lock, LockToken,
    Queue, Settlement,
};
use ironhub_domain::event::{
    AppProperty, AuthMethod, AuthScope, AuthType, D2cMessage, Event, MessageSource, Origin,
    StartPosition, SystemProperties,
};
use ironhub_domain::method::{MethodAnswer, MethodCall};
use ironhub_domain::time::UnixMs;
use ironhub_domain::upload::{UploadResult, UploadTicket};

use crate::wire::{Inline, OmitDefault, Zigzag};

message!(AppProperty { 1 name, 2 value });
message!(SystemProperties {
    1 message_id, 2 correlation_id, 3 user_id, 4 to, 5 content_type, 6 content_encoding,
    7 absolute_expiry_time, 8 creation_time, 9 output_name, 10 interface_id, 11 component_name,
    12 message_schema
});
// `partition/event_batch.rs` in the hub writes the same bytes by hand.
message!(D2cMessage { 1 body, 2 properties, 3 system as OmitDefault });
names!(AuthScope { 1 Hub, 2 Device, 3 Module });
names!(AuthType { 1 SymmetricKey, 2 Sas, 3 X509 });
message!(AuthMethod { 1 scope, 2 kind });
names!(MessageSource {
    0 Telemetry, 1 TwinChange, 2 DeviceLifecycle, 3 ConnectionState, 4 JobLifecycle, 5 FreeTopic
});
message!(Origin { 1 device, 2 module, 3 generation, 4 auth as Inline, 6 model_id, 7 source });

names!(AckMode { 0 None, 1 Positive, 2 Negative, 3 Full });
message!(C2dProperties {
    1 message_id, 2 correlation_id, 3 user_id, 4 content_type, 5 content_encoding, 6 creation_time,
    7 absolute_expiry, 8 to
});
message!(C2dMessage { 1 body, 2 properties, 3 ack, 4 system as Inline });
through!(LockToken, [u8; 16], |token| token.0, |bytes| Ok(LockToken(bytes)));
names!(Holder { 1 Session, 2 Request, 3 StoredSession });
message!(Lock { 1 token, 2 until, 3 holder });
message!(Entry {
    1 sequence, 2 enqueued, 3 expires, 4 delivery_count, 5 lock, 6 ack, 7 message_id, 8 sent,
    9 has_absolute_expiry, 10 deadline, 11 run
});
message!(Queue { 1 next_sequence, 2 entries });
message!(DeliveryPolicy { 1 sent, 2 deliveries_max });
names!(Settlement { 1 Complete, 2 Reject, 3 Abandon });
message!(Delivery {
    1 sequence, 2 lock, 3 locked_until, 4 delivery_count, 5 sent_before, 6 enqueued, 7 expires,
    8 message
});

message!(MethodCall { 1 name, 2 payload, 3 response_timeout, 4 connect_timeout });
message!(MethodAnswer { 1 status as Zigzag, 2 payload });

message!(UploadTicket { 1 correlation_id, 2 blob_name, 3 expires });

struct UploadedBlob {
    blob_uri: String,
    bytes: u64,
    last_updated: UnixMs,
}
message!(UploadedBlob { 1 blob_uri, 2 bytes, 3 last_updated });

/// An [`UploadResult`]. A failed upload has no blob.
struct Upload {
    stored: Option<UploadedBlob>,
}
message!(Upload { 1 stored });
through!(
    message UploadResult,
    Upload,
    |result| match result.clone() {
        UploadResult::Stored { blob_uri, bytes, last_updated } => {
            Upload { stored: Some(UploadedBlob { blob_uri, bytes, last_updated }) }
        }
        UploadResult::Failed => Upload { stored: None },
    },
    |upload| Ok(match upload.stored {
        Some(UploadedBlob { blob_uri, bytes, last_updated }) => {
            UploadResult::Stored { blob_uri, bytes, last_updated }
        }
        None => UploadResult::Failed,
    })
);

message!(Event { 1 sequence, 2 offset, 3 enqueued, 4 origin, 5 message });
choice!(StartPosition {
    1 Earliest, 2 Latest, 3 Sequence { 1 value, 2 inclusive }, 4 Offset { 1 value, 2 inclusive },
    5 EnqueuedTime { 1 time, 2 inclusive }
});
