//! Updates of presence records for which the queue of the partition had no room, as when all its devices disconnect at once.

use std::collections::BTreeMap;

use bytes::Bytes;
use ironhub_domain::ids::IdentityId;
use parking_lot::Mutex;

pub(crate) struct PresenceUpdate {
    pub(crate) identity: IdentityId,
    /// The sequence number of the presence.
    pub(crate) sequence: u64,
    pub(crate) command: Bytes,
}

/// The newest refused update of each identity.
#[derive(Default)]
pub(crate) struct RefusedPresences(Mutex<BTreeMap<IdentityId, PresenceUpdate>>);

impl RefusedPresences {
    pub(crate) fn insert(&self, update: PresenceUpdate) {
        let mut updates = self.0.lock();
        if updates.get(&update.identity).is_none_or(|known| known.sequence < update.sequence) {
            updates.insert(update.identity.clone(), update);
        }
    }

    pub(crate) fn take(&self) -> impl Iterator<Item = PresenceUpdate> + use<> {
        std::mem::take(&mut *self.0.lock()).into_values()
    }
}
