//! Updates counters and indexes together with the records that they describe.

use std::ops::ControlFlow;

use ironhub_cluster::storage::StorageError;
use ironhub_domain::device::{DeviceIdentity, DeviceStatus, Presence};
use ironhub_domain::ids::{DeviceId, IdentityId};
use ironhub_domain::job::{DeviceJob, DeviceJobStatus, JobStatistics};
use ironhub_domain::partition::Records;
use ironhub_domain::twin::Twin;

use super::Transaction;
use crate::partition::index::{self, Entry, RegistryCounts};
use crate::partition::keys;
use crate::partition::record_source::{RecordSource, decode};

impl Transaction<'_, '_> {
    /// Updates the index for a device that will be stored as `after`, or deleted.
    pub(super) fn update_device_index(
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
    pub(super) fn update_presence_index(
        &mut self,
        identity: &IdentityId,
        after: Option<&Presence>,
    ) -> Result<(), StorageError> {
        let before = self.presence(identity)?;
        let old = index::of_presence(before.as_ref());
        let new = index::of_presence(after);
        if old.len() != new.len() && identity.module.is_none() {
            let mut counts = self.counts()?;
            counts.connected -= old.len() as u64;
            counts.connected += new.len() as u64;
            self.put_counts(&counts);
        }
        self.move_entries(identity, old, new);
        Ok(())
    }

    /// Updates the index for a twin that will be stored as `after`, or deleted.
    pub(super) fn update_tag_index(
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
    pub(super) fn count_device_job(
        &mut self,
        row: &DeviceJob,
        after: Option<DeviceJobStatus>,
    ) -> Result<(), StorageError> {
        let before = self.device_job(&row.job, &row.identity)?.map(|row| row.status);
        if before == after {
            return Ok(());
        }
        let key = keys::jobs::counts(self.group, &row.job);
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
            self.tx.delete(keys::index::entry(self.group, &entry.0, &entry.1, identity));
        }
        for entry in new.iter().filter(|entry| !old.contains(entry)) {
            self.tx.put(keys::index::entry(self.group, &entry.0, &entry.1, identity), Vec::new());
        }
    }

    fn indexed_tags(&self) -> Result<Vec<String>, StorageError> {
        Ok(self.tx.read(&keys::indexed_tags(self.group))?.unwrap_or_default())
    }

    fn counts(&self) -> Result<RegistryCounts, StorageError> {
        Ok(self.tx.read(&keys::counts(self.group))?.unwrap_or_default())
    }

    /// A partition without devices has no counters.
    fn put_counts(&mut self, counts: &RegistryCounts) {
        let key = keys::counts(self.group);
        if *counts == RegistryCounts::default() {
            self.delete(key);
        } else {
            self.put(key, counts);
        }
    }

    /// Changes the set of indexed tags. Deletes the entries of removed paths, and reads all twins to add the entries of
    /// new paths.
    pub(super) fn change_indexed_tags(&mut self, paths: &[String]) -> Result<(), StorageError> {
        let before = self.indexed_tags()?;
        for path in before.iter().filter(|path| !paths.contains(path)) {
            let range = keys::index::of_name(self.group, &index::tag(path));
            for key in self.tx.list(&range, usize::MAX, |key, _| Ok(Some(key.to_vec())))? {
                self.tx.delete(key);
            }
        }
        let new: Vec<String> =
            paths.iter().filter(|path| !before.contains(path)).cloned().collect();
        if !new.is_empty() {
            let mut entries = Vec::new();
            self.tx.try_scan(&keys::twins(self.group), |key, value| {
                let twin = decode(value)?;
                if let Some(identity) = keys::key_identity(key) {
                    for (name, value) in index::of_twin(Some(&twin), &new) {
                        entries.push(keys::index::entry(self.group, &name, &value, &identity));
                    }
                }
                Ok(ControlFlow::Continue(()))
            })?;
            entries.into_iter().for_each(|key| self.tx.put(key, Vec::new()));
        }
        self.put(keys::indexed_tags(self.group), &paths.to_vec());
        Ok(())
    }
}

fn is_disabled(device: &DeviceIdentity) -> bool {
    device.status == DeviceStatus::Disabled
}
