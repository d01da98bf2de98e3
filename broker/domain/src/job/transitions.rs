//! The state machine of a job.

use crate::error::{HubError, truncate};
use crate::job::record::{Job, JobStatistics};
use crate::job::status::JobStatus;
use crate::limits::JOB_REASON_CHARS_MAX;
use crate::time::UnixMs;

/// An event that changes the state of a job.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum JobEvent {
    /// The start time has been reached.
    Due,
    /// A queued job can start.
    Begin,
    /// The number of targets is known, and their rows are stored.
    Targets {
        devices: u64,
    },
    /// The status of some targets changed since the last event of this type.
    Devices {
        /// Targets on which the job started, whether they have ended or not.
        started: u64,
        /// Targets on which the job succeeded.
        succeeded: u64,
        /// Targets on which the job failed, whether it had started there or not.
        failed: u64,
    },
    /// The rows of the targets were counted again, for example after a restart.
    Recount(JobStatistics),
    /// The maximum execution time has been reached.
    Deadline,
    /// The job failed for a reason that is not related to a single target.
    Fail {
        reason: String,
    },
    Cancel,
}

impl Job {
    /// The state of the job after an event. Events that are early, late or repeated have no effect, because events are
    /// repeated after a restart. Only [`JobEvent::Cancel`] fails if the job has ended, with [`HubError::JobFinished`],
    /// because a client waits for the result.
    pub fn after(mut self, event: JobEvent, now: UnixMs) -> Result<Self, HubError> {
        let status = self.status;
        let is_running = status == JobStatus::Running;
        match event {
            JobEvent::Due if status == JobStatus::Scheduled && self.start <= now => {
                self.status = JobStatus::Queued;
            }
            JobEvent::Begin if self.is_due(now) => {
                self.status = JobStatus::Running;
                self.started = Some(now);
            }
            JobEvent::Targets { devices } if is_running && !self.counted => {
                self.counted = true;
                self.statistics = JobStatistics::of_targets(devices);
                self.complete_if_done(now);
            }
            // After a job is canceled, running method calls continue to their end.
            JobEvent::Devices { started, succeeded, failed }
                if self.counted && (is_running || status == JobStatus::Cancelled) =>
            {
                self.count(started, succeeded, failed);
                self.complete_if_done(now);
            }
            JobEvent::Recount(statistics)
                if self.counted && (is_running || status == JobStatus::Cancelled) =>
            {
                self.statistics = statistics;
                self.complete_if_done(now);
            }
            JobEvent::Deadline if self.deadline().is_some_and(|deadline| deadline <= now) => {
                self.time_out(now);
            }
            JobEvent::Fail { reason } if !status.is_final() => {
                self.failure_reason = Some(truncate(&reason, JOB_REASON_CHARS_MAX));
                self.end_as(JobStatus::Failed, now);
            }
            JobEvent::Cancel if status.is_final() => {
                return Err(HubError::JobFinished(self.id.as_str().to_owned()));
            }
            JobEvent::Cancel => {
                self.statistics.pending = 0;
                self.end_as(JobStatus::Cancelled, now);
            }
            JobEvent::Due
            | JobEvent::Begin
            | JobEvent::Targets { .. }
            | JobEvent::Devices { .. }
            | JobEvent::Recount(_)
            | JobEvent::Deadline
            | JobEvent::Fail { .. } => {}
        }
        Ok(self)
    }

    /// Whether the job can start now.
    pub fn is_due(&self, now: UnixMs) -> bool {
        match self.status {
            // Its start time has come, also if the clock was set back since.
            JobStatus::Enqueued | JobStatus::Queued => true,
            JobStatus::Scheduled => self.start <= now,
            JobStatus::Running
            | JobStatus::Completed
            | JobStatus::Failed
            | JobStatus::Cancelled => false,
        }
    }

    /// The next time at which the job needs attention: its start time or deadline.
    pub fn next_due(&self) -> Option<UnixMs> {
        if self.status == JobStatus::Scheduled { Some(self.start) } else { self.deadline() }
    }

    /// Counts ended targets as running ones as long as there are any, then as pending ones.
    fn count(&mut self, started: u64, succeeded: u64, failed: u64) {
        let counts = &mut self.statistics;
        let started = started.min(counts.pending);
        counts.pending -= started;
        counts.running += started;
        for (ended, total) in [(succeeded, &mut counts.succeeded), (failed, &mut counts.failed)] {
            let from_running = ended.min(counts.running);
            let from_pending = (ended - from_running).min(counts.pending);
            counts.running -= from_running;
            counts.pending -= from_pending;
            *total += from_running + from_pending;
        }
    }

    fn complete_if_done(&mut self, now: UnixMs) {
        let open = self.statistics.pending + self.statistics.running;
        if open == 0 && self.status == JobStatus::Running {
            self.end_as(JobStatus::Completed, now);
        }
    }

    /// The remaining targets fail, and the job completes. A job whose targets are not known yet fails.
    fn time_out(&mut self, now: UnixMs) {
        if !self.counted {
            self.failure_reason =
                Some("maximum execution time reached before the targets were determined".into());
            return self.end_as(JobStatus::Failed, now);
        }
        let counts = &mut self.statistics;
        let open = counts.pending + counts.running;
        counts.failed += open;
        (counts.pending, counts.running) = (0, 0);
        self.status_message =
            Some(format!("maximum execution time reached with {open} unfinished targets"));
        self.end_as(JobStatus::Completed, now);
    }

    fn end_as(&mut self, status: JobStatus, now: UnixMs) {
        self.status = status;
        self.end = Some(now);
    }
}
