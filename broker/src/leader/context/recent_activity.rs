//! Activity of identities that is not yet in their records. Queries combine it with the records, so that they see every
//! message.
//!
//! The record of an identity is updated at most once a minute while messages arrive. From the first message that is
//! missing in the record until the next update, the identity is listed here. Each further message costs only one atomic
//! store.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use ironhub_domain::ids::IdentityId;
use ironhub_domain::time::UnixMs;
use parking_lot::Mutex;

/// The recent activity of a partition. Each entry belongs to an active identity, so their number is bounded.
#[derive(Default)]
pub(crate) struct RecentActivity {
    times: Mutex<HashMap<IdentityId, Arc<AtomicU64>>>,
}

impl RecentActivity {
    /// Adds an identity. Queries use its time until the returned guard is dropped.
    pub(crate) fn insert(self: &Arc<Self>, identity: IdentityId, at: UnixMs) -> UnsavedActivity {
        let last = Arc::new(AtomicU64::new(at.0));
        self.times.lock().insert(identity.clone(), last.clone());
        UnsavedActivity { recent_activity: self.clone(), identity, last }
    }

    /// The identities whose records are outdated, in the order of these records.
    pub(crate) fn list(&self) -> Vec<IdentityId> {
        let mut identities = Vec::from_iter(self.times.lock().keys().cloned());
        identities.sort_unstable();
        identities
    }

    /// The last activity of the identity, or `None` if its record is up to date.
    pub(crate) fn last_activity(&self, identity: &IdentityId) -> Option<UnixMs> {
        let activity = self.times.lock();
        activity.get(identity).map(|last| UnixMs(last.load(Ordering::Relaxed)))
    }
}

/// The entry of an identity whose record is outdated.
pub(crate) struct UnsavedActivity {
    recent_activity: Arc<RecentActivity>,
    identity: IdentityId,
    last: Arc<AtomicU64>,
}

impl UnsavedActivity {
    pub(crate) fn set(&self, at: UnixMs) {
        self.last.store(at.0, Ordering::Relaxed);
    }
}

impl Drop for UnsavedActivity {
    fn drop(&mut self) {
        let mut activity = self.recent_activity.times.lock();
        // A newer message may have replaced the entry while the record was written.
        if activity.get(&self.identity).is_some_and(|last| Arc::ptr_eq(last, &self.last)) {
            activity.remove(&self.identity);
        }
        if activity.capacity() > 4 * activity.len().max(64) {
            activity.shrink_to_fit();
        }
    }
}

#[cfg(test)]
mod tests {
    use ironhub_domain::ids::DeviceId;

    use super::*;

    #[test]
    fn an_identity_is_listed_until_its_last_entry_is_dropped() {
        let activity = Arc::new(RecentActivity::default());
        let id = |id: &str| IdentityId::device(DeviceId::new(id).unwrap());
        assert_eq!(activity.last_activity(&id("d")), None);
        let first = activity.insert(id("d"), UnixMs(5));
        assert_eq!(activity.last_activity(&id("d")), Some(UnixMs(5)));
        first.set(UnixMs(6));
        assert_eq!(activity.last_activity(&id("d")), Some(UnixMs(6)));
        assert_eq!(activity.last_activity(&id("e")), None);
        let second = activity.insert(id("d"), UnixMs(7));
        drop(first);
        assert_eq!(activity.last_activity(&id("d")), Some(UnixMs(7)));
        drop(second);
        assert_eq!(activity.last_activity(&id("d")), None);
    }
}
