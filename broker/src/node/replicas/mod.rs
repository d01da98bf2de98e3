//! The replicas on this node.

pub(super) mod balancer;
pub(super) mod comparison;
pub(super) mod damage;
pub(super) mod digest;
pub(super) mod files;
pub(super) mod founder;
pub(super) mod leader_log;
pub(super) mod placement;
pub(super) mod planner;
pub(super) mod survey;
pub(super) mod table;

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Instant;

use ironhub_cluster::ReplicaId;
use ironhub_cluster::log::LogStore;
use ironhub_cluster::partition::{
    GroupStatus, IncomingMoves, Node, NodeConfig, ReplicaError, Transport,
};
use ironhub_cluster::storage::StateStore;
use ironhub_domain::HubError;
use ironhub_domain::ids::{NodeId, PartitionId};
use ironhub_domain::limits::PARTITIONS_MAX;
use ironhub_domain::partition::PartitionLayout;

use super::lost_writes::{LossCause, LossNote};
use super::peers::calls::{ChangeReplicas, GetDigest, ReportDamage, TransferLeader};
use crate::partition::hole::Hole;
use crate::partition::{Partition, PartitionMachine, Watermarks, records};
use digest::digest_at;

/// Typical size of the records of a device, with their keys and a small twin.
const DEVICE_BYTES: u64 = 500;

/// The Raft engine of this node, and the state that it has applied.
pub(crate) struct Replicas {
    node: NodeId,
    /// Never too low for the replicas on this node, which may be ahead of its layout.
    device_partitions: AtomicU32,
    store: Arc<dyn StateStore>,
    watermarks: Watermarks,
    /// Empty at first, because the engine needs the cluster port, which answers calls from the moment it opens.
    engine: OnceLock<Arc<Node<PartitionMachine>>>,
}

impl Replicas {
    pub(super) fn new(node: NodeId, device_partitions: u32, store: Arc<dyn StateStore>) -> Self {
        Self {
            node,
            device_partitions: device_partitions.into(),
            store,
            watermarks: Watermarks::default(),
            engine: OnceLock::new(),
        }
    }

    /// Starts the engine. Call it once.
    pub(super) fn start(
        &self,
        config: NodeConfig,
        log: Arc<dyn LogStore>,
        transport: impl Transport + 'static,
    ) -> anyhow::Result<Arc<Node<PartitionMachine>>> {
        self.raise_count(count_partitions(&*log, &*self.store));
        let machines = PartitionMachine::create_all(self.device_partitions(), &self.watermarks);
        let engine = Node::start(config, log, self.store.clone(), machines, transport)
            .map_err(|error| anyhow::anyhow!("the partitions cannot start: {error}"))?;
        Ok(self.engine.get_or_init(|| Arc::new(engine)).clone())
    }

    pub(super) fn node(&self) -> NodeId {
        self.node
    }

    pub(super) fn device_partitions(&self) -> u32 {
        self.device_partitions.load(Ordering::Relaxed)
    }

    fn raise_count(&self, count: u32) {
        self.device_partitions.fetch_max(count.min(PARTITIONS_MAX), Ordering::Relaxed);
    }

    /// The layout that this node has applied. [`Self::device_partitions`] includes its partitions afterwards.
    pub(super) fn load_layout(&self) -> Option<PartitionLayout> {
        let (layout, _) = records::layout(&*self.store).ok()??;
        self.raise_count(layout.total());
        Some(layout)
    }

    pub(super) fn store(&self) -> &Arc<dyn StateStore> {
        &self.store
    }

    pub(super) fn watermarks(&self) -> &Watermarks {
        &self.watermarks
    }

    /// Whether this node is the elected leader of the system partition. It may not have applied the log yet.
    pub(super) fn leads_system(&self) -> bool {
        self.leader() == Some(self.node)
    }

    /// The partitions, the system partition first. Empty until the engine runs.
    pub(super) fn partitions(&self) -> Vec<Partition> {
        let Some(engine) = self.engine.get() else { return Vec::new() };
        PartitionId::all(self.device_partitions())
            .map(|partition| Partition::new(engine.partition(partition.group())))
            .collect()
    }

    /// A partition of this node.
    pub(super) fn partition(&self, partition: PartitionId) -> Result<Partition, HubError> {
        let engine = self.engine.get().ok_or(HubError::NoLeader { partition })?;
        Ok(Partition::new(engine.partition(partition.group())))
    }

    pub(super) fn system(&self) -> Result<Partition, HubError> {
        self.partition(PartitionId::System)
    }

    /// Whether another node has a vote in the system partition, and in each partition in which this one has.
    pub(super) fn has_successor(&self) -> bool {
        let statuses = self.statuses();
        !statuses.is_empty()
            && statuses.iter().all(|(partition, status)| match &status.members.voters[..] {
                [] => *partition != PartitionId::System,
                voters => voters.iter().any(|voter| voter.node() != self.node),
            })
    }

    /// The replicas that move to this node. `None` until the engine runs.
    pub(super) fn moves(&self) -> Option<&IncomingMoves> {
        self.engine.get().map(|engine| engine.moves())
    }

    /// The number of devices of the replica on this node, and its size: exact for its events, and estimated for its records.
    pub(super) fn measure(&self, partition: PartitionId) -> (u64, u64) {
        let devices = records::counts(&*self.store, partition).map_or(0, |counts| counts.devices);
        (devices, self.watermarks.sum_bytes(partition) + devices * DEVICE_BYTES)
    }

    pub(super) async fn digest(&self, call: &GetDigest) -> Result<Result<String, u64>, String> {
        let engine = self.engine.get().ok_or("the node is starting")?;
        let start = Instant::now();
        let digest =
            digest_at(&engine.partition(call.partition.group()), call.index, call.pace).await?;
        let store = self.store.clone();
        let holes = tokio::task::spawn_blocking(move || Hole::list_since(&*store, start)).await;
        let holes = holes.map_err(|error| error.to_string())?.map_err(|error| error.to_string())?;
        match holes.iter().find(|(hole, _)| hole.partition == call.partition) {
            Some((hole, reason)) => Err(format!("{hole} are damaged: {reason}")),
            None => Ok(digest),
        }
    }

    /// The replica of this node is wrong. It hands over its leadership, and the leader replaces it.
    pub(super) fn report_damage(&self, call: &ReportDamage) {
        self.store.damaged_groups().insert(call.partition.group());
    }

    /// The node that leads the system partition.
    pub(super) fn leader(&self) -> Option<NodeId> {
        self.system().ok()?.status().leadership.leader
    }

    /// The state of all partitions on this node.
    pub(super) fn statuses(&self) -> Vec<(PartitionId, GroupStatus)> {
        self.partitions().iter().map(|partition| (partition.id(), partition.status())).collect()
    }

    /// Creates and deletes replicas of this node, whose data directory is `dir`.
    pub(super) fn change_replicas(
        &self,
        changes: &ChangeReplicas,
        dir: &Path,
    ) -> Result<(), String> {
        let engine = self.engine.get().ok_or("the node is starting")?;
        let diverged =
            changes.destroy.iter().map(|(partition, _)| *partition).filter(|partition| {
                let failure = engine.partition(partition.group()).status().failure;
                matches!(failure.as_deref(), Some(ReplicaError::Diverged { .. }))
            });
        let diverged = Vec::from_iter(BTreeSet::from_iter(diverged));
        // These replicas are the only evidence of the loss.
        if !diverged.is_empty() {
            LossNote::create(dir, LossCause::Divergence, diverged)
                .map_err(|error| format!("{error:#}"))?;
        }
        for (partition, replica) in &changes.destroy {
            engine
                .destroy(partition.group(), ReplicaId(*replica))
                .map_err(|error| error.to_string())?;
        }
        for (partition, replica) in &changes.create {
            self.raise_count(partition.group().0);
            let machine = PartitionMachine::new(partition.group(), self.watermarks.clone());
            engine
                .create(partition.group(), ReplicaId(*replica), machine)
                .map_err(|error| error.to_string())?;
        }
        Ok(())
    }

    /// Replaces the replica of a partition that has never had data by the only voter of a new group.
    fn bootstrap(
        &self,
        partition: PartitionId,
        serial: u32,
        first_term: u64,
    ) -> anyhow::Result<()> {
        let engine = self.engine.get().ok_or(HubError::NoLeader { partition })?;
        let group = partition.group();
        if let Some(earlier) = engine.partition(group).status().replica {
            engine.destroy(group, earlier)?;
        }
        let machine = PartitionMachine::new(group, self.watermarks.clone());
        Ok(engine.bootstrap(group, ReplicaId::new(self.node, serial), machine, first_term)?)
    }

    /// Hands the leaderships of this node over, or lets it lead again.
    pub(super) fn drain(&self, draining: bool) -> Result<(), String> {
        let engine = self.engine.get().ok_or("the node is starting")?;
        engine.set_draining(draining).map_err(|error| error.to_string())
    }

    /// Hands a partition over that this node leads.
    pub(super) fn transfer_leader(&self, call: &TransferLeader) -> Result<(), HubError> {
        self.partition(call.partition)?.transfer_leader(call.to)
    }

    /// Lets this node lead in spite of a slow disk, or ends that. Returns false if the engine does not run.
    pub(super) fn set_bridge(&self, is_bridge: bool) -> bool {
        self.engine.get().is_some_and(|engine| engine.set_bridge(is_bridge).is_ok())
    }
}

/// The number of device partitions that the data of a node knows. After a crash, the state lags behind the log.
pub(super) fn count_partitions(log: &dyn LogStore, store: &dyn StateStore) -> u32 {
    let stored = records::layout(store).ok().flatten().map(|(layout, _)| layout.total());
    log.groups().iter().map(|(group, _)| group.0).chain(stored).max().unwrap_or(0)
}
