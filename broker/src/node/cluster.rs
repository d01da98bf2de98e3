//! This node as a member of its cluster: holds its parts, reports its condition, and calls the other nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::Context;
use ironhub_api::replies::Json;
use ironhub_api::replies::cluster::{ClusterStatus, Moves, NodeState, list_problems};
use ironhub_api::wire;
use ironhub_cluster::partition::GroupStatus;
use ironhub_cluster::placement::ReplicaState;
use ironhub_cluster::storage::StateStore;
use ironhub_domain::HubError;
use ironhub_domain::blob::file::FileLayout;
use ironhub_domain::ids::{NodeId, PartitionId};
use ironhub_peer::Peers;
use metrics_exporter_prometheus::PrometheusHandle;

use super::admin::monitor::NodeMonitor;
use super::admin::overview::Overview;
use super::admin::status;
use super::keys::Keyring;
use super::members::MemberList;
use super::members::identity::NodeFile;
use super::members::membership::Membership;
use super::peers::calls::{GetCluster, GetReport, LeaderStatus, ReadView, ReplicaReport, Report};
use super::peers::handler::NodeCall;
use super::peers::network::Neighbors;
use super::replicas::damage::RecordedDamage;
use super::replicas::survey::Survey;
use super::replicas::table::PlacementTable;
use super::replicas::{Replicas, files};
use super::{backup, internal_error};
use crate::blob::files::Files;
use crate::clock;
use crate::config::Config;
use crate::hub::{Figures, LinkEntry};
use crate::leader::blob_state::LeaseClock;
use crate::leader::context::NodeCondition;
use crate::links::{Network as _, NodeReplies, ask_all};
use crate::net::ClientMemory;
use crate::net::tls::TicketKeys;

/// Time for which a node keeps released files after it has heard of a running backup.
const BACKUP_TIME: Duration = Duration::from_secs(5);

/// The parts of a node. Work that needs several of them, or other nodes, takes this type.
pub(crate) struct Cluster {
    config: Arc<Config>,
    replicas: Arc<Replicas>,
    neighbors: Arc<Neighbors>,
    members: MemberList,
    keys: Arc<Keyring>,
    files: Arc<Files>,
    backups: backup::RunningBackups,
    views: backup::OpenViews,
    monitor: NodeMonitor,
    hub: HubHandles,
    overview: Overview,
    recorded_damage: tokio::sync::Mutex<RecordedDamage>,
    is_stopping: AtomicBool,
}

/// The state that the node shares with its hub. It remains when the hub ends and starts again.
#[derive(Default)]
pub(crate) struct HubHandles {
    pub(super) link_entry: Arc<LinkEntry>,
    pub(super) lease_clock: Arc<LeaseClock>,
    pub(super) tickets: Arc<TicketKeys>,
    pub(super) figures: Arc<Figures>,
    pub(super) condition: NodeCondition,
}

impl Cluster {
    /// Creates the parts. The cluster port and the replicas start later.
    pub(super) fn open(
        config: Arc<Config>,
        node_file: NodeFile,
        store: Arc<dyn StateStore>,
        metrics: PrometheusHandle,
    ) -> anyhow::Result<Self> {
        let node = node_file.node_id;
        let keys = Arc::new(Keyring::open(config.data_dir.clone(), store.clone())?);
        let replicas = Arc::new(Replicas::new(node, node_file.partitions, store));
        let neighbors = Arc::new(Neighbors::new(node));
        let members = MemberList::new(
            config.data_dir.clone(),
            node_file,
            replicas.clone(),
            neighbors.clone(),
        )?;
        let mut hub = HubHandles::default();
        let nodes: BTreeSet<_> = members.known_members()?.nodes.into_keys().chain([node]).collect();
        let layout =
            members.load()?.map_or_else(|| FileLayout::of(nodes), |(hub, _)| hub.file_layout());
        let files = files::open(
            &config,
            layout,
            replicas.clone(),
            neighbors.clone(),
            hub.link_entry.clone(),
        )
        .context("opening the files of blobs")?;
        hub.condition.memory = Arc::new(ClientMemory::new(config.memory_max));
        Ok(Self {
            config,
            replicas,
            neighbors,
            members,
            keys,
            files,
            backups: backup::RunningBackups::new(),
            views: backup::OpenViews::default(),
            monitor: NodeMonitor::new(metrics),
            hub,
            overview: Overview::default(),
            recorded_damage: tokio::sync::Mutex::default(),
            is_stopping: AtomicBool::new(false),
        })
    }

    pub(super) fn node(&self) -> NodeId {
        self.replicas.node()
    }

    pub(super) fn config(&self) -> &Config {
        &self.config
    }

    pub(super) fn replicas(&self) -> &Replicas {
        &self.replicas
    }

    pub(super) fn neighbors(&self) -> &Arc<Neighbors> {
        &self.neighbors
    }

    pub(super) fn members(&self) -> &MemberList {
        &self.members
    }

    pub(super) fn keys(&self) -> &Arc<Keyring> {
        &self.keys
    }

    pub(super) fn files(&self) -> &Arc<Files> {
        &self.files
    }

    pub(super) fn backups(&self) -> &backup::RunningBackups {
        &self.backups
    }

    pub(super) fn views(&self) -> &backup::OpenViews {
        &self.views
    }

    pub(super) fn monitor(&self) -> &NodeMonitor {
        &self.monitor
    }

    pub(super) fn hub(&self) -> &HubHandles {
        &self.hub
    }

    pub(super) fn recorded_damage(&self) -> &tokio::sync::Mutex<RecordedDamage> {
        &self.recorded_damage
    }

    pub(super) fn begin_stop(&self) {
        self.is_stopping.store(true, Ordering::Relaxed);
    }

    pub(super) fn is_stopping(&self) -> bool {
        self.is_stopping.load(Ordering::Relaxed)
    }

    /// Calls a node, which may be this one.
    pub(super) async fn call<C: NodeCall>(
        &self,
        node: NodeId,
        call: C,
    ) -> Result<C::Reply, String> {
        if node == self.node() {
            return call.answer(self, node).await;
        }
        let peers = self.neighbors.peers()?;
        let body = wire::encode(&call).into();
        let reply = if C::METHOD == ReadView::METHOD {
            peers.call_bulk(node, C::METHOD, body, C::TIME).await
        } else {
            peers.call(node, C::METHOD, body, C::TIME).await
        };
        wire::decode(reply.map_err(|error| error.to_string())?).map_err(|error| error.to_string())
    }

    /// Calls all members.
    pub(super) async fn call_all<C: NodeCall>(
        &self,
        call: C,
    ) -> Result<NodeReplies<C::Reply>, HubError> {
        let nodes = match self.members.load().map_err(internal_error)? {
            Some((membership, _)) => membership.nodes.into_keys().collect(),
            None => vec![self.node()],
        };
        Ok(ask_all(nodes, |node| self.call(node, call.clone())).await)
    }

    /// The nodes that do not run, or do not know the newest authority of the nodes.
    pub(super) async fn outdated_nodes(&self) -> Result<Vec<NodeId>, HubError> {
        let NodeReplies { mut replies, missing } = self.call_all(GetReport {}).await?;
        replies.retain(|_, report| report.authority != self.keys.authority_id());
        let nodes: BTreeSet<NodeId> =
            replies.into_keys().chain(missing.iter().map(|missing| missing.node)).collect();
        Ok(Vec::from_iter(nodes))
    }

    /// Writes the files of the system partition's leader to the data directory, unless this node makes them.
    pub(super) fn copy_shared_files(&self) -> anyhow::Result<()> {
        let is_complete = self.replicas.system().is_ok_and(|system| system.is_complete());
        if self.members.has_others() && is_complete && !self.replicas.leads_system() {
            self.keys.write_shared_files()?;
        }
        Ok(())
    }

    /// Keeps released files for the newest running backup of the hub. Call this at least once a second.
    pub(super) fn keep_files_for_backup(&self, backup: Option<u64>) {
        if let Some(backup) = backup {
            self.files.keep_for_backup(backup, BACKUP_TIME);
        }
    }

    /// The state that another node copies from this one while it leads the system partition.
    pub(super) fn leader_status(&self, node: NodeId) -> Result<LeaderStatus, String> {
        Ok(LeaderStatus {
            summary: Json(self.overview.summarize_for(node).ok_or("this node does not lead yet")?),
            lease_clock: self.hub.lease_clock.known().map(|time| time.0),
            figures: Json(self.monitor.newest()),
            time: clock::now().0,
            backup: self.backups.newest(),
            clock_history: clock::history().map(|history| history.to_json()),
            ticket_keys: self.hub.tickets.current().iter().map(hex::encode).collect(),
        })
    }

    pub(super) fn overview(&self) -> &Overview {
        &self.overview
    }

    /// The state of the cluster as the system leader knows it, with the leaders that this node knows now.
    pub(super) async fn current_status(&self) -> ClusterStatus {
        let mut status = ClusterStatus::clone(&*self.overview.current(self.fetch_status()).await);
        status::update_leaders(&mut status, &self.replicas.statuses());
        status
    }

    /// The status for operators. That of the last round can be a second old, so all nodes must confirm that it has no problems.
    pub(super) async fn confirmed_status(&self) -> ClusterStatus {
        let status = self.current_status().await;
        if list_problems(&status).is_empty()
            && let Some(newer) = self.survey(true, status.moves.clone()).await
            && !list_problems(&newer).is_empty()
        {
            return newer;
        }
        status
    }

    /// Asks the system leader, or all nodes if there is none.
    async fn fetch_status(&self) -> Option<ClusterStatus> {
        if let Some(leader) = self.replicas.leader()
            && let Ok(Json(status)) = self.call(leader, GetCluster {}).await
        {
            return Some(status);
        }
        self.survey(false, Moves::default()).await
    }

    /// Builds a status from new reports of all nodes. Only the system leader knows the arguments.
    async fn survey(&self, is_ready: bool, moves: Moves) -> Option<ClusterStatus> {
        let (membership, _) = self.members.load().ok()??;
        let (table, _) = PlacementTable::load(&**self.replicas.store()).ok()?;
        let layout = self.replicas.load_layout();
        let reports = self.reports(&membership).await;
        let survey = Survey::new(&membership, &reports, self.replicas.device_partitions());
        Some(status::cluster(is_ready, &survey, &table, moves, layout.as_ref()))
    }

    pub(super) fn node_states(&self) -> BTreeMap<NodeId, NodeState> {
        let summary = self.overview.summary();
        let state = |node| (node, summary.unusual.get(&node).copied().unwrap_or(NodeState::Up));
        self.neighbors.others().iter().copied().chain([self.node()]).map(state).collect()
    }

    /// The partitions without a leader. A voter on this node knows it earlier than the system leader.
    pub(super) fn list_leaderless(&self) -> Vec<PartitionId> {
        let summary = self.overview.summary();
        let leaderless = self.replicas.statuses().into_iter().filter(|(partition, status)| {
            let is_reported = summary.leaderless.binary_search(partition).is_ok();
            if status::has_vote(status) {
                status.leadership.leader.is_none()
                    && (is_reported
                        || !summary.has_leader
                        || summary.expected.binary_search(partition).is_ok())
            } else {
                is_reported
                    || !summary.has_leader
                        && (*partition == PartitionId::System || status.failure.is_some())
            }
        });
        leaderless.map(|(partition, _)| partition).collect()
    }

    /// The condition of this node.
    pub(super) fn report(&self) -> Report {
        let clock = clock::of_this_node();
        let files = self.files.report();
        let statuses = self.replicas.statuses();
        let lossy = self.neighbors.peers().map(Peers::list_lossy).unwrap_or_default();
        Report {
            version: env!("CARGO_PKG_VERSION").into(),
            host: self.config.cluster.host.clone(),
            connections: self.hub.figures.connections.load(Ordering::Relaxed),
            stopping: self.is_stopping.load(Ordering::Relaxed),
            starting: statuses.is_empty(),
            replicas: statuses
                .iter()
                .filter_map(|(partition, status)| {
                    report_replica(&self.replicas, *partition, status)
                })
                .collect(),
            authority: self.keys.authority_id(),
            clock: clock.time.0,
            has_synchronized_clock: clock.is_synchronized,

            file_room: self.files.room(),
            is_fetching_files: files.is_catching_up,
            missing_files: files.missing,
            lost_files: files.lost,
            has_hub: self.hub.link_entry.is_open(),
            is_reluctant: statuses.iter().any(|(_, status)| status.reluctant),
            file_bytes: files.own_bytes,
            refuses_telemetry: self.hub.condition.disk.check_telemetry().is_err(),
            unsteady: self.neighbors.list_steady(None),
            unreachable: self.neighbors.list_steady(Some(false)),
            loses_large_packets: lossy,
            file_layout: files.layout,
            lease_clock: self.hub.lease_clock.now().map(|time| time.0),
        }
    }

    /// Asks a node for its condition.
    pub(super) async fn report_of(&self, node: NodeId) -> Option<Report> {
        self.call(node, GetReport {}).await.ok()
    }

    /// The conditions of all nodes that answer. The others count as down.
    pub(super) async fn reports(&self, membership: &Membership) -> BTreeMap<NodeId, Report> {
        let nodes = membership.nodes.keys().copied().collect();
        ask_all(nodes, |node| self.call(node, GetReport {})).await.replies
    }
}

fn report_replica(
    replicas: &Replicas,
    partition: PartitionId,
    status: &GroupStatus,
) -> Option<ReplicaReport> {
    let skips_events = replicas.store().damaged_groups().has_skipped(partition.group());
    ReplicaState::of(status).map(|replica| ReplicaReport {
        partition,
        replica: replica.id.0,
        failed: status.failure.is_some() || status.damaged || skips_events,
        damaged: replica.is_damaged,
        partly_damaged: replica.is_partly_damaged || skips_events,
        empty: replica.is_empty,
        term: status.leadership.term,
        applied: status.applied,
        last_term: status.last_term,
        last_index: status.last_index,
        leader: status.leadership.leader,
        voters: status.members.voters.iter().map(|voter| voter.0).collect(),
        learners: status
            .members
            .learners
            .iter()
            .filter(|_| status.leadership.leading)
            .map(|learner| learner.0)
            .collect(),
        lead: status::report_lead(status, || replicas.measure(partition)),
        fetched_bytes: replicas.moves().map_or(0, |moves| moves.fetched_bytes(partition.group())),
    })
}
