//! The state of a job on one device or module: a row of `devices.jobs` (service-protocols.md 2.7).

use crate::device::DeviceIdentity;
use crate::error::{HubError, truncate};
use crate::ids::IdentityId;
use crate::job::id::JobId;
use crate::job::status::{DeviceJobStatus, JobType};
use crate::limits::JOB_REASON_CHARS_MAX;
use crate::method::MethodAnswer;
use crate::time::UnixMs;

/// The reason for which a job failed on a device or module.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct DeviceJobError {
    /// The name of the error code.
    pub code: String,
    pub description: String,
}

impl DeviceJobError {
    /// Converts an error. Details of internal errors are only in the log.
    pub fn new(error: &HubError) -> Self {
        let description = truncate(&error.client_message(), JOB_REASON_CHARS_MAX);
        Self { code: error.code().name.to_owned(), description }
    }

    fn with_code(code: &str, description: &str) -> Self {
        Self { code: code.to_owned(), description: description.to_owned() }
    }
}

/// The state of a job on one device or module.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeviceJob {
    pub identity: IdentityId,
    pub job: JobId,
    pub job_type: JobType,
    /// The status on this device or module.
    pub status: DeviceJobStatus,
    /// The time at which the job started on this device or module.
    pub start: Option<UnixMs>,
    pub end: Option<UnixMs>,
    pub created: UnixMs,
    pub updated: UnixMs,
    /// The response to a direct method.
    pub outcome: Option<MethodAnswer>,
    pub error: Option<DeviceJobError>,
    /// The generation id of the device when the job selected it; empty if it was already deleted. Since version 0.3.
    pub generation: Option<String>,
}

/// All changes return whether they had an effect. Late and repeated changes have none.
impl DeviceJob {
    /// The row of a new target.
    pub fn new(job: JobId, job_type: JobType, identity: IdentityId, now: UnixMs) -> Self {
        Self {
            identity,
            job,
            job_type,
            status: DeviceJobStatus::Pending,
            start: None,
            end: None,
            created: now,
            updated: now,
            outcome: None,
            error: None,
            generation: None,
        }
    }

    /// Whether the job has selected this device, and not an earlier one with its id.
    pub fn has_selected(&self, device: &DeviceIdentity) -> bool {
        self.generation.as_ref().is_none_or(|generation| *generation == device.generation)
    }

    /// The job starts on this device or module.
    pub fn start(&mut self, now: UnixMs) -> bool {
        if !self.is_pending() {
            return false;
        }
        self.status = DeviceJobStatus::Running;
        self.start = Some(now);
        self.updated = now;
        true
    }

    /// The job ended on this device or module, with or without a method response, or with an error. Twin updates have
    /// no separate start.
    pub fn finish(
        &mut self,
        result: Result<Option<MethodAnswer>, DeviceJobError>,
        now: UnixMs,
    ) -> bool {
        if self.status.is_final() {
            return false;
        }
        match result {
            Ok(answer) => {
                self.outcome = answer;
                self.end_as(DeviceJobStatus::Completed, None, now);
            }
            Err(error) => self.end_as(DeviceJobStatus::Failed, Some(error), now),
        }
        true
    }

    /// The job was canceled: cancels the row if it has not started. A running method call continues.
    pub fn cancel(&mut self, now: UnixMs) -> bool {
        let cancels = self.is_pending();
        if cancels {
            self.end_as(DeviceJobStatus::Canceled, None, now);
        }
        cancels
    }

    /// The job has reached its maximum execution time.
    pub fn expire(&mut self, now: UnixMs) -> bool {
        if self.status.is_final() {
            return false;
        }
        let error =
            DeviceJobError::with_code("JobTimeout", "the job's maximum execution time was reached");
        self.end_as(DeviceJobStatus::Failed, Some(error), now);
        true
    }

    /// The hub restarted, or the leader of the partition changed, while the job was running. Twins and rows are updated
    /// in one step, so an unfinished twin update has not happened and can be repeated. For a method call, it is not
    /// known whether the device received it, so it is not repeated.
    pub fn resume(&mut self, now: UnixMs) -> bool {
        if self.status != DeviceJobStatus::Running {
            return false;
        }
        match self.job_type {
            JobType::DeviceMethod => {
                let lost = "the hub restarted during the method call; the outcome is unknown";
                let error = DeviceJobError::with_code("OutcomeUnknown", lost);
                self.end_as(DeviceJobStatus::Failed, Some(error), now);
            }
            JobType::UpdateTwin
            | JobType::Export
            | JobType::Import
            | JobType::DisableDevices
            | JobType::EnableDevices
            | JobType::DeleteDevices => {
                self.status = DeviceJobStatus::Pending;
                self.updated = now;
            }
        }
        true
    }

    fn is_pending(&self) -> bool {
        matches!(self.status, DeviceJobStatus::Pending | DeviceJobStatus::Scheduled)
    }

    fn end_as(&mut self, status: DeviceJobStatus, error: Option<DeviceJobError>, now: UnixMs) {
        self.status = status;
        self.error = error;
        self.end = Some(now);
        self.updated = now;
    }
}
