//! The nodes of a hub: status from the admin listener of any node, and operations of the administrator.

use std::collections::BTreeSet;
use std::time::Duration;

use hyper::Method;
use serde_json::Value;

use super::rest::Call;
use super::{ClientError, RestClient, admin};

/// Time limit for a comparison of the replicas of a partition, which reads its whole state.
const VERIFY_TIME: Duration = Duration::from_secs(3600);

/// Gets `GET /cluster` from the admin listener at `address` (`HOST:PORT`).
pub async fn admin_status(address: &str) -> Result<Value, ClientError> {
    let body = admin::get(address, "/cluster").await?;
    serde_json::from_slice(&body).map_err(|error| ClientError::bad_reply(address, error))
}

impl RestClient {
    /// The nodes and partitions of the hub.
    pub async fn cluster(&self) -> Result<Value, ClientError> {
        Ok(self.call(Call::new(Method::GET, "/cluster")).await?.json)
    }

    /// Moves the leaderships of a node away and keeps them away, or ends that.
    pub async fn drain(&self, node: u64, draining: bool) -> Result<(), ClientError> {
        let what = if draining { "drain" } else { "undrain" };
        self.call(Call::new(Method::POST, format!("/cluster/nodes/{node}/{what}"))).await.map(drop)
    }

    /// Like [`RestClient::drain`], for a node that is about to stop. Such nodes stop in the order of these calls.
    pub async fn drain_to_stop(&self, node: u64) -> Result<(), ClientError> {
        let path = format!("/cluster/nodes/{node}/drain?stop=true");
        self.call(Call::new(Method::POST, path)).await.map(drop)
    }

    /// Makes a node the leader of a partition.
    pub async fn transfer_partition(&self, partition: u32, to: u64) -> Result<(), ClientError> {
        let path = format!("/cluster/partitions/{partition}/transfer/{to}");
        self.call(Call::new(Method::POST, path)).await.map(drop)
    }

    /// Compares the replicas of a partition. Takes as long as reading its whole state.
    pub async fn verify_partition(&self, partition: &Value) -> Result<Value, ClientError> {
        let mut call = Call::new(Method::POST, format!("/cluster/partitions/{partition}/verify"));
        call.wait_time = VERIFY_TIME;
        Ok(self.call(call).await?.json)
    }

    /// Lets all nodes read a part of their files. The answer contains the number of parts.
    pub async fn verify_files(&self, part: u64) -> Result<Value, ClientError> {
        let mut call = Call::new(Method::POST, format!("/cluster/files/{part}/verify"));
        call.wait_time = VERIFY_TIME;
        Ok(self.call(call).await?.json)
    }
}

/// The nodes that run and do not stop before `node`.
fn nodes_that_stay(status: &Value, node: u64) -> BTreeSet<u64> {
    let own = list(&status["nodes"]).find(|it| it["id"] == node).and_then(stop_turn);
    let staying =
        list(&status["nodes"]).filter(|it| match (it["state"].as_str().unwrap_or_default(), own) {
            ("down", _) => false,
            // A node that was only drained keeps running.
            ("draining", Some(own)) => stop_turn(it).is_none_or(|turn| turn > own),
            ("draining", None) => false,
            _ => true,
        });
    staying.filter_map(|node| node["id"].as_u64()).collect()
}

fn is_drained(status: &Value, node: u64) -> bool {
    list(&status["nodes"]).any(|it| it["id"] == node && it["state"] == "draining")
}

fn stop_turn(node: &Value) -> Option<u64> {
    node["stop_turn"].as_u64()
}

/// Why the hub would stop with this node. `status` is the JSON of `GET /cluster`.
pub fn find_obstacle(status: &Value, node: u64) -> Option<String> {
    let nodes = list(&status["nodes"]);
    let known: BTreeSet<u64> = nodes.filter_map(|node| node["id"].as_u64()).collect();
    if !known.contains(&node) {
        return Some(format!("the hub has no node {node}"));
    }
    // A hub of one node always stops with it, so there is nothing to wait for.
    if known.len() == 1 {
        return None;
    }
    let staying = nodes_that_stay(status, node);
    let mut others = list(&status["nodes"]).filter(|it| it["id"] != node);
    let stays = |other: &u64| *other != node && staying.contains(other);
    if others.any(|it| ids(&it["unreachable"]).iter().any(stays)) {
        return Some("the other nodes cannot reach each other".into());
    }
    let without_majority = list(&status["partitions"]).find_map(|partition| {
        let voters = ids(&partition["replicas"]);
        let behind = ids(&partition["behind"]);
        let current = voters.iter().filter(|voter| **voter != node && !behind.contains(voter));
        let needed = voters.len() / 2 + 1;
        let left = current.clone().filter(|voter| staying.contains(voter)).count();
        (left < needed).then(|| {
            let drained =
                current.copied().find(|it| is_drained(status, *it) && !staying.contains(it));
            if let Some(other) = drained.filter(|_| left + 1 == needed) {
                return format!("node {other} is drained; undrain or restart it first");
            }
            let id = &partition["id"];
            format!(
                "partition {id} would have {left} of {} replicas, and needs {needed}",
                voters.len()
            )
        })
    });
    without_majority.or_else(|| {
        let mut others = list(&status["nodes"]).filter(|it| it["id"] != node);
        let all_lack_files =
            others.all(|it| it["state"] == "joining" || it["missing_files"].as_u64() > Some(0));
        all_lack_files.then(|| format!("node {node} may have the only copies of some files"))
    })
}

fn list(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

fn ids(value: &Value) -> BTreeSet<u64> {
    list(value).filter_map(Value::as_u64).collect()
}
