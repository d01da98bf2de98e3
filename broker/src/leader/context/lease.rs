//! The lease of a node on the facts of the hub. `leader/dispatch/facts.rs` explains the protocol.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::timeout;

use crate::clock::running_ms;

/// Longer than an election, so that the loss of the system partition's leader pauses no other partition. A change of a fact
/// waits this long for a node that has just failed.
pub(crate) const LEASE_TIME: Duration = Duration::from_millis(1600);

/// While it is valid, this node has every policy, route and setting whose change was acknowledged. Otherwise it answers
/// nothing. A hub without other nodes has a lease without an end.
pub(crate) struct FactsLease {
    /// The end, as [`running_ms`].
    until: AtomicU64,
    renewed: Notify,
}

impl Default for FactsLease {
    fn default() -> Self {
        Self { until: AtomicU64::new(u64::MAX), renewed: Notify::new() }
    }
}

impl FactsLease {
    pub(crate) fn is_valid(&self) -> bool {
        let until = self.until.load(Ordering::Acquire);
        until == u64::MAX || running_ms() < until
    }

    /// Sets the end to [`LEASE_TIME`] after the time at which the renewal was requested. `None` removes the end.
    pub(crate) fn renew(&self, requested_ms: Option<u64>) {
        let until = requested_ms.map_or(u64::MAX, |at| at + LEASE_TIME.as_millis() as u64);
        self.until.store(until, Ordering::Release);
        self.renewed.notify_waiters();
    }

    /// Gives a lease without an end one.
    pub(crate) fn limit(&self) {
        let _ = self.until.compare_exchange(
            u64::MAX,
            running_ms(),
            Ordering::AcqRel,
            Ordering::Relaxed,
        );
    }

    pub(crate) fn end(&self) {
        self.until.store(running_ms(), Ordering::Release);
    }

    /// The time since the last contact with the majority, as far as it exceeds [`LEASE_TIME`].
    pub(crate) fn overdue(&self) -> Duration {
        Duration::from_millis(running_ms().saturating_sub(self.until.load(Ordering::Acquire)))
    }

    /// Waits until the lease is valid. Returns `false` if it is overdue by `patience`.
    pub(crate) async fn wait(&self, patience: Duration) -> bool {
        while !self.is_valid() {
            let renewed = self.renewed.notified();
            let Some(left) = patience.checked_sub(self.overdue()) else { return false };
            if !self.is_valid() && timeout(left, renewed).await.is_err() {
                return false;
            }
        }
        true
    }
}
