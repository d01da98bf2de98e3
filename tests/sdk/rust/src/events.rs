//! Events through `azure_messaging_eventhubs`. Requests and answers are those of `../go/events.go`.

use std::{
    collections::BTreeMap,
    time::{Duration, SystemTime},
};

use azure_messaging_eventhubs::{
    ConsumerClient, OpenReceiverOptions, RetryOptions, StartLocation, StartPosition,
    models::{AmqpSimpleValue, AmqpTransport, AmqpValue, ReceivedEventData},
};
use base64::{Engine, prelude::BASE64_STANDARD};
use futures::StreamExt;
use serde::Deserialize;
use serde_json::{Map, Value, json};

use crate::Result;

/// The events to read: those of the given partitions, or all that there are.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Request {
    connection_string: String,
    group: String,
    #[serde(default)]
    web_socket: bool,
    partitions: Option<BTreeMap<String, Partition>>,
}

#[derive(Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Partition {
    #[serde(default)]
    position: Position,
    owner_level: Option<i64>,
}

/// One of the first three, or the oldest event.
#[derive(Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Position {
    offset: Option<String>,
    sequence_number: Option<i64>,
    /// Milliseconds since 1970.
    enqueued: Option<u64>,
    #[serde(default)]
    earliest: bool,
    #[serde(default)]
    inclusive: bool,
}

impl From<Position> for StartPosition {
    fn from(position: Position) -> Self {
        let location = if let Some(offset) = position.offset {
            StartLocation::Offset(offset)
        } else if let Some(number) = position.sequence_number {
            StartLocation::SequenceNumber(number)
        } else if let Some(enqueued) = position.enqueued {
            StartLocation::EnqueuedTime(SystemTime::UNIX_EPOCH + Duration::from_millis(enqueued))
        } else if position.earliest {
            StartLocation::Earliest
        } else {
            StartLocation::Latest
        };
        Self { location, inclusive: position.inclusive }
    }
}

/// Reads each partition from its position to the last event that it had at the start.
pub async fn read(request: Request) -> Result<Value> {
    let transport = if request.web_socket { AmqpTransport::WebSocket } else { AmqpTransport::Tcp };
    let client = ConsumerClient::builder()
        .with_consumer_group(request.group)
        .with_transport(transport)
        .with_retry_options(RetryOptions { max_retries: 0, ..Default::default() })
        .open_with_connection_string(&request.connection_string, None)
        .await?;
    let hub = client.get_eventhub_properties().await?;
    let mut properties = Map::new();
    let mut events = Map::new();
    for id in hub.partition_ids {
        let known = client.get_partition_properties(&id).await?;
        let first = known.beginning_sequence_number;
        let last = known.last_enqueued_sequence_number;
        let offset = known.last_enqueued_offset;
        let empty = known.is_empty;
        properties.insert(
            id.clone(),
            json!({ "first": first, "last": last, "offset": offset, "empty": empty }),
        );
        let wanted = match &request.partitions {
            None => {
                let position = Position { earliest: true, ..Default::default() };
                Partition { position, owner_level: None }
            }
            Some(partitions) => match partitions.get(&id) {
                Some(partition) => partition.clone(),
                None => continue,
            },
        };
        let found = if empty { vec![] } else { read_partition(&client, &id, wanted, last).await? };
        events.insert(id, found.into());
    }
    client.close().await?;
    Ok(json!({ "name": hub.name, "partitions": properties, "events": events }))
}

/// The events from the position to the sequence number `last`.
async fn read_partition(
    client: &ConsumerClient,
    id: &str,
    wanted: Partition,
    last: i64,
) -> Result<Vec<Value>> {
    let options = OpenReceiverOptions {
        owner_level: wanted.owner_level,
        start_position: Some(wanted.position.into()),
        ..Default::default()
    };
    let receiver = client.open_receiver_on_partition(id.to_owned(), Some(options)).await?;
    let mut found = Vec::new();
    let mut events = receiver.stream_events();
    while let Some(event) = events.next().await {
        let event = event?;
        found.push(record(id, &event));
        if event.sequence_number() >= Some(last) {
            break;
        }
    }
    drop(events);
    receiver.close().await?;
    Ok(found)
}

/// The shape of the records in `eventhub.py`.
fn record(partition: &str, event: &ReceivedEventData) -> Value {
    let mut system: Map<String, Value> = event
        .system_properties()
        .iter()
        .map(|(name, value)| (name.clone(), plain(value.clone())))
        .collect();
    if let Some(sent) = event.raw_amqp_message().properties.clone() {
        let values = [
            ("message-id", sent.message_id.map(AmqpValue::from)),
            ("correlation-id", sent.correlation_id.map(AmqpValue::from)),
            ("user-id", sent.user_id.map(AmqpValue::from)),
            ("content-type", sent.content_type.map(AmqpValue::from)),
            ("content-encoding", sent.content_encoding.map(AmqpValue::from)),
            ("absolute-expiry-time", sent.absolute_expiry_time.map(AmqpValue::from)),
            ("creation-time", sent.creation_time.map(AmqpValue::from)),
        ];
        let values = values.into_iter().filter_map(|(name, value)| Some((name, value?)));
        system.extend(values.map(|(name, value)| (name.to_owned(), plain(value))));
    }
    let data = event.event_data();
    let app: Map<String, Value> = data
        .properties()
        .into_iter()
        .flatten()
        .map(|(name, value)| match value {
            AmqpSimpleValue::String(text) => (name.clone(), text.clone().into()),
            other => (name.clone(), format!("{other:?}").into()),
        })
        .collect();
    json!({
        "partition": partition,
        "sequence": event.sequence_number(),
        "offset": event.offset(),
        "enqueued": event.enqueued_time().map(milliseconds),
        "key": event.partition_key(),
        "body": BASE64_STANDARD.encode(data.body().unwrap_or_default()),
        "app": app,
        "device": system.get("iothub-connection-device-id"),
        "system": system,
    })
}

/// Converts a value for JSON: bytes to text, times to milliseconds.
fn plain(value: AmqpValue) -> Value {
    match value {
        AmqpValue::String(text) => text.into(),
        AmqpValue::Symbol(text) => text.0.into(),
        AmqpValue::Binary(bytes) => String::from_utf8_lossy(&bytes).into(),
        AmqpValue::TimeStamp(time) => time.0.map(milliseconds).into(),
        AmqpValue::Int(number) => number.into(),
        AmqpValue::Long(number) => number.into(),
        other => format!("{other:?}").into(),
    }
}

fn milliseconds(time: SystemTime) -> u64 {
    let since = time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    since.as_millis().try_into().unwrap_or(u64::MAX)
}
