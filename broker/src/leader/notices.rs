//! Delivers feedback and file upload notifications to services. Each kind has one queue for all partitions, with locks
//! (service-protocols.md 3.5, 3.6).
//!
//! The notices are records of their partitions, but their locks are only in memory. After a restart, locked notices are
//! therefore delivered again. Completed notices are deleted from their partition before the service gets a response.

use std::collections::HashMap;
use std::sync::Arc;

use ironhub_api::views::NoticeBatch;
use ironhub_domain::HubError;
use ironhub_domain::c2d::{LockToken, Settlement};
use ironhub_domain::limits::FEEDBACK_BATCH_MAX;
use ironhub_domain::notice::NoticeKind;
use ironhub_domain::partition::Command;
use ironhub_domain::time::UnixMs;
use parking_lot::{Mutex, MutexGuard};

use super::notice_queue::{Item, Queue};
use crate::clock;
use crate::config::LiveSettings;
use crate::leader::context::PartitionContext;
use crate::partition::records;

/// Maximum number of notices that are read from a partition in advance.
const READ_AHEAD_MAX: usize = 256;

/// Delivers notices to services; see the module.
pub struct NoticeQueues {
    contexts: Vec<Arc<PartitionContext>>,
    feedback: Mutex<Queue>,
    file_uploads: Mutex<Queue>,
    settings: LiveSettings,
}

impl NoticeQueues {
    pub(crate) fn new(contexts: Vec<Arc<PartitionContext>>, settings: LiveSettings) -> Self {
        let partitions = contexts.len();
        let current = settings.load();
        Self {
            feedback: Mutex::new(Queue::new(NoticeKind::Feedback, current.feedback, partitions)),
            file_uploads: Mutex::new(Queue::new(
                NoticeKind::FileUpload,
                current.file_notifications,
                partitions,
            )),
            contexts,
            settings: settings.clone(),
        }
    }

    /// Locks and returns the next batch, or `None` if no batch is due. Reads a small amount of data from the disk.
    pub fn take(&self, kind: NoticeKind, now: UnixMs) -> Option<NoticeBatch> {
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
        self.forget(kind, ended);
        batch
    }

    /// Settles a batch. "Complete" and "reject" delete its notices, "abandon" makes them available again. Returns
    /// `LockLost` if the lock has expired.
    pub async fn settle(
        &self,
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
            self.forget(kind, ended);
            return if lapsed { Err(HubError::LockLost) } else { Ok(()) };
        }
        if let Err(error) = self.remove(kind, &items).await {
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
        for (partition, context) in self.contexts.iter().enumerate() {
            if !context.partition().is_led() {
                continue;
            }
            let group = context.partition().group();
            let from = queue.cursors[partition];
            match records::notices(context.store(), group, queue.kind, from, READ_AHEAD_MAX) {
                Ok(found) => {
                    for (sequence, notice) in found {
                        queue.cursors[partition] = sequence + 1;
                        queue.ready.push_back(Item { partition, sequence, deliveries: 0, notice });
                    }
                }
                Err(error) => tracing::error!(group = group.0, %error, "failed to read notices"),
            }
        }
    }

    fn is_there(&self, kind: NoticeKind, item: &Item) -> bool {
        let context = &self.contexts[item.partition];
        let found =
            records::notices(context.store(), context.partition().group(), kind, item.sequence, 1);
        found.is_ok_and(|found| found.first().is_some_and(|(number, _)| *number == item.sequence))
    }

    async fn remove(&self, kind: NoticeKind, items: &[Item]) -> Result<(), HubError> {
        for (partition, context) in self.contexts.iter().enumerate() {
            let sequences: Vec<u64> = items
                .iter()
                .filter(|item| item.partition == partition)
                .map(|item| item.sequence)
                .collect();
            if !sequences.is_empty() {
                context.partition().change(&Command::DropNotices { kind, sequences }).await?;
            }
        }
        Ok(())
    }

    /// Deletes notices that have expired or were delivered too often. If this fails, they are read again after the next
    /// start, and then deleted.
    fn forget(&self, kind: NoticeKind, ended: Vec<Item>) {
        if ended.is_empty() {
            return;
        }
        let mut by_partition: HashMap<usize, Vec<u64>> = HashMap::new();
        for item in ended {
            by_partition.entry(item.partition).or_default().push(item.sequence);
        }
        for (partition, sequences) in by_partition {
            let partition = self.contexts[partition].partition().clone();
            actix_rt::spawn(async move {
                let command = Command::DropNotices { kind, sequences };
                if let Err(error) = partition.change(&command).await {
                    tracing::debug!(%error, "failed to delete expired notices");
                }
            });
        }
    }
}
