//! Finds out why credentials were refused. Clients do not learn this: they all receive `Unauthorized`.

use super::Cause;
use crate::auth::{
    AnyId, PeerCertificate, Permissions, PolicySet, Resource, SasToken, authenticate_policy,
};
use crate::device::Authentication;
use crate::edge::{edge_hub_signers, is_edge_hub};
use crate::ids::IdentityId;
use crate::time::UnixMs;

/// Returns the cause for credentials that the hub has refused for a registered identity.
pub fn diagnose_login(
    identity: &IdentityId,
    registered: &Authentication,
    token: Option<&str>,
    certificate: Option<&PeerCertificate>,
    hub_host: &str,
    policies: &PolicySet,
    now: UnixMs,
) -> Cause {
    let token = token.map(SasToken::parse);
    if let Some(Ok(token)) = &token
        && !edge_hub_signers(token).is_empty()
        && !is_edge_hub(identity.module.as_ref())
    {
        return Cause::GatewayNotPermitted;
    }
    match (registered, certificate) {
        (Authentication::Sas(_) | Authentication::None, _) => match token {
            None => Cause::TokenMissing,
            Some(Err(_)) => Cause::TokenMalformed,
            Some(Ok(token)) => diagnose_token(identity, &token, hub_host, policies, now),
        },
        (Authentication::SelfSigned(_) | Authentication::CertificateAuthority, None) => {
            Cause::CertificateMissing
        }
        (Authentication::SelfSigned(_), Some(_)) => Cause::WrongThumbprint,
        (Authentication::CertificateAuthority, Some(certificate)) => {
            if certificate.common_name == Some(identity.to_string()) {
                Cause::CertificateNotTrusted
            } else {
                Cause::WrongCommonName
            }
        }
    }
}

fn diagnose_token(
    identity: &IdentityId,
    token: &SasToken,
    hub_host: &str,
    policies: &PolicySet,
    now: UnixMs,
) -> Cause {
    if token.is_expired(now) {
        return Cause::TokenExpired;
    }
    let scope = Resource::parse(token.resource_raw());
    if !scope.is_on(hub_host) {
        return Cause::WrongHostName;
    }
    let path = identity.path();
    let path: Vec<&str> = path.split('/').collect();
    if ![&path[..], &path[1..]].iter().any(|path| scope.covers(path, &AnyId) == Ok(true)) {
        return Cause::WrongTokenResource;
    }
    match authenticate_policy(token, hub_host, policies, now) {
        Ok(policy) if policy.permissions.contains(Permissions::DEVICE_CONNECT) => {
            Cause::WrongTokenResource
        }
        Ok(_) => Cause::PermissionMissing,
        Err(_) => Cause::WrongKey,
    }
}
