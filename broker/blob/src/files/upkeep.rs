//! Compares the copies on this node with the records: deletes copies that no blob uses, and notes those that are missing.
//!
//! The node follows the changes that it applies. A regular scan of all records and copies finds the rest, such as the
//! changes in a snapshot, and the files of uploads that failed after their last byte.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use ironhub_domain::blob::{FileChange, FileId};
use tokio::time::{Instant, sleep};

use super::repair::{Need, Progress};
use super::requests::{FileReply, FileRequest};
use super::{Files, metrics};
use crate::error::BlobError;

/// Interval in which the node looks for work.
pub(super) const ROUND: Duration = Duration::from_millis(200);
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
    /// The node has blobs in the format of the previous version, which are not replicated yet.
    pub has_previous_format: bool,
}

/// The work that waits on this node.
#[derive(Default)]
pub(super) struct Upkeep {
    pub(super) needs: BTreeMap<FileId, Need>,
    /// Missing copies for which `needs` had no room since the last scan began.
    overflow: u64,
    /// Copies without a record, with the time at which they are deleted.
    released: BTreeMap<FileId, Instant>,
    keep_until: Option<Instant>,
    /// `None` if a scan is needed now.
    next_scan: Option<Instant>,
    /// Set once. See [`FilesReport::is_catching_up`].
    has_caught_up: bool,
    /// The result of the last round.
    report: Option<FilesReport>,
}

impl Upkeep {
    pub(super) fn request_scan(&mut self) {
        self.next_scan = None;
    }

    pub(super) fn keep_released(&mut self, time: Duration) {
        self.keep_until = self.keep_until.max(Some(Instant::now() + time));
    }

    /// Notes a copy that must be fetched after `delay`. `None` if too many are waiting.
    pub(super) fn need(&mut self, id: FileId, delay: Duration) -> Option<&mut Need> {
        if self.needs.len() >= WAITING_MAX && !self.needs.contains_key(&id) {
            self.overflow += 1;
            return None;
        }
        Some(self.needs.entry(id).or_insert_with(|| Need::new(Instant::now() + delay)))
    }

    /// Notes a copy that can be deleted.
    pub(super) fn release(&mut self, id: FileId) {
        self.needs.remove(&id);
        if self.released.len() < WAITING_MAX {
            self.released.entry(id).or_insert(Instant::now() + RELEASE_DELAY);
        }
    }

    fn take_released(&mut self, now: Instant) -> Vec<FileId> {
        if self.keep_until.is_some_and(|until| now < until) {
            return Vec::new();
        }
        self.released.extract_if(.., |_, due| *due <= now).map(|(id, _)| id).collect()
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
        let lost = progress.clone().filter(|it| *it == Progress::Lost).count() as u64;
        // A node with a full disk would never catch up, and nobody could restart the others.
        self.has_caught_up |=
            is_complete && progress.all(|it| matches!(it, Progress::Lost | Progress::NoRoom));
        *self.report.insert(FilesReport {
            is_catching_up: !self.has_caught_up,
            missing: self.needs.len() as u64 - lost + self.overflow,
            lost,
            has_previous_format: false,
        })
    }
}

impl Files {
    /// The state of the copies on this node.
    pub fn report(&self) -> FilesReport {
        let first = FilesReport { is_catching_up: true, ..FilesReport::default() };
        let report = self.upkeep.lock().report.unwrap_or(first);
        FilesReport { has_previous_format: self.previous.exist(), ..report }
    }

    pub(super) async fn follow_records(self: &Arc<Self>) {
        loop {
            if let Err(error) = self.compare_once().await {
                tracing::warn!(%error, "failed to compare the files with their records, will try again");
                sleep(SCAN_PAUSE_MIN).await;
                self.upkeep.lock().request_scan();
            }
            sleep(ROUND).await;
        }
    }

    pub(super) async fn compare_once(self: &Arc<Self>) -> Result<(), BlobError> {
        let has_caught_up = self.host.has_caught_up();
        match self.host.take_changes() {
            None => self.upkeep.lock().request_scan(),
            Some(changes) if changes.is_empty() => {}
            Some(changes) => self.blocking(move |files| files.follow(changes)).await?,
        }
        let started = Instant::now();
        // Afterwards the scans also run without a majority, so that a lost partition does not stop them.
        let may_scan = has_caught_up || self.upkeep.lock().has_caught_up;
        if may_scan && self.upkeep.lock().begin_scan(started) {
            for (id, bytes) in self.blocking(Self::scan).await? {
                self.delete_if_moved(id, bytes).await?;
            }
            let next = Instant::now() + SCAN_PAUSE_MIN.max(started.elapsed() * SCAN_PAUSE_FACTOR);
            self.upkeep.lock().next_scan.iter_mut().for_each(|time| *time = next);
        }
        let released = self.upkeep.lock().take_released(Instant::now());
        if !released.is_empty() {
            self.blocking(move |files| files.delete_released(released)).await?;
        }
        metrics::set_report(self.upkeep.lock().update_report(has_caught_up));
        Ok(())
    }

    fn follow(&self, changes: Vec<FileChange>) -> Result<(), BlobError> {
        for change in changes {
            match change {
                FileChange::Added(id) if self.belongs_here(id) && !self.disk.has(id) => {
                    self.upkeep.lock().need(id, ARRIVAL_TIME);
                }
                FileChange::Added(_) => {}
                FileChange::Released(id) => self.upkeep.lock().release(id),
            }
        }
        Ok(())
    }

    /// Compares all copies with all records. Returns the files that belong on other nodes, with their lengths.
    fn scan(&self) -> Result<Vec<(FileId, u64)>, BlobError> {
        self.disk.cancel_abandoned()?;
        let mut misplaced = Vec::new();
        let mut count = 0;
        for shard in 0..=u8::MAX {
            let records: BTreeSet<FileId> = self.host.file_ids(shard)?.into_iter().collect();
            let copies: BTreeSet<FileId> = self.disk.list(shard)?.into_iter().collect();
            count += copies.len() as u64;
            for id in records.difference(&copies).filter(|id| self.belongs_here(**id)) {
                self.upkeep.lock().need(*id, Duration::ZERO);
            }
            for id in copies.difference(&records) {
                // The clock is read first: if the file has no record after its deadline, it never gets one.
                let clock = self.host.lease_clock(id.partition())?;
                if clock.is_some_and(|clock| clock > id.deadline())
                    && self.host.file(*id)?.is_none()
                {
                    self.upkeep.lock().release(*id);
                }
            }
            let others = copies.intersection(&records).filter(|id| !self.belongs_here(**id));
            for id in others.take(WAITING_MAX - misplaced.len()) {
                misplaced.extend(self.host.file(*id)?.map(|file| (*id, file.bytes)));
            }
        }
        metrics::set_copies(count);
        Ok(misplaced)
    }

    fn delete_released(&self, ids: Vec<FileId>) -> Result<(), BlobError> {
        for id in ids {
            // A second look, because the scan may have read a replica while a snapshot replaced it.
            if self.host.lease_clock(id.partition())?.is_some() && self.host.file(id)?.is_none() {
                self.disk.remove(id)?;
            }
        }
        Ok(())
    }

    /// Deletes the copy of a file that belongs on other nodes, if they all have it.
    async fn delete_if_moved(self: &Arc<Self>, id: FileId, bytes: u64) -> Result<(), BlobError> {
        for node in self.place(id.content_key()).0 {
            let reply = self.request(node, FileRequest::Read { id, bytes, index: 0 }).await;
            if node == self.node || bytes > 0 && !matches!(reply, FileReply::Chunk(_)) {
                return Ok(());
            }
        }
        self.blocking(move |files| Ok(files.disk.remove(id)?)).await
    }
}
