//! Authentication with SAS tokens.

use crate::HubError;
use crate::auth::key_mark::KeyMark;
use crate::auth::permission::Permissions;
use crate::auth::policy::PolicySet;
use crate::auth::principal::Principal;
use crate::auth::resource::{AnyId, RegisteredIds, Resource};
use crate::auth::sas_token::{SasError, SasToken};
use crate::auth::signature::{KeyUse, find_signing_key};
use crate::auth::symmetric_keys::SymmetricKeys;
use crate::event::{AuthMethod, AuthScope, AuthType};
use crate::ids::{DeviceId, ModuleId};
use crate::time::UnixMs;

impl From<SasError> for HubError {
    fn from(error: SasError) -> Self {
        Self::Unauthorized(error.to_string())
    }
}

/// The result of a valid device token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Authenticated {
    /// The authentication method for system properties of messages.
    pub method: AuthMethod,
    /// The key that signed the token: a key of the device or module, or one of a policy
    /// ([`Policy::mark`](crate::auth::Policy::mark)).
    pub key: KeyMark,
    pub expires: UnixMs,
}

/// Checks whether a token authenticates `device`, or its module `module`.
///
/// `keys` are the keys of the device, or of the module if there is one. The token must be signed with one of them, or
/// with a key of a policy with DeviceConnect (device-protocols.md 1.2 step 4). The C SDK sends an empty `skn`, or the
/// device id, for the device's own key (device-protocols.md 1.3). `hub_host` is the host name of the hub without port.
/// `registered` is only used for tokens of policies: the key of a device is valid only for this device anyway.
#[expect(clippy::too_many_arguments, reason = "the facts that the rule depends on")]
pub fn authenticate_device(
    token: &SasToken,
    hub_host: &str,
    device: &DeviceId,
    module: Option<&ModuleId>,
    keys: &SymmetricKeys,
    policies: &PolicySet,
    registered: &dyn RegisteredIds,
    now: UnixMs,
) -> Result<Authenticated, HubError> {
    check_expiry(token, now)?;
    let mut path = vec!["devices", device.as_str()];
    if let Some(module) = module {
        path.extend(["modules", module.as_str()]);
    }
    let scope = parse_scope(token, hub_host)?;
    // The key of a device is valid only for this device, so the scope may omit the word `devices`: amenzhinsky's Go SDK
    // signs `{host}/{device id}` over HTTPS.
    if !scope.covers(&path, &AnyId)? && !scope.covers(&path[1..], &AnyId)? {
        return Err(scope_error(token));
    }
    if let Some(key) = find_signing_key(token, keys, &[KeyUse::Decoded]) {
        let scope = if module.is_some() { AuthScope::Module } else { AuthScope::Device };
        return Ok(Authenticated {
            method: AuthMethod { scope, kind: AuthType::SymmetricKey },
            key: KeyMark::new(&[key]),
            expires: token.expires(),
        });
    }
    let policy =
        token.key_name().and_then(|name| policies.get(name)).ok_or_else(signature_error)?;
    let key = find_signing_key(token, &policy.keys, key_uses(token)).ok_or_else(signature_error)?;
    if !policy.permissions.contains(Permissions::DEVICE_CONNECT) {
        return Err(HubError::Unauthorized(format!(
            "policy {:?} does not have the permission {}",
            policy.name,
            Permissions::DEVICE_CONNECT
        )));
    }
    if !scope.covers(&path, registered)? {
        return Err(scope_error(token));
    }
    Ok(Authenticated {
        method: AuthMethod { scope: AuthScope::Hub, kind: AuthType::Sas },
        key: policy.mark(key),
        expires: token.expires(),
    })
}

/// Finds the policy that signed a token. [`Principal::check`] checks its permissions. `hub_host` is the host name of
/// the hub without port.
pub fn authenticate_policy(
    token: &SasToken,
    hub_host: &str,
    policies: &PolicySet,
    now: UnixMs,
) -> Result<Principal, HubError> {
    check_expiry(token, now)?;
    let scope = parse_scope(token, hub_host)?;
    let name = token.key_name().ok_or_else(|| {
        HubError::Unauthorized("token without shared access policy (field skn)".into())
    })?;
    // The same error for an unknown policy and a wrong key, so that clients cannot find out which policies exist.
    let policy = policies.get(name).ok_or_else(signature_error)?;
    let key = find_signing_key(token, &policy.keys, key_uses(token)).ok_or_else(signature_error)?;
    Ok(Principal {
        policy: policy.name.clone(),
        key: policy.mark(key),
        scope,
        permissions: policy.permissions,
        expires: token.expires(),
    })
}

/// Parses a token, and checks that it is for this hub and has not expired. Does not check its signature.
pub fn check_token(text: &str, hub_host: &str, now: UnixMs) -> Result<SasToken, HubError> {
    let token = SasToken::parse(text)?;
    check_expiry(&token, now)?;
    parse_scope(&token, hub_host)?;
    Ok(token)
}

fn check_expiry(token: &SasToken, now: UnixMs) -> Result<(), HubError> {
    if token.is_expired(now) {
        return Err(HubError::Unauthorized("token expired".into()));
    }
    Ok(())
}

fn parse_scope(token: &SasToken, hub_host: &str) -> Result<Resource, HubError> {
    let scope = Resource::parse(token.resource_raw());
    if !scope.is_on(hub_host) {
        return Err(HubError::Unauthorized(format!(
            "token scope {:?} is not on host {hub_host:?}",
            token.resource_raw()
        )));
    }
    Ok(scope)
}

/// Both ways to derive the HMAC key are tried. Event Hubs SDKs put a URL scheme into `sr`, so it tells which way is
/// more likely.
fn key_uses(token: &SasToken) -> &'static [KeyUse] {
    if token.resource_raw().starts_with("sb") {
        &[KeyUse::Text, KeyUse::Decoded]
    } else {
        &[KeyUse::Decoded, KeyUse::Text]
    }
}

fn signature_error() -> HubError {
    HubError::Unauthorized("invalid token signature".into())
}

fn scope_error(token: &SasToken) -> HubError {
    let scope = token.resource_raw();
    HubError::Unauthorized(format!("token scope {scope:?} does not cover this device"))
}
