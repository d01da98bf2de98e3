//! Sessions that a gateway opened for a device or module below it. They depend on the credential of the gateway and on
//! all devices in between, whose records are in other partitions. `leader/edge` checks these records when the session
//! is opened, and again after each [`GatewayChange`].

use ironhub_domain::auth::{CredentialMark, KeyMark, SymmetricKeys};
use ironhub_domain::device::DeviceIdentity;
use ironhub_domain::edge::is_edge_hub;
use ironhub_domain::ids::{DeviceId, ModuleId};
use ironhub_domain::time::UnixMs;

use super::device::{Ctx, DeviceActor};
use super::proof::Proof;
use crate::leader::context::GatewayChange;
use ironhub_api::session::CloseReason;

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
        match Proof::of(credential) {
            Some(Proof::Key(key)) => {
                Some(Self { gateway: mark(gateway), credential: GatewayCredential::EdgeHub(key) })
            }
            _ => None,
        }
    }

    /// The credential with which an adapter logged in as the edge device `gateway`. Returns `None` unless it belongs to
    /// this device: the token of a policy does not prove an identity.
    pub(crate) fn of_device(gateway: &DeviceId, credential: CredentialMark) -> Option<Self> {
        match Proof::of(credential)? {
            Proof::Key(_) | Proof::Thumbprint { .. } | Proof::Authority(_) => {
                let credential = GatewayCredential::Device(credential);
                Some(Self { gateway: mark(gateway), credential })
            }
            Proof::Policy(_) | Proof::DeviceKey(_) | Proof::Gateway(_) => None,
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
    pub(super) fn marks(self) -> [KeyMark; 2] {
        let key = match self.credential {
            GatewayCredential::EdgeHub(key) => key,
            GatewayCredential::Device(credential) => credential.parts().1[0],
        };
        [self.gateway, key]
    }

    /// Whether the key belongs to this gateway.
    pub(crate) fn is_of(self, gateway: &DeviceId) -> bool {
        self.gateway == mark(gateway)
    }

    /// Whether it is one of these keys of the `$edgeHub`.
    pub(crate) fn is_one_of(self, keys: &SymmetricKeys) -> bool {
        matches!(self.credential, GatewayCredential::EdgeHub(key) if keys.has(key))
    }
}

fn mark(gateway: &DeviceId) -> KeyMark {
    KeyMark::new(&[gateway.as_str()])
}

/// The login of a gateway for an identity below it. The router has checked that the gateway may connect the identity.
#[derive(Clone, Copy, Debug)]
pub(crate) struct GatewayLogin {
    pub(crate) key: GatewayKey,
    /// When the token of the gateway expires.
    pub(crate) expires: Option<UnixMs>,
}

impl DeviceActor {
    /// The live sessions that were opened by gateways.
    pub(crate) fn gateway_sessions(&self) -> Vec<(Option<ModuleId>, GatewayKey)> {
        let session = |module: Option<&ModuleId>| match self.sessions.current(module)?.1.proof {
            Proof::Gateway(key) => Some((module.cloned(), key)),
            _ => None,
        };
        self.sessions.identities().filter_map(session).collect()
    }

    /// Closes the session of an identity if it was opened with this key.
    pub(crate) fn revoke_gateway_key(
        &mut self,
        module: Option<&ModuleId>,
        key: GatewayKey,
        ctx: &mut Ctx,
    ) {
        let live = self.sessions.current(module);
        if live.is_some_and(|(_, live)| live.proof == Proof::Gateway(key)) {
            self.close_session(module, CloseReason::Rekeyed, ctx);
        }
    }

    /// Reports a change of the device from `before` to its current identity, if it affects gateways.
    pub(super) fn note_move(&self, before: Option<&DeviceIdentity>) {
        let Some(before) = before else { return };
        let place = |device: &DeviceIdentity| {
            let scopes = (device.own_scope().cloned(), device.parent_scope().cloned());
            (device.is_enabled(), scopes)
        };
        let is_same = self.identity.as_ref().is_some_and(|after| place(after) == place(before));
        if !is_same && (before.iot_edge || !self.gateway_sessions().is_empty()) {
            self.note_change(before);
        }
    }

    /// Reports that a module was deleted or may have new keys.
    pub(super) fn note_module(&self, module: &ModuleId) {
        if is_edge_hub(Some(module)) {
            self.note_edge_hub();
        }
    }

    /// Reports that the keys of `$edgeHub` may have changed.
    pub(super) fn note_edge_hub(&self) {
        if let Some(device) = self.identity.as_ref().filter(|device| device.iot_edge) {
            self.note_change(device);
        }
    }

    /// Reports that a gateway renewed a session, because its permission may have ended after the router checked it.
    pub(super) fn note_renewal(&self) {
        self.note_gateway_change(None);
    }

    fn note_change(&self, device: &DeviceIdentity) {
        self.note_gateway_change(device.own_scope().cloned());
    }

    fn note_gateway_change(&self, scope: Option<String>) {
        self.context.facts().gateways.note(GatewayChange { device: self.id.clone(), scope });
    }
}
