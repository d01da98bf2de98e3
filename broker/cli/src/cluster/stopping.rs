//! Decides when a node can stop without stopping the hub.

use std::time::{Duration, Instant};

use ironhub_client::cluster::find_obstacle;
use serde_json::Value;

use super::{SourceArgs, leaders, list, status};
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
    node: u64,
    patience: Duration,
) -> Result<(), CommandError> {
    let start = Instant::now();
    let mut last_needed = start;
    let mut is_drained = false;
    let mut is_reported = false;
    loop {
        // Also if the node need not wait, so that the others know that it stops.
        is_drained = is_drained || drain(source, node).await;
        let status = status(source).await.unwrap_or_default();
        if is_needed(&status, node) {
            last_needed = Instant::now();
        }
        let needs_drain = start.elapsed() < DRAIN_TIME;
        let Some(reason) = reason_to_wait(&status, node, needs_drain) else { return Ok(()) };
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
async fn drain(source: &SourceArgs, node: u64) -> bool {
    let Ok(hub) = HubConnection::find(&source.connection) else { return false };
    let drained = tokio::time::timeout(REQUEST_TIME, hub.rest().drain_to_stop(node)).await;
    matches!(drained, Ok(Ok(())))
}

/// Whether a node stops or waits for its turn. Leaders of earlier versions only know that it is drained.
fn is_leaving(node: &Value) -> bool {
    node.get("stop_turn").map_or(node["draining"] == true, |turn| !turn.is_null())
}

/// Whether the hub works, and another node stays.
fn is_needed(status: &Value, node: u64) -> bool {
    let mut others = list(&status["nodes"]).filter(|it| it["id"] != node);
    status["hub"] == "ready" && others.any(|it| it["state"] != "down" && !is_leaving(it))
}

/// Why a node cannot stop yet. With `needs_drain`, it also waits for its turn and for new leaders.
fn reason_to_wait(status: &Value, node: u64, needs_drain: bool) -> Option<String> {
    let (own, others): (Vec<&Value>, Vec<&Value>) =
        list(&status["nodes"]).partition(|it| it["id"] == node);
    // If the whole hub stops, waiting does not help.
    if !status.is_null() && others.iter().all(|it| is_leaving(it)) {
        return None;
    }
    if status["hub"] != "ready" {
        return Some("the hub is not ready".into());
    }
    if needs_drain && own.iter().any(|it| it["draining"] != true) {
        return Some(format!("node {node} is not drained"));
    }
    if needs_drain && leaders(status).any(|leader| leader == Some(node)) {
        return Some(format!("node {node} leads partitions"));
    }
    find_obstacle(status, node)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// A hub whose nodes have these states, and their turns to stop.
    fn hub(nodes: &[(&str, Option<u64>)], replicas: &[u64], behind: &[u64]) -> Value {
        let node = |(place, (state, turn)): (usize, &(&str, Option<u64>))| {
            let draining = turn.is_some() || *state == "draining";
            json!({ "id": place + 1, "state": state, "draining": draining, "stop_turn": turn })
        };
        let nodes: Vec<Value> = nodes.iter().enumerate().map(node).collect();
        let partition = json!({ "id": 4, "leader": 1, "replicas": replicas, "behind": behind });
        json!({ "hub": "ready", "nodes": nodes, "partitions": [partition] })
    }

    const UP: (&str, Option<u64>) = ("up", None);
    const DOWN: (&str, Option<u64>) = ("down", None);
    const DRAINED: (&str, Option<u64>) = ("draining", None);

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
            assert_eq!(find_obstacle(&status, node).is_none(), can, "{node} of {status}");
        }
    }

    #[test]
    fn the_node_between_the_ends_of_a_cut_link_cannot_stop() {
        let mut status = hub(&[UP, UP, UP], &[1, 2, 3], &[]);
        status["nodes"][0]["unreachable"] = json!([2]);
        status["nodes"][1]["unreachable"] = json!([1]);
        assert_eq!(
            [1, 2, 3].map(|node| find_obstacle(&status, node).is_none()),
            [true, true, false]
        );
    }

    #[test]
    fn nodes_take_turns() {
        let turn = |turn| ("draining", Some(turn));
        for (nodes, can) in [
            // The first one continues, although the other one wants to stop, too. If the third one asks, all stop.
            ([UP, turn(7), turn(8)], [true, true, false]),
            // It has received its signal, or is down, or has returned.
            ([UP, turn(0), turn(8)], [true, true, false]),
            ([UP, ("down", Some(7)), turn(8)], [true, true, false]),
            ([UP, UP, turn(8)], [false, false, true]),
            // The operator only moved the leaders.
            ([UP, DRAINED, turn(8)], [false, false, true]),
            // The whole hub stops.
            ([turn(6), turn(7), turn(8)], [true, true, true]),
            ([("down", Some(6)), turn(7), turn(8)], [true, true, true]),
        ] {
            let mut status = hub(&nodes, &[1, 2, 3], &[]);
            status["partitions"][0]["leader"] = Value::Null;
            for (node, can) in (1..).zip(can) {
                let reason = reason_to_wait(&status, node, true);
                assert_eq!(reason.is_none(), can, "{node} of {nodes:?}: {reason:?}");
            }
        }
    }

    #[test]
    fn a_node_waits_for_new_leaders_only_for_a_while() {
        let status = hub(&[("draining", Some(7)), UP, UP], &[1, 2, 3], &[]);
        assert!(reason_to_wait(&status, 1, true).unwrap().contains("leads"));
        assert_eq!(reason_to_wait(&status, 1, false), None);
    }

    #[test]
    fn nothing_needs_a_node_if_the_hub_does_not_work_or_no_other_node_stays() {
        let own = ("draining", Some(7));
        assert!(is_needed(&hub(&[UP, own, DOWN], &[1, 2, 3], &[]), 2));
        assert!(!is_needed(&hub(&[DOWN, own, ("draining", Some(8))], &[1, 2, 3], &[]), 2));
        let mut broken = hub(&[UP, own, UP], &[1, 2, 3], &[]);
        broken["hub"] = json!("starting");
        assert!(!is_needed(&broken, 2));
        assert!(!is_needed(&Value::Null, 2));
        // A node that has not joined a hub, and the only node of a hub.
        assert_eq!(reason_to_wait(&json!({ "nodes": [], "partitions": [] }), 1, true), None);
        assert_eq!(reason_to_wait(&hub(&[UP], &[1], &[]), 1, true), None);
        assert!(reason_to_wait(&Value::Null, 1, true).is_some());
    }
}
