//! Fingerprints of the credential with which a session logged in.

use ironhub_domain::HubError;
use ironhub_domain::auth::{CredentialMark, KeyMark, Permissions, SymmetricKeys};
use ironhub_domain::device::{Authentication, DeviceIdentity, ModuleIdentity};
use ironhub_domain::ids::{DeviceId, IdentityId};

use crate::leader::context::{NodeFacts, PartitionContext};

/// The credential on which a session depends. The session ends when the credential is removed. Contains no secrets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Proof {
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
    /// The token of a gateway above the identity. `leader/edge` checks whether it is still valid.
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
    fn from_mark(mark: CredentialMark) -> Option<Self> {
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

    /// The proof of a resumed session. `adapter` is the credential of the adapter that opened it, if one did.
    pub(crate) fn restore(mark: CredentialMark, adapter: Option<CredentialMark>) -> Option<Self> {
        let (6, [gateway, key]) = mark.parts() else { return Self::from_mark(mark) };
        let credential = adapter.map_or(GatewayCredential::EdgeHub(key), GatewayCredential::Device);
        Some(Self::Gateway(GatewayKey { gateway, credential }))
    }

    /// Whether the policy key or certificate authority of this proof still exists.
    pub(crate) fn is_backed_by(self, facts: &NodeFacts) -> bool {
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

    /// Whether a session with this proof may continue after the registration was changed.
    pub(crate) fn is_still_valid(self, registered: &RegisteredCredentials<'_>) -> bool {
        match (self, registered.authentication) {
            (Self::Policy(_), Authentication::Sas(_) | Authentication::None)
            | (Self::Authority(_), Authentication::CertificateAuthority)
            | (Self::Gateway(_), _) => true,
            (Self::Key(key), Authentication::Sas(keys)) => keys.has(key),
            (Self::DeviceKey(key), Authentication::Sas(_) | Authentication::None) => {
                matches!(registered.device, Some(Authentication::Sas(keys)) if keys.has(key))
            }
            (Self::Thumbprint { sha1, sha256 }, Authentication::SelfSigned(thumbprints)) => {
                let registered =
                    [&thumbprints.primary, &thumbprints.secondary].into_iter().flatten();
                registered
                    .map(|thumbprint| thumbprint_mark(thumbprint))
                    .any(|thumbprint| thumbprint == sha1 || thumbprint == sha256)
            }
            (
                Self::Policy(_)
                | Self::Key(_)
                | Self::DeviceKey(_)
                | Self::Thumbprint { .. }
                | Self::Authority(_),
                _,
            ) => false,
        }
    }
}

/// The credentials that are registered for an identity.
pub(crate) struct RegisteredCredentials<'a> {
    pub(super) authentication: &'a Authentication,
    /// For a module: the credentials of its device.
    pub(super) device: Option<&'a Authentication>,
}

impl<'a> RegisteredCredentials<'a> {
    pub(crate) fn device(device: &'a DeviceIdentity) -> Self {
        Self { authentication: &device.authentication, device: None }
    }

    pub(crate) fn module(module: &'a ModuleIdentity, device: &'a DeviceIdentity) -> Self {
        Self { authentication: &module.authentication, device: Some(&device.authentication) }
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
    let (Some(device), Some(proof)) = (device, Proof::from_mark(mark)) else { return Ok(false) };
    let is_registered = match &identity.module {
        None => proof.is_still_valid(&RegisteredCredentials::device(&device)),
        Some(id) => context.load_module(&device.id, id)?.is_some_and(|module| {
            proof.is_still_valid(&RegisteredCredentials::module(&module, &device))
        }),
    };
    Ok(is_registered && proof.is_backed_by(context.facts()))
}

/// Fingerprints of the gateway and of the credential with which it opened a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct GatewayKey {
    gateway: KeyMark,
    credential: GatewayCredential,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum GatewayCredential {
    /// A key of the `$edgeHub`.
    EdgeHub(KeyMark),
    /// The credential of the edge device itself, which an adapter of the gateway API uses.
    Device(CredentialMark),
}

impl GatewayKey {
    /// The key with which the `$edgeHub` of `gateway` logged in. Returns `None` unless it is the module's own key.
    pub(crate) fn new(gateway: &DeviceId, credential: CredentialMark) -> Option<Self> {
        match Proof::from_mark(credential) {
            Some(Proof::Key(key)) => Some(Self {
                gateway: gateway_mark(gateway),
                credential: GatewayCredential::EdgeHub(key),
            }),
            _ => None,
        }
    }

    /// The credential with which an adapter logged in as the edge device `gateway`. Returns `None` unless it belongs to
    /// this device: the token of a policy does not prove an identity.
    pub(crate) fn of_device(gateway: &DeviceId, credential: CredentialMark) -> Option<Self> {
        match Proof::from_mark(credential)? {
            Proof::Key(_) | Proof::Thumbprint { .. } | Proof::Authority(_) => {
                let credential = GatewayCredential::Device(credential);
                Some(Self { gateway: gateway_mark(gateway), credential })
            }
            Proof::Policy(_) | Proof::DeviceKey(_) | Proof::Gateway(_) => None,
        }
    }

    /// The key with which a gateway or adapter opened a session, from the credential of the session.
    pub(crate) fn of_session(
        mark: CredentialMark,
        adapter: Option<CredentialMark>,
    ) -> Option<Self> {
        match Proof::restore(mark, adapter)? {
            Proof::Gateway(key) => Some(key),
            _ => None,
        }
    }

    /// The credential of the edge device, if an adapter logged in with it.
    pub(crate) fn device_credential(self) -> Option<CredentialMark> {
        match self.credential {
            GatewayCredential::Device(credential) => Some(credential),
            GatewayCredential::EdgeHub(_) => None,
        }
    }

    /// The fingerprints of the gateway and its key or certificate.
    fn marks(self) -> [KeyMark; 2] {
        let key = match self.credential {
            GatewayCredential::EdgeHub(key) => key,
            GatewayCredential::Device(credential) => credential.parts().1[0],
        };
        [self.gateway, key]
    }

    /// Whether the key belongs to this gateway.
    pub(crate) fn is_of(self, gateway: &DeviceId) -> bool {
        self.gateway == gateway_mark(gateway)
    }

    /// Whether it is one of these keys of the `$edgeHub`.
    pub(crate) fn is_one_of(self, keys: &SymmetricKeys) -> bool {
        matches!(self.credential, GatewayCredential::EdgeHub(key) if keys.has(key))
    }
}

fn gateway_mark(gateway: &DeviceId) -> KeyMark {
    KeyMark::new(&[gateway.as_str()])
}

pub(super) fn thumbprint_mark(thumbprint: &str) -> KeyMark {
    KeyMark::new(&[&thumbprint.to_ascii_uppercase()])
}
