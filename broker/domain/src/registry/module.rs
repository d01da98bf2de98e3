//! Modules of devices (service-protocols.md 2.4).

use crate::device::{DeviceIdentity, ModuleIdentity};
use crate::edge::is_runtime_module;
use crate::error::{HubError, check_chars};
use crate::ids::{DeviceId, ModuleId};
use crate::limits::{MANAGED_BY_CHARS_MAX, MODULES_MAX};
use crate::registry::PutMode;
use crate::registry::request::{AuthenticationRequest, Fresh};

/// The fields of a module that clients can set. An update replaces all of them, except for a missing `managedBy`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ModuleRequest {
    pub device: DeviceId,
    pub id: ModuleId,
    pub authentication: AuthenticationRequest,
    /// `managedBy`
    pub managed_by: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PutModule {
    /// Whether the module must exist or not.
    pub mode: PutMode,
    /// The new fields.
    pub request: ModuleRequest,
    /// Generated values that the change may need.
    pub fresh: Fresh,
}

impl ModuleRequest {
    pub fn validate(&self) -> Result<(), HubError> {
        let managed_by = self.managed_by.as_deref().unwrap_or_default();
        check_chars("managedBy", managed_by, MANAGED_BY_CHARS_MAX)?;
        self.authentication.validate()
    }
}

/// The module after the change. `modules` are all modules of the device. Fails with 404 if the
/// device, or the module to update, does not exist, with 409 if the module to create exists, and with 412 if the ETag
/// does not match.
pub fn put_module(
    device: Option<&DeviceIdentity>,
    modules: &[ModuleIdentity],
    put: &PutModule,
) -> Result<ModuleIdentity, HubError> {
    let PutModule { mode, request, fresh } = put;
    request.validate()?;
    if device.is_none() {
        return Err(HubError::DeviceNotFound(request.device.as_str().to_owned()));
    }
    let existing = modules.iter().find(|module| module.id == request.id);
    match (mode, existing) {
        (PutMode::Create, Some(_)) => {
            Err(HubError::ModuleAlreadyExists(module_name(&request.device, &request.id)))
        }
        (PutMode::Update(_), None) => {
            Err(HubError::ModuleNotFound(module_name(&request.device, &request.id)))
        }
        (PutMode::Create | PutMode::CreateOrUpdate(_), None) if !has_room(modules, &request.id) => {
            Err(HubError::TooManyModules { max: MODULES_MAX })
        }
        (PutMode::Create | PutMode::CreateOrUpdate(_), None) => Ok(ModuleIdentity {
            device: request.device.clone(),
            id: request.id.clone(),
            generation: fresh.generation.clone(),
            etag: fresh.etag.clone(),
            authentication: request.authentication.apply(None, &fresh.keys),
            managed_by: request.managed_by.clone(),
            created: fresh.now,
        }),
        (PutMode::Update(precondition) | PutMode::CreateOrUpdate(precondition), Some(existing)) => {
            precondition.check_tag(&existing.etag)?;
            let current = Some(&existing.authentication);
            Ok(ModuleIdentity {
                etag: fresh.etag.clone(),
                authentication: request.authentication.apply(current, &fresh.keys),
                managed_by: request.managed_by.clone().or_else(|| existing.managed_by.clone()),
                ..existing.clone()
            })
        }
    }
}

/// Whether a device with these modules can get another one.
fn has_room(modules: &[ModuleIdentity], new: &ModuleId) -> bool {
    let counted = modules.iter().filter(|module| !is_runtime_module(module.id.as_str()));
    is_runtime_module(new.as_str()) || counted.count() < MODULES_MAX
}

/// The name of a module in error messages.
pub fn module_name(device: &DeviceId, module: &ModuleId) -> String {
    format!("{device}/{module}")
}
