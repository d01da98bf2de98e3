//! Updates of presence records that wait outside the queue of the partition. When many devices disconnect at once, their
//! updates would otherwise hold up the requests of all others.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use ironhub_domain::device::Presence;
use ironhub_domain::ids::{DeviceId, IdentityId};
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::UnsavedActivity;

/// Disconnects by clients that can be in the queue of the partition at the same time.
const QUEUED_DISCONNECTS_MAX: usize = 128;

/// An identity with this many waiting updates cannot log in, because each login adds two.
const UPDATES_MAX: usize = 16;

pub(crate) struct PresenceUpdate {
    pub(crate) identity: IdentityId,
    pub(crate) presence: Presence,
    pub(crate) command: Bytes,
    /// The command also stores an event, so no later update replaces it.
    pub(crate) has_event: bool,
    /// Shows the last activity to queries until the record has it.
    pub(crate) unsaved: Option<UnsavedActivity>,
}

/// The updates of each identity that have got no turn, or that the full queue has refused, the oldest first.
pub(crate) struct DeferredPresences {
    updates: Mutex<BTreeMap<IdentityId, Vec<PresenceUpdate>>>,
    turns: Arc<Semaphore>,
}

impl Default for DeferredPresences {
    fn default() -> Self {
        Self { updates: Mutex::default(), turns: Arc::new(Semaphore::new(QUEUED_DISCONNECTS_MAX)) }
    }
}

impl DeferredPresences {
    /// Permits one disconnect in the queue, until the result is dropped.
    pub(crate) fn take_turn(&self) -> Option<OwnedSemaphorePermit> {
        self.turns.clone().try_acquire_owned().ok()
    }

    pub(crate) fn insert(&self, update: PresenceUpdate) {
        let mut updates = self.updates.lock();
        let own = updates.entry(update.identity.clone()).or_insert_with(|| Vec::with_capacity(1));
        let sequence = update.presence.sequence;
        own.retain(|known| known.has_event || known.presence.sequence > sequence);
        own.insert(own.partition_point(|known| known.presence.sequence <= sequence), update);
    }

    /// The newest presence that waits.
    pub(crate) fn presence(&self, identity: &IdentityId) -> Option<Presence> {
        Some(self.updates.lock().get(identity)?.last()?.presence.clone())
    }

    pub(crate) fn is_full(&self, identity: &IdentityId) -> bool {
        self.updates.lock().get(identity).is_some_and(|own| own.len() >= UPDATES_MAX)
    }

    pub(crate) fn take(&self, identity: &IdentityId) -> Vec<PresenceUpdate> {
        self.updates.lock().remove(identity).unwrap_or_default()
    }

    /// The identities with an update, in the order of their records.
    pub(crate) fn list(&self) -> Vec<IdentityId> {
        self.updates.lock().keys().cloned().collect()
    }

    /// Like [`Self::list`], for one device and its modules.
    pub(crate) fn list_of(&self, device: &DeviceId) -> Vec<IdentityId> {
        let updates = self.updates.lock();
        let identities = updates.range(IdentityId::device(device.clone())..).map(|(id, _)| id);
        identities.take_while(|identity| identity.device == *device).cloned().collect()
    }
}
