//! The operations of each scenario, and the requests of devices over HTTPS (device-protocols.md 4 and 5).

use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use bytes::Bytes;
use futures_util::FutureExt as _;
use http::Response;
use serde::Deserialize;
use serde_json::json;

use super::device::{Backend, Connection, Device, Group, Link};
use super::message::{CONTENT_ENCODING, CONTENT_TYPE, Stamp};
use super::{amqp, mqtt};
use crate::http::Client;
use crate::plan::{Scenario, Settlement};
use crate::sas::percent_encode;
use crate::service::Service;

/// Time between the requests of an HTTPS device that waits for a message.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Each device overwrites this number of blobs in turn, so that long runs do not fill the disk.
const BLOBS_PER_DEVICE: u64 = 16;

/// The content of twin patches and method calls, as written by [`super::Worker::json`].
#[derive(Deserialize)]
struct Content {
    load: u64,
}

#[derive(Deserialize)]
struct MethodResult {
    payload: Content,
}

/// The permission to upload a file.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct UploadGrant {
    correlation_id: String,
    host_name: String,
    container_name: String,
    blob_name: String,
    sas_token: String,
}

/// Returns when the operation is complete.
pub async fn run(device: &Device, link: &Link, stamp: Stamp) -> anyhow::Result<()> {
    let Group { worker, load, content, .. } = &*device.group;
    let key = device.next_key();
    let patch = (load.scenario == Scenario::TwinReported).then(|| worker.json(load.size, key));
    match (load.scenario, link) {
        (Scenario::Telemetry, Link::Amqp(Some(sender))) => {
            amqp::send_telemetry(sender, content.create(worker, device.id(), stamp)).await
        }
        (Scenario::Telemetry, Link::Https(client)) => {
            let message = content.create(worker, device.id(), stamp);
            let mut request = client.prepare("POST", &device_path(device, "messages/events"));
            if message.is_json {
                request = request
                    .header("iothub-contenttype", CONTENT_TYPE)
                    .header("iothub-contentencoding", CONTENT_ENCODING);
            }
            for (name, value) in message.properties {
                request = request.header(format!("iothub-app-{name}"), value);
            }
            check(client.client().send(request.body(message.body.into())?).await?).map(drop)
        }
        (Scenario::TwinRead | Scenario::TwinReported, Link::Mqtt(output)) => {
            mqtt::request_twin(device, output, key, patch).await
        }
        (Scenario::TwinRead | Scenario::TwinReported, Link::Amqp(Some(sender))) => {
            amqp::request_twin(device, sender, key, patch).await
        }
        (Scenario::TwinRead | Scenario::TwinReported, Link::Gateway(stream)) => {
            stream.request_twin(device, patch).await
        }
        (Scenario::Uploads, Link::Https(client)) => upload(device, client, key).await,
        _ => run_service(&device.group, device, Some(link)).await,
    }
}

/// Runs an operation of the service of `group`, to which the device need not belong.
pub async fn run_service(
    group: &Group,
    device: &Device,
    link: Option<&Link>,
) -> anyhow::Result<()> {
    let Group { worker, load, backend, .. } = group;
    let key = device.next_key();
    match (load.scenario, backend) {
        (Scenario::TwinDesired, Backend::Https(service)) => {
            let notification = device.expect_answer(key);
            let body = format!(r#"{{"properties":{{"desired":{}}}}}"#, worker.json(load.size, key));
            call(service, "PATCH", &format!("/twins/{}", percent_encode(device.id())), body)
                .await?;
            notification.await
        }
        (Scenario::Methods, Backend::Https(service)) => {
            let payload = worker.json(load.size, key);
            let body = format!(r#"{{"methodName":"echo","payload":{payload}}}"#);
            let path = format!("/twins/{}/methods", percent_encode(device.id()));
            let answer: MethodResult =
                serde_json::from_slice(call(service, "POST", &path, body).await?.body())?;
            ensure!(answer.payload.load == key, "the answer belongs to another call");
            Ok(())
        }
        (Scenario::C2d, Backend::Amqp(sender)) => {
            let settlement = device.expect_answer(key);
            sender
                .send(worker, device.id(), worker.payload(load.size, Stamp { number: key, due: 0 }))
                .await?;
            let Some(Link::Https(client)) = link else { return settlement.await };
            let mut settlement = std::pin::pin!(settlement);
            loop {
                let has_received = receive(device, client).await?;
                if let Some(result) = settlement.as_mut().now_or_never() {
                    return result;
                }
                if !has_received {
                    tokio::time::sleep(POLL_INTERVAL).await;
                }
            }
        }

        _ => bail!("the protocol does not support this scenario"),
    }
}

/// Completes the operation that caused a notification about desired properties.
pub fn receive_desired(device: &Device, patch: &[u8]) {
    if let Ok(Content { load: key }) = serde_json::from_slice(patch) {
        device.resolve(key, Ok(()));
    }
}

/// Returns the settlement of a cloud-to-device message, and the key of the operation that it completes.
pub fn settlement(device: &Device, body: &[u8]) -> (Settlement, Option<u64>) {
    match (
        Stamp::read(body, device.group.worker.job.id).map(|stamp| stamp.number),
        device.group.load.settle,
    ) {
        (Some(key), Settlement::Abandon) if device.abandon_once(key) => (Settlement::Abandon, None),
        (key, Settlement::Reject) => (Settlement::Reject, key),
        (key, _) => (Settlement::Complete, key),
    }
}

/// Opens a connection, and checks the credentials with a request for messages.
pub async fn connect_https(device: &Rc<Device>) -> anyhow::Result<Connection> {
    let client = Client::new(device.credentials.target.clone(), device.host.get());
    let host = device.group.worker.hub.name().to_owned();
    let client = Service::new(client, host, device.token().unwrap_or_default().to_owned());
    receive(device, &client).await?;
    let device = device.clone();
    let driver = async move {
        device.closing.notified().await;
        Ok(())
    };
    Ok(Connection { link: Link::Https(client), driver: driver.boxed_local() })
}

/// Receives and settles one cloud-to-device message. Returns false if the queue is empty.
async fn receive(device: &Device, client: &Service) -> anyhow::Result<bool> {
    let path = device_path(device, "messages/devicebound");
    let message = call(client, "GET", &path, String::new()).await?;
    if message.status() == 204 {
        return Ok(false);
    }
    let lock = message.headers().get("etag").context("message without ETag")?.to_str()?;
    let (settlement, key) = settlement(device, message.body());
    let (method, suffix) = match settlement {
        Settlement::Complete => ("DELETE", ""),
        Settlement::Reject => ("DELETE", "?reject"),
        Settlement::Abandon => ("POST", "/abandon"),
    };
    let path = format!("{path}/{}{suffix}", lock.trim_matches('"'));
    call(client, method, &path, String::new()).await?;
    if let Some(key) = key {
        device.resolve(key, Ok(()));
    }
    Ok(true)
}

async fn upload(device: &Device, client: &Service, key: u64) -> anyhow::Result<()> {
    let Group { worker, load, .. } = &*device.group;
    let body = json!({ "blobName": format!("load-{}.bin", key % BLOBS_PER_DEVICE) });
    let grant = call(client, "POST", &device_path(device, "files"), body.to_string()).await?;
    let UploadGrant { correlation_id, host_name, container_name, blob_name, sas_token } =
        serde_json::from_slice(grant.body())?;
    let (host, prefix) = host_name.split_at(host_name.find('/').unwrap_or(host_name.len()));
    let blob = percent_encode(&blob_name);
    let request = http::Request::put(format!("{prefix}/{container_name}/{blob}{sas_token}"))
        .header("host", host)
        .header("x-ms-blob-type", "BlockBlob")
        .body(worker.payload(load.size, Stamp { number: key, due: 0 }).into())?;
    let response = client.client().send(request).await?;
    check(response).context("the hub's own storage (--upload-storage local)")?;
    let body = json!({ "correlationId": correlation_id, "isSuccess": true, "statusCode": 201 });
    call(client, "POST", &device_path(device, "files/notifications"), body.to_string()).await?;
    Ok(())
}

fn device_path(device: &Device, rest: &str) -> String {
    format!("/devices/{}/{rest}", percent_encode(device.id()))
}

async fn call(
    client: &Service,
    method: &str,
    path: &str,
    body: String,
) -> anyhow::Result<Response<Bytes>> {
    check(client.exchange(client.prepare(method, path), body).await?)
}

/// The error does not contain the body, because errors are counted by their text.
fn check(response: Response<Bytes>) -> anyhow::Result<Response<Bytes>> {
    if response.status().is_success() {
        return Ok(response);
    }
    let name = response.headers().get("iothub-errorcode").and_then(|name| name.to_str().ok());
    bail!("status {} {}", response.status().as_u16(), name.unwrap_or_default())
}
