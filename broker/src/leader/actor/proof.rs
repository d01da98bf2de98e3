//! Verifies the credentials of identities, and checks whether the credential of an existing session is still valid
//! (device-protocols.md 1.2, 1.5).

use ironhub_domain::HubError;
use ironhub_domain::auth::{
    CredentialMark, KeyMark, PeerCertificate, Permissions, RegisteredIds, SasToken, SymmetricKeys,
    authenticate_device,
};
use ironhub_domain::device::{
    Authentication, DeviceIdentity, ModuleIdentity, StoredSession, Thumbprints,
};
use ironhub_domain::event::{AuthMethod, AuthScope, AuthType};
use ironhub_domain::ids::IdentityId;
use ironhub_domain::time::UnixMs;

use super::edge_gateway::{GatewayKey, GatewayLogin};
use crate::leader::context::NodeFacts;
use crate::leader::context::PartitionContext;
use crate::partition::records;
use ironhub_api::views::{Connected, Credentials};

/// The credential on which a session depends. The session ends when the credential is removed. Contains no secrets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Proof {
    /// A token of a shared access policy, signed with this key.
    Policy(KeyMark),
    /// A token signed with this key of the identity.
    Key(KeyMark),
    /// The token of a module, signed with this key of its device.
    DeviceKey(KeyMark),
    /// A certificate that was registered by one of these thumbprints.
    Thumbprint { sha1: KeyMark, sha256: KeyMark },
    /// A certificate that was signed by the certificate authority with this thumbprint.
    Authority(KeyMark),
    /// The token of a gateway above the identity. The router checks whether it is still valid.
    Gateway(GatewayKey),
}

impl Proof {
    /// The proof in the form that other modules can store.
    pub(super) fn mark(self) -> CredentialMark {
        let (kind, keys) = match self {
            Self::Policy(key) => (1, [key; 2]),
            Self::Key(key) => (2, [key; 2]),
            Self::DeviceKey(key) => (3, [key; 2]),
            Self::Thumbprint { sha1, sha256 } => (4, [sha1, sha256]),
            Self::Authority(thumbprint) => (5, [thumbprint; 2]),
            Self::Gateway(key) => (6, key.marks()),
        };
        CredentialMark::new(kind, keys)
    }

    /// The proof with this mark. Returns `None` for gateways, because the records of one partition do not show whether
    /// their login is valid.
    pub(super) fn of(mark: CredentialMark) -> Option<Self> {
        let (kind, [key, other]) = mark.parts();
        match kind {
            1 => Some(Self::Policy(key)),
            2 => Some(Self::Key(key)),
            3 => Some(Self::DeviceKey(key)),
            4 => Some(Self::Thumbprint { sha1: key, sha256: other }),
            5 => Some(Self::Authority(key)),
            _ => None,
        }
    }

    /// Whether the policy key or certificate authority of this proof still exists.
    pub(super) fn is_backed_by(self, facts: &NodeFacts) -> bool {
        match self {
            Self::Policy(key) => {
                facts.policies.load().permissions_of(key).contains(Permissions::DEVICE_CONNECT)
            }
            Self::Authority(thumbprint) => facts.authorities.load().iter().any(|authority| {
                authority.verified && KeyMark::new(&[&authority.thumbprint]) == thumbprint
            }),
            Self::Key(_) | Self::DeviceKey(_) | Self::Thumbprint { .. } | Self::Gateway(_) => true,
        }
    }
}

/// Verified credentials.
#[derive(Clone, Copy, Debug)]
pub(super) struct VerifiedLogin {
    pub(super) proof: Proof,
    /// The authentication method, which is added to messages.
    pub(super) auth: AuthMethod,
    /// When the token expires, if there is one.
    pub(super) expires: Option<UnixMs>,
}

impl VerifiedLogin {
    /// A login through a gateway. It is valid regardless of the credentials that are registered for the identity.
    pub(super) fn through_gateway(login: &GatewayLogin, identity: &IdentityId) -> Self {
        let auth = AuthMethod { scope: scope(identity), kind: AuthType::SymmetricKey };
        Self { proof: Proof::Gateway(login.key), auth, expires: login.expires }
    }

    /// The result of the login for the frontend.
    pub(super) fn connected(&self, resumed: Option<StoredSession>) -> Connected {
        let credential = self.proof.mark();
        Connected {
            auth: self.auth,
            credential,
            token_expires: self.expires,
            resumed,
            gateway: None,
        }
    }

    /// Changes the login of a module to one with a key of its device.
    fn of_device(self) -> Self {
        match self.proof {
            Proof::Key(key) => {
                let auth = AuthMethod { scope: AuthScope::Device, ..self.auth };
                Self { proof: Proof::DeviceKey(key), auth, ..self }
            }
            _ => self,
        }
    }
}

/// The credentials that are registered for an identity.
pub(super) struct RegisteredCredentials<'a> {
    pub(super) authentication: &'a Authentication,
    /// For a module: the credentials of its device.
    pub(super) device: Option<&'a Authentication>,
}

impl<'a> RegisteredCredentials<'a> {
    pub(super) fn device(device: &'a DeviceIdentity) -> Self {
        Self { authentication: &device.authentication, device: None }
    }

    pub(super) fn module(module: &'a ModuleIdentity, device: &'a DeviceIdentity) -> Self {
        Self { authentication: &module.authentication, device: Some(&device.authentication) }
    }
}

/// Verifies that the credentials belong to this identity. `ids` contains all registered ids.
///
/// Identities that are registered for certificates need a certificate, and all others a token. If the client presents
/// both, the registration decides which one counts.
pub(super) fn verify_credentials(
    facts: &NodeFacts,
    identity: &IdentityId,
    registered: &RegisteredCredentials<'_>,
    credentials: &Credentials,
    ids: &dyn RegisteredIds,
    now: UnixMs,
) -> Result<VerifiedLogin, HubError> {
    let by_token = |keys: &SymmetricKeys| by_token(facts, identity, keys, credentials, ids, now);
    // The keys of a device are also valid for its modules, because the device is allowed to replace their keys.
    let by_own_or_device_token = |keys: &SymmetricKeys| {
        by_token(keys).or_else(|refused| match registered.device {
            Some(Authentication::Sas(keys)) => {
                by_token(keys).map(VerifiedLogin::of_device).map_err(|_| refused)
            }
            _ => Err(refused),
        })
    };
    match registered.authentication {
        Authentication::Sas(keys) => by_own_or_device_token(keys),
        Authentication::None => by_own_or_device_token(&SymmetricKeys::default()),
        Authentication::SelfSigned(thumbprints) => {
            let certificate = certificate(credentials)?;
            if !registers(thumbprints, certificate) {
                return unauthorized(format!(
                    "the thumbprints of the certificate, {} and {}, are not registered for {identity}",
                    certificate.sha1, certificate.sha256
                ));
            }
            let [sha1, sha256] =
                [&certificate.sha1, &certificate.sha256].map(|text| thumbprint_mark(text));
            Ok(by_certificate(identity, Proof::Thumbprint { sha1, sha256 }))
        }
        Authentication::CertificateAuthority => {
            let certificate = certificate(credentials)?;
            // The certificate of a module contains the device id and the module id. [choice: the certificate of a
            // device is not valid for its modules, because they have identities of their own]
            if certificate.common_name.as_deref() != Some(&*identity.to_string()) {
                return unauthorized(format!(
                    "the common name of the certificate is {:?}, expected {identity}",
                    certificate.common_name.as_deref().unwrap_or_default()
                ));
            }
            match (facts.verify_chain)(&facts.authorities.load(), certificate, now) {
                Ok(authority) => {
                    Ok(by_certificate(identity, Proof::Authority(KeyMark::new(&[&authority]))))
                }
                Err(why) => unauthorized(why),
            }
        }
    }
}

/// Whether a session with this proof may continue after the registration was changed.
pub(super) fn is_still_valid(proof: Proof, registered: &RegisteredCredentials<'_>) -> bool {
    match (proof, registered.authentication) {
        (Proof::Policy(_), Authentication::Sas(_) | Authentication::None)
        | (Proof::Authority(_), Authentication::CertificateAuthority)
        | (Proof::Gateway(_), _) => true,
        (Proof::Key(key), Authentication::Sas(keys)) => keys.has(key),
        (Proof::DeviceKey(key), Authentication::Sas(_) | Authentication::None) => {
            matches!(registered.device, Some(Authentication::Sas(keys)) if keys.has(key))
        }
        (Proof::Thumbprint { sha1, sha256 }, Authentication::SelfSigned(thumbprints)) => {
            let registered = [&thumbprints.primary, &thumbprints.secondary].into_iter().flatten();
            registered
                .map(|thumbprint| thumbprint_mark(thumbprint))
                .any(|thumbprint| thumbprint == sha1 || thumbprint == sha256)
        }
        (
            Proof::Policy(_)
            | Proof::Key(_)
            | Proof::DeviceKey(_)
            | Proof::Thumbprint { .. }
            | Proof::Authority(_),
            _,
        ) => false,
    }
}

/// Whether the credential with this mark is still valid for the identity, according to the records that this node has
/// applied. Does not need the actor, so it is cheap enough for frequent checks.
pub(crate) fn is_valid(
    context: &PartitionContext,
    identity: &IdentityId,
    mark: CredentialMark,
) -> Result<bool, HubError> {
    let device = context.load_identity(&identity.device)?.filter(DeviceIdentity::is_enabled);
    let (Some(device), Some(proof)) = (device, Proof::of(mark)) else { return Ok(false) };
    let is_registered = match &identity.module {
        None => is_still_valid(proof, &RegisteredCredentials::device(&device)),
        Some(id) => {
            context.read(|store, group| records::module(store, group, &device.id, id))?.is_some_and(
                |module| is_still_valid(proof, &RegisteredCredentials::module(&module, &device)),
            )
        }
    };
    Ok(is_registered && proof.is_backed_by(context.facts()))
}

fn by_token(
    facts: &NodeFacts,
    identity: &IdentityId,
    keys: &SymmetricKeys,
    credentials: &Credentials,
    ids: &dyn RegisteredIds,
    now: UnixMs,
) -> Result<VerifiedLogin, HubError> {
    let Some(token) = &credentials.token else {
        return unauthorized(format!("{identity} requires a SAS token, none was sent"));
    };
    let token = SasToken::parse(token)?;
    let (policies, IdentityId { device, module }) = (facts.policies.load(), identity);
    let host = &facts.hub_host;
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

fn registers(thumbprints: &Thumbprints, certificate: &PeerCertificate) -> bool {
    let registered = [&thumbprints.primary, &thumbprints.secondary].into_iter().flatten();
    registered.into_iter().any(|thumbprint| {
        [&certificate.sha1, &certificate.sha256]
            .into_iter()
            .any(|shown| thumbprint.eq_ignore_ascii_case(shown))
    })
}

fn by_certificate(identity: &IdentityId, proof: Proof) -> VerifiedLogin {
    let auth = AuthMethod { scope: scope(identity), kind: AuthType::X509 };
    VerifiedLogin { proof, auth, expires: None }
}

fn scope(identity: &IdentityId) -> AuthScope {
    if identity.module.is_some() { AuthScope::Module } else { AuthScope::Device }
}

fn unauthorized<T>(why: String) -> Result<T, HubError> {
    Err(HubError::Unauthorized(why))
}

fn thumbprint_mark(thumbprint: &str) -> KeyMark {
    KeyMark::new(&[&thumbprint.to_ascii_uppercase()])
}
