//! Registers devices before a run with `PUT /devices/{id}` (service-protocols.md 2.3).
//!
//! The requests contain no keys, so the hub generates them. Existing devices (status 409) are not changed.

use std::time::Duration;

use anyhow::{Context as _, bail};
use futures_util::{StreamExt as _, stream};
use serde_json::json;
use tokio::time::{sleep, timeout};

use crate::report::group_digits;
use crate::sas;
use crate::scenario::bar;
use crate::service::Service;
use crate::target::Fleet;

/// Number of connections.
pub const CONCURRENCY: usize = 8;
/// Attempts per device after status 429, 500 or 503, or after a connection error.
const ATTEMPTS_MAX: u32 = 6;
/// Includes the time to connect.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// Registers the devices `0..count` of the fleet, and shows the progress.
pub async fn create(service: &Service, fleet: &Fleet, count: usize) -> anyhow::Result<()> {
    let bar = bar(count as u64, "registering");
    let mut results = stream::iter(0..count)
        .map(|index| register(service, fleet.id(index), None))
        .buffer_unordered(CONCURRENCY);
    let mut created = 0;
    while let Some(is_new) = results.next().await {
        created += u64::from(is_new?);
        bar.inc(1);
    }
    bar.finish_and_clear();
    let existing = group_digits(count as u64 - created);
    eprintln!("registered {} devices, {existing} existed", group_digits(created));
    Ok(())
}

/// Registers a device for SAS tokens, or for the certificate with this thumbprint. Returns false if it exists.
pub async fn register(
    service: &Service,
    id: String,
    thumbprint: Option<&str>,
) -> anyhow::Result<bool> {
    let authentication = match thumbprint {
        None => json!({ "type": "sas" }),
        Some(thumbprint) => json!({
            "type": "selfSigned",
            "x509Thumbprint": { "primaryThumbprint": thumbprint, "secondaryThumbprint": thumbprint },
        }),
    };
    let body = json!({ "deviceId": id, "status": "enabled", "authentication": authentication });
    let path = format!("/devices/{}", sas::percent_encode(&id));
    let mut attempts = 0;
    loop {
        attempts += 1;
        let response = service.exchange(service.prepare("PUT", &path), body.to_string());
        match timeout(REQUEST_TIMEOUT, response).await.context("no response").flatten() {
            Ok(response) => match response.status().as_u16() {
                200 | 201 => return Ok(true),
                409 => return Ok(false),
                429 | 500 | 503 if attempts < ATTEMPTS_MAX => {}
                status => {
                    let text = String::from_utf8_lossy(response.body());
                    bail!(
                        "PUT /devices/{id} failed with status {status}: {text:.300}{}",
                        hint(status)
                    );
                }
            },
            Err(_) if attempts < ATTEMPTS_MAX => {}
            Err(error) => bail!("cannot register {id}: {error:#}; check --host and --https-port"),
        }
        sleep(Duration::from_millis(100 << attempts)).await;
    }
}

fn hint(status: u16) -> &'static str {
    match status {
        401 | 403 => " (--create needs iothubowner or registryReadWrite)",
        _ => "",
    }
}
