//! Weaknesses of a hub that works: it would not survive some failure, or cannot use all its nodes.

use std::collections::BTreeMap;

use ironhub_api::replies::cluster::{ClusterStatus, NodeState, NodeStatus};
use ironhub_cluster::placement::REPLICAS;

pub(super) fn list(hub: &ClusterStatus) -> Vec<String> {
    let zones = group_by_zone(hub);
    let nodes: usize = zones.values().map(Vec::len).sum();
    let mut warnings = Vec::from_iter(super::doubling::find_advice(hub));
    warnings.extend(hub.find_upgrade().map(|newest| {
        format!(
            "the hub still works as version {}; when all nodes run well with {newest}, \
             run `ironhub cluster finalize`",
            hub.version
        )
    }));
    if nodes <= REPLICAS {
        return warnings;
    }
    let smallest = zones.iter().min_by_key(|(_, nodes)| nodes.len());
    match smallest.filter(|(_, smallest)| REPLICAS * smallest.len() != nodes) {
        _ if zones.contains_key("") => warnings.push("nodes have no zone, so a partition can stop when one zone fails; if the hub spans several zones, start each node with --zone".into()),
        _ if zones.len() == 2 => warnings.push("the hub has two zones, and survives the loss of neither; add a third one".into()),
        Some((zone, _)) if zones.len() == REPLICAS => warnings.push(format!(
            "zone {zone:?} has the fewest nodes, so they store and replicate more than the others; give each zone the same number"
        )),
        _ => {}
    }

    if !has_spare_room(hub) {
        warnings.push("the other nodes have no room for the data of a lost node; add nodes or disk space, or shorten the retention".into());
    }
    warnings
}

/// Whether the replicas and files of any one node could be rebuilt on the others, in its zone if each of three zones has several nodes.
pub(super) fn has_spare_room(hub: &ClusterStatus) -> bool {
    let zones = Vec::from_iter(group_by_zone(hub).into_values());
    let all = zones.concat();
    // The room of a node that is down is not known.
    if all.len() <= REPLICAS || all.iter().any(|node| node.state == NodeState::Down) {
        return true;
    }
    zones.iter().all(|zone| {
        let others = if zones.len() == REPLICAS && zone.len() > 1 { zone } else { &all };
        let room: u64 = others.iter().map(|node| node.room_bytes).sum();
        zone.iter().all(|node| node.bytes <= room - node.room_bytes)
    })
}

/// The nodes that should have replicas.
fn group_by_zone(hub: &ClusterStatus) -> BTreeMap<&str, Vec<&NodeStatus>> {
    let mut zones: BTreeMap<&str, Vec<_>> = BTreeMap::new();
    for node in hub.nodes.iter().filter(|node| !node.replaced && node.removal.is_none()) {
        zones.entry(&node.zone).or_default().push(node);
    }
    zones
}
