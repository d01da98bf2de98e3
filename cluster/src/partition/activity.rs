//! Tracks which replicas respond to the leader.

use std::collections::BTreeMap;

use raft::{RawNode, Storage};

use super::limits::HEARTBEAT_TICKS;

/// Ticks without a response after which a replica counts as inactive: three heartbeats.
const INACTIVE_TICKS: u64 = 3 * HEARTBEAT_TICKS as u64;

/// The last tick in which each replica was active. Raft's flag `recent_active` is not enough: each quorum check clears
/// it, so all replicas would seem inactive until the next heartbeat.
#[derive(Debug, Default)]
pub(super) struct Activity(BTreeMap<u64, u64>);

impl Activity {
    /// Called with each tick while this replica leads.
    pub(super) fn record<S: Storage>(&mut self, raft: &RawNode<S>, tick: u64) {
        let active = raft.raft.prs().iter().filter(|(_, progress)| progress.recent_active);
        self.0.extend(active.map(|(replica, _)| (*replica, tick)));
    }

    pub(super) fn is_active(&self, replica: u64, tick: u64) -> bool {
        self.0.get(&replica).is_some_and(|last| tick <= last + INACTIVE_TICKS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replica_is_inactive_after_three_heartbeats_without_a_response() {
        let activity = Activity([(2, 100)].into());
        assert!(activity.is_active(2, 100) && activity.is_active(2, 100 + INACTIVE_TICKS));
        assert!(!activity.is_active(2, 101 + INACTIVE_TICKS) && !activity.is_active(3, 100));
    }
}
