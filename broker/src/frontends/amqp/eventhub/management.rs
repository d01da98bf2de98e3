//! Handles READ requests to `$management` (service-protocols.md 4.3).

use std::sync::Arc;

use futures_util::FutureExt;
use futures_util::future::{LocalBoxFuture, ready};
use ironhub_domain::ids::PartitionId;
use ironhub_domain::partition::EventLog;
use ironhub_wire::amqp::{Array, Map, Text, Value, condition};

use super::receive::find_partition;
use super::render::{last_offset, last_sequence};
use super::{missing, no_partition};
use crate::frontends::amqp::requests::{Request, Response};
use crate::frontends::amqp::{address, errors, long};
use crate::leader::event_source::EventSource;

const EVENT_HUB: &str = "com.microsoft:eventhub";
const PARTITION: &str = "com.microsoft:partition";

/// Returns the properties of an event hub or partition.
pub(crate) fn answer(
    request: &Request,
    source: &dyn EventSource,
) -> LocalBoxFuture<'static, Response> {
    let response = match (request.text("operation"), request.text("type")) {
        (Some("READ"), Some(EVENT_HUB)) => Response::ok(Value::Map(event_hub(source))),
        (Some("READ"), Some(PARTITION)) => return partition(request, source),
        (Some("READ"), other) => {
            let text = format!("type {:?} is not supported", other.unwrap_or(""));
            Response::error(400, Some(condition::ARGUMENT_ERROR), &text)
        }
        (other, _) => {
            let text = format!("operation {:?} is not supported, only READ", other.unwrap_or(""));
            Response::error(400, Some(condition::NOT_ALLOWED), &text)
        }
    };
    ready(response).boxed_local()
}

/// Finds an event log by name. `built_in` is the built-in event log.
pub(crate) fn find(built_in: &Arc<dyn EventSource>, name: &str) -> Option<Arc<dyn EventSource>> {
    let path = address::relative(name);
    let is_built_in =
        address::is_exactly_built_in(name) || path.eq_ignore_ascii_case(built_in.entity_name());
    if is_built_in { Some(built_in.clone()) } else { built_in.other(path) }
}

/// Returns the event log that a request names. Requests without a name refer to the built-in one.
pub(crate) fn requested_log(
    request: &Request,
    built_in: &Arc<dyn EventSource>,
) -> Result<Arc<dyn EventSource>, Response> {
    let Some(name) = request.text("name") else { return Ok(built_in.clone()) };
    find(built_in, name).ok_or_else(|| {
        Response::error(404, Some(condition::NOT_FOUND), &missing("event hub", name))
    })
}

/// Paths of the `$management` node of an event log, to compare with the scope of a token.
pub(crate) fn management_paths(source: &dyn EventSource) -> Vec<String> {
    let mut paths = vec![format!("{}/$management", source.entity_name())];
    if source.is_built_in() {
        paths.push(format!("{}/$management", address::BUILT_IN));
    }
    paths
}

fn event_hub(source: &dyn EventSource) -> Map {
    let ids = PartitionId::devices(source.partition_count()).map(|id| Text::from(id.to_string()));
    Map::default()
        .with_string_key("name", text(source.entity_name()))
        .with_string_key("type", Value::string(EVENT_HUB))
        .with_string_key("created_at", Value::Timestamp(long(source.created_at().0)))
        .with_string_key("partition_count", Value::Int(source.partition_count() as i32))
        .with_string_key("partition_ids", Value::Array(Array::strings(ids)))
        .with_string_key("georeplication_factor", Value::Int(1))
}

fn partition(request: &Request, source: &dyn EventSource) -> LocalBoxFuture<'static, Response> {
    let id = request.text("partition").unwrap_or("");
    let Some(partition) = find_partition(source, id) else {
        let text = no_partition(source, id);
        return ready(Response::error(404, Some(condition::ARGUMENT_OUT_OF_RANGE), &text))
            .boxed_local();
    };
    let name = text(source.entity_name());
    let respond = move |log| match log {
        Ok(log) => describe_partition(name, &partition.to_string(), log),
        Err(error) => Response::error(503, Some(errors::condition(&error)), &error.to_string()),
    };
    source.bounds(partition).map(respond).boxed_local()
}

fn describe_partition(name: Value, id: &str, log: EventLog) -> Response {
    let map = Map::default()
        .with_string_key("name", name)
        .with_string_key("type", Value::string(PARTITION))
        .with_string_key("partition", text(id))
        .with_string_key("begin_sequence_number", Value::Long(long(log.first_sequence)))
        .with_string_key("last_enqueued_sequence_number", Value::Long(last_sequence(&log)))
        // Epochs exist only with geo-replication, but the Rust SDK requires these members.
        .with_string_key("begin_sequence_number_epoch", Value::Int(-1))
        .with_string_key("last_enqueued_sequence_number_epoch", Value::Int(-1))
        .with_string_key("last_enqueued_offset", text(&last_offset(&log)))
        .with_string_key("last_enqueued_time_utc", Value::Timestamp(long(log.last_enqueued.0)))
        .with_string_key(
            "is_partition_empty",
            Value::Bool(log.first_sequence == log.next_sequence),
        );
    Response::ok(Value::Map(map))
}

fn text(text: &str) -> Value {
    Value::String(Text::from(text))
}
