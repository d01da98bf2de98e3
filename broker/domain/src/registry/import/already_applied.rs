//! Detects items that have already been applied.
//!
//! After the loss of a leader, an import cannot know whether its last items were applied. It skips those for which the
//! registry already is in the requested state.

use super::{RegistryOperation, TwinImport};
use crate::auth::SymmetricKeys;
use crate::device::{DeviceIdentity, ModuleIdentity};
use crate::limits::TwinLimits;
use crate::registry::{Fresh, IfMatch, PutMode, PutModule, put_module};
use crate::time::UnixMs;
use crate::twin::Twin;

/// The current state of the identity in an item.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ExistingIdentity {
    /// The device, also for modules.
    pub device: Option<DeviceIdentity>,
    /// The module, if the item is for a module.
    pub module: Option<ModuleIdentity>,
    pub twin: Option<Twin>,
}

impl RegistryOperation {
    /// Whether the operation would change nothing. Ignores ETags, and keys that the hub generates.
    pub fn is_already_applied(
        &self,
        found: &ExistingIdentity,
        limits: &TwinLimits,
        now: UnixMs,
    ) -> bool {
        let twin_matches =
            |twin: &TwinImport| twin.is_already_applied(found.twin.as_ref(), limits, now);
        match self {
            Self::PutDevice { request, twin, .. } => {
                let Some(device) = &found.device else { return false };
                let after = request.apply(Some(device), &keep_etag(&device.etag, now));
                request.validate().is_ok() && after == *device && twin.iter().all(twin_matches)
            }
            Self::PutModule { request, twin, .. } => {
                let Some(module) = &found.module else { return false };
                let put = PutModule {
                    mode: PutMode::Update(IfMatch::Any),
                    request: request.clone(),
                    fresh: keep_etag(&module.etag, now),
                };
                let after = put_module(found.device.as_ref(), std::slice::from_ref(module), &put);
                after.is_ok_and(|after| after == *module) && twin.iter().all(twin_matches)
            }
            Self::DeleteDevice { .. } => found.device.is_none(),
            Self::DeleteModule { .. } => found.module.is_none(),
            Self::UpdateTwin { twin, .. } => twin_matches(twin),
        }
    }
}

impl TwinImport {
    fn is_already_applied(&self, found: Option<&Twin>, limits: &TwinLimits, now: UnixMs) -> bool {
        let Some(twin) = found else { return false };
        let change = Self { precondition: IfMatch::Any, ..self.clone() };
        change.update(twin.clone(), limits, now).is_ok_and(|change| {
            self.desired_version <= Some(twin.desired.version)
                && change.twin.tags == twin.tags
                && change.twin.desired.values == twin.desired.values
                && change.twin.reported.values == twin.reported.values
        })
    }
}

/// Values for an update that generates nothing, so that its result can be compared with the existing identity.
fn keep_etag(etag: &str, now: UnixMs) -> Fresh {
    Fresh { generation: String::new(), etag: etag.to_owned(), keys: SymmetricKeys::default(), now }
}
