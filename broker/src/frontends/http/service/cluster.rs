//! `/cluster`: the nodes of the hub [choice: Azure IoT Hub has nothing like it]. Requires a policy with all permissions.
//! `docs/operations/cluster.md` describes the JSON and the operations.

use async_trait::async_trait;
use bytes::Bytes;
use ironhub_api::replies::backups::{BackupList, NewBackup};
use ironhub_api::replies::cluster::{
    ClusterStatus, FileVerification, Finalization, Rebalancing, Removal, ReplicaComparison,
};
use ironhub_api::replies::diagnostics::{DeviceLogPage, LogLevels};
use ironhub_api::replies::keys::KeyStatus;
use ironhub_api::replies::status::{Monitoring, StatusHistory};
use ironhub_api::requests::nodes::CloseConnections;
use ironhub_api::requests::splits::BeginDoubling;
use ironhub_domain::HubError;
use ironhub_domain::console::Role;
use ironhub_domain::device_log::Selection;
use ironhub_domain::ids::{NodeId, PartitionId};
use ironhub_domain::monitor::Span;
use serde_json::json;

use super::diagnostics::LogLevelChange;
use super::keys::{HubKey, KeyStep};
use super::request::{json_reply, parameter, typed_reply};
use crate::frontends::http::audit;
use crate::frontends::http::errors::{HttpError, Reply};
use crate::frontends::http::operation::{Access, Call, OBJECT, OWNER, Operation, Path, Subject};

/// Query of a drain before the node stops.
const STOP: &str = "stop=true";
/// Query of a removal that skips a check.
const FORCE: &str = "force=true";
/// Connections that each node closes per second for a rebalancing, by default and at most.
const CLOSE_RATE: u32 = 100;
const CLOSE_RATE_MAX: u32 = 100_000;

/// A change of the nodes that should have replicas.
#[derive(Clone, Copy, Debug)]
pub enum Resize {
    /// Removes a node. With `force`, one that is down is removed before its data is rebuilt.
    Remove { node: NodeId, force: bool },
    /// Cancels the removal of a node.
    Keep(NodeId),
    /// Removes the nodes with an id above `last`, and keeps the others. With `force`, fewer zones may remain.
    To { last: NodeId, force: bool },
    /// Cancels all moves except repairs and starts no new ones, or ends that.
    PauseMoves(bool),
}

/// The nodes of the hub, as the node on which it runs knows them.
#[async_trait]
pub trait ClusterControl: Send + Sync + 'static {
    /// The id of the hub, as in `node.json`.
    fn hub_id(&self) -> String;
    /// The nodes and partitions.
    async fn status(&self) -> ClusterStatus;
    /// Lets the hub work with the version that all its nodes have.
    async fn finalize(&self) -> Result<Finalization, HubError>;
    /// Begins or cancels a removal of nodes, or the moves of replicas.
    async fn resize(&self, change: Resize) -> Result<Removal, HubError>;
    /// Hands the leaderships of a node over and keeps them away, or ends that. A node that `stops` also gets its turn.
    async fn drain(&self, node: NodeId, draining: bool, stops: bool) -> Result<(), HubError>;
    /// Makes another node the leader of a partition.
    async fn transfer(&self, partition: PartitionId, to: NodeId) -> Result<(), HubError>;
    /// Compares the replicas of a partition.
    async fn verify(&self, partition: PartitionId) -> Result<ReplicaComparison, HubError>;
    /// Reads a part of the files on all nodes, and repairs their copies.
    async fn verify_files(&self, part: u64) -> Result<FileVerification, HubError>;
    /// Collects the newest entries of the device logs of all nodes.
    async fn read_device_log(
        &self,
        selection: Selection,
        max: usize,
    ) -> Result<DeviceLogPage, HubError>;
    /// Returns the log levels of all nodes after the change.
    async fn change_log_level(&self, change: LogLevelChange) -> Result<LogLevels, HubError>;
    /// Collects the problems, figures and resources of all nodes.
    async fn read_monitoring(&self) -> Result<Monitoring, HubError>;
    /// Returns the figures of the last hour or day.
    async fn read_history(&self, span: Span) -> Result<StatusHistory, HubError>;
    /// Lists the keys of the hub, without their use by clients.
    async fn list_keys(&self) -> Result<Vec<KeyStatus>, HubError>;
    /// Carries out a step of the renewal of a key, without storing it for the other nodes.
    async fn change_key(&self, key: HubKey, step: KeyStep) -> Result<(), HubError>;
    /// Locks out all other nodes and returns them, and replaces the keys that admit nodes.
    async fn lock_out(&self, keep: &[NodeId]) -> Result<Vec<NodeId>, HubError>;
    /// Stores changed keys and certificates for the other nodes.
    async fn share_files(&self) -> Result<(), HubError>;
    /// Lists the newest stored backup and the running ones.
    async fn list_backups(&self) -> Result<BackupList, HubError>;
    /// Starts a backup with everything that this node has applied.
    async fn begin_backup(&self) -> Result<NewBackup, HubError>;
    /// Returns a part of a running backup, or `None` after the last one.
    async fn read_backup(&self, id: u64, part: u64) -> Result<Option<Bytes>, HubError>;
    /// Remembers that a client has stored this backup.
    async fn note_backup(&self, id: u64) -> Result<(), HubError>;
    /// Ends a running backup.
    async fn cancel_backup(&self, id: u64) -> Result<(), HubError>;
}

/// The credentials that all operations here need.
const ACCESS: Access = Access::Policy(OWNER, Path("cluster"));

/// The operations on nodes.
pub(crate) const OPERATIONS: &[Operation] = &[
    Operation::new("GET", &["cluster"], "get_cluster", ACCESS, |call| Box::pin(status(call)))
        .doc("Get the nodes and partitions of the hub", OBJECT),
    Operation::new("POST", &["cluster/nodes/{}/drain"], "drain_node", ACCESS, |call| {
        Box::pin(drain(call, true))
    })
    .role(Role::Owner)
    .at_leader()
    .doc("Move the leaderships of a node to other nodes, and keep them away", OBJECT)
    .query(&[("stop", "Text")])
    .changes(Subject::Hub, "Drained node {}"),
    Operation::new("POST", &["cluster/nodes/{}/undrain"], "undrain_node", ACCESS, |call| {
        Box::pin(drain(call, false))
    })
    .role(Role::Owner)
    .at_leader()
    .doc("Let a drained node lead again", OBJECT)
    .changes(Subject::Hub, "Let node {} lead again"),
    Operation::new("POST", &["cluster/nodes/{}/remove"], "remove_node", ACCESS, |call| {
        Box::pin(remove(call))
    })
    .role(Role::Owner)
    .at_leader()
    .doc("Move the replicas and files of a node to other nodes, and then remove it", OBJECT)
    .query(&[("force", "Text")])
    .changes(Subject::Hub, "Began to remove node {}"),
    Operation::new("POST", &["cluster/nodes/{}/keep"], "keep_node", ACCESS, |call| {
        Box::pin(keep(call))
    })
    .role(Role::Owner)
    .at_leader()
    .doc("Cancel the removal of a node", OBJECT)
    .changes(Subject::Hub, "Canceled the removal of node {}"),
    Operation::new("POST", &["cluster/resize/{}"], "resize_cluster", ACCESS, |call| {
        Box::pin(resize(call))
    })
    .role(Role::Owner)
    .at_leader()
    .doc("Remove all nodes with a higher id, and cancel the removal of the others", OBJECT)
    .query(&[("force", "Text")])
    .changes(Subject::Hub, "Resized the hub to {} nodes"),
    Operation::new("POST", &["cluster/double/{}"], "double_partitions", ACCESS, |call| {
        Box::pin(double(call))
    })
    .role(Role::Owner)
    .doc(
        "Begin to double the device partitions to this number, unless the hub has that many",
        OBJECT,
    )
    .query(&[("force", "Text")])
    .changes(Subject::Hub, "Began to double the partitions to {}"),
    Operation::new("POST", &["cluster/finalize"], "finalize_upgrade", ACCESS, |call| {
        Box::pin(finalize(call))
    })
    .role(Role::Owner)
    .at_leader()
    .doc("Enable the version that all nodes have, and rule out a rollback", OBJECT)
    .changes(Subject::Hub, "Finalized an upgrade"),
    Operation::new("POST", &["cluster/moves/pause"], "pause_moves", ACCESS, |call| {
        Box::pin(change(call, Resize::PauseMoves(true)))
    })
    .role(Role::Owner)
    .at_leader()
    .doc("Cancel all moves of replicas except repairs, and start no new ones", OBJECT)
    .changes(Subject::Hub, "Paused the moves of replicas"),
    Operation::new("POST", &["cluster/moves/resume"], "resume_moves", ACCESS, |call| {
        Box::pin(change(call, Resize::PauseMoves(false)))
    })
    .role(Role::Owner)
    .at_leader()
    .doc("Let replicas move again", OBJECT)
    .changes(Subject::Hub, "Resumed the moves of replicas"),
    Operation::new(
        "POST",
        &["cluster/connections/rebalance"],
        "rebalance_connections",
        ACCESS,
        |call| Box::pin(rebalance(call)),
    )
    .role(Role::Owner)
    .doc("Close the surplus connections of the fullest nodes gradually", OBJECT)
    .query(&[("rate", "Text")])
    .changes(Subject::Hub, "Rebalanced the connections"),
    Operation::new(
        "POST",
        &["cluster/partitions/{}/transfer/{}"],
        "transfer_partition",
        ACCESS,
        |call| Box::pin(transfer(call)),
    )
    .at_leader()
    .doc("Make a node the leader of a partition", OBJECT)
    .changes(Subject::Hub, "Moved a leader (partition/node: {})"),
    Operation::new("POST", &["cluster/partitions/{}/verify"], "verify_partition", ACCESS, |call| {
        Box::pin(verify(call))
    })
    .role(Role::Owner)
    .at_leader()
    .doc("Compare the replicas of a partition", OBJECT),
    Operation::new("POST", &["cluster/files/{}/verify"], "verify_files", ACCESS, |call| {
        Box::pin(verify_files(call))
    })
    .doc("Read one of 16 parts of the files on all nodes, and replace damaged copies", OBJECT),
];

pub(super) fn cluster<'a>(call: &Call<'a>) -> Result<&'a dyn ClusterControl, HttpError> {
    call.context.cluster.as_deref().ok_or(HttpError::NotSupported("cluster operations"))
}

async fn status(call: Call<'_>) -> Result<Reply, HttpError> {
    typed_reply(&cluster(&call)?.status().await)
}

async fn drain(call: Call<'_>, draining: bool) -> Result<Reply, HttpError> {
    let cluster = cluster(&call)?;
    cluster.drain(number("node", call.id())?, draining, has_flag(&call, STOP)).await?;
    Ok(json_reply(&json!({})))
}

fn has_flag(call: &Call<'_>, flag: &str) -> bool {
    call.head.uri.query().is_some_and(|query| query.split('&').any(|pair| pair == flag))
}

async fn remove(call: Call<'_>) -> Result<Reply, HttpError> {
    let removal =
        Resize::Remove { node: number("node", call.id())?, force: has_flag(&call, FORCE) };
    change(call, removal).await
}

async fn keep(call: Call<'_>) -> Result<Reply, HttpError> {
    let node = number("node", call.id())?;
    change(call, Resize::Keep(node)).await
}

async fn resize(call: Call<'_>) -> Result<Reply, HttpError> {
    let size = Resize::To {
        last: number("the highest node id", call.id())?,
        force: has_flag(&call, FORCE),
    };
    change(call, size).await
}

async fn change(call: Call<'_>, change: Resize) -> Result<Reply, HttpError> {
    typed_reply(&cluster(&call)?.resize(change).await?)
}

async fn double(call: Call<'_>) -> Result<Reply, HttpError> {
    let count = number("the new number of partitions", call.id())?;
    call.context.router.call(BeginDoubling { count, is_forced: has_flag(&call, FORCE) }).await?;
    Ok(json_reply(&json!({})))
}

async fn finalize(call: Call<'_>) -> Result<Reply, HttpError> {
    let result = cluster(&call)?.finalize().await?;
    let sentence = (result.version != result.previous)
        .then(|| format!("Finalized the upgrade to version {}", result.version));
    Ok(audit::describe(&sentence.unwrap_or_default(), typed_reply(&result)?))
}

async fn rebalance(call: Call<'_>) -> Result<Reply, HttpError> {
    let per_second =
        parameter(call.head, "rate").map_or(Ok(CLOSE_RATE), |rate| number("rate", &rate))?;
    if !(1..=CLOSE_RATE_MAX).contains(&per_second) {
        return Err(HubError::InvalidArgument(format!("rate must be 1 to {CLOSE_RATE_MAX}")).into());
    }
    let mut reply = Rebalancing::default();
    for (node, count) in cluster(&call)?.status().await.find_surplus() {
        if let count @ 1.. =
            call.context.router.call(CloseConnections { node, count, per_second }).await?
        {
            reply.closing.insert(node, count);
            reply.seconds = reply.seconds.max((count as u64).div_ceil(per_second.into()));
        }
    }
    typed_reply(&reply)
}

async fn transfer(call: Call<'_>) -> Result<Reply, HttpError> {
    let cluster = cluster(&call)?;
    let to = number("node", call.name())?;
    cluster.transfer(partition(&call)?, to).await?;
    Ok(json_reply(&json!({})))
}

async fn verify(call: Call<'_>) -> Result<Reply, HttpError> {
    let cluster = cluster(&call)?;
    typed_reply(&cluster.verify(partition(&call)?).await?)
}

async fn verify_files(call: Call<'_>) -> Result<Reply, HttpError> {
    typed_reply(&cluster(&call)?.verify_files(number("part", call.id())?).await?)
}

fn partition(call: &Call<'_>) -> Result<PartitionId, HubError> {
    call.id().parse().map_err(HubError::InvalidArgument)
}

pub(super) fn number<T: std::str::FromStr>(what: &str, text: &str) -> Result<T, HubError> {
    text.parse()
        .map_err(|_| HubError::InvalidArgument(format!("{what} must be a number, found {text:?}")))
}
