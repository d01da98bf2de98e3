//! The end of a node that the hub has removed, on that node. `admin/resize.rs` begins a removal, and `replicas/planner.rs` advances it.
//!
//! The node closes its connections, marks its data directory, and starts again in the same process. It then deletes its data and
//! waits. The mark keeps it from joining again by itself.

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use ironhub_peer::Members;
use ironhub_peer::join::{Grant, JoinConfig, Purpose, Refusal, ask_once};
use rand::seq::IteratorRandom;
use tokio::sync::watch;

use super::identity::read_token;
use crate::client::atomic_file::write_with_mode;
use crate::clock;
use crate::node::backup::restore;
use crate::node::cluster::Cluster;
use crate::node::keys::shared_files::JOIN_TOKEN;

pub(crate) const MARK: &str = "removed";
const MARK_TEXT: &str =
    "This node was removed from its hub. Delete this directory to use the machine as a new node.\n";
/// The answer to the inquiry of a node whose id another one has taken. Nodes compare this text, so it must not change.
pub(crate) const SUPERSEDED: &str = "a node with another disk has joined the hub with this id";
/// Interval between the inquiries of a node that hears no leader.
const INQUIRE_EVERY: Duration = Duration::from_secs(2);

pub(crate) fn is_marked(dir: &Path) -> bool {
    dir.join(MARK).exists()
}

pub(crate) fn mark(dir: &Path) -> anyhow::Result<()> {
    write_with_mode(&dir.join(MARK), MARK_TEXT.as_bytes(), 0o644)
}

/// Durable, because the mark would delete the new data.
pub(super) fn unmark(dir: &Path) -> anyhow::Result<()> {
    fs::remove_file(dir.join(MARK))?;
    Ok(fs::File::open(dir)?.sync_all()?)
}

/// Deletes the data and the keys in a marked directory. Returns whether it is marked.
pub(crate) fn clear_if_marked(dir: &Path) -> anyhow::Result<bool> {
    let is_marked = is_marked(dir);
    for name in restore::find_own_entries(dir).filter(|name| is_marked && *name != MARK) {
        let path = dir.join(name);
        restore::remove(&path).with_context(|| format!("deleting {}", path.display()))?;
    }
    Ok(is_marked)
}

/// Returns when the hub has removed this node. Returns an error if another node has taken its id: this one then keeps its data.
pub(crate) async fn wait(
    cluster: &Cluster,
    members: &watch::Sender<Arc<Members>>,
) -> Result<(), String> {
    let mut applied = cluster.replicas().watermarks().subscribe_system();
    let dismissed = async {
        let own = cluster.members().incarnation();
        while !cluster
            .members()
            .load()
            .ok()
            .flatten()
            .is_some_and(|(hub, _)| hub.is_removed(cluster.node(), own))
        {
            // The sender lives as long as the cluster.
            let _ = applied.changed().await;
        }
    };
    tokio::select! {
        () = dismissed => Ok(()),
        result = keep_inquiring(cluster, members) => result,
    }
}

/// The members may have changed while this node was down: it may refuse a leader that has joined since, or it was removed. So it asks
/// as a new node would, with the join token. Returns if it was removed or superseded.
async fn keep_inquiring(
    cluster: &Cluster,
    members: &watch::Sender<Arc<Members>>,
) -> Result<(), String> {
    let mut had_leader = true;
    loop {
        clock::sleep_aligned(INQUIRE_EVERY).await;
        let has_leader = cluster.overview().summary().has_leader || !cluster.members().has_others();
        if std::mem::replace(&mut had_leader, has_leader) || has_leader {
            continue;
        }
        let known = members.borrow().clone();
        match inquire(cluster, &known).await {
            Some(Err(Refusal::Denied(_))) => return Ok(()),
            Some(Err(Refusal::Retry(reason))) if reason == SUPERSEDED => {
                return Err(format!(
                    "{SUPERSEDED} ({}); to use this machine again, start it with an empty data directory and a free --node-id",
                    cluster.node()
                ));
            }
            Some(Ok(grant)) if grant.members != *known => {
                match cluster.members().remember_list(&grant.members, grant.incarnation as u32) {
                    Ok(newest) => drop(members.send_replace(Arc::new(newest))),
                    Err(error) => tracing::warn!(
                        error = format!("{error:#}"),
                        "failed to store the list of nodes"
                    ),
                }
            }
            _ => {}
        }
    }
}

/// Asks one of the addresses that this node knows.
async fn inquire(cluster: &Cluster, known: &Members) -> Option<Result<Grant, Refusal>> {
    let config = cluster.config();
    let others = known.nodes.iter().filter(|(node, _)| **node != cluster.node());
    let address = others
        .map(|(_, member)| &member.address)
        .chain(&config.cluster.join)
        .choose(&mut rand::rng())?;
    // Either one may be older than the other.
    let files = [config.data_dir.join(JOIN_TOKEN)]
        .into_iter()
        .chain(config.cluster.join_token_file.clone());
    let inquiry = JoinConfig {
        node: cluster.node(),
        address: String::new(),
        zone: String::new(),
        join: Vec::new(),
        token: files.flat_map(|file| read_token(&file)).choose(&mut rand::rng())?,
        program: env!("CARGO_PKG_VERSION").into(),
        purpose: Purpose::Inquiry(cluster.members().hub(), cluster.members().incarnation()),
    };
    ask_once(&inquiry, address).await
}
