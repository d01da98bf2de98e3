//! Compares the copies on this node with the records: deletes copies that no blob uses, and notes those that are missing.
//!
//! The nodes with a replica of a partition pass its changes on to the nodes of each file. A regular scan (`scan.rs`) finds the rest, such as the
//! changes in a snapshot, and the files of uploads that failed after their last byte.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use ironhub_domain::blob::file::COPIES;
use ironhub_domain::blob::{FileChange, FileId};
use ironhub_domain::ids::NodeId;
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
/// Most files in one request to another node.
pub(super) const REQUEST_FILES_MAX: usize = 4096;
/// Most files that wait to be fetched, and most that wait to be deleted. The next scan finds the others.
pub(super) const WAITING_MAX: usize = 100_000;

/// The copies that a node lacks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FilesReport {
    /// The node has not yet fetched the copies that it lacked at its start.
    pub is_catching_up: bool,
    /// Copies that are missing or damaged, and will be fetched.
    pub missing: u64,
    /// Files of which no node has an intact copy.
    pub lost: u64,
    /// The fingerprint of the layout under which the node has last compared the files of all partitions.
    pub layout: u64,
    /// The size of all files of the hub at that time.
    pub hub_bytes: u64,
    /// The size of those that belong on this node.
    pub own_bytes: u64,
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
    /// A scan has ended since the start of the node.
    has_scanned: bool,
    /// See [`FilesReport::layout`].
    pub(super) scanned_layout: u64,
    pub(super) hub_bytes: u64,
    pub(super) own_bytes: u64,
    /// The end of the first scan, even if it was not complete.
    pub(super) first_scan: Option<Instant>,
    /// The nodes that have missed changes, and must be told to scan.
    uninformed: BTreeSet<NodeId>,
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
    /// Until the scan has ended, the node does not know which copies it misses.
    pub(super) fn request_scan(&mut self) {
        self.scanned_layout = 0;
        self.next_scan = None;
    }

    pub(super) fn keep_for_backup(&mut self, id: u64, time: Duration) {
        let now = Instant::now();
        let known = self.backup.take().filter(|backup| backup.id == id);
        let backup =
            known.unwrap_or(Backup { id, noticed: now, until: now, newer: BTreeSet::new() });
        self.backup = Some(Backup { until: now + time, ..backup });
    }

    pub(super) fn follow(&mut self, change: FileChange) {
        match change {
            FileChange::Added(id) => self.add(id),
            FileChange::Released(id) => self.release(id),
        }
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
        let need = self.needs.entry(id).or_insert_with(Need::new);
        if need.progress == Progress::Unconfirmed {
            need.progress = Progress::Waiting;
        }
        Some(need)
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
    pub(super) fn begin_scan(&mut self, now: Instant) -> bool {
        let has_room_again = self.overflow > 0 && self.needs.len() < WAITING_MAX / 2;
        if self.next_scan.is_some_and(|next| now < next) && !has_room_again {
            return false;
        }
        self.next_scan = Some(now);
        if std::mem::take(&mut self.overflow) > 0 {
            self.scanned_layout = 0;
        }
        true
    }

    /// Plans the next scan, unless one was requested in the meantime.
    pub(super) fn end_scan(&mut self, has_succeeded: bool, pause: Duration) {
        self.has_scanned |= has_succeeded;
        self.next_scan.iter_mut().for_each(|time| *time = Instant::now() + pause);
    }

    fn update_report(&mut self) -> FilesReport {
        let mut progress = self
            .needs
            .values()
            .map(|need| need.progress)
            .filter(|progress| *progress != Progress::Unconfirmed);
        let all = progress.clone().count() as u64;
        let lost = progress.clone().filter(|progress| *progress == Progress::Lost).count() as u64;
        // A node with a full disk would never catch up, and nobody could restart the others.
        self.has_caught_up |= self.has_scanned
            && progress.all(|progress| matches!(progress, Progress::Lost | Progress::NoRoom));
        *self.report.insert(FilesReport {
            is_catching_up: !self.has_caught_up,
            missing: all - lost + self.overflow,
            lost,
            layout: self.scanned_layout,
            hub_bytes: self.hub_bytes,
            own_bytes: self.own_bytes,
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
            match self.follow_once().await {
                // The next scan finds these files.
                Ok(()) | Err(BlobError::Busy | BlobError::Unavailable(_)) => {}
                Err(error) => tracing::warn!(%error, "failed to delete a file, will try again"),
            }
            wait(ROUND).await;
        }
    }

    pub(super) async fn follow_once(self: &Arc<Self>) -> Result<(), BlobError> {
        self.spread_changes();
        self.check_arrivals().await?;
        metrics::set_report(self.upkeep.lock().update_report());
        let released = self.upkeep.lock().take_released(Instant::now());
        // A second look, because only the leader knows for certain that no blob uses a file.
        let unused = self.find_unused(released, |_, _| true).await;
        if unused.is_empty() {
            return Ok(());
        }
        self.blocking(move |files| {
            // All of them, also after an error.
            let results: Vec<_> = unused.into_iter().map(|id| files.disk.remove(id)).collect();
            Ok(results.into_iter().collect::<Result<(), _>>()?)
        })
        .await
    }

    /// Each replica passes its changes on, so that none is lost with a node.
    pub(super) fn spread_changes(self: &Arc<Self>) {
        let Some(changes) = self.host.take_changes() else {
            return self.upkeep.lock().request_scan();
        };
        let mut of_others: BTreeMap<NodeId, Vec<FileChange>> = BTreeMap::new();
        // Otherwise each node has all replicas.
        let is_large = self.count_nodes() > COPIES;
        for change in changes {
            self.upkeep.lock().follow(change);
            let (FileChange::Added(id) | FileChange::Released(id)) = change;
            let nodes = if is_large { self.place(id.content_key()).0 } else { Vec::new() };
            for node in nodes.into_iter().filter(|node| *node != self.node) {
                of_others.entry(node).or_default().push(change);
            }
        }
        let uninformed = std::mem::take(&mut self.upkeep.lock().uninformed);
        for node in uninformed.into_iter().filter(|node| self.layout.load().node(*node).is_some()) {
            self.inform(node, FileRequest::Scan);
        }
        for (node, changes) in of_others {
            changes
                .chunks(REQUEST_FILES_MAX)
                .for_each(|part| self.inform(node, FileRequest::Follow(part.to_vec())));
        }
    }

    fn inform(self: &Arc<Self>, node: NodeId, request: FileRequest) {
        let files = self.clone();
        tokio::spawn(async move {
            if !matches!(files.request(node, request).await, FileReply::Done) {
                files.upkeep.lock().uninformed.insert(node);
            }
        });
    }

    /// Notes the new files whose copy has not arrived in time.
    async fn check_arrivals(self: &Arc<Self>) -> Result<(), BlobError> {
        let now = Instant::now();
        let due: Vec<_> =
            self.upkeep.lock().arriving.extract_if(.., |_, due| *due <= now).collect();
        if due.is_empty() {
            return Ok(());
        }
        self.blocking(move |files| {
            for (id, _) in
                due.into_iter().filter(|(id, _)| files.belongs_here(*id) && !files.disk.has(*id))
            {
                if let Some(need) = files.upkeep.lock().need(id) {
                    need.is_new = true;
                }
            }
            Ok(())
        })
        .await
    }
}
