//! Waits for a job and shows a progress bar.

use std::time::Duration;

use indicatif::ProgressBar;
use ironhub_client::{ClientError, RestClient, retry};
use ironhub_domain::job::JobView;

use crate::progress_bar::style;

/// Polling interval.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Returns the job when it has ended. The progress bar is visible only if standard error is a terminal.
pub(super) async fn until_ended(rest: &RestClient, id: &str) -> Result<JobView, ClientError> {
    let bar =
        ProgressBar::new(0).with_style(style("{msg} {bar:40} {pos}/{len} devices, {elapsed}"));
    loop {
        let job = retry(async || rest.job(id).await).await?;
        if job.status.is_final() {
            bar.finish_and_clear();
            return Ok(job);
        }
        bar.set_length(job.statistics.devices);
        bar.set_position(job.statistics.succeeded + job.statistics.failed);
        bar.set_message(job.status.as_str());
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
