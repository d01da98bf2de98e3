//! Tasks that keep the nodes of a hub together. Each one runs as long as the node.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use ironhub_cluster::NodeId;
use ironhub_cluster::partition::GroupStatus;
use ironhub_domain::HubError;
use ironhub_domain::time::UnixMs;
use ironhub_peer::forward::Leader;
use ironhub_peer::{Members, NodeName};
use tokio::sync::watch;

use super::calls::{self, Announce, GetStatus, Report};
use super::cluster::Cluster;
use super::membership::Membership;
use super::shared_files::SharedFiles;
use super::{placement, previous_format, status};
use crate::clock::{self, NodeClock};
use crate::config::HubOptions;
use crate::leader::stored_settings;
use crate::metrics;

/// Interval in which the leader looks after the replicas, and in which the other nodes ask it for the state of the cluster.
const ROUND: Duration = Duration::from_millis(500);
/// Interval between checks for changed files.
const FILES_EVERY: Duration = Duration::from_secs(1);
/// Interval between attempts to reach the leader. It delays the readiness of the node.
const ANNOUNCE_AGAIN: Duration = Duration::from_millis(100);
/// Failed announcements after which the node becomes ready nevertheless. A leader with a full disk cannot store them.
const ANNOUNCE_FAILURES_MAX: u32 = 20;

/// Follows changes of the system partition from all nodes: the list of members, and files that all nodes need.
pub(super) async fn follow_members(cluster: Arc<Cluster>, members: watch::Sender<Arc<Members>>) {
    let mut applied = cluster.watermarks.subscribe_system();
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
    let Some((membership, _)) = cluster.membership()? else { return Ok(()) };
    metrics::backups::set_latest(membership.latest_backup);
    cluster.set_file_nodes(&membership);
    let current = cluster.remember(&membership)?;
    members.send_if_modified(|known| {
        let changed = **known != current;
        if changed {
            *known = Arc::new(current);
        }
        changed
    });
    // The leader makes the files.
    if membership.nodes.len() > 1 && cluster.leader() != Some(cluster.node) {
        SharedFiles::load(&*cluster.store)?.write(&cluster.data_dir)?;
    }
    cluster.load_secrets()
}

/// Waits until a node connects that has joined the hub since the time of this data directory. Returns the error with which this node
/// must end. `newer` comes from the cluster port.
pub(super) async fn detect_old_copy(
    cluster: &Cluster,
    newer: watch::Receiver<Option<NodeName>>,
) -> anyhow::Error {
    loop {
        let name = *newer.borrow();
        if let Some(name) = name.filter(|name| is_unknown(cluster, name)) {
            return anyhow::anyhow!(
                "{} is an old copy: node {} has joined the hub since. Start this node with an empty directory and --join. To continue \
                 with the old copy instead, stop the other nodes and empty their directories first",
                cluster.data_dir.display(),
                name.node.0
            );
        }
        tokio::time::sleep(ROUND).await;
    }
}

/// Whether this node would have admitted the other one, and has not.
fn is_unknown(cluster: &Cluster, name: &NodeName) -> bool {
    // The only voter admits all nodes itself. It leads when it has applied its log, and with it the list of members.
    let is_only_voter = cluster
        .statuses()
        .first()
        .is_some_and(|(_, system)| system.leadership.leading && system.members.voters.len() == 1);
    let stored = cluster.membership().ok().flatten();
    is_only_voter
        && stored.is_some_and(|(stored, _)| {
            // The node may have connected before this one knew that it admitted it.
            stored.members().nodes.values().all(|it| it.incarnation < name.incarnation)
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
        let leader = cluster.leader();
        let announced = match leader {
            Some(leader) if leader == cluster.node => {
                let Announce { address, zone } = &announcement;
                let change = cluster.change(|hub: &mut Membership| {
                    Ok::<_, HubError>(hub.announce(cluster.node, address, zone))
                });
                change.await.is_ok()
            }
            Some(leader) => match cluster.peers.get() {
                Some(peers) => calls::call(peers, leader, &announcement).await.is_ok(),
                None => false,
            },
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

/// Follows which node leads, and where clients must be passed on to.
pub(super) async fn follow_leader(
    cluster: Arc<Cluster>,
    mut members: watch::Receiver<Arc<Members>>,
    leader: watch::Sender<Option<Leader>>,
) {
    let Some(system) = cluster.partitions().into_iter().next() else { return };
    let mut leadership = system.leadership();
    loop {
        let current = {
            let now = leadership.borrow_and_update();
            let members = members.borrow_and_update();
            now.leader.and_then(|node| {
                let address = members.nodes.get(&node)?.address.clone();
                Some(Leader { node, address, term: now.term })
            })
        };
        leader.send_if_modified(|known| {
            let changed = *known != current;
            *known = current;
            changed
        });
        let ended = tokio::select! {
            changed = leadership.changed() => changed.is_err(),
            changed = members.changed() => changed.is_err(),
        };
        if ended {
            return;
        }
    }
}

/// Compares the options of this node with the settings of the hub, once it has them from another node. The hub does the same
/// if it starts here.
pub(super) async fn compare_settings(cluster: Arc<Cluster>, options: HubOptions) {
    while !options.compared.is_completed() {
        tokio::time::sleep(ROUND).await;
        let is_led_elsewhere = cluster.leader().is_some_and(|leader| leader != cluster.node);
        let statuses = cluster.statuses();
        if is_led_elsewhere
            && statuses
                .first()
                .is_some_and(|(_, it)| it.failure.is_none() && status::has_caught_up(it))
            && let Err(error) = stored_settings::compare(&*cluster.store, &options)
        {
            return tracing::error!(%error, "failed to read the settings of the hub");
        }
    }
}

/// Looks after the replicas of the partitions that this node leads. Always knows the state of the cluster.
pub(super) async fn watch_cluster(cluster: Arc<Cluster>) {
    loop {
        let current = match cluster.leader() {
            Some(leader) if leader == cluster.node => maintain(&cluster).await,
            Some(leader) => {
                let current = fetch_status(&cluster, leader).await;
                if let Some(current) = &current {
                    maintain_own_partitions(&cluster, current).await;
                }
                current
            }
            None => None,
        };
        let current = current.or_else(|| local_status(&cluster));
        if let Some(current) = current {
            cluster.status.store(Arc::new(current));
        }
        tokio::time::sleep(ROUND).await;
    }
}

async fn maintain(cluster: &Cluster) -> Option<serde_json::Value> {
    // Before the list of members is read: a hub that is ready has applied all changes of former leaders.
    let is_ready = cluster.figures.ready.load(Ordering::Relaxed);
    let (membership, _) = cluster.membership().ok()??;
    let reports = cluster.reports(&membership).await;
    cluster.set_file_reports(&reports);
    cluster.keep_files_for_backup(cluster.backups.ids().pop());
    follow_clocks(cluster, &membership, &reports).await;
    let partitions = cluster.statuses();
    // A new leader may not have applied the newest list of members yet.
    if partitions.first().is_some_and(|(_, system)| system.leadership.leading) {
        previous_format::follow_versions(cluster, &membership, &reports).await;
        reconcile(cluster, &membership, &reports, &partitions).await;
    }
    Some(status::cluster(is_ready, &membership, &reports, &partitions))
}

async fn follow_clocks(
    cluster: &Cluster,
    membership: &Membership,
    reports: &BTreeMap<u64, Report>,
) {
    let clocks = reports
        .values()
        .map(|it| NodeClock { time: UnixMs(it.clock), is_synchronized: it.has_synchronized_clock });
    let clocks: Vec<_> = clocks.collect();
    // Without a majority, the only clock could be the wrong one.
    if clocks.len() > membership.nodes.len() / 2 {
        clock::follow(&clocks);
    }
    let Some(history) = clock::history_to_save() else { return };
    let change = cluster.change(|hub: &mut Membership| {
        hub.clock = history.to_json();
        Ok::<_, HubError>(true)
    });
    match change.await {
        Ok(_) => clock::mark_saved(history),
        // The next round tries again.
        Err(error) => tracing::debug!(%error, "failed to store how the clock ran"),
    }
}

async fn reconcile(
    cluster: &Cluster,
    membership: &Membership,
    reports: &BTreeMap<u64, Report>,
    partitions: &[(u32, GroupStatus)],
) {
    if let Err(error) = placement::reconcile(cluster, membership, reports, partitions).await {
        tracing::warn!(%error, "the replicas cannot be changed, will try again");
    }
}

/// Looks after the partitions that this node leads although another one leads the system partition. In a growing hub, this node may
/// be the only one with their data. `current` is the state of the cluster as the other node knows it.
async fn maintain_own_partitions(cluster: &Cluster, current: &serde_json::Value) {
    let partitions = cluster.statuses();
    if !partitions.iter().any(|(_, status)| status.leadership.leading) {
        return;
    }
    let Ok(Some((membership, _))) = cluster.membership() else { return };
    // With an outdated list of members, this node would remove the replicas of new nodes.
    let members = current["nodes"].as_array().into_iter().flatten();
    if members.filter_map(|node| node["id"].as_u64()).eq(membership.nodes.keys().copied()) {
        let reports = cluster.reports(&membership).await;
        reconcile(cluster, &membership, &reports, &partitions).await;
    }
}

async fn fetch_status(cluster: &Cluster, leader: NodeId) -> Option<serde_json::Value> {
    let status = calls::call(cluster.peers.get()?, leader, &GetStatus {}).await.ok()?;
    cluster.keep_files_for_backup(status.backup);
    // This node may lead next.
    clock::follow(&[NodeClock { time: UnixMs(status.time), is_synchronized: false }]);
    status.cluster.is_object().then_some(status.cluster)
}

/// The state of the cluster without the reports of other nodes.
fn local_status(cluster: &Cluster) -> Option<serde_json::Value> {
    let (membership, _) = cluster.membership().ok()??;
    let reports = [(cluster.node.0, cluster.report())].into();
    Some(status::cluster(false, &membership, &reports, &cluster.statuses()))
}

/// Stores changed files of the data directory in the system partition, until dropped. Runs while the hub runs here.
pub(super) async fn publish_files(cluster: Arc<Cluster>, system: crate::partition::Partition) {
    loop {
        if let Err(error) = cluster.share_files(&system).await {
            tracing::warn!(
                error = format!("{error:#}"),
                "files for the other nodes cannot be stored, will try again"
            );
        }
        tokio::time::sleep(FILES_EVERY).await;
    }
}
