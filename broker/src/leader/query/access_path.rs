//! Determines how the rows of a partition are found, depending on the query plan and the existing indexes.

use std::ops::ControlFlow;

use ironhub_api::views::RowKey;
use ironhub_cluster::storage::{StateStore, StorageError};
use ironhub_domain::device::{DeviceIdentity, ModuleIdentity};
use ironhub_domain::ids::{DeviceId, IdentityId, PartitionId};
use ironhub_domain::job::{DeviceJob, JobId};
use ironhub_domain::query::{IndexKey, Plan, Source};
use serde_json::Value;

use super::device_row::DeviceRow;
use super::job_rows;
use crate::partition::index::{self, index_value};
use crate::partition::records;

/// A row that may belong to the result.
pub(super) enum Candidate {
    Twin(Box<DeviceRow>),
    Job(Box<DeviceJob>),
}

impl Candidate {
    pub(super) fn key(&self) -> RowKey {
        match self {
            Self::Twin(found) => found.identity().into(),
            Self::Job(row) => RowKey { job: Some(row.job.clone()), identity: row.identity.clone() },
        }
    }
}

/// Some candidates in the order of their keys.
#[derive(Default)]
pub(super) struct Chunk {
    pub(super) candidates: Vec<Candidate>,
    /// All rows up to this one were read. `None` at the end of the partition.
    pub(super) read_to: Option<RowKey>,
}

/// The method by which the rows of a partition are found.
pub(super) enum AccessPath {
    /// Look up these devices, in the order of their ids.
    Devices(Vec<DeviceId>),
    /// Read the results of these jobs, in the order of their ids.
    Jobs(Vec<JobId>),
    /// Look up the results of all jobs for these devices and their modules. The devices are sorted by id.
    JobsOf(Vec<DeviceId>),
    /// Read the entries of an index with these encoded values.
    Index(String, Vec<Vec<u8>>),
    /// Read all rows.
    Scan,
}

impl AccessPath {
    /// `is_here` returns whether a device belongs to this partition.
    pub(super) fn new(plan: Plan, source: Source, is_here: impl Fn(&DeviceId) -> bool) -> Self {
        match (plan, source) {
            (Plan::Scan, _) => Self::Scan,
            (Plan::Devices(ids), source) => {
                // Texts that are not valid ids match no device.
                let ids = ids.iter().filter_map(|id| DeviceId::new(id).ok());
                let mut here: Vec<DeviceId> = ids.filter(is_here).collect();
                here.sort_unstable();
                here.dedup();
                match source {
                    Source::Jobs => Self::JobsOf(here),
                    Source::Devices | Source::Modules => Self::Devices(here),
                }
            }
            (Plan::Jobs(ids), _) => {
                let mut jobs: Vec<JobId> =
                    ids.iter().filter_map(|id| JobId::new(id).ok()).collect();
                jobs.sort_unstable();
                Self::Jobs(jobs)
            }
            (Plan::Index(key, values), _) => Self::index(&key, &values, source),
        }
    }

    /// For connection state and status, only one value is indexed (see [`index`]). Modules have no status of their own.
    fn index(key: &IndexKey, values: &[Value], source: Source) -> Self {
        let (name, other) = match key {
            IndexKey::Tag(names) => (index::tag(&names.join(".")), None),
            IndexKey::ConnectionState => (index::CONNECTION_STATE.to_owned(), Some("Disconnected")),
            IndexKey::Trouble => (index::TROUBLE.to_owned(), None),
            IndexKey::Status if source == Source::Modules => return Self::Scan,
            IndexKey::Status => (index::STATUS.to_owned(), Some("enabled")),
        };
        let has_other = other.is_some() && values.iter().any(|value| value.as_str() == other);
        let forms: Option<Vec<_>> = values.iter().map(index_value).collect();
        match forms {
            Some(mut forms) if !has_other => {
                forms.sort_unstable();
                forms.dedup();
                Self::Index(name, forms)
            }
            Some(_) | None => Self::Scan,
        }
    }

    /// Returns the next candidates after `after`, and reads about `max` rows.
    pub(super) fn chunk(
        &self,
        store: &dyn StateStore,
        partition: PartitionId,
        source: Source,
        after: Option<&RowKey>,
        max: usize,
    ) -> Result<Chunk, StorageError> {
        let reader = Reader { store, partition, source, max };
        let identity = after.map(|key| &key.identity);
        match (self, source) {
            (Self::Jobs(jobs), _) => reader.jobs(Some(jobs), after),
            (Self::JobsOf(ids), _) => job_rows::of_devices(store, partition, ids, after, max),
            (_, Source::Jobs) => reader.jobs(None, after),
            (Self::Devices(ids), _) => reader.devices(ids, identity),
            (Self::Index(name, forms), _) => reader.read_index(name, forms, identity),
            (Self::Scan, Source::Devices) => reader.all_devices(identity),
            (Self::Scan, Source::Modules) => reader.all_modules(identity),
        }
    }
}

struct Reader<'a> {
    store: &'a dyn StateStore,
    partition: PartitionId,
    source: Source,
    max: usize,
}

impl Reader<'_> {
    fn all_devices(&self, after: Option<&IdentityId>) -> Result<Chunk, StorageError> {
        let after = after.map(|identity| &identity.device);
        let devices = records::list_devices(self.store, self.partition, after, self.max)?;
        let is_end = devices.len() < self.max;
        Ok(chunk(devices.into_iter().map(DeviceRow::device), is_end))
    }

    fn all_modules(&self, after: Option<&IdentityId>) -> Result<Chunk, StorageError> {
        let mut modules = Vec::new();
        records::visit_modules(self.store, self.partition, after, &mut |module| {
            modules.push(module);
            if modules.len() < self.max {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(())
            }
        })?;
        let is_end = modules.len() < self.max;
        Ok(chunk(self.with_devices(modules)?, is_end))
    }

    /// The modules of a device are adjacent, so their device is read only once.
    fn with_devices(&self, modules: Vec<ModuleIdentity>) -> Result<Vec<DeviceRow>, StorageError> {
        let mut device: Option<DeviceIdentity> = None;
        let mut found = Vec::with_capacity(modules.len());
        for module in modules {
            if device.as_ref().is_none_or(|device| device.id != module.device) {
                device = records::device(self.store, self.partition, &module.device)?;
            }
            // A module without a device is about to be deleted.
            found.extend(device.clone().map(|device| DeviceRow::module(device, module)));
        }
        Ok(found)
    }

    /// The number of lookups is limited by the number of ids in a query.
    fn devices(&self, ids: &[DeviceId], after: Option<&IdentityId>) -> Result<Chunk, StorageError> {
        let is_module = self.source == Source::Modules;
        // The device of `after` may have further modules.
        let start = after.map_or(0, |after| {
            ids.partition_point(|id| *id < after.device || (!is_module && *id == after.device))
        });
        let mut rest = ids[start..].iter().peekable();
        let mut found = Vec::new();
        while found.len() < self.max
            && let Some(id) = rest.next()
        {
            if is_module {
                let mut modules = records::modules(self.store, self.partition, id)?;
                if let Some(after) = after.filter(|after| after.device == *id) {
                    modules.retain(|module| Some(&module.id) > after.module.as_ref());
                }
                found.extend(self.with_devices(modules)?);
            } else {
                found.extend(
                    records::device(self.store, self.partition, id)?.map(DeviceRow::device),
                );
            }
        }
        Ok(chunk(found, rest.peek().is_none()))
    }

    fn read_index(
        &self,
        name: &str,
        forms: &[Vec<u8>],
        after: Option<&IdentityId>,
    ) -> Result<Chunk, StorageError> {
        let mut entries = Vec::new();
        for form in forms {
            let place = (name, form.as_slice());
            entries.extend(records::list_indexed(
                self.store,
                self.partition,
                place,
                after,
                self.max,
            )?);
        }
        entries.sort_unstable();
        entries.dedup();
        let is_end = entries.len() < self.max;
        entries.truncate(self.max);
        let read_to = entries.last().filter(|_| !is_end).cloned().map(RowKey::from);
        let mut found = Vec::new();
        for identity in &entries {
            found.extend(DeviceRow::read(self.store, self.partition, identity, self.source)?);
        }
        Ok(Chunk { read_to, ..chunk(found, true) })
    }

    fn jobs(&self, jobs: Option<&[JobId]>, after: Option<&RowKey>) -> Result<Chunk, StorageError> {
        let rows = job_rows::read(self.store, self.partition, jobs, after, self.max)?;
        let is_end = rows.len() < self.max;
        let candidates: Vec<_> =
            rows.into_iter().map(|row| Candidate::Job(Box::new(row))).collect();
        let read_to = candidates.last().filter(|_| !is_end).map(Candidate::key);
        Ok(Chunk { candidates, read_to })
    }
}

/// A page that ends with the last of these rows, or with the partition.
fn chunk(found: impl IntoIterator<Item = DeviceRow>, is_end: bool) -> Chunk {
    let candidates: Vec<_> =
        found.into_iter().map(|found| Candidate::Twin(Box::new(found))).collect();
    let read_to = candidates.last().filter(|_| !is_end).map(Candidate::key);
    Chunk { candidates, read_to }
}
