//! Decides when a node can stop without stopping the hub.

use std::time::{Duration, Instant};

use ironhub_api::replies::cluster::{ClusterStatus, NodeState};
use ironhub_domain::ids::NodeId;

use super::{SourceArgs, status};
use crate::CommandError;
use crate::connection::HubConnection;

const CHECK_EVERY: Duration = Duration::from_millis(500);
/// Time for a request. A node that hangs does not answer, nor does a hub that changes its leader.
const REQUEST_TIME: Duration = Duration::from_secs(3);
/// Time in which the leaders leave the node. Afterwards it can stop without this, because it hands them over itself.
const DRAIN_TIME: Duration = Duration::from_secs(10);
/// Time after which a node stops that nobody needs, because the hub does not work or no other node stays. It is longer than an
/// election, which looks the same.
const RECOVERY_TIME: Duration = Duration::from_secs(30);

/// Drains a node, and waits until the hub can do without it. Fails after `patience`.
pub(super) async fn wait(
    source: &SourceArgs,
    node: NodeId,
    patience: Duration,
) -> Result<(), CommandError> {
    let start = Instant::now();
    let mut last_needed = start;
    let mut is_drained = false;
    let mut is_reported = false;
    loop {
        // Also if the node need not wait, so that the others know that it stops.
        is_drained = is_drained || drain(source, node).await;
        let status = status(source).await.ok();
        if status.as_ref().is_some_and(|status| is_needed(status, node)) {
            last_needed = Instant::now();
        }
        let needs_drain = start.elapsed() < DRAIN_TIME;
        let Some(reason) = reason_to_wait(status.as_ref(), node, needs_drain) else {
            return Ok(());
        };
        if start.elapsed() >= patience || last_needed.elapsed() >= RECOVERY_TIME {
            return Err(CommandError::Refused(reason));
        }
        if !is_reported && !needs_drain {
            is_reported = true;
            let seconds = patience.as_secs();
            eprintln!(
                "node {node} waits up to {seconds} s before it stops, because the hub needs it: {reason}. Start the other nodes. If \
                 the hub was scaled down, scale it up again"
            );
        }
        tokio::time::sleep(CHECK_EVERY).await;
    }
}

/// Returns whether the hub knows that the node is about to stop.
async fn drain(source: &SourceArgs, node: NodeId) -> bool {
    let Ok(hub) = HubConnection::find(&source.connection) else { return false };
    let drained = tokio::time::timeout(REQUEST_TIME, hub.rest().drain_to_stop(node)).await;
    matches!(drained, Ok(Ok(())))
}

/// Whether the hub works, and another node stays.
fn is_needed(status: &ClusterStatus, node: NodeId) -> bool {
    status.is_ready()
        && status
            .others(node)
            .any(|other| other.state != NodeState::Down && other.stop_turn.is_none())
}

/// Why a node cannot stop yet. With `needs_drain`, it also waits for its turn and for new leaders.
fn reason_to_wait(
    status: Option<&ClusterStatus>,
    node: NodeId,
    needs_drain: bool,
) -> Option<String> {
    // If the whole hub stops, waiting does not help.
    if status.is_some_and(|status| status.others(node).all(|other| other.stop_turn.is_some())) {
        return None;
    }
    let Some(status) = status.filter(|status| status.is_ready()) else {
        return Some("the hub is not ready".into());
    };
    if needs_drain && status.node(node).is_some_and(|own| !own.draining) {
        return Some(format!("node {node} is not drained"));
    }
    if needs_drain && status.is_leader(node) {
        return Some(format!("node {node} leads partitions"));
    }
    status.find_obstacle(node)
}

#[cfg(test)]
mod tests {
    use NodeState::{Down, Draining, Up};
    use ironhub_api::replies::cluster::Readiness;

    use super::*;

    /// A hub whose nodes have these states, and their turns to stop.
    fn hub(nodes: &[(NodeState, Option<u32>)], replicas: &[u64], behind: &[u64]) -> ClusterStatus {
        let mut status =
            crate::cluster::tests::status(&vec![Up; nodes.len()], replicas, &[], behind);
        for (node, &(state, turn)) in status.nodes.iter_mut().zip(nodes) {
            node.state = state;
            node.stop_turn = turn;
            node.draining = turn.is_some() || state == Draining;
        }
        status
    }

    const UP: (NodeState, Option<u32>) = (Up, None);
    const DOWN: (NodeState, Option<u32>) = (Down, None);
    const DRAINED: (NodeState, Option<u32>) = (Draining, None);

    #[test]
    fn a_node_can_stop_if_a_majority_with_all_data_remains() {
        for (status, node, can) in [
            (hub(&[UP, UP, UP], &[1, 2, 3], &[]), 1, true),
            (hub(&[UP, UP, UP], &[1, 2, 3], &[3]), 1, false),
            (hub(&[UP, UP, UP], &[1, 2, 3], &[3]), 3, true),
            (hub(&[UP, UP, DOWN], &[1, 2, 3], &[3]), 2, false),
            (hub(&[UP, UP, DOWN], &[1, 2, 3], &[3]), 3, true),
            (hub(&[UP, DRAINED, UP], &[1, 2, 3], &[]), 1, false),
            (hub(&[UP, DRAINED, UP], &[1, 2, 3], &[]), 2, true),
            (hub(&[UP, UP], &[1], &[]), 2, true),
            (hub(&[UP, UP], &[1], &[]), 1, false),
            (hub(&[UP], &[1], &[]), 1, true),
            (hub(&[UP], &[1], &[]), 9, false),
        ] {
            assert_eq!(status.find_obstacle(NodeId(node)).is_none(), can, "{node} of {status:?}");
        }
    }

    #[test]
    fn the_node_between_the_ends_of_a_cut_link_cannot_stop() {
        let mut status = hub(&[UP, UP, UP], &[1, 2, 3], &[]);
        status.nodes[0].unreachable = [NodeId(2)].into();
        status.nodes[1].unreachable = [NodeId(1)].into();
        assert_eq!(
            [1, 2, 3].map(|node| status.find_obstacle(NodeId(node)).is_none()),
            [true, true, false]
        );
    }

    #[test]
    fn nodes_take_turns() {
        let turn = |turn| (Draining, Some(turn));
        for (nodes, can) in [
            // The first one continues, although the other one wants to stop, too. If the third one asks, all stop.
            ([UP, turn(7), turn(8)], [true, true, false]),
            // It has received its signal, or is down, or has returned.
            ([UP, turn(0), turn(8)], [true, true, false]),
            ([UP, (Down, Some(7)), turn(8)], [true, true, false]),
            ([UP, UP, turn(8)], [false, false, true]),
            // The operator only moved the leaders.
            ([UP, DRAINED, turn(8)], [false, false, true]),
            // The whole hub stops.
            ([turn(6), turn(7), turn(8)], [true, true, true]),
            ([(Down, Some(6)), turn(7), turn(8)], [true, true, true]),
        ] {
            let mut status = hub(&nodes, &[1, 2, 3], &[]);
            status.partitions[0].leader = None;
            for (node, can) in (1..).map(NodeId).zip(can) {
                let reason = reason_to_wait(Some(&status), node, true);
                assert_eq!(reason.is_none(), can, "{node} of {nodes:?}: {reason:?}");
            }
        }
    }

    #[test]
    fn a_node_waits_for_new_leaders_only_for_a_while() {
        let status = hub(&[(Draining, Some(7)), UP, UP], &[1, 2, 3], &[]);
        assert!(reason_to_wait(Some(&status), NodeId(1), true).unwrap().contains("leads"));
        assert_eq!(reason_to_wait(Some(&status), NodeId(1), false), None);
    }

    #[test]
    fn nothing_needs_a_node_if_the_hub_does_not_work_or_no_other_node_stays() {
        let own = (Draining, Some(7));
        assert!(is_needed(&hub(&[UP, own, DOWN], &[1, 2, 3], &[]), NodeId(2)));
        assert!(!is_needed(&hub(&[DOWN, own, (Draining, Some(8))], &[1, 2, 3], &[]), NodeId(2)));
        let mut broken = hub(&[UP, own, UP], &[1, 2, 3], &[]);
        broken.hub = Readiness::Starting;
        assert!(!is_needed(&broken, NodeId(2)));
        assert!(!is_needed(&ClusterStatus::default(), NodeId(2)));
        // A node that has not joined a hub, and the only node of a hub.
        assert_eq!(reason_to_wait(Some(&ClusterStatus::default()), NodeId(1), true), None);
        assert_eq!(reason_to_wait(Some(&hub(&[UP], &[1], &[])), NodeId(1), true), None);
        assert!(reason_to_wait(None, NodeId(1), true).is_some());
    }
}
