//! Parses items of imports and bulk requests.
//!
//! As in Azure IoT Hub, unknown members are ignored, null means absent, and names are case-insensitive.

use serde_json::Value;

use super::{ImportMode, ItemFault, RegistryOperation, TwinImport};
use crate::auth::SymmetricKeys;
use crate::device::Thumbprints;
use crate::error::{HubError, refuse, truncate};
use crate::ids::{DeviceId, IdentityId, ModuleId};
use crate::json;
use crate::limits::IMPORT_LINE_BYTES_MAX;
use crate::registry::request::read_members;
use crate::registry::{
    AUTHENTICATION_OPTIONS, AuthenticationRequest, IfMatch, ModuleRequest, PutMode,
};
use crate::twin::parse::{read, take_reported};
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
        let mut object = read(json, IMPORT_LINE_BYTES_MAX)
            .map_err(|error| ItemFault::of_invalid_json(&error))?;
        let mut fault = ItemFault {
            device: text(&object, "id").ok().flatten().unwrap_or_default(),
            module: text(&object, "moduleId").ok().flatten(),
            mode: None,
            error: HubError::Malformed(String::new()),
        };
        json::check_spelling(&object, &OPTIONS)
            .and_then(|()| read_mode(&object))
            .and_then(|mode| {
                fault.mode = Some(mode);
                Ok(Self { mode, operation: read_operation(&mut object, mode)? })
            })
            .map_err(|error| ItemFault { error, ..fault })
    }
}

fn read_mode(object: &Object) -> Result<ImportMode, HubError> {
    match text(object, "importMode")? {
        None => Ok(ImportMode::default()),
        Some(word) => ImportMode::parse(&word).ok_or_else(|| {
            HubError::Malformed(format!("importMode {:?} is not valid", excerpt(&word)))
        }),
    }
}

fn read_operation(object: &mut Object, mode: ImportMode) -> Result<RegistryOperation, HubError> {
    let identity = read_identity(object)?;
    let etag = read_etag(object, "eTag")?;
    let twin_etag = read_etag(object, "twinETag")?;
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

fn read_etag(object: &Object, name: &str) -> Result<Option<IfMatch>, HubError> {
    let etag = text(object, name)?.filter(|etag| !etag.is_empty());
    Ok(etag.map(|etag| IfMatch::parse(&etag)))
}

fn read_identity(object: &Object) -> Result<IdentityId, HubError> {
    let device = text(object, "id")?.ok_or_else(|| HubError::Malformed("id is required".into()))?;
    let device = DeviceId::new(&device)?;
    Ok(match text(object, "moduleId")?.filter(|module| !module.is_empty()) {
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
    json::check_spelling(object, &AUTHENTICATION_OPTIONS)?;
    let authentication = read_authentication(member(object, "authentication"))?;
    let twin = read_twin(object, SectionChange::Replace, twin_precondition)?;
    let Some(module) = identity.module else {
        let request = read_members(object, identity.device, authentication)?;
        request.validate()?;
        return Ok(RegistryOperation::PutDevice { mode, request, twin });
    };
    let managed_by = text(object, "managedBy")?;
    let request = ModuleRequest { device: identity.device, id: module, authentication, managed_by };
    request.validate()?;
    Ok(RegistryOperation::PutModule { mode, request, twin })
}

/// The format is that of the REST API. In older files, `x509Thumbprint` is called `thumbprint`.
fn read_authentication(value: Option<&Value>) -> Result<AuthenticationRequest, HubError> {
    let Some(value) = value else {
        return Ok(AuthenticationRequest::default());
    };
    let Value::Object(object) = value else {
        return Err(HubError::Malformed("authentication must be an object".into()));
    };
    let keys = SymmetricKeys {
        primary: nested_text(object, "symmetricKey", "primaryKey")?.unwrap_or_default(),
        secondary: nested_text(object, "symmetricKey", "secondaryKey")?.unwrap_or_default(),
    };
    let thumbprints = Thumbprints {
        primary: read_thumbprint(object, "primaryThumbprint")?,
        secondary: read_thumbprint(object, "secondaryThumbprint")?,
    };
    let Some(kind) = text(object, "type")? else {
        return Ok(if thumbprints == Thumbprints::default() {
            AuthenticationRequest::Sas(keys)
        } else {
            AuthenticationRequest::SelfSigned(thumbprints)
        });
    };
    match kind.to_ascii_lowercase().as_str() {
        "sas" => Ok(AuthenticationRequest::Sas(keys)),
        "selfsigned" => Ok(AuthenticationRequest::SelfSigned(thumbprints)),
        "certificateauthority" => Ok(AuthenticationRequest::CertificateAuthority),
        "none" => Ok(AuthenticationRequest::None),
        _ => Err(HubError::Malformed(format!(
            "authentication.type {:?} is not valid",
            excerpt(&kind)
        ))),
    }
}

fn read_thumbprint(authentication: &Object, name: &str) -> Result<Option<String>, HubError> {
    let thumbprint = match nested_text(authentication, "x509Thumbprint", name)? {
        None => nested_text(authentication, "thumbprint", name)?,
        thumbprint => thumbprint,
    };
    Ok(thumbprint.filter(|text| !text.is_empty()))
}

fn nested_text(object: &Object, outer: &str, name: &str) -> Result<Option<String>, HubError> {
    inner(object, outer)?.map_or(Ok(None), |inner| text(inner, name))
}

fn read_twin(
    object: &mut Object,
    change: fn(Object) -> SectionChange,
    precondition: IfMatch,
) -> Result<Option<TwinImport>, HubError> {
    let update = TwinUpdate::take(object, change)?;
    let reported = take_reported(object)?;
    let has_any = reported.is_some() || update != TwinUpdate::default();
    Ok(has_any.then_some(TwinImport { update, precondition, reported }))
}

/// Ignores `reported`, because services cannot change reported properties.
fn update_twin(
    object: &mut Object,
    identity: IdentityId,
    precondition: IfMatch,
) -> Result<RegistryOperation, HubError> {
    let update = TwinUpdate::take(object, SectionChange::Patch)?;
    if update == TwinUpdate::default() {
        return refuse("tags or properties.desired is required");
    }
    let twin = TwinImport { update, precondition, reported: None };
    Ok(RegistryOperation::UpdateTwin { identity, twin })
}

fn delete(identity: IdentityId, precondition: IfMatch) -> RegistryOperation {
    let IdentityId { device, module } = identity;
    match module {
        Some(module) => RegistryOperation::DeleteModule { device, module, precondition },
        None => RegistryOperation::DeleteDevice { id: device, precondition },
    }
}

pub(in crate::registry) fn member<'a>(object: &'a Object, name: &str) -> Option<&'a Value> {
    json::member(object.iter(), name).filter(|value| !value.is_null())
}

pub(in crate::registry) fn inner<'a>(
    object: &'a Object,
    name: &str,
) -> Result<Option<&'a Object>, HubError> {
    match member(object, name) {
        None => Ok(None),
        Some(Value::Object(inner)) => Ok(Some(inner)),
        Some(_) => Err(HubError::Malformed(format!("{name} must be an object"))),
    }
}

pub(in crate::registry) fn text(object: &Object, name: &str) -> Result<Option<String>, HubError> {
    match member(object, name) {
        None => Ok(None),
        Some(Value::String(text)) => Ok(Some(text.clone())),
        Some(_) => Err(HubError::Malformed(format!("{name} must be a string"))),
    }
}

/// Truncates a value for an error message.
pub(in crate::registry) fn excerpt(word: &str) -> String {
    truncate(word, 64)
}
