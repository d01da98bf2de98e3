//! `/devices/{d}/files`: file uploads (device-protocols.md 5).

use http::request::Parts;
use hyper::header::HOST;
use hyper::http::uri::Authority;
use ironhub_api::requests::device::{CloseUpload, GetUpload, OpenUpload};
use ironhub_domain::HubError;
use ironhub_domain::ids::IdentityId;
use ironhub_domain::json::{Fields, TextFields};
use ironhub_domain::time::UnixMs;
use ironhub_domain::upload::{self, UploadResult, UploadTicket};
use serde_json::json;

use crate::blob::{BlobError, BlobName, Storage};
use crate::clock;
use crate::frontends::http::HttpContext;
use crate::frontends::http::access::Identified;
use crate::frontends::http::body::{self, JSON_BODY_BYTES_MAX};
use crate::frontends::http::errors::{HttpError, Reply};
use crate::frontends::http::operation::{Access, Call, DONE, Json, OBJECT, Operation};
use crate::frontends::http::service::request::{json_reply, no_content};

/// The deprecated path that starts an upload with GET. Its last id is the blob name, which can contain slashes.
pub(crate) const BY_NAME: &str = "devices/{}/files/{}";

/// The operations of devices on file uploads.
pub(crate) const OPERATIONS: &[Operation] = &[
    Operation::new("POST", &["devices/{}/files"], "announce_upload", Access::Identity, |call| {
        Box::pin(announce(call))
    })
    .doc("Start a file upload", OBJECT)
    .body(Json("Object")),
    Operation::new("GET", &[BY_NAME], "announce_upload", Access::Identity, |call| {
        Box::pin(async move { start(call.name(), call).await })
    })
    .doc("Start a file upload, as SDKs did until 2017", OBJECT),
    Operation::new(
        "POST",
        &["devices/{}/files/notifications", "devices/{}/files/notifications/{}"],
        "finish_upload",
        Access::Identity,
        |call| Box::pin(finish(call)),
    )
    .doc("Complete a file upload", DONE)
    .body(Json("Object")),
];

/// `POST /devices/{d}/files`.
async fn announce(mut call: Call<'_>) -> Result<Reply, HttpError> {
    let text = body::read(call.body.as_mut(), JSON_BODY_BYTES_MAX).await?;
    let blob_name = TextFields::parse(&text)?.required_text("blobName")?;
    start(&blob_name, call).await
}

/// Starts an upload. Returns its URL and correlation id.
async fn start(blob_name: &str, call: Call<'_>) -> Result<Reply, HttpError> {
    let Call { sender, head, context, .. } = call;
    let Identified { identity: IdentityId { device, .. }, credential, .. } = sender.identity()?;
    let name = BlobName::of_device(device.as_str(), blob_name)
        .map_err(|error| HubError::InvalidArgument(format!("blobName: {error}")))?;
    let storage = storage(context)?;
    let now = clock::now();
    let expires = UnixMs(now.0.saturating_add(context.settings.load().upload_sas_seconds * 1000));
    let target = storage.upload_target(&name, expires, now, credential);
    let target = target.await.map_err(hub_error)?;
    let correlation_id = upload::correlation_id(&device, rand::random());
    let ticket = UploadTicket {
        correlation_id: correlation_id.clone(),
        // An external storage account may have changed the name.
        blob_name: target.blob_name.clone(),
        expires,
    };
    context.router.call(OpenUpload { device, ticket }).await?;
    Ok(json_reply(&json!({
        "correlationId": correlation_id,
        "hostName": host_with_port(target.host_name, context.router.hub_host(), head),
        "containerName": target.container_name,
        "blobName": target.blob_name,
        "sasToken": target.sas_token,
    })))
}

/// `POST /devices/{d}/files/notifications`, with the correlation id in the body or at the end of the path.
async fn finish(call: Call<'_>) -> Result<Reply, HttpError> {
    let Call { matched, sender, body, context, .. } = call;
    let device = sender.identity()?.identity.device;
    let text = body::read(body, JSON_BODY_BYTES_MAX).await?;
    let (correlation_id, is_success) = TextFields::read_body(&text, |body| {
        Ok((body.nonempty_text("correlationId")?, body.require("isSuccess", Fields::flag)?))
    })?;
    let correlation_id = correlation_id
        .or_else(|| matched.ids.get(1).cloned())
        .ok_or_else(|| HubError::UploadNotFound(String::new()))?;
    let hub = &context.router;
    let get = GetUpload { device: device.clone(), correlation_id: correlation_id.clone() };
    let ticket = hub.call(get).await?;
    let result =
        if is_success { find_upload(&ticket, context).await? } else { UploadResult::Failed };
    let notify = context.settings.load().upload_notifications;
    hub.call(CloseUpload { device, correlation_id, result, notify }).await?;
    Ok(no_content())
}

/// Checks that the uploaded blob exists.
async fn find_upload(
    ticket: &UploadTicket,
    context: &HttpContext,
) -> Result<UploadResult, HttpError> {
    let name = BlobName::new(ticket.blob_name.clone()).map_err(|_| missing_blob(ticket))?;
    let facts = storage(context)?
        .stat(&name)
        .await
        .map_err(hub_error)?
        .ok_or_else(|| missing_blob(ticket))?;
    Ok(UploadResult::Stored {
        blob_uri: facts.uri,
        bytes: facts.bytes,
        last_updated: facts.last_modified,
    })
}

fn storage(context: &HttpContext) -> Result<&Storage, HttpError> {
    context.blob.as_deref().ok_or(HttpError::NotSupported("registry without storage"))
}

/// For the hub's own storage, returns the port to which the device connected, because it may be forwarded.
fn host_with_port(host_name: String, hub_host: &str, head: &Parts) -> String {
    let authority: Option<Authority> = head
        .uri
        .authority()
        .cloned()
        .or_else(|| head.headers.get(HOST)?.to_str().ok()?.parse().ok());
    match authority.and_then(|authority| authority.port_u16()) {
        Some(port) if port != 443 && host_name == hub_host => format!("{host_name}:{port}"),
        Some(_) | None => host_name,
    }
}

/// Errors of the storage are not errors of the device.
fn hub_error(error: BlobError) -> HubError {
    if let BlobError::Name(error) = error {
        return HubError::InvalidArgument(format!("blobName: {error}"));
    }
    HubError::Internal(format!("upload storage: {error}"))
}

fn missing_blob(ticket: &UploadTicket) -> HubError {
    HubError::UploadBlobMissing(format!("{:?}", ticket.blob_name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_url_of_the_hubs_storage_has_the_port_of_the_request() {
        let check = |uri: &str, host: &str, storage: &str, expected: &str| {
            let request = hyper::Request::builder().uri(uri).header(HOST, host);
            let (head, ()) = request.body(()).unwrap().into_parts();
            assert_eq!(host_with_port(storage.into(), "hub.test", &head), expected, "{uri} {host}");
        };
        check("/devices/d/files", "hub.test", "hub.test", "hub.test");
        check("/devices/d/files", "hub.test:443", "hub.test", "hub.test");
        check("/devices/d/files", "hub.test:8443", "hub.test", "hub.test:8443");
        check("/devices/d/files", "127.0.0.1:8443", "hub.test", "hub.test:8443");
        check("https://hub.test:8443/devices/d/files", "other:1", "hub.test", "hub.test:8443");
        check("/devices/d/files", "hub.test:nonsense", "hub.test", "hub.test");
        check("/devices/d/files", "hub.test:8443", "account.test", "account.test");
    }
}
