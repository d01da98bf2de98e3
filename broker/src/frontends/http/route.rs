//! Finds the operation for a method and path (service-protocols.md 2.3, device-protocols.md 4).
//!
//! Fixed segments are case-insensitive and ids are case-sensitive. A trailing slash is ignored. Ids are percent-decoded
//! exactly once (service-protocols.md 0 and 2.1). The query is ignored, so `api-version` can have any value. Azure IoT
//! Explorer encodes the whole path, including slashes: see `decode_whole`. Read next: `handle.rs`, `service/devices.rs`.

#[cfg(test)]
mod tests;

use hyper::Method;
use ironhub_client::percent;

use super::device::{files, messages as device_messages, telemetry};
use super::errors::{HttpError, RouteError, echo};
use super::operation::{Access, Matched, Operation};
use super::service::{
    accounts, backups, bulk, certificates, changes, cluster, configurations, connections,
    consumer_groups, devices, diagnostics, digital_twins, endpoints, event_logs, feedback, fleet,
    inspection, jobs, kafka_groups, keys, losses, messages, modules, policies, queries, rollouts,
    routing, settings, status, storage, topics, transfers, twins,
};
use super::{edge, openapi, provisioning};

/// All operations. The first matching path counts.
const TABLES: &[&[Operation]] = &[
    devices::OPERATIONS,
    bulk::OPERATIONS,
    queries::OPERATIONS,
    fleet::OPERATIONS,
    modules::OPERATIONS,
    twins::OPERATIONS,
    digital_twins::OPERATIONS,
    telemetry::OPERATIONS,
    messages::OPERATIONS,
    device_messages::OPERATIONS,
    feedback::OPERATIONS,
    files::OPERATIONS,
    jobs::OPERATIONS,
    transfers::OPERATIONS,
    configurations::OPERATIONS,
    rollouts::OPERATIONS,
    changes::OPERATIONS,
    losses::OPERATIONS,
    certificates::OPERATIONS,
    policies::OPERATIONS,
    consumer_groups::OPERATIONS,
    event_logs::OPERATIONS,
    kafka_groups::OPERATIONS,
    accounts::OPERATIONS,
    topics::OPERATIONS,
    routing::OPERATIONS,
    endpoints::OPERATIONS,
    settings::OPERATIONS,
    storage::OPERATIONS,
    keys::OPERATIONS,
    cluster::OPERATIONS,
    connections::OPERATIONS,
    diagnostics::OPERATIONS,
    inspection::OPERATIONS,
    status::OPERATIONS,
    backups::OPERATIONS,
    edge::OPERATIONS,
    openapi::OPERATIONS,
    NOT_SUPPORTED,
    provisioning::enrollments::OPERATIONS,
    provisioning::registrations::OPERATIONS,
    provisioning::hub::OPERATIONS,
    provisioning::devices::OPERATIONS,
];

/// Name of operations of Azure IoT Hub that this version does not support.
pub(super) const NOT_BUILT: &str = "not_built";

const NOT_SUPPORTED: &[Operation] = &[Operation::new(
    "GET",
    &["$iothub/websocket", "$servicebus/websocket"],
    NOT_BUILT,
    Access::Public,
    |_| Box::pin(async { Err(HttpError::NotSupported("WebSocket")) }),
)
.doc("WebSocket", &[])];

/// The paths of all operations, in the order in which they are tried.
pub(super) fn rows() -> impl Iterator<Item = (&'static str, &'static Operation)> {
    let operations = TABLES.iter().flat_map(|table| table.iter());
    operations.flat_map(|operation| operation.paths.iter().map(move |path| (*path, operation)))
}

/// Finds the operation of a request. `path` is the encoded path of the request target.
pub fn route(method: &Method, path: &str) -> Result<Matched, RouteError> {
    let path = path.strip_prefix('/').unwrap_or(path);
    let path = path.strip_suffix('/').unwrap_or(path);
    let decoded = decode_whole(path)?;
    let path = decoded.as_deref().unwrap_or(path);
    let mut allowed = Vec::new();
    for (pattern, operation) in rows() {
        let Some(raw_ids) = matches(pattern, path) else { continue };
        if operation.method == method.as_str() {
            let decode = decoded.is_none() || is_encoded_twice(operation);
            let ids = raw_ids
                .into_iter()
                .map(|raw| if decode { percent_decode(raw) } else { Ok(raw.to_owned()) })
                .collect::<Result<_, _>>()?;
            return Ok(Matched { operation, pattern, ids });
        }
        if !allowed.contains(&operation.method) {
            allowed.push(operation.method);
        }
    }
    if allowed.is_empty() {
        return Err(RouteError::unknown(path));
    }
    Err(RouteError::MethodNotAllowed { method: echo(method.as_str()), allowed })
}

/// Decodes a path that was encoded as a whole, such as `twins%2Fd1%2Fmethods`, as all versions of Azure IoT Explorer
/// send it. Returns `None` for other paths. Ids cannot contain slashes, so this is unambiguous.
fn decode_whole(path: &str) -> Result<Option<String>, RouteError> {
    let mut triples = path.as_bytes().windows(3);
    if path.contains('/') || !triples.any(|triple| triple.eq_ignore_ascii_case(b"%2F")) {
        return Ok(None);
    }
    percent_decode(path).map(Some)
}

/// Whether Azure IoT Explorer also encodes the id before it encodes the path. It does so only when it sends messages.
fn is_encoded_twice(operation: &Operation) -> bool {
    operation.name == messages::SEND
}

/// Returns the encoded ids if the path matches the pattern. Ids cannot be empty.
fn matches<'p>(pattern: &str, path: &'p str) -> Option<Vec<&'p str>> {
    let mut ids = Vec::new();
    let segments_max =
        if pattern == files::BY_NAME { pattern.split('/').count() } else { usize::MAX };
    let mut segments = path.splitn(segments_max, '/');
    for expected in pattern.split('/') {
        let segment = segments.next()?;
        if expected == "{}" {
            if segment.is_empty() {
                return None;
            }
            ids.push(segment);
        } else if !expected.eq_ignore_ascii_case(segment) {
            return None;
        }
    }
    segments.next().is_none().then_some(ids)
}

/// Decodes `%XX` once. All other characters, including `+`, stay unchanged.
fn percent_decode(text: &str) -> Result<String, RouteError> {
    percent::decode(text).ok_or_else(|| RouteError::BrokenEncoding(echo(text)))
}
