//! Reads the results of jobs for the identities of a partition.

use std::ops::ControlFlow;

use ironhub_api::records::JobRow;
use ironhub_cluster::storage::{StateStore, StorageError};
use ironhub_domain::ids::{DeviceId, IdentityId, PartitionId};
use ironhub_domain::job::{DeviceJob, JobId, JobStatistics};

use crate::partition::keys::{self, KeyRange};
use crate::partition::record_source::{RecordSource, damage_error, decode};

/// Returns the result of a job for one identity, or `None` if the identity is not a target.
pub fn device_job(
    store: &dyn StateStore,
    partition: PartitionId,
    job: &JobId,
    identity: &IdentityId,
) -> Result<Option<DeviceJob>, StorageError> {
    let row = store.read(&keys::jobs::row(partition, job, identity))?;
    Ok(row.map(|row| row.with_key(job.clone(), identity.clone())))
}

/// Returns the number of a job's targets in a partition, by status.
pub fn job_counts(
    store: &dyn StateStore,
    partition: PartitionId,
    job: &JobId,
) -> Result<JobStatistics, StorageError> {
    Ok(store.read(&keys::jobs::counts(partition, job))?.unwrap_or_default())
}

/// Returns up to `max` jobs that have targets in a partition, in the order of their ids, starting after `after`.
pub fn jobs_after(
    store: &dyn StateStore,
    partition: PartitionId,
    after: Option<&JobId>,
    max: usize,
) -> Result<Vec<JobId>, StorageError> {
    store.list(&keys::jobs::all_counts(partition, after), max, |key, _| {
        Ok(keys::jobs::of_counts(key))
    })
}

/// Visits the results of one job for a device and its modules, in the order of their ids, until the visitor returns
/// `Break`.
pub fn visit_jobs_of_device(
    store: &dyn StateStore,
    partition: PartitionId,
    job: &JobId,
    device: &DeviceId,
    after: Option<&IdentityId>,
    visit: &mut dyn FnMut(DeviceJob) -> ControlFlow<()>,
) -> Result<(), StorageError> {
    visit_rows(store, keys::jobs::rows_of_device(partition, job, device, after), visit)
}

/// Visits the results of one job in the order of identities, starting after `after`, until the visitor returns `Break`.
pub fn visit_device_jobs(
    store: &dyn StateStore,
    partition: PartitionId,
    job: &JobId,
    after: Option<&IdentityId>,
    visit: &mut dyn FnMut(DeviceJob) -> ControlFlow<()>,
) -> Result<(), StorageError> {
    visit_rows(store, keys::jobs::rows(partition, job, after), visit)
}

/// Visits the results of all jobs of a partition, in the order of job ids and identities, starting after `after`, until
/// the visitor returns `Break`.
pub fn visit_all_device_jobs(
    store: &dyn StateStore,
    partition: PartitionId,
    after: Option<(&JobId, &IdentityId)>,
    visit: &mut dyn FnMut(DeviceJob) -> ControlFlow<()>,
) -> Result<(), StorageError> {
    visit_rows(store, keys::jobs::all_rows(partition, after), visit)
}

fn visit_rows(
    store: &dyn StateStore,
    range: KeyRange,
    visit: &mut dyn FnMut(DeviceJob) -> ControlFlow<()>,
) -> Result<(), StorageError> {
    store.try_scan(&range, |key, value| decode_row(key, value).map(&mut *visit))
}

/// Decodes a result. The job and the identity are in its key.
pub(in crate::partition) fn decode_row(
    key: &[u8],
    value: &[u8],
) -> Result<DeviceJob, StorageError> {
    let (job, identity) =
        keys::jobs::of_row(key).ok_or_else(|| damage_error("job row", "invalid key"))?;
    Ok(decode::<JobRow>(value)?.with_key(job, identity))
}
