//! Runs an import or export job, and shows its progress.

use std::time::Duration;

use ironhub_client::RestClient;
use ironhub_domain::job::{JobStatus, TransferView};
use serde_json::Value;

use crate::job::describe_end;
use crate::{CommandError, progress_bar};

/// Polling interval.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Creates a job and waits until it has ended, in any state. Ctrl-C cancels the job.
pub(super) async fn run_job(
    rest: &RestClient,
    request: &Value,
    doing: &'static str,
) -> Result<TransferView, CommandError> {
    let mut job = rest.create_transfer(request).await?;
    let id = job.job_id.clone();
    let bar = progress_bar::percentage(100, doing);
    let ended = loop {
        bar.set_position(job.progress.into());
        if job.status.is_final() {
            break Ok(());
        }
        tokio::select! {
            () = tokio::time::sleep(POLL_INTERVAL) => {}
            _ = tokio::signal::ctrl_c() => {
                rest.cancel_transfer(&id).await?;
                break Err(CommandError::Refused("interrupted, job cancelled".into()));
            }
        }
        job = ironhub_client::retry(async || rest.transfer(&id).await).await?;
    };
    bar.finish_and_clear();
    ended.map(|()| job)
}

/// Fails unless the job has completed.
pub(super) fn check_end(job: &TransferView) -> Result<(), CommandError> {
    match job.status {
        JobStatus::Completed => Ok(()),
        status => {
            Err(describe_end(&format!("job {}", job.job_id), status, job.failure_reason.clone()))
        }
    }
}
