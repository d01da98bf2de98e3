//! Create, Get Properties of, Set Metadata of and Delete Container; List Blobs, List Containers.

use hyper::StatusCode;
use ironhub_domain::blob::Claim;

use super::reply::xml_reply;
use super::upload::{change_reply, set_header};
use super::{Call, Reply, headers, lease, listing};
use crate::conditions;
use crate::containers::ContainerName;
use crate::containers::listing::PageRequest;
use crate::error::BlobError;

/// `PUT {container}?restype=container`.
pub(super) async fn create(call: &Call, name: &ContainerName) -> Result<Reply, BlobError> {
    // `x-ms-blob-public-access` is ignored, as by Azure accounts without public access: every request needs a
    // signature.
    call.service.check_room(0)?;
    let metadata = headers::metadata(&call.head)?;
    let created = call.service.containers.create(name, metadata, call.now()).await?;
    Ok(change_reply(StatusCode::CREATED, &created.etag, created.modified))
}

/// `GET|HEAD {container}?restype=container[&comp=metadata]`.
pub(super) async fn properties(call: &Call, name: &ContainerName) -> Result<Reply, BlobError> {
    let properties = call.service.containers.properties(name).await?;
    call.service.containers.check_lease(&properties, lease::lease_id(&call.head.headers)).await?;
    let mut reply = change_reply(StatusCode::OK, &properties.etag, properties.modified);
    let headers = reply.headers_mut();
    headers.remove("x-ms-request-server-encrypted");
    let clock = call.stamp().lease_clock;
    lease::add_headers(
        headers,
        call.service.containers.lease_of(&properties).await?.as_ref(),
        clock,
    );
    for (name, value) in [
        ("x-ms-has-immutability-policy", "false"),
        ("x-ms-has-legal-hold", "false"),
        ("x-ms-immutable-storage-with-versioning-enabled", "false"),
        ("x-ms-default-encryption-scope", "$account-encryption-key"),
        ("x-ms-deny-encryption-scope-override", "false"),
    ] {
        set_header(headers, name, value);
    }
    headers::add_headers(&mut reply, &properties.metadata);
    Ok(reply)
}

/// `PUT {container}?restype=container&comp=metadata`.
pub(super) async fn set_metadata(call: &Call, name: &ContainerName) -> Result<Reply, BlobError> {
    let metadata = headers::metadata(&call.head)?;
    let conditions = conditions::from_headers(&call.head.headers);
    let current = call.service.containers.properties(name).await?;
    call.service.containers.check_lease(&current, lease::lease_id(&call.head.headers)).await?;
    let properties =
        call.service.containers.set_metadata(name, metadata, conditions, call.now()).await?;
    Ok(change_reply(StatusCode::OK, &properties.etag, properties.modified))
}

/// `DELETE {container}?restype=container`.
pub(super) async fn delete(call: &Call, name: &ContainerName) -> Result<Reply, BlobError> {
    let mut conditions = conditions::from_headers(&call.head.headers);
    conditions.claim = Some(Claim(lease::lease_id(&call.head.headers).map(str::to_owned)));
    call.service.containers.delete(name, conditions, call.now()).await?;
    Ok(super::reply::empty(StatusCode::ACCEPTED))
}

/// `GET {container}?restype=container&comp=list[&prefix=&delimiter=&marker=&maxresults=&include=metadata]`.
pub(super) async fn list_blobs(call: &Call, name: &ContainerName) -> Result<Reply, BlobError> {
    let container = call.service.containers.get(name).await?;
    let options = listing::ListOptions::parse(&call.query)?;
    // A whole page is in memory, so the number of simultaneous lists is limited.
    let _permit = call.service.blob_lists.acquire().await;
    let account = listing::account_url(&call.head);
    let page = container.list(options.page.clone()).await?;
    Ok(xml_reply(listing::blobs(&account, name, &options, &page, call.stamp().lease_clock)))
}

/// `GET /?comp=list[&prefix=&marker=&maxresults=&include=metadata]`.
pub(super) async fn list(call: &Call) -> Result<Reply, BlobError> {
    let options = listing::ListOptions::parse(&call.query)?;
    let PageRequest { prefix, from, max, .. } = &options.page;
    let (page, next) = call.service.containers.list(prefix, from, *max).await?;
    let account = listing::account_url(&call.head);
    let lease_clock = call.stamp().lease_clock;
    let xml = listing::containers(&account, &options, &page, next.as_deref(), lease_clock);
    Ok(xml_reply(xml))
}
