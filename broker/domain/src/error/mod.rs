//! The errors of all rules. Each frontend maps their [classes](ErrorClass) or [codes](ErrorCode) to its protocol.

mod class;
mod code;

use crate::ids::{IdError, PartitionId};

pub use class::ErrorClass;
pub use code::ErrorCode;

/// The reason for which a request failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HubError {
    #[error("{0}")]
    InvalidId(#[from] IdError),
    #[error("device {0:?} not found")]
    DeviceNotFound(String),
    #[error("device {0:?} already exists")]
    DeviceAlreadyExists(String),
    /// The module does not exist. The text contains the ids of the device and the module.
    #[error("module {0:?} not found")]
    ModuleNotFound(String),
    #[error("module {0:?} already exists")]
    ModuleAlreadyExists(String),
    #[error("too many modules, the maximum is {max} per device")]
    TooManyModules { max: usize },
    #[error("certificate authority {0:?} not found")]
    CertificateNotFound(String),
    #[error("certificate {0:?} already exists; to replace it, send If-Match, or use --replace")]
    CertificateAlreadyExists(String),
    #[error("job {0:?} not found")]
    JobNotFound(String),
    #[error("job {0:?} already exists")]
    JobAlreadyExists(String),
    /// The job has ended, so it cannot be canceled.
    #[error("job {0:?} has already ended")]
    JobFinished(String),
    #[error("too many jobs, the maximum is {max}")]
    TooManyJobs { max: usize },
    #[error("rollout {0:?} not found")]
    ConfigurationNotFound(String),
    #[error("rollout {0:?} already exists")]
    ConfigurationAlreadyExists(String),
    #[error("too many rollouts, the maximum is {max}")]
    TooManyConfigurations { max: usize },
    /// The text names an enrollment, a registration or a linked hub.
    #[error("{0} not found")]
    ProvisioningNotFound(String),
    #[error("enrollment group {0:?} not found")]
    EnrollmentGroupNotFound(String),
    #[error("{0} already exists")]
    ProvisioningAlreadyExists(String),
    /// A bulk request contains the same identity twice.
    #[error("duplicate id {0:?} in the request")]
    DefinedTwice(String),
    /// A bulk request has too many items.
    #[error("too many items in the request, the maximum is {max}")]
    TooManyItems { max: usize },
    /// An item of a bulk request or a line of an import is invalid.
    #[error("{0}")]
    Malformed(String),
    #[error("shared access policy {0:?} not found")]
    PolicyNotFound(String),
    #[error("device {0:?} is disabled")]
    DeviceDisabled(String),
    #[error("ETag does not match, the current ETag is {current:?}")]
    PreconditionFailed { current: String },
    /// The credentials are missing, malformed, expired or wrong.
    #[error("unauthorized: {0}")]
    Unauthorized(String),
    /// The credentials are valid, but do not permit this request.
    #[error("access denied: {0}")]
    Forbidden(String),
    #[error("invalid argument: {0}")]
    InvalidArgument(String),
    #[error("message too large: {size} bytes, the maximum is {max}")]
    MessageTooLarge {
        /// The size in bytes.
        size: usize,
        /// The limit in bytes.
        max: usize,
    },
    /// The queue of the device has the maximum number of messages (device-protocols.md 7.4).
    #[error("the device's queue is full ({max} messages)")]
    QueueFull { max: usize },
    /// The message is not locked with this lock token, or no longer.
    #[error("message lock lost: the lock token is unknown or expired")]
    LockLost,
    /// The expiry time of a cloud-to-device message is in the past or too far in the future.
    #[error("invalid expiry time: {0}")]
    InvalidExpiry(String),
    /// The device is not connected, or does not accept direct methods.
    #[error("Timed out waiting for device to connect.")]
    NotOnline {
        /// The time for which the call waited.
        waited_seconds: u32,
    },
    #[error("Device unavailable")]
    DeviceDisconnected,
    /// A direct method was not sent, and the leader does not know yet whether the device is still connected.
    #[error("the node to which the device is connected cannot be reached, retry later")]
    SessionUnreachable,
    /// The device did not respond to a direct method in time.
    #[error("Timed out waiting for the response from device.")]
    MethodTimeout {
        /// The time for which the call waited.
        waited_seconds: u32,
    },
    /// The device has the maximum number of concurrent method calls.
    #[error("too many concurrent direct method calls, the maximum is {max} per device")]
    TooManyMethods { max: usize },
    #[error("upload with correlation id {0:?} not found")]
    UploadNotFound(String),
    /// The upload was completed or replaced, or its SAS URL has expired.
    #[error("the upload was already completed, was replaced by a newer one, or has expired")]
    UploadExpired,
    /// The device reported a successful upload, but the blob does not exist.
    #[error("blob not found: {0}")]
    UploadBlobMissing(String),
    /// The device has the maximum number of unfinished uploads.
    #[error("too many active uploads, the maximum is {max} per device")]
    TooManyUploads { max: usize },
    /// A newer connection of the same identity has replaced this one.
    #[error("replaced by a newer connection of this device")]
    SessionFenced,
    /// A queue is full. The client can retry later.
    #[error("hub busy, retry later")]
    Busy,
    /// The partition has no leader at the moment. The client can retry later.
    #[error("partition {partition} has no leader, retry later")]
    NoLeader {
        /// The partition.
        partition: PartitionId,
    },
    /// The partition leader changed during a write, so it is not known whether the write succeeded.
    #[error("outcome unknown: the partition leader changed during the write")]
    OutcomeUnknown,
    /// The disk is almost full. The hub refuses writes until there is free space.
    #[error("disk full: writes are refused until there is free space")]
    StorageFull,
    #[error("the hub is shutting down")]
    ShuttingDown,
    /// An unexpected error. Details are in the log.
    #[error("internal error: {0}")]
    Internal(String),
}

/// A [`HubError::InvalidArgument`].
pub(crate) fn invalid(why: impl Into<String>) -> HubError {
    HubError::InvalidArgument(why.into())
}

/// Fails with [`HubError::InvalidArgument`].
pub(crate) fn refuse<T>(why: impl Into<String>) -> Result<T, HubError> {
    Err(invalid(why))
}

/// Fails with [`HubError::MessageTooLarge`] if `size` is more than `max` bytes.
#[inline]
pub(crate) fn check_size(size: usize, max: usize) -> Result<(), HubError> {
    if size > max { Err(HubError::MessageTooLarge { size, max }) } else { Ok(()) }
}

/// Fails with [`HubError::InvalidArgument`] if `text` has more than `max` characters. `name` begins the message.
#[inline]
pub(crate) fn check_chars(name: &str, text: &str, max: usize) -> Result<(), HubError> {
    // Checks the number of bytes first, because counting characters is slower.
    if text.len() > max && text.chars().count() > max {
        return refuse(format!("{name} too long, the maximum is {max} characters"));
    }
    Ok(())
}

/// The first characters of a text from a client, so that an error message has a limited size.
pub(crate) fn truncate(text: &str, chars_max: usize) -> String {
    text.chars().take(chars_max).collect()
}
