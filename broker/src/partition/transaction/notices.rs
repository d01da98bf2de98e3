//! The queues of notices. An additional index finds the feedback of a device.

use ironhub_api::records::NoticeCounters;
use ironhub_cluster::storage::StorageError;
use ironhub_domain::ids::DeviceId;
use ironhub_domain::limits::NOTICES_MAX;
use ironhub_domain::notice::{Notice, NoticeKind};

use super::Transaction;
use crate::partition::keys::c2d as keys;
use crate::partition::record_source::{RecordSource, damage_error};

impl Transaction<'_, '_> {
    pub(super) fn append_notice(&mut self, new: &Notice) -> Result<(), StorageError> {
        let kind = new.kind();
        let mut counters = self.notice_counters(kind)?;
        self.put(keys::notice(self.group, kind, counters.next), new);
        if let Notice::Feedback { identity, .. } = new {
            let by_device = keys::feedback_of(self.group, &identity.device, counters.next);
            self.tx.put(by_device, Vec::new());
        }
        counters.next += 1;
        counters.count += 1;
        while counters.count > NOTICES_MAX {
            let Some(oldest) = self.oldest_notice(kind, counters)? else { break };
            self.remove_notice(kind, oldest)?;
            counters.first = oldest + 1;
            counters.count -= 1;
        }
        self.put(keys::notice_counters(self.group, kind), &counters);
        Ok(())
    }

    pub(super) fn remove_notices(
        &mut self,
        kind: NoticeKind,
        sequences: &[u64],
    ) -> Result<(), StorageError> {
        let mut counters = self.notice_counters(kind)?;
        let before = counters;
        for sequence in sequences {
            if self.remove_notice(kind, *sequence)? {
                counters.count = counters.count.saturating_sub(1);
            }
        }
        if counters != before {
            // Readers then skip the deleted range.
            counters.first = self.oldest_notice(kind, counters)?.unwrap_or(counters.next);
            self.put(keys::notice_counters(self.group, kind), &counters);
        }
        Ok(())
    }

    pub(super) fn remove_feedback_of(&mut self, device: &DeviceId) -> Result<(), StorageError> {
        let range = keys::all_feedback_of(self.group, device);
        let sequences = self.tx.list(&range, usize::MAX, |key, _| Ok(keys::sequence_of(key)))?;
        self.remove_notices(NoticeKind::Feedback, &sequences)
    }

    fn notice_counters(&self, kind: NoticeKind) -> Result<NoticeCounters, StorageError> {
        Ok(self.tx.read(&keys::notice_counters(self.group, kind))?.unwrap_or_default())
    }

    fn oldest_notice(
        &self,
        kind: NoticeKind,
        counters: NoticeCounters,
    ) -> Result<Option<u64>, StorageError> {
        let range = keys::notices(self.group, kind, counters.first..counters.next);
        let mut oldest = self.tx.list(&range, 1, |key, _| {
            keys::sequence_of(key)
                .map(Some)
                .ok_or_else(|| damage_error("key of a notice", "too short"))
        })?;
        Ok(oldest.pop())
    }

    /// Returns whether the notice existed.
    fn remove_notice(&mut self, kind: NoticeKind, sequence: u64) -> Result<bool, StorageError> {
        let key = keys::notice(self.group, kind, sequence);
        let Some(found) = self.tx.read(&key)? else { return Ok(false) };
        self.delete(key);
        if let Notice::Feedback { identity, .. } = found {
            self.tx.delete(keys::feedback_of(self.group, &identity.device, sequence));
        }
        Ok(true)
    }
}
