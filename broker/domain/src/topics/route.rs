//! Finds the partitions that may have subscribers for a topic.
//!
//! A route is the hash of the levels of a filter before its first wildcard. So it has a fixed size, and no filter makes a lookup slow. It
//! can select too many partitions, which match each message again.

use std::collections::BTreeSet;

use super::name::literal_prefix;
use crate::ids::PartitionId;
use crate::partition::KeyHash;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RouteKey(pub u64);

impl RouteKey {
    pub fn of_filter(filter: &str) -> Self {
        Self(KeyHash::of(literal_prefix(filter)).0)
    }
}

/// The state of a partition's routes in the system partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RouteState {
    /// The number of changes.
    pub revision: u64,
    /// Until then, the partition gets all messages. It may have sessions from a split or a restore.
    pub is_complete: bool,
}

#[derive(Clone, Debug, Default)]
pub struct RouteChange {
    pub partition: PartitionId,
    /// The change is refused unless this is the current revision, so a former leader cannot remove routes.
    pub revision: u64,
    pub added: Vec<RouteKey>,
    pub removed: Vec<RouteKey>,
    pub is_complete: bool,
}

/// The routes of all partitions. Every node has them in memory.
#[derive(Debug, Default)]
pub struct RouteTable {
    routes: BTreeSet<(RouteKey, u32)>,
    complete: BTreeSet<PartitionId>,
}

impl RouteTable {
    pub fn apply(&mut self, change: &RouteChange) {
        let number = change.partition.number().unwrap_or_default();
        self.routes.extend(change.added.iter().map(|key| (*key, number)));
        for key in &change.removed {
            self.routes.remove(&(*key, number));
        }
        self.complete.extend(change.is_complete.then_some(change.partition));
    }

    /// Replaces `found` with those of the first `count` partitions that need a message.
    pub fn find(&self, topic: &str, count: u32, found: &mut Vec<PartitionId>) {
        found.clear();
        if self.complete.len() != count as usize
            || self.complete.last().is_some_and(|last| !last.exists(count))
        {
            found.extend(PartitionId::devices(count).filter(|id| !self.complete.contains(id)));
        }
        for end in topic.match_indices('/').map(|(at, _)| at).chain([0, topic.len()]) {
            let key = RouteKey(KeyHash::of(&topic[..end]).0);
            found.extend(
                self.routes
                    .range((key, 0)..(key, count))
                    .map(|(_, number)| PartitionId::Device(*number)),
            );
        }
        found.sort_unstable();
        found.dedup();
    }
}
