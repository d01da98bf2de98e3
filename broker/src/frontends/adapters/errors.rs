//! Errors of requests, as the adapter receives them.

use ironhub_domain::HubError;
use ironhub_gateway_proto::v1;
use tonic::{Code, Status};

use super::weight;
use crate::device_log::Cause;

/// The reason for which a request is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Refusal {
    #[error("{0}")]
    Hub(#[from] HubError),
    #[error("device {0:?} is not attached")]
    NotAttached(String),
    #[error("device {0:?} is already attached, detach it first")]
    AlreadyAttached(String),
    /// The adapter ignores the limits in `Attached`.
    #[error(
        "too many unanswered requests of this device, the maximum is {} with {} bytes",
        weight::REQUESTS_MAX,
        weight::DEVICE_BYTES_MAX
    )]
    WindowExceeded,
    #[error("too many devices on this stream, the maximum is {max}")]
    TooManyDevices { max: usize },
    /// The request has no operation, or one of a newer version.
    #[error("the operation is missing or unknown")]
    UnknownOperation,
}

impl Refusal {
    /// The number and name of the error.
    fn code(&self) -> (u32, &'static str) {
        match self {
            Self::Hub(error) => {
                let code = error.code();
                (code.number, code.name)
            }
            Self::NotAttached(_) => (404_103, "DeviceNotOnline"),
            Self::AlreadyAttached(_) => (409_000, "GenericConflict"),
            Self::WindowExceeded => (429_001, "ThrottlingException"),
            Self::TooManyDevices { .. } => (403_002, "IotHubQuotaExceeded"),
            Self::UnknownOperation => (400_004, "ArgumentInvalid"),
        }
    }

    /// The cause for the device log.
    pub(super) fn cause(&self) -> Cause {
        match self {
            Self::Hub(error) => error.into(),
            Self::NotAttached(_) | Self::AlreadyAttached(_) | Self::UnknownOperation => {
                Cause::InvalidRequest
            }
            Self::WindowExceeded | Self::TooManyDevices { .. } => Cause::LimitExceeded,
        }
    }

    /// The name for metrics.
    pub(super) fn label(&self) -> &'static str {
        match self {
            Self::Hub(error) => error.code().name,
            Self::NotAttached(_) => "NotAttached",
            Self::AlreadyAttached(_) => "AlreadyAttached",
            Self::WindowExceeded => "WindowExceeded",
            Self::TooManyDevices { .. } => "TooManyDevices",
            Self::UnknownOperation => "UnknownOperation",
        }
    }
}

impl From<&Refusal> for v1::Error {
    fn from(refusal: &Refusal) -> Self {
        let (code, name) = refusal.code();
        let message = match refusal {
            Refusal::Hub(error) => error.client_message(),
            own => own.to_string(),
        };
        let retry = matches!(code / 1000, 429 | 500..);
        Self { code, name: name.to_owned(), message, retry }
    }
}

/// The status of a call that is refused with this error.
pub(super) fn status(error: &HubError) -> Status {
    let code = match error.code().status() {
        400 => Code::InvalidArgument,
        401 => Code::Unauthenticated,
        403 => Code::PermissionDenied,
        429 => Code::ResourceExhausted,
        503 => Code::Unavailable,
        _ => Code::Internal,
    };
    Status::new(code, error.client_message())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn temporary_errors_can_be_retried() {
        let retry = |refusal: Refusal| v1::Error::from(&refusal).retry;
        for error in [HubError::Busy, HubError::StorageFull, HubError::OutcomeUnknown] {
            assert!(retry(error.clone().into()), "{error}");
        }
        assert!(retry(Refusal::WindowExceeded));
        for error in [HubError::LockLost, HubError::Unauthorized("expired".into())] {
            assert!(!retry(error.clone().into()), "{error}");
        }
        assert!(!retry(Refusal::NotAttached("d".into())));
    }
}
