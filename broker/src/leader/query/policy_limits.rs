//! Limits the concurrent queries of each shared access policy, so that one policy does not delay the queries of others.
//!
//! The first step of a query starts soon, and most queries by id or indexed tag need no further steps. A query that
//! needs more steps is a scan. Each policy can run [`SCANS_MAX`] scans at the same time, and its other scans wait. The
//! permit of a query ends with its request.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

use ironhub_domain::HubError;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Maximum number of running and waiting queries of a policy. The next one fails with [`HubError::Busy`].
pub(super) const QUERIES_MAX: usize = 32;
/// Maximum number of concurrent scans of a policy.
pub(super) const SCANS_MAX: usize = 2;
/// Memory of the parsed rows in all unfinished pages of a policy. Above it, each page ends after its first row.
const MEMORY_BYTES_MAX: usize = 32 * 1024 * 1024;

/// The limits of all policies that have running queries.
#[derive(Default)]
pub(super) struct PolicyLimits(Mutex<HashMap<String, Arc<PolicyLimit>>>);

struct PolicyLimit {
    queries: Arc<Semaphore>,
    scans: Arc<Semaphore>,
    memory_bytes: AtomicUsize,
}

impl Default for PolicyLimit {
    fn default() -> Self {
        Self {
            queries: Arc::new(Semaphore::new(QUERIES_MAX)),
            scans: Arc::new(Semaphore::new(SCANS_MAX)),
            memory_bytes: AtomicUsize::new(0),
        }
    }
}

pub(super) struct QueryPermit {
    policy_limit: Arc<PolicyLimit>,
    _query: OwnedSemaphorePermit,
}

impl PolicyLimits {
    /// Starts a query. Returns [`HubError::Busy`] if the policy has [`QUERIES_MAX`] concurrent queries.
    pub(super) fn acquire(&self, policy: &str) -> Result<QueryPermit, HubError> {
        let policy_limit = self.find(policy);
        let query = policy_limit.queries.clone().try_acquire_owned().map_err(|_| HubError::Busy)?;
        Ok(QueryPermit { policy_limit, _query: query })
    }

    pub(super) fn begin_page(&self, policy: &str) -> PageMemory {
        PageMemory { policy_limit: self.find(policy), bytes: 0 }
    }

    fn find(&self, policy: &str) -> Arc<PolicyLimit> {
        let mut policy_limits = self.0.lock();
        policy_limits.retain(|_, policy_limit| Arc::strong_count(policy_limit) > 1);
        policy_limits.entry(policy.to_owned()).or_default().clone()
    }

    /// The number of running and waiting queries.
    #[cfg(test)]
    pub(super) fn queries(&self) -> usize {
        let policy_limits = self.0.lock();
        policy_limits
            .values()
            .map(|policy_limit| QUERIES_MAX - policy_limit.queries.available_permits())
            .sum()
    }
}

/// The memory of one page, which counts for its policy until it is dropped.
pub(super) struct PageMemory {
    policy_limit: Arc<PolicyLimit>,
    bytes: usize,
}

impl PageMemory {
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn add(&mut self, bytes: usize) {
        self.bytes += bytes;
        self.policy_limit.memory_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Whether the page has `page_bytes_max`, or must end early because of the other pages of its policy.
    pub(super) fn is_full(&self, page_bytes_max: usize) -> bool {
        let of_policy = self.policy_limit.memory_bytes.load(Ordering::Relaxed);
        self.bytes >= page_bytes_max || self.bytes > 0 && of_policy >= MEMORY_BYTES_MAX
    }
}

impl Drop for PageMemory {
    fn drop(&mut self) {
        self.policy_limit.memory_bytes.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

impl QueryPermit {
    /// Waits until the policy may run another scan. Returns `None` at the deadline.
    pub(super) async fn scan(&self, deadline: Instant) -> Option<OwnedSemaphorePermit> {
        let permit = self.policy_limit.scans.clone().acquire_owned();
        tokio::time::timeout_at(deadline.into(), permit).await.ok()?.ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pages_of_a_policy_share_their_memory() {
        let limits = PolicyLimits::default();
        let [mut large, mut small, mut other] =
            ["a", "a", "b"].map(|policy| limits.begin_page(policy));
        large.add(MEMORY_BYTES_MAX);
        assert!(!small.is_full(usize::MAX), "each page gets a row");
        small.add(1);
        other.add(1);
        assert!(small.is_full(usize::MAX) && !other.is_full(usize::MAX));
        drop(large);
        assert!(!small.is_full(usize::MAX));
    }
}
