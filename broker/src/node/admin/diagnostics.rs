//! The device log and the log level belong to each node. This module asks all nodes, and combines their answers.

use std::time::Duration;

use ironhub_api::replies::Json;
use ironhub_api::replies::diagnostics::{DeviceLogPage, LogEntry, LogLevels, NodeLogLevel};
use ironhub_domain::HubError;
use ironhub_domain::device_log::Selection;
use ironhub_domain::ids::{DeviceId, NodeId};

use crate::device_log;
use crate::frontends::http::LogLevelChange;
use crate::links::NodeReplies;
use crate::node::cluster::Cluster;
use crate::node::peers::calls::{ChangeLogLevel, ReadDeviceLog};
use crate::node::process::log_level;
use crate::node::refuse;

/// Returns the newest `max` entries of all nodes, oldest first, and the nodes that did not answer.
pub(crate) async fn read_device_log(
    cluster: &Cluster,
    selection: Selection,
    max: usize,
) -> Result<DeviceLogPage, HubError> {
    let mut call = ReadDeviceLog { max, ..ReadDeviceLog::default() };
    match selection {
        Selection::Problems => {}
        Selection::Device(device) => call.device = device.to_string(),
        Selection::Address(address) => call.address = address.to_string(),
        Selection::Unidentified => call.unidentified = true,
    }
    let NodeReplies { replies, missing } = cluster.call_all(call).await?;
    let mut log = DeviceLogPage { missing_nodes: missing, ..DeviceLogPage::default() };
    log.merge(replies.into_values().flat_map(|Json(entries)| entries), max);
    Ok(log)
}

/// Returns the log level of all nodes after a change, and the nodes that did not answer.
pub(crate) async fn change_log_level(
    cluster: &Cluster,
    change: LogLevelChange,
) -> Result<LogLevels, HubError> {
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
    let NodeReplies { replies, missing } = cluster.call_all(call).await?;
    Ok(LogLevels {
        nodes: replies.into_values().map(|Json(level)| level).collect(),
        missing_nodes: missing,
    })
}

pub(crate) fn read_own_log(node: NodeId, call: &ReadDeviceLog) -> Vec<LogEntry> {
    let selection = match (DeviceId::new(&call.device), call.address.parse()) {
        (Ok(device), _) => Selection::Device(device),
        (_, Ok(address)) => Selection::Address(address),
        _ if call.unidentified => Selection::Unidentified,
        _ => Selection::Problems,
    };
    device_log::read(&selection, call.max).iter().map(|entry| LogEntry::new(node, entry)).collect()
}

pub(crate) fn change_own_level(
    node: NodeId,
    call: &ChangeLogLevel,
) -> Result<NodeLogLevel, String> {
    let level = log_level::get().ok_or("this process has no log")?;
    if call.reset {
        level.reset();
    } else if !call.filter.is_empty() {
        let duration = (call.seconds > 0).then(|| Duration::from_secs(call.seconds));
        level.set(&call.filter, duration)?;
    }
    Ok(level.describe(node))
}
