//! Module identities (service-protocols.md 2.4).

use crate::auth::SymmetricKeys;
use crate::device::Authentication;
use crate::ids::{DeviceId, ModuleId};
use crate::time::UnixMs;

/// A module identity. It has no status: a module may connect if its device is enabled.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ModuleIdentity {
    pub device: DeviceId,
    pub id: ModuleId,
    /// The generation id. It changes if the module is deleted and created again.
    pub generation: String,
    /// Without quotes. Changes with every update.
    pub etag: String,
    /// The authentication type with the credentials.
    pub authentication: Authentication,
    /// `managedBy`
    pub managed_by: Option<String>,
    pub created: UnixMs,
}

impl ModuleIdentity {
    /// See [`Authentication::keys`].
    pub fn keys(&self) -> SymmetricKeys {
        self.authentication.keys()
    }
}
