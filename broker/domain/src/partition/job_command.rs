//! Commands for the rows of a job: one row for each target in the partition.

use crate::ids::IdentityId;
use crate::job::{DeviceJobError, JobId, JobType};
use crate::method::MethodAnswer;
use crate::partition::payloads::UpdateTwin;
use crate::time::UnixMs;

#[derive(Clone, Debug, PartialEq)]
pub enum JobCommand {
    /// Adds targets to a job. Existing ones stay unchanged.
    Target {
        job: JobId,
        job_type: JobType,
        /// At most [`JOB_ROWS_AT_ONCE`](crate::limits::JOB_ROWS_AT_ONCE).
        identities: Vec<IdentityId>,
        now: UnixMs,
        /// Whether the rows get the generation ids of their devices. Since version 0.3.
        notes_generations: bool,
    },
    /// Updates a twin for a job, and the row of the job. Has no effect if the row is final.
    UpdateTwin { job: JobId, update: Box<UpdateTwin> },
    /// Updates the row of a job that calls a direct method.
    UpdateDeviceJob { job: JobId, identity: IdentityId, update: DeviceJobUpdate, now: UnixMs },
    /// Updates or deletes [`JOB_ROWS_AT_ONCE`](crate::limits::JOB_ROWS_AT_ONCE) rows of a job.
    UpdateRows {
        job: JobId,
        action: JobRowsAction,
        /// Starts after the row of this device or module; `None` starts at the first row.
        after: Option<IdentityId>,
        now: UnixMs,
    },
}

/// A change of the row of a job that calls a direct method, or changes the registry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DeviceJobUpdate {
    Start,
    /// The call ended with this result.
    Finish(Result<MethodAnswer, DeviceJobError>),
    /// The registry was changed. Since version 0.2.
    Complete,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JobRowsAction {
    /// The job was canceled: cancels rows that have not ended.
    Cancel,
    /// The job reached its maximum execution time: rows that have not ended fail.
    Expire,
    /// The hub restarted: running twin updates are repeated, and running direct method calls fail.
    Resume,
    /// The job was deleted: deletes its rows.
    Delete,
}
