//! Import and export jobs, which are documents of the system partition (service-protocols.md 2.10).

use ironhub_domain::HubError;
use ironhub_domain::document::DocumentKind;
use ironhub_domain::ids::DeviceId;
use ironhub_domain::job::JobId;
use ironhub_domain::job::transfer::{TransferEvent, TransferJob, TransferRequest, admit};
use ironhub_domain::registry::{ExistingIdentity, IfMatch, PutMode, RegistryOperation};
use uuid::Uuid;

use super::Jobs;
use crate::clock;
use crate::leader::system::documents::read;

const KIND: DocumentKind = DocumentKind::Transfer;

impl Jobs<'_> {
    /// Creates an import or export job, which then starts by itself. Returns [`HubError::TooManyJobs`] while another
    /// one is running.
    pub(crate) async fn create_transfer(
        self,
        request: TransferRequest,
    ) -> Result<TransferJob, HubError> {
        let _one_at_a_time = self.leader.system()?.transfers.lock().await;
        let now = clock::now();
        for old in admit(&self.transfers()?, now)? {
            self.leader.system_records().delete_document(KIND, old.as_str(), IfMatch::Any).await?;
        }
        let id = Uuid::from_bytes(rand::random()).to_string();
        let job = TransferJob::new(JobId::new(&id)?, request, now);
        self.leader.system_records().put_body(&job, PutMode::Create).await?;
        Ok(job)
    }

    /// All stored import and export jobs, the newest first.
    pub(crate) fn transfers(self) -> Result<Vec<TransferJob>, HubError> {
        let documents = self.leader.system_records().documents(KIND)?;
        let mut jobs = documents.iter().map(read).collect::<Result<Vec<TransferJob>, _>>()?;
        jobs.sort_by_key(|job| std::cmp::Reverse(job.created));
        Ok(jobs)
    }

    /// Returns one of the jobs, or `JobNotFound`.
    pub(crate) fn transfer(self, id: &str) -> Result<TransferJob, HubError> {
        read(&self.leader.system_records().document(KIND, id)?)
    }

    /// Applies an event to a job and returns when the change is durable. See [`TransferJob::after`].
    pub(crate) async fn advance_transfer(
        self,
        id: &str,
        event: TransferEvent,
    ) -> Result<TransferJob, HubError> {
        loop {
            let document = self.leader.system_records().document(KIND, id)?;
            let before: TransferJob = read(&document)?;
            let after = before.clone().after(event.clone(), clock::now())?;
            if after == before {
                return Ok(after);
            }
            let mode = PutMode::Update(IfMatch::Tags(vec![document.etag]));
            match self.leader.system_records().put_body(&after, mode).await {
                Ok(()) => return Ok(after),
                // The job was changed concurrently, most likely by a cancellation.
                Err(HubError::PreconditionFailed { .. }) => {}
                Err(error) => return Err(error),
            }
        }
    }

    /// Whether the registry already contains the result of the operation.
    pub(crate) fn is_already_applied(
        self,
        operation: &RegistryOperation,
    ) -> Result<bool, HubError> {
        let identity = operation.identity();
        let context = self.leader.state.context(&identity.device);
        let device = context.load_identity(&identity.device)?;
        let module = match &identity.module {
            Some(id) => context.load_module(&identity.device, id)?,
            None => None,
        };
        let created = match (&identity.module, &module) {
            (None, _) => device.as_ref().map(|device| device.created),
            (Some(_), module) => module.as_ref().map(|module| module.created),
        };
        let twin = created.map(|created| context.load_twin(&identity, created)).transpose()?;
        let found = ExistingIdentity { device, module, twin };
        let limits = &self.leader.facts().settings.load().twin_limits();
        Ok(operation.is_already_applied(&found, limits, clock::now()))
    }

    /// Removes the actor of a device from memory, if it is not in use. Otherwise an import would leave the actors of all
    /// its devices in memory.
    pub(crate) async fn release_device(self, device: &DeviceId) {
        self.leader.state.directory(device).release(device).await;
    }
}
