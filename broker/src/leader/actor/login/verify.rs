//! Verifies tokens and certificates.

use ironhub_api::views::{Connected, Credentials};
use ironhub_domain::HubError;
use ironhub_domain::auth::{
    KeyMark, PeerCertificate, SasToken, SymmetricKeys, authenticate_device,
};
use ironhub_domain::device::{Authentication, GroupTag, StoredSession, Thumbprints};
use ironhub_domain::event::{AuthMethod, AuthScope, AuthType};
use ironhub_domain::ids::IdentityId;
use ironhub_domain::time::UnixMs;

use super::proof::{GatewayKey, Proof, RegisteredCredentials, thumbprint_mark};
use crate::leader::context::NodeFacts;

/// The login of a gateway for an identity below it. `leader/edge` has checked that the gateway may connect the identity.
#[derive(Clone, Copy, Debug)]
pub(crate) struct GatewayLogin {
    pub(crate) key: GatewayKey,
    /// When the token of the gateway expires.
    pub(crate) expires: Option<UnixMs>,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct VerifiedLogin {
    pub(crate) proof: Proof,
    /// The authentication method, which is added to messages.
    pub(crate) auth: AuthMethod,
    /// When the token expires, if there is one.
    pub(crate) expires: Option<UnixMs>,
}

impl VerifiedLogin {
    /// A login through a gateway. It is valid regardless of the credentials that are registered for the identity.
    pub(crate) fn through_gateway(login: &GatewayLogin, identity: &IdentityId) -> Self {
        let auth = AuthMethod { scope: scope(identity), kind: AuthType::SymmetricKey };
        Self { proof: Proof::Gateway(login.key), auth, expires: login.expires }
    }

    fn with_certificate(identity: &IdentityId, proof: Proof) -> Self {
        let auth = AuthMethod { scope: scope(identity), kind: AuthType::X509 };
        Self { proof, auth, expires: None }
    }

    /// The result of the login for the frontend.
    pub(crate) fn to_connected(
        self,
        resumed: Option<StoredSession>,
        group: Option<GroupTag>,
    ) -> Connected {
        let credential = self.proof.mark();
        Connected {
            auth: self.auth,
            credential,
            token_expires: self.expires,
            resumed,
            gateway: None,
            group,
        }
    }

    /// Changes the login of a module to one with a key of its device.
    fn with_device_key(self) -> Self {
        match self.proof {
            Proof::Key(key) => {
                let auth = AuthMethod { scope: AuthScope::Device, ..self.auth };
                Self { proof: Proof::DeviceKey(key), auth, ..self }
            }
            _ => self,
        }
    }
}

/// Verifies that the credentials belong to this identity.
///
/// Identities that are registered for certificates need a certificate, and all others a token. If the client presents
/// both, the registration decides which one counts.
pub(crate) fn verify_credentials(
    facts: &NodeFacts,
    identity: &IdentityId,
    registered: &RegisteredCredentials<'_>,
    credentials: &Credentials,
    now: UnixMs,
) -> Result<VerifiedLogin, HubError> {
    let keys = match registered.authentication {
        Authentication::Sas(keys) => keys,
        Authentication::None => &SymmetricKeys::default(),
        Authentication::SelfSigned(thumbprints) => {
            let certificate = certificate(credentials)?;
            let login = verify_thumbprint(identity, thumbprints, certificate)?;
            // Other certificates with a registered thumbprint never expire, as in Azure IoT Hub.
            let expiry = facts.provisioning.find_expiry(certificate);
            return match expiry.filter(|expiry| *expiry < now) {
                Some(expiry) => Err(HubError::Unauthorized(format!(
                    "the client certificate expired at {}",
                    expiry.iso8601()
                ))),
                None => Ok(login),
            };
        }
        Authentication::CertificateAuthority => {
            return verify_authority(facts, identity, certificate(credentials)?, now);
        }
    };
    verify_token(facts, identity, keys, credentials, now).or_else(|refusal| {
        // The keys of a device are also valid for its modules, because the device is allowed to replace their keys.
        let Some(Authentication::Sas(keys)) = registered.device else { return Err(refusal) };
        let login = verify_token(facts, identity, keys, credentials, now);
        let login = login.map(VerifiedLogin::with_device_key);
        login.map_err(|error| if error.class().is_temporary() { error } else { refusal })
    })
}

fn verify_thumbprint(
    identity: &IdentityId,
    thumbprints: &Thumbprints,
    certificate: &PeerCertificate,
) -> Result<VerifiedLogin, HubError> {
    let PeerCertificate { sha1, sha256, .. } = certificate;
    let mut registered = [&thumbprints.primary, &thumbprints.secondary].into_iter().flatten();
    if !registered.any(|thumbprint| {
        thumbprint.eq_ignore_ascii_case(sha1) || thumbprint.eq_ignore_ascii_case(sha256)
    }) {
        return Err(HubError::Unauthorized(format!(
            "the thumbprints of the certificate, {sha1} and {sha256}, are not registered for {identity}"
        )));
    }
    let proof = Proof::Thumbprint { sha1: thumbprint_mark(sha1), sha256: thumbprint_mark(sha256) };
    Ok(VerifiedLogin::with_certificate(identity, proof))
}

fn verify_authority(
    facts: &NodeFacts,
    identity: &IdentityId,
    certificate: &PeerCertificate,
    now: UnixMs,
) -> Result<VerifiedLogin, HubError> {
    // The certificate of a module contains the device id and the module id. [choice: the certificate of a device is not
    // valid for its modules, because they have identities of their own]
    if certificate.common_name.as_deref() != Some(&*identity.to_string()) {
        return Err(HubError::Unauthorized(format!(
            "the common name of the certificate is {:?}, expected {identity}",
            certificate.common_name.as_deref().unwrap_or_default()
        )));
    }
    let authority = (facts.verify_chain)(&facts.authorities.load(), certificate, now)
        .map_err(HubError::Unauthorized)?;
    Ok(VerifiedLogin::with_certificate(identity, Proof::Authority(KeyMark::new(&[&authority]))))
}

fn verify_token(
    facts: &NodeFacts,
    identity: &IdentityId,
    keys: &SymmetricKeys,
    credentials: &Credentials,
    now: UnixMs,
) -> Result<VerifiedLogin, HubError> {
    let Some(token) = &credentials.token else {
        let why = format!("{identity} requires a SAS token, none was sent");
        return Err(HubError::Unauthorized(why));
    };
    let token = SasToken::parse(token)?;
    let policies = facts.policies.load();
    let IdentityId { device, module } = identity;
    let host = &facts.hub_host;
    let ids = &credentials.similar_ids;
    let login =
        authenticate_device(&token, host, device, module.as_ref(), keys, &policies, ids, now)?;
    let proof = match login.method.kind {
        AuthType::SymmetricKey => Proof::Key(login.key),
        _ => Proof::Policy(login.key),
    };
    Ok(VerifiedLogin { proof, auth: login.method, expires: Some(login.expires) })
}

fn certificate(credentials: &Credentials) -> Result<&PeerCertificate, HubError> {
    credentials.certificate.as_deref().ok_or_else(|| {
        let why = "the identity requires a client certificate, none was sent";
        HubError::Unauthorized(why.into())
    })
}

fn scope(identity: &IdentityId) -> AuthScope {
    if identity.module.is_some() { AuthScope::Module } else { AuthScope::Device }
}
