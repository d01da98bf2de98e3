//! Connects the [`Files`] of this node to its partitions and to the other nodes.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use ironhub_api::replies::MissingNode;
use ironhub_api::replies::cluster::{ClusterStatus, FileVerification, VerifiedFiles};
use ironhub_domain::HubError;
use ironhub_domain::blob::{FileChange, FileId, FileRecord};
use ironhub_domain::ids::{NodeId, PartitionId};
use ironhub_domain::time::UnixMs;

use super::Replicas;
use crate::blob::BlobError;
use crate::blob::files::{FileHost, Files, Verification};
use crate::config::Config;
use crate::hub::guard;
use crate::leader::blob_state::of_storage;
use crate::links::NodeReplies;
use crate::node::admin::status;
use crate::node::cluster::Cluster;
use crate::node::members::membership::NODES_MAX;
use crate::node::peers::calls::VerifyFiles;
use crate::node::peers::network::Neighbors;
use crate::node::refuse;
use crate::partition::records;

/// The method for the requests of [`Files`], which encodes them itself.
pub(crate) const FILE_METHOD: &str = "file";

/// Time for a call, which may wait for the disk. A node that hangs as a whole is noticed earlier.
const CALL_TIME: Duration = Duration::from_secs(20);
/// The files are verified in this number of parts, so that a command can show its progress.
const PARTS: u64 = 16;
const SHARDS_PER_PART: u8 = 16;

/// Opens the files of this node. `ids` are the nodes that it knows at its start.
pub(crate) fn open(
    config: &Config,
    ids: Vec<NodeId>,
    replicas: Arc<Replicas>,
    neighbors: Arc<Neighbors>,
    status: Arc<ArcSwap<ClusterStatus>>,
) -> std::io::Result<Arc<Files>> {
    let dir = config.data_dir.clone();
    let free = Box::new(move || Ok(guard::space(&dir)?.free));
    let reserve = guard::disk_levels(config).uploads;
    let node = replicas.node();
    Files::open(
        &config.data_dir,
        (free, reserve),
        node,
        ids,
        Arc::new(Host { replicas, neighbors, status }),
    )
}

/// Lets all nodes read one of the parts of their copies, and replace missing and damaged ones.
pub(crate) async fn verify(cluster: &Cluster, part: u64) -> Result<FileVerification, HubError> {
    if part >= PARTS {
        return refuse(format!("the part of the files must be between 0 and {}", PARTS - 1));
    }
    let first = part as u8 * SHARDS_PER_PART;
    let NodeReplies { replies, missing } =
        cluster.call_all(VerifyFiles { first, last: first + (SHARDS_PER_PART - 1) }).await?;
    let verified = replies.into_iter().map(|(id, Verification { checked, repaired, failed })| {
        VerifiedFiles { id, checked, repaired, failed, reason: None }
    });
    let missing = missing.into_iter().map(|MissingNode { node, reason }| VerifiedFiles {
        id: node,
        reason: Some(reason),
        ..VerifiedFiles::default()
    });
    Ok(FileVerification { part, parts: PARTS, nodes: verified.chain(missing).collect() })
}

struct Host {
    replicas: Arc<Replicas>,
    neighbors: Arc<Neighbors>,
    status: Arc<ArcSwap<ClusterStatus>>,
}

impl Host {
    /// Most partitions have no container, and a lookup is cheaper than a scan.
    fn list_blob_partitions(&self) -> Vec<PartitionId> {
        let store = &**self.replicas.store();
        PartitionId::devices(self.replicas.device_partitions())
            .filter(|id| records::lease_clock(store, *id).is_ok_and(|clock| clock.is_some()))
            .collect()
    }

    /// Whether the replica on this node has all records of some moment.
    fn is_complete(&self, partition: PartitionId) -> bool {
        if !partition.exists(self.replicas.device_partitions()) {
            return false;
        }
        self.replicas.partition(partition).map(|partition| partition.status()).is_ok_and(|status| {
            status.applied > 0 && !status.fetching && !status.damaged && status.failure.is_none()
        })
    }
}

impl FileHost for Host {
    fn call(&self, node: NodeId, request: Bytes) -> BoxFuture<'_, Result<Bytes, String>> {
        Box::pin(async move {
            let reply = self.neighbors.peers()?.call_bulk(node, FILE_METHOD, request, CALL_TIME);
            reply.await.map_err(|error| error.to_string())
        })
    }

    fn are_records_current(&self) -> bool {
        let known = self.status.load();
        let is_growing = known.nodes.len() < NODES_MAX;
        let partitions = self.replicas.statuses();
        !partitions.is_empty()
            && partitions.iter().all(|(partition, status)| {
                // A new replica gets its vote when it has nearly all entries.
                let has_vote =
                    status.replica.is_some_and(|replica| status.members.voters.contains(&replica));
                let has_all =
                    status.applied > 0 && status::has_caught_up(status) && (has_vote || is_growing);
                has_all || known.is_lost(*partition)
            })
    }

    fn lease_clock(&self, partition: PartitionId) -> Result<Option<UnixMs>, BlobError> {
        if !self.is_complete(partition) {
            return Ok(None);
        }
        records::lease_clock(&**self.replicas.store(), partition).map_err(of_storage)
    }

    fn file(&self, id: FileId) -> Result<Option<FileRecord>, BlobError> {
        records::file(&**self.replicas.store(), id.partition(), id).map_err(of_storage)
    }

    fn used_shards(&self) -> BTreeSet<u8> {
        let store = &**self.replicas.store();
        let partitions = self.list_blob_partitions();
        let used = (0..=u8::MAX).filter(|shard| {
            partitions.iter().any(|id| records::has_files(store, *id, *shard).unwrap_or(true))
        });
        used.collect()
    }

    fn file_ids(&self, shard: u8) -> Result<Vec<FileId>, BlobError> {
        let mut ids = Vec::new();
        for partition in self.list_blob_partitions() {
            let store = &**self.replicas.store();
            ids.extend(records::file_ids(store, partition, shard).map_err(of_storage)?);
        }
        Ok(ids)
    }

    fn take_changes(&self) -> Option<Vec<FileChange>> {
        self.replicas.watermarks().take_files()
    }
}
