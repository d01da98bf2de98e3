//! Registers devices before a run with `POST /devices` (service-protocols.md 2.3).
//!
//! The requests contain no keys, so the hub generates them. Existing devices are not changed.

use std::time::Duration;

use anyhow::{Context as _, bail};
use futures_util::{StreamExt as _, stream};
use serde_json::{Value, json};
use tokio::time::{sleep, timeout};

use crate::report::group_digits;
use crate::scenario::bar;
use crate::service::Service;
use crate::target::Fleet;

/// Number of connections.
pub const CONCURRENCY: usize = 2;
/// Devices in one request, which is the maximum.
pub const BATCH: usize = 100;
/// Attempts per request after status 429, 500 or 503, or after a connection error.
const ATTEMPTS_MAX: u32 = 6;
/// Includes the time to connect.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// Registers the devices `0..count` of the fleet, and shows the progress.
pub async fn create(service: &Service, fleet: &Fleet, count: usize) -> anyhow::Result<()> {
    let bar = bar(count as u64, "registering");
    let mut results = stream::iter(0..count)
        .map(|index| fleet.id(index))
        .chunks(BATCH)
        .map(async |ids| register(service, ids.iter().map(|id| (id.as_str(), None))).await)
        .buffer_unordered(CONCURRENCY);
    let mut created = 0;
    while let Some(new) = results.next().await {
        created += new? as u64;
        bar.inc(BATCH as u64);
    }
    bar.finish_and_clear();
    let existing = group_digits(count as u64 - created);
    eprintln!("registered {} devices, {existing} existed", group_digits(created));
    Ok(())
}

/// Registers devices for SAS tokens, or for the certificates with these thumbprints. Returns the number of those that did not exist.
pub async fn register<'a>(
    service: &Service,
    devices: impl Iterator<Item = (&'a str, Option<&'a str>)>,
) -> anyhow::Result<usize> {
    let items = Vec::from_iter(devices.map(|(id, thumbprint)| describe_device(id, thumbprint)));
    let mut attempts = 0;
    loop {
        attempts += 1;
        let response =
            service.exchange(service.prepare("POST", "/devices"), json!(items).to_string());
        match timeout(REQUEST_TIMEOUT, response).await.context("no response").flatten() {
            Ok(response) => match response.status().as_u16() {
                200 => return Ok(items.len()),
                429 | 500 | 503 if attempts < ATTEMPTS_MAX => {}
                status => {
                    if let Some(existing) = count_existing(response.body()) {
                        return Ok(items.len().saturating_sub(existing));
                    }
                    let text = String::from_utf8_lossy(response.body());
                    bail!("POST /devices failed with status {status}: {text:.300}{}", hint(status));
                }
            },
            Err(_) if attempts < ATTEMPTS_MAX => {}
            Err(error) => {
                bail!("cannot register devices: {error:#}; check --host and --https-port")
            }
        }
        sleep(Duration::from_millis(100 << attempts)).await;
    }
}

fn describe_device(id: &str, thumbprint: Option<&str>) -> Value {
    let authentication = match thumbprint {
        None => json!({ "type": "sas" }),
        Some(thumbprint) => json!({
            "type": "selfSigned",
            "x509Thumbprint": { "primaryThumbprint": thumbprint, "secondaryThumbprint": thumbprint },
        }),
    };
    json!({ "id": id, "importMode": "create", "status": "enabled", "authentication": authentication })
}

const DEVICE_ALREADY_EXISTS: u32 = 409_001;

/// Returns `None` if the response has other errors.
fn count_existing(response: &[u8]) -> Option<usize> {
    let result: Value = serde_json::from_slice(response).ok()?;
    let errors = result["errors"].as_array()?;
    errors.iter().all(|error| error["errorCode"] == DEVICE_ALREADY_EXISTS).then_some(errors.len())
}

fn hint(status: u16) -> &'static str {
    match status {
        401 | 403 => " (--create needs iothubowner or registryReadWrite)",
        _ => "",
    }
}
