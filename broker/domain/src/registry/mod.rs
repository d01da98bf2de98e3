//! The rules of the identity registry (service-protocols.md 2.1, 2.4).
//!
//! Times and random values are in [`Fresh`]. They are chosen once, when a change is proposed, so that all replicas
//! store the same record.

pub mod bulk;
pub mod delete;
pub mod etag;
pub mod import;
pub mod module;
pub mod regenerate;
pub mod request;
pub mod scope;
#[cfg(test)]
mod tests;

use crate::HubError;
use crate::device::DeviceIdentity;

pub use delete::delete;
pub use etag::IfMatch;
pub(crate) use etag::derive_etag;
pub use import::{
    ExistingIdentity, ImportItem, ImportMode, ItemFault, RegistryOperation, TwinImport,
};
pub use module::{ModuleRequest, PutModule, module_name, put_module};
pub use regenerate::{PolicyKey, RegenerateRequest, RotatedKeys};
pub use request::{AuthenticationRequest, DeviceRequest, Fresh, write_members};

/// Whether an identity must exist when it is created or updated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PutMode {
    /// Fails if the id exists: PUT without If-Match.
    Create,
    /// Fails if the id does not exist, or has another ETag: PUT with If-Match.
    Update(IfMatch),
    /// Creates the identity, or updates it if the ETag matches: the default of bulk operations.
    CreateOrUpdate(IfMatch),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PutDevice {
    /// Whether the device must exist or not.
    pub mode: PutMode,
    /// The new fields.
    pub request: DeviceRequest,
    /// Generated values that the change may need.
    pub fresh: Fresh,
}

/// The device identity after the change. An update replaces the mutable fields and keeps the generation id. It fails if
/// the device does not exist (404, with any condition), or if the ETag does not match.
pub fn put(existing: Option<&DeviceIdentity>, put: &PutDevice) -> Result<DeviceIdentity, HubError> {
    let PutDevice { mode, request, fresh } = put;
    request.validate()?;
    match (mode, existing) {
        (PutMode::Create, Some(_)) => {
            return Err(HubError::DeviceAlreadyExists(request.id.to_string()));
        }
        (PutMode::Update(_), None) => return Err(HubError::DeviceNotFound(request.id.to_string())),
        (PutMode::Create | PutMode::CreateOrUpdate(_), None) => {}
        (PutMode::Update(precondition) | PutMode::CreateOrUpdate(precondition), Some(existing)) => {
            precondition.check_tag(&existing.etag)?;
        }
    }
    Ok(request.apply(existing, fresh))
}
