//! Lifecycle events of jobs.
//!
//! A job is a document of the system partition, and its events are in the partition that belongs to its id. One command
//! cannot change both. The command that changes the status therefore marks in the document that an event is missing
//! ([`Job::unsent_event`]). When the event is stored, the mark is removed. If the node stops in between, it stores the
//! event after the restart, before any other change of the job. An event can therefore be stored twice with the same
//! correlation id, but it is never lost.

use ironhub_api::requests::steps::StoreJobEvent;
use ironhub_domain::HubError;
use ironhub_domain::document::DocumentKind;
use ironhub_domain::event::MessageSource;
use ironhub_domain::ids::DeviceId;
use ironhub_domain::job::{Job, JobId};
use ironhub_domain::registry::{IfMatch, PutMode};

use super::{CHANGES_MAX, Jobs,  read};

impl Jobs<'_> {
    /// The correlation id for a new event, if a route selects job events.
    pub(super) fn new_job_event(self) -> Option<String> {
        let routes = self.leader.facts().routes.load();
        routes
            .table()
            .is_routed(MessageSource::JobLifecycle)
            .then(|| format!("{:032x}", rand::random::<u128>()))
    }

    /// Stores the missing event of a job. If this fails, the event is stored before the next change of the job.
    pub(super) async fn try_store_event(self, job: &Job) {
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
