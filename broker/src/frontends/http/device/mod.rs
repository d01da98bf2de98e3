//! The HTTPS endpoints for devices (device-protocols.md 4, 5): telemetry, cloud-to-device messages and file uploads.
//!
//! Each request is authenticated, with a token or with the client certificate of the connection.

pub mod files;
pub mod messages;
mod properties;
pub(super) mod reports;
pub mod telemetry;
#[cfg(test)]
mod tests;

use http::request::Parts;
use ironhub_domain::HubError;
use ironhub_domain::ids::IdentityId;

pub(crate) use properties::APP;

use super::HttpContext;
use super::authorize::{REVIEW_EVERY, authenticate_identity};
use super::errors::HttpError;
use super::operation::{Access, Matched};

/// The identity that must authenticate a request, or `None` if it is a request of a service. `is_of_policy` returns
/// whether the token belongs to a shared access policy.
pub fn sender(matched: &Matched, is_of_policy: impl Fn() -> bool) -> Option<IdentityId> {
    let identity = matched.identity().ok();
    match matched.operation.access {
        Access::Identity | Access::EdgeHub => identity,
        Access::PolicyOrDevice(..) if !is_of_policy() => {
            identity.map(|identity| identity.device.into())
        }
        Access::PolicyOrDevice(..) | Access::Policy(..) | Access::Public | Access::Enrolled => None,
    }
}

/// Returns when the credentials of a request are no longer valid for `identity`. It aborts slow requests of devices
/// that were disabled or whose key was deleted.
pub async fn wait_for_revocation(identity: &IdentityId, head: &Parts, context: &HttpContext) {
    loop {
        tokio::time::sleep(REVIEW_EVERY).await;
        let login = authenticate_identity(identity, head, context).await;
        if let Err(HttpError::Hub(HubError::Unauthorized(_) | HubError::DeviceDisabled(_))) = login
        {
            return;
        }
    }
}
