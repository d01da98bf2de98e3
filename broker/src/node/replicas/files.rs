//! Connects the [`Files`] of this node to its partitions and to the other nodes.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use ironhub_api::Request;
use ironhub_api::replies::MissingNode;
use ironhub_api::replies::cluster::{FileVerification, VerifiedFiles};
use ironhub_api::requests::reads::{FileRecords, FileShards, FindFileShards, ListFiles, ReadFiles};
use ironhub_domain::HubError;
use ironhub_domain::blob::file::FileLayout;
use ironhub_domain::blob::{FileChange, FileId};
use ironhub_domain::ids::{NodeId, PartitionId};

use super::Replicas;
use crate::blob::BlobError;
use crate::blob::files::{FileHost, Files, Verification};
use crate::config::Config;
use crate::hub::{LinkEntry, guard};
use crate::leader::blob_state::of_proposal;
use crate::leader::{Answer, Leader};
use crate::links::NodeReplies;
use crate::node::cluster::Cluster;
use crate::node::peers::calls::VerifyFiles;
use crate::node::peers::network::Neighbors;
use crate::node::refuse;

/// The method for the requests of [`Files`], which encodes them itself.
pub(crate) const FILE_METHOD: &str = "file";

/// Time for a call, which may wait for the disk. A node that hangs as a whole is noticed earlier.
const CALL_TIME: Duration = Duration::from_secs(20);
/// The files are verified in this number of parts, so that a command can show its progress.
const PARTS: u64 = 16;
const SHARDS_PER_PART: u8 = 16;

/// Opens the files of this node. `layout` has the nodes that it knows at its start.
pub(crate) fn open(
    config: &Config,
    layout: FileLayout,
    replicas: Arc<Replicas>,
    neighbors: Arc<Neighbors>,
    hub: Arc<LinkEntry>,
) -> std::io::Result<Arc<Files>> {
    let dir = config.data_dir.clone();
    let free = Box::new(move || Ok(guard::space(&dir)?.free));
    let reserve = guard::disk_levels(config).uploads;
    let node = replicas.node();
    Files::open(
        &config.data_dir,
        (free, reserve),
        node,
        layout,
        Arc::new(Host { replicas, neighbors, hub }),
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
    // No file belongs on a replaced node.
    let status = cluster.current_status().await;
    let missing = missing
        .into_iter()
        .filter(|missing| status.node(missing.node).is_none_or(|node| !node.replaced));
    let missing = missing.map(|MissingNode { node, reason }| VerifiedFiles {
        id: node,
        reason: Some(reason),
        ..VerifiedFiles::default()
    });
    Ok(FileVerification { part, parts: PARTS, nodes: verified.chain(missing).collect() })
}

struct Host {
    replicas: Arc<Replicas>,
    neighbors: Arc<Neighbors>,
    hub: Arc<LinkEntry>,
}

impl Host {
    fn ask<R: Request>(&self, request: R) -> BoxFuture<'_, Result<R::Reply, BlobError>>
    where
        Leader: Answer<R>,
    {
        Box::pin(async move {
            let leader = self.hub.leader().map_err(of_proposal)?;
            // The hub may end in the meantime, and its links then never reply.
            let reply = tokio::time::timeout(CALL_TIME, leader.call(request)).await;
            reply.unwrap_or(Err(HubError::Busy)).map_err(of_proposal)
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

    fn is_connected(&self, node: NodeId) -> bool {
        self.neighbors.peers().is_ok_and(|peers| peers.is_connected(node))
    }

    fn find_shards(&self) -> BoxFuture<'_, Result<FileShards, BlobError>> {
        self.ask(FindFileShards {})
    }

    fn list_files(
        &self,
        partition: PartitionId,
        shard: u8,
    ) -> BoxFuture<'_, Result<Vec<(FileId, u64)>, BlobError>> {
        self.ask(ListFiles { partition, shard })
    }

    fn read_records(
        &self,
        partition: PartitionId,
        ids: Vec<FileId>,
    ) -> BoxFuture<'_, Result<FileRecords, BlobError>> {
        self.ask(ReadFiles { partition, ids })
    }

    fn take_changes(&self) -> Option<Vec<FileChange>> {
        self.replicas.watermarks().files.take()
    }
}
