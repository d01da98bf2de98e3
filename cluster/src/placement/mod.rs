//! Places replicas and leaders of partitions on nodes. Pure functions.

mod balance;
#[cfg(test)]
mod model;
mod plan;
mod reconcile;
mod schedule;

pub use balance::{Lead, Move, MoveReason, NodeCondition, balance};
pub use plan::{NodeRole, PlannedNode, PlannedPartition, REPLICAS, plan, plan_system};
pub use reconcile::{Action, NodeReplica, ReplicaState, reconcile};
pub use schedule::{Holds, MoveCause, Obstacle, ReplicaMove, find_lost, schedule};

/// The finalizer of SplitMix64.
fn mix(mut hash: u64) -> u64 {
    hash = (hash ^ (hash >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    hash = (hash ^ (hash >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    hash ^ (hash >> 31)
}
