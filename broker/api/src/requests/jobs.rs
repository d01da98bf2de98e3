//! Requests about jobs on many devices, and about imports and exports (service-protocols.md 2.9, 2.10).

use ironhub_domain::job::transfer::{TransferJob, TransferRequest};
use ironhub_domain::job::{Job, JobId, JobRequest, JobStatus, JobType};

use crate::Place;

request! {
    /// Creates a job. It starts at its start time, as soon as there is capacity.
    60 CreateJob { 1 request: JobRequest } -> Job, Change at |_| Place::Hub;

    /// Reads a job with its current progress.
    61 GetJob { 1 id: JobId } -> Job, Read at |_| Place::Hub;

    /// Returns the jobs with this type and status in the order of their ids, including completed ones.
    62 ListJobs { 1 job_type: Option<JobType>, 2 status: Option<JobStatus> } -> Vec<Job>,
    Read at |_| Place::Hub;

    /// Cancels a job. It will not process any further targets.
    63 CancelJob { 1 id: JobId } -> Job, Change at |_| Place::Hub;

    /// Creates an import or export job, which then starts by itself.
    64 CreateTransfer { 1 request: TransferRequest } -> TransferJob, Change at |_| Place::Hub;

    /// Returns all import and export jobs, the newest first.
    65 ListTransfers {} -> Vec<TransferJob>, Read at |_| Place::Hub;

    /// Reads an import or export job.
    66 GetTransfer { 1 id: String } -> TransferJob, Read at |_| Place::Hub;

    /// Cancels an import or export job.
    67 CancelTransfer { 1 id: String } -> TransferJob, Change at |_| Place::Hub;
}
