//! Operations of the administrator on the nodes of the hub. Those that change the list of members run on the leader of the system
//! partition.

use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use bytes::Bytes;
use ironhub_api::replies::backups::{BackupList, NewBackup};
use ironhub_api::replies::cluster::{
    ClusterStatus, FileVerification, Finalization, Removal, ReplicaComparison,
};
use ironhub_api::replies::diagnostics::{DeviceLogPage, LogLevels};
use ironhub_api::replies::keys::KeyStatus;
use ironhub_api::replies::status::{Monitoring, StatusHistory};
use ironhub_domain::HubError;
use ironhub_domain::device_log::Selection;
use ironhub_domain::ids::{NodeId, PartitionId};
use ironhub_domain::monitor::Span;

use super::{diagnostics, monitor, resize};
use crate::clock;
use crate::frontends::http::{ClusterControl, HubKey, KeyStep, LogLevelChange, Resize};
use crate::node::cluster::Cluster;
use crate::node::keys::lock_out;
use crate::node::members::membership::Membership;
use crate::node::members::upgrade;
use crate::node::peers::calls::{CompareReplicas, SetDraining, TransferLeader};
use crate::node::replicas::survey::Survey;
use crate::node::replicas::{damage, files};
use crate::node::{backup, internal_error, lost_writes, refuse};

/// Time for the response before the system partition moves to another node.
const RESPONSE_TIME: Duration = Duration::from_millis(100);
/// Time for which a transfer waits for a leader and for its successor. A leader that has just taken over knows none yet.
const SUCCESSOR_TIME: Duration = Duration::from_secs(2);
const SUCCESSOR_CHECK: Duration = Duration::from_millis(100);
/// Time for which a status waits until the losses of this node are stored.
const RECORD_TIME: Duration = Duration::from_secs(2);

/// The nodes of the hub, for the HTTPS frontend.
pub(crate) struct Control(pub(crate) Arc<Cluster>);

#[async_trait]
impl ClusterControl for Control {
    fn hub_id(&self) -> String {
        hex::encode(self.0.members().hub().0)
    }

    async fn resize(&self, change: Resize) -> Result<Removal, HubError> {
        resize::apply(&self.0, change).await
    }

    async fn finalize(&self) -> Result<Finalization, HubError> {
        upgrade::finalize(&self.0).await
    }

    async fn status(&self) -> ClusterStatus {
        self.0.confirmed_status().await
    }

    async fn drain(&self, node: NodeId, draining: bool, stops: bool) -> Result<(), HubError> {
        drain(&self.0, node, draining, stops).await
    }

    async fn transfer(&self, partition: PartitionId, to: NodeId) -> Result<(), HubError> {
        transfer(&self.0, partition, to).await
    }

    async fn verify(&self, partition: PartitionId) -> Result<ReplicaComparison, HubError> {
        verify(&self.0, partition).await
    }

    async fn verify_files(&self, part: u64) -> Result<FileVerification, HubError> {
        files::verify(&self.0, part).await
    }

    async fn read_device_log(
        &self,
        selection: Selection,
        max: usize,
    ) -> Result<DeviceLogPage, HubError> {
        diagnostics::read_device_log(&self.0, selection, max).await
    }

    async fn change_log_level(&self, change: LogLevelChange) -> Result<LogLevels, HubError> {
        diagnostics::change_log_level(&self.0, change).await
    }

    async fn read_monitoring(&self) -> Result<Monitoring, HubError> {
        // The status must have the losses that this node has just found. After a failure, the node tries again.
        let record =
            async { tokio::join!(lost_writes::record(&self.0), damage::record_found(&self.0)) };
        let _ = tokio::time::timeout(RECORD_TIME, record).await;
        monitor::read_status(&self.0).await
    }

    async fn read_history(&self, span: Span) -> Result<StatusHistory, HubError> {
        monitor::read_history(&self.0, span).await
    }

    async fn list_keys(&self) -> Result<Vec<KeyStatus>, HubError> {
        self.0.keys().list(&self.0.outdated_nodes().await?).map_err(internal_error)
    }

    async fn change_key(&self, key: HubKey, step: KeyStep) -> Result<(), HubError> {
        self.0.keys().change(key, step, &self.0.outdated_nodes().await?).await
    }

    async fn lock_out(&self, keep: &[NodeId]) -> Result<Vec<NodeId>, HubError> {
        lock_out::run(&self.0, keep).await
    }

    async fn share_files(&self) -> Result<(), HubError> {
        let shared = self.0.keys().share(&self.0.replicas().system()?).await;
        shared.map_err(|error| error.downcast::<HubError>().unwrap_or_else(internal_error))
    }

    async fn list_backups(&self) -> Result<BackupList, HubError> {
        backup::list(&self.0)
    }

    async fn begin_backup(&self) -> Result<NewBackup, HubError> {
        backup::begin(&self.0).await
    }

    async fn read_backup(&self, id: u64, part: u64) -> Result<Option<Bytes>, HubError> {
        self.0.backups().read(id, part).await
    }

    async fn note_backup(&self, id: u64) -> Result<(), HubError> {
        backup::note(&self.0, id).await
    }

    async fn cancel_backup(&self, id: u64) -> Result<(), HubError> {
        self.0.backups().end(id);
        Ok(())
    }
}

async fn drain(
    cluster: &Arc<Cluster>,
    node: NodeId,
    draining: bool,
    stops: bool,
) -> Result<(), HubError> {
    if draining && node == cluster.node() && !cluster.replicas().has_successor() {
        return refuse(format!("node {node} is the only one that can lead"));
    }
    let does_answer = cluster.report_of(node).await.is_some();
    cluster
        .members()
        .change(|membership| match membership.drain(node, draining, stops) {
            Some(changed) if does_answer => Ok(changed),
            Some(_) => refuse(format!("node {node} does not answer")),
            None => refuse(format!("the hub has no node {node}")),
        })
        .await?;
    if node == cluster.node() {
        let cluster = cluster.clone();
        tokio::spawn(async move {
            tokio::time::sleep(RESPONSE_TIME).await;
            if let Err(error) = cluster.replicas().drain(draining) {
                tracing::warn!(%error, "the node cannot be drained");
            }
        });
    } else if cluster.call(node, SetDraining { draining }).await.is_err() {
        return Err(HubError::OutcomeUnknown);
    }
    Ok(())
}

fn check_partition(cluster: &Cluster, partition: PartitionId) -> Result<(), HubError> {
    if !partition.exists(cluster.replicas().device_partitions()) {
        return refuse(format!("the hub has no partition {partition}"));
    }
    Ok(())
}

async fn transfer(
    cluster: &Arc<Cluster>,
    partition: PartitionId,
    to: NodeId,
) -> Result<(), HubError> {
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
    if partition != PartitionId::System {
        let pin = cluster.members().change(|hub: &mut Membership| {
            hub.pin(partition, to, clock::now());
            Ok::<_, HubError>(true)
        });
        pin.await?;
    }
    let call = TransferLeader { partition, to };
    let cluster = cluster.clone();
    tokio::spawn(async move {
        if partition == PartitionId::System {
            tokio::time::sleep(RESPONSE_TIME).await;
        }
        if from != to
            && let Err(error) = cluster.call(from, call).await
        {
            tracing::warn!(%error, "the leadership cannot be transferred");
        }
    });
    Ok(())
}

/// Returns the leader of the partition.
async fn prepare_transfer(
    cluster: &Cluster,
    partition: PartitionId,
    to: NodeId,
) -> Result<NodeId, HubError> {
    let (membership, _) =
        cluster.members().load().map_err(internal_error)?.ok_or(HubError::Busy)?;
    let reports = cluster.reports(&membership).await;
    let survey = Survey::new(&membership, &reports, cluster.replicas().device_partitions());
    check_successor(&survey, partition, to)?;
    Ok(survey.partitions[partition.index()].lead().ok_or(HubError::NoLeader { partition })?.0)
}

/// Refuses a node that cannot take over a partition at once.
fn check_successor(
    survey: &Survey<'_>,
    partition: PartitionId,
    node: NodeId,
) -> Result<(), HubError> {
    let Survey { membership, reports, partitions, .. } = survey;
    if !partitions[partition.index()].voters().contains(&node) {
        return refuse(format!("node {node} has no voting replica of partition {partition}"));
    }
    let is_draining =
        membership.nodes.get(&node).is_some_and(|node| node.draining || node.is_leaving);
    match reports.get(&node) {
        None => return refuse(format!("node {node} does not answer")),
        Some(report) if report.stopping => return refuse(format!("node {node} is stopping")),
        Some(_) if is_draining => return refuse(format!("node {node} is being drained")),
        Some(report) if !report.has_hub => {
            return refuse(format!("node {node} is starting; try again later"));
        }
        Some(_) => {}
    }
    let replicas = &partitions[partition.index()];
    if replicas.lead().is_some_and(|(leader, _)| leader != node)
        && !replicas.list_successors().contains(&node)
    {
        return refuse(format!(
            "node {node} has not caught up with partition {partition} yet; try again later"
        ));
    }
    Ok(())
}

async fn verify(cluster: &Cluster, partition: PartitionId) -> Result<ReplicaComparison, HubError> {
    check_partition(cluster, partition)?;
    let status = cluster.current_status().await;
    // Without a leader, any replica that knows the others can compare them.
    let voter =
        status.partitions.get(partition.index()).and_then(|known| known.replicas.first().copied());
    let node = status.leader_of(partition).or(voter).unwrap_or(cluster.node());
    Ok(match cluster.call(node, CompareReplicas { partition }).await {
        Ok(comparison) => comparison.0,
        Err(why) => ReplicaComparison {
            name: partition,
            reason: format!("node {node}: {why}"),
            ..ReplicaComparison::default()
        },
    })
}
