//! Jobs as they are stored.

use serde::{Deserialize, Serialize};
use std::time::Duration;

use crate::job::id::JobId;
use crate::job::request::JobRequest;
use crate::job::status::{DeviceJobStatus, JobStatus, JobType};
use crate::method::MethodCall;
use crate::registry::IfMatch;
use crate::time::UnixMs;
use crate::twin::TwinUpdate;

/// The twin update of a job.
#[derive(Clone, Debug, PartialEq)]
pub struct TwinJob {
    /// The merge patches.
    pub update: TwinUpdate,
    /// Updates only twins with this ETag. Usually `*`, which matches all.
    pub etag: String,
}

impl TwinJob {
    pub fn precondition(&self) -> IfMatch {
        IfMatch::parse(&self.etag)
    }
}

#[derive(Clone, Debug, PartialEq)]
pub enum JobAction {
    /// `scheduleUpdateTwin`
    UpdateTwin(TwinJob),
    /// `scheduleDeviceMethod`
    DeviceMethod(MethodCall),
    /// Since version 0.2.
    ChangeDevice(DeviceChange),
}

/// The change of the registry that a job makes for each device.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DeviceChange {
    Disable { reason: Option<String> },
    Enable,
    Delete,
}

impl JobAction {
    pub const fn job_type(&self) -> JobType {
        match self {
            Self::UpdateTwin(_) => JobType::UpdateTwin,
            Self::DeviceMethod(_) => JobType::DeviceMethod,
            Self::ChangeDevice(DeviceChange::Disable { .. }) => JobType::DisableDevices,
            Self::ChangeDevice(DeviceChange::Enable) => JobType::EnableDevices,
            Self::ChangeDevice(DeviceChange::Delete) => JobType::DeleteDevices,
        }
    }
}

/// `deviceJobStatistics`. Canceled targets are in `devices` only.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobStatistics {
    /// The number of targets.
    #[serde(rename = "deviceCount")]
    pub devices: u64,
    #[serde(rename = "failedCount")]
    pub failed: u64,
    #[serde(rename = "succeededCount")]
    pub succeeded: u64,
    #[serde(rename = "runningCount")]
    pub running: u64,
    #[serde(rename = "pendingCount")]
    pub pending: u64,
}

impl JobStatistics {
    /// The statistics of new targets.
    pub const fn of_targets(devices: u64) -> Self {
        Self { devices, failed: 0, succeeded: 0, running: 0, pending: devices }
    }

    /// Counts the rows of the targets.
    pub fn of_rows(rows: impl IntoIterator<Item = DeviceJobStatus>) -> Self {
        let mut counted = Self::default();
        for status in rows {
            counted.devices += 1;
            match status {
                DeviceJobStatus::Pending | DeviceJobStatus::Scheduled => counted.pending += 1,
                DeviceJobStatus::Running => counted.running += 1,
                DeviceJobStatus::Completed => counted.succeeded += 1,
                DeviceJobStatus::Failed => counted.failed += 1,
                DeviceJobStatus::Canceled => {}
            }
        }
        counted
    }

    /// Subtracts the counts of some targets.
    pub const fn minus(self, part: Self) -> Self {
        Self {
            devices: self.devices.saturating_sub(part.devices),
            failed: self.failed.saturating_sub(part.failed),
            succeeded: self.succeeded.saturating_sub(part.succeeded),
            running: self.running.saturating_sub(part.running),
            pending: self.pending.saturating_sub(part.pending),
        }
    }

    /// Adds the counts of other targets.
    pub const fn plus(self, other: Self) -> Self {
        Self {
            devices: self.devices + other.devices,
            failed: self.failed + other.failed,
            succeeded: self.succeeded + other.succeeded,
            running: self.running + other.running,
            pending: self.pending + other.pending,
        }
    }
}

#[derive(Clone, Debug, PartialEq)]
pub struct Job {
    pub id: JobId,
    pub action: JobAction,
    /// The condition as the service sent it; see [`condition`](Self::condition).
    pub query_condition: String,
    pub created: UnixMs,
    /// The time at which the job should start.
    pub start: UnixMs,
    /// The time at which it started. The maximum execution time counts from here.
    pub started: Option<UnixMs>,
    pub end: Option<UnixMs>,
    pub max_execution: Duration,
    pub status: JobStatus,
    /// Whether the targets are known. The statistics are valid only then.
    pub counted: bool,
    pub failure_reason: Option<String>,
    /// Further information about the status.
    pub status_message: Option<String>,
    /// The number of targets in each status.
    pub statistics: JobStatistics,
    /// The correlation id of the event about the current status, until the event is stored. Job and event are in
    /// different partitions, so this makes sure that the event is stored eventually. Not visible to services.
    pub unsent_event: Option<String>,
}

impl Job {
    pub fn new(request: JobRequest, now: UnixMs) -> Self {
        let JobRequest { id, mut action, query_condition, start, max_execution } = request;
        // Devices get the payload as the JSON of the job shows it, without the white space of the request.
        if let JobAction::DeviceMethod(call) = &mut action
            && let Ok(payload) = serde_json::from_slice::<serde_json::Value>(&call.payload)
        {
            call.payload = payload.to_string().into();
        }
        let start = start.unwrap_or(now);
        Self {
            id,
            action,
            query_condition,
            created: now,
            start,
            started: None,
            end: None,
            max_execution,
            status: if start <= now { JobStatus::Queued } else { JobStatus::Scheduled },
            counted: false,
            failure_reason: None,
            status_message: None,
            statistics: JobStatistics::default(),
            unsent_event: None,
        }
    }

    /// The WHERE expression for the targets; `None` for all devices.
    pub fn condition(&self) -> Option<&str> {
        match self.query_condition.trim() {
            "" | "*" => None,
            condition => Some(condition),
        }
    }

    /// The time at which the maximum execution time ends. `None` if the job is not running.
    pub fn deadline(&self) -> Option<UnixMs> {
        let started = self.started.filter(|_| self.status == JobStatus::Running)?;
        let millis = u64::try_from(self.max_execution.as_millis()).unwrap_or(u64::MAX);
        Some(UnixMs(started.0.saturating_add(millis)))
    }
}

/// The events about jobs, with the message source `deviceJobLifecycleEvents`.
///
/// Azure IoT Hub has this message source, but does not document the format of its events. This hub uses the format of
/// its other events: the body is the JSON of the job, and the property `opType` contains the operation. The hub creates
/// an event whenever the status of a job changes.
impl Job {
    /// The application property `opType` of the event for the current status.
    pub const fn operation(&self) -> &'static str {
        match self.status {
            JobStatus::Scheduled => "scheduleJob",
            JobStatus::Enqueued | JobStatus::Queued => "queueJob",
            JobStatus::Running => "startJob",
            JobStatus::Completed => "completeJob",
            JobStatus::Failed => "failJob",
            JobStatus::Cancelled => "cancelJob",
        }
    }
}
