//! Compares the replicas of all partitions, one after another, and verifies the files in parts. Each request is short
//! enough for the time limits of load balancers, and a change of the leader costs only one repetition.

use std::collections::BTreeMap;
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

/// Returns the partitions whose replicas differ and the nodes with damaged files, with the reasons.
pub(super) async fn run(args: &ReportArgs) -> Result<Vec<String>, CommandError> {
    let rest = args.source.connection.rest()?;
    let partitions = compare_partitions(&rest).await?;
    let files = verify_files(&rest).await?;
    let differ = partitions.iter().filter(|partition| partition["equal"] != true);
    let mut problems: Vec<String> =
        differ.map(|it| format!("partition {}: {}", it["id"], it["reason"])).collect();
    for node in &files {
        if !node["reason"].is_null() {
            problems.push(format!(
                "the files of node {} were not verified: {}",
                node["id"], node["reason"]
            ));
        } else if node["failed"] != 0 {
            problems.push(format!(
                "node {} has no intact copy of {} files; see its log",
                node["id"], node["failed"]
            ));
        }
    }
    if args.json {
        print_json(&json!({ "partitions": partitions, "files": files }))?;
    } else if problems.is_empty() {
        eprintln!("all replicas of {} partitions are equal", partitions.len());
        let [checked, repaired] = ["checked", "repaired"]
            .map(|count| files.iter().filter_map(|it| it[count].as_u64()).sum::<u64>());
        if checked > 0 {
            eprintln!("all {checked} copies of files are intact; {repaired} had to be replaced");
        }
    }
    Ok(problems)
}

/// Returns the result of each partition.
async fn compare_partitions(rest: &RestClient) -> Result<Vec<Value>, ClientError> {
    let status = rest.cluster().await?;
    let bar = create_bar("comparing {bar:40} {pos}/{len} partitions, {elapsed}");
    bar.set_length(list(&status["partitions"]).count() as u64);
    let mut results = Vec::new();
    for partition in list(&status["partitions"]) {
        results.push(retry(|| rest.verify_partition(&partition["id"])).await?);
        bar.inc(1);
    }
    bar.finish_and_clear();
    Ok(results)
}

/// Returns the sums of each node.
async fn verify_files(rest: &RestClient) -> Result<Vec<Value>, ClientError> {
    let bar = create_bar("reading files {bar:40} {percent} %, {elapsed}");
    let mut nodes = BTreeMap::new();
    for part in 0.. {
        let result = retry(|| rest.verify_files(part)).await?;
        for node in list(&result["nodes"]) {
            let sums =
                nodes.entry(node["id"].as_u64()).or_insert_with(|| json!({ "id": node["id"] }));
            for count in ["checked", "repaired", "failed"] {
                sums[count] =
                    json!(sums[count].as_u64().unwrap_or(0) + node[count].as_u64().unwrap_or(0));
            }
            if let Some(reason) = node.get("reason") {
                sums["reason"] = reason.clone();
            }
        }
        let parts = result["parts"].as_u64().unwrap_or(0);
        bar.set_length(parts);
        bar.inc(1);
        if part + 1 >= parts {
            break;
        }
    }
    bar.finish_and_clear();
    Ok(nodes.into_values().collect())
}

/// The bar is visible only if standard error is a terminal.
fn create_bar(template: &str) -> ProgressBar {
    ProgressBar::new(1).with_style(
        ProgressStyle::with_template(template).unwrap_or_else(|_| ProgressStyle::default_bar()),
    )
}

async fn retry<F: Future<Output = Result<Value, ClientError>>>(
    request: impl Fn() -> F,
) -> Result<Value, ClientError> {
    let end = Instant::now() + RETRY_TIME;
    loop {
        match request().await {
            Err(ClientError::Refused { status, .. }) if status >= 500 && Instant::now() < end => {}
            Err(error @ ClientError::Refused { .. }) => return Err(error),
            Err(_) if Instant::now() < end => {}
            result => return result,
        }
        tokio::time::sleep(RETRY_EVERY).await;
    }
}
