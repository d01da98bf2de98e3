//! Summarizes why a job failed for its targets.

use std::collections::BTreeMap;

use ironhub_client::{ClientError, RestClient};
use ironhub_domain::job::DeviceJobError;
use serde::Deserialize;

use crate::output::escape;

/// Number of failed targets that the summary is based on: one page.
const TARGETS_MAX: usize = 1000;
/// Number of devices that are named for each error code.
const EXAMPLES_MAX: usize = 3;

/// The columns of `devices.jobs` that the summary needs.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Failure {
    device_id: String,
    error: DeviceJobError,
}

/// Returns a line for each error code, and one that says how to list all failed targets.
pub(super) async fn describe(rest: &RestClient, job: &str) -> Result<Vec<String>, ClientError> {
    let query = format!("SELECT * FROM devices.jobs WHERE jobId = '{job}' AND status = 'failed'");
    let page = rest.query(&query, TARGETS_MAX, None).await?;
    let mut lines = summarize(&page.rows);
    if page.continuation.is_some() {
        lines.push(format!("These are the first {} failures.", page.rows.len()));
    }
    lines.push(format!("List all: ironhub query --json \"{query}\""));
    Ok(lines)
}

/// Groups by code, because descriptions can contain the id of the device. The most frequent code is first.
fn summarize(rows: &[Failure]) -> Vec<String> {
    let mut groups: BTreeMap<&str, Vec<&Failure>> = BTreeMap::new();
    for row in rows {
        groups.entry(&row.error.code).or_default().push(row);
    }
    let mut groups: Vec<_> = groups.into_iter().collect();
    groups.sort_by_key(|(_, rows)| std::cmp::Reverse(rows.len()));
    let lines = groups.into_iter().map(|(code, rows)| {
        let ids: Vec<_> =
            rows.iter().take(EXAMPLES_MAX).map(|row| row.device_id.as_str()).collect();
        let more = if rows.len() > EXAMPLES_MAX { ", ..." } else { "" };
        let description = &rows[0].error.description;
        escape(&format!("{} {code} ({}{more}): {description}", rows.len(), ids.join(", ")))
    });
    lines.collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn failures_are_counted_by_their_code() {
        let rows = ["A", "B", "B", "B", "B"].iter().enumerate().map(|(number, code)| {
            json!({"deviceId": format!("d{number}"), "error": {"code": code, "description": "why"}})
        });
        let lines = summarize(&serde_json::from_value::<Vec<_>>(rows.collect()).unwrap());
        assert_eq!(lines, ["4 B (d1, d2, d3, ...): why", "1 A (d0): why"]);
    }
}
