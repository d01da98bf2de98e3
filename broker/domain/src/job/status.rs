//! Types and statuses of jobs (service-protocols.md 2.7, 2.9, 2.10).

use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum JobType {
    #[serde(rename = "scheduleUpdateTwin")]
    UpdateTwin,
    #[serde(rename = "scheduleDeviceMethod")]
    DeviceMethod,
    /// `export`
    Export,
    /// `import`
    Import,
    /// Azure IoT Hub does not have this type and the following ones.
    DisableDevices,
    EnableDevices,
    DeleteDevices,
}

impl JobType {
    /// The value in JSON.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::UpdateTwin => "scheduleUpdateTwin",
            Self::DeviceMethod => "scheduleDeviceMethod",
            Self::Export => "export",
            Self::Import => "import",
            Self::DisableDevices => "disableDevices",
            Self::EnableDevices => "enableDevices",
            Self::DeleteDevices => "deleteDevices",
        }
    }

    /// Whether Azure's SDKs know it. Some of them cannot parse a list that contains another type.
    pub const fn is_standard(self) -> bool {
        matches!(self, Self::UpdateTwin | Self::DeviceMethod | Self::Export | Self::Import)
    }

    /// The value in a row of `devices.jobs`.
    pub const fn in_row(self) -> &'static str {
        if self.is_standard() { self.as_str() } else { "unknown" }
    }

    /// Parses a type, ignoring letter case. Some pages of Azure's documentation call `scheduleUpdateTwin`
    /// `scheduleTwinUpdate`.
    pub fn parse(text: &str) -> Option<Self> {
        if text.eq_ignore_ascii_case("scheduleTwinUpdate") {
            return Some(Self::UpdateTwin);
        }
        [
            Self::UpdateTwin,
            Self::DeviceMethod,
            Self::Export,
            Self::Import,
            Self::DisableDevices,
            Self::EnableDevices,
            Self::DeleteDevices,
        ]
        .into_iter()
        .find(|word| text.eq_ignore_ascii_case(word.as_str()))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum JobStatus {
    /// `enqueued`: an import or export waits for another one.
    Enqueued,
    /// `scheduled`: the start time is in the future.
    Scheduled,
    /// `queued`: the start time has passed, but too many other jobs are running.
    Queued,
    /// `running`
    Running,
    /// `completed`: the job has processed every target, with or without success, or reached its maximum execution time.
    Completed,
    /// `failed`: the job itself failed. Failures of single targets do not count.
    Failed,
    /// `cancelled`
    Cancelled,
}

impl JobStatus {
    const ALL: [Self; 7] = [
        Self::Enqueued,
        Self::Scheduled,
        Self::Queued,
        Self::Running,
        Self::Completed,
        Self::Failed,
        Self::Cancelled,
    ];

    /// The value in JSON. Note the spelling `cancelled`.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Enqueued => "enqueued",
            Self::Scheduled => "scheduled",
            Self::Queued => "queued",
            Self::Running => "running",
            Self::Completed => "completed",
            Self::Failed => "failed",
            Self::Cancelled => "cancelled",
        }
    }

    /// Parses a status, ignoring letter case.
    pub fn parse(text: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|word| text.eq_ignore_ascii_case(word.as_str()))
    }

    /// Whether the job has ended.
    pub const fn is_final(self) -> bool {
        match self {
            Self::Enqueued | Self::Scheduled | Self::Queued | Self::Running => false,
            Self::Completed | Self::Failed | Self::Cancelled => true,
        }
    }
}

/// The status of a job on one device or module.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum DeviceJobStatus {
    /// `pending`: not started.
    Pending,
    /// `scheduled`: not started. This hub does not use it.
    Scheduled,
    /// `running`
    Running,
    /// `completed`
    Completed,
    /// `failed`
    Failed,
    /// `canceled`
    Canceled,
}

impl DeviceJobStatus {
    /// The value in JSON. Note the spelling `canceled`.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Pending => "pending",
            Self::Scheduled => "scheduled",
            Self::Running => "running",
            Self::Completed => "completed",
            Self::Failed => "failed",
            Self::Canceled => "canceled",
        }
    }

    /// Whether the job has ended on this device or module.
    pub const fn is_final(self) -> bool {
        match self {
            Self::Pending | Self::Scheduled | Self::Running => false,
            Self::Completed | Self::Failed | Self::Canceled => true,
        }
    }
}
