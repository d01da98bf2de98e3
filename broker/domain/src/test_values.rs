//! Values that the tests of several modules need.

use std::fmt::Debug;

use crate::HubError;
use crate::auth::SymmetricKeys;
use crate::ids::{DeviceId, IdentityId, ModuleId};
use crate::registry::Fresh;
use crate::time::UnixMs;

pub fn device_id(text: &str) -> DeviceId {
    DeviceId::new(text).unwrap()
}

pub fn module_id(text: &str) -> ModuleId {
    ModuleId::new(text).unwrap()
}

/// Parses `device` or `device/module`.
pub fn identity(text: &str) -> IdentityId {
    match text.split_once('/') {
        Some((device, module)) => IdentityId::module(device_id(device), module_id(module)),
        None => device_id(text).into(),
    }
}

pub fn keys(primary: &str, secondary: &str) -> SymmetricKeys {
    SymmetricKeys { primary: primary.into(), secondary: secondary.into() }
}

/// The generated values of a change at the time `n`. Each of them ends with `n`.
pub fn fresh(n: u64) -> Fresh {
    Fresh {
        generation: format!("generation{n}"),
        etag: format!("etag{n}"),
        keys: keys(&format!("primary{n}"), &format!("secondary{n}")),
        now: UnixMs(n),
    }
}

/// The error message of a refused request.
#[track_caller]
pub fn refused<T: Debug>(result: Result<T, HubError>) -> String {
    match result {
        Err(HubError::InvalidArgument(why)) => why,
        other => panic!("{other:?}"),
    }
}
