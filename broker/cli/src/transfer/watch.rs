//! Runs an import or export job, and shows its progress.

use std::time::Duration;

use indicatif::{ProgressBar, ProgressStyle};
use ironhub_client::RestClient;
use ironhub_domain::job::{JobStatus, TransferView};
use serde_json::Value;

use crate::CommandError;
use crate::job::describe_end;

/// Polling interval.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Creates a job and waits until it has ended. Ctrl-C cancels the job.
pub(super) async fn run_job(
    rest: &RestClient,
    request: &Value,
    doing: &'static str,
) -> Result<TransferView, CommandError> {
    let mut job = rest.create_transfer(request).await?;
    let id = job.job_id.clone();
    let bar = bar(100, doing);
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
    ended?;
    match job.status {
        JobStatus::Completed => Ok(job),
        status => Err(describe_end(&format!("job {id}"), status, job.failure_reason)),
    }
}

/// Creates a progress bar, which is visible only if standard error is a terminal.
pub(crate) fn bar(length: u64, doing: &'static str) -> ProgressBar {
    let style = ProgressStyle::with_template("{msg} [{bar:30}] {percent} % {elapsed}");
    // The template is constant and valid, so this default is never used.
    let style = style.unwrap_or_else(|_| ProgressStyle::default_bar());
    ProgressBar::new(length).with_style(style.progress_chars("=> ")).with_message(doing)
}
