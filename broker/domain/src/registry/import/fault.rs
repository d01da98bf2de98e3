//! Errors of single items in imports and bulk requests.

use serde_json::{Value, json};

use super::{ImportItem, ImportMode};
use crate::error::{HubError, truncate};
use crate::limits::DEVICE_ID_CHARS_MAX;
use crate::twin::Object;

/// An item that failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ItemFault {
    /// The device id in the item, which may be invalid. Empty if it is missing.
    pub device: String,
    /// The module id in the item, which may be invalid.
    pub module: Option<String>,
    /// The requested operation, if it is known.
    pub mode: Option<ImportMode>,
    pub error: HubError,
}

impl ItemFault {
    /// An error of a valid item.
    pub fn of(item: &ImportItem, error: HubError) -> Self {
        let identity = item.operation.identity();
        Self {
            device: identity.device.as_str().to_owned(),
            module: identity.module.map(|module| module.as_str().to_owned()),
            mode: Some(item.mode),
            error,
        }
    }

    /// An error for an item that is not a JSON object. It does not quote the text, which can contain keys.
    pub(super) fn of_invalid_json(error: &HubError) -> Self {
        let error = HubError::Malformed(error.to_string());
        Self { device: String::new(), module: None, mode: None, error }
    }

    /// An element of `errors` in the response to a bulk request (service-protocols.md 2.5).
    pub fn bulk_json(&self) -> Value {
        let mut object = self.ids_json("deviceId");
        if let Some(mode) = self.mode {
            object.insert("operation".into(), mode.as_str().into());
        }
        self.explain(&mut object);
        object.into()
    }

    /// An element of `errors` in the response to a request for new keys (service-protocols.md 2.3).
    pub fn regenerate_json(&self) -> Value {
        let mut object = self.ids_json("id");
        self.explain(&mut object);
        object.into()
    }

    /// A line of `importErrors.log`, without line break. The member `line` is the line number in the import file, from
    /// 1. Azure IoT Hub does not have it.
    pub fn log_line(&self, line: u64) -> String {
        let mut object =
            if self.device.is_empty() { Object::new() } else { self.ids_json("deviceId") };
        object.insert("line".into(), line.into());
        self.explain(&mut object);
        Value::Object(object).to_string()
    }

    /// Adds the number of the error code, as in Azure IoT Hub, and the error message.
    fn explain(&self, object: &mut Object) {
        object.insert("errorCode".into(), self.error.code().number.into());
        object.insert("errorStatus".into(), self.error.client_message().into());
    }

    fn ids_json(&self, name: &str) -> Object {
        // The ids may be any text.
        let mut object = Object::new();
        object.insert(name.into(), truncate(&self.device, DEVICE_ID_CHARS_MAX).into());
        let module = self.module.as_deref().map(|id| truncate(id, DEVICE_ID_CHARS_MAX));
        object.insert("moduleId".into(), json!(module));
        object
    }
}
