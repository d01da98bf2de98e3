//! Errors of single items in imports and bulk requests.

use serde::{Deserialize, Serialize};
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

/// A line of the error log of an import.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct LoggedError {
    /// The id in the line, if it is a configuration.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub configuration_id: Option<String>,
    /// The ids in the line, if it has a device id.
    #[serde(flatten)]
    pub identity: Option<LoggedIdentity>,
    /// The line number in the import file, from 1. Azure IoT Hub does not have it.
    pub line: u64,
    /// The number of the error code.
    pub error_code: u32,
    /// The error message.
    pub error_status: String,
}

/// The ids of an item that failed. They may be invalid.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[allow(missing_docs, reason = "a comment that only repeats the name does not help")]
pub struct LoggedIdentity {
    pub device_id: String,
    pub module_id: Option<String>,
}

impl LoggedError {
    pub(crate) fn new(line: u64, error: &HubError) -> Self {
        Self {
            configuration_id: None,
            identity: None,
            line,
            error_code: error.code().number,
            error_status: error.client_message(),
        }
    }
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

    /// A line of `importErrors.log`, without line break.
    pub fn log_line(&self, line: u64) -> String {
        let identity = (!self.device.is_empty()).then(|| self.identity());
        json!(LoggedError { identity, ..LoggedError::new(line, &self.error) }).to_string()
    }

    /// Adds the number of the error code, as in Azure IoT Hub, and the error message.
    fn explain(&self, object: &mut Object) {
        object.insert("errorCode".into(), self.error.code().number.into());
        object.insert("errorStatus".into(), self.error.client_message().into());
    }

    fn identity(&self) -> LoggedIdentity {
        // The ids may be any text.
        LoggedIdentity {
            device_id: truncate(&self.device, DEVICE_ID_CHARS_MAX),
            module_id: self.module.as_deref().map(|id| truncate(id, DEVICE_ID_CHARS_MAX)),
        }
    }

    fn ids_json(&self, name: &str) -> Object {
        let LoggedIdentity { device_id, module_id } = self.identity();
        let mut object = Object::new();
        object.insert(name.into(), device_id.into());
        object.insert("moduleId".into(), module_id.into());
        object
    }
}
