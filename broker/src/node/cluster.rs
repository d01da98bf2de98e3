//! This node as a member of its cluster: reports its condition, and changes the list of members while it leads.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use arc_swap::ArcSwap;
use ironhub_api::commands::COMMANDS_VERSION;
use ironhub_cluster::partition::{GroupStatus, HubId, Node};
use ironhub_cluster::placement::ReplicaState;
use ironhub_cluster::storage::StateStore;
use ironhub_cluster::{GroupId, NodeId, ReplicaId};
use ironhub_domain::HubError;
use ironhub_peer::{Members, Peers, Secrets};
use serde_json::Value;
use tokio::sync::{Mutex, watch};

use super::backup;
use super::calls::{
    self, ChangeReplicas, GetDigest, GetReport, ReplicaReport, Report, ReportDamage,
};
use super::digest::digest_at;
use super::identity::NodeFile;
use super::keys::authority_id;
use super::membership::{Membership, store_membership, stored_membership};
use super::network::Neighbors;
use super::shared_files::SharedFiles;
use super::{secrets, status};
use crate::blob::files::Files;
use crate::clock;
use crate::hub::Figures;
use crate::hub::LinkEntry;
use crate::leader::blob_state::LeaseClock;
use crate::leader::context::NodeCondition;
use crate::net::tls::TicketKeys;
use crate::partition::{Partition, PartitionMachine, Watermarks};

/// A node of a cluster, which may have only this node.
pub(super) struct Cluster {
    pub(super) node: NodeId,
    pub(super) hub: HubId,
    /// Number of device partitions.
    pub(super) partitions: u32,
    pub(super) node_file: parking_lot::Mutex<NodeFile>,
    pub(super) data_dir: PathBuf,
    /// The machine on which this node runs; may be empty.
    pub(super) host: String,
    pub(super) store: Arc<dyn StateStore>,
    pub(super) watermarks: Watermarks,
    pub(super) link_entry: Arc<LinkEntry>,
    pub(super) neighbors: Neighbors,
    pub(super) lease_clock: Arc<LeaseClock>,
    pub(super) tickets: Arc<TicketKeys>,
    pub(super) figures: Arc<Figures>,
    pub(super) condition: NodeCondition,
    pub(super) is_stopping: AtomicBool,
    /// The state of the cluster, as the leader knows it.
    pub(super) status: ArcSwap<Value>,
    /// Set when the engine runs.
    pub(super) engine: OnceLock<Arc<Node<PartitionMachine>>>,
    /// Set when the cluster port is open.
    pub(super) peers: OnceLock<Peers>,
    /// Held while the list of members changes.
    pub(super) changing: Mutex<()>,
    /// Held while the shared files are read and stored, so that nobody stores an older version of a file.
    pub(super) sharing: Mutex<()>,
    /// Held while nodes are locked out. No node is admitted meanwhile.
    pub(super) locking_out: Mutex<()>,
    /// Held while the shared files are written to the data directory.
    pub(super) copying: parking_lot::Mutex<()>,
    /// The secrets that admit nodes. The cluster port follows them.
    pub(super) secrets: watch::Sender<Arc<Secrets>>,
    pub(super) backups: backup::Sessions,
    /// The free space below which this node slows devices down.
    pub(super) slowdown_bytes: u64,
    /// Set before the cluster port opens.
    pub(super) files: OnceLock<Arc<Files>>,
}

impl Cluster {
    /// The partitions, the system partition first. Empty until the engine runs.
    pub(super) fn partitions(&self) -> Vec<Partition> {
        let Some(engine) = self.engine.get() else { return Vec::new() };
        (0..=self.partitions)
            .map(|group| Partition::new(engine.partition(GroupId(group))))
            .collect()
    }

    /// A partition of this node.
    pub(super) fn partition(&self, group: GroupId) -> Result<Partition, HubError> {
        let engine = self.engine.get().ok_or(HubError::NoLeader { partition: group.0 })?;
        Ok(Partition::new(engine.partition(group)))
    }

    fn system(&self) -> Result<Partition, HubError> {
        self.partition(GroupId(0))
    }

    /// Whether another node has a vote in every partition, and can lead.
    pub(super) fn has_successor(&self) -> bool {
        let Ok(system) = self.system().map(|system| system.status()) else { return false };
        let mut others = system.members.voters.iter().map(|voter| voter.node());
        others.any(|node| node != self.node && self.partition_without_vote(node).is_none())
    }

    /// The first partition in which a node has no vote. Ignores partitions whose voters are unknown because their replica here is
    /// missing or damaged.
    pub(super) fn partition_without_vote(&self, node: NodeId) -> Option<u32> {
        let lacking = self.statuses().into_iter().find(|(_, status)| {
            !status.members.voters.is_empty() && status.members.voter_on(node).is_none()
        });
        lacking.map(|(group, _)| group)
    }

    pub(super) async fn digest(&self, call: &GetDigest) -> Result<Result<String, u64>, String> {
        let engine = self.engine.get().ok_or("the node is starting")?;
        digest_at(&engine.partition(GroupId(call.group)), call.index, call.pace).await
    }

    /// The replica of this node is wrong. It hands over its leadership, and the leader replaces it.
    pub(super) fn report_damage(&self, call: &ReportDamage) {
        self.store.damaged_groups().insert(GroupId(call.group));
    }

    /// The node that leads the system partition.
    pub(super) fn leader(&self) -> Option<NodeId> {
        self.system().ok()?.status().leadership.leader
    }

    /// The state of all partitions on this node.
    pub(super) fn statuses(&self) -> Vec<(u32, GroupStatus)> {
        self.partitions().iter().map(|it| (it.group().0, it.status())).collect()
    }

    /// The list of members, as this node has applied it, with its ETag. `None` before there is one.
    pub(super) fn membership(&self) -> anyhow::Result<Option<(Membership, String)>> {
        stored_membership(&*self.store)
    }

    /// Stores the list of members in the node file, too. Returns the newest members.
    pub(super) fn remember(&self, membership: &Membership) -> anyhow::Result<Members> {
        self.set_neighbors(membership);
        let mut node_file = self.node_file.lock();
        node_file.remember(&self.data_dir, membership)?;
        Ok(node_file.members())
    }

    /// Stores a list of members that was read with this ETag.
    pub(super) async fn save(
        &self,
        membership: &Membership,
        etag: Option<String>,
    ) -> Result<(), HubError> {
        store_membership(&self.system()?, membership, etag).await
    }

    /// Changes the list of members, if `change` returns true. Only on the node that leads.
    pub(super) async fn change<E: From<HubError>>(
        &self,
        change: impl FnOnce(&mut Membership) -> Result<bool, E>,
    ) -> Result<Membership, E> {
        let _changing = self.changing.lock().await;
        let system = self.system()?;
        // Another leader may have changed it.
        system.read_barrier().await?;
        let (mut membership, etag) = self
            .membership()
            .map_err(internal_error)?
            .ok_or(HubError::NoLeader { partition: 0 })?;
        if change(&mut membership)? {
            self.save(&membership, Some(etag)).await?;
        }
        Ok(membership)
    }

    /// Stores changed files of the data directory in the system partition, for the other nodes. Only on the node that leads.
    pub(super) async fn share_files(&self, system: &Partition) -> anyhow::Result<()> {
        let _sharing = self.sharing.lock().await;
        self.note_key_ages()?;
        let files = SharedFiles::read(&self.data_dir)?;
        files.publish(&SharedFiles::load(&*self.store)?, system).await
    }

    /// Uses changed secrets in the data directory.
    pub(super) fn load_secrets(&self) -> anyhow::Result<()> {
        let current = secrets::read(&self.data_dir)?;
        self.secrets.send_if_modified(|known| {
            let changed = **known != current;
            if changed {
                *known = Arc::new(current);
            }
            changed
        });
        Ok(())
    }

    /// The state of the cluster as the leader told it last, with the leaders that this node knows now.
    pub(super) fn current_status(&self) -> Value {
        let mut status = Value::clone(&self.status.load());
        status::update_leaders(&mut status, &self.statuses());
        status
    }

    /// The condition of this node.
    pub(super) fn report(&self) -> Report {
        let clock = clock::of_this_node();
        let files = self.files.get().map(|files| files.report()).unwrap_or_default();
        let statuses = self.statuses();
        let lossy = self.peers.get().map(Peers::list_lossy).unwrap_or_default();
        Report {
            version: env!("CARGO_PKG_VERSION").into(),
            host: self.host.clone(),
            connections: self.figures.connections.load(Ordering::Relaxed),
            stopping: self.is_stopping.load(Ordering::Relaxed),
            starting: self.engine.get().is_none(),
            replicas: statuses
                .iter()
                .filter_map(|(group, status)| report_replica(*group, status))
                .collect(),
            authority: authority_id(&self.secrets.borrow().authorities),
            clock: clock.time.0,
            has_synchronized_clock: clock.is_synchronized,
            commands_version: COMMANDS_VERSION.into(),
            file_room: self.files.get().map_or(0, |files| files.room()),
            is_fetching_files: files.is_catching_up,
            missing_files: files.missing,
            lost_files: files.lost,
            has_hub: self.link_entry.is_open(),
            is_reluctant: statuses.iter().any(|(_, status)| status.reluctant)
                || self.condition.disk.check_telemetry().is_err(),
            reachable: self.list_steady(true),
            unreachable: self.list_steady(false),
            loses_large_packets: lossy.into_iter().map(|node| node.0).collect(),
            leads: statuses
                .iter()
                .filter_map(|(group, it)| status::report_lead(*group, it))
                .collect(),
            lease_clock: self.lease_clock.now().map(|time| time.0),
        }
    }

    /// Asks a node for its condition.
    pub(super) async fn report_of(&self, node: NodeId) -> Option<Report> {
        if node == self.node {
            return Some(self.report());
        }
        calls::call(self.peers.get()?, node, &GetReport {}).await.ok()
    }

    /// The conditions of all nodes that answer.
    pub(super) async fn reports(&self, membership: &Membership) -> BTreeMap<u64, Report> {
        let report = async |node: &u64| Some((*node, self.report_of(NodeId(*node)).await?));
        let reports = futures_util::future::join_all(membership.nodes.keys().map(report)).await;
        reports.into_iter().flatten().collect()
    }

    /// Creates and deletes replicas of this node.
    pub(super) fn change_replicas(&self, changes: &ChangeReplicas) -> Result<(), String> {
        let engine = self.engine.get().ok_or("the node is starting")?;
        for (group, replica) in &changes.destroy {
            engine
                .destroy(GroupId(*group), ReplicaId(*replica))
                .map_err(|error| error.to_string())?;
        }
        for (group, replica) in &changes.create {
            let group = GroupId(*group);
            let machine = PartitionMachine::new(group, self.watermarks.clone());
            engine
                .create(group, ReplicaId(*replica), machine)
                .map_err(|error| error.to_string())?;
        }
        Ok(())
    }

    /// Hands the leaderships of this node over, or lets it lead again.
    pub(super) fn drain(&self, draining: bool) -> Result<(), String> {
        let engine = self.engine.get().ok_or("the node is starting")?;
        engine.set_draining(draining).map_err(|error| error.to_string())
    }
}

fn report_replica(group: u32, status: &GroupStatus) -> Option<ReplicaReport> {
    ReplicaState::of(status).map(|replica| ReplicaReport {
        group,
        replica: replica.id.0,
        failed: status.failure.is_some() || status.damaged,
        damaged: replica.is_damaged,
        partly_damaged: replica.is_partly_damaged,
        empty: replica.is_empty,
        fetching: !status::has_caught_up(status),
        is_complete: status.leadership.is_complete,
    })
}

pub(super) fn internal_error(error: anyhow::Error) -> HubError {
    HubError::Internal(format!("{error:#}"))
}

/// The error for a command of the operator that cannot be carried out.
pub(super) fn refuse<T>(reason: String) -> Result<T, HubError> {
    Err(HubError::InvalidArgument(reason))
}
