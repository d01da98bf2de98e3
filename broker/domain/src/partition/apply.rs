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
use crate::partition::outcome::Outcome;

fn refuse(why: String) -> Outcome {
    Outcome::Refused(HubError::InvalidArgument(why))
}
