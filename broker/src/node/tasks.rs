//! Tasks that keep the nodes of a hub together. Each one runs as long as the node.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use ironhub_peer::{Members, NodeName};
use tokio::sync::watch;

use super::admin::status;
use super::cluster::Cluster;
use super::peers::calls::Announce;
use super::rounds::ROUND;
use crate::config::HubOptions;
use crate::leader::system::stored_settings;
use crate::{clock, metrics};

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
    cluster.replicas().load_layout();
    metrics::backups::set_times(membership.latest_backup, membership.first_device);
    cluster.files().set_layout(membership.file_layout());
    let current = cluster.members().remember(&membership)?;
    members.send_if_modified(|known| {
        let changed = **known != current;
        if changed {
            *known = Arc::new(current);
        }
        changed
    });
    cluster.copy_shared_files()?;
    cluster.keys().load_secrets()?;
    if let Some((settings, _)) = stored_settings::load(&**cluster.replicas().store())? {
        cluster.files().limit_fetches(settings.move_bytes_per_second);
        cluster.overview().set_settings(settings);
    }
    Ok(())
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
    let announcement = Announce { address, zone, host: cluster.config().cluster.host.clone() };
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
