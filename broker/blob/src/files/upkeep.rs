//! Compares the copies on this node with the records: deletes copies that no blob uses, and notes those that are missing.
//!
//! The node follows the changes that it applies. A regular scan of all records and copies finds the rest, such as the
//! changes in a snapshot, and the files of uploads that failed after their last byte.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use ironhub_domain::blob::{FileChange, FileId, FileRecord};
use tokio::time::{Instant, Sleep};

use super::repair::{Need, Progress};
use super::requests::{FileReply, FileRequest};
use super::{Files, metrics};
use crate::error::BlobError;

/// Interval in which the node looks for work.
pub(super) const ROUND: Duration = Duration::from_millis(250);
/// Time for which a released file stays, for downloads that have just read its record, and for a backup that has just
/// begun.
const RELEASE_DELAY: Duration = Duration::from_secs(5);
/// Time in which the copy of a new file may still arrive from the node that received it.
const ARRIVAL_TIME: Duration = Duration::from_secs(2);
/// Shortest pause between regular scans.
const SCAN_PAUSE_MIN: Duration = Duration::from_secs(30);
/// Pause after a scan, as a multiple of its duration.
const SCAN_PAUSE_FACTOR: u32 = 100;
/// Most files that wait to be fetched, and most that wait to be deleted. The next scan finds the others.
const WAITING_MAX: usize = 100_000;

/// The copies that a node lacks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FilesReport {
    /// The node has not yet fetched the copies that it lacked at its start.
    pub is_catching_up: bool,
    /// Copies that are missing or damaged, and will be fetched.
    pub missing: u64,
    /// Files of which no node has an intact copy.
    pub lost: u64,
}

/// The work that waits on this node.
#[derive(Default)]
pub(super) struct Upkeep {
    pub(super) needs: BTreeMap<FileId, Need>,
    /// Missing copies for which `needs` had no room since the last scan began.
    overflow: u64,
    /// New files, with the time at which their copy must have arrived.
    arriving: BTreeMap<FileId, Instant>,
    /// Copies without a record, with the time at which they are deleted.
    released: BTreeMap<FileId, Instant>,
    backup: Option<Backup>,
    /// `None` if a scan is needed now.
    next_scan: Option<Instant>,
    /// Set once. See [`FilesReport::is_catching_up`].
    has_caught_up: bool,
    /// The result of the last round.
    report: Option<FilesReport>,
}

/// The newest running backup.
struct Backup {
    id: u64,
    noticed: Instant,
    until: Instant,
    /// Files that were added after its start. They are not kept, so that a device cannot fill the disk in the meantime.
    newer: BTreeSet<FileId>,
}

impl Upkeep {
    pub(super) fn request_scan(&mut self) {
        self.next_scan = None;
    }

    pub(super) fn keep_for_backup(&mut self, id: u64, time: Duration) {
        let now = Instant::now();
        let known = self.backup.take().filter(|backup| backup.id == id);
        let backup =
            known.unwrap_or(Backup { id, noticed: now, until: now, newer: BTreeSet::new() });
        self.backup = Some(Backup { until: now + time, ..backup });
    }

    fn add(&mut self, id: FileId) {
        let now = Instant::now();
        // Earlier changes may have been applied by the leader before the backup began.
        if let Some(backup) = &mut self.backup
            && now >= backup.noticed + RELEASE_DELAY
            && backup.newer.len() < WAITING_MAX
        {
            backup.newer.insert(id);
        }
        if self.arriving.len() < WAITING_MAX {
            self.arriving.insert(id, now + ARRIVAL_TIME);
        } else {
            self.request_scan();
        }
    }

    /// Notes a copy that must be fetched. `None` if too many are waiting.
    pub(super) fn need(&mut self, id: FileId) -> Option<&mut Need> {
        if self.needs.len() >= WAITING_MAX && !self.needs.contains_key(&id) {
            self.overflow += 1;
            return None;
        }
        Some(self.needs.entry(id).or_insert_with(Need::new))
    }

    /// Notes a copy that can be deleted.
    pub(super) fn release(&mut self, id: FileId) {
        self.needs.remove(&id);
        self.arriving.remove(&id);
        if self.released.len() < WAITING_MAX {
            self.released.entry(id).or_insert(Instant::now() + RELEASE_DELAY);
        }
    }

    fn take_released(&mut self, now: Instant) -> Vec<FileId> {
        self.backup.take_if(|backup| backup.until <= now);
        let due = self.released.extract_if(.., |id, due| {
            *due <= now && self.backup.as_mut().is_none_or(|backup| backup.newer.remove(id))
        });
        due.map(|(id, _)| id).collect()
    }

    /// Returns whether a scan is due, and then prepares it.
    fn begin_scan(&mut self, now: Instant) -> bool {
        let has_room_again = self.overflow > 0 && self.needs.len() < WAITING_MAX / 2;
        if self.next_scan.is_some_and(|next| now < next) && !has_room_again {
            return false;
        }
        self.next_scan = Some(now + SCAN_PAUSE_MIN);
        self.overflow = 0;
        true
    }

    /// `is_complete` says whether all missing copies are known.
    fn update_report(&mut self, is_complete: bool) -> FilesReport {
        let mut progress = self.needs.values().map(|need| need.progress);
        let lost = progress.clone().filter(|progress| *progress == Progress::Lost).count() as u64;
        // A node with a full disk would never catch up, and nobody could restart the others.
        self.has_caught_up |= is_complete
            && progress.all(|progress| matches!(progress, Progress::Lost | Progress::NoRoom));
        *self.report.insert(FilesReport {
            is_catching_up: !self.has_caught_up,
            missing: self.needs.len() as u64 - lost + self.overflow,
            lost,
        })
    }
}

impl Files {
    /// The state of the copies on this node.
    pub fn report(&self) -> FilesReport {
        let first = FilesReport { is_catching_up: true, ..FilesReport::default() };
        self.upkeep.lock().report.unwrap_or(first)
    }

    pub(super) async fn follow_records(self: &Arc<Self>, wait: fn(Duration) -> Sleep) {
        loop {
            if let Err(error) = self.compare_once().await {
                tracing::warn!(%error, "failed to delete a file, will try again");
            }
            wait(ROUND).await;
        }
    }

    pub(super) async fn compare_once(self: &Arc<Self>) -> Result<(), BlobError> {
        // Once is enough, so that a lost partition does not stop the scans.
        let has_caught_up = self.upkeep.lock().has_caught_up;
        let may_scan = has_caught_up || self.host.are_records_current();
        self.follow_changes().await?;
        let started = Instant::now();
        let mut misplaced = Vec::new();
        if may_scan && self.upkeep.lock().begin_scan(started) {
            misplaced = self.blocking(|files| Ok(files.scan())).await?;
            let next = Instant::now() + SCAN_PAUSE_MIN.max(started.elapsed() * SCAN_PAUSE_FACTOR);
            self.upkeep.lock().next_scan.iter_mut().for_each(|time| *time = next);
        }
        metrics::set_report(self.upkeep.lock().update_report(may_scan));
        let released = self.upkeep.lock().take_released(Instant::now());
        if !released.is_empty() {
            let deleted = self.blocking(move |files| {
                // All of them, also after an error.
                let results: Vec<_> =
                    released.into_iter().map(|id| files.delete_released(id)).collect();
                results.into_iter().collect::<Result<(), _>>()
            });
            deleted.await?;
        }
        for id in misplaced {
            self.delete_if_moved(id).await?;
        }
        Ok(())
    }

    async fn follow_changes(self: &Arc<Self>) -> Result<(), BlobError> {
        let due: Vec<_> = {
            let mut upkeep = self.upkeep.lock();
            let changes = self.host.take_changes();
            if changes.is_none() {
                upkeep.request_scan();
            }
            for change in changes.into_iter().flatten() {
                match change {
                    FileChange::Added(id) => upkeep.add(id),
                    FileChange::Released(id) => upkeep.release(id),
                }
            }
            let now = Instant::now();
            upkeep.arriving.extract_if(.., |_, due| *due <= now).map(|(id, _)| id).collect()
        };
        if due.is_empty() {
            return Ok(());
        }
        self.blocking(move |files| {
            for id in due.into_iter().filter(|id| files.belongs_here(*id) && !files.disk.has(*id)) {
                files.upkeep.lock().need(id);
            }
            Ok(())
        })
        .await
    }

    /// Compares all copies with all records. Returns the files that belong on other nodes.
    fn scan(&self) -> Vec<FileId> {
        let mut result = self.disk.cancel_abandoned().map_err(BlobError::from);
        let mut misplaced = Vec::new();
        let mut count = 0;
        let used = self.host.used_shards();
        for shard in 0..=u8::MAX {
            let scanned = self.scan_shard(shard, used.contains(&shard), &mut misplaced);
            result = result.and(scanned.map(|copies| count += copies));
            misplaced.truncate(WAITING_MAX);
        }
        if let Err(error) = result {
            tracing::warn!(%error, "failed to compare some files with their records");
        }
        metrics::set_copies(count as u64);
        misplaced
    }

    /// Returns the number of copies.
    fn scan_shard(
        &self,
        shard: u8,
        has_records: bool,
        misplaced: &mut Vec<FileId>,
    ) -> Result<usize, BlobError> {
        let records = if has_records { self.host.file_ids(shard)? } else { Vec::new() };
        let records: BTreeSet<FileId> = records.into_iter().collect();
        // The copies in a folder that cannot be read count as missing.
        let listed = self.disk.list(shard);
        let copies: BTreeSet<FileId> = listed.iter().flatten().copied().collect();
        for id in records.difference(&copies).filter(|id| self.belongs_here(**id)) {
            self.upkeep.lock().need(*id);
        }
        for id in copies.difference(&records) {
            // The clock is read first: if the file has no record after its deadline, it never gets one.
            let clock = self.host.lease_clock(id.partition())?;
            if clock.is_some_and(|clock| clock > id.deadline()) && self.host.file(*id)?.is_none() {
                self.upkeep.lock().release(*id);
            }
        }
        misplaced.extend(copies.intersection(&records).filter(|id| !self.belongs_here(**id)));
        Ok(listed?.len())
    }

    fn delete_released(&self, id: FileId) -> Result<(), BlobError> {
        // A second look, because the scan may have read a replica while a snapshot replaced it.
        if self.host.lease_clock(id.partition())?.is_some() && self.host.file(id)?.is_none() {
            self.disk.remove(id)?;
        }
        Ok(())
    }

    /// Deletes the copy of a file that belongs on other nodes, if they all have it.
    async fn delete_if_moved(self: &Arc<Self>, id: FileId) -> Result<(), BlobError> {
        let Some(FileRecord { bytes, .. }) = self.host.file(id)? else { return Ok(()) };
        for node in self.place(id.content_key()).0 {
            let reply = self.request(node, FileRequest::Read { id, bytes, index: 0 }).await;
            if node == self.node || bytes > 0 && !matches!(reply, FileReply::Chunk(_)) {
                return Ok(());
            }
        }
        self.blocking(move |files| Ok(files.disk.remove(id)?)).await
    }
}
