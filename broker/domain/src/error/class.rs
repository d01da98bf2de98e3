//! The classes of errors. Protocols have fewer error codes than the hub has errors, so the frontends map the classes.

use super::HubError;

/// The meaning of an error for a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorClass {
    Invalid,
    /// The credentials are missing or wrong, or do not permit the request.
    Unauthorized,
    /// Something that the request names does not exist or is not connected.
    NotFound,
    AlreadyExists,
    /// The ETag in the request is not the current one.
    PreconditionFailed,
    /// The lock of a message has ended.
    LockLost,
    TooLarge,
    /// The device or the hub has the maximum number of these items.
    LimitReached,
    /// A newer connection has replaced the one of the request.
    Fenced,
    /// The device did not respond in time.
    Timeout,
    /// The hub has too much to do.
    Busy,
    /// The partition has no leader or lost it during the request.
    NoLeader,
    /// The disk is almost full.
    StorageFull,
    ShuttingDown,
    /// An unexpected error.
    Internal,
}

impl ErrorClass {
    /// Whether the same request can succeed later without a change by the client.
    pub fn is_temporary(self) -> bool {
        match self {
            Self::Busy | Self::NoLeader | Self::StorageFull | Self::ShuttingDown => true,
            Self::Invalid
            | Self::Unauthorized
            | Self::NotFound
            | Self::AlreadyExists
            | Self::PreconditionFailed
            | Self::LockLost
            | Self::TooLarge
            | Self::LimitReached
            | Self::Fenced
            | Self::Timeout
            | Self::Internal => false,
        }
    }
}

impl HubError {
    pub fn class(&self) -> ErrorClass {
        self.class_and_label().0
    }

    /// A short name for metrics.
    pub fn label(&self) -> &'static str {
        self.class_and_label().1
    }

    fn class_and_label(&self) -> (ErrorClass, &'static str) {
        use ErrorClass::*;
        match self {
            Self::InvalidId(_) => (Invalid, "invalid_id"),
            Self::DeviceNotFound(_) => (NotFound, "device_not_found"),
            Self::DeviceAlreadyExists(_) => (AlreadyExists, "device_already_exists"),
            Self::ModuleNotFound(_) => (NotFound, "module_not_found"),
            Self::ModuleAlreadyExists(_) => (AlreadyExists, "module_already_exists"),
            Self::TooManyModules { .. } => (LimitReached, "too_many_modules"),
            Self::CertificateNotFound(_) => (NotFound, "certificate_not_found"),
            Self::PolicyNotFound(_) => (NotFound, "policy_not_found"),
            Self::JobNotFound(_) => (NotFound, "job_not_found"),
            Self::JobAlreadyExists(_) => (AlreadyExists, "job_already_exists"),
            Self::JobFinished(_) => (Invalid, "job_finished"),
            Self::TooManyJobs { .. } => (LimitReached, "too_many_jobs"),
            Self::ConfigurationNotFound(_) => (NotFound, "configuration_not_found"),
            Self::CertificateAlreadyExists(_) => (AlreadyExists, "certificate_already_exists"),
            Self::ConfigurationAlreadyExists(_) => (AlreadyExists, "configuration_already_exists"),
            Self::TooManyConfigurations { .. } => (LimitReached, "too_many_configurations"),
            Self::ProvisioningNotFound(_) => (NotFound, "provisioning_not_found"),
            Self::EnrollmentGroupNotFound(_) => (NotFound, "enrollment_group_not_found"),
            Self::ProvisioningAlreadyExists(_) => (AlreadyExists, "provisioning_already_exists"),
            Self::DefinedTwice(_) => (Invalid, "defined_twice"),
            Self::TooManyItems { .. } => (Invalid, "too_many_items"),
            Self::Malformed(_) => (Invalid, "malformed"),
            Self::QueueFull { .. } => (LimitReached, "queue_full"),
            Self::LockLost => (LockLost, "lock_lost"),
            Self::InvalidExpiry(_) => (Invalid, "invalid_expiry"),
            Self::NotOnline { .. } => (NotFound, "not_online"),
            Self::DeviceDisconnected => (NotFound, "device_went_away"),
            Self::MethodTimeout { .. } => (Timeout, "method_timeout"),
            Self::TooManyMethods { .. } => (LimitReached, "too_many_methods"),
            Self::UploadNotFound(_) => (Invalid, "upload_not_found"),
            Self::UploadExpired => (Invalid, "upload_expired"),
            Self::UploadBlobMissing(_) => (Invalid, "upload_blob_missing"),
            Self::TooManyUploads { .. } => (LimitReached, "too_many_uploads"),
            Self::DeviceDisabled(_) => (Unauthorized, "device_disabled"),
            Self::PreconditionFailed { .. } => (PreconditionFailed, "precondition_failed"),
            Self::Unauthorized(_) => (Unauthorized, "unauthorized"),
            Self::Forbidden(_) => (Unauthorized, "forbidden"),
            Self::InvalidArgument(_) => (Invalid, "invalid_argument"),
            Self::MessageTooLarge { .. } => (TooLarge, "message_too_large"),
            Self::SessionFenced => (Fenced, "session_fenced"),
            Self::Busy => (Busy, "busy"),
            Self::NoLeader { .. } => (NoLeader, "no_leader"),
            Self::SessionUnreachable => (NoLeader, "session_unreachable"),
            Self::OutcomeUnknown => (NoLeader, "outcome_unknown"),
            Self::StorageFull => (StorageFull, "storage_full"),
            Self::ShuttingDown => (ShuttingDown, "shutting_down"),
            Self::Internal(_) => (Internal, "internal"),
        }
    }
}
