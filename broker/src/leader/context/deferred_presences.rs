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

pub(crate) struct PresenceUpdate {
    pub(crate) identity: IdentityId,
    pub(crate) presence: Presence,
    pub(crate) command: Bytes,
    /// Shows the last activity to queries until the record has it.
    pub(crate) unsaved: Option<UnsavedActivity>,
}

/// The newest update of each identity that has got no turn, or that the full queue has refused.
pub(crate) struct DeferredPresences {
    updates: Mutex<BTreeMap<IdentityId, PresenceUpdate>>,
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
        let known = updates.get(&update.identity);
        if known.is_none_or(|known| known.presence.sequence < update.presence.sequence) {
            updates.insert(update.identity.clone(), update);
        }
    }

    pub(crate) fn presence(&self, identity: &IdentityId) -> Option<Presence> {
        self.updates.lock().get(identity).map(|update| update.presence.clone())
    }

    pub(crate) fn remove(&self, identity: &IdentityId) -> Option<PresenceUpdate> {
        self.updates.lock().remove(identity)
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
