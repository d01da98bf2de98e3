//! Finds damaged events, and reports those of which no other node has a copy. Readers [skip](ironhub_cluster::storage::SkippedRows)
//! them.

use std::collections::BTreeSet;
use std::fs;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use ironhub_api::replies::Json;
use ironhub_api::requests::losses::RecordLoss;
use ironhub_cluster::partition::GroupStatus;
use ironhub_cluster::partition::limits::SNAPSHOT_LAG_MIN;
use ironhub_cluster::storage::{Area, SkippedRows, StorageError};
use ironhub_domain::ids::PartitionId;
use ironhub_domain::loss::{LossKind, LossReport};

use super::comparison::Pace;
use super::digest::Throttle;
use crate::client::atomic_file::write_with_mode;
use crate::clock;
use crate::node::cluster::Cluster;
use crate::node::lost_writes;
use crate::node::process::storage::DAMAGED_FILES;
use crate::partition::hole::Hole;
use crate::partition::{Partition, backup};

const INTERVAL: Duration = Duration::from_secs(1);

/// The damage that [`record_found`] has stored since the start.
#[derive(Default)]
pub(crate) struct RecordedDamage {
    files: Option<BTreeSet<String>>,
    /// The keys of skipped rows.
    holes: BTreeSet<Vec<u8>>,
}

/// Reads all data of this node once, when it has become ready. Damage would otherwise stay unnoticed until the other copies fail.
pub(crate) async fn check_after_start(cluster: Arc<Cluster>) {
    while !cluster.hub().link_entry.is_open() {
        clock::sleep_aligned(INTERVAL).await;
    }
    for partition in cluster.replicas().partitions().into_iter().filter(Partition::is_complete) {
        let (id, cluster) = (partition.id(), cluster.clone());
        if let Ok(Err(error)) = tokio::task::spawn_blocking(move || read_all(&cluster, id)).await {
            tracing::error!(partition = %id, %error, "the data of this partition cannot be read");
        }
    }
}

/// The store itself reports the damage that this meets.
fn read_all(cluster: &Cluster, partition: PartitionId) -> Result<(), StorageError> {
    let view = cluster.replicas().store().view_of(partition.group())?;
    let (from, to) = backup::key_range(partition);
    let mut throttle = Throttle::new(Pace::Slow);
    [Area::Records, Area::Events].into_iter().try_for_each(|area| {
        view.scan(area, &from, &to, &mut |key, value| {
            throttle.count(key.len() + value.len());
            if cluster.is_stopping() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        })
    })
}

/// Turns skipped events and the notes of lost writes into problems, as long as the node runs.
pub(crate) async fn run(cluster: Arc<Cluster>) {
    loop {
        clock::sleep_aligned(INTERVAL).await;
        let statuses = cluster.replicas().statuses();
        let only_copies = statuses.iter().filter(|(_, status)| is_only_copy(status));
        let damage = cluster.replicas().store().damaged_groups();
        damage.set_only_copies(only_copies.map(|(partition, _)| partition.group()).collect());
        if let Err(error) = lost_writes::settle(&cluster).await.and(record_found(&cluster).await) {
            tracing::debug!(error = format!("{error:#}"), "a loss is not recorded yet");
        }
    }
}

/// The next start reads these files first, so that the node does not look healthy until [`check_after_start`] reaches them.
fn store_files(cluster: &Cluster, names: &BTreeSet<String>) -> anyhow::Result<()> {
    let path = cluster.config().data_dir.join(DAMAGED_FILES);
    if !names.is_empty() {
        write_with_mode(&path, Vec::from_iter(names.iter().cloned()).join("\n").as_bytes(), 0o600)?;
    } else if path.exists() {
        fs::remove_file(path)?;
    }
    Ok(())
}

/// Stores the names of damaged files, and makes losses of the events that readers have skipped.
pub(crate) async fn record_found(cluster: &Cluster) -> anyhow::Result<()> {
    let recorded = &mut *cluster.recorded_damage().lock().await;
    let damage = cluster.replicas().store().damaged_groups();
    let (files, mut result) = (damage.list_files(), Ok(()));
    if recorded.files.as_ref() != Some(&files) {
        result = store_files(cluster, &files);
        recorded.files = result.is_ok().then_some(files);
    }
    for rows in damage.list_skipped() {
        result = result.and(record(cluster, rows, &mut recorded.holes).await);
    }
    result
}

/// New replicas do not count until they have their snapshot, which would otherwise fail at the damage.
fn is_only_copy(status: &GroupStatus) -> bool {
    let is_new = |replica| {
        status.lag.iter().any(|(id, lag)| *id == replica && *lag >= Some(SNAPSHOT_LAG_MIN))
    };
    status.replica.is_some_and(|own| {
        status.members.is_alone(own) && status.members.replicas().all(|id| id == own || is_new(id))
    })
}

async fn record(
    cluster: &Cluster,
    rows: SkippedRows,
    recorded: &mut BTreeSet<Vec<u8>>,
) -> anyhow::Result<()> {
    let (store, place) = (cluster.replicas().store().clone(), rows.clone());
    let hole = tokio::task::spawn_blocking(move || Hole::find(&*store, &place)).await??;
    let Some(hole) = hole else {
        cluster.replicas().store().damaged_groups().forget_skipped(&rows);
        recorded.remove(&rows.key);
        return Ok(());
    };
    if recorded.contains(&rows.key) {
        return Ok(());
    }
    let Hole { partition, stream, sequences, count, .. } = &hole;
    let report = LossReport {
        kind: LossKind::Writes,
        subject: format!("events of partition {partition}"),
        // Retention moves the start, and holes are found in any order.
        source: format!("{}/{}", stream.0, sequences.end),
        numbers: 0..*count,
        summary: format!("Readers skip {{}} damaged events, among them {hole}: {}", rows.reason),
        advice: "Check the disk. The other events, devices and twins are intact, so keep the hub."
            .into(),
    };
    cluster.hub().link_entry.leader()?.call(RecordLoss { report: Json(report) }).await?;
    recorded.insert(rows.key);
    Ok(())
}
