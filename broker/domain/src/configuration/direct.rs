//! `POST /devices/{id}/applyConfigurationContent`: applies a content to an edge device once (service-protocols.md
//! 2.11).

use std::collections::BTreeMap;

use crate::configuration::content::{Settings, parse_modules};
use crate::error::{HubError, refuse};
use crate::ids::ModuleId;
use crate::json::ValueFields;
use crate::limits::CONFIGURATION_JSON_BYTES_MAX;
use crate::twin::SectionChange;
use crate::twin::parse::read;

/// The changes of the desired properties. Settings for all desired properties replace them, others are merged.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct DirectContent {
    /// The change for the device itself.
    pub device: Option<SectionChange>,
    /// The changes for its modules. They may not exist.
    pub modules: BTreeMap<ModuleId, SectionChange>,
}

impl DirectContent {
    /// Parses and checks the body: `modulesContent`, `deviceContent`, or both. The C SDK sends them in the member
    /// `content`.
    pub fn parse(body: &[u8]) -> Result<Self, HubError> {
        let body = read(body, CONFIGURATION_JSON_BYTES_MAX)?;
        let body = ValueFields::new(ValueFields::new(&body).object("content")?.unwrap_or(&body));
        // Azure's SDK for .NET always sends this member, usually empty.
        if body.object("moduleContent")?.is_some_and(|content| !content.is_empty()) {
            return refuse("moduleContent does not name a module; use modulesContent");
        }
        let device = match body.object("deviceContent")? {
            Some(content) if !content.is_empty() => {
                Some(to_change(Settings::parse("deviceContent", content)?))
            }
            Some(_) | None => None,
        };
        let modules = match body.object("modulesContent")? {
            Some(content) => parse_modules(content)?,
            None => BTreeMap::new(),
        };
        let modules: BTreeMap<_, _> =
            modules.into_iter().map(|(id, settings)| (id, to_change(settings))).collect();
        if device.is_none() && modules.is_empty() {
            return refuse("modulesContent or deviceContent is required");
        }
        Ok(Self { device, modules })
    }
}

fn to_change(settings: Settings) -> SectionChange {
    let values = settings.patch();
    if settings.is_base { SectionChange::Replace(values) } else { SectionChange::Patch(values) }
}
