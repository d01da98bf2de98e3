//! Delivers feedback and file upload notifications to services. Each kind has one queue for all partitions, with locks
//! (service-protocols.md 3.5, 3.6).
//!
//! The notices are records of their partitions, but their locks are only in memory. When the system partition gets another
//! leader, locked notices are therefore delivered again. Completed notices are deleted from their partition before the service gets a response.

use std::collections::HashMap;
use std::sync::Arc;

use futures_util::future::try_join_all;
use ironhub_api::requests::steps::DropNotices;
use ironhub_api::views::NoticeBatch;
use ironhub_cluster::storage::{StateStore, StorageError};
use ironhub_domain::HubError;
use ironhub_domain::c2d::{LockToken, Settlement};
use ironhub_domain::ids::PartitionId;
use ironhub_domain::limits::FEEDBACK_BATCH_MAX;
use ironhub_domain::notice::NoticeKind;
use ironhub_domain::time::UnixMs;
use parking_lot::{Mutex, MutexGuard};

use super::notice_queue::{Item, Queue};
use crate::clock;
use crate::config::LiveSettings;
use crate::leader::{HubState, Leader};
use crate::partition::records;

/// Maximum number of notices that are read from a partition in advance.
const READ_AHEAD_MAX: usize = 256;

/// Delivers notices to services; see the module.
pub struct NoticeQueues {
    /// The replicas of this node. If one lags, its notices are delivered later.
    store: Arc<dyn StateStore>,
    feedback: Mutex<Queue>,
    file_uploads: Mutex<Queue>,
    settings: LiveSettings,
}

impl NoticeQueues {
    pub(in crate::leader) fn new(state: &HubState) -> Self {
        let partitions = state.facts().partitions;
        let settings = &state.facts().settings;
        let current = settings.load();
        Self {
            feedback: Mutex::new(Queue::new(NoticeKind::Feedback, current.feedback, partitions)),
            file_uploads: Mutex::new(Queue::new(
                NoticeKind::FileUpload,
                current.file_notifications,
                partitions,
            )),
            store: state.shared_store(),
            settings: settings.clone(),
        }
    }

    /// Locks and returns the next batch, or `None` if no batch is due. Reads a small amount of data from the disk.
    pub fn take(&self, leader: &Leader, kind: NoticeKind, now: UnixMs) -> Option<NoticeBatch> {
        let mut queue = self.lock(kind);
        let ttl = queue.settings.ttl_seconds.saturating_mul(1000);
        let old_before = UnixMs(clock::cautious_now(ttl).0.saturating_sub(ttl));
        let mut ended = queue.remove_expired(now, old_before);
        if queue.ready.len() < FEEDBACK_BATCH_MAX {
            self.read_ahead(&mut queue);
            ended.extend(queue.remove_expired(now, old_before));
        }
        // The feedback of a device is deleted together with the device.
        let batch = queue.next(|item| self.is_there(kind, item), LockToken(rand::random()), now);
        drop(queue);
        forget(leader, kind, ended);
        batch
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

    fn read_ahead(&self, queue: &mut Queue) {
        for &mut (partition, ref mut next) in &mut queue.cursors {
            match records::notices(&*self.store, partition, queue.kind, *next, READ_AHEAD_MAX) {
                Ok(found) => {
                    for (sequence, notice) in found {
                        *next = sequence + 1;
                        queue.ready.push_back(Item { partition, sequence, deliveries: 0, notice });
                    }
                }
                // The replica is being replaced. A later call reads it.
                Err(StorageError::NoLeader(_)) => {}
                Err(error) => tracing::error!(%partition, %error, "failed to read notices"),
            }
        }
    }

    fn is_there(&self, kind: NoticeKind, item: &Item) -> bool {
        match records::notices(&*self.store, item.partition, kind, item.sequence, 1) {
            Ok(found) => found.first().is_some_and(|(number, _)| *number == item.sequence),
            Err(_) => true,
        }
    }
}

async fn remove(leader: &Leader, kind: NoticeKind, items: &[Item]) -> Result<(), HubError> {
    let mut by_partition: HashMap<PartitionId, Vec<u64>> = HashMap::new();
    for item in items {
        by_partition.entry(item.partition).or_default().push(item.sequence);
    }
    let requests = by_partition.into_iter();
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
