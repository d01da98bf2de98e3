//! Checks the `Authorization` header of requests (service-protocols.md 1.1 to 1.3).

use std::sync::Arc;
use std::time::Duration;

use http::request::Parts;
use hyper::HeaderMap;
use hyper::header::AUTHORIZATION;
use ironhub_api::requests::device::Authenticate;
use ironhub_domain::HubError;
use ironhub_domain::auth::{
    PeerCertificate, Permissions, PolicySet, Principal, SasToken, authenticate_policy,
};
use ironhub_domain::ids::IdentityId;
use ironhub_domain::time::UnixMs;

use super::HttpContext;
use super::device::reports;
use super::errors::HttpError;
use crate::clock;
use crate::device_log::Cause;
use crate::net::Identity;
use crate::router::Router;
use crate::router::request::{Connected, Credentials};

/// Interval for checking the credentials of a running request again.
pub const REVIEW_EVERY: Duration = Duration::from_secs(1);
/// Time until the first check. A request may delete the key of its own token, and then waits up to 1.6 s for a failed node.
const FIRST_REVIEW_AFTER: Duration = Duration::from_millis(1900);

/// Checks that the request may access `path` with `permission`: its token must be signed with the key of a shared
/// access policy, be valid for the hub, and have a scope that includes the path. Tokens of devices are refused.
pub async fn authorize(
    headers: &HeaderMap,
    context: &HttpContext,
    permission: Permissions,
    path: &str,
) -> Result<Principal, HubError> {
    let router = &context.router;
    let principal = principal(headers, router.hub_host(), &router.policies(), clock::now())?;
    router.check_with_ids(|ids| principal.check(permission, path, ids)).await?;
    context.login.complete(Identity::Policy(&principal.policy))?;
    Ok(principal)
}

/// Authenticates the sender of a request as `identity`.
pub(super) async fn authenticate_identity(
    identity: &IdentityId,
    head: &Parts,
    context: &HttpContext,
) -> Result<Connected, HttpError> {
    authenticate(identity, true, head, context).await
}

/// Like [`authenticate_identity`], for operations that services also use. A refused token of a policy is then the problem
/// of a service, and does not belong in the log of the device.
pub(super) async fn authenticate_possible_device(
    identity: &IdentityId,
    head: &Parts,
    context: &HttpContext,
) -> Result<Connected, HttpError> {
    authenticate(identity, !names_policy(head), head, context).await
}

/// Whether the request has a token with the name of a policy. The token may be invalid.
pub(super) fn names_policy(head: &Parts) -> bool {
    let token = head.headers.get(AUTHORIZATION).and_then(|value| value.to_str().ok());
    let token = token.and_then(|token| SasToken::parse(token).ok());
    token.is_some_and(|token| token.key_name().is_some_and(|name| !name.is_empty()))
}

async fn authenticate(
    identity: &IdentityId,
    is_recorded: bool,
    head: &Parts,
    context: &HttpContext,
) -> Result<Connected, HttpError> {
    let mut credentials = read_credentials(head).map_err(|(cause, why)| {
        if is_recorded {
            reports::record_login(identity, cause, why, head, context);
        }
        HubError::Unauthorized(why.into())
    })?;
    credentials.client = credentials.client.filter(|_| is_recorded);
    // Clients without valid credentials must not learn whether a device exists, but SDKs distinguish an unknown device
    // from an invalid token (device-protocols.md 4.5).
    let authenticate = Authenticate { identity: identity.clone(), credentials };
    let connected = context.router.call(authenticate).await?;
    context.login.complete_in(identity.into(), connected.group).inspect_err(|_| {
        let detail = "the device with its modules, or its enrollment group, has too many";
        reports::record_login(identity, Cause::TooManyConnections, detail, head, context);
    })?;
    Ok(connected)
}

pub(super) fn read_credentials(head: &Parts) -> Result<Credentials, (Cause, &'static str)> {
    let mut values = head.headers.get_all(AUTHORIZATION).iter();
    let token = values.next().map(|value| value.to_str()).transpose();
    if values.next().is_some() {
        return Err((Cause::TokenMalformed, "duplicate Authorization header"));
    }
    let token =
        token.map_err(|_| (Cause::TokenMalformed, "the Authorization header must be ASCII"))?;
    let certificate = head.extensions.get::<Arc<PeerCertificate>>().cloned();
    if token.is_none() && certificate.is_none() {
        let why =
            "the request has no Authorization header, and the connection no client certificate";
        return Err((Cause::TokenMissing, why));
    }
    Ok(Credentials {
        token: token.map(str::to_owned),
        certificate,
        client: reports::client(head),
        ..Credentials::default()
    })
}

/// Whether the token was signed with the key of a shared access policy.
pub fn is_of_policy(headers: &HeaderMap, router: &Router, now: UnixMs) -> bool {
    principal(headers, router.hub_host(), &router.policies(), now).is_ok()
}

/// Whether the token is valid, and its policy permits more than devices need.
pub(super) fn is_of_service(headers: &HeaderMap, router: &Router, now: UnixMs) -> bool {
    let principal = principal(headers, router.hub_host(), &router.policies(), now);
    principal.is_ok_and(|principal| principal.permissions != Permissions::DEVICE_CONNECT)
}

/// Returns the name of the policy with whose key the token was signed, if it is valid.
pub fn policy(headers: &HeaderMap, router: &Router, now: UnixMs) -> Option<String> {
    let principal = principal(headers, router.hub_host(), &router.policies(), now);
    principal.ok().map(|principal| principal.policy)
}

/// Returns when the policy of the token has lost the key or a permission. `before` are the policies at the time
/// `began`. Requests that take less than [`FIRST_REVIEW_AFTER`] are not affected.
pub async fn wait_for_revocation(
    headers: &HeaderMap,
    router: &Router,
    mut before: Arc<PolicySet>,
    began: UnixMs,
) {
    tokio::time::sleep(FIRST_REVIEW_AFTER).await;
    loop {
        let policies = router.policies();
        if !Arc::ptr_eq(&before, &policies)
            && let Ok(principal) = principal(headers, router.hub_host(), &before, began)
            && !policies.permissions_of(principal.key).contains(principal.permissions)
        {
            return;
        }
        before = policies;
        tokio::time::sleep(REVIEW_EVERY).await;
    }
}

fn principal(
    headers: &HeaderMap,
    hub_host: &str,
    policies: &PolicySet,
    now: UnixMs,
) -> Result<Principal, HubError> {
    let mut values = headers.get_all(AUTHORIZATION).iter();
    let header = values
        .next()
        .ok_or_else(|| HubError::Unauthorized("the Authorization header is missing".into()))?;
    // Azure IoT Explorer sends the same header twice with a message.
    if values.any(|other| other != header) {
        return Err(HubError::Unauthorized("duplicate Authorization header".into()));
    }
    let text = header
        .to_str()
        .map_err(|_| HubError::Unauthorized("the Authorization header must be ASCII".into()))?;
    let token = SasToken::parse(text)?;
    authenticate_policy(&token, hub_host, policies, now)
}
