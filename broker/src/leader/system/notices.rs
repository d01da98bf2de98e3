//! Delivers feedback and file upload notifications to services. Each kind has one queue for all partitions, with locks
//! (service-protocols.md 3.5, 3.6).
//!
//! The notices are records of their partitions, but their locks are only in memory. When the system partition gets another
//! leader, locked notices are therefore delivered again. Completed notices are deleted from their partition before the service gets a response.

use std::collections::HashMap;
use std::time::Duration;

use futures_util::future::{join_all, try_join_all};
use ironhub_api::requests::reads::{FindDeletedNotices, ReadNotices};
use ironhub_api::requests::registry::GetDevice;
use ironhub_api::requests::steps::DropNotices;
use ironhub_api::views::NoticeBatch;
use ironhub_domain::HubError;
use ironhub_domain::c2d::{LockToken, Settlement};
use ironhub_domain::ids::PartitionId;
use ironhub_domain::notice::{Notice, NoticeKind};
use ironhub_domain::time::UnixMs;
use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

use super::notice_queue::{Item, Queue};
use crate::clock;
use crate::config::LiveSettings;
use crate::leader::{HubState, Leader};

/// Maximum number of notices that are read from a partition in advance.
const READ_AHEAD_MAX: usize = 256;
/// Shortest interval between two reads from other nodes, however many receivers poll.
const READ_PAUSE: Duration = Duration::from_millis(100);

/// Delivers notices to services; see the module.
pub struct NoticeQueues {
    /// For feedback and for file uploads: locked while a batch is taken, with the time at which the leaders were last asked.
    turns: [tokio::sync::Mutex<Option<Instant>>; 2],
    feedback: Mutex<Queue>,
    file_uploads: Mutex<Queue>,
    settings: LiveSettings,
}

impl NoticeQueues {
    pub(in crate::leader) fn new(state: &HubState) -> Self {
        let settings = &state.facts().settings;
        let current = settings.load();
        Self {
            feedback: Mutex::new(Queue::new(NoticeKind::Feedback, current.feedback)),
            file_uploads: Mutex::new(Queue::new(
                NoticeKind::FileUpload,
                current.file_notifications,
            )),
            turns: Default::default(),
            settings: settings.clone(),
        }
    }

    /// Locks and returns the next batch, or `None` if no batch is due. The notices of a partition without a leader come later.
    pub async fn take(&self, leader: &Leader, kind: NoticeKind) -> Option<NoticeBatch> {
        let arrived = Some(Instant::now());
        let mut last_read = self.turns[usize::from(kind == NoticeKind::FileUpload)].lock().await;
        self.remove_expired(leader, kind);
        // Receivers that wait at the same time share one read.
        if *last_read <= arrived && !self.lock(kind).has_full_batch() {
            if let Some(last) = last_read.filter(|_| leader.state.links.nodes().len() > 1) {
                tokio::time::sleep(READ_PAUSE.saturating_sub(last.elapsed())).await;
            }
            *last_read = Some(Instant::now());
            self.read_ahead(leader, kind).await;
            self.remove_expired(leader, kind);
        }
        let now = clock::now();
        while self.remove_deleted(leader, kind, now).await
            || self.remove_orphaned(leader, kind, now).await
        {}
        self.lock(kind).next(LockToken(rand::random()), now)
    }

    fn remove_expired(&self, leader: &Leader, kind: NoticeKind) {
        let mut queue = self.lock(kind);
        let ttl = queue.settings.ttl_seconds.saturating_mul(1000);
        let old_before = UnixMs(clock::cautious_now(ttl).0.saturating_sub(ttl));
        forget(leader, kind, queue.remove_expired(clock::now(), old_before));
    }

    /// Settles a batch. "Complete" and "reject" delete its notices, "abandon" makes them available again. Returns
    /// `LockLost` if the lock has expired.
    pub async fn settle(
        &self,
        leader: &Leader,
        kind: NoticeKind,
        lock: LockToken,
        how: Settlement,
        now: UnixMs,
    ) -> Result<(), HubError> {
        let held = self.lock(kind).held.remove(&lock).ok_or(HubError::LockLost)?;
        let items = held.items;
        let lapsed = held.until <= now;
        if lapsed || how == Settlement::Abandon {
            let ended = self.lock(kind).return_items(items, true);
            forget(leader, kind, ended);
            return if lapsed { Err(HubError::LockLost) } else { Ok(()) };
        }
        if let Err(error) = remove(leader, kind, &items).await {
            // Notices that were already deleted are skipped at the next delivery.
            self.lock(kind).return_items(items, false);
            return Err(error);
        }
        Ok(())
    }

    /// Makes a batch available again immediately and without counting the delivery, because its receiver has
    /// disconnected.
    pub fn release(&self, kind: NoticeKind, lock: LockToken) {
        let mut queue = self.lock(kind);
        if let Some(held) = queue.held.remove(&lock) {
            queue.return_items(held.items, false);
        }
    }

    /// Locks a queue, and applies the current settings to it.
    fn lock(&self, kind: NoticeKind) -> MutexGuard<'_, Queue> {
        let settings = self.settings.load();
        let (queue, settings) = match kind {
            NoticeKind::Feedback => (&self.feedback, settings.feedback),
            NoticeKind::FileUpload => (&self.file_uploads, settings.file_notifications),
        };
        let mut queue = queue.lock();
        queue.settings = settings;
        queue
    }

    async fn read_ahead(&self, leader: &Leader, kind: NoticeKind) {
        let cursors = {
            let cursors = &mut self.lock(kind).cursors;
            cursors.extend(
                leader.device_partitions().skip(cursors.len()).map(|partition| (partition, 0)),
            );
            cursors.clone()
        };
        let reads = cursors.into_iter().map(|(partition, from)| {
            leader.try_call(ReadNotices { partition, kind, from, max: READ_AHEAD_MAX })
        });
        let replies = join_all(reads).await;
        let queue = &mut *self.lock(kind);
        for (&mut (partition, ref mut next), reply) in queue.cursors.iter_mut().zip(replies) {
            match reply {
                Ok(found) => {
                    for (sequence, notice) in found {
                        *next = sequence + 1;
                        queue.ready.push_back(Item { partition, sequence, deliveries: 0, notice });
                    }
                }
                Err(error @ HubError::Internal(_)) => {
                    tracing::error!(%partition, %error, "failed to read notices")
                }
                // A later call reads them.
                Err(_) => {}
            }
        }
    }

    /// Removes the notices of the next batch that no longer exist, such as the feedback of a deleted device. Returns whether
    /// there were any.
    async fn remove_deleted(&self, leader: &Leader, kind: NoticeKind, now: UnixMs) -> bool {
        let due = group_by_partition(self.lock(kind).list_due(now));
        let checks = due.into_iter().map(|(partition, sequences)| async move {
            let deleted = leader.try_call(FindDeletedNotices { partition, kind, sequences }).await;
            let Some(deleted) = deleted.ok().filter(|deleted| !deleted.is_empty()) else {
                return false;
            };
            self.lock(kind)
                .ready
                .retain(|item| item.partition != partition || !deleted.contains(&item.sequence));
            true
        });
        join_all(checks).await.contains(&true)
    }

    /// The same for feedback that a split has left behind: the deletion of its device has happened in another partition.
    async fn remove_orphaned(&self, leader: &Leader, kind: NoticeKind, now: UnixMs) -> bool {
        let moved = Vec::from_iter(self.lock(kind).list_due(now).filter_map(|item| {
            let Notice::Feedback { identity, generation, .. } = &item.notice else { return None };
            let place = (item.partition, item.sequence);
            (leader.state.partition_of(&identity.device) != item.partition)
                .then(|| (place, identity.device.clone(), generation.clone()))
        }));
        let checks = moved.into_iter().map(|(place, device, generation)| async move {
            match leader.try_call(GetDevice { device }).await {
                Ok(view) => (view.identity.generation != generation).then_some(place),
                Err(error) => matches!(error, HubError::DeviceNotFound(_)).then_some(place),
            }
        });
        let orphaned = Vec::from_iter(join_all(checks).await.into_iter().flatten());
        if orphaned.is_empty() {
            return false;
        }
        let mut queue = self.lock(kind);
        let (ended, kept): (Vec<_>, Vec<_>) = std::mem::take(&mut queue.ready)
            .into_iter()
            .partition(|item| orphaned.contains(&(item.partition, item.sequence)));
        queue.ready = kept.into();
        forget(leader, kind, ended);
        true
    }
}

fn group_by_partition<'a>(items: impl Iterator<Item = &'a Item>) -> HashMap<PartitionId, Vec<u64>> {
    let mut sequences: HashMap<PartitionId, Vec<u64>> = HashMap::new();
    items.for_each(|item| sequences.entry(item.partition).or_default().push(item.sequence));
    sequences
}

async fn remove(leader: &Leader, kind: NoticeKind, items: &[Item]) -> Result<(), HubError> {
    let requests = group_by_partition(items.iter()).into_iter();
    let drops = requests
        .map(|(partition, sequences)| leader.call(DropNotices { partition, kind, sequences }));
    try_join_all(drops).await.map(drop)
}

/// Deletes notices that have expired or were delivered too often. If this fails, the next leader reads them again, and deletes
/// them.
fn forget(leader: &Leader, kind: NoticeKind, ended: Vec<Item>) {
    if ended.is_empty() {
        return;
    }
    let leader = leader.clone();
    tokio::spawn(async move {
        if let Err(error) = remove(&leader, kind, &ended).await {
            tracing::debug!(%error, "failed to delete expired notices");
        }
    });
}
