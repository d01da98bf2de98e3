//! Connects the [`Files`] of this node to its partitions and to the other nodes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, join_all};
use ironhub_api::wire;
use ironhub_cluster::{GroupId, NodeId};
use ironhub_domain::HubError;
use ironhub_domain::blob::{FileChange, FileId, FileRecord};
use ironhub_domain::time::UnixMs;
use serde_json::{Value, json};

use super::calls::Report;
use super::cluster::{Cluster, internal_error, refuse};
use super::membership::{Membership, NODES_MAX};
use super::status;
use crate::blob::BlobError;
use crate::blob::files::{FileHost, Files, Verification};
use crate::config::Config;
use crate::hub::guard;
use crate::leader::blob_state::of_storage;
use crate::partition::records;

const REQUEST: &str = "file";
const VERIFY: &str = "verify-files";
/// The calls that [`Cluster::answer_for_files`] answers.
pub(super) const METHODS: [&str; 2] = [REQUEST, VERIFY];

/// Time for a call, which may wait for the disk. A node that hangs as a whole is noticed earlier.
const CALL_TIME: Duration = Duration::from_secs(20);
/// Time for reading a part of the files.
const VERIFY_TIME: Duration = Duration::from_secs(3600);
/// The files are verified in this number of parts, so that a command can show its progress.
const PARTS: u64 = 16;
const SHARDS_PER_PART: u8 = 16;
/// Time for which a node keeps released files after it has heard of a running backup.
const BACKUP_TIME: Duration = Duration::from_secs(5);

/// Opens the files of this node. `ids` are the nodes that it knows at its start.
pub(super) fn open(
    cluster: &Arc<Cluster>,
    config: &Config,
    ids: Vec<u64>,
) -> anyhow::Result<Arc<Files>> {
    let dir = config.data_dir.clone();
    let free = Box::new(move || Ok(guard::space(&dir)?.free));
    let reserve = guard::disk_levels(config).uploads;
    let host = Arc::new(Host(cluster.clone()));
    let files = Files::open(&config.data_dir, (free, reserve), cluster.node.0, ids, host)?;
    Ok(cluster.files.get_or_init(|| files).clone())
}

impl Cluster {
    pub(super) fn files(&self) -> Result<&Arc<Files>, HubError> {
        self.files.get().ok_or(HubError::Busy)
    }

    /// Tells the files the current list of members.
    pub(super) fn set_file_nodes(&self, membership: &Membership) {
        if let Ok(files) = self.files() {
            files.set_nodes(membership.nodes.keys().copied().collect());
        }
    }

    /// Tells the files what the other nodes report about theirs.
    pub(super) fn set_file_reports(&self, reports: &BTreeMap<u64, Report>) {
        let Ok(files) = self.files() else { return };
        let reports = reports.iter().filter(|(node, _)| **node != self.node.0);
        files.set_rooms(reports.map(|(node, report)| (*node, report.file_room)).collect());
    }

    /// Keeps released files for the newest running backup of the hub. Call this at least once a second.
    pub(super) fn keep_files_for_backup(&self, backup: Option<u64>) {
        if let (Ok(files), Some(backup)) = (self.files(), backup) {
            files.keep_for_backup(backup, BACKUP_TIME);
        }
    }

    /// Lets all nodes read one of the parts of their copies, and replace missing and damaged ones.
    pub(super) async fn verify_files(&self, part: u64) -> Result<Value, HubError> {
        if part >= PARTS {
            return refuse(format!("the part of the files must be between 0 and {}", PARTS - 1));
        }
        let (membership, _) = self.membership().map_err(internal_error)?.ok_or(HubError::Busy)?;
        let first = part as u8 * SHARDS_PER_PART;
        let body = Bytes::from(wire::encode(&(first, first + (SHARDS_PER_PART - 1))));
        let nodes = membership.nodes.keys().map(async |node| {
            let answer = self.call_for_files(NodeId(*node), VERIFY, body.clone(), VERIFY_TIME).await;
            match answer.and_then(|answer| wire::decode(answer).map_err(|error| error.to_string())) {
                Ok(Verification { checked, repaired, failed }) => {
                    json!({ "id": node, "checked": checked, "repaired": repaired, "failed": failed })
                }
                Err(reason) => json!({ "id": node, "reason": reason }),
            }
        });
        Ok(json!({ "part": part, "parts": PARTS, "nodes": join_all(nodes).await }))
    }

    async fn call_for_files(
        &self,
        node: NodeId,
        method: &str,
        body: Bytes,
        time: Duration,
    ) -> Result<Bytes, String> {
        if node == self.node {
            return self.answer_for_files(method, body).await;
        }
        let peers = self.peers.get().ok_or("the cluster port is closed")?;
        peers.call_bulk(node, method, body, time).await.map_err(|error| error.to_string())
    }

    /// Answers one of the [`METHODS`].
    pub(super) async fn answer_for_files(
        &self,
        method: &str,
        body: Bytes,
    ) -> Result<Bytes, String> {
        let files = self.files.get().ok_or("the node is starting")?;
        match method {
            REQUEST => files.answer(body).await,
            _ => {
                let (first, last) = wire::decode(body).map_err(|error| error.to_string())?;
                let verified =
                    files.verify(first..=last).await.map_err(|error| error.to_string())?;
                Ok(wire::encode(&verified).into())
            }
        }
    }
}

fn to_group(device_partition: u16) -> GroupId {
    GroupId(u32::from(device_partition) + 1)
}

struct Host(Arc<Cluster>);

impl Host {
    /// Whether the replica on this node has all records of some moment.
    fn is_complete(&self, group: GroupId) -> bool {
        if group.0 > self.0.partitions {
            return false;
        }
        self.0.partition(group).map(|partition| partition.status()).is_ok_and(|status| {
            status.applied > 0 && !status.fetching && !status.damaged && status.failure.is_none()
        })
    }
}

impl FileHost for Host {
    fn call(&self, node: u64, request: Bytes) -> BoxFuture<'_, Result<Bytes, String>> {
        self.0.call_for_files(NodeId(node), REQUEST, request, CALL_TIME).boxed()
    }

    fn are_records_current(&self) -> bool {
        let known = self.0.status.load();
        let is_growing = known["nodes"].as_array().is_some_and(|nodes| nodes.len() < NODES_MAX);
        let partitions = self.0.statuses();
        !partitions.is_empty()
            && partitions.iter().all(|(group, status)| {
                // A new replica gets its vote when it has nearly all entries.
                let has_vote = status.replica.is_some_and(|it| status.members.voters.contains(&it));
                let has_all =
                    status.applied > 0 && status::has_caught_up(status) && (has_vote || is_growing);
                has_all || status::is_lost(&known, *group)
            })
    }

    fn lease_clock(&self, partition: u16) -> Result<Option<UnixMs>, BlobError> {
        let group = to_group(partition);
        if !self.is_complete(group) {
            return Ok(None);
        }
        records::lease_clock(&*self.0.store, group).map_err(of_storage)
    }

    fn file(&self, id: FileId) -> Result<Option<FileRecord>, BlobError> {
        records::file(&*self.0.store, to_group(id.partition()), id).map_err(of_storage)
    }

    fn file_ids(&self, shard: u8) -> Result<Vec<FileId>, BlobError> {
        let mut ids = Vec::new();
        for group in (1..=self.0.partitions).map(GroupId) {
            // Most partitions have no container, and a lookup is cheaper than a scan.
            let has_blobs =
                records::lease_clock(&*self.0.store, group).is_ok_and(|clock| clock.is_some());
            if has_blobs {
                ids.extend(records::file_ids(&*self.0.store, group, shard).map_err(of_storage)?);
            }
        }
        Ok(ids)
    }

    fn take_changes(&self) -> Option<Vec<FileChange>> {
        self.0.watermarks.take_files()
    }
}
