//! `ironhub c2d feedback`.

use std::time::Duration;

use clap::Args;
use ironhub_domain::notice::FeedbackRecord;
use serde_json::json;

use crate::connection::ConnectionArgs;
use crate::output::{escape, println};
use crate::{CommandError, hint};

/// Polling interval.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

pub(super) const EXAMPLES: &str = "\
Show all available feedback; the hub deletes feedback that was shown:
  ironhub c2d feedback

Show feedback as it arrives, until Ctrl-C; the hub collects it for up to 15 s:
  ironhub c2d feedback --follow

Print JSON for a program; stop after the first record:
  ironhub c2d feedback --follow --json --count 1 | jq -r .statusCode

Feedback from a partition without a leader comes when it has one again.";

#[derive(Clone, Debug, Args)]
pub struct FeedbackArgs {
    /// Wait for further feedback until Ctrl-C
    #[arg(long)]
    pub follow: bool,
    /// Stop after this number of records; the rest of the last batch is printed, too
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    pub count: Option<u64>,
    /// Print each record as a JSON object on one line
    #[arg(long)]
    pub json: bool,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

pub(super) async fn run(args: &FeedbackArgs) -> Result<(), CommandError> {
    let rest = args.connection.rest()?;
    let mut seen = 0;
    while args.count.is_none_or(|count| seen < count) {
        match rest.feedback().await? {
            Some(batch) => {
                for record in &batch.records {
                    println(&if args.json { json!(record).to_string() } else { line(record) })?;
                    seen += 1;
                }
                // Complete the batch only after it was printed. Otherwise the hub delivers it again.
                rest.complete_feedback(&batch.lock).await?;
            }
            None if args.follow => tokio::time::sleep(POLL_INTERVAL).await,
            None => break,
        }
    }
    if seen == 0 {
        hint("No feedback. The hub collects it for up to 15 s: ironhub c2d feedback --follow");
    }
    Ok(())
}

/// Formats a record as text: time, device, message and outcome.
fn line(record: &FeedbackRecord) -> String {
    [&record.enqueued_time_utc, &record.device_id, &record.original_message_id, &record.status_code]
        .map(|field| escape(field))
        .join("\t")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_has_time_device_message_and_outcome() {
        let record = json!({
            "originalMessageId": "m1", "enqueuedTimeUtc": "2026-11-22T20:14:24Z",
            "statusCode": "Success", "description": "Success", "deviceId": "d1",
            "deviceGenerationId": "638",
        });
        assert_eq!(
            line(&serde_json::from_value(record).unwrap()),
            "2026-11-22T20:14:24Z\td1\tm1\tSuccess"
        );
    }
}
