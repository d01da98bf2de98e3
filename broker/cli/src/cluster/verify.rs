//! Compares the replicas of all partitions, one after another, and verifies the files in parts. Each request is short
//! enough for the time limits of load balancers, and a change of the leader costs only one repetition.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use indicatif::ProgressBar;
use ironhub_api::replies::cluster::{ClusterStatus, ReplicaComparison, VerifiedFiles};
use ironhub_client::{ClientError, RestClient};
use serde_json::json;

use super::ReportArgs;
use crate::CommandError;
use crate::output::{escape, print_json};
use crate::progress_bar::style;

/// Time in which the hub must respond again, for example after a change of the leader.
const RETRY_TIME: Duration = Duration::from_secs(60);
const RETRY_EVERY: Duration = Duration::from_secs(1);

/// Returns the partitions whose replicas differ and the nodes with damaged files, with the reasons.
pub(super) async fn run(args: &ReportArgs) -> Result<Vec<String>, CommandError> {
    let rest = args.source.connection.rest()?;
    let status = rest.cluster().await?;
    let partitions = compare_partitions(&rest, &status).await?;
    let files = verify_files(&rest).await?;
    let differ = partitions.iter().filter(|partition| !partition.equal);
    let mut problems: Vec<String> = differ
        .map(|partition| format!("partition {}: {}", partition.name, escape(&partition.reason)))
        .collect();
    if status.is_growing() || partitions.is_empty() {
        problems.push(
            "not all replicas exist yet; wait until `ironhub cluster status` exits with 0".into(),
        );
    }
    for VerifiedFiles { id, failed, reason, .. } in &files {
        if let Some(reason) = reason {
            problems.push(format!("the files of node {id} were not verified: {}", escape(reason)));
        } else if *failed > 0 {
            problems.push(format!("node {id} has no intact copy of {failed} files; see its log"));
        }
    }
    if args.json {
        print_json(&json!({ "partitions": partitions, "files": files }))?;
    } else if problems.is_empty() {
        eprintln!("all replicas of {} partitions are equal", partitions.len());
        let checked: u64 = files.iter().map(|node| node.checked).sum();
        let repaired: u64 = files.iter().map(|node| node.repaired).sum();
        if checked > 0 {
            eprintln!("all {checked} copies of files are intact; {repaired} had to be replaced");
        }
    }
    Ok(problems)
}

/// Returns the result of each partition.
async fn compare_partitions(
    rest: &RestClient,
    status: &ClusterStatus,
) -> Result<Vec<ReplicaComparison>, ClientError> {
    let bar = ProgressBar::new(1)
        .with_style(style("comparing {bar:40} {pos}/{len} partitions, {elapsed}"));
    bar.set_length(status.partitions.len() as u64);
    let mut results = Vec::new();
    for partition in &status.partitions {
        results.push(retry(|| rest.verify_partition(partition.name)).await?);
        bar.inc(1);
    }
    bar.finish_and_clear();
    Ok(results)
}

/// Returns the sums of each node.
async fn verify_files(rest: &RestClient) -> Result<Vec<VerifiedFiles>, ClientError> {
    let bar =
        ProgressBar::new(1).with_style(style("reading files {bar:40} {percent} %, {elapsed}"));
    let mut nodes = BTreeMap::new();
    for part in 0.. {
        let result = retry(|| rest.verify_files(part)).await?;
        for VerifiedFiles { id, checked, repaired, failed, reason } in result.nodes {
            let sums = nodes.entry(id).or_insert(VerifiedFiles { id, ..VerifiedFiles::default() });
            sums.checked += checked;
            sums.repaired += repaired;
            sums.failed += failed;
            sums.reason = reason.or(sums.reason.take());
        }
        let parts = result.parts;
        bar.set_length(parts);
        bar.inc(1);
        if part + 1 >= parts {
            break;
        }
    }
    bar.finish_and_clear();
    Ok(nodes.into_values().collect())
}

async fn retry<T, F: Future<Output = Result<T, ClientError>>>(
    request: impl Fn() -> F,
) -> Result<T, ClientError> {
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
