//! Lease Blob, Lease Container.

use hyper::header::HeaderName;
use hyper::{HeaderMap, StatusCode};
use ironhub_domain::blob::lease::{self, Action, Lease};
use ironhub_domain::time::UnixMs;

use super::upload::{change_reply, set_header};
use super::{BlobCall, Call, Reply, headers};
use crate::conditions;
use crate::containers::ContainerName;
use crate::error::BlobError;

const ID: HeaderName = HeaderName::from_static("x-ms-lease-id");
const TIME: HeaderName = HeaderName::from_static("x-ms-lease-time");

/// The lease id of a request.
pub(super) fn lease_id(headers: &HeaderMap) -> Option<&str> {
    headers.get(ID)?.to_str().ok().filter(|id| !id.is_empty())
}

/// `PUT {blob}?comp=lease`.
pub(super) async fn lease_blob(call: &BlobCall) -> Result<Reply, BlobError> {
    let (action, status) = parse_action(&call.head.headers)?;
    call.service.containers.wait_for_lease_clock().await?;
    let stamp = call.stamp();
    let conditions = conditions::from_headers(&call.head.headers);
    let blob = call.container.lease(&call.name, action, conditions, stamp).await?;
    let reply = change_reply(status, &blob.etag, blob.modified);
    Ok(lease_reply(reply, blob.lease.as_ref(), stamp.lease_clock))
}

/// `PUT {container}?restype=container&comp=lease`.
pub(super) async fn lease_container(call: &Call, name: &ContainerName) -> Result<Reply, BlobError> {
    let (action, status) = parse_action(&call.head.headers)?;
    call.service.containers.wait_for_lease_clock().await?;
    let conditions = conditions::from_headers(&call.head.headers);
    let (properties, lease) =
        call.service.containers.lease(name, action, conditions, call.now()).await?;
    let clock = call.stamp().lease_clock;
    Ok(lease_reply(
        change_reply(status, &properties.etag, properties.modified),
        lease.as_ref(),
        clock,
    ))
}

fn lease_reply(mut reply: Reply, lease: Option<&Lease>, now: UnixMs) -> Reply {
    let is_break = reply.status() == StatusCode::ACCEPTED;
    let headers = reply.headers_mut();
    headers.remove("x-ms-request-server-encrypted");
    match lease {
        Some(lease) if is_break => set_header(headers, TIME, &lease.seconds_left(now).to_string()),
        Some(lease) => set_header(headers, ID, &lease.id),
        None => {}
    }
    reply
}

/// The action of a request, and the status of its answer.
fn parse_action(headers: &HeaderMap) -> Result<(Action, StatusCode), BlobError> {
    const ACTION: &str = "x-ms-lease-action";
    const CURRENT_ID: &str = "x-ms-lease-id";
    const PROPOSED_ID: &str = "x-ms-proposed-lease-id";
    Ok(match require(headers, ACTION, |text| Some(text.to_ascii_lowercase()))?.as_str() {
        "acquire" => {
            let seconds = require(headers, "x-ms-lease-duration", lease::parse_duration)?;
            let id = read(headers, PROPOSED_ID, parse_id)?.unwrap_or_else(super::reply::request_id);
            (Action::Acquire(id, seconds), StatusCode::CREATED)
        }
        "renew" => (Action::Renew(require(headers, CURRENT_ID, parse_id)?), StatusCode::OK),
        "change" => {
            let current = require(headers, CURRENT_ID, parse_id)?;
            (Action::Change(current, require(headers, PROPOSED_ID, parse_id)?), StatusCode::OK)
        }
        "release" => (Action::Release(require(headers, CURRENT_ID, parse_id)?), StatusCode::OK),
        "break" => {
            let period = read(headers, "x-ms-lease-break-period", lease::parse_break_period)?;
            (Action::Break(period), StatusCode::ACCEPTED)
        }
        _ => return Err(BlobError::HeaderValue(ACTION.to_owned())),
    })
}

/// Reads a header with `parse`. An empty header counts as absent.
fn read<T>(
    headers: &HeaderMap,
    name: &str,
    parse: fn(&str) -> Option<T>,
) -> Result<Option<T>, BlobError> {
    let text = headers::text(headers, name)?.filter(|text| !text.is_empty());
    text.map(|text| parse(text).ok_or_else(|| BlobError::HeaderValue(name.to_owned()))).transpose()
}

fn require<T>(
    headers: &HeaderMap,
    name: &'static str,
    parse: fn(&str) -> Option<T>,
) -> Result<T, BlobError> {
    read(headers, name, parse)?.ok_or(BlobError::HeaderMissing(name))
}

/// Lease ids have the form of a UUID, with or without braces and hyphens.
fn parse_id(text: &str) -> Option<String> {
    let is_valid = text.len() <= 38
        && text.bytes().filter(u8::is_ascii_hexdigit).count() == 32
        && text.bytes().all(|byte| byte.is_ascii_hexdigit() || b"-{}()".contains(&byte));
    is_valid.then(|| text.to_owned())
}

/// Adds the headers that describe a lease to readers. `now` is a time of the lease clock.
pub(super) fn add_headers(headers: &mut HeaderMap, lease: Option<&Lease>, now: UnixMs) {
    for (name, value) in properties(lease, now) {
        if let (Some(value), Ok(name)) = (value, HeaderName::try_from(format!("x-ms-lease-{name}")))
        {
            set_header(headers, name, value);
        }
    }
}

/// The properties of a lease that readers see.
pub(super) fn properties(
    lease: Option<&Lease>,
    now: UnixMs,
) -> [(&'static str, Option<&'static str>); 3] {
    let state = lease::state(lease, now);
    let duration = lease.filter(|_| state == lease::State::Leased).map(Lease::duration);
    [
        ("status", Some(if state.is_locked() { "locked" } else { "unlocked" })),
        ("state", Some(state.as_str())),
        ("duration", duration),
    ]
}
