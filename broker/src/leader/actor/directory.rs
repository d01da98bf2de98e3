//! The active devices of a partition, in one term of its leader.

use std::collections::{BTreeMap, BinaryHeap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use actix::{Actor, Arbiter, ArbiterHandle};
use ironhub_api::session::SessionStart;
use ironhub_domain::HubError;
use ironhub_domain::device::DeviceIdentity;
use ironhub_domain::device::rate_limit::Volume;
use ironhub_domain::ids::DeviceId;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::device_actor::DeviceActor;
use super::handle::{DeviceHandle, Slot};
use super::identities::Identities;
use crate::leader::context::PartitionContext;
use crate::leader::event_source::Receivers;

/// Maximum number of active devices of a partition; the next one gets "busy". Connections and requests of a node need
/// far fewer, because idle actors leave memory.
const ACTIVE_MAX: usize = 1 << 20;
/// Actors that are woken together to review their sessions. Requests of other devices wait behind them.
const REVIEWS_AT_ONCE: usize = 256;
/// Longest wait for them. One that waits for a commit must not delay a revocation.
const REVIEW_TIME: Duration = Duration::from_millis(50);

/// The active devices of a partition.
pub(crate) struct Directory {
    context: Arc<PartitionContext>,
    /// The worker that runs their actors, unless [a login](Self::handle_for_login) chooses another one.
    arbiter: ArbiterHandle,
    active: Mutex<ActiveDevices>,
    /// They end with the term, like the actors.
    pub(crate) receivers: Receivers,
}

#[derive(Default)]
struct ActiveDevices {
    slots: HashMap<DeviceId, Arc<Slot>>,
    /// Increases whenever actors are removed.
    removals: u64,
}

impl Directory {
    pub(crate) fn new(context: Arc<PartitionContext>, arbiter: ArbiterHandle) -> Self {
        Self { context, arbiter, active: Mutex::default(), receivers: Receivers::default() }
    }

    /// Returns the actor of a device, and activates it if necessary. The device need not exist.
    pub(crate) fn handle(&self, device: &DeviceId) -> Result<DeviceHandle, HubError> {
        self.activate(&mut self.active.lock(), device, None, &self.arbiter)
    }

    /// Returns the actor of an existing device. The caller may not be authenticated yet, so an unknown device id neither
    /// creates an actor nor holds the lock during a read.
    pub(crate) fn handle_if_registered(&self, device: &DeviceId) -> Result<DeviceHandle, HubError> {
        self.handle_on(device, &self.arbiter)
    }

    /// Like [`Self::handle_if_registered`]. An MQTT connection has only one device, so a new actor starts on its thread, and
    /// its requests wake no other one. The many devices of other connections stay spread over all workers.
    pub(crate) fn handle_for_login(
        &self,
        device: &DeviceId,
        start: SessionStart,
    ) -> Result<DeviceHandle, HubError> {
        let current = Arbiter::try_current().filter(|_| start != SessionStart::None);
        self.handle_on(device, current.as_ref().unwrap_or(&self.arbiter))
    }

    /// An actor that is not active yet starts on `arbiter`.
    fn handle_on(
        &self,
        device: &DeviceId,
        arbiter: &ArbiterHandle,
    ) -> Result<DeviceHandle, HubError> {
        let removals = {
            let active = self.active.lock();
            if let Some(slot) = active.slots.get(device) {
                return Ok(self.new_handle(slot));
            }
            active.removals
        };
        self.check_lead()?;
        let Some(identity) = self.context.load_identity(device)? else {
            return Err(HubError::DeviceNotFound(device.to_string()));
        };
        let mut active = self.active.lock();
        // Only its actor changes an identity. One may have come and gone during the read.
        let current = (active.removals == removals).then_some(identity);
        self.activate(&mut active, device, current, arbiter)
    }

    /// Returns the actor of a device if it is active.
    pub(crate) fn active(&self, device: &DeviceId) -> Option<DeviceHandle> {
        self.active.lock().slots.get(device).map(|slot| self.new_handle(slot))
    }

    /// Starts an actor unless the device has one. `identity` saves a read if the caller knows the current one.
    fn activate(
        &self,
        active: &mut ActiveDevices,
        device: &DeviceId,
        identity: Option<DeviceIdentity>,
        arbiter: &ArbiterHandle,
    ) -> Result<DeviceHandle, HubError> {
        if let Some(slot) = active.slots.get(device) {
            return Ok(self.new_handle(slot));
        }
        self.check_lead()?;
        if active.slots.len() >= ACTIVE_MAX {
            return Err(HubError::Busy);
        }
        let identity = match identity {
            Some(identity) => Some(identity),
            // Loaded under the lock, so that two activations of a device cannot see different states.
            None => self.context.load_identity(device)?,
        };
        let identities = Identities::new(device.clone(), self.context.clone(), identity);
        let addr = DeviceActor::start_in_arbiter(arbiter, |_| DeviceActor::new(identities));
        let slot = Slot::new(addr, &self.context);
        let handle = self.new_handle(&slot);
        active.slots.insert(device.clone(), slot);
        Ok(handle)
    }

    /// Begins to remove the actors from memory that have been idle for `idle` and are not needed.
    pub(crate) fn passivate(self: &Arc<Self>, idle: Duration) {
        let before = self.context.facts().clock_seconds().saturating_sub(idle.as_secs());
        let slots = &mut self.active.lock().slots;
        if slots.capacity() > 4 * slots.len().max(64) {
            slots.shrink_to_fit();
        }
        for (device, slot) in &*slots {
            if !slot.is_needed() && !slot.is_used_after(before) {
                self.retire(device, slot, None);
            }
        }
    }

    /// Removes a device from memory if it is not needed. For callers that process many devices once.
    pub(crate) async fn release(self: Arc<Self>, device: &DeviceId) {
        let (done, removed) = oneshot::channel();
        match self.active.lock().slots.get(device) {
            Some(slot) if !slot.is_needed() => self.retire(device, slot, Some(done)),
            _ => return,
        }
        let _ = removed.await;
    }

    /// Asks an actor without handles to remove itself, and drops `done` afterwards. The caller holds the lock.
    ///
    /// The next actor must not load a state that this one can still change. So it stays if it has a timer or a command after its
    /// last request, or has had another handle meanwhile. An actor without addresses stops by itself.
    fn retire(
        self: &Arc<Self>,
        device: &DeviceId,
        slot: &Arc<Slot>,
        done: Option<oneshot::Sender<()>>,
    ) {
        let (directory, device) = (self.clone(), device.clone());
        let (retired, uses) = (Arc::downgrade(slot), slot.uses());
        slot.run_if_idle(move || {
            let ActiveDevices { slots, removals } = &mut *directory.active.lock();
            // After an earlier removal, the device may have a new actor, which must stay.
            let slot = slots.get(&device).filter(|slot| Arc::as_ptr(slot) == retired.as_ptr());
            if slot.is_some_and(|slot| slot.uses() == uses) {
                slots.remove(&device);
                *removals += 1;
            }
            drop(done);
        });
    }

    /// The first `max` ids after `after` of the devices that may have a session.
    pub(crate) fn ids_in_use(&self, after: Option<&DeviceId>, max: usize) -> Vec<DeviceId> {
        let active = self.active.lock();
        let mut first = BinaryHeap::new();
        for (id, slot) in &active.slots {
            let is_early = first.len() < max || first.peek().is_some_and(|last| id < *last);
            if is_early && Some(id) > after && slot.is_needed() {
                first.push(id);
                if first.len() > max {
                    first.pop();
                }
            }
        }
        first.into_sorted_vec().into_iter().cloned().collect()
    }

    /// The `max` devices with the highest `rank` of their telemetry in the last minute, and whether each has reached its limit.
    pub(crate) fn top_senders(
        &self,
        rank: impl Fn(Volume) -> u64,
        max: usize,
    ) -> Vec<(DeviceId, Volume, bool)> {
        let now = self.context.facts().clock_ms();
        let active = self.active.lock();
        let mut top = BTreeMap::new();
        for (id, slot) in &active.slots {
            let (volume, is_limited) = slot.recent_usage(now);
            let is_high = top.len() < max
                || top.keys().next().is_some_and(|(lowest, _)| rank(volume) > *lowest);
            if is_high && (volume.messages > 0 || is_limited) {
                top.insert((rank(volume), id), (volume, is_limited));
                if top.len() > max {
                    top.pop_first();
                }
            }
        }
        top.into_iter()
            .map(|((_, id), (volume, is_limited))| (id.clone(), volume, is_limited))
            .collect()
    }

    /// The number of active devices.
    pub(crate) fn len(&self) -> usize {
        self.active.lock().slots.len()
    }

    /// The context that the actors of this partition share.
    pub(crate) fn context(&self) -> &Arc<PartitionContext> {
        &self.context
    }

    /// The devices for which gateways may have opened sessions.
    pub(crate) fn ids_with_gateway(&self) -> Vec<DeviceId> {
        let active = self.active.lock();
        active
            .slots
            .iter()
            .filter(|(_, slot)| slot.has_gateway())
            .map(|(id, _)| id.clone())
            .collect()
    }

    /// Closes the sessions that depend on a removed policy key or certificate authority. This includes devices that are
    /// connecting, because a device is active before its credentials are verified.
    pub(crate) async fn review_sessions(&self) {
        for (number, handle) in (1_usize..).zip(self.all()) {
            handle.review_sessions().await;
            if number.is_multiple_of(REVIEWS_AT_ONCE) {
                let _ = tokio::time::timeout(REVIEW_TIME, handle.execute(|_, _| Ok(()))).await;
            }
        }
    }

    /// Only the leader may have an actor of a device.
    fn check_lead(&self) -> Result<(), HubError> {
        let partition = self.context.partition();
        if partition.has_lead() { Ok(()) } else { Err(partition.no_leader()) }
    }

    fn all(&self) -> Vec<DeviceHandle> {
        let now = self.context.facts().clock_seconds();
        self.active.lock().slots.values().map(|slot| DeviceHandle::new(slot.clone(), now)).collect()
    }

    fn new_handle(&self, slot: &Arc<Slot>) -> DeviceHandle {
        DeviceHandle::new(slot.clone(), self.context.facts().clock_seconds())
    }
}
