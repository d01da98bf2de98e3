//! Reads the rows of `devices.jobs` of a partition. They are sorted by job, so the rows of a device are looked up in
//! each job.

use std::ops::ControlFlow;

use ironhub_api::views::RowKey;
use ironhub_cluster::storage::{StateStore, StorageError};
use ironhub_domain::ids::{DeviceId, PartitionId};
use ironhub_domain::job::{DeviceJob, JobId};

use super::access_path::{Candidate, Chunk};
use crate::partition::records;

/// Returns up to `max` rows after `after`, in the order of jobs and identities. If `jobs` is given, which must be
/// sorted, returns only rows of these jobs.
pub(super) fn read(
    store: &dyn StateStore,
    partition: PartitionId,
    jobs: Option<&[JobId]>,
    after: Option<&RowKey>,
    max: usize,
) -> Result<Vec<DeviceJob>, StorageError> {
    let mut rows = Vec::new();
    if max == 0 {
        return Ok(rows);
    }
    let after = after.and_then(|key| Some((key.job.as_ref()?, &key.identity)));
    let mut take = |row| {
        rows.push(row);
        if rows.len() < max { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    };
    let Some(jobs) = jobs else {
        records::visit_all_device_jobs(store, partition, after, &mut take)?;
        return Ok(rows);
    };
    let mut is_full = false;
    for job in jobs.iter().filter(|job| after.is_none_or(|(last, _)| *job >= last)) {
        let behind = after.filter(|(last, _)| *last == job).map(|(_, identity)| identity);
        records::visit_device_jobs(store, partition, job, behind, &mut |row| {
            let flow = take(row);
            is_full = flow.is_break();
            flow
        })?;
        if is_full {
            break;
        }
    }
    Ok(rows)
}

/// Returns the rows of these devices and their modules after `after`, with about `max` lookups. The devices must be
/// sorted.
pub(super) fn of_devices(
    store: &dyn StateStore,
    partition: PartitionId,
    devices: &[DeviceId],
    after: Option<&RowKey>,
    max: usize,
) -> Result<Chunk, StorageError> {
    let mut chunk = Chunk::default();
    if devices.is_empty() {
        return Ok(chunk);
    }
    // The job of the last lookup, and the jobs after it.
    let last_job = after.and_then(|key| key.job.clone());
    let jobs = records::jobs_after(store, partition, last_job.as_ref(), max)?;
    let mut left = max.max(1);
    for job in last_job.into_iter().chain(jobs) {
        for device in devices {
            let after = after.filter(|after| after.job.as_ref() == Some(&job));
            let after = after.map(|after| &after.identity);
            if after.is_some_and(|after| *device < after.device) {
                continue;
            }
            let behind = after.filter(|after| after.device == *device);
            let mut last = None;
            records::visit_jobs_of_device(store, partition, &job, device, behind, &mut |row| {
                last = Some(row.identity.clone());
                chunk.candidates.push(Candidate::Job(Box::new(row)));
                ControlFlow::Continue(())
            })?;
            let identity = last.or(behind.cloned()).unwrap_or_else(|| device.clone().into());
            chunk.read_to = Some(RowKey { job: Some(job.clone()), identity });
            // Continuing the last lookup is not counted, so that every call makes progress.
            left -= usize::from(behind.is_none());
            if left == 0 {
                return Ok(chunk);
            }
        }
    }
    chunk.read_to = None;
    Ok(chunk)
}
