//! Executes import and export jobs of the registry (service-protocols.md 2.10), one at a time, on the node that leads
//! the system partition.
//!
//! Each job is a document of the hub (`leader/jobs/transfers.rs`), so it continues after a restart. An export starts again
//! from the beginning, because its blob becomes visible only when it is complete. An import continues after the lines
//! that its document lists as done. See also `import.rs`, `merge.rs`, `error_log.rs` and `export.rs`.

mod configurations;
mod error_log;
mod export;
mod group_reader;
mod import;
mod merge;
mod parents;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use ironhub_api::requests::jobs::{GetTransfer, ListTransfers};
use ironhub_api::requests::tasks::AdvanceTransfer;
use ironhub_domain::HubError;
use ironhub_domain::document::DocumentKind;
use ironhub_domain::job::transfer::{TransferDirection, TransferEvent, TransferJob};
use tokio::sync::watch;

use crate::blob::{BlobError, BlobName, NameError, SasContainer, Storage};
use crate::clock;
use crate::router::Router;
use error_log::ErrorLog;

/// Maximum time until the node notices a job that another node has left, or this node before its restart.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// Delay before an operation that the hub refused temporarily is retried.
const RETRY_AFTER: Duration = Duration::from_millis(200);

/// Attempts of a job while partitions are unavailable, in a hub whose leaders move.
const ATTEMPTS_MAX: u32 = 6;

/// The reason why a job stops.
#[derive(Debug, thiserror::Error)]
enum Stop {
    /// This node is shutting down or is no longer the leader, or devices have moved. The job continues later, possibly on another node.
    #[error("interrupted")]
    Interrupted,
    /// A partition has no leader now. The job fails if that happens again and again.
    #[error("{0}")]
    Unavailable(String),
    /// The job has failed.
    #[error("{0}")]
    Failed(String),
}

impl From<HubError> for Stop {
    fn from(error: HubError) -> Self {
        match error {
            HubError::ShuttingDown => Self::Interrupted,
            HubError::Busy | HubError::NoLeader { .. } | HubError::OutcomeUnknown => {
                Self::Unavailable(error.to_string())
            }
            error => Self::Failed(error.to_string()),
        }
    }
}

/// Everything that a job needs.
struct Work {
    router: Router,
    storage: Arc<Storage>,
    /// The directory for the errors of running imports.
    dir: PathBuf,
}

/// Executes import and export jobs until dropped. `dir` contains the files of running imports.
pub async fn run(router: Router, storage: Arc<Storage>, dir: PathBuf) {
    let mut changed = router.watch_documents(DocumentKind::Transfer);
    let work = Work { router, storage, dir };
    let mut attempts = 0;
    loop {
        changed.borrow_and_update();
        if work.router.leads_system() {
            work.next(&mut changed, &mut attempts).await;
        }
        // The result does not matter: the sender lives as long as the router.
        let _ = tokio::time::timeout(CHECK_INTERVAL, changed.changed()).await;
    }
}

impl Work {
    async fn next(&self, changed: &mut watch::Receiver<u64>, attempts: &mut u32) {
        let job = match self.router.call(ListTransfers {}).await {
            Ok(jobs) => jobs.into_iter().find(|job| !job.status.is_final()),
            Err(error) => return tracing::error!(%error, "failed to read import and export jobs"),
        };
        let Some(job) = job else { return };
        let id = job.id.as_str().to_owned();
        let outcome = tokio::select! {
            outcome = self.carry_out(&job) => outcome,
            () = self.wait_for_end(&id, changed) => {
                tracing::info!(job = %id, "import or export job cancelled");
                Err(Stop::Failed("the job was cancelled".into()))
            }
        };
        *attempts += 1;
        let may_retry = *attempts < ATTEMPTS_MAX && self.router.may_move();
        let continues = |outcome: &Result<(), Stop>| match outcome {
            Err(Stop::Interrupted) => true,
            Err(Stop::Unavailable(_)) => may_retry,
            Ok(()) | Err(Stop::Failed(_)) => false,
        };
        if continues(&outcome) {
            return;
        }
        let published = self.publish_errors(&job).await;
        if continues(&published) {
            return;
        }
        *attempts = 0;
        let event = match outcome.and(published) {
            Ok(()) => TransferEvent::Complete,
            Err(stop) => {
                tracing::warn!(job = %id, reason = %stop, "import or export job failed");
                TransferEvent::Fail { reason: stop.to_string() }
            }
        };
        // This has no effect on a cancelled job.
        if let Err(error) = self.advance(&id, event).await {
            // The next round executes the job again, starting from its stored progress.
            tracing::warn!(job = %id, %error, "failed to store the result of an import or export job");
            return;
        }
        if let TransferDirection::Import { .. } = job.request.direction {
            ErrorLog::remove(&self.dir, &id).await;
        }
    }

    async fn carry_out(&self, job: &TransferJob) -> Result<(), Stop> {
        self.advance(job.id.as_str(), TransferEvent::Begin).await?;
        match &job.request.direction {
            TransferDirection::Export { output, blob, without_keys } => {
                let container = self.open("outputBlobContainerUri", output.uri())?;
                export::run(self, job, (&container, blob), *without_keys).await
            }
            TransferDirection::Import { input, blob, output } => {
                let input = self.open("inputBlobContainerUri", input.uri())?;
                let output = self.open("outputBlobContainerUri", output.uri())?;
                import::run(self, job, (&input, blob), &output).await
            }
        }
    }

    /// Writes the errors of a completed or failed import to its output container.
    async fn publish_errors(&self, job: &TransferJob) -> Result<(), Stop> {
        let TransferDirection::Import { output, .. } = &job.request.direction else {
            return Ok(());
        };
        let failed = self.router.call(GetTransfer { id: job.id.as_str().to_owned() }).await?.failed;
        let container = self.open("outputBlobContainerUri", output.uri())?;
        match ErrorLog::open(&self.dir, job.id.as_str(), failed).await? {
            Some(log) => log.publish(&container).await,
            None => Err(Stop::Failed(format!(
                "{failed} lines failed, but their errors were on a node that is no longer available"
            ))),
        }
    }

    /// Returns when the job was cancelled or deleted.
    async fn wait_for_end(&self, id: &str, changed: &mut watch::Receiver<u64>) {
        loop {
            let _ = tokio::time::timeout(CHECK_INTERVAL, changed.changed()).await;
            match self.router.call(GetTransfer { id: id.to_owned() }).await {
                Ok(job) if job.status.is_final() => return,
                Err(HubError::JobNotFound(_)) => return,
                Ok(_) | Err(_) => {}
            }
        }
    }

    /// Like [`AdvanceTransfer`], but retries while the hub is busy.
    async fn advance(&self, id: &str, event: TransferEvent) -> Result<TransferJob, Stop> {
        loop {
            let advance = AdvanceTransfer { id: id.to_owned(), event: event.clone() };
            match self.router.call(advance).await {
                Ok(job) => return Ok(job),
                Err(error) if is_temporary(&error) || error == HubError::OutcomeUnknown => {
                    self.wait().await?;
                }
                Err(error) => return Err(error.into()),
            }
        }
    }

    async fn wait(&self) -> Result<(), Stop> {
        if !self.router.leads_system() {
            return Err(Stop::Interrupted);
        }
        tokio::time::sleep(RETRY_AFTER).await;
        Ok(())
    }

    fn open(&self, member: &str, uri: &str) -> Result<SasContainer, Stop> {
        let opened = self.storage.container(uri, clock::now());
        opened.map_err(|error| Stop::Failed(format!("{member}: {error}")))
    }
}

/// Whether a retry may succeed.
fn is_temporary(error: &HubError) -> bool {
    matches!(error, HubError::Busy | HubError::NoLeader { .. } | HubError::StorageFull)
}

fn blob_name(name: &str) -> Result<BlobName, Stop> {
    BlobName::new(name.to_owned())
        .map_err(|error: NameError| Stop::Failed(format!("the blob {name:?}: {error}")))
}

fn of_blob(name: &str) -> impl Fn(BlobError) -> Stop + '_ {
    move |error| {
        let may_return = matches!(error, BlobError::Busy | BlobError::Unavailable(_));
        let stop = if may_return { Stop::Unavailable } else { Stop::Failed };
        stop(format!("the blob {name:?}: {error}"))
    }
}
