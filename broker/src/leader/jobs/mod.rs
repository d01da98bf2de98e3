//! Jobs on many devices. The job is a document in the system partition, and the results for its targets are records in
//! their partitions.

mod registry;
pub(super) mod transfers;

use std::collections::BTreeMap;

use ironhub_api::requests::reads::CountJobRows;
use ironhub_api::requests::steps::{ChangeJobRows, StoreJobEvent};
use ironhub_api::requests::tasks::ReleaseDevice;
use ironhub_domain::document::DocumentKind;
use ironhub_domain::event::MessageSource;
use ironhub_domain::ids::{DeviceId, IdentityId, PartitionId};
use ironhub_domain::job::{
    Job, JobAction, JobEvent, JobId, JobRequest, JobStatistics, JobStatus, JobType, TwinJob, admit,
};
use ironhub_domain::method::{MethodAnswer, MethodCall};
use ironhub_domain::partition::{Command, DeviceJobUpdate, JobCommand, JobRowsAction, Outcome};
use ironhub_domain::query::{Source, Target};
use ironhub_domain::registry::{IfMatch, PutMode};
use ironhub_domain::version::ClusterVersion;
use ironhub_domain::{HubError, json};

use super::system::documents::read;
use super::{Leader, run_blocking};
use crate::clock;
use crate::leader::context::unexpected_outcome;
use crate::partition::reader::hub_error;
use crate::partition::records;

/// Maximum attempts to change the document of a job if it is changed concurrently. Only the job runner and
/// cancellations change it.
const CHANGES_MAX: usize = 8;
/// Jobs whose results one request counts.
const COUNTS_AT_ONCE: usize = 256;

/// Keeps the records of jobs, imports and exports. `tasks/` runs them.
#[derive(Clone, Copy)]
pub(crate) struct Jobs<'a> {
    leader: &'a Leader,
}

impl Leader {
    pub(crate) fn jobs(&self) -> Jobs<'_> {
        Jobs { leader: self }
    }
}

impl Jobs<'_> {
    /// Creates a job. It starts at its start time, as soon as there is capacity. Errors: `JobAlreadyExists`,
    /// `TooManyJobs`, `InvalidArgument` for an invalid condition.
    pub(crate) async fn create_job(self, request: JobRequest) -> Result<Job, HubError> {
        let target = Target::of_job(&request.query_condition)?;
        match (target, &request.action) {
            (Target::Where(Source::Jobs, _), _) => {
                self.leader
                    .cluster_version()
                    .require(ClusterVersion::V0_2, "a job for the results of another one")?;
            }
            (
                Target::All(Source::Modules) | Target::Where(Source::Modules, _),
                JobAction::ChangeDevice(_),
            ) => {
                return Err(HubError::InvalidArgument(
                    "the targets of this job must be devices".into(),
                ));
            }
            _ => {}
        }
        let now = clock::now();
        for expired in admit(&self.stored_jobs()?, &request.id, now)? {
            self.delete_job(&expired).await?;
        }
        let job = Job { unsent_event: self.new_job_event(), ..Job::new(request, now) };
        self.leader.system_records().put_body(&job, PutMode::Create).await?;
        self.try_store_event(&job).await;
        Ok(job)
    }

    /// Returns a job with its current progress, or `JobNotFound`.
    pub(crate) async fn job(self, id: &JobId) -> Result<Job, HubError> {
        self.add_progress(self.stored_job(id)?).await
    }

    /// All jobs for which `wanted` returns `true`, in the order of their ids and with their progress. Includes
    /// completed jobs.
    pub(crate) async fn jobs(self, wanted: impl Fn(&Job) -> bool) -> Result<Vec<Job>, HubError> {
        let mut jobs = self.stored_jobs()?;
        jobs.retain(wanted);
        let counted = Vec::from_iter(jobs.iter_mut().filter(|job| job.counted));
        let ids = Vec::from_iter(counted.iter().map(|job| job.id.clone()));
        let sums = self.sum_rows(&ids).await?;
        counted.into_iter().zip(sums).for_each(|(job, counts)| set_progress(job, counts));
        Ok(jobs)
    }

    /// Cancels a job. It will not process any further targets. Errors: `JobNotFound`, `JobFinished`.
    pub(crate) async fn cancel_job(self, id: &JobId) -> Result<Job, HubError> {
        let job = self.change_job(id, JobEvent::Cancel).await?;
        self.add_progress(job).await
    }

    async fn add_progress(self, mut job: Job) -> Result<Job, HubError> {
        if job.counted {
            let counts = self.job_statistics(&job.id).await?;
            set_progress(&mut job, counts);
        }
        Ok(job)
    }

    /// Returns a job without its progress, or `JobNotFound`.
    pub(crate) fn stored_job(self, id: &JobId) -> Result<Job, HubError> {
        read(&self.leader.system_records().document(DocumentKind::Job, id.as_str())?)
    }

    /// All jobs as they are stored, without their progress.
    pub(crate) fn stored_jobs(self) -> Result<Vec<Job>, HubError> {
        self.leader.system_records().documents(DocumentKind::Job)?.iter().map(read).collect()
    }

    /// Applies an event to a job and returns the changed job. If the previous change still needs a lifecycle event,
    /// that event is stored first.
    pub(crate) async fn change_job(self, id: &JobId, event: JobEvent) -> Result<Job, HubError> {
        for _ in 0..CHANGES_MAX {
            let document = self.leader.system_records().document(DocumentKind::Job, id.as_str())?;
            let before: Job = read(&document)?;
            let mut after = before.clone().after(event.clone(), clock::now())?;
            if after == before {
                return Ok(after);
            }
            let is_news = after.status != before.status;
            if is_news && before.unsent_event.is_some() {
                self.store_missing_event(id).await?;
                continue;
            }
            if is_news {
                after.unsent_event = self.new_job_event();
            }
            let unchanged = PutMode::Update(IfMatch::Tags(vec![document.etag]));
            match self.leader.system_records().put_body(&after, unchanged).await {
                Ok(()) => {
                    self.try_store_event(&after).await;
                    return Ok(after);
                }
                Err(HubError::PreconditionFailed { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        Err(HubError::Busy)
    }

    /// Deletes a job. Its results are deleted first, so that no results remain without a job.
    pub(crate) async fn delete_job(self, id: &JobId) -> Result<(), HubError> {
        self.update_job_rows(id, JobRowsAction::Delete).await?;
        match self
            .leader
            .system_records()
            .delete_document(DocumentKind::Job, id.as_str(), IfMatch::Any)
            .await
        {
            Ok(()) | Err(HubError::JobNotFound(_)) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// The sum of the results of a job in all partitions.
    pub(crate) async fn job_statistics(self, id: &JobId) -> Result<JobStatistics, HubError> {
        Ok(self.sum_rows(std::slice::from_ref(id)).await?.pop().unwrap_or_default())
    }

    async fn sum_rows(self, jobs: &[JobId]) -> Result<Vec<JobStatistics>, HubError> {
        let mut sums = vec![JobStatistics::default(); jobs.len()];
        for (jobs, sums) in jobs.chunks(COUNTS_AT_ONCE).zip(sums.chunks_mut(COUNTS_AT_ONCE)) {
            let count = |partition| CountJobRows { partition, jobs: jobs.to_vec() };
            for counts in self.leader.call_partitions(count).await? {
                sums.iter_mut().zip(counts).for_each(|(sum, counts)| *sum = sum.plus(counts));
            }
        }
        Ok(sums)
    }

    /// Counts the results of each job in a partition that this node leads.
    pub(super) async fn count_rows(
        self,
        partition: PartitionId,
        jobs: Vec<JobId>,
    ) -> Result<Vec<JobStatistics>, HubError> {
        let context = self.leader.state.context_at(partition)?;
        let count = move |job| context.read(|store, id| records::job_counts(store, id, &job));
        self.leader.queries().read(move || jobs.into_iter().map(count).collect()).await?
    }

    /// Adds targets to a job, at most [`JOB_ROWS_AT_ONCE`](ironhub_domain::limits::JOB_ROWS_AT_ONCE) at a time.
    pub(crate) async fn target_job(
        self,
        job: &JobId,
        job_type: JobType,
        identities: Vec<IdentityId>,
    ) -> Result<(), HubError> {
        let mut of_partition: BTreeMap<PartitionId, Vec<IdentityId>> = BTreeMap::new();
        for identity in identities {
            of_partition
                .entry(self.leader.state.partition_of(&identity.device))
                .or_default()
                .push(identity);
        }
        for (partition, identities) in of_partition {
            let job = job.clone();
            let notes_generations = self.leader.cluster_version() >= ClusterVersion::V0_3;
            let command = JobCommand::Target {
                job,
                job_type,
                identities,
                now: clock::now(),
                notes_generations,
            };
            self.leader.call(ChangeJobRows { partition, command }).await?;
        }
        Ok(())
    }

    /// Adds or updates rows of a job in a partition. Returns the last row if more follow.
    pub(super) async fn change_job_rows(
        self,
        partition: PartitionId,
        command: JobCommand,
    ) -> Result<Option<IdentityId>, HubError> {
        // The caller repeats its search for targets if some have moved in between.
        if let JobCommand::Target { identities, .. } = &command
            && identities
                .iter()
                .any(|identity| self.leader.state.partition_of(&identity.device) != partition)
        {
            return Err(HubError::Busy);
        }
        Ok(match self.leader.change_partition(partition, &Command::Job(command)).await? {
            Outcome::JobRows { last, .. } => last,
            _ => None,
        })
    }

    /// Applies an action to all targets of a job, page by page.
    pub(crate) async fn update_job_rows(
        self,
        job: &JobId,
        action: JobRowsAction,
    ) -> Result<(), HubError> {
        // New partitions come last, so this also reaches the rows that move in the meantime.
        for partition in
            PartitionId::devices(u32::MAX).take_while(|id| id.exists(self.leader.partition_count()))
        {
            let mut after = None;
            loop {
                let job = job.clone();
                let command = JobCommand::UpdateRows { job, action, after, now: clock::now() };
                after = self.leader.call(ChangeJobRows { partition, command }).await?;
                if after.is_none() {
                    break;
                }
            }
        }
        Ok(())
    }

    /// Returns up to `max` unfinished targets of a job in one partition, starting after `after`. If there are more,
    /// also returns the position at which to continue.
    pub(crate) async fn unfinished_targets(
        self,
        partition: PartitionId,
        job: JobId,
        after: Option<IdentityId>,
        max: usize,
    ) -> Result<(Vec<IdentityId>, Option<IdentityId>), HubError> {
        use std::ops::ControlFlow::{Break, Continue};
        let state = self.leader.state.clone();
        run_blocking(move || {
            let mut open = Vec::new();
            let mut last = None;
            let store = state.store();
            records::visit_device_jobs(store, partition, &job, after.as_ref(), &mut |row| {
                if !row.status.is_final() {
                    open.push(row.identity);
                }
                if open.len() < max {
                    return Continue(());
                }
                last = open.last().cloned();
                Break(())
            })
            .map_err(hub_error)?;
            Ok((open, last))
        })
        .await?
    }

    /// Updates the result of a job for one identity. Returns whether the record changed.
    pub(crate) async fn update_device_job(
        self,
        job: &JobId,
        identity: &IdentityId,
        update: DeviceJobUpdate,
    ) -> Result<bool, HubError> {
        let job = job.clone();
        let now = clock::now();
        let identity = identity.clone();
        let partition = self.leader.state.partition_of(&identity.device);
        let command = Command::Job(JobCommand::UpdateDeviceJob { job, identity, update, now });
        match self.leader.change_partition(partition, &command).await? {
            Outcome::Affected(changed) => Ok(changed > 0),
            other => Err(unexpected_outcome(&other)),
        }
    }

    /// Updates the twin of a target, unless the job has already done so, and stores the result. Afterwards the actor of
    /// the device is removed from memory if it is not in use.
    pub(crate) async fn update_twin_of_job(
        self,
        job: &JobId,
        identity: &IdentityId,
        twin: &TwinJob,
    ) -> Result<(), HubError> {
        let directory = self.leader.state.directory(&identity.device);
        let handle = directory.handle(&identity.device)?;
        let module = identity.module.clone();
        let job = job.clone();
        let update = twin.update.clone();
        let precondition = twin.precondition();
        let done = handle
            .ask(|actor, reply, ctx| {
                actor.update_twin_of_job(module, job, update, precondition, reply, ctx);
            })
            .await;
        drop(handle);
        directory.release(&identity.device).await;
        done
    }

    /// Calls a method on a target of a job. Afterwards the actor of the device is removed from memory if it is not in
    /// use.
    pub(crate) async fn call_method_of_job(
        self,
        identity: &IdentityId,
        call: MethodCall,
    ) -> Result<MethodAnswer, HubError> {
        let answer = self.leader.invoke_method(identity, call).await;
        // If this fails, the actor leaves memory later.
        let _ = self.leader.call(ReleaseDevice { device: identity.device.clone() }).await;
        answer.map(|answer| MethodAnswer { payload: json::answer(&answer.payload), ..answer })
    }
}

/// Adds the progress from the records of the targets, because the document is written only when the status of the
/// job changes.
fn set_progress(job: &mut Job, mut counts: JobStatistics) {
    match job.status {
        // The remaining targets are about to get the final status of the job.
        JobStatus::Cancelled => counts.pending = 0,
        JobStatus::Completed | JobStatus::Failed => {
            counts.failed += counts.pending + counts.running;
            (counts.pending, counts.running) = (0, 0);
        }
        JobStatus::Enqueued | JobStatus::Scheduled | JobStatus::Queued | JobStatus::Running => {}
    }
    job.statistics = counts;
}

/// Lifecycle events of jobs.
///
/// A job is a document of the system partition, and its events are in the partition that belongs to its id. One command
/// cannot change both. The command that changes the status therefore marks in the document that an event is missing
/// ([`Job::unsent_event`]). When the event is stored, the mark is removed. If the node stops in between, it stores the
/// event after the restart, before any other change of the job. An event can therefore be stored twice with the same
/// correlation id, but it is never lost.
impl Jobs<'_> {
    /// The correlation id for a new event, if a route selects job events.
    fn new_job_event(self) -> Option<String> {
        let routes = self.leader.facts().routes.load();
        routes
            .table()
            .is_routed(MessageSource::JobLifecycle)
            .then(|| format!("{:032x}", rand::random::<u128>()))
    }

    /// Stores the missing event of a job. If this fails, the event is stored before the next change of the job.
    async fn try_store_event(self, job: &Job) {
        if job.unsent_event.is_none() {
            return;
        }
        if let Err(error) = self.store_missing_event(&job.id).await {
            tracing::warn!(job = %job.id, %error, "failed to store a job event; it will be retried");
        }
    }

    /// Stores the missing event of a job, if there is one. Returns `JobNotFound` if the job does not exist.
    pub(crate) async fn store_missing_event(self, id: &JobId) -> Result<(), HubError> {
        let _one_at_a_time = self.leader.system()?.job_events.lock().await;
        for _ in 0..CHANGES_MAX {
            let document = self.leader.system_records().document(DocumentKind::Job, id.as_str())?;
            let job: Job = read(&document)?;
            let Some(correlation_id) = &job.unsent_event else { return Ok(()) };
            // Job ids follow the rules of device ids.
            let key = DeviceId::new(id.as_str())?;
            let correlation_id = correlation_id.clone();
            self.leader.call(StoreJobEvent { key, job: job.clone(), correlation_id }).await?;
            let unchanged = PutMode::Update(IfMatch::Tags(vec![document.etag]));
            match self
                .leader
                .system_records()
                .put_body(&Job { unsent_event: None, ..job }, unchanged)
                .await
            {
                // The change did not affect the status, so the event is still correct.
                Err(HubError::PreconditionFailed { .. }) => {}
                other => return other,
            }
        }
        Err(HubError::Busy)
    }
}
