//! Maps the errors of the hub to AMQP errors: a condition and a description (service-protocols.md 3.4, 3.7).

use ironhub_api::requests::receivers::ReceiverError;
use ironhub_domain::HubError;
use ironhub_domain::error::ErrorClass;
use ironhub_wire::amqp::{Error, Symbol, condition};

/// The AMQP error condition.
pub(super) fn condition(error: &HubError) -> &'static str {
    match error.class() {
        ErrorClass::Invalid => condition::ARGUMENT_ERROR,
        ErrorClass::Unauthorized => condition::UNAUTHORIZED_ACCESS,
        ErrorClass::NotFound => condition::NOT_FOUND,
        ErrorClass::AlreadyExists => condition::ALREADY_EXISTS,
        ErrorClass::PreconditionFailed => condition::PRECONDITION_FAILED,
        ErrorClass::LockLost => condition::LOCK_LOST,
        ErrorClass::TooLarge => condition::MESSAGE_SIZE_EXCEEDED,
        ErrorClass::LimitReached | ErrorClass::StorageFull => condition::RESOURCE_LIMIT_EXCEEDED,
        ErrorClass::Fenced => condition::STOLEN,
        ErrorClass::Busy => condition::SERVER_BUSY,
        ErrorClass::NoLeader | ErrorClass::Timeout => condition::TIMEOUT,
        ErrorClass::ShuttingDown => condition::CONNECTION_FORCED,
        ErrorClass::Internal => condition::INTERNAL_ERROR,
    }
}

/// The AMQP error. Details of internal errors are only written to the log.
pub(super) fn error(error: &HubError) -> Error {
    let text = match error {
        HubError::Internal(detail) => {
            tracing::warn!(%detail, "internal error sent to AMQP client");
            "internal error".to_owned()
        }
        other => other.to_string(),
    };
    Error::new(condition(error), text)
}

/// Whether a later attempt can succeed without a change by the client.
pub(super) fn is_passing(error: &HubError) -> bool {
    error.class().is_temporary() || error.class() == ErrorClass::Internal
}

/// Like [`error`], but a passing failure gets the condition `forced`. IoT Edge never attaches a link again after the others.
pub(super) fn retryable(failure: &HubError, forced: &'static str) -> Error {
    let mut error = error(failure);
    if is_passing(failure) {
        error.condition = Symbol::from_static(forced);
    }
    error
}

/// The AMQP error for a receiver that is refused or evicted.
pub(super) fn of_receiver(error: ReceiverError) -> Error {
    match error {
        ReceiverError::TooMany(text) => Error::new(condition::RESOURCE_LIMIT_EXCEEDED, text),
        ReceiverError::Replaced(text) => Error::new(condition::STOLEN, text),
    }
}
