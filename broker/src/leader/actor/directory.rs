//! The active devices of a partition.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use actix::{Actor, ArbiterHandle};
use ironhub_domain::HubError;
use ironhub_domain::ids::DeviceId;
use parking_lot::Mutex;

use super::device::DeviceActor;
use super::handle::{DeviceHandle, Slot};
use crate::leader::context::PartitionContext;
use crate::leader::context::WrittenBytes;
use ironhub_api::session::CloseReason;

/// Maximum number of active devices of a partition; the next one gets "busy". Connections and requests of a node need
/// far fewer, because idle actors leave memory.
const ACTIVE_MAX: usize = 1 << 20;

/// The active devices of a partition, and the worker that runs their actors.
pub(crate) struct Directory {
    context: Arc<PartitionContext>,
    arbiter: ArbiterHandle,
    slots: Mutex<HashMap<DeviceId, Arc<Slot>>>,
}

impl Directory {
    pub(crate) fn new(context: Arc<PartitionContext>, arbiter: ArbiterHandle) -> Self {
        Self { context, arbiter, slots: Mutex::new(HashMap::new()) }
    }

    /// Returns the actor of a device, and activates it if necessary.
    pub(crate) fn handle(&self, device: &DeviceId) -> Result<DeviceHandle, HubError> {
        let mut slots = self.slots.lock();
        let now = self.context.facts().clock_seconds();
        if let Some(slot) = slots.get(device) {
            return Ok(DeviceHandle::new(slot.clone(), now));
        }
        if slots.len() >= ACTIVE_MAX {
            return Err(HubError::Busy);
        }
        // Loaded under the lock, so that two activations of a device cannot see different states.
        let identity = self.context.load_identity(device)?;
        let context = self.context.clone();
        let id = device.clone();
        let addr = DeviceActor::start_in_arbiter(&self.arbiter, move |_| {
            DeviceActor::new(id, context, identity)
        });
        let slot = Arc::new(Slot {
            addr,
            budget: self.context.budget().clone(),
            shares: self.context.facts().condition.disk.clone(),
            written: WrittenBytes::default(),
            used: AtomicU64::new(now),
        });
        slots.insert(device.clone(), slot.clone());
        Ok(DeviceHandle::new(slot, now))
    }

    /// Returns the actor of a device if it is active.
    pub(crate) fn active(&self, device: &DeviceId) -> Option<DeviceHandle> {
        let slots = self.slots.lock();
        slots
            .get(device)
            .map(|slot| DeviceHandle::new(slot.clone(), self.context.facts().clock_seconds()))
    }

    /// Removes actors from memory that have been idle for `idle` and have no handles. Actors of devices that have
    /// written more than their share of a nearly full disk stay: otherwise a new connection would give the device
    /// another share. Handles are created under the same lock, so no handle can appear between the check and the
    /// removal. An actor without addresses stops by itself.
    pub(crate) fn passivate(&self, idle: Duration) {
        let before = self.context.facts().clock_seconds().saturating_sub(idle.as_secs());
        let mut slots = self.slots.lock();
        slots.retain(|_, slot| {
            Arc::strong_count(slot) > 1
                || slot.used.load(Ordering::Relaxed) > before
                || slot.written.matters(&slot.shares)
        });
        if slots.capacity() > 4 * slots.len().max(64) {
            slots.shrink_to_fit();
        }
    }

    /// Removes a device from memory immediately if it has no handles. For callers that process many devices once.
    pub(crate) fn release(&self, device: &DeviceId) {
        let mut slots = self.slots.lock();
        let is_idle =
            |slot: &Arc<Slot>| Arc::strong_count(slot) == 1 && !slot.written.matters(&slot.shares);
        if slots.get(device).is_some_and(is_idle) {
            slots.remove(device);
        }
    }

    /// The number of active devices.
    pub(crate) fn len(&self) -> usize {
        self.slots.lock().len()
    }

    /// The context that the actors of this partition share.
    pub(crate) fn context(&self) -> &Arc<PartitionContext> {
        &self.context
    }

    /// Closes all sessions of the partition.
    pub(crate) async fn close_sessions(&self, reason: CloseReason) {
        for handle in self.all() {
            handle.close_sessions(reason).await;
        }
    }

    /// Closes the sessions that depend on a removed policy key or certificate authority. This includes devices that are
    /// connecting, because a device is active before its credentials are verified.
    pub(crate) async fn review_sessions(&self) {
        for handle in self.all() {
            handle.review_sessions().await;
        }
    }

    fn all(&self) -> Vec<DeviceHandle> {
        let now = self.context.facts().clock_seconds();
        self.slots.lock().values().map(|slot| DeviceHandle::new(slot.clone(), now)).collect()
    }
}
