//! Converts twins to JSON (service-protocols.md 2.6).

use ironhub_api::replies::identities::{ConnectionState, Credentials};
use ironhub_domain::registry::write_members;
use serde_json::{Value, json};

use crate::router::request::TwinView;

/// The whole document, including the members of the identity.
pub fn write(view: &TwinView) -> Value {
    let device = &view.device.identity;
    let (etag, authentication) = match &view.module {
        Some(module) => (&module.etag, &module.authentication),
        None => (&device.etag, &device.authentication),
    };
    let credentials = Credentials::from(authentication);
    let mut document = write_members(device);
    // Absent scopes are omitted, unlike in identities. The twins of modules never contain scopes.
    document.retain(|name, value| match name.as_str() {
        "deviceScope" | "parentScopes" => view.module.is_none() && is_set(value),
        _ => true,
    });
    let others = json!({
        "deviceId": device.id.as_str(),
        "etag": view.twin.etag(),
        "deviceEtag": etag,
        "statusUpdateTime": device.status_updated.unwrap_or_default().registry_time(),
        "connectionState": ConnectionState::new(view.device.connected),
        "lastActivityTime": view.device.last_activity.registry_time(),
        "cloudToDeviceMessageCount": view.c2d_count,
        "authenticationType": credentials.kind,
        "x509Thumbprint": credentials.x509_thumbprint,
        "modelId": view.model_id.as_deref().unwrap_or_default(),
        "version": view.twin.version,
    });
    if let Value::Object(others) = others {
        document.extend(others);
    }
    if let Some(module) = &view.module {
        document.insert("moduleId".into(), module.id.as_str().into());
    }
    document.extend(view.twin.service_view());
    document.into()
}

fn is_set(value: &Value) -> bool {
    !value.is_null() && value.as_array().is_none_or(|all| !all.is_empty())
}
