//! The scope of an edge device, in pages: the device itself, its children, and their modules.

use std::fmt;

use crate::device::{DeviceIdentity, ModuleIdentity};
use crate::error::{HubError, invalid};
use crate::ids::{DeviceId, IdentityId, ModuleId};

/// Whether `edge` is the parent of `device`. Disabled edge devices are excluded, because `$edgeHub` does not start if
/// it cannot read the scope of a child.
pub fn is_child(device: &DeviceIdentity, edge: &DeviceIdentity) -> bool {
    let is_named = edge.own_scope().is_some_and(|own| device.parent_scope() == Some(own));
    is_named && device.id != edge.id && (device.is_enabled() || !device.iot_edge)
}

/// The position at which a page of a scope starts. Clients send it back, so it must not be trusted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ScopePosition {
    /// 0 is the edge device itself; each further part has its children in one device partition.
    pub part: u32,
    /// The last entry of the previous page, if it was in the same part.
    pub after: Option<IdentityId>,
}

impl ScopePosition {
    /// Parses the output of [`fmt::Display`]: `{part}[/{device}[/{module}]]`.
    pub fn parse(text: &str) -> Result<Self, HubError> {
        Self::read(text).ok_or_else(|| invalid("invalid continuation token"))
    }

    fn read(text: &str) -> Option<Self> {
        let mut pieces = text.split('/');
        let part = pieces.next()?.parse().ok()?;
        let device = pieces.next().map(DeviceId::new).transpose().ok()?;
        let module = pieces.next().map(ModuleId::new).transpose().ok()?;
        let after = device.map(|device| IdentityId { device, module });
        pieces.next().is_none().then_some(Self { part, after })
    }
}

impl fmt::Display for ScopePosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.after {
            Some(after) => write!(f, "{}/{after}", self.part),
            None => self.part.fmt(f),
        }
    }
}

/// A page of a scope. It ignores records that are not in the scope.
#[derive(Clone, Debug)]
pub struct ScopePage {
    edge: DeviceIdentity,
    entries_max: usize,
    at: ScopePosition,
    pub devices: Vec<DeviceIdentity>,
    /// The modules on the page. Their devices can be on an earlier page.
    pub modules: Vec<ModuleIdentity>,
}

impl ScopePage {
    /// An empty page for the scope of `edge`, with at most `entries_max` devices and modules.
    pub fn new(edge: DeviceIdentity, from: ScopePosition, entries_max: usize) -> Self {
        Self { edge, entries_max, at: from, devices: Vec::new(), modules: Vec::new() }
    }

    pub fn edge(&self) -> &DeviceIdentity {
        &self.edge
    }

    /// The position after the last entry.
    pub fn position(&self) -> &ScopePosition {
        &self.at
    }

    /// The number of entries that still fit on the page.
    pub fn room(&self) -> usize {
        self.entries_max.saturating_sub(self.devices.len() + self.modules.len())
    }

    /// Continues with the next part.
    pub fn end_part(&mut self) {
        self.at = ScopePosition { part: self.at.part + 1, after: None };
    }

    /// Adds a device and its modules, if they are in the scope, after the position of the page, and fit. The caller
    /// passes devices and modules in the order of their ids. The modules of an edge device below `edge` are not
    /// included, because they are in the scope of that device.
    pub fn take(&mut self, device: DeviceIdentity, modules: Vec<ModuleIdentity>) {
        let is_own = device.id == self.edge.id;
        if !is_own && !is_child(&device, &self.edge) {
            return;
        }
        let last = self.at.after.as_ref().filter(|after| after.device == device.id);
        let is_new = last.is_none();
        let last = last.and_then(|after| after.module.clone());
        let has_modules = is_own || !device.iot_edge;
        if is_new {
            if self.room() == 0 {
                return;
            }
            self.at.after = Some(device.id.clone().into());
            self.devices.push(device);
        }
        for module in modules {
            if !has_modules || last.as_ref().is_some_and(|last| module.id <= *last) {
                continue;
            }
            if self.room() == 0 {
                return;
            }
            self.at.after = Some(IdentityId::module(module.device.clone(), module.id.clone()));
            self.modules.push(module);
        }
    }
}
