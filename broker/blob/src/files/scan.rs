//! Compares all copies on this node with the records on the leaders.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::try_join_all;
use futures_util::{StreamExt, stream};
use ironhub_api::requests::reads::FileShards;
use ironhub_domain::blob::FileId;
use ironhub_domain::time::UnixMs;
use tokio::time::{Instant, Sleep};

use super::requests::{FileReply, FileRequest};
use super::upkeep::{REQUEST_FILES_MAX, ROUND, WAITING_MAX};
use super::{Files, metrics};
use crate::error::BlobError;

/// Shortest pause between regular scans.
const SCAN_PAUSE_MIN: Duration = Duration::from_secs(30);
/// The same after a scan that has not reached all partitions.
const RETRY_PAUSE_MIN: Duration = Duration::from_secs(2);
/// Time after which a node has caught up without a partition that does not answer. Nobody could restart the others otherwise.
const LOST_TIME: Duration = Duration::from_secs(10);
/// Pause after a scan for each file of the hub: about a hundred times the work.
const PAUSE_EACH_FILE: Duration = Duration::from_micros(300);
/// Shards that are compared, and copies that are looked for on other nodes, at the same time.
const AT_ONCE: usize = 4;

/// The result of a scan, or of a part of it.
#[derive(Default)]
struct Findings {
    /// The files of the hub.
    records: usize,
    /// Their size.
    bytes: u64,
    /// The size of those that belong on this node.
    own_bytes: u64,
    /// The copies on this node.
    copies: usize,
    /// Copies that belong on other nodes, with their lengths.
    misplaced: Vec<(FileId, u64)>,
    /// All partitions have answered.
    is_complete: bool,
}

impl Files {
    pub(super) async fn keep_scanning(self: &Arc<Self>, wait: fn(Duration) -> Sleep) {
        loop {
            self.scan_if_due().await;
            wait(ROUND).await;
        }
    }

    pub(super) async fn scan_if_due(self: &Arc<Self>) {
        if !self.upkeep.lock().begin_scan(Instant::now()) {
            return;
        }
        let layout = self.layout.load_full();
        let found = match self.scan().await {
            Ok(found) => found,
            // Normal while the hub starts, or a leader moves.
            Err(BlobError::Busy | BlobError::Unavailable(_)) => {
                return self.upkeep.lock().end_scan(false, Duration::ZERO);
            }
            Err(error) => {
                tracing::warn!(%error, "failed to compare the files with their records");
                return self.upkeep.lock().end_scan(false, SCAN_PAUSE_MIN);
            }
        };
        if found.is_complete && Arc::ptr_eq(&layout, &self.layout.load()) {
            let mut upkeep = self.upkeep.lock();
            upkeep.scanned_layout = layout.fingerprint();
            upkeep.hub_bytes = found.bytes;
            upkeep.own_bytes = found.own_bytes;
        }
        metrics::set_copies(found.copies as u64);
        let pause =
            PAUSE_EACH_FILE.saturating_mul(u32::try_from(found.records).unwrap_or(u32::MAX));
        let pause = match (found.is_complete, found.misplaced.is_empty()) {
            (true, true) => self.scale_pause(pause.max(SCAN_PAUSE_MIN)),
            (true, false) => (pause / 10).max(SCAN_PAUSE_MIN),
            (false, _) => (pause / 10).max(RETRY_PAUSE_MIN),
        };
        let first = *self.upkeep.lock().first_scan.get_or_insert_with(Instant::now);
        self.upkeep.lock().end_scan(found.is_complete || first.elapsed() >= LOST_TIME, pause);
        stream::iter(found.misplaced)
            .for_each_concurrent(AT_ONCE, |(id, bytes)| self.delete_if_moved(id, bytes))
            .await;
    }

    async fn scan(self: &Arc<Self>) -> Result<Findings, BlobError> {
        let shards = &self.host.find_shards().await?;
        let mut used = self.blocking(|files| Ok(files.list_used_folders())).await?;
        used.extend(shards.used.iter().map(|(_, shard)| *shard));
        let mut all = Findings { is_complete: shards.unknown.is_empty(), ..Findings::default() };
        let mut parts = stream::iter(used)
            .map(|shard| self.scan_shard(shards, shard))
            .buffer_unordered(AT_ONCE);
        while let Some(part) = parts.next().await {
            let part = match part {
                Err(error @ (BlobError::Busy | BlobError::Unavailable(_))) => return Err(error),
                part => part.inspect_err(|error| tracing::warn!(%error, "failed to compare some files with their records")).unwrap_or_default(),
            };
            all.is_complete &= part.is_complete;
            all.bytes += part.bytes;
            all.own_bytes += part.own_bytes;
            all.records += part.records;
            all.copies += part.copies;
            all.misplaced.extend(part.misplaced);
            all.misplaced.truncate(WAITING_MAX);
        }
        Ok(all)
    }

    /// The shards that may have copies on this node. Also deletes the remains of broken transfers.
    fn list_used_folders(&self) -> BTreeSet<u8> {
        if let Err(error) = self.disk.cancel_abandoned() {
            tracing::warn!(%error, "failed to delete incomplete copies");
        }
        (0..=u8::MAX)
            .filter(|shard| !self.disk.list(*shard).is_ok_and(|copies| copies.is_empty()))
            .collect()
    }

    /// The files of a shard in all partitions that have answered, with their lengths.
    pub(super) async fn list_shard(
        &self,
        shards: &FileShards,
        shard: u8,
    ) -> Result<Vec<(FileId, u64)>, BlobError> {
        let used = shards.used.iter().filter(|(_, used)| *used == shard);
        let lists: Vec<_> =
            used.map(|(partition, _)| self.host.list_files(*partition, shard)).collect();
        Ok(try_join_all(lists).await?.concat())
    }

    async fn scan_shard(
        self: &Arc<Self>,
        shards: &FileShards,
        shard: u8,
    ) -> Result<Findings, BlobError> {
        let records = self.list_shard(shards, shard).await?;
        let (found, mut unlisted) =
            self.blocking(move |files| Ok(files.compare_shard(shard, records))).await?;
        unlisted.retain(|id| !shards.unknown.contains(&id.partition()));
        // If a file has no record after its deadline, it never gets one.
        for id in self.find_unused(unlisted, |id, clock| clock > id.deadline()).await {
            self.upkeep.lock().release(id);
        }
        Ok(found)
    }

    /// Notes the missing copies. Also returns the copies that are not in `records`.
    fn compare_shard(&self, shard: u8, records: Vec<(FileId, u64)>) -> (Findings, Vec<FileId>) {
        // The copies in a folder that cannot be read count as missing.
        let listed = self.disk.list(shard).inspect_err(
            |error| tracing::warn!(%error, shard, "failed to list the copies of files"),
        );
        let mut copies: BTreeSet<FileId> = listed.into_iter().flatten().collect();
        let mut found = Findings {
            records: records.len(),
            copies: copies.len(),
            is_complete: true,
            ..Findings::default()
        };
        for (id, bytes) in records {
            found.bytes += bytes;
            let belongs_here = self.belongs_here(id);
            found.own_bytes += if belongs_here { bytes } else { 0 };
            match (copies.remove(&id), belongs_here) {
                (false, true) => drop(self.upkeep.lock().need(id)),
                (true, false) => found.misplaced.push((id, bytes)),
                _ => {}
            }
        }
        (found, Vec::from_iter(copies))
    }

    /// Returns the files for which their leader confirms that they have no record, at a time of its lease clock that `is_late`.
    pub(super) async fn find_unused(
        &self,
        ids: Vec<FileId>,
        is_late: fn(FileId, UnixMs) -> bool,
    ) -> Vec<FileId> {
        let mut by_partition: BTreeMap<_, Vec<FileId>> = BTreeMap::new();
        ids.into_iter().for_each(|id| by_partition.entry(id.partition()).or_default().push(id));
        let mut unused = Vec::new();
        for (partition, ids) in by_partition {
            for ids in ids.chunks(REQUEST_FILES_MAX) {
                // The next scan finds the files again.
                let Ok(found) = self.host.read_records(partition, ids.to_vec()).await else {
                    break;
                };
                let Some(clock) = found.lease_clock else { break };
                let records = BTreeMap::from_iter(found.records);
                unused.extend(
                    ids.iter().filter(|id| !records.contains_key(id) && is_late(**id, clock)),
                );
            }
        }
        unused
    }

    /// Deletes the copy of a file that belongs on other nodes, if they all have it.
    async fn delete_if_moved(self: &Arc<Self>, id: FileId, bytes: u64) {
        for node in self.place(id.content_key()).0 {
            let reply = self.request(node, FileRequest::Find { id, bytes }).await;
            if node == self.node || !matches!(reply, FileReply::Done) {
                return;
            }
        }
        // The nodes may have changed in the meantime.
        if !self.belongs_here(id)
            && let Err(error) = self.blocking(move |files| Ok(files.disk.remove(id)?)).await
        {
            tracing::warn!(%error, "failed to delete a file, will try again");
        }
    }
}
