//! File uploads that a device has started and not completed (device-protocols.md 5).

pub mod ticket;

use crate::time::UnixMs;

pub use ticket::{close, correlation_id, find, open};

/// An unfinished upload.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UploadTicket {
    /// A random id that can be used in URLs.
    pub correlation_id: String,
    /// `{deviceId}/{name}`
    pub blob_name: String,
    /// The time at which the SAS URL of the upload expires.
    pub expires: UnixMs,
}

/// The result that the device reports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum UploadResult {
    /// The blob exists.
    Stored {
        blob_uri: String,
        /// The size of the blob.
        bytes: u64,
        last_updated: UnixMs,
    },
    Failed,
}
