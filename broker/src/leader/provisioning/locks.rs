//! Lets the requests with one registration id wait for each other. Across leaders, the ETags of the records keep them apart.

use std::collections::HashMap;
use std::sync::Arc;

use ironhub_domain::ids::DeviceId;
use ironhub_domain::provisioning::{Refusal, RefusalCause, RegistrationId};
use parking_lot::Mutex;
use tokio::sync::OwnedMutexGuard;

/// Requests of one device that run or wait.
const USERS_MAX: usize = 16;

/// The locks of one id.
#[derive(Clone, Default)]
struct Queue {
    /// Only requests of the device take it. They hold it while they wait for their turn.
    device: Arc<tokio::sync::Mutex<()>>,
    /// Held while a request reads and writes the records.
    records: Arc<tokio::sync::Mutex<()>>,
    /// The number of requests that hold a lock or wait for one.
    users: usize,
}

/// The locks that are in use. Only authenticated requests get here, and the limits of connections bound their number.
#[derive(Default)]
pub(super) struct RegistrationLocks(Mutex<HashMap<DeviceId, Queue>>);

/// The place of one request in the queue of an id.
pub(super) struct RegistrationLock<'a> {
    locks: &'a RegistrationLocks,
    key: DeviceId,
    queue: Queue,
    device: Option<OwnedMutexGuard<()>>,
    records: Option<OwnedMutexGuard<()>>,
}

impl RegistrationLocks {
    /// Waits for the earlier requests of the device. The caller then needs [`RegistrationLock::lock_records`].
    pub(super) async fn lock(&self, id: &RegistrationId) -> Result<RegistrationLock<'_>, Refusal> {
        let mut lock = self.join(id);
        if lock.queue.users > USERS_MAX {
            let why = format!("more than {USERS_MAX} requests of this device at the same time");
            return Err(RefusalCause::Throttled.because(why));
        }
        lock.device = Some(lock.queue.device.clone().lock_owned().await);
        Ok(lock)
    }

    /// Waits only for the request that is running, so that a device cannot delay its revocation by filling the queue.
    pub(super) async fn lock_for_service(&self, id: &RegistrationId) -> RegistrationLock<'_> {
        let mut lock = self.join(id);
        lock.lock_records().await;
        lock
    }

    /// The result exists before any wait, so that a caller that stops waiting leaves the queue.
    fn join(&self, id: &RegistrationId) -> RegistrationLock<'_> {
        let key = id.key().clone();
        let mut locks = self.0.lock();
        let queue = locks.entry(key.clone()).or_default();
        queue.users += 1;
        RegistrationLock { locks: self, key, queue: queue.clone(), device: None, records: None }
    }
}

impl RegistrationLock<'_> {
    pub(super) async fn lock_records(&mut self) {
        self.records = Some(self.queue.records.clone().lock_owned().await);
    }

    pub(super) fn unlock_records(&mut self) {
        self.records = None;
    }
}

impl Drop for RegistrationLock<'_> {
    fn drop(&mut self) {
        drop((self.records.take(), self.device.take()));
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
        let first = locks.lock(&lower).now_or_never().unwrap().unwrap();
        assert!(locks.lock(&other).now_or_never().is_some());
        let mut waiting: Vec<_> = (1..USERS_MAX).map(|_| Box::pin(locks.lock(&upper))).collect();
        assert!(waiting.iter_mut().all(|it| it.now_or_never().is_none()));
        assert!(matches!(locks.lock(&lower).now_or_never(), Some(Err(_))));
        drop(first);
        assert!(matches!((&mut waiting[0]).now_or_never(), Some(Ok(_))));
        drop(waiting);
        assert!(locks.0.lock().is_empty());
    }
}
