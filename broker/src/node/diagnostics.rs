//! The device log and the log level belong to each node. This module asks all nodes, and combines their answers.

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use ironhub_cluster::NodeId;
use ironhub_domain::HubError;
use ironhub_domain::device_log::{Entry, Selection};
use ironhub_domain::ids::DeviceId;
use serde_json::{Value, json};

use super::calls::{self, Call, ChangeLogLevel, ReadDeviceLog, ReadHistory, ReadMonitor};
use super::cluster::{Cluster, internal_error, refuse};
use super::log_level;
use crate::device_log;
use crate::frontends::http::LogLevelChange;

/// The calls that [`answer`] knows.
pub(super) const METHODS: [&str; 4] =
    [ReadDeviceLog::METHOD, ChangeLogLevel::METHOD, ReadMonitor::METHOD, ReadHistory::METHOD];

/// Returns the newest `max` entries of all nodes, oldest first, and the nodes that did not answer.
pub(super) async fn read_device_log(
    cluster: &Cluster,
    selection: Selection,
    max: usize,
) -> Result<Value, HubError> {
    let mut call = ReadDeviceLog { max, ..ReadDeviceLog::default() };
    match selection {
        Selection::Problems => {}
        Selection::Device(device) => call.device = device.to_string(),
        Selection::Address(address) => call.address = address.to_string(),
        Selection::Unidentified => call.unidentified = true,
    }
    let Answers { answers, missing } = ask_all(cluster, &call).await?;
    let mut entries = Vec::new();
    for (node, answer) in answers {
        let Value::Array(of_node) = answer else { continue };
        entries.extend(of_node.into_iter().map(|entry| add_node(entry, node)));
    }
    // The text of these times has the same order as the times.
    entries.sort_by(|one, other| one["time"].as_str().cmp(&other["time"].as_str()));
    entries.drain(..entries.len().saturating_sub(max));
    Ok(json!({ "entries": entries, "missingNodes": missing }))
}

/// Returns the log level of all nodes after a change, and the nodes that did not answer.
pub(super) async fn change_log_level(
    cluster: &Cluster,
    change: LogLevelChange,
) -> Result<Value, HubError> {
    let mut call = ChangeLogLevel::default();
    match change {
        LogLevelChange::None => {}
        LogLevelChange::Reset => call.reset = true,
        LogLevelChange::Set { filter, seconds } => {
            log_level::check(&filter).or_else(refuse)?;
            call.filter = filter;
            call.seconds = seconds;
        }
    }
    let Answers { answers, missing } = ask_all(cluster, &call).await?;
    let nodes: Vec<Value> = answers.into_iter().map(|(node, it)| add_node(it, node)).collect();
    Ok(json!({ "nodes": nodes, "missingNodes": missing }))
}

pub(super) fn answer(method: &str, body: Bytes) -> Result<Bytes, String> {
    match method {
        ReadDeviceLog::METHOD => execute::<ReadDeviceLog>(body),
        ReadMonitor::METHOD => execute::<ReadMonitor>(body),
        ReadHistory::METHOD => execute::<ReadHistory>(body),
        _ => execute::<ChangeLogLevel>(body),
    }
}

fn execute<C: NodeCall>(body: Bytes) -> Result<Bytes, String> {
    calls::answer::<C>(&calls::read::<C>(body)?.execute()?)
}

/// A call that concerns only the node that receives it.
pub(super) trait NodeCall: Call<Answer = Value> {
    fn execute(&self) -> Result<Value, String>;
}

impl NodeCall for ReadDeviceLog {
    fn execute(&self) -> Result<Value, String> {
        let selection = match (DeviceId::new(&self.device), self.address.parse()) {
            (Ok(device), _) => Selection::Device(device),
            (_, Ok(address)) => Selection::Address(address),
            _ if self.unidentified => Selection::Unidentified,
            _ => Selection::Problems,
        };
        Ok(device_log::read(&selection, self.max).iter().map(Entry::to_json).collect())
    }
}

impl NodeCall for ChangeLogLevel {
    fn execute(&self) -> Result<Value, String> {
        let level = log_level::get().ok_or("this process has no log")?;
        if self.reset {
            level.reset();
        } else if !self.filter.is_empty() {
            let duration = (self.seconds > 0).then(|| Duration::from_secs(self.seconds));
            level.set(&self.filter, duration)?;
        }
        Ok(level.to_json())
    }
}

#[derive(Default)]
pub(super) struct Answers {
    pub(super) answers: Vec<(NodeId, Value)>,
    /// The nodes without an answer, each with the reason.
    pub(super) missing: Vec<Value>,
}

pub(super) async fn ask_all(cluster: &Cluster, call: &impl NodeCall) -> Result<Answers, HubError> {
    let nodes: Vec<NodeId> = match cluster.membership().map_err(internal_error)? {
        Some((membership, _)) => membership.nodes.keys().map(|node| NodeId(*node)).collect(),
        None => vec![cluster.node],
    };
    let results = join_all(nodes.iter().map(|node| ask(cluster, *node, call))).await;
    let mut all = Answers::default();
    for (node, result) in nodes.into_iter().zip(results) {
        match result {
            Ok(answer) => all.answers.push((node, answer)),
            Err(reason) => all.missing.push(json!({ "node": node.0, "reason": reason })),
        }
    }
    Ok(all)
}

async fn ask<C: NodeCall>(cluster: &Cluster, node: NodeId, call: &C) -> Result<Value, String> {
    if node == cluster.node {
        return call.execute();
    }
    let peers = cluster.peers.get().ok_or("the cluster port is not open")?;
    calls::call(peers, node, call).await.map_err(|error| error.to_string())
}

fn add_node(mut answer: Value, node: NodeId) -> Value {
    if let Some(members) = answer.as_object_mut() {
        members.insert("node".into(), node.0.into());
    }
    answer
}
