//! Waits for a job and shows a progress bar.

use std::time::Duration;

use indicatif::{ProgressBar, ProgressStyle};
use ironhub_client::{ClientError, RestClient, retry};
use serde_json::Value;

use super::count;

/// Polling interval.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Returns the job when it has ended. The progress bar is visible only if standard error is a terminal.
pub(super) async fn until_ended(rest: &RestClient, id: &str) -> Result<Value, ClientError> {
    let bar = bar();
    loop {
        let job = retry(async || rest.job(id).await).await?;
        let status = job["status"].as_str().unwrap_or_default().to_owned();
        if ["completed", "failed", "cancelled"].contains(&status.as_str()) {
            bar.finish_and_clear();
            return Ok(job);
        }
        bar.set_length(count(&job, "deviceCount"));
        bar.set_position(count(&job, "succeededCount") + count(&job, "failedCount"));
        bar.set_message(status);
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn bar() -> ProgressBar {
    let bar = ProgressBar::new(0);
    match ProgressStyle::with_template("{msg} {bar:40} {pos}/{len} devices, {elapsed}") {
        Ok(style) => bar.with_style(style),
        Err(_) => bar,
    }
}
