//! Lets the requests with one registration id wait for each other. Across leaders, the ETags of the records keep them apart.

use std::collections::HashMap;
use std::sync::Arc;

use ironhub_domain::ids::DeviceId;
use ironhub_domain::provisioning::{Refusal, RefusalCause, RegistrationId};
use parking_lot::Mutex;
use tokio::sync::OwnedMutexGuard;

/// Requests with one id that run or wait.
const USERS_MAX: usize = 16;

/// A lock, and the number of requests that hold it or wait for it.
type Queue = (Arc<tokio::sync::Mutex<()>>, usize);

/// The locks that are in use. Only authenticated requests get here, and the limits of connections bound their number.
#[derive(Default)]
pub(super) struct RegistrationLocks(Mutex<HashMap<DeviceId, Queue>>);

/// The place of one request in the queue of an id.
pub(super) struct RegistrationLock<'a> {
    locks: &'a RegistrationLocks,
    key: DeviceId,
    guard: Option<OwnedMutexGuard<()>>,
}

impl RegistrationLocks {
    pub(super) async fn lock(&self, id: &RegistrationId) -> Result<RegistrationLock<'_>, Refusal> {
        let key = id.key().clone();
        let mutex = {
            let mut locks = self.0.lock();
            let (mutex, users) = locks.entry(key.clone()).or_default();
            if *users >= USERS_MAX {
                let why = format!("more than {USERS_MAX} requests of this device at the same time");
                return Err(RefusalCause::Throttled.because(why));
            }
            *users += 1;
            mutex.clone()
        };
        // Created first, so that a caller that stops waiting leaves the queue.
        let mut lock = RegistrationLock { locks: self, key, guard: None };
        lock.guard = Some(mutex.lock_owned().await);
        Ok(lock)
    }
}

impl Drop for RegistrationLock<'_> {
    fn drop(&mut self) {
        self.guard.take();
        let mut locks = self.locks.0.lock();
        if let Some((_, users)) = locks.get_mut(&self.key) {
            *users -= 1;
            if *users == 0 {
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
