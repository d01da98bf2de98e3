//! Limits the concurrent queries of each shared access policy, so that one policy does not delay the queries of others.
//!
//! The first step of a query starts soon, and most queries by id or indexed tag need no further steps. A query that
//! needs more steps is a scan. Each policy can run [`SCANS_MAX`] scans at the same time, and its other scans wait. The
//! permit of a query ends with its request.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Instant;

use ironhub_domain::HubError;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Maximum number of running and waiting queries of a policy. The next one fails with [`HubError::Busy`].
pub(super) const QUERIES_MAX: usize = 32;
/// Maximum number of concurrent scans of a policy.
pub(super) const SCANS_MAX: usize = 2;

/// The limits of all policies that have running queries.
#[derive(Default)]
pub(super) struct PolicyLimits(Mutex<HashMap<String, Arc<PolicyLimit>>>);

struct PolicyLimit {
    queries: Arc<Semaphore>,
    scans: Arc<Semaphore>,
}

impl Default for PolicyLimit {
    fn default() -> Self {
        Self {
            queries: Arc::new(Semaphore::new(QUERIES_MAX)),
            scans: Arc::new(Semaphore::new(SCANS_MAX)),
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
        let mut policy_limits = self.0.lock();
        policy_limits.retain(|_, policy_limit| Arc::strong_count(policy_limit) > 1);
        let policy_limit = policy_limits.entry(policy.to_owned()).or_default().clone();
        let query = policy_limit.queries.clone().try_acquire_owned().map_err(|_| HubError::Busy)?;
        Ok(QueryPermit { policy_limit, _query: query })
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

impl QueryPermit {
    /// Waits until the policy may run another scan. Returns `None` at the deadline.
    pub(super) async fn scan(&self, deadline: Instant) -> Option<OwnedSemaphorePermit> {
        let permit = self.policy_limit.scans.clone().acquire_owned();
        tokio::time::timeout_at(deadline.into(), permit).await.ok()?.ok()
    }
}
