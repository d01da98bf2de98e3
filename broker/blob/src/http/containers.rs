//! Create, Get Properties of, Set Metadata of and Delete Container; List Blobs, List Containers.

use std::sync::Arc;

use hyper::StatusCode;
use hyper::header::{CONTENT_TYPE, HeaderName};
use ironhub_domain::blob::Claim;

use super::reply::{XML, with_body};
use super::upload::{change_reply, set_header};
use super::{Call, Reply, headers, lease, listing};
use crate::conditions;
use crate::containers::ContainerName;
use crate::containers::listing::{PAGE_ENTRIES_MAX, PageRequest};
use crate::error::BlobError;
use crate::service::BlobService;

/// `PUT {container}?restype=container`.
pub(super) async fn create(
    call: &Call,
    name: &ContainerName,
    service: &Arc<BlobService>,
) -> Result<Reply, BlobError> {
    // `x-ms-blob-public-access` is ignored, as by Azure accounts without public access: every request needs a
    // signature.
    service.check_room(0)?;
    let metadata = headers::metadata(&call.head)?;
    let created = service.containers.create(name, metadata, call.now()).await?;
    Ok(change_reply(StatusCode::CREATED, &created.etag, created.modified))
}

/// `GET|HEAD {container}?restype=container[&comp=metadata]`.
pub(super) fn properties(
    call: &Call,
    name: &ContainerName,
    service: &BlobService,
) -> Result<Reply, BlobError> {
    let properties = service.containers.properties(name)?;
    service.containers.check_lease(&properties, lease::lease_id(&call.head.headers))?;
    let mut reply = change_reply(StatusCode::OK, &properties.etag, properties.modified);
    let headers = reply.headers_mut();
    headers.remove("x-ms-request-server-encrypted");
    let clock = service.containers.uploads().stamp(call.now()).lease_clock;
    lease::add_headers(headers, service.containers.lease_of(&properties)?.as_ref(), clock);
    for (name, value) in [
        ("x-ms-has-immutability-policy", "false"),
        ("x-ms-has-legal-hold", "false"),
        ("x-ms-immutable-storage-with-versioning-enabled", "false"),
        ("x-ms-default-encryption-scope", "$account-encryption-key"),
        ("x-ms-deny-encryption-scope-override", "false"),
    ] {
        set_header(headers, HeaderName::from_static(name), value);
    }
    headers::add_headers(&mut reply, &properties.metadata);
    Ok(reply)
}

/// `PUT {container}?restype=container&comp=metadata`.
pub(super) async fn set_metadata(
    call: &Call,
    name: &ContainerName,
    service: &Arc<BlobService>,
) -> Result<Reply, BlobError> {
    let metadata = headers::metadata(&call.head)?;
    let conditions = conditions::from_headers(&call.head.headers);
    let current = service.containers.properties(name)?;
    service.containers.check_lease(&current, lease::lease_id(&call.head.headers))?;
    let properties =
        service.containers.set_metadata(name, metadata, conditions, call.now()).await?;
    Ok(change_reply(StatusCode::OK, &properties.etag, properties.modified))
}

/// `DELETE {container}?restype=container`.
pub(super) async fn delete(
    call: &Call,
    name: &ContainerName,
    service: &Arc<BlobService>,
) -> Result<Reply, BlobError> {
    let mut conditions = conditions::from_headers(&call.head.headers);
    conditions.claim = Some(Claim(lease::lease_id(&call.head.headers).map(str::to_owned)));
    service.containers.delete(name, conditions, call.now()).await?;
    Ok(super::reply::empty(StatusCode::ACCEPTED))
}

/// `GET {container}?restype=container&comp=list[&prefix=&delimiter=&marker=&maxresults=&include=metadata]`.
pub(super) async fn list_blobs(
    call: &Call,
    name: &ContainerName,
    service: &Arc<BlobService>,
) -> Result<Reply, BlobError> {
    let container = service.containers.get(name)?;
    let options = listing::ListOptions::parse(&call.query, PAGE_ENTRIES_MAX)?;
    let request = PageRequest {
        prefix: options.prefix.clone(),
        delimiter: options.delimiter.clone(),
        from: options.start_name()?,
        max: options.max,
        with_uncommitted: options.uncommitted,
    };
    // A whole page is in memory, so the number of simultaneous lists is limited.
    let _permit = service.blob_lists.acquire().await;
    let account = listing::account_url(&call.head);
    let page = container.list(request).await?;
    let lease_clock = container.stamp(call.now()).lease_clock;
    Ok(xml_reply(listing::blobs(&account, name, &options, &page, lease_clock)))
}

/// `GET /?comp=list[&prefix=&marker=&maxresults=&include=metadata]`.
pub(super) fn list(call: &Call, service: &BlobService) -> Result<Reply, BlobError> {
    let options = listing::ListOptions::parse(&call.query, PAGE_ENTRIES_MAX)?;
    let (containers, next) =
        service.containers.list(&options.prefix, &options.start_name()?, options.max)?;
    let mut page = Vec::new();
    for container in containers {
        page.push((service.containers.lease_of(&container)?, container));
    }
    let account = listing::account_url(&call.head);
    let lease_clock = service.containers.uploads().stamp(call.now()).lease_clock;
    let xml = listing::containers(&account, &options, &page, next.as_deref(), lease_clock);
    Ok(xml_reply(xml))
}

pub(super) fn xml_reply(xml: String) -> Reply {
    let mut reply = with_body(StatusCode::OK, xml);
    reply.headers_mut().insert(CONTENT_TYPE, XML);
    reply
}
