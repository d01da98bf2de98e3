//! Starts jobs that are due, within the limit of concurrent jobs.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use ironhub_api::requests::tasks::{ChangeJob, DeleteJob, ReadJobs, StoreMissingEvent};
use ironhub_domain::HubError;
use ironhub_domain::document::DocumentKind;
use ironhub_domain::job::{Job, JobEvent, JobId, JobStatus, expired_jobs, jobs_to_start};
use ironhub_domain::limits::JOB_HISTORY_MS;
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::work;
use crate::clock;
use crate::router::Router;

/// Maximum time between two rounds. Expired jobs are deleted then, too.
const IDLE: Duration = Duration::from_secs(60);
/// Delay after a failed round.
const RETRY: Duration = Duration::from_secs(1);

/// Manages the jobs of the hub until dropped.
pub(crate) async fn run(router: Router) {
    let mut changes = router.watch_documents(DocumentKind::Job);
    let mut runner =
        Runner { router, tasks: JoinSet::new(), running: HashMap::new(), settled: HashSet::new() };
    loop {
        let wait = match runner.round().await {
            Ok(wait) => wait,
            Err(HubError::ShuttingDown) => return,
            Err(error) => {
                tracing::warn!(%error, "failed to process jobs; they will be retried");
                RETRY
            }
        };
        tokio::select! {
            changed = changes.changed() => {
                if changed.is_err() {
                    return;
                }
            }
            Some(Ok(id)) = runner.tasks.join_next() => drop(runner.running.remove(&id)),
            () = tokio::time::sleep(wait) => {}
        }
    }
}

struct Runner {
    router: Router,
    /// One for each running job. They end with the runner.
    tasks: JoinSet<JobId>,
    /// Running jobs, with the channel that stops their task.
    running: HashMap<JobId, watch::Sender<bool>>,
    /// Completed jobs without unfinished targets.
    settled: HashSet<JobId>,
}

impl Runner {
    /// Processes everything that is due. Returns the time until the next round.
    async fn round(&mut self) -> Result<Duration, HubError> {
        if self.router.is_stopping() {
            return Err(HubError::ShuttingDown);
        }
        let now = clock::steady_now();
        let mut jobs = self.router.call(ReadJobs {}).await?;
        for id in expired_jobs(&jobs, clock::cautious_now(JOB_HISTORY_MS)) {
            self.router.call(DeleteJob { id: id.clone() }).await?;
            jobs.retain(|job| job.id != id);
        }
        self.settled.retain(|id| jobs.iter().any(|job| job.id == *id));
        for id in jobs_to_start(&jobs, now) {
            let started =
                self.router.call(ChangeJob { id: id.clone(), event: JobEvent::Begin }).await?;
            tracing::info!(job = %id, "job started");
            jobs.retain(|job| job.id != id);
            jobs.push(started);
        }
        for job in &jobs {
            // The event is missing if a node stopped before it was stored.
            if job.unsent_event.is_some() {
                self.router.call(StoreMissingEvent { id: job.id.clone() }).await?;
            }
            self.process(job).await?;
        }
        let starts = jobs.iter().filter(|job| job.status == JobStatus::Scheduled);
        let next = starts.map(|job| job.start.0.saturating_sub(now.0)).min();
        Ok(next.map_or(IDLE, Duration::from_millis).min(IDLE))
    }

    async fn process(&mut self, job: &Job) -> Result<(), HubError> {
        match job.status {
            JobStatus::Enqueued | JobStatus::Queued => {}
            JobStatus::Scheduled if job.is_due(clock::steady_now()) => {
                self.router.call(ChangeJob { id: job.id.clone(), event: JobEvent::Due }).await?;
            }
            JobStatus::Scheduled => {}
            JobStatus::Running if !self.running.contains_key(&job.id) => self.start(job),
            JobStatus::Running => {}
            JobStatus::Completed | JobStatus::Failed | JobStatus::Cancelled => {
                match self.running.get(&job.id) {
                    Some(stop) => drop(stop.send(true)),
                    None if !self.settled.contains(&job.id) => {
                        work::settle(&self.router, job).await?;
                        self.settled.insert(job.id.clone());
                    }
                    None => {}
                }
            }
        }
        Ok(())
    }

    /// Starts the task of a job.
    fn start(&mut self, job: &Job) {
        let (stop, stopped) = watch::channel(false);
        self.running.insert(job.id.clone(), stop);
        let router = self.router.clone();
        let id = job.id.clone();
        self.tasks.spawn_local(async move {
            work::carry_out(&router, &id, stopped).await;
            id
        });
    }
}
