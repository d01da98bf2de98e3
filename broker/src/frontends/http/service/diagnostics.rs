//! The device log and the log level (docs/start/troubleshooting.md) [choice: Azure IoT Hub sends such data to Azure Monitor].

use ironhub_api::replies::diagnostics::{DeviceLogPage, LogEntry};
use ironhub_api::requests::connections::GetConnections;
use ironhub_domain::HubError;
use ironhub_domain::console::Role;
use ironhub_domain::device_log::Selection;
use ironhub_domain::ids::DeviceId;
use ironhub_domain::json::TextFields;
use ironhub_domain::provisioning::RegistrationId;

use super::cluster::cluster;
use super::devices::top;
use super::request::{parameter, typed_reply};
use crate::frontends::http::access::Sender;
use crate::frontends::http::body::{self, JSON_BODY_BYTES_MAX};
use crate::frontends::http::errors::{HttpError, Reply};
use crate::frontends::http::operation::{
    Access, Call, Device, Json, OWNER, Operation, Path, Policy, READ, Subject,
};
use crate::links::merge_missing;
use crate::router::Router;

/// Number of entries of unidentified clients that are searched for the addresses of a device.
const SEARCHED_MAX: usize = 500;
/// Maximum number of entries of unidentified clients in the log of a device.
const UNIDENTIFIED_MAX: usize = 5;
/// Maximum number of refused registrations in the log of a device.
const REGISTRATIONS_MAX: usize = 5;
/// Time after which a changed log level ends, unless the request has another one.
const LOG_LEVEL_SECONDS: u64 = 15 * 60;
/// The longest time that a request can set.
const LOG_LEVEL_SECONDS_MAX: u64 = 30 * 24 * 3600;

/// The path and the token scope of the log of all clients.
const DEVICE_LOG: &str = "deviceLog";
const LOG_LEVEL_ACCESS: Access = Policy(OWNER, Path("logLevel"));

/// A change of the log level of all nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LogLevelChange {
    /// Only read it.
    None,
    /// Use this filter. With 0 seconds, it stays until the node stops.
    Set { filter: String, seconds: u64 },
    /// Return to the filter with which each node started.
    Reset,
}

pub(crate) const OPERATIONS: &[Operation] = &[
    Operation::new(
        "GET",
        &[DEVICE_LOG],
        "get_device_logs",
        Policy(READ, Path(DEVICE_LOG)),
        |call| Box::pin(get_all(call)),
    )
    .role(Role::Viewer)
    .doc(
        "Get the newest problems of all clients, or the entries of an address",
        &[(200, Json("DeviceLog"))],
    )
    .query(&[("address", "Text"), ("top", "Top")]),
    Operation::new(
        "GET",
        &["devices/{}/log"],
        "get_device_log",
        Policy(READ, Device("/log")),
        |call| Box::pin(get_device(call)),
    )
    .role(Role::Viewer)
    .doc(
        "Get the recent connects, disconnects and refusals of a device",
        &[(200, Json("DeviceLog"))],
    )
    .query(&[("top", "Top")]),
    Operation::new("GET", &["logLevel"], "get_log_level", LOG_LEVEL_ACCESS, |call| {
        Box::pin(change_level(call, LogLevelChange::None))
    })
    .doc("Get the log level of each node", &[(200, Json("LogLevels"))]),
    Operation::new("PUT", &["logLevel"], "put_log_level", LOG_LEVEL_ACCESS, |call| {
        Box::pin(put_level(call))
    })
    .doc("Change the log level of all nodes for some time", &[(200, Json("LogLevels"))])
    .body(Json("LogLevel"))
    .changes(Subject::Hub, "Changed the log level"),
    Operation::new("DELETE", &["logLevel"], "reset_log_level", LOG_LEVEL_ACCESS, |call| {
        Box::pin(change_level(call, LogLevelChange::Reset))
    })
    .doc("Return to the log level with which each node started", &[(200, Json("LogLevels"))])
    .changes(Subject::Hub, "Reset the log level"),
];

async fn get_all(call: Call<'_>) -> Result<Reply, HttpError> {
    let selection = match parameter(call.head, "address") {
        None => Selection::Problems,
        Some(address) => Selection::Address(address.parse().map_err(|_| {
            HubError::InvalidArgument("address must be an IP address without a port".into())
        })?),
    };
    let max = top(call.head.uri.query().unwrap_or_default())?;
    typed_reply(&cluster(&call)?.read_device_log(selection, max).await?)
}

/// A device that fails in the TLS handshake has not named itself yet. The response for a device that is not connected
/// therefore also has the entries of unidentified clients that may be this device.
async fn get_device(call: Call<'_>) -> Result<Reply, HttpError> {
    let device = DeviceId::new(call.id()).map_err(HubError::from)?;
    let cluster = cluster(&call)?;
    let max = top(call.head.uri.query().unwrap_or_default())?;
    let own = cluster.read_device_log(Selection::Device(device.clone()), max);
    let others = cluster.read_device_log(Selection::Unidentified, SEARCHED_MAX);
    let refusals = list_refused_registrations(&call.context.router, &call.sender, call.id());
    let (own, others, refusals) = tokio::join!(own, others, refusals);
    let mut log = own?;
    let others = others?;
    log.merge(refusals.entries, max);
    log.missing_nodes =
        merge_missing(log.missing_nodes, [others.missing_nodes, refusals.missing_nodes].concat());
    // The log must also work while the partition of the device has no leader.
    let connections = call.context.router.call(GetConnections { device }).await;
    let is_connected = connections.is_ok_and(|connections| !connections.is_empty());
    let may_read_all =
        matches!(&call.sender, Sender::Service(service) if service.may(READ, DEVICE_LOG));
    let others = if may_read_all && !is_connected { &others.entries[..] } else { &[] };
    log.unidentified = Some(select_related(&log.entries, others));
    typed_reply(&log)
}

/// The refusals since the last successful registration with the id of the device, as entries of the device log.
async fn list_refused_registrations(
    router: &Router,
    sender: &Sender,
    device: &str,
) -> DeviceLogPage {
    let may_read = matches!(sender, Sender::Service(service) if service.may(READ, "provisioning"));
    let Some(id) = RegistrationId::new(device).ok().filter(|_| may_read) else {
        return DeviceLogPage::default();
    };
    let (attempts, missing_nodes) = router.list_attempts(Some(id), REGISTRATIONS_MAX).await;
    let refusals = attempts.iter().map_while(|(node, attempt)| {
        let refusal = attempt.result.as_ref().err()?;
        let client = attempt.client;
        Some(LogEntry {
            time: attempt.time,
            first_time: attempt.time,
            count: 1,
            node: *node,
            event: "registration_refused".into(),
            cause: refusal.cause.label().into(),
            problem: true,
            message: format!("the registration was refused: {}", refusal.detail),
            fix: Some(refusal.cause.fix().into()),
            device_id: Some(device.into()),
            module_id: None,
            address: client.map(|client| client.address.ip().to_canonical().to_string()),
            port: client.map(|client| client.address.port()),
            protocol: client.map(|client| client.protocol.label().into()),
        })
    });
    DeviceLogPage { entries: refusals.collect(), unidentified: None, missing_nodes }
}

/// Selects the newest of `others` that follow the last entry of a device, from its addresses if any are known.
fn select_related(own: &[LogEntry], others: &[LogEntry]) -> Vec<LogEntry> {
    let since = own.last().map(|entry| entry.time);
    let has_address = own.iter().any(|entry| entry.address.is_some());
    let mut related: Vec<LogEntry> = (others.iter().rev())
        .filter(|other| Some(other.time) > since)
        .filter(|other| !has_address || own.iter().any(|entry| entry.address == other.address))
        .take(UNIDENTIFIED_MAX)
        .cloned()
        .collect();
    related.reverse();
    related
}

async fn put_level(mut call: Call<'_>) -> Result<Reply, HttpError> {
    let text = body::read(call.body.as_mut(), JSON_BODY_BYTES_MAX).await?;
    let (filter, seconds) = TextFields::read_body(&text, |body| {
        body.allow_only(&["filter", "seconds"])?;
        Ok((body.required_text("filter")?, body.number("seconds")?))
    })?;
    let seconds = seconds.unwrap_or(LOG_LEVEL_SECONDS);
    if seconds > LOG_LEVEL_SECONDS_MAX {
        let why = format!("seconds must be 0 to {LOG_LEVEL_SECONDS_MAX} (30 days)");
        return Err(HttpError::Json(why));
    }
    change_level(call, LogLevelChange::Set { filter, seconds }).await
}

async fn change_level(call: Call<'_>, change: LogLevelChange) -> Result<Reply, HttpError> {
    typed_reply(&cluster(&call)?.change_log_level(change).await?)
}
