//! Import and export jobs as they are stored, and their state machine.

use serde_json::{Value, json};

use crate::error::{HubError, truncate};
use crate::job::id::JobId;
use crate::job::status::JobStatus;
use crate::job::transfer::request::{TransferDirection, TransferRequest};
use crate::job::view::TransferView;
use crate::limits::{JOB_HISTORY_MS, JOB_REASON_CHARS_MAX, TRANSFERS_MAX};
use crate::registry::import::MergeCounts;
use crate::time::UnixMs;

/// An import or export job.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TransferJob {
    /// The job id, which the hub creates.
    pub id: JobId,
    pub request: TransferRequest,
    pub created: UnixMs,
    pub started: Option<UnixMs>,
    pub end: Option<UnixMs>,
    /// The status: `enqueued`, `running`, `completed`, `failed` or `cancelled`.
    pub status: JobStatus,
    /// The number of processed lines or identities. The changes of an import up to here are stored. After a restart it
    /// continues with the next line.
    pub done: u64,
    /// The same for configurations, which are processed after all devices and modules.
    pub configurations_done: u64,
    /// The number of lines that failed, of both kinds.
    pub failed: u64,
    /// Whether an import started again from its first line, because the node with its error log no longer exists. Some
    /// lines may have been imported before.
    pub restarted: bool,
    /// The progress in percent.
    pub progress: u8,
    pub failure_reason: Option<String>,
    /// For a merge: the effects of the processed lines. Since version 0.3.
    pub counts: Option<MergeCounts>,
}

/// An event that changes the state of an import or export.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TransferEvent {
    Begin,
    /// Some lines were processed.
    Progress {
        /// See [`TransferJob::done`].
        done: u64,
        /// See [`TransferJob::configurations_done`].
        configurations_done: u64,
        /// See [`TransferJob::failed`].
        failed: u64,
        /// The progress in percent, 0 to 100.
        percent: u8,
        /// See [`TransferJob::counts`]. `None` keeps them.
        counts: Option<MergeCounts>,
    },
    /// The error log was lost, so an import starts again from its first line.
    Restart,
    /// All lines were processed, with or without errors.
    Complete,
    Fail {
        reason: String,
    },
    Cancel,
}

impl TransferJob {
    pub fn new(id: JobId, request: TransferRequest, now: UnixMs) -> Self {
        Self {
            counts: request.merge.map(|_| MergeCounts::default()),
            id,
            request,
            created: now,
            started: None,
            end: None,
            status: JobStatus::Enqueued,
            done: 0,
            configurations_done: 0,
            failed: 0,
            restarted: false,
            progress: 0,
            failure_reason: None,
        }
    }

    /// The state of the job after an event. Late and repeated events have no effect, and the progress never decreases.
    /// Canceling a job that has ended fails with [`HubError::JobFinished`].
    pub fn after(mut self, event: TransferEvent, now: UnixMs) -> Result<Self, HubError> {
        match event {
            TransferEvent::Cancel if self.status.is_final() => {
                return Err(HubError::JobFinished(self.id.as_str().to_owned()));
            }
            _ if self.status.is_final() => {}
            TransferEvent::Begin if self.started.is_some() => {}
            TransferEvent::Begin => {
                self.status = JobStatus::Running;
                self.started = Some(now);
            }
            TransferEvent::Progress { done, configurations_done, .. }
                if (done, configurations_done) < (self.done, self.configurations_done) => {}
            TransferEvent::Progress { done, configurations_done, failed, percent, counts } => {
                (self.done, self.configurations_done) = (done, configurations_done);
                self.failed = failed;
                self.counts = counts.or(self.counts);
                self.progress = self.progress.max(percent.min(100));
            }
            TransferEvent::Restart => {
                (self.done, self.configurations_done, self.failed) = (0, 0, 0);
                self.counts = self.counts.map(|_| MergeCounts::default());
                self.restarted = true;
            }
            TransferEvent::Complete => {
                self.progress = 100;
                self.end_as(JobStatus::Completed, now);
            }
            TransferEvent::Fail { reason } => {
                self.failure_reason = Some(truncate(&reason, JOB_REASON_CHARS_MAX));
                self.end_as(JobStatus::Failed, now);
            }
            TransferEvent::Cancel => self.end_as(JobStatus::Cancelled, now),
        }
        Ok(self)
    }

    /// The job as a [`TransferView`]. URIs of containers do not include the SAS, so that reading a job does not give access
    /// to them.
    pub fn json(&self) -> Value {
        let (input, output, input_blob, output_blob, without_keys) = match &self.request.direction {
            TransferDirection::Export { output, blob, without_keys } => {
                (None, output, None, Some(blob), *without_keys)
            }
            TransferDirection::Import { input, blob, output } => {
                (Some(input), output, Some(blob), None, false)
            }
        };
        json!(TransferView {
            job_id: self.id.to_string(),
            kind: self.request.direction.job_type(),
            status: self.status,
            progress: self.progress,
            processed_count: self.done + self.configurations_done,
            failed_count: self.failed,
            counts: self.counts,
            start_time_utc: self.started.unwrap_or(self.created),
            end_time_utc: self.end,
            failure_reason: self.failure_reason.clone(),
            input_blob_container_uri: input.map(|container| container.address().into()),
            output_blob_container_uri: output.address().into(),
            input_blob_name: input_blob.cloned(),
            output_blob_name: output_blob.cloned(),
            exclude_keys_in_export: without_keys,
            storage_authentication_type: "keyBased".into(),
            include_configurations: self.request.configurations.is_some(),
            configurations_blob_name: self.request.configurations.clone(),
        })
    }

    fn is_expired(&self, now: UnixMs) -> bool {
        self.end.is_some_and(|end| end.0.saturating_add(JOB_HISTORY_MS) <= now.0)
    }

    fn end_as(&mut self, status: JobStatus, now: UnixMs) {
        self.status = status;
        self.end = Some(now);
    }
}

/// Checks whether an import or export can be created. `jobs` are all import and export jobs. Returns the ones to
/// delete: those that ended [`JOB_HISTORY_MS`] ago, and the oldest ones if there are more than [`TRANSFERS_MAX`]. Fails
/// while another job has not ended (service-protocols.md 2.10).
pub fn admit(jobs: &[TransferJob], now: UnixMs) -> Result<Vec<JobId>, HubError> {
    if jobs.iter().any(|job| !job.status.is_final()) {
        return Err(HubError::TooManyJobs { max: 1 });
    }
    let mut kept: Vec<&TransferJob> = jobs.iter().collect();
    kept.sort_by_key(|job| (job.end, job.created));
    let surplus = (kept.len() + 1).saturating_sub(TRANSFERS_MAX);
    let deleted =
        kept.iter().enumerate().filter(|(index, job)| *index < surplus || job.is_expired(now));
    Ok(deleted.map(|(_, job)| job.id.clone()).collect())
}
