//! The registry operations that items request.

use crate::HubError;
use crate::ids::{DeviceId, IdentityId, ModuleId};
use crate::limits::TwinLimits;
use crate::registry::{DeviceRequest, IfMatch, ModuleRequest, PutMode};
use crate::time::UnixMs;
use crate::twin::{Object, Twin, TwinChange, TwinUpdate};

/// The twin in an item.
#[derive(Clone, Debug, PartialEq)]
pub struct TwinImport {
    /// The change of tags and desired properties. If the item also contains the identity, it replaces whole sections,
    /// as in an export. Otherwise it contains merge patches.
    pub update: TwinUpdate,
    /// The condition for the ETag of an existing twin. Ignored if the item creates the identity, because the ETag of a
    /// new twin cannot be in a file.
    pub precondition: IfMatch,
    /// The new reported properties, so that a device keeps them when it moves to another hub.
    pub reported: Option<Object>,
    /// The lowest `$version` of the desired properties after the change: that of the other hub. Firmware that stores the
    /// version ignores changes with a lower one. Since version 0.3.
    pub desired_version: Option<u64>,
}

impl TwinImport {
    /// The twin of a new identity. Fails if a member is invalid or a section is too large.
    pub fn create(self, now: UnixMs, limits: &TwinLimits) -> Result<TwinChange, HubError> {
        Self { precondition: IfMatch::Any, ..self }.update(Twin::new(now), limits, now)
    }

    /// Updates an existing twin. Also fails if the ETag does not match.
    pub fn update(
        self,
        mut twin: Twin,
        limits: &TwinLimits,
        now: UnixMs,
    ) -> Result<TwinChange, HubError> {
        let Self { update, precondition, reported, desired_version } = self;
        if let Some(version) = desired_version.filter(|_| update.desired.is_some()) {
            // The update adds one.
            twin.desired.version = twin.desired.version.max(version.saturating_sub(1));
        }
        let change = twin.update(update, &precondition, limits, now)?;
        match reported {
            None => Ok(change),
            Some(reported) => {
                let notice = change.notice;
                Ok(TwinChange { notice, ..change.twin.replace_reported(reported, limits, now)? })
            }
        }
    }
}

/// The operation that an item requests. The caller adds the random values.
#[derive(Clone, Debug, PartialEq)]
pub enum RegistryOperation {
    /// Creates or updates a device, and then its twin.
    PutDevice {
        /// Whether the device must exist or not.
        mode: PutMode,
        request: DeviceRequest,
        /// The twin, if the item contains one.
        twin: Option<TwinImport>,
    },
    /// Creates or updates a module, and then its twin.
    PutModule {
        /// Whether the module must exist or not.
        mode: PutMode,
        request: ModuleRequest,
        /// The twin, if the item contains one.
        twin: Option<TwinImport>,
    },
    /// Deletes a device with its modules, twins, queues and jobs.
    DeleteDevice { id: DeviceId, precondition: IfMatch },
    /// Deletes a module with its twin, queue and jobs.
    DeleteModule { device: DeviceId, module: ModuleId, precondition: IfMatch },
    /// Changes only the twin of an identity.
    UpdateTwin { identity: IdentityId, twin: TwinImport },
}

impl RegistryOperation {
    pub fn device(&self) -> &DeviceId {
        match self {
            Self::PutDevice { request, .. } => &request.id,
            Self::PutModule { request, .. } => &request.device,
            Self::DeleteDevice { id: device, .. } | Self::DeleteModule { device, .. } => device,
            Self::UpdateTwin { identity, .. } => &identity.device,
        }
    }

    pub fn identity(&self) -> IdentityId {
        match self {
            Self::PutDevice { request, .. } => request.id.clone().into(),
            Self::PutModule { request, .. } => {
                IdentityId::module(request.device.clone(), request.id.clone())
            }
            Self::DeleteDevice { id, .. } => id.clone().into(),
            Self::DeleteModule { device, module, .. } => {
                IdentityId::module(device.clone(), module.clone())
            }
            Self::UpdateTwin { identity, .. } => identity.clone(),
        }
    }
}
