//! Rules for the number of jobs.

use crate::HubError;
use crate::job::id::JobId;
use crate::job::record::Job;
use crate::job::status::JobStatus;
use crate::limits::{JOB_HISTORY_MS, JOBS_MAX, JOBS_RUNNING_MAX};
use crate::time::UnixMs;

/// Checks whether a job with this id can be created. `jobs` are all jobs of the hub. Returns the jobs that must be
/// deleted to make space.
///
/// Fails if the id exists, even if that job has ended, or if [`JOBS_MAX`] jobs have not ended.
pub fn admit(jobs: &[Job], id: &JobId, now: UnixMs) -> Result<Vec<JobId>, HubError> {
    if jobs.iter().any(|job| job.id == *id && !is_expired(job, now)) {
        return Err(HubError::JobAlreadyExists(id.as_str().to_owned()));
    }
    let mut deleted = expired_jobs(jobs, now);
    if jobs.len() - deleted.len() >= JOBS_MAX {
        let ended = jobs.iter().filter(|job| job.status.is_final() && !is_expired(job, now));
        let oldest = ended.min_by_key(|job| (job.end, job.created));
        let oldest = oldest.ok_or(HubError::TooManyJobs { max: JOBS_MAX })?;
        deleted.push(oldest.id.clone());
    }
    Ok(deleted)
}

/// The jobs that ended at least [`JOB_HISTORY_MS`] ago. They are deleted with their rows.
pub fn expired_jobs(jobs: &[Job], now: UnixMs) -> Vec<JobId> {
    jobs.iter().filter(|job| is_expired(job, now)).map(|job| job.id.clone()).collect()
}

/// The jobs to start now, those with the earliest start time first. At most [`JOBS_RUNNING_MAX`] jobs run at the same
/// time.
pub fn jobs_to_start(jobs: &[Job], now: UnixMs) -> Vec<JobId> {
    let running = jobs.iter().filter(|job| job.status == JobStatus::Running).count();
    let mut due: Vec<&Job> = jobs.iter().filter(|job| job.is_due(now)).collect();
    due.sort_by_key(|job| (job.start, job.created));
    let room = JOBS_RUNNING_MAX.saturating_sub(running);
    due.into_iter().take(room).map(|job| job.id.clone()).collect()
}

fn is_expired(job: &Job, now: UnixMs) -> bool {
    job.status.is_final()
        && job.end.is_some_and(|end| end.0.saturating_add(JOB_HISTORY_MS) <= now.0)
}
