//! Ids of devices, modules, nodes and partitions.

use std::fmt;
use std::sync::Arc;

pub use ironhub_ids::{GroupId, NodeId, PartitionId};
use uuid::Uuid;
use uuid::fmt::Hyphenated;

use crate::limits::DEVICE_ID_CHARS_MAX;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum IdError {
    #[error("id must not be empty")]
    Empty,
    #[error("id too long: {0} characters, the maximum is {DEVICE_ID_CHARS_MAX}")]
    TooLong(usize),
    #[error(
        "id contains the invalid character {0:?}; allowed are ASCII letters, digits and - : . + % _ # * ? ! ( ) , = @ $ '"
    )]
    Character(char),
}

/// The id of a device: 1 to 128 characters, case-sensitive (device-protocols.md 1.1).
#[derive(Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct DeviceId(Arc<str>);

impl DeviceId {
    pub fn new(text: &str) -> Result<Self, IdError> {
        check(text)?;
        Ok(Self(text.into()))
    }
}

/// The id of a module, unique within its device. The same characters are allowed as in device ids.
#[derive(Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct ModuleId(Arc<str>);

impl ModuleId {
    pub fn new(text: &str) -> Result<Self, IdError> {
        check(text)?;
        Ok(Self(text.into()))
    }
}

/// A device or a module of a device.
#[derive(Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct IdentityId {
    pub device: DeviceId,
    /// The id of the module; `None` for the device itself.
    pub module: Option<ModuleId>,
}

impl IdentityId {
    pub fn device(device: DeviceId) -> Self {
        Self { device, module: None }
    }

    pub fn module(device: DeviceId, module: ModuleId) -> Self {
        Self { device, module: Some(module) }
    }

    /// The id of the module as text; `None` for a device.
    #[inline]
    pub fn module_name(&self) -> Option<&str> {
        self.module.as_ref().map(ModuleId::as_str)
    }

    /// The path in SAS tokens and URLs: `devices/{id}`, or `devices/{id}/modules/{id}` for a module
    /// (device-protocols.md 1.2).
    pub fn path(&self) -> String {
        match &self.module {
            None => format!("devices/{}", self.device),
            Some(module) => format!("devices/{}/modules/{module}", self.device),
        }
    }
}

impl From<DeviceId> for IdentityId {
    fn from(device: DeviceId) -> Self {
        Self::device(device)
    }
}

impl fmt::Display for IdentityId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.module {
            Some(module) => write!(f, "{}/{module}", self.device),
            None => self.device.fmt(f),
        }
    }
}

impl fmt::Debug for IdentityId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "\"{self}\"")
    }
}

fn check(text: &str) -> Result<(), IdError> {
    if text.is_empty() {
        return Err(IdError::Empty);
    }
    let chars = text.chars().count();
    if chars > DEVICE_ID_CHARS_MAX {
        return Err(IdError::TooLong(chars));
    }
    match text.chars().find(|c| !c.is_ascii_alphanumeric() && !"-:.+%_#*?!(),=@$'".contains(*c)) {
        Some(invalid) => Err(IdError::Character(invalid)),
        None => Ok(()),
    }
}

/// Implements `as_str`, `Display` and `Debug` for a type that wraps a checked text.
macro_rules! text_id {
    ($name:ident) => {
        impl $name {
            pub fn as_str(&self) -> &str {
                &self.0
            }
        }
        impl std::fmt::Display for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str(&self.0)
            }
        }
        impl std::fmt::Debug for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                write!(f, "{:?}", &*self.0)
            }
        }
    };
}
pub(crate) use text_id;

text_id!(DeviceId);
text_id!(ModuleId);

/// Parses a UUID with hyphens, ignoring letter case. The other forms that [`Uuid`] accepts have other lengths.
pub fn parse_uuid(text: &str) -> Option<Uuid> {
    Uuid::try_parse(text).ok().filter(|_| text.len() == Hyphenated::LENGTH)
}
