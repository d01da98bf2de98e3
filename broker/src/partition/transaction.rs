//! Gives the rules access to a partition's records, including the changes of the entry that is being applied.

mod blobs;

use std::ops::ControlFlow;

use ironhub_api::records::{DeliveryCursor, NoticeCounters, Record};
use ironhub_cluster::storage::{StateTx, StorageError};
use ironhub_domain::auth::{Authority, PolicySet};
use ironhub_domain::blob::{BlobRecords, FileChange};
use ironhub_domain::c2d::{C2dMessage, Queue};
use ironhub_domain::device::{
    DeviceIdentity, DeviceStatus, ModuleIdentity, Presence, StoredSession,
};
use ironhub_domain::document::{Document, DocumentKind};
use ironhub_domain::ids::{DeviceId, IdentityId, ModuleId, PartitionId};
use ironhub_domain::job::{DeviceJob, DeviceJobStatus, JobId, JobStatistics};
use ironhub_domain::limits::NOTICES_MAX;
use ironhub_domain::notice::{Notice, NoticeKind};
use ironhub_domain::partition::{ConsumerGroup, EventLog, HubInfo, Records, RestoreTime, Stream};
use ironhub_domain::time::RunningMs;
use ironhub_domain::twin::Twin;
use ironhub_domain::upload::UploadTicket;
use ironhub_domain::version::ClusterVersion;

use super::keys::{self, Key};
use super::machine::Logs;
use super::record_source::RecordSource;
use super::records::decode_device_job;
use crate::partition::index::{self, Entry, RegistryCounts};
use crate::partition::record_source::{damage_error, decode};

pub(super) struct Transaction<'t, 's> {
    pub(super) partition: PartitionId,
    /// The version whose rules apply to the command.
    pub(super) version: ClusterVersion,
    pub(super) logs: &'t mut Logs,
    pub(super) files: &'t mut Vec<FileChange>,
    pub(super) tx: &'t mut StateTx<'s>,
}

impl Transaction<'_, '_> {
    fn put<R: Record>(&mut self, key: Key<R>, record: &R) {
        self.tx.put(key.bytes, record.encode());
    }

    fn delete<R>(&mut self, key: Key<R>) {
        self.tx.delete(key.bytes);
    }

    /// Moves a queue in the index of due queues from the position of its stored version to the new one.
    fn set_c2d_due(
        &mut self,
        identity: &IdentityId,
        due: Option<RunningMs>,
    ) -> Result<(), StorageError> {
        let before = self.c2d_queue(identity)?.and_then(|queue| queue.next_due());
        if before != due {
            if let Some(at) = before {
                self.tx.delete(keys::c2d::due(self.partition, at, identity));
            }
            if let Some(at) = due {
                self.tx.put(keys::c2d::due(self.partition, at, identity), Vec::new());
            }
        }
        Ok(())
    }
}

impl Records for Transaction<'_, '_> {
    type Error = StorageError;

    fn event_log(&mut self, stream: Stream) -> &mut EventLog {
        self.logs.get_mut(stream)
    }

    fn drop_events(&mut self, stream: Stream, from: u64, to: u64) {
        let from = keys::event_row(self.partition, stream, from);
        self.tx.drop_events(from, keys::event_row(self.partition, stream, to));
    }

    fn delete_stream(&mut self, stream: Stream) {
        self.logs.remove(stream);
        self.delete(keys::event_log(self.partition, stream));
        self.delete(keys::cursor(self.partition, stream));
    }

    fn cursor(&self, stream: Stream) -> Result<u64, StorageError> {
        Ok(self.tx.read(&keys::cursor(self.partition, stream))?.map_or(0, |cursor| cursor.sequence))
    }

    fn put_cursor(&mut self, stream: Stream, sequence: u64) {
        self.put(keys::cursor(self.partition, stream), &DeliveryCursor { stream, sequence });
    }

    fn device(&self, id: &DeviceId) -> Result<Option<DeviceIdentity>, StorageError> {
        self.tx.read(&keys::device(self.partition, id))
    }

    fn put_device(&mut self, identity: &DeviceIdentity) -> Result<(), StorageError> {
        self.update_device_index(&identity.id, Some(identity))?;
        self.put(keys::device(self.partition, &identity.id), identity);
        Ok(())
    }

    fn delete_device(&mut self, id: &DeviceId) -> Result<(), StorageError> {
        self.update_device_index(id, None)?;
        self.delete(keys::device(self.partition, id));
        Ok(())
    }

    fn presence(&self, identity: &IdentityId) -> Result<Option<Presence>, StorageError> {
        self.tx.read(&keys::presence(self.partition, identity))
    }

    fn put_presence(
        &mut self,
        identity: &IdentityId,
        presence: &Presence,
    ) -> Result<(), StorageError> {
        self.update_presence_index(identity, Some(presence))?;
        self.put(keys::presence(self.partition, identity), presence);
        Ok(())
    }

    fn delete_presence(&mut self, identity: &IdentityId) -> Result<(), StorageError> {
        self.update_presence_index(identity, None)?;
        self.delete(keys::presence(self.partition, identity));
        Ok(())
    }

    /// Changes the set of indexed tags. Deletes the entries of removed paths, and reads all twins to add the entries of
    /// new paths.
    fn set_indexed_tags(&mut self, paths: &[String]) -> Result<(), StorageError> {
        let before = self.indexed_tags()?;
        for path in before.iter().filter(|path| !paths.contains(path)) {
            let range = keys::index::of_name(self.partition, &index::tag(path));
            for key in self.tx.list(&range, usize::MAX, |key, _| Ok(Some(key.to_vec())))? {
                self.tx.delete(key);
            }
        }
        let new: Vec<String> =
            paths.iter().filter(|path| !before.contains(path)).cloned().collect();
        if !new.is_empty() {
            let mut entries = Vec::new();
            self.tx.try_scan(&keys::twins(self.partition), |key, value| {
                let twin = decode(value)?;
                if let Some(identity) = keys::key_identity(key) {
                    for (name, value) in index::of_twin(Some(&twin), &new) {
                        entries.push(keys::index::entry(self.partition, &name, &value, &identity));
                    }
                }
                Ok(ControlFlow::Continue(()))
            })?;
            entries.into_iter().for_each(|key| self.tx.put(key, Vec::new()));
        }
        self.put(keys::indexed_tags(self.partition), &paths.to_vec());
        Ok(())
    }

    fn document(&self, kind: DocumentKind, id: &str) -> Result<Option<Document>, StorageError> {
        self.tx.read(&keys::document(self.partition, kind, id))
    }

    fn count_documents(&self, kind: DocumentKind, label: &str) -> Result<usize, StorageError> {
        if kind.is_partitioned() {
            return Ok(
                self.tx.read(&keys::document_count(self.partition, kind, label))?.unwrap_or(0)
                    as usize,
            );
        }
        let range = keys::documents(self.partition, kind);
        Ok(self.tx.list(&range, usize::MAX, |_, _| Ok(Some(())))?.len())
    }

    fn put_document_count(&mut self, kind: DocumentKind, label: &str, count: usize) {
        self.put(keys::document_count(self.partition, kind, label), &(count as u64));
    }

    fn put_document(&mut self, kind: DocumentKind, document: &Document) {
        let key = keys::document(self.partition, kind, &document.id);
        self.put(key, document);
    }

    fn delete_document(&mut self, kind: DocumentKind, id: &str) {
        self.delete(keys::document(self.partition, kind, id));
    }

    fn hub(&self) -> Result<Option<HubInfo>, StorageError> {
        self.tx.read(&keys::hub(self.partition))
    }

    fn put_hub(&mut self, info: &HubInfo) {
        self.put(keys::hub(self.partition), info);
    }

    fn policies(&self) -> Result<Option<PolicySet>, StorageError> {
        self.tx.read(&keys::policies(self.partition))
    }

    fn put_policies(&mut self, policies: &PolicySet) {
        self.put(keys::policies(self.partition), policies);
    }

    fn consumer_groups(&self) -> Result<Vec<ConsumerGroup>, StorageError> {
        Ok(self.tx.read(&keys::consumer_groups(self.partition))?.unwrap_or_default())
    }

    fn put_consumer_groups(&mut self, groups: &[ConsumerGroup]) {
        self.put(keys::consumer_groups(self.partition), &groups.to_vec());
    }

    // Twins, modules, authorities.

    fn authorities(&self) -> Result<Vec<Authority>, StorageError> {
        Ok(self.tx.read(&keys::authorities(self.partition))?.unwrap_or_default())
    }

    fn put_authorities(&mut self, authorities: &[Authority]) {
        self.put(keys::authorities(self.partition), &authorities.to_vec());
    }

    fn module(
        &self,
        device: &DeviceId,
        module: &ModuleId,
    ) -> Result<Option<ModuleIdentity>, StorageError> {
        self.tx.read(&keys::module(self.partition, device, module))
    }

    fn modules(&self, device: &DeviceId) -> Result<Vec<ModuleIdentity>, StorageError> {
        self.tx.read_all(&keys::modules(self.partition, device))
    }

    fn put_module(&mut self, module: &ModuleIdentity) {
        self.put(keys::module(self.partition, &module.device, &module.id), module);
    }

    fn delete_module(&mut self, device: &DeviceId, module: &ModuleId) {
        self.delete(keys::module(self.partition, device, module));
    }

    fn twin(&self, identity: &IdentityId) -> Result<Option<Twin>, StorageError> {
        self.tx.read(&keys::twin(self.partition, identity))
    }

    fn put_twin(&mut self, identity: &IdentityId, twin: &Twin) -> Result<(), StorageError> {
        self.update_tag_index(identity, Some(twin))?;
        self.put_twin_properties(identity, twin);
        Ok(())
    }

    fn put_twin_properties(&mut self, identity: &IdentityId, twin: &Twin) {
        let key = keys::twin(self.partition, identity);
        if self.version < ClusterVersion::V0_3 {
            return self.put(key, &Twin { deleted: Default::default(), ..twin.clone() });
        }
        self.put(key, twin);
    }

    fn delete_twin(&mut self, identity: &IdentityId) -> Result<(), StorageError> {
        self.update_tag_index(identity, None)?;
        self.delete(keys::twin(self.partition, identity));
        Ok(())
    }

    // Jobs.

    fn device_job(
        &self,
        job: &JobId,
        identity: &IdentityId,
    ) -> Result<Option<DeviceJob>, StorageError> {
        let row = self.tx.read(&keys::jobs::row(self.partition, job, identity))?;
        Ok(row.map(|row| row.with_key(job.clone(), identity.clone())))
    }

    fn device_jobs(
        &self,
        job: &JobId,
        after: Option<&IdentityId>,
        max: usize,
    ) -> Result<Vec<DeviceJob>, StorageError> {
        let range = keys::jobs::rows(self.partition, job, after);
        self.tx.list(&range, max, |key, value| decode_device_job(key, value).map(Some))
    }

    fn put_device_job(&mut self, row: &DeviceJob) -> Result<(), StorageError> {
        self.count_device_job(row, Some(row.status))?;
        self.put(keys::jobs::row(self.partition, &row.job, &row.identity), &row.into());
        Ok(())
    }

    fn delete_device_job(&mut self, row: &DeviceJob) -> Result<(), StorageError> {
        self.count_device_job(row, None)?;
        self.delete(keys::jobs::row(self.partition, &row.job, &row.identity));
        Ok(())
    }

    // C2D, sessions, uploads, notices.

    fn c2d_queue(&self, identity: &IdentityId) -> Result<Option<Queue>, StorageError> {
        self.tx.read(&keys::c2d::queue(self.partition, identity))
    }

    fn put_c2d_queue(&mut self, identity: &IdentityId, queue: &Queue) -> Result<(), StorageError> {
        self.set_c2d_due(identity, queue.next_due())?;
        self.put(keys::c2d::queue(self.partition, identity), queue);
        Ok(())
    }

    fn delete_c2d_queue(&mut self, identity: &IdentityId) -> Result<(), StorageError> {
        self.set_c2d_due(identity, None)?;
        self.delete(keys::c2d::queue(self.partition, identity));
        Ok(())
    }

    fn c2d_message(
        &self,
        identity: &IdentityId,
        sequence: u64,
    ) -> Result<Option<C2dMessage>, StorageError> {
        self.tx.read(&keys::c2d::message(self.partition, identity, sequence))
    }

    fn put_c2d_message(&mut self, identity: &IdentityId, sequence: u64, message: &C2dMessage) {
        let key = keys::c2d::message(self.partition, identity, sequence);
        self.put(key, message);
    }

    fn delete_c2d_message(&mut self, identity: &IdentityId, sequence: u64) {
        self.delete(keys::c2d::message(self.partition, identity, sequence));
    }

    fn session(&self, identity: &IdentityId) -> Result<Option<StoredSession>, StorageError> {
        self.tx.read(&keys::c2d::session(self.partition, identity))
    }

    fn put_session(&mut self, identity: &IdentityId, session: &StoredSession) {
        self.put(keys::c2d::session(self.partition, identity), session);
    }

    fn delete_session(&mut self, identity: &IdentityId) {
        self.delete(keys::c2d::session(self.partition, identity));
    }

    fn uploads(&self, device: &DeviceId) -> Result<Vec<UploadTicket>, StorageError> {
        Ok(self.tx.read(&keys::c2d::uploads(self.partition, device))?.unwrap_or_default())
    }

    fn put_uploads(&mut self, device: &DeviceId, uploads: &[UploadTicket]) {
        let key = keys::c2d::uploads(self.partition, device);
        if uploads.is_empty() {
            self.delete(key);
        } else {
            self.put(key, &uploads.to_vec());
        }
    }

    fn push_notice(&mut self, notice: &Notice) -> Result<(), StorageError> {
        let kind = notice.kind();
        let mut counters = self.notice_counters(kind)?;
        self.put(keys::c2d::notice(self.partition, kind, counters.next), notice);
        if let Notice::Feedback { identity, .. } = notice {
            let by_device = keys::c2d::feedback_of(self.partition, &identity.device, counters.next);
            self.tx.put(by_device, Vec::new());
        }
        counters.next += 1;
        counters.count += 1;
        while self.version < ClusterVersion::V0_3 && counters.count > NOTICES_MAX {
            let Some(oldest) = self.oldest_notice(kind, counters)? else { break };
            self.remove_notice(kind, oldest)?;
            counters.first = oldest + 1;
            counters.count -= 1;
        }
        self.put(keys::c2d::notice_counters(self.partition, kind), &counters);
        Ok(())
    }

    fn skip_notice_numbers(&mut self, time: RestoreTime) -> Result<(), StorageError> {
        for kind in [NoticeKind::Feedback, NoticeKind::FileUpload] {
            let mut counters = self.notice_counters(kind)?;
            if time.raise_once(&mut counters.next) {
                self.put(keys::c2d::notice_counters(self.partition, kind), &counters);
            }
        }
        Ok(())
    }

    fn drop_notices(&mut self, kind: NoticeKind, sequences: &[u64]) -> Result<(), StorageError> {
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
            self.put(keys::c2d::notice_counters(self.partition, kind), &counters);
        }
        Ok(())
    }

    fn drop_feedback_of(&mut self, device: &DeviceId) -> Result<(), StorageError> {
        let range = keys::c2d::all_feedback_of(self.partition, device);
        let sequences =
            self.tx.list(&range, usize::MAX, |key, _| Ok(keys::c2d::sequence_of(key)))?;
        self.drop_notices(NoticeKind::Feedback, &sequences)
    }

    fn blobs(&mut self) -> &mut dyn BlobRecords<Error = StorageError> {
        self
    }
}

/// Updates counters and indexes together with the records that they describe.
impl Transaction<'_, '_> {
    /// Updates the index for a device that will be stored as `after`, or deleted.
    fn update_device_index(
        &mut self,
        id: &DeviceId,
        after: Option<&DeviceIdentity>,
    ) -> Result<(), StorageError> {
        let before = self.device(id)?;
        let mut counts = self.counts()?;
        counts.devices -= before.iter().count() as u64;
        counts.devices += after.iter().count() as u64;
        counts.disabled -= u64::from(before.as_ref().is_some_and(is_disabled));
        counts.disabled += u64::from(after.is_some_and(is_disabled));
        self.put_counts(&counts);
        let old = index::of_device(before.as_ref());
        let new = index::of_device(after);
        self.move_entries(&id.clone().into(), old, new);
        Ok(())
    }

    /// Updates the index for a presence record that will be stored as `after`, or deleted.
    fn update_presence_index(
        &mut self,
        identity: &IdentityId,
        after: Option<&Presence>,
    ) -> Result<(), StorageError> {
        let before = self.presence(identity)?;
        let old = index::of_presence(before.as_ref());
        let new = index::of_presence(after);
        let [was_connected, is_connected] = [before.as_ref(), after]
            .map(|presence| presence.is_some_and(|presence| presence.connected));
        if was_connected != is_connected && identity.module.is_none() {
            let mut counts = self.counts()?;
            counts.connected -= u64::from(was_connected);
            counts.connected += u64::from(is_connected);
            self.put_counts(&counts);
        }
        self.move_entries(identity, old, new);
        Ok(())
    }

    /// Updates the index for a twin that will be stored as `after`, or deleted.
    fn update_tag_index(
        &mut self,
        identity: &IdentityId,
        after: Option<&Twin>,
    ) -> Result<(), StorageError> {
        let paths = self.indexed_tags()?;
        if !paths.is_empty() {
            let before = self.twin(identity)?;
            let old = index::of_twin(before.as_ref(), &paths);
            let new = index::of_twin(after, &paths);
            self.move_entries(identity, old, new);
        }
        Ok(())
    }

    /// Updates the counters for a result that will get this status, or be deleted.
    fn count_device_job(
        &mut self,
        row: &DeviceJob,
        after: Option<DeviceJobStatus>,
    ) -> Result<(), StorageError> {
        let before = self.device_job(&row.job, &row.identity)?.map(|row| row.status);
        if before == after {
            return Ok(());
        }
        let key = keys::jobs::counts(self.partition, &row.job);
        let counts = self.tx.read(&key)?.unwrap_or_default();
        let counts =
            counts.plus(JobStatistics::of_rows(after)).minus(JobStatistics::of_rows(before));
        if counts == JobStatistics::default() {
            self.delete(key);
        } else {
            self.put(key, &counts);
        }
        Ok(())
    }

    fn move_entries(&mut self, identity: &IdentityId, old: Vec<Entry>, new: Vec<Entry>) {
        for entry in old.iter().filter(|entry| !new.contains(entry)) {
            self.tx.delete(keys::index::entry(self.partition, &entry.0, &entry.1, identity));
        }
        for entry in new.iter().filter(|entry| !old.contains(entry)) {
            self.tx
                .put(keys::index::entry(self.partition, &entry.0, &entry.1, identity), Vec::new());
        }
    }

    fn indexed_tags(&self) -> Result<Vec<String>, StorageError> {
        Ok(self.tx.read(&keys::indexed_tags(self.partition))?.unwrap_or_default())
    }

    fn counts(&self) -> Result<RegistryCounts, StorageError> {
        Ok(self.tx.read(&keys::counts(self.partition))?.unwrap_or_default())
    }

    /// A partition without devices has no counters.
    fn put_counts(&mut self, counts: &RegistryCounts) {
        let key = keys::counts(self.partition);
        if *counts == RegistryCounts::default() {
            self.delete(key);
        } else {
            self.put(key, counts);
        }
    }
}

fn is_disabled(device: &DeviceIdentity) -> bool {
    device.status == DeviceStatus::Disabled
}

/// The queues of notices. An additional index finds the feedback of a device.
impl Transaction<'_, '_> {
    fn notice_counters(&self, kind: NoticeKind) -> Result<NoticeCounters, StorageError> {
        Ok(self.tx.read(&keys::c2d::notice_counters(self.partition, kind))?.unwrap_or_default())
    }

    fn oldest_notice(
        &self,
        kind: NoticeKind,
        counters: NoticeCounters,
    ) -> Result<Option<u64>, StorageError> {
        let range = keys::c2d::notices(self.partition, kind, counters.first..counters.next);
        let mut oldest = self.tx.list(&range, 1, |key, _| {
            keys::c2d::sequence_of(key)
                .map(Some)
                .ok_or_else(|| damage_error("key of a notice", "too short"))
        })?;
        Ok(oldest.pop())
    }

    /// Returns whether the notice existed.
    fn remove_notice(&mut self, kind: NoticeKind, sequence: u64) -> Result<bool, StorageError> {
        let key = keys::c2d::notice(self.partition, kind, sequence);
        let Some(found) = self.tx.read(&key)? else { return Ok(false) };
        self.delete(key);
        if let Notice::Feedback { identity, .. } = found {
            self.tx.delete(keys::c2d::feedback_of(self.partition, &identity.device, sequence));
        }
        Ok(true)
    }
}
