//! The HTTPS endpoints for devices (device-protocols.md 4, 5): telemetry, cloud-to-device messages and file uploads.
//!
//! Each request is authenticated, with a token or with the client certificate of the connection.

pub mod files;
pub mod messages;
mod properties;
pub mod telemetry;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use http::request::Parts;
use hyper::header::AUTHORIZATION;
use ironhub_api::requests::device::Authenticate;
use ironhub_domain::HubError;
use ironhub_domain::auth::PeerCertificate;
use ironhub_domain::ids::IdentityId;

pub(crate) use properties::APP;

use super::HttpContext;
use super::authorize::REVIEW_EVERY;
use super::errors::HttpError;
use super::operation::Access;
use super::route::Matched;
use crate::router::request::{Connected, Credentials};

/// The identity that must authenticate a request, or `None` if it is a request of a service. `is_of_policy` returns
/// whether the token belongs to a shared access policy.
pub fn sender(matched: &Matched, is_of_policy: impl Fn() -> bool) -> Option<IdentityId> {
    let identity = matched.identity().ok();
    match matched.operation.access {
        Access::Identity | Access::EdgeHub => identity,
        Access::PolicyOrDevice(..) if !is_of_policy() => identity.map(|it| it.device.into()),
        Access::PolicyOrDevice(..) | Access::Policy(..) | Access::Public => None,
    }
}

/// Returns when the credentials of a request are no longer valid for `identity`. It aborts slow requests of devices
/// that were disabled or whose key was deleted.
pub async fn wait_for_revocation(identity: &IdentityId, head: &Parts, context: &HttpContext) {
    loop {
        tokio::time::sleep(REVIEW_EVERY).await;
        let proved = authenticate(identity, head, context).await;
        if let Err(HttpError::Hub(HubError::Unauthorized(_) | HubError::DeviceDisabled(_))) = proved
        {
            return;
        }
    }
}

/// Authenticates the sender of a request as `identity`.
pub(crate) async fn authenticate(
    identity: &IdentityId,
    head: &Parts,
    context: &HttpContext,
) -> Result<Connected, HttpError> {
    let mut values = head.headers.get_all(AUTHORIZATION).iter();
    let token = match (values.next(), values.next()) {
        (Some(value), None) => Some(value.to_str().map_err(|_| {
            HubError::Unauthorized("the Authorization header must be ASCII".into())
        })?),
        (None, _) => None,
        (Some(_), Some(_)) => {
            let why = "duplicate Authorization header".into();
            return Err(HubError::Unauthorized(why).into());
        }
    };
    let certificate = head.extensions.get::<Arc<PeerCertificate>>().cloned();
    if token.is_none() && certificate.is_none() {
        let why =
            "the request has no Authorization header, and the connection no client certificate";
        return Err(HubError::Unauthorized(why.into()).into());
    }
    let credentials = Credentials { token: token.map(str::to_owned), certificate };
    // Clients without valid credentials must not learn whether a device exists, but SDKs distinguish an unknown device
    // from an invalid token (device-protocols.md 4.5).
    let authenticate = Authenticate { identity: identity.clone(), credentials };
    let connected = context.router.call(authenticate).await?;
    context.login.complete(identity.into())?;
    Ok(connected)
}
