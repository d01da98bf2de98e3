//! The rule that says whether a cluster is complete.

use super::{ClusterStatus, NodeState, NodeStatus, PartitionStatus};

/// Returns the missing nodes, leaders and replicas, one text for each.
pub fn list_problems(status: &ClusterStatus) -> Vec<String> {
    let nodes = &status.nodes;
    let mut problems: Vec<String> =
        nodes.iter().filter(|node| node.state != NodeState::Up).map(describe_state).collect();
    for node in nodes {
        let id = node.id;
        for other in &node.loses_large_packets {
            problems.push(format!("the link from node {id} to node {other} loses large packets; check the MTU of the network"));
        }
        for other in node.unreachable.difference(&node.loses_large_packets) {
            if status.node(*other).is_some_and(|other| other.state != NodeState::Down) {
                problems.push(format!("node {id} cannot reach node {other}"));
            }
        }
        if let count @ 1.. = node.missing_files {
            problems.push(format!("node {id} has yet to fetch {count} files; if this persists, check its free disk space"));
        }
        if let count @ 1.. = node.lost_files {
            problems.push(format!("no node has an intact copy of {count} files; the log of node {id} names their blobs"));
        }
    }
    if status.removed.is_some() {
        problems.push("the node was removed from its hub".into());
    } else if nodes.is_empty() {
        problems.push("the node does not belong to a hub yet".into());
    }
    if let count @ 1.. = status.awaited_nodes {
        problems.push(format!("{count} nodes of the join list have yet to join the hub"));
    }
    let mut changing = Vec::new();
    for partition in &status.partitions {
        let PartitionStatus { name, replicas: voters, learners, .. } = partition;
        if partition.leader.is_none() {
            problems
                .push(format!("partition {name} has no leader, so the hub refuses its devices"));
        }
        let is_complete = voters.iter().all(|voter| status.node(*voter).is_some())
            && match nodes.len() {
                0..=2 => voters.union(learners).count() == nodes.len(),
                _ => voters.len() >= 3 && voters.is_disjoint(learners),
            };
        if !is_complete {
            problems.push(format!("partition {name} does not have all its replicas"));
        } else if partition.changing || nodes.len() > 2 && *voters != partition.wanted {
            // Until the end of the change is on their disks, not every majority could continue after a crash.
            changing.push(name.to_string());
        }
        for node in &partition.damaged {
            let next = if nodes.len() < 3 {
                "`ironhub cluster verify` says what is lost"
            } else {
                "the hub replaces it if the others are intact"
            };
            problems.push(format!(
                "the replica of partition {name} on node {node} runs with damaged data; {next}"
            ));
        }
        for node in partition.failed.difference(&partition.damaged) {
            let problem = "has stopped; the log of the node contains the reason";
            problems.push(format!("the replica of partition {name} on node {node} {problem}"));
            if nodes.len() == 1 {
                let advice = "if its records are damaged, restore the data directory from a backup";
                problems.push(format!("no other node has a copy of partition {name}: {advice}"));
            }
        }
    }
    if !changing.is_empty() {
        problems
            .push(format!("the replicas of partition {} are still changing", changing.join(", ")));
    }
    if problems.is_empty() && !status.is_ready() {
        problems.push("the hub is starting".into());
    }
    problems
}

fn describe_state(node: &NodeStatus) -> String {
    let NodeStatus { id, state, .. } = node;
    let detail = match &node.removal {
        Some(step) => format!("; its removal waits: {step}"),
        None if node.replaced && *state == NodeState::Down => {
            format!(", and other nodes replace it; start it, or run `ironhub node remove {id}`")
        }
        None => String::new(),
    };
    format!("node {id} is {}{detail}", state.label())
}
