//! Tasks that keep the nodes of a hub together. Each one runs as long as the node.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use ironhub_api::replies::cluster::{ClusterStatus, NodeState};
use ironhub_cluster::partition::GroupStatus;
use ironhub_domain::HubError;
use ironhub_domain::clock_history::ClockHistory;
use ironhub_domain::ids::{NodeId, PartitionId};
use ironhub_domain::time::UnixMs;
use ironhub_peer::{Members, NodeName};
use tokio::sync::watch;

use super::admin::status;
use super::cluster::Cluster;
use super::members::membership::Membership;
use super::peers::calls::{Announce, GetStatus, Report};
use super::replicas::balancer::{Balancer, update_bridge};
use super::replicas::placement;
use crate::clock::{self, NodeClock};
use crate::config::HubOptions;
use crate::leader::system::stored_settings;
use crate::links::Network as _;
use crate::metrics;

/// Interval in which the leader looks after the replicas, and in which the other nodes ask it for the state of the cluster.
const ROUND: Duration = Duration::from_millis(500);
/// After this many rounds without any change of the cluster's state, a node skips every second round.
const QUIET_ROUNDS: u32 = 4;
/// While no replica needs a change, the other nodes collect reports only this often.
const SETTLED_REPORTS_EVERY: Duration = Duration::from_secs(2);
/// Interval between attempts to reach the leader. It delays the readiness of the node.
const ANNOUNCE_AGAIN: Duration = Duration::from_millis(100);
/// Failed announcements after which the node becomes ready nevertheless. A leader with a full disk cannot store them.
const ANNOUNCE_FAILURES_MAX: u32 = 20;

/// Follows changes of the system partition from all nodes: the list of members, and files that all nodes need.
pub(super) async fn follow_members(cluster: Arc<Cluster>, members: watch::Sender<Arc<Members>>) {
    let mut applied = cluster.replicas().watermarks().subscribe_system();
    loop {
        applied.borrow_and_update();
        if let Err(error) = load_members(&cluster, &members) {
            tracing::error!(
                error = format!("{error:#}"),
                "failed to load the changed list of nodes or shared files"
            );
        }
        if applied.changed().await.is_err() {
            return;
        }
    }
}

fn load_members(cluster: &Cluster, members: &watch::Sender<Arc<Members>>) -> anyhow::Result<()> {
    let Some((membership, _)) = cluster.members().load()? else { return Ok(()) };
    metrics::backups::set_latest(membership.latest_backup);
    cluster.files().set_nodes(membership.nodes.keys().copied().collect());
    let current = cluster.members().remember(&membership)?;
    members.send_if_modified(|known| {
        let changed = **known != current;
        if changed {
            *known = Arc::new(current);
        }
        changed
    });
    cluster.copy_shared_files()?;
    cluster.keys().load_secrets()
}

/// Waits until a node connects that has joined the hub since the time of this data directory. Returns the error with which this node
/// must end. `newer` comes from the cluster port.
pub(super) async fn detect_old_copy(
    cluster: &Cluster,
    data_dir: &Path,
    newer: watch::Receiver<Option<NodeName>>,
) -> anyhow::Error {
    loop {
        let name = *newer.borrow();
        if let Some(name) = name.filter(|name| is_unknown(cluster, name)) {
            return anyhow::anyhow!(
                "{} is an old copy: node {} has joined the hub since. Start this node with an empty directory and --join. To continue \
                 with the old copy instead, stop the other nodes and empty their directories first",
                data_dir.display(),
                name.node.0
            );
        }
        clock::sleep_aligned(ROUND).await;
    }
}

/// Whether this node would have admitted the other one, and has not.
fn is_unknown(cluster: &Cluster, name: &NodeName) -> bool {
    // The only voter admits all nodes itself. It leads when it has applied its log, and with it the list of members.
    let is_only_voter =
        cluster.replicas().statuses().first().is_some_and(|(_, system)| {
            system.leadership.leading && system.members.voters.len() == 1
        });
    let stored = cluster.members().load().ok().flatten();
    is_only_voter
        && stored.is_some_and(|(stored, _)| {
            // The node may have connected before this one knew that it admitted it.
            stored.members().nodes.values().all(|member| member.incarnation < name.incarnation)
        })
}

/// Tells the leader the address of this node, which may have changed since its last run. This also ends the draining of
/// the last run, so the node must not be ready before: a new draining would be lost. `may_be_ready` is set afterwards.
pub(super) async fn announce(
    cluster: Arc<Cluster>,
    (address, zone): (String, String),
    may_be_ready: Arc<AtomicBool>,
) {
    let announcement = Announce { address, zone };
    let mut failures = 0_u32;
    loop {
        let leader = cluster.replicas().leader();
        let announced = match leader {
            Some(leader) => cluster.call(leader, announcement.clone()).await.is_ok(),
            None => false,
        };
        failures = failures.saturating_add(leader.is_some().into());
        if announced || failures >= ANNOUNCE_FAILURES_MAX {
            may_be_ready.store(true, Ordering::Relaxed);
        }
        if announced {
            return;
        }
        tokio::time::sleep(ANNOUNCE_AGAIN).await;
    }
}

/// Compares the options of this node with the settings of the hub, once it has them from another node. The hub does the same
/// if it starts here.
pub(super) async fn compare_settings(cluster: Arc<Cluster>, options: HubOptions) {
    while !options.compared.is_completed() {
        tokio::time::sleep(ROUND).await;
        let is_led_elsewhere =
            cluster.replicas().leader().is_some_and(|leader| leader != cluster.node());
        let statuses = cluster.replicas().statuses();
        if is_led_elsewhere
            && statuses.first().is_some_and(|(_, system)| {
                system.failure.is_none() && status::has_caught_up(system)
            })
            && let Err(error) = stored_settings::compare(&**cluster.replicas().store(), &options)
        {
            return tracing::error!(
                error = format!("{error:#}"),
                "failed to read the settings of the hub"
            );
        }
    }
}

/// Looks after the replicas of the partitions that this node leads. Always knows the state of the cluster.
pub(super) async fn watch_cluster(cluster: Arc<Cluster>) {
    let mut balancer = Balancer::default();
    let mut is_bridge = false;
    let mut next_reports = Instant::now();
    let mut unchanged_rounds = 0_u32;
    let mut system = cluster.replicas().watermarks().subscribe_system();
    loop {
        system.mark_unchanged();
        let known = cluster.status();
        is_bridge = update_bridge(&cluster, is_bridge).await;
        let leader = cluster.replicas().leader();
        if leader != Some(cluster.node()) {
            balancer = Balancer::default();
        }
        let current = match leader {
            Some(leader) if leader == cluster.node() => maintain(&cluster, &mut balancer).await,
            Some(leader) => follow(&cluster, leader, &mut next_reports).await,
            None => None,
        };
        let is_waiting = current.is_none() || !cluster.hub().link_entry.is_open();
        let is_unchanged = !is_waiting && is_settled(&known) && current.as_ref() == Some(&*known);
        unchanged_rounds = if is_unchanged { unchanged_rounds.saturating_add(1) } else { 0 };
        let current = if current.is_some() { current } else { local_status(&cluster).await };
        if let Some(current) = current {
            cluster.set_status(current);
        }
        // Not aligned: after a slow round, the next reports must still show the leaders that the balancer has moved.
        tokio::time::sleep(if is_waiting { ROUND / 5 } else { ROUND }).await;
        // Skip a round only if the leader, the system partition and the connections are unchanged too.
        let neighbors = cluster.neighbors();
        if unchanged_rounds >= QUIET_ROUNDS
            && cluster.replicas().leader() == leader
            && system.has_changed().is_ok_and(|has_changed| !has_changed)
            && neighbors.others().iter().all(|node| neighbors.is_connected(*node))
        {
            tokio::time::sleep(ROUND).await;
        }
    }
}

/// Asks all nodes for their condition, and passes it on to the parts of this node.
async fn collect_reports(cluster: &Cluster, membership: &Membership) -> BTreeMap<NodeId, Report> {
    let reports = cluster.reports(membership).await;
    let others = reports.iter().filter(|(node, _)| **node != cluster.node());
    cluster.files().set_rooms(others.map(|(node, report)| (*node, report.file_room)).collect());
    cluster
        .hub()
        .lease_clock
        .advance(reports.values().filter_map(|report| report.lease_clock).max().map(UnixMs));
    reports
}

async fn maintain(cluster: &Cluster, balancer: &mut Balancer) -> Option<ClusterStatus> {
    // Before the list of members is read: a hub that is ready has applied all changes of former leaders.
    let is_ready = cluster.hub().figures.ready.load(Ordering::Relaxed);
    let (membership, _) = cluster.members().load().ok()??;
    let reports = collect_reports(cluster, &membership).await;
    cluster.hub().tickets.renew(Instant::now());
    cluster.keep_files_for_backup(cluster.backups().ids().pop());
    follow_clocks(&membership, &reports);
    let partitions = cluster.replicas().statuses();
    // A new leader may not have applied the newest list of members yet.
    if partitions.first().is_some_and(|(_, system)| system.leadership.leading) {
        follow_versions(cluster, &membership, &reports).await;
        reconcile(cluster, &membership, &reports, &partitions).await;
        balancer.step(cluster, &membership, &reports, &partitions).await;
    }
    Some(status::cluster(is_ready, &membership, &reports, &partitions))
}

/// Stores the lowest version of all members if it has changed.
async fn follow_versions(
    cluster: &Cluster,
    membership: &Membership,
    reports: &BTreeMap<NodeId, Report>,
) {
    let lowest = membership.find_lowest_version(|node| Some(reports.get(&node)?.commands_version));
    if lowest == membership.lowest_version {
        return;
    }
    let change = cluster.members().change(|membership| {
        membership.lowest_version = lowest;
        Ok::<_, HubError>(true)
    });
    match change.await {
        Ok(_) => tracing::info!(lowest, "the lowest version of the nodes has changed"),
        // The next round tries again.
        Err(error) => tracing::debug!(%error, "failed to store the lowest version of the nodes"),
    }
}

fn follow_clocks(membership: &Membership, reports: &BTreeMap<NodeId, Report>) {
    let clocks = reports.values().map(|report| NodeClock {
        time: UnixMs(report.clock),
        is_synchronized: report.has_synchronized_clock,
    });
    let clocks: Vec<_> = clocks.collect();
    // Without a majority, the only clock could be the wrong one.
    if clocks.len() > membership.nodes.len() / 2 {
        clock::follow(&clocks);
    }
}

async fn reconcile(
    cluster: &Cluster,
    membership: &Membership,
    reports: &BTreeMap<NodeId, Report>,
    partitions: &[(PartitionId, GroupStatus)],
) {
    if let Err(error) = placement::reconcile(cluster, membership, reports, partitions).await {
        tracing::warn!(%error, "the replicas cannot be changed, will try again");
    }
}

/// Returns the state of the cluster as the leader of the system partition knows it, and looks after the partitions that this
/// node leads.
async fn follow(
    cluster: &Cluster,
    leader: NodeId,
    next_reports: &mut Instant,
) -> Option<ClusterStatus> {
    let current = fetch_status(cluster, leader).await;
    if let Some(current) = &current {
        // At once, because the reports take a second while a node is paused.
        cluster.set_status(current.clone());
    }
    let now = Instant::now();
    let is_settled = current.as_ref().is_some_and(is_settled);
    if is_settled && now < *next_reports {
        return current;
    }
    *next_reports = if is_settled { now + SETTLED_REPORTS_EVERY } else { now };
    let Ok(Some((membership, _))) = cluster.members().load() else { return current };
    let reports = collect_reports(cluster, &membership).await;
    // With an outdated list of members, this node would remove the replicas of new nodes.
    if current.as_ref()?.nodes.iter().map(|node| node.id).eq(membership.nodes.keys().copied()) {
        reconcile(cluster, &membership, &reports, &cluster.replicas().statuses()).await;
    }
    current
}

/// Whether all nodes run, and each has a working replica with a vote in every partition.
fn is_settled(status: &ClusterStatus) -> bool {
    let nodes = status.nodes_in(NodeState::Up);
    nodes.len() == status.nodes.len()
        && status.partitions.iter().all(|partition| {
            partition.replicas.iter().eq(&nodes)
                && partition.learners.is_empty()
                && partition.behind.is_empty()
                && partition.failed.is_empty()
                && !partition.changing
        })
}

async fn fetch_status(cluster: &Cluster, leader: NodeId) -> Option<ClusterStatus> {
    let requested = clock::running_ms();
    let status = cluster.call(leader, GetStatus {}).await.ok()?;
    cluster.keep_files_for_backup(status.backup);
    // This node may lead next.
    clock::follow(&[NodeClock { time: UnixMs(status.time), is_synchronized: false }]);
    let history = status.clock_history.and_then(|history| ClockHistory::from_json(history).ok());
    if let Some(history) = history {
        clock::adopt(history, requested);
    }
    let keys = status.ticket_keys.iter().filter_map(|key| hex::decode(key).ok()?.try_into().ok());
    cluster.hub().tickets.adopt(keys.collect());
    Some(status.cluster.0)
}

/// The state of the cluster while the system leader does not tell it.
async fn local_status(cluster: &Cluster) -> Option<ClusterStatus> {
    let (membership, _) = cluster.members().load().ok()??;
    let reports = cluster.reports(&membership).await;
    Some(status::cluster(false, &membership, &reports, &cluster.replicas().statuses()))
}
