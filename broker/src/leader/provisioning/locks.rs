//! Lets the requests with one registration id wait for each other. Across leaders, the ETags of the records keep them apart.

use std::collections::HashMap;
use std::sync::Arc;

use ironhub_domain::ids::DeviceId;
use ironhub_domain::provisioning::{Refusal, RefusalCause, RegistrationId};
use parking_lot::Mutex;
use tokio::sync::OwnedMutexGuard;

/// Requests of one device that run or wait.
const USERS_MAX: usize = 16;

/// The id, and the [share](ironhub_domain::provisioning::EnrollmentId::share) of a device's enrollment, because the key of each
/// group is valid for any id. `None` stands for the records of the id.
type Key = (DeviceId, Option<String>);

/// The locks that are in use. Only authenticated requests get here, and the limits of connections bound their number.
#[derive(Default)]
pub(super) struct RegistrationLocks(Mutex<HashMap<Key, Queue>>);

#[derive(Clone, Default)]
struct Queue {
    lock: Arc<tokio::sync::Mutex<()>>,
    /// The number of requests that hold the lock or may wait for it.
    users: usize,
}

/// The place of one request in a queue.
struct Place<'a> {
    locks: &'a RegistrationLocks,
    key: Key,
    queue: Queue,
    guard: Option<OwnedMutexGuard<()>>,
}

/// The locks of one request.
pub(super) struct RegistrationLock<'a> {
    /// Only requests of the device take it. They hold it while they wait for their turn.
    _device: Option<Place<'a>>,
    /// Held while a request reads and writes the records.
    records: Place<'a>,
}

impl RegistrationLocks {
    /// Waits for the earlier requests of the device. The caller then needs [`RegistrationLock::lock_records`].
    pub(super) async fn lock(
        &self,
        id: &RegistrationId,
        share: &str,
    ) -> Result<RegistrationLock<'_>, Refusal> {
        let mut device = self.join(id, Some(share));
        if device.queue.users > USERS_MAX {
            let why = format!("more than {USERS_MAX} requests of this device at the same time");
            return Err(RefusalCause::Throttled.because(why));
        }
        device.lock().await;
        Ok(RegistrationLock { _device: Some(device), records: self.join(id, None) })
    }

    /// Waits only for the request that is running, so that a device cannot delay its revocation by filling the queue.
    pub(super) async fn lock_for_service(&self, id: &RegistrationId) -> RegistrationLock<'_> {
        let mut lock = RegistrationLock { _device: None, records: self.join(id, None) };
        lock.lock_records().await;
        lock
    }

    /// The result exists before any wait, so that a caller that stops waiting leaves the queue.
    fn join(&self, id: &RegistrationId, share: Option<&str>) -> Place<'_> {
        let key = (id.key().clone(), share.map(str::to_owned));
        let mut locks = self.0.lock();
        let queue = locks.entry(key.clone()).or_default();
        queue.users += 1;
        Place { locks: self, key, queue: queue.clone(), guard: None }
    }
}

impl RegistrationLock<'_> {
    pub(super) async fn lock_records(&mut self) {
        self.records.lock().await;
    }

    pub(super) fn unlock_records(&mut self) {
        self.records.guard = None;
    }
}

impl Place<'_> {
    async fn lock(&mut self) {
        self.guard = Some(self.queue.lock.clone().lock_owned().await);
    }
}

impl Drop for Place<'_> {
    fn drop(&mut self) {
        self.guard = None;
        let mut locks = self.locks.0.lock();
        if let Some(queue) = locks.get_mut(&self.key) {
            queue.users -= 1;
            if queue.users == 0 {
                locks.remove(&self.key);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn requests_with_one_id_wait_for_each_other_and_leave_nothing_behind() {
        let locks = RegistrationLocks::default();
        let [lower, upper, other] = ["a", "A", "b"].map(|id| RegistrationId::new(id).unwrap());
        let first = locks.lock(&lower, "g").now_or_never().unwrap().unwrap();
        assert!(locks.lock(&other, "g").now_or_never().is_some());
        let mut waiting: Vec<_> =
            (1..USERS_MAX).map(|_| Box::pin(locks.lock(&upper, "g"))).collect();
        assert!(waiting.iter_mut().all(|waiter| waiter.now_or_never().is_none()));
        assert!(matches!(locks.lock(&lower, "g").now_or_never(), Some(Err(_))));
        assert!(matches!(locks.lock(&lower, "other group").now_or_never(), Some(Ok(_))));
        drop(first);
        assert!(matches!((&mut waiting[0]).now_or_never(), Some(Ok(_))));
        drop(waiting);
        assert!(locks.0.lock().is_empty());
    }
}
