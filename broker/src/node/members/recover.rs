//! Implements `ironhub cluster recover`: continues with the data of this node when a majority of the replicas is lost for good. The
//! node must not run.

use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Arc;

use anyhow::Context;
use ironhub_api::replies::MissingNode;
use ironhub_api::replies::cluster::{PartitionCopy, Recovery};
use ironhub_cli::cluster::recover::RecoverArgs;
use ironhub_cluster::log::LogStore;
use ironhub_cluster::partition::{GroupStatus, NoPeers, Node, ReplicaError};
use ironhub_cluster::placement::REPLICAS;
use ironhub_cluster::storage::StateStore;
use ironhub_domain::ids::{GroupId, NodeId, PartitionId};
use ironhub_domain::partition::Stream;

use super::identity::NodeFile;
use super::membership::{Membership, store_membership, stored_membership};
use super::other_copies;
use crate::clock;
use crate::node::lost_writes::{self, LossCause, LossNote};
use crate::node::process::{data_dir, storage};
use crate::node::replicas::count_partitions;
use crate::node::replicas::table::PlacementTable;
use crate::partition::{Partition, PartitionMachine, Watermarks};

/// Makes the copies in the data directory the only ones of their partitions, if `yes` is set. Returns the position of each copy.
///
/// Without `partitions`, this node becomes the only one of the hub: the others can return only with empty data directories. With
/// `partitions`, the hub keeps its nodes, and they get new copies of these partitions. Unless `force` is set, nothing changes if a
/// running node has a better copy, or if a node does not answer.
pub async fn recover(args: &RecoverArgs) -> anyhow::Result<Recovery> {
    let &RecoverArgs { data_dir: ref dir, ref partitions, empty, yes, force, .. } = args;
    anyhow::ensure!(
        !empty || !partitions.contains(&PartitionId::System),
        "the system partition cannot start empty; every node has a copy of it"
    );
    check_user(dir)?;
    data_dir::open(dir)?;
    let _lock = storage::lock(dir)?;
    let mut node_file = NodeFile::load(dir)?;
    anyhow::ensure!(node_file.has_others(), "the hub has no other nodes; start this one");
    let (log, store) = storage::open(dir)?;
    node_file.partitions = node_file.partitions.max(count_partitions(&*log, &*store));
    let is_whole_hub = partitions.is_empty();
    let partitions = if is_whole_hub {
        PartitionId::all(node_file.partitions).collect()
    } else {
        partitions.clone()
    };
    let damaged = store.damaged_groups().take();
    let mut copies = Copies { node_file, log, store, partitions, damaged, starts_empty: empty };
    if let Some(unknown) =
        copies.partitions.iter().find(|partition| !partition.exists(copies.node_file.partitions))
    {
        anyhow::bail!("the hub has no partition {unknown}");
    }
    let mut found = copies.open(false, is_whole_hub).await?;
    let id = copies.node_file.node_id;
    let others: Vec<NodeId> =
        copies.membership()?.0.nodes.into_keys().filter(|node| *node != id).collect();
    anyhow::ensure!(!others.is_empty(), "the hub has no other nodes; start this one");
    let lacking = found.iter().filter(|copy| copy.index == 0).count();
    anyhow::ensure!(
        !is_whole_hub || others.len() < REPLICAS || lacking == 0,
        "this node has no copy of {lacking} partitions, so it cannot continue alone. Recover each partition that has lost its \
         majority on a node that has a copy, with --partition, or restore a backup"
    );
    if let Some(copy) = found.iter().find(|copy| empty && copy.index > 0) {
        anyhow::bail!(
            "this node has data of partition {}; run the command without --empty",
            copy.name
        );
    }
    let mut outcome = Recovery { node: id, ..Recovery::default() };
    if is_whole_hub {
        outcome.lost_nodes = others;
    } else if !force {
        let reports = other_copies::fetch_reports(dir, &copies.node_file).await;
        let reports =
            reports.context("cannot ask the other nodes for their copies; --force skips this")?;
        let objections =
            found.iter().filter_map(|copy| other_copies::find_objection(copy, &reports));
        outcome.objections = objections.collect();
        outcome.missing_nodes = reports.missing;
        if yes && outcome.objections.is_empty() {
            outcome.objections.extend(outcome.missing_nodes.iter().map(|MissingNode { node, reason }| {
                format!(
                    "node {node} may have a newer copy, which the hub would delete, but cannot be asked ({reason}); start it, or add \
                     --force if its data is lost"
                )
            }));
        }
    }
    let has_copy = found.iter().any(|copy| copy.index > 0 || copy.failure.is_none());
    outcome.recovered = yes && has_copy && outcome.objections.is_empty();
    if outcome.recovered {
        // Nothing has changed yet, so the other nodes can still be repaired.
        if let Some(failure) = found[0].failure.as_ref().filter(|_| is_whole_hub) {
            anyhow::bail!("the copy of the system partition cannot be used: {failure}");
        }
        // If this command is killed, the next start of the node lets the numbers jump.
        LossNote::create(dir, LossCause::Recovery, copies.partitions.clone())?;
        if is_whole_hub {
            copies.node_file.renew_hub(dir)?;
        }
        found = copies.open(true, is_whole_hub).await?;
        lost_writes::complete_jumps(dir, &copies.node_file, &copies.log, &copies.store).await?;
    }
    Ok(Recovery { partitions: found, ..outcome })
}

/// The copies of some partitions on this node.
struct Copies {
    node_file: NodeFile,
    log: Arc<dyn LogStore>,
    store: Arc<dyn StateStore>,
    partitions: Vec<PartitionId>,
    /// The groups whose segment files were not complete when the store was opened.
    damaged: BTreeSet<GroupId>,
    /// All data of the partitions is lost.
    starts_empty: bool,
}

impl Copies {
    fn membership(&self) -> anyhow::Result<(Membership, String)> {
        stored_membership(&*self.store)?.context("this node has no list of nodes")
    }

    /// Opens the copies without a connection to other nodes. With `carry_out`, they become the only ones, and with `is_whole_hub` this
    /// node the only one of the hub.
    async fn open(
        &self,
        carry_out: bool,
        is_whole_hub: bool,
    ) -> anyhow::Result<Vec<PartitionCopy>> {
        let id = self.node_file.node_id;
        let count = self.node_file.partitions;
        let positions: Vec<_> =
            self.partitions.iter().map(|partition| self.position(*partition)).collect();
        let watermarks = Watermarks::default();
        let mut config = lost_writes::offline_config(&self.node_file)?;
        if carry_out {
            config.engine.orphans_start_empty = self.starts_empty;
            // Only the clock orders the recoveries of different copies.
            config.engine.orphan_term = clock::wall().0;
            config.engine.orphaned =
                self.partitions.iter().copied().map(PartitionId::group).collect();
        }
        let machines = PartitionMachine::create_all(count, &watermarks);
        let node = Node::start(config, self.log.clone(), self.store.clone(), machines, NoPeers)?;
        for partition in self.partitions.iter().chain([&PartitionId::System]) {
            lost_writes::wait_for_replay(&node, &*self.log, partition.group()).await;
        }
        // A damaged table must not prevent the recovery.
        let (table, _) = PlacementTable::load(&*self.store).unwrap_or_default();
        let mut copies = Vec::new();
        for (&name, (index, term)) in self.partitions.iter().zip(positions) {
            let partition = Partition::new(node.partition(name.group()));
            let mut failure = failure(&partition.status(), self.starts_empty);
            if carry_out && failure.is_none() {
                failure = partition.led().await.err().map(|error| error.to_string());
            }
            if failure.is_none() && self.damaged.contains(&name.group()) {
                failure =
                    Some("this copy lacks events: files in the folder events are damaged".into());
            }
            let events = watermarks.subscribe(name, Stream::BUILT_IN);
            let last_event = Some(events.borrow().last_enqueued).filter(|time| time.0 > 0);
            let nodes = table.wanted(name).to_vec();
            copies.push(PartitionCopy { name, index, term, last_event, nodes, failure });
        }
        if carry_out && self.partitions.contains(&PartitionId::System) {
            let (mut membership, etag) = self.membership()?;
            membership.skip_serials();
            if is_whole_hub {
                membership.nodes.retain(|node, _| *node == id);
                membership
                    .nodes
                    .values_mut()
                    .for_each(|entry| (entry.is_leaving, entry.is_replaced) = (false, false));
                membership.is_replicated = false;
            }
            let system = Partition::new(node.partition(PartitionId::System.group()));
            let stored = store_membership(&system, &membership, Some(etag)).await;
            stored.context("the system partition cannot continue with this copy")?;
        }
        node.stop();
        if let Some(failure) = node.failure() {
            anyhow::bail!("the node stopped because of an error: {failure}");
        }
        self.store.flush()?;
        Ok(copies)
    }

    /// Index and term of the last entry in the log.
    fn position(&self, partition: PartitionId) -> (u64, u64) {
        let index = self.log.group(partition.group()).unwrap_or_default().last_index;
        (index, self.log.term(partition.group(), index).unwrap_or_default())
    }
}

/// Why a partition cannot continue with this copy.
fn failure(status: &GroupStatus, starts_empty: bool) -> Option<String> {
    match status.failure.as_deref() {
        // An old copy is better than none.
        Some(ReplicaError::RolledBack) => None,
        Some(failure) => Some(failure.to_string()),
        None if status.replica.is_none() => Some("this node has no copy".into()),
        None if status.fetching => Some("this copy is not complete".into()),
        None if status.applied == 0 && !starts_empty => Some(
            "this copy is empty; use another node, or see --help if all copies are lost for good"
                .into(),
        ),
        None => None,
    }
}

/// Files of another user would prevent the next start of the node.
fn check_user(dir: &Path) -> anyhow::Result<()> {
    let path = dir.join("node.json");
    let owner = std::fs::metadata(&path)
        .with_context(|| format!("{}: no data of a node", path.display()))?
        .uid();
    // SAFETY: the call has no preconditions and cannot fail.
    let user = unsafe { libc::geteuid() };
    anyhow::ensure!(
        owner == user,
        "{} belongs to the user with the id {owner}: run this command as that user",
        path.display()
    );
    Ok(())
}
