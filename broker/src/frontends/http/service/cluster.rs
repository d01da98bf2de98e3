//! `/cluster`: the nodes of the hub [choice: Azure IoT Hub has nothing like it]. Requires a policy with all permissions.
//! `docs/operations/cluster.md` describes the JSON and the operations.

use std::future::Future;
use std::pin::Pin;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use ironhub_domain::HubError;
use ironhub_domain::device_log::Selection;
use ironhub_domain::monitor::Span;
use serde_json::Value;

use super::diagnostics::LogLevelChange;
use super::keys::{HubKey, KeyStep};
use super::request::json_reply;
use crate::frontends::http::errors::{HttpError, Reply};
use crate::frontends::http::operation::{Access, Call, OBJECT, OWNER, Operation, Path, Subject};

/// Query of a drain before the node stops.
const STOP: &str = "stop=true";

/// An operation of the administrator on the nodes of the hub.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClusterCommand {
    /// Hand the leaderships of a node over and keep them away, or end that.
    Drain {
        node: u64,
        /// `false` ends the draining.
        draining: bool,
        /// The node is about to stop, and waits for its turn.
        stops: bool,
    },
    /// Make another node the leader of a partition.
    Transfer {
        partition: u32,
        to: u64,
    },
    /// Compare the replicas of a partition.
    Verify {
        partition: u32,
    },
    /// Read a part of the files on all nodes, and repair their copies.
    VerifyFiles {
        part: u64,
    },
    /// Collect the newest entries of the device logs of all nodes.
    ReadDeviceLog {
        selection: Selection,
        max: usize,
    },
    ChangeLogLevel(LogLevelChange),
    /// Collect the problems, figures and resources of all nodes.
    ReadStatus,
    ReadHistory(Span),
    ListKeys,
    /// Carry out a step of the renewal of a key, without storing it for the other nodes.
    ChangeKey {
        key: HubKey,
        step: KeyStep,
    },
    /// Lock out all other nodes, and replace the keys that admit nodes.
    LockOut {
        keep: Vec<u64>,
    },
    /// Store changed keys and certificates for the other nodes. Only on the node that leads.
    ShareFiles,
    DescribeBackups,
    BeginBackup,
    /// Remember that the backup with this id is stored.
    NoteBackup(u64),
    CancelBackup(u64),
}

/// The result of a command.
pub type ClusterReply = Pin<Box<dyn Future<Output = Result<Value, HubError>> + Send>>;

/// The nodes of the hub, as the node on which it runs knows them.
pub trait ClusterControl: Send + Sync + 'static {
    /// The id of the hub, as in `node.json`.
    fn hub_id(&self) -> String;
    /// The JSON of `GET /cluster`.
    fn status(&self) -> Value;
    /// Carries out a command.
    fn carry_out(&self, command: ClusterCommand) -> ClusterReply;
    /// Returns a part of a running backup, or `None` after the last one.
    fn read_backup(&self, id: u64, part: u64) -> BoxFuture<'_, Result<Option<Bytes>, HubError>>;
}

/// The credentials that all operations here need.
const ACCESS: Access = Access::Policy(OWNER, Path("cluster"));

/// The operations on nodes.
pub(crate) const OPERATIONS: &[Operation] = &[
    Operation::new("GET", &["cluster"], "get_cluster", ACCESS, |it| Box::pin(status(it)))
        .doc("Get the nodes and partitions of the hub", OBJECT),
    Operation::new("POST", &["cluster/nodes/{}/drain"], "drain_node", ACCESS, |it| {
        Box::pin(drain(it, true))
    })
    .at_leader()
    .doc("Move the leaderships of a node to other nodes, and keep them away", OBJECT)
    .query(&[("stop", "Text")])
    .changes(Subject::Hub),
    Operation::new("POST", &["cluster/nodes/{}/undrain"], "undrain_node", ACCESS, |it| {
        Box::pin(drain(it, false))
    })
    .at_leader()
    .doc("Let a drained node lead again", OBJECT)
    .changes(Subject::Hub),
    Operation::new(
        "POST",
        &["cluster/partitions/{}/transfer/{}"],
        "transfer_partition",
        ACCESS,
        |it| Box::pin(transfer(it)),
    )
    .at_leader()
    .doc("Make a node the leader of a partition", OBJECT)
    .changes(Subject::Hub),
    Operation::new("POST", &["cluster/partitions/{}/verify"], "verify_partition", ACCESS, |it| {
        Box::pin(verify(it))
    })
    .at_leader()
    .doc("Compare the replicas of a partition", OBJECT),
    Operation::new("POST", &["cluster/files/{}/verify"], "verify_files", ACCESS, |it| {
        Box::pin(verify_files(it))
    })
    .doc("Read one of 16 parts of the files on all nodes, and replace damaged copies", OBJECT),
];

pub(super) fn cluster<'a>(call: &Call<'a>) -> Result<&'a dyn ClusterControl, HttpError> {
    call.context.cluster.as_deref().ok_or(HttpError::NotSupported("cluster operations"))
}

async fn status(call: Call<'_>) -> Result<Reply, HttpError> {
    Ok(json_reply(&cluster(&call)?.status()))
}

async fn drain(call: Call<'_>, draining: bool) -> Result<Reply, HttpError> {
    let cluster = cluster(&call)?;
    let stops = call.head.uri.query().is_some_and(|query| query.split('&').any(|it| it == STOP));
    let command = ClusterCommand::Drain { node: number("node", call.id())?, draining, stops };
    Ok(json_reply(&cluster.carry_out(command).await?))
}

async fn transfer(call: Call<'_>) -> Result<Reply, HttpError> {
    let cluster = cluster(&call)?;
    let to = number("node", call.name())?;
    let command = ClusterCommand::Transfer { partition: partition(&call)?, to };
    Ok(json_reply(&cluster.carry_out(command).await?))
}

async fn verify(call: Call<'_>) -> Result<Reply, HttpError> {
    let cluster = cluster(&call)?;
    let command = ClusterCommand::Verify { partition: partition(&call)? };
    Ok(json_reply(&cluster.carry_out(command).await?))
}

async fn verify_files(call: Call<'_>) -> Result<Reply, HttpError> {
    let command = ClusterCommand::VerifyFiles { part: number("part", call.id())? };
    Ok(json_reply(&cluster(&call)?.carry_out(command).await?))
}

fn partition(call: &Call<'_>) -> Result<u32, HubError> {
    Ok(u32::try_from(number("partition", call.id())?).unwrap_or(u32::MAX))
}

pub(super) fn number(what: &str, text: &str) -> Result<u64, HubError> {
    text.parse()
        .map_err(|_| HubError::InvalidArgument(format!("{what} must be a number, found {text:?}")))
}
