//! The doubling of the partitions in the status: its progress, and the advice to begin one.

use ironhub_api::replies::cluster::{ClusterStatus, DoublingStatus, NodeState};
use ironhub_cluster::placement::REPLICAS;
use ironhub_domain::limits::PARTITIONS_MAX;
use ironhub_domain::partition::{Doubling, DoublingPhase, PartitionLayout};

use crate::node::replicas::leader_log::format_ranges;

/// With more devices, a move of the leader or a split makes them wait for several seconds.
const PARTITION_DEVICES_MAX: u64 = 100_000;
/// With this many partitions for each node, no node leads a quarter more than the mean.
const NODE_PARTITIONS_MIN: usize = 4;

/// The reason for which the hub should have more partitions.
pub(super) fn find_advice(hub: &ClusterStatus) -> Option<String> {
    let partitions = hub.partitions.len().saturating_sub(1);
    let nodes = hub.nodes.iter().filter(|node| !node.replaced && node.removal.is_none()).count();
    let devices = hub.partitions.iter().map(|partition| partition.devices).max()?;
    let reason = if hub.doubling.is_some() || 2 * partitions > PARTITIONS_MAX as usize {
        return None;
    } else if devices > PARTITION_DEVICES_MAX {
        format!("a partition has more than {PARTITION_DEVICES_MAX} devices")
    } else if nodes > REPLICAS && partitions < NODE_PARTITIONS_MIN * nodes {
        format!(
            "the hub has {nodes} nodes but only {partitions} partitions, so the nodes cannot share the work evenly"
        )
    } else {
        return None;
    };
    Some(format!("{reason}; run `ironhub partition double`"))
}

pub(super) fn describe(layout: &PartitionLayout, hub: &ClusterStatus) -> Option<DoublingStatus> {
    let doubling = layout.doubling.as_ref()?;
    let is_waiting = doubling.phase == DoublingPhase::Waiting;
    Some(DoublingStatus {
        to: layout.total(),
        split: layout.active - layout.total() / 2,
        phase: doubling.phase,
        started: doubling.started,
        unread: if is_waiting { doubling.unread.clone() } else { Vec::new() },
        step: describe_step(layout, doubling, hub),
    })
}

fn describe_step(layout: &PartitionLayout, doubling: &Doubling, hub: &ClusterStatus) -> String {
    match (doubling.phase, layout.next_split()) {
        (DoublingPhase::Creating, _)
            if (1..REPLICAS).contains(
                &hub.nodes.iter().filter(|node| node.state != NodeState::Down).count(),
            ) && hub.partitions[0].replicas.len() >= REPLICAS =>
        {
            "the new partitions need three running nodes".into()
        }
        (DoublingPhase::Creating, _) => "creating the new partitions".into(),
        (DoublingPhase::Waiting, _) if doubling.unread.is_empty() => {
            "checking the consumers".into()
        }
        (DoublingPhase::Waiting, _) => {
            let groups = doubling.unread.iter().map(|unread| {
                let partitions = format_ranges(&unread.partitions);
                format!(
                    "consumer group {} does not read partition {partitions} of {}",
                    unread.consumer_group, unread.endpoint
                )
            });
            Vec::from_iter(groups).join("; ")
        }
        (_, None) => "waiting for the last sessions".into(),
        (_, Some(split)) => {
            let step = format!("splitting partition {}", split.parent);
            match [split.parent, split.child()].into_iter().find(|id| hub.leader_of(*id).is_none())
            {
                Some(partition) => format!("{step}; partition {partition} has no leader"),
                None if doubling.failure.is_empty() => step,
                None => format!("{step}; the last attempt has failed: {}", doubling.failure),
            }
        }
    }
}
