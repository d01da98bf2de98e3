//! Reads tokens that clients send to `$cbs` or with SASL PLAIN (device-protocols.md 3.2, 3.3; service-protocols.md 1.3,
//! 3.3).
//!
//! Tokens of shared access policies are verified here. Tokens of devices and modules are verified by the device actor,
//! which knows their keys. The device actor also checks tokens of policies that are sent for a device, because only it
//! knows whether the device exists and is enabled. [`super::token_validator`] calls it.

use ironhub_domain::HubError;
use ironhub_domain::auth::{Permissions, Principal, SasToken, authenticate_policy, is_same_host};
use ironhub_domain::ids::{DeviceId, IdentityId, ModuleId};
use ironhub_domain::time::UnixMs;
use ironhub_wire::amqp::Value;

use super::AmqpContext;
use super::device::address::{ResourceTarget, identities_of};
use super::requests::{Request, Response};
use crate::frontends::policy_key::login_with_key;

/// Audience of tokens that are part of a `$management` request.
const MANAGEMENT: &str = "$management";

/// A token that a client sent.
#[derive(Clone, Debug)]
pub(super) struct PresentedToken {
    /// The audience of the put-token request; empty with SASL PLAIN.
    pub(super) audience: String,
    /// The unchanged text of the token.
    pub(super) token: String,
    /// The policy or device that it belongs to.
    pub(super) bearer: ClaimedBearer,
}

/// The policy or device that a token claims to belong to.
#[derive(Clone, Debug)]
pub(super) enum ClaimedBearer {
    /// A shared access policy. The signature is verified.
    Policy(Principal),
    /// One of these identities, or a policy that acts for one of them. The device actor must verify this.
    Identities(Vec<IdentityId>, Option<Principal>),
}

/// Reads a put-token request. `Err` is the response to an invalid request.
pub(super) fn put_token(
    request: &Request,
    context: &AmqpContext,
    now: UnixMs,
) -> Result<PresentedToken, Response> {
    if request.text("operation") != Some("put-token") {
        return Err(Response::bad_request("operation must be put-token"));
    }
    let audience =
        request.text("name").ok_or_else(|| Response::bad_request("name is missing"))?.to_owned();
    let token = match request.message.body().value() {
        Ok(Value::String(text)) => text.as_str().to_owned(),
        Ok(_) | Err(_) => return Err(Response::bad_request("body must be a string")),
    };
    // The text decides whether this is a SAS token. Clients have many names for its `type`, even `jwt`.
    let (parsed, principal) = verify(&token, context, now).map_err(refuse_token)?;
    let host = context.options.router.hub_host();
    let target = identities_of(&audience, host);
    // If the audience is not a device, the resource of the token can be one.
    let target = match (target, &principal) {
        (ResourceTarget::NoIdentity, Err(_)) => identities_of(parsed.resource_raw(), host),
        (target, _) => target,
    };
    let bearer = match (target, principal) {
        (ResourceTarget::OtherHub, _) => {
            return Err(Response::error(404, None, "the audience must name this hub"));
        }
        (ResourceTarget::Identities(identities), Ok(principal))
            if principal.permissions.contains(Permissions::DEVICE_CONNECT) =>
        {
            ClaimedBearer::Identities(identities, Some(principal))
        }
        (ResourceTarget::Identities(_) | ResourceTarget::NoIdentity, Ok(principal)) => {
            ClaimedBearer::Policy(principal)
        }
        (ResourceTarget::Identities(mut identities), Err(_)) => {
            // Java sends the token of a module for its device. The resource of the token decides (device-protocols.md
            // 3.3).
            if let ResourceTarget::Identities(own) = identities_of(parsed.resource_raw(), host) {
                let modules: Vec<_> = own
                    .into_iter()
                    .filter(|id| id.module.is_some() && !identities.contains(id))
                    .filter(|id| identities.iter().any(|other| other.device == id.device))
                    .collect();
                identities.extend(modules);
            }
            ClaimedBearer::Identities(identities, None)
        }
        (ResourceTarget::NoIdentity, Err(error)) => return Err(refuse_token(error)),
    };
    Ok(PresentedToken { audience, token, bearer })
}

/// Reads the user name `{policy}@sas.root.{hub}`, `{device}@sas.{hub}` or `{device}/{module}@sas.{hub}` and its token.
/// Also accepts the name and key of a policy, as generic AMQP clients log in to event hubs.
pub(super) fn plain(
    user: &str,
    token: &str,
    context: &AmqpContext,
    now: UnixMs,
) -> Result<PresentedToken, HubError> {
    let (token, bearer) = if !user.contains('@') {
        let (token, principal) = login_with_key(user, token, &context.options.router, now)?;
        (token, ClaimedBearer::Policy(principal))
    } else if let Some((policy, _hub)) = user.split_once("@sas.root.") {
        let principal = verify(token, context, now)?.1?;
        if principal.policy != policy {
            return Err(HubError::Unauthorized(
                "the token was signed with the key of another policy".to_owned(),
            ));
        }
        (token.to_owned(), ClaimedBearer::Policy(principal))
    } else {
        (token.to_owned(), ClaimedBearer::Identities(vec![identity_of_user(user, context)?], None))
    };
    Ok(PresentedToken { audience: String::new(), token, bearer })
}

fn identity_of_user(user: &str, context: &AmqpContext) -> Result<IdentityId, HubError> {
    let (name, hub) = user.rsplit_once("@sas.").ok_or_else(|| {
        let text = "must have the form POLICY@sas.root.HUB or DEVICE@sas.HUB";
        HubError::Unauthorized(format!("user name {user:?} {text}"))
    })?;
    let host = context.options.router.hub_host();
    // Clients use the host of their connection string, or its first label. With localhost, it may also be the IP
    // address.
    let is_ours =
        ["127.0.0.1", host].into_iter().filter(|name| is_same_host(name, host)).any(|name| {
            let label = name.split('.').next().unwrap_or(name);
            hub.eq_ignore_ascii_case(name) || hub.eq_ignore_ascii_case(label)
        });
    if !is_ours {
        return Err(HubError::Unauthorized(format!("user name {user:?} names another hub")));
    }
    Ok(match name.split_once('/') {
        None => IdentityId::device(DeviceId::new(name)?),
        Some((device, module)) => {
            IdentityId::module(DeviceId::new(device)?, ModuleId::new(module)?)
        }
    })
}

/// Reads the token of a policy in a `$management` request (service-protocols.md 4.3).
pub(super) fn token_in_request(
    token: &str,
    context: &AmqpContext,
    now: UnixMs,
) -> Result<(PresentedToken, Principal), HubError> {
    let principal = verify(token, context, now)?.1?;
    let bearer = ClaimedBearer::Policy(principal.clone());
    Ok((
        PresentedToken { audience: MANAGEMENT.to_owned(), token: token.to_owned(), bearer },
        principal,
    ))
}

type Verified = (SasToken, Result<Principal, HubError>);

/// Parses the token. The second value is the policy whose key signed it.
fn verify(token: &str, context: &AmqpContext, now: UnixMs) -> Result<Verified, HubError> {
    let router = &context.options.router;
    let token = SasToken::parse(token)?;
    let principal = authenticate_policy(&token, router.hub_host(), &router.policies(), now);
    Ok((token, principal))
}

fn refuse_token(error: HubError) -> Response {
    Response::error(401, None, &error.to_string())
}
