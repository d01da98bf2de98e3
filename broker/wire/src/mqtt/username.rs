//! Parses the client id and the user name of a CONNECT (device-protocols.md 2.1).
//!
//! ```text
//! username  = hub-host "/" client-id [ "/" [ "?" ] query ]
//! client-id = device-id [ "/" module-id ]          never percent-encoded
//! query     = [ param *( "&" param ) ]             may be percent-encoded; in any order
//! ```
//!
//! Device ids may contain `?`, `=` and `%`. Therefore the parser does not search for separators in the user name, but
//! skips the client id.

use std::borrow::Cow;

use super::percent;
use crate::query_string;

/// The maximum length of an interface id in DTDL v2. Limited because the model id is added to each event.
pub const MODEL_ID_BYTES_MAX: usize = 2048;

/// An invalid client id or user name. Reply with CONNACK code 5.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UsernameError {
    #[error("client id must be DEVICE or DEVICE/MODULE")]
    ClientId,
    #[error("user name must start with a host name and a slash")]
    Host,
    #[error("user name does not contain the client id")]
    ClientIdDiffers,
    #[error("model id has {0} bytes, at most {MODEL_ID_BYTES_MAX} are allowed")]
    ModelIdTooLong(usize),
}

/// The parsed client id and user name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Username<'a> {
    /// The host name of the hub. The caller must check it, ignoring case.
    pub host: &'a str,
    /// Not empty. The caller must check the other rules for ids.
    pub device: &'a str,
    /// Not empty. The caller must check the other rules for ids.
    pub module: Option<&'a str>,
    /// The hub accepts all versions and treats them in the same way.
    pub api_version: Option<Cow<'a, str>>,
    /// `None` if it is missing or empty.
    pub model_id: Option<Cow<'a, str>>,
    /// The name and version of the SDK, for logs.
    pub client_type: Option<Cow<'a, str>>,
}

/// Parses `username`, which must contain `client_id`.
pub fn parse<'a>(username: &'a str, client_id: &'a str) -> Result<Username<'a>, UsernameError> {
    let (device, module) = identity(client_id)?;
    let (host, rest) = username.split_once('/').ok_or(UsernameError::Host)?;
    if host.is_empty() {
        return Err(UsernameError::Host);
    }
    let rest = rest.strip_prefix(client_id).ok_or(UsernameError::ClientIdDiffers)?;
    let query = match rest.strip_prefix('/') {
        Some(query) => query.strip_prefix('?').unwrap_or(query),
        None if rest.is_empty() => "",
        None => return Err(UsernameError::ClientIdDiffers),
    };
    let mut name =
        Username { host, device, module, api_version: None, model_id: None, client_type: None };
    for (key, value) in query_string::pairs(query) {
        match percent::decode(key).as_ref() {
            "api-version" => name.api_version = Some(percent::decode(value)),
            "DeviceClientType" => name.client_type = Some(percent::decode(value)),
            "model-id" => name.model_id = model_id(value)?,
            _ => {}
        }
    }
    Ok(name)
}

fn identity(client_id: &str) -> Result<(&str, Option<&str>), UsernameError> {
    let (device, module) = match client_id.split_once('/') {
        Some((device, module)) => (device, Some(module)),
        None => (client_id, None),
    };
    let bad_module = module.is_some_and(|module| module.is_empty() || module.contains('/'));
    if device.is_empty() || bad_module {
        return Err(UsernameError::ClientId);
    }
    Ok((device, module))
}

fn model_id(value: &str) -> Result<Option<Cow<'_, str>>, UsernameError> {
    let model_id = percent::decode(value);
    match model_id.len() {
        0 => Ok(None),
        length if MODEL_ID_BYTES_MAX < length => Err(UsernameError::ModelIdTooLong(length)),
        _ => Ok(Some(model_id)),
    }
}
