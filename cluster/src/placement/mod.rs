//! Places records in partitions, and replicas and leaders of partitions on nodes. Pure functions.

mod balance;
#[cfg(test)]
mod model;
mod plan;
mod reconcile;
mod schedule;

use ironhub_ids::PartitionId;

pub use balance::{Lead, Move, MoveReason, NodeCondition, balance};
pub use plan::{NodeRole, PlannedNode, PlannedPartition, REPLICAS, plan, plan_system};
pub use reconcile::{Action, NodeReplica, ReplicaState, reconcile};
pub use schedule::{Holds, MoveCause, Obstacle, ReplicaMove, find_lost, schedule};

/// Returns the device partition of a key. The hash must never change, because stored records are found through
/// it: FNV-1a with 64 bits, and the finalizer of SplitMix64 so that short keys spread evenly.
pub fn partition_of(key: &[u8], partitions: u32) -> PartitionId {
    let mut hash: u64 = 0xcbf2_9ce4_8422_2325;
    for byte in key {
        hash = (hash ^ u64::from(*byte)).wrapping_mul(0x0000_0100_0000_01b3);
    }
    // The remainder is below `partitions`, so it fits.
    PartitionId::Device((mix(hash) % u64::from(partitions.max(1))) as u32)
}

/// The finalizer of SplitMix64.
fn mix(mut hash: u64) -> u64 {
    hash = (hash ^ (hash >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    hash = (hash ^ (hash >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    hash ^ (hash >> 31)
}

#[cfg(test)]
mod tests {
    use super::partition_of;

    #[test]
    fn the_hash_is_frozen() {
        // Changing these would send stored devices to partitions that do not hold them.
        let got: Vec<u32> = ["dev1", "dev2", "", "sensor-0001"]
            .iter()
            .map(|k| partition_of(k.as_bytes(), 32).number().unwrap())
            .collect();
        assert_eq!(got, FROZEN);
    }

    const FROZEN: [u32; 4] = [5, 15, 27, 9];

    #[test]
    fn keys_spread_evenly() {
        let mut counts = [0u32; 32];
        for n in 0..32_000 {
            counts[partition_of(format!("device-{n}").as_bytes(), 32).device_index()] += 1;
        }
        assert!(counts.iter().all(|c| (850..1150).contains(c)), "{counts:?}");
    }
}
