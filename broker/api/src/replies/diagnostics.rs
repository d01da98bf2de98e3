//! The replies of the device log and of `/logLevel` (docs/start/troubleshooting.md).

use ironhub_domain::device_log::{Entry, Report};
use ironhub_domain::ids::NodeId;
use ironhub_domain::time::UnixMs;
use serde::{Deserialize, Serialize};

use super::MissingNode;

/// Entries of the device logs of all nodes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct DeviceLogPage {
    /// Oldest first.
    pub entries: Vec<LogEntry>,
    /// In the log of one device: failures of clients that did not name themselves, and may be this device.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unidentified: Option<Vec<LogEntry>>,
    pub missing_nodes: Vec<MissingNode>,
}

impl DeviceLogPage {
    /// Adds entries, and keeps the newest `max`.
    pub fn merge(&mut self, entries: impl IntoIterator<Item = LogEntry>, max: usize) {
        self.entries.extend(entries);
        self.entries.sort_by_key(|entry| entry.time);
        self.entries.drain(..self.entries.len().saturating_sub(max));
    }
}

/// An event that has occurred `count` times from `first_time` to `time`. Events and causes are texts, so that a reader can
/// show those of a later version.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct LogEntry {
    pub time: UnixMs,
    pub first_time: UnixMs,
    pub count: u64,
    pub node: NodeId,
    pub event: String,
    pub cause: String,
    /// False for a normal connect or disconnect.
    pub problem: bool,
    pub message: String,
    pub fix: Option<String>,
    pub device_id: Option<String>,
    pub module_id: Option<String>,
    pub address: Option<String>,
    pub port: Option<u16>,
    pub protocol: Option<String>,
}

impl LogEntry {
    /// Describes an entry in the log of a node.
    pub fn new(node: NodeId, entry: &Entry) -> Self {
        let Report { event, cause, identity, client, .. } = &entry.report;
        let identity = identity.as_ref();
        Self {
            time: entry.last,
            first_time: entry.first,
            count: entry.count,
            node,
            event: event.label().into(),
            cause: cause.label().into(),
            problem: cause.is_problem(),
            message: entry.report.message(),
            fix: cause.fix().map(Into::into),
            device_id: identity.map(|identity| identity.device.to_string()),
            module_id: identity.and_then(|identity| Some(identity.module.as_ref()?.to_string())),
            address: entry.report.address().map(|address| address.to_string()),
            port: client.map(|client| client.address.port()),
            protocol: client.map(|client| client.protocol.label().into()),
        }
    }
}

/// The log levels of all nodes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct LogLevels {
    pub nodes: Vec<NodeLogLevel>,
    pub missing_nodes: Vec<MissingNode>,
}

/// The log level of one node.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct NodeLogLevel {
    pub node: NodeId,
    pub filter: String,
    /// The filter with which the node started.
    pub default: String,
    /// When the default returns.
    pub until: Option<UnixMs>,
}
