//! Operations of the administrator on the nodes of the hub. Those that change the list of members run on the leader of the system
//! partition.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use ironhub_cluster::partition::GroupStatus;
use ironhub_cluster::{GroupId, NodeId};
use ironhub_domain::HubError;
use serde_json::{Value, json};

use super::calls::{self, SetDraining};
use super::calls::{Report, TransferLeader};
use super::cluster::{Cluster, internal_error, refuse};
use super::comparison::{self, Pace};
use super::membership::Membership;
use super::monitor;
use super::{diagnostics, status};
use crate::clock;
use crate::frontends::http::{ClusterCommand, ClusterControl, ClusterReply};

/// Time for the response before the system partition moves to another node.
const RESPONSE_TIME: Duration = Duration::from_millis(100);
/// Time for which a transfer waits for a leader and for its successor. A leader that has just taken over knows none yet.
const SUCCESSOR_TIME: Duration = Duration::from_secs(2);
const SUCCESSOR_CHECK: Duration = Duration::from_millis(100);

/// The nodes of the hub, for the HTTPS frontend.
pub(super) struct Control(pub(super) Arc<Cluster>);

impl ClusterControl for Control {
    fn hub_id(&self) -> String {
        hex::encode(self.0.hub.0)
    }

    fn status(&self) -> Value {
        self.0.current_status()
    }

    fn carry_out(&self, command: ClusterCommand) -> ClusterReply {
        let cluster = self.0.clone();
        match command {
            ClusterCommand::Drain { node, draining, stops } => {
                Box::pin(async move { drain(&cluster, NodeId(node), draining, stops).await })
            }
            ClusterCommand::Transfer { partition, to } => {
                Box::pin(async move { transfer(&cluster, partition, NodeId(to)).await })
            }
            ClusterCommand::Verify { partition } => {
                Box::pin(async move { verify(&cluster, partition).await })
            }
            ClusterCommand::VerifyFiles { part } => {
                Box::pin(async move { cluster.verify_files(part).await })
            }
            ClusterCommand::ReadDeviceLog { selection, max } => {
                Box::pin(
                    async move { diagnostics::read_device_log(&cluster, selection, max).await },
                )
            }
            ClusterCommand::ChangeLogLevel(change) => {
                Box::pin(async move { diagnostics::change_log_level(&cluster, change).await })
            }
            ClusterCommand::ReadStatus => {
                Box::pin(async move { monitor::read_status(&cluster).await })
            }
            ClusterCommand::ReadHistory(span) => {
                Box::pin(async move { monitor::read_history(&cluster, span).await })
            }
            ClusterCommand::ListKeys => Box::pin(async move {
                cluster.keys().await.map_err(|error| HubError::Internal(format!("{error:#}")))
            }),
            ClusterCommand::ChangeKey { key, step } => {
                Box::pin(async move { cluster.change_key(key, step).await.map(|()| json!({})) })
            }
            ClusterCommand::LockOut { keep } => {
                Box::pin(async move { Ok(json!(cluster.lock_out(&keep).await?)) })
            }
            ClusterCommand::DescribeBackups => Box::pin(async move { cluster.describe_backups() }),
            ClusterCommand::BeginBackup => Box::pin(async move { cluster.begin_backup().await }),
            ClusterCommand::NoteBackup(id) => {
                Box::pin(async move { cluster.note_backup(id).await })
            }
            ClusterCommand::CancelBackup(id) => Box::pin(async move {
                cluster.backups.end(id);
                cluster.describe_backups()
            }),
            ClusterCommand::ShareFiles => Box::pin(async move {
                let shared = cluster.share_files(&cluster.partition(GroupId(0))?).await;
                shared
                    .map(|()| json!({}))
                    .map_err(|error| error.downcast::<HubError>().unwrap_or_else(internal_error))
            }),
        }
    }

    fn read_backup(&self, id: u64, part: u64) -> BoxFuture<'_, Result<Option<Bytes>, HubError>> {
        Box::pin(self.0.backups.read(id, part))
    }
}

async fn drain(
    cluster: &Arc<Cluster>,
    node: NodeId,
    draining: bool,
    stops: bool,
) -> Result<Value, HubError> {
    if draining && node == cluster.node && !cluster.has_successor() {
        return refuse(format!("node {} is the only one that can lead", node.0));
    }
    let does_answer = cluster.report_of(node).await.is_some();
    cluster
        .change(|membership| match membership.drain(node, draining, stops) {
            Some(changed) if does_answer => Ok(changed),
            Some(_) => refuse(format!("node {} does not answer", node.0)),
            None => refuse(format!("the hub has no node {}", node.0)),
        })
        .await?;
    if node == cluster.node {
        let cluster = cluster.clone();
        tokio::spawn(async move {
            tokio::time::sleep(RESPONSE_TIME).await;
            if let Err(error) = cluster.drain(draining) {
                tracing::warn!(%error, "the node cannot be drained");
            }
        });
    } else if let Some(peers) = cluster.peers.get()
        && calls::call(peers, node, &SetDraining { draining }).await.is_err()
    {
        return Err(HubError::OutcomeUnknown);
    }
    Ok(json!({}))
}

fn check_partition(cluster: &Cluster, partition: u32) -> Result<(), HubError> {
    if partition > cluster.partitions {
        return refuse(format!("the hub has no partition {partition}"));
    }
    Ok(())
}

async fn transfer(cluster: &Arc<Cluster>, partition: u32, to: NodeId) -> Result<Value, HubError> {
    check_partition(cluster, partition)?;
    let started = Instant::now();
    let from = loop {
        match prepare_transfer(cluster, partition, to).await {
            Err(_) if started.elapsed() < SUCCESSOR_TIME => {
                tokio::time::sleep(SUCCESSOR_CHECK).await
            }
            prepared => break prepared?,
        }
    };
    if partition > 0 {
        let pin = cluster.change(|hub: &mut Membership| {
            hub.pin(partition, to.0, clock::now());
            Ok::<_, HubError>(true)
        });
        pin.await?;
    }
    let call = TransferLeader { group: partition, to: to.0 };
    let cluster = cluster.clone();
    tokio::spawn(async move {
        if call.group == 0 {
            tokio::time::sleep(RESPONSE_TIME).await;
        }
        if from != to
            && let Err(error) = cluster.move_leader(from, &call).await
        {
            tracing::warn!(%error, "the leadership cannot be transferred");
        }
    });
    Ok(json!({}))
}

/// Returns the leader of the partition.
async fn prepare_transfer(
    cluster: &Cluster,
    partition: u32,
    to: NodeId,
) -> Result<NodeId, HubError> {
    let (membership, _) = cluster.membership().map_err(internal_error)?.ok_or(HubError::Busy)?;
    let reports = cluster.reports(&membership).await;
    let status = cluster.partition(GroupId(partition))?.status();
    check_successor(&membership, &reports, partition, &status, to)?;
    let lead = status::find_lead(&reports, partition, &status);
    Ok(NodeId(lead.ok_or(HubError::NoLeader { partition })?.0))
}

/// Refuses a node that cannot take over a partition at once.
fn check_successor(
    membership: &Membership,
    reports: &BTreeMap<u64, Report>,
    partition: u32,
    status: &GroupStatus,
    to: NodeId,
) -> Result<(), HubError> {
    let node = to.0;
    // The voters are unknown if the replica on this node is missing or damaged.
    if !status.members.voters.is_empty() && status.members.voter_on(to).is_none() {
        return refuse(format!("node {node} has no voting replica of partition {partition}"));
    }
    let is_draining = membership.nodes.get(&node).is_some_and(|node| node.draining);
    match reports.get(&node) {
        None => return refuse(format!("node {node} does not answer")),
        Some(report) if report.stopping => return refuse(format!("node {node} is stopping")),
        Some(_) if is_draining => return refuse(format!("node {node} is being drained")),
        Some(report) if !report.has_hub => {
            return refuse(format!("node {node} is starting; try again later"));
        }
        Some(_) => {}
    }
    let lead = status::find_lead(reports, partition, status);
    if lead.is_some_and(|(leader, lead)| leader != node && !lead.successors.contains(&node)) {
        return refuse(format!(
            "node {node} has not caught up with partition {partition} yet; try again later"
        ));
    }
    Ok(())
}

async fn verify(cluster: &Cluster, partition: u32) -> Result<Value, HubError> {
    check_partition(cluster, partition)?;
    let (index, outcome) = comparison::compare(cluster, partition, Pace::Fast).await;
    Ok(match outcome {
        Ok(digests) => {
            let equal = comparison::judge(cluster, partition, &digests).await;
            let reason = if equal { "" } else { "the replicas differ" };
            json!({ "id": partition, "index": index, "equal": equal, "digests": digests, "reason": reason })
        }
        Err(reason) => {
            json!({ "id": partition, "index": index, "equal": false, "reason": reason })
        }
    })
}
