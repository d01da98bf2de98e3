//! The content of configurations.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::configuration::id::ConfigurationId;
use crate::configuration::path::DesiredPath;
use crate::configuration::resolve::{ApplicableConfiguration, Role};
use crate::configuration::target::{ConfigurationTarget, TargetSource};
use crate::edge::{EDGE_AGENT, is_runtime_module};
use crate::error::{HubError, invalid, refuse, truncate};
use crate::ids::{IdentityId, ModuleId};
use crate::json;
use crate::limits::{CONFIGURATION_PATHS_MAX, MODULES_MAX};
use crate::time::UnixMs;
use crate::twin::{Object, check};

/// `content`: one of three kinds. Unlike [`Content::parse`], `Deserialize` does not check the settings.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Content {
    /// `deviceContent`: settings for devices.
    #[serde(rename = "deviceContent")]
    Device(Object),
    /// `moduleContent`: settings for modules.
    #[serde(rename = "moduleContent")]
    Module(Object),
    /// `modulesContent`: settings for several modules of each device, by module id.
    #[serde(rename = "modulesContent")]
    Modules(Object),
}

/// Longest part of a path in an error message.
const PATH_CHARS_MAX: usize = 128;

/// Creates the content from its JSON object.
type Constructor = fn(Object) -> Content;

const KINDS: [(&str, Constructor); 3] = [
    ("deviceContent", Content::Device),
    ("moduleContent", Content::Module),
    ("modulesContent", Content::Modules),
];

/// The members of `content`.
pub(super) const CONTENT_KINDS: [&str; 3] = [KINDS[0].0, KINDS[1].0, KINDS[2].0];

/// Whether a member is an object with members. Ignoring it would drop settings.
pub(super) fn has_settings(member: Option<&Value>) -> bool {
    member.and_then(Value::as_object).is_some_and(|members| !members.is_empty())
}

/// An empty content for devices.
impl Default for Content {
    fn default() -> Self {
        Self::Device(Object::new())
    }
}

impl Content {
    /// Parses and checks the content. Only one kind may have settings; others may be null or empty.
    pub fn parse(mut object: Object) -> Result<Self, HubError> {
        json::normalize_names(&mut object, &CONTENT_KINDS);
        let mut found = Vec::new();
        for (name, make) in KINDS {
            match object.remove(name) {
                None | Some(Value::Null) => {}
                Some(Value::Object(content)) => found.push((content.is_empty(), make(content))),
                Some(_) => return refuse(format!("content.{name} must be an object")),
            }
        }
        if found.len() > 1 {
            found.retain(|(is_empty, _)| !is_empty);
        }
        if found.len() > 1 || object.values().any(|unknown| has_settings(Some(unknown))) {
            let kinds = CONTENT_KINDS.join(", ");
            return refuse(format!("content must contain only one of {kinds}"));
        }
        let content = found.pop().map_or_else(Self::default, |(_, content)| content);
        content.settings()?;
        Ok(content)
    }

    /// Converts an empty content to one for modules if the configuration targets modules.
    pub(super) fn for_target(self, target: &ConfigurationTarget) -> Self {
        match target.source {
            TargetSource::Modules if self.object().is_empty() => Self::Module(Object::new()),
            TargetSource::Modules | TargetSource::Devices => self,
        }
    }

    /// Whether it names `$edgeAgent` or `$edgeHub`, and is therefore only for IoT Edge gateways.
    pub fn is_for_gateways(&self) -> bool {
        matches!(self, Self::Modules(modules) if modules.keys().any(|id| is_runtime_module(id)))
    }

    /// `deviceContent`, `moduleContent` or `modulesContent`.
    pub const fn kind(&self) -> &'static str {
        match self {
            Self::Device(_) => KINDS[0].0,
            Self::Module(_) => KINDS[1].0,
            Self::Modules(_) => KINDS[2].0,
        }
    }

    /// The JSON object that the service sent.
    pub const fn object(&self) -> &Object {
        match self {
            Self::Device(object) | Self::Module(object) | Self::Modules(object) => object,
        }
    }

    /// The settings for the targeted device or module, and for modules by id.
    fn settings(&self) -> Result<(Settings, BTreeMap<ModuleId, Settings>), HubError> {
        match self {
            Self::Device(object) | Self::Module(object) => {
                Ok((Settings::parse(self.kind(), object)?, BTreeMap::new()))
            }
            Self::Modules(modules) => Ok((Settings::default(), parse_modules(modules)?)),
        }
    }
}

/// Parses the settings of all modules in `modulesContent`.
pub(super) fn parse_modules(modules: &Object) -> Result<BTreeMap<ModuleId, Settings>, HubError> {
    check_module_count(modules.keys().map(String::as_str))?;
    let mut settings = BTreeMap::new();
    for (name, paths) in modules {
        let id = ModuleId::new(name)?;
        let Value::Object(paths) = paths else {
            return refuse(format!("modulesContent.{id} must be an object"));
        };
        let name = format!("modulesContent.{id}");
        let own = Settings::parse(&name, paths)?;
        // The agent starts no module at all if it cannot create the identity of one.
        if id.as_str() == EDGE_AGENT
            && let Some(Value::Object(started)) = own.patch().get("modules")
        {
            let others = modules.keys().filter(|name| !started.contains_key(*name));
            check_module_count(started.keys().chain(others).map(String::as_str))?;
        }
        settings.insert(id, own);
    }
    Ok(settings)
}

fn check_module_count<'a>(modules: impl Iterator<Item = &'a str>) -> Result<(), HubError> {
    if modules.filter(|module| !is_runtime_module(module)).count() <= MODULES_MAX {
        return Ok(());
    }
    refuse(format!(
        "too many modules in modulesContent, the maximum is {MODULES_MAX} besides $edgeAgent and $edgeHub"
    ))
}

/// The settings for one twin. Objects are split into their values, so that several configurations can set different
/// members of the same object. No path is below another one.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Settings {
    /// The values: no nulls, and no objects with members.
    pub values: BTreeMap<DesiredPath, Value>,
    /// Whether the content sets all desired properties instead of single paths. If several configurations do so for a
    /// module, only the one with the highest priority is used. Settings with single paths are added to it (layered
    /// deployments).
    pub is_base: bool,
    /// The single paths as the content has them.
    pub paths: Vec<DesiredPath>,
}

impl Settings {
    /// Parses paths with their values. Null means that there is no value.
    pub(super) fn parse(name: &str, content: &Object) -> Result<Self, HubError> {
        let mut settings = Self::default();
        for (path, value) in content {
            let below = path.strip_prefix("properties.desired").ok_or_else(|| {
                invalid(format!(
                    "{name}: {:?} must start with properties.desired",
                    truncate(path, PATH_CHARS_MAX)
                ))
            })?;
            if let Some(below) = below.strip_prefix('.').and_then(DesiredPath::parse) {
                settings.paths.extend((!value.is_null()).then(|| below.clone()));
                settings.add(below, value)?;
            } else if below.is_empty()
                && let Value::Object(members) = value
            {
                settings.is_base = true;
                members
                    .iter()
                    .try_for_each(|(key, value)| settings.add(DesiredPath::root(key), value))?;
            } else {
                return refuse(format!(
                    "{name}: {:?} is not a valid path",
                    truncate(path, PATH_CHARS_MAX)
                ));
            }
        }
        check::check(name, &settings.patch())?;
        let mut paths = settings.values.keys().zip(settings.values.keys().skip(1));
        if let Some((above, below)) = paths.find(|(above, below)| below.is_below(above)) {
            return refuse(format!("{name}: {above} and {below} cannot both have a value"));
        }
        Ok(settings)
    }

    fn add(&mut self, path: DesiredPath, value: &Value) -> Result<(), HubError> {
        match value {
            Value::Null => Ok(()),
            Value::Object(members) if !members.is_empty() => {
                members.iter().try_for_each(|(key, value)| self.add(path.member(key), value))
            }
            _ if self.values.len() == CONFIGURATION_PATHS_MAX => refuse(format!(
                "too many values for one twin, the maximum is {CONFIGURATION_PATHS_MAX}"
            )),
            value => match self.values.insert(path.clone(), value.clone()) {
                None => Ok(()),
                Some(_) => refuse(format!("{path} is set twice")),
            },
        }
    }

    /// For a deployment: whether it replaces the value that a lower one has at this path.
    pub(super) fn replaces(&self, path: &DesiredPath) -> bool {
        self.is_base || self.paths.iter().any(|own| path == own || path.is_below(own))
    }

    /// The merge patch that sets all values.
    pub fn patch(&self) -> Object {
        let mut patch = Object::new();
        self.values.iter().for_each(|(path, value)| path.set(&mut patch, value.clone()));
        patch
    }
}

/// A parsed configuration, ready to be applied to many twins.
#[derive(Clone, Debug, PartialEq)]
pub struct PreparedConfiguration {
    pub(super) id: ConfigurationId,
    pub(super) priority: u32,
    pub(super) created: UnixMs,
    pub(super) for_modules: bool,
    pub(super) restores: bool,
    /// Whether the rollout is paused or halted.
    pub(super) is_stopped: bool,
    pub(super) is_rolled_back: bool,
    pub(super) own: Settings,
    pub(super) modules: BTreeMap<ModuleId, Settings>,
}

impl PreparedConfiguration {
    pub(super) fn new(
        id: ConfigurationId,
        priority: u32,
        created: UnixMs,
        content: &Content,
        restores: bool,
    ) -> Self {
        // The content was checked when the configuration was stored.
        let (own, modules) = content.settings().unwrap_or_default();
        let for_modules = matches!(content, Content::Module(_));
        let (is_stopped, is_rolled_back) = (false, false);
        Self {
            id,
            priority,
            created,
            for_modules,
            restores,
            is_stopped,
            is_rolled_back,
            own,
            modules,
        }
    }

    pub fn id(&self) -> &ConfigurationId {
        &self.id
    }

    /// The settings for a device or module whose device or itself meets the target condition. `None` if the
    /// configuration does not apply to it. A configuration with `modulesContent` applies to the device, too, without
    /// settings.
    pub(super) fn for_identity(
        &self,
        identity: &IdentityId,
        role: Role,
    ) -> Option<ApplicableConfiguration<'_>> {
        static NOTHING: LazyLock<Settings> = LazyLock::new(Settings::default);
        let settings = match &identity.module {
            None if self.for_modules => None,
            None if self.modules.is_empty() => Some(&self.own),
            None => Some(&*NOTHING),
            Some(_) if self.for_modules => Some(&self.own),
            Some(module) => self.modules.get(module),
        }?;
        Some(ApplicableConfiguration {
            id: &self.id,
            priority: self.priority,
            created: self.created,
            settings,
            restores: self.restores,
            is_stopped: self.is_stopped,
            role,
        })
    }

    /// The modules in `modulesContent`.
    pub fn modules(&self) -> impl Iterator<Item = &ModuleId> {
        self.modules.keys()
    }
}
