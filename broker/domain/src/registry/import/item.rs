//! Parses items of imports and bulk requests.

use super::{ImportMode, ItemFault, RegistryOperation, TwinImport};
use crate::error::{HubError, refuse, truncate};
use crate::ids::{DeviceId, IdentityId, ModuleId};
use crate::json::ValueFields;
use crate::limits::IMPORT_LINE_BYTES_MAX;
use crate::registry::{AuthenticationRequest, DeviceRequest, IfMatch, ModuleRequest, PutMode};
use crate::twin::parse::{read, read_desired_version, take_reported};
use crate::twin::{Object, SectionChange, TwinUpdate};

/// The members that decide what an item overwrites or deletes. Twins have a `modelId`, which is no misspelled `moduleId`.
const OPTIONS: [&str; 6] = ["importMode", "moduleId", "modelId", "tags", "eTag", "twinETag"];

/// A valid item.
#[derive(Clone, Debug, PartialEq)]
pub struct ImportItem {
    /// `importMode`
    pub mode: ImportMode,
    pub operation: RegistryOperation,
}

impl ImportItem {
    /// Parses and checks an item, a JSON object of at most [`IMPORT_LINE_BYTES_MAX`]. An error contains the ids of the
    /// item if possible.
    pub fn parse(json: &[u8]) -> Result<Self, ItemFault> {
        let object = read(json, IMPORT_LINE_BYTES_MAX);
        Self::from_object(object.map_err(|error| ItemFault::of_invalid_json(&error))?)
    }

    pub(crate) fn from_object(mut object: Object) -> Result<Self, ItemFault> {
        let fields = item_fields(&object);
        let mut fault = ItemFault {
            device: fields.text("id").ok().flatten().unwrap_or_default(),
            module: fields.text("moduleId").ok().flatten(),
            mode: None,
            error: HubError::Malformed(String::new()),
        };
        fields
            .check_spelling(&OPTIONS)
            .and_then(|()| read_mode(&fields))
            .and_then(|mode| {
                fault.mode = Some(mode);
                Ok(Self { mode, operation: read_operation(&mut object, mode)? })
            })
            .map_err(|error| ItemFault { error, ..fault })
    }
}

fn item_fields(object: &Object) -> ValueFields<'_> {
    ValueFields::new(object).in_item()
}

fn read_mode(fields: &ValueFields<'_>) -> Result<ImportMode, HubError> {
    match fields.text("importMode")? {
        None => Ok(ImportMode::default()),
        Some(word) => ImportMode::parse(&word).ok_or_else(|| {
            HubError::Malformed(format!("importMode {:?} is not valid", truncate(&word, 64)))
        }),
    }
}

fn read_operation(object: &mut Object, mode: ImportMode) -> Result<RegistryOperation, HubError> {
    let fields = item_fields(object);
    let identity = read_identity(&fields)?;
    let etag = fields.nonempty_text("eTag")?.as_deref().map(IfMatch::parse);
    let twin_etag = fields.nonempty_text("twinETag")?.as_deref().map(IfMatch::parse);
    let any_twin = IfMatch::Any;
    // As in Azure IoT Hub, an `IfMatch` operation without ETag has no condition.
    match mode {
        ImportMode::Create => put(object, identity, PutMode::Create, any_twin),
        ImportMode::Update => put(object, identity, PutMode::Update(IfMatch::Any), any_twin),
        ImportMode::CreateOrUpdate => {
            put(object, identity, PutMode::CreateOrUpdate(IfMatch::Any), any_twin)
        }
        ImportMode::UpdateIfMatch => {
            let mode = PutMode::Update(etag.unwrap_or(IfMatch::Any));
            put(object, identity, mode, twin_etag.unwrap_or(any_twin))
        }
        // Without an ETag it can create an identity, but not update one.
        ImportMode::CreateOrUpdateIfMatch => {
            let mode = PutMode::CreateOrUpdate(etag.unwrap_or(IfMatch::Tags(Vec::new())));
            put(object, identity, mode, twin_etag.unwrap_or(any_twin))
        }
        ImportMode::Delete => Ok(delete(identity, IfMatch::Any)),
        ImportMode::DeleteIfMatch => Ok(delete(identity, etag.unwrap_or(IfMatch::Any))),
        ImportMode::UpdateTwin => update_twin(object, identity, IfMatch::Any),
        ImportMode::UpdateTwinIfMatch => {
            update_twin(object, identity, twin_etag.or(etag).unwrap_or(IfMatch::Any))
        }
    }
}

pub(in crate::registry) fn read_identity(fields: &ValueFields<'_>) -> Result<IdentityId, HubError> {
    let device = DeviceId::new(&fields.required_text("id")?)?;
    Ok(match fields.nonempty_text("moduleId")? {
        Some(module) => IdentityId::module(device, ModuleId::new(&module)?),
        None => device.into(),
    })
}

fn put(
    object: &mut Object,
    identity: IdentityId,
    mode: PutMode,
    twin_precondition: IfMatch,
) -> Result<RegistryOperation, HubError> {
    let twin = read_twin(object, SectionChange::Replace, twin_precondition)?;
    let fields = item_fields(object);
    let Some(module) = identity.module else {
        let request = DeviceRequest::read(identity.device, &fields)?;
        request.validate()?;
        return Ok(RegistryOperation::PutDevice { mode, request, twin });
    };
    let authentication = AuthenticationRequest::read(&fields)?;
    let managed_by = fields.text("managedBy")?;
    let request = ModuleRequest { device: identity.device, id: module, authentication, managed_by };
    request.validate()?;
    Ok(RegistryOperation::PutModule { mode, request, twin })
}

fn read_twin(
    object: &mut Object,
    change: fn(Object) -> SectionChange,
    precondition: IfMatch,
) -> Result<Option<TwinImport>, HubError> {
    let desired_version = read_desired_version(object);
    let update = TwinUpdate::take(object, change)?;
    let reported = take_reported(object)?;
    let has_any = reported.is_some() || update != TwinUpdate::default();
    Ok(has_any.then_some(TwinImport { update, precondition, reported, desired_version }))
}

/// Ignores `reported`, because services cannot change reported properties.
fn update_twin(
    object: &mut Object,
    identity: IdentityId,
    precondition: IfMatch,
) -> Result<RegistryOperation, HubError> {
    let desired_version = read_desired_version(object);
    let update = TwinUpdate::take(object, SectionChange::Patch)?;
    if update == TwinUpdate::default() {
        return refuse("tags or properties.desired is required");
    }
    let twin = TwinImport { update, precondition, reported: None, desired_version };
    Ok(RegistryOperation::UpdateTwin { identity, twin })
}

fn delete(identity: IdentityId, precondition: IfMatch) -> RegistryOperation {
    let IdentityId { device, module } = identity;
    match module {
        Some(module) => RegistryOperation::DeleteModule { device, module, precondition },
        None => RegistryOperation::DeleteDevice { id: device, precondition },
    }
}
