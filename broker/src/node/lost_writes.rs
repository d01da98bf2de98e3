//! Acknowledged writes that this node knows to be gone: the only log has lost its end, the operator has recovered a copy or
//! restored an incomplete backup, or a replica has had another history than its partition.
//!
//! A *note* in `DIR/lost-writes` comes first, before anything erases the evidence. A start that finds one lets the numbers of its
//! partitions jump, unless that is done. The note is deleted when the hub has stored the [loss](ironhub_domain::loss).

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use ironhub_api::replies::Json;
use ironhub_api::requests::losses::{RecordLoss, SkipLostNumbers};
use ironhub_cluster::log::LogStore;
use ironhub_cluster::partition::{GroupStatus, NoPeers, Node, NodeConfig};
use ironhub_cluster::storage::{StateStore, StorageError};
use ironhub_domain::ids::{GroupId, PartitionId};
use ironhub_domain::loss::{LossKind, LossReport};
use ironhub_domain::partition::RestoreTime;
use ironhub_domain::time::UnixMs;
use ironhub_domain::version::ClusterVersion;
use serde::{Deserialize, Serialize};

use super::cluster::Cluster;
use super::members::identity::NodeFile;
use super::replicas::count_partitions;
use crate::client::atomic_file::write_with_mode;
use crate::clock;
use crate::partition::{Partition, PartitionMachine, Watermarks, backup};

pub(super) const DIRECTORY: &str = "lost-writes";

/// How writes were lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) enum LossCause {
    LogEnd,
    Recovery,
    Divergence,
    IncompleteBackup,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct LossNote {
    cause: LossCause,
    /// Milliseconds since 1970.
    time: u64,
    partitions: Vec<PartitionId>,
    /// The numbers of the partitions have yet to jump.
    must_jump: bool,
}

impl LossNote {
    /// Stores a new note in a data directory.
    pub(super) fn create(
        dir: &Path,
        cause: LossCause,
        partitions: Vec<PartitionId>,
    ) -> anyhow::Result<()> {
        let mut time = clock::wall().0;
        while Self::path(dir, time).exists() {
            time += 1;
        }
        fs::create_dir_all(dir.join(DIRECTORY))?;
        fs::File::open(dir)?.sync_all()?;
        // After a divergence, the leaders let them jump; see `settle`. A restore does that itself.
        let must_jump = matches!(cause, LossCause::LogEnd | LossCause::Recovery);
        Self { cause, time, partitions, must_jump }.write(dir)
    }

    fn path(dir: &Path, time: u64) -> PathBuf {
        dir.join(DIRECTORY).join(format!("{time}.json"))
    }

    fn write(&self, dir: &Path) -> anyhow::Result<()> {
        write_with_mode(&Self::path(dir, self.time), &serde_json::to_vec(self)?, 0o600)
    }

    /// The notes in a data directory, the oldest first.
    fn list(dir: &Path) -> anyhow::Result<Vec<Self>> {
        let mut notes = Vec::new();
        for entry in fs::read_dir(dir.join(DIRECTORY)).into_iter().flatten() {
            let path = entry?.path();
            if path.extension().is_some_and(|extension| extension == "json") {
                let note = serde_json::from_slice::<Self>(&fs::read(&path)?);
                notes.push(note.with_context(|| format!("{} is damaged", path.display()))?);
            }
        }
        notes.sort_by_key(|note| note.time);
        Ok(notes)
    }

    fn report(&self) -> LossReport {
        let names = Vec::from_iter(self.partitions.iter().map(PartitionId::to_string)).join(", ");
        let repeat = "Repeat the latest changes, above all those that have ended an access.";
        let (subject, summary, advice) = match self.cause {
            LossCause::LogEnd => (
                "log".to_owned(),
                "The log has lost its end, so the last acknowledged writes before a restart may be missing".to_owned(),
                format!("Check the disk. {repeat}"),
            ),
            LossCause::Recovery => (
                format!("recovery of {names}"),
                format!("Partition {names} was recovered from one copy, so its last acknowledged writes may be missing"),
                repeat.to_owned(),
            ),
            LossCause::Divergence => (
                format!("partition {names}"),
                format!("A node has returned with an old disk, and partition {names} has lost acknowledged writes"),
                format!("{repeat} Let consumers read again from the time of the old disk, because numbers were issued twice."),
            ),
            LossCause::IncompleteBackup => (
                "backup".to_owned(),
                "The hub was restored from a backup that lacks files, events or messages".to_owned(),
                "`ironhub backup verify` names them.".to_owned(),
            ),
        };
        // The clock may have been set back since an earlier loss, so each note is a source of its own.
        let (source, numbers) = (self.time.to_string(), 0..1);
        LossReport { kind: LossKind::Writes, subject, source, numbers, summary, advice }
    }
}

/// Lets the numbers jump that the notes ask for. Call it before the replicas start.
pub(super) async fn complete_jumps(
    dir: &Path,
    node_file: &NodeFile,
    log: &Arc<dyn LogStore>,
    store: &Arc<dyn StateStore>,
) -> anyhow::Result<()> {
    for mut note in LossNote::list(dir)?.into_iter().filter(|note| note.must_jump) {
        note.partitions = replay(node_file, log, store, &note.partitions).await?;
        for partition in &note.partitions {
            let time = RestoreTime(clock::wall());
            let result = skip_lost_numbers(&**store, *partition, time).and_then(|()| {
                if node_file.version >= ClusterVersion::V0_3 {
                    store.write(&backup::request_group_reviews(
                        &**store,
                        *partition,
                        &note.partitions,
                        time,
                    )?)?;
                }
                Ok(())
            });
            store.flush()?;
            if let Err(error) = result {
                anyhow::ensure!(matches!(error, StorageError::Damaged(_)), error);
                tracing::error!(%partition, %error, "not all numbers of this partition have jumped");
            }
        }
        if note.partitions.is_empty() {
            fs::remove_file(LossNote::path(dir, note.time))?;
        } else {
            LossNote { must_jump: false, ..note }.write(dir)?;
        }
    }
    Ok(())
}

/// Applies the whole log of those partitions that have no other replica, and returns them. An interrupted recovery leaves others.
async fn replay(
    node_file: &NodeFile,
    log: &Arc<dyn LogStore>,
    store: &Arc<dyn StateStore>,
    partitions: &[PartitionId],
) -> anyhow::Result<Vec<PartitionId>> {
    let count = node_file.partitions.max(count_partitions(&**log, &**store));
    let machines = PartitionMachine::create_all(count, &Watermarks::default());
    let node =
        Node::start(offline_config(node_file)?, log.clone(), store.clone(), machines, NoPeers)?;
    let mut replayed = Vec::new();
    for id in partitions {
        wait_for_replay(&node, &**log, id.group()).await;
        let partition = Partition::new(node.partition(id.group()));
        let GroupStatus { replica, members, failure, .. } = partition.status();
        if failure.is_none()
            && replica.is_some_and(|own| members.is_alone(own) && !members.has_peers(own))
        {
            replayed.extend(partition.led().await.is_ok().then_some(*id));
        }
    }
    node.stop();
    match node.failure() {
        Some(failure) => anyhow::bail!("the node stopped because of an error: {failure}"),
        None => Ok(replayed),
    }
}

/// The settings with which a node opens its replicas without a connection to other nodes.
pub(super) fn offline_config(node_file: &NodeFile) -> anyhow::Result<NodeConfig> {
    let mut config = NodeConfig::new(node_file.node_id, None);
    config.engine.hub = node_file.hub()?;
    config.engine.commands_version.raise(node_file.version.0);
    config.engine.incarnation = node_file.incarnation.into();
    Ok(config)
}

/// After a crash, the newest committed writes are only in the log.
pub(super) async fn wait_for_replay(
    node: &Node<PartitionMachine>,
    log: &dyn LogStore,
    group: GroupId,
) {
    let log = log.group(group).unwrap_or_default();
    let is_replaying = |status: GroupStatus| {
        let is_stuck = status.failure.is_some() || status.stalled || status.fetching;
        status.applied < log.hard_state.commit.min(log.last_index) && !is_stuck
    };
    while node.failure().is_none() && is_replaying(node.partition(group).status()) {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Clients and the other nodes may have seen numbers that only the lost writes had. This change needs no entry in the log,
/// because each new replica begins with a snapshot.
fn skip_lost_numbers(
    store: &dyn StateStore,
    partition: PartitionId,
    time: RestoreTime,
) -> Result<(), StorageError> {
    backup::skip_lost_numbers(&*store.view()?, &[partition], time, &mut |rows| store.write(rows))
}

/// Makes problems of the notes, and returns them.
pub(super) async fn record(cluster: &Cluster) -> anyhow::Result<Vec<LossNote>> {
    let notes = LossNote::list(&cluster.config().data_dir)?;
    for note in &notes {
        let report = Json(note.report());
        cluster.hub().link_entry.leader()?.call(RecordLoss { report }).await?;
    }
    Ok(notes)
}

/// Records the notes and deletes them. Partitions that have continued with another history jump first.
pub(super) async fn settle(cluster: &Cluster) -> anyhow::Result<()> {
    for note in record(cluster).await? {
        let time = UnixMs(note.time);
        for &partition in note.partitions.iter().filter(|_| note.cause == LossCause::Divergence) {
            let (leader, mut after) = (cluster.hub().link_entry.leader()?, None);
            while let Some(last) = leader.call(SkipLostNumbers { partition, time, after }).await? {
                after = Some(last);
            }
        }
        fs::remove_file(LossNote::path(&cluster.config().data_dir, note.time))?;
    }
    Ok(())
}
