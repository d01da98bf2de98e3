//! Compares the replicas of all partitions, one partition after another. Each request is short enough for the time
//! limits of load balancers, and a change of the leader costs only one repetition.

use std::time::{Duration, Instant};

use indicatif::{ProgressBar, ProgressStyle};
use ironhub_client::{ClientError, RestClient};
use serde_json::{Value, json};

use super::{ReportArgs, list};
use crate::CommandError;
use crate::output::print_json;

/// Time in which the hub must respond again, for example after a change of the leader.
const RETRY_TIME: Duration = Duration::from_secs(60);
const RETRY_EVERY: Duration = Duration::from_secs(1);

/// Returns the partitions whose replicas differ, with the reasons.
pub(super) async fn run(args: &ReportArgs) -> Result<Vec<String>, CommandError> {
    let result = verify(&args.source.connection.rest()?).await?;
    if args.json {
        print_json(&result)?;
    }
    let differ: Vec<String> = list(&result["partitions"])
        .filter(|partition| partition["equal"] != true)
        .map(|partition| format!("partition {}: {}", partition["id"], partition["reason"]))
        .collect();
    if differ.is_empty() && !args.json {
        eprintln!("all replicas of {} partitions are equal", list(&result["partitions"]).count());
    }
    Ok(differ)
}

/// Returns the result of each partition. The progress bar is visible only if standard error is a terminal.
async fn verify(rest: &RestClient) -> Result<Value, ClientError> {
    let status = rest.cluster().await?;
    let bar = ProgressBar::new(list(&status["partitions"]).count() as u64);
    let template = "comparing {bar:40} {pos}/{len} partitions, {elapsed}";
    let bar = match ProgressStyle::with_template(template) {
        Ok(style) => bar.with_style(style),
        Err(_) => bar,
    };
    let mut results = Vec::new();
    for partition in list(&status["partitions"]) {
        results.push(compare(rest, &partition["id"]).await?);
        bar.inc(1);
    }
    bar.finish_and_clear();
    Ok(json!({ "partitions": results }))
}

async fn compare(rest: &RestClient, partition: &Value) -> Result<Value, ClientError> {
    let end = Instant::now() + RETRY_TIME;
    loop {
        match rest.verify_partition(partition).await {
            Err(ClientError::Refused { status, .. }) if status >= 500 && Instant::now() < end => {}
            Err(error @ ClientError::Refused { .. }) => return Err(error),
            Err(_) if Instant::now() < end => {}
            result => return result,
        }
        tokio::time::sleep(RETRY_EVERY).await;
    }
}
