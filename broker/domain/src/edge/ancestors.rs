//! The gateways above a device.

use super::is_edge_hub;
use crate::device::DeviceIdentity;
use crate::ids::{DeviceId, ModuleId};
use crate::limits::GATEWAYS_ABOVE_MAX;
use crate::registry::scope::edge_device;

/// Finds the gateways above a device. The caller reads the record that [`Ancestors::needs`] returns and passes it to
/// [`Ancestors::take`], until no record is needed.
///
/// The search ends at a parent that does not exist, is disabled, or is not an edge device. Devices above it are not
/// gateways of the device.
#[derive(Clone, Debug)]
pub struct Ancestors {
    device: DeviceId,
    is_enabled: bool,
    is_edge: bool,
    /// The nearest gateway first.
    gateways: Vec<DeviceId>,
    parent: Option<Parent>,
}

#[derive(Clone, Debug)]
struct Parent {
    id: DeviceId,
    scope: String,
}

impl Parent {
    fn of(device: &DeviceIdentity) -> Option<Self> {
        let scope = device.parent_scope()?;
        Some(Self { id: edge_device(scope)?, scope: scope.clone() })
    }

    /// If the parent was deleted and created again, it has another scope, and therefore no children.
    fn matches(&self, record: &DeviceIdentity) -> bool {
        record.id == self.id && record.is_enabled() && record.own_scope() == Some(&self.scope)
    }
}

impl Ancestors {
    /// Starts at a device. A disabled edge device has no gateways, so it cannot connect, and neither can the devices
    /// below it.
    pub fn new(device: &DeviceIdentity) -> Self {
        let is_enabled = device.is_enabled();
        Self {
            device: device.id.clone(),
            is_enabled,
            is_edge: device.iot_edge,
            gateways: Vec::new(),
            parent: Parent::of(device).filter(|_| is_enabled || !device.iot_edge),
        }
    }

    /// The device whose record is needed next; `None` if the search is finished.
    pub fn needs(&self) -> Option<&DeviceId> {
        self.parent.as_ref().map(|parent| &parent.id)
    }

    /// Takes the needed record; `None` if the device does not exist.
    pub fn take(&mut self, record: Option<&DeviceIdentity>) {
        let (Some(parent), Some(record)) = (self.parent.take(), record) else { return };
        // Stop if the parents form a circle.
        if !parent.matches(record) || record.id == self.device || self.gateways.contains(&record.id)
        {
            return;
        }
        self.gateways.push(record.id.clone());
        if self.gateways.len() < GATEWAYS_ABOVE_MAX {
            self.parent = Parent::of(record);
        }
    }

    /// The gateways above the device, the nearest first.
    pub fn gateways(&self) -> &[DeviceId] {
        &self.gateways
    }

    /// The edge devices whose `$edgeHub` may connect as the device, or as this module of the device.
    pub fn gateways_for(&self, module: Option<&ModuleId>) -> impl Iterator<Item = &DeviceId> {
        // The `$edgeHub` of an edge device connects its other modules. It cannot connect as the device itself, or as
        // `$edgeHub`.
        let own = self.is_edge && module.is_some() && !is_edge_hub(module);
        let own = own.then_some(&self.device);
        own.into_iter().chain(&self.gateways).filter(|_| self.is_enabled)
    }

    /// Whether the device is `edge` or below it, and `edge` is `gateway` or below it.
    pub fn has_path_through(&self, edge: &DeviceId, gateway: &DeviceId) -> bool {
        let own = (self.is_edge && self.is_enabled).then_some(&self.device);
        let mut path = own.into_iter().chain(&self.gateways).skip_while(|id| *id != edge);
        path.any(|id| id == gateway)
    }
}
