//! The rules that apply committed commands to the records of a partition.

pub(super) mod authorities;
pub(super) mod c2d;
pub(super) mod devices;
pub(super) mod documents;
pub(super) mod hub;
pub(super) mod indexes;
pub(super) mod jobs;
pub(super) mod modules;
pub(super) mod policies;
pub(super) mod presence;
pub(super) mod put_with_twin;
pub(super) mod session_upload;
pub(super) mod streams;
#[cfg(test)]
mod tests;
pub(super) mod twins;

use crate::HubError;
use crate::error::invalid;
use crate::partition::outcome::Outcome;
use crate::partition::records::Records;

/// The reason why a rule has stopped.
pub(super) enum ApplyError<E> {
    /// The command is refused, and the partition continues.
    Refused(HubError),
    /// The records cannot be read, which stops the partition.
    Storage(E),
}

pub(super) type ApplyResult<R, T = Outcome> = Result<T, ApplyError<<R as Records>::Error>>;

impl<E> From<E> for ApplyError<E> {
    fn from(error: E) -> Self {
        Self::Storage(error)
    }
}

/// Separates a refusal, which the caller handles, from an error of the records.
pub(super) fn catch_refusal<T, E>(
    result: Result<T, ApplyError<E>>,
) -> Result<Result<T, HubError>, E> {
    match result {
        Ok(value) => Ok(Ok(value)),
        Err(ApplyError::Refused(refusal)) => Ok(Err(refusal)),
        Err(ApplyError::Storage(error)) => Err(error),
    }
}

fn refuse<T, E>(why: String) -> Result<T, ApplyError<E>> {
    Err(ApplyError::Refused(invalid(why)))
}
