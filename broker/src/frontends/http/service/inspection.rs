//! The activity of a device, its stored messages, and their destinations (docs/features/console.md) [choice: Azure IoT Hub has
//! nothing like it].

use futures_util::{StreamExt, TryStreamExt, stream};
use ironhub_api::replies::Json;
use ironhub_api::replies::inspection::{DeviceSeries, MessagePage};
use ironhub_api::requests::inspection::{
    FindMessages, ListC2d, Search, SearchResult, TraceMessage, WatchDevice,
};
use ironhub_domain::HubError;
use ironhub_domain::console::Role;
use ironhub_domain::event::MessageKey;
use ironhub_domain::ids::{DeviceId, PartitionId};
use ironhub_domain::partition::KeyHash;
use ironhub_domain::time::UnixMs;
use ironhub_domain::topics::Account;
use ironhub_domain::version::ClusterVersion;

use super::devices::top;
use super::event_logs::find_stream;
use super::request::{parameter, typed_reply};
use crate::frontends::http::errors::{HttpError, Reply};
use crate::frontends::http::operation::{
    Access, Call, Device, OBJECT, Operation, Path, Policy, SERVICE,
};
use crate::router::Router;

/// Default and maximum number of messages in a response.
pub(super) const MESSAGES_MAX: usize = 100;

/// The same for the messages from which a response takes numbers.
const POINTS_MAX: usize = 1000;

/// Maximum length of the parameter `contains`.
const TEXT_BYTES_MAX: usize = 256;
/// Number of partitions that one request searches at the same time.
const SEARCHES_MAX: usize = 8;

/// A token for a single device is not enough: a trace shows the routes of the hub, and a recording uses one of few places.
const ACCESS: Access = Policy(SERVICE, Path("messages"));

pub(crate) const OPERATIONS: &[Operation] = &[
    Operation::new("GET", &["devices/{}/activity"], "watch_device", ACCESS, |call| {
        Box::pin(watch(call))
    })
    .role(Role::Operator)
    .doc("Record what happens between a device and the hub, and get the newest entries", OBJECT)
    .query(&[("after", "Text"), ("contains", "Text")]),
    Operation::new("GET", &["messages"], "find_messages", ACCESS, |call| Box::pin(find(call)))
        .role(Role::Operator)
        .doc("Find stored messages, the newest first", OBJECT)
        .query(&[
            ("log", "Text"),
            ("deviceId", "Id"),
            ("messageId", "Text"),
            ("contains", "Text"),
            ("before", "Text"),
            ("top", "Top"),
        ]),
    Operation::new("GET", &["devices/{}/series"], "get_series", ACCESS, |call| {
        Box::pin(series(call))
    })
    .role(Role::Operator)
    .doc("Get the numbers in the newest messages of a device, for charts", OBJECT)
    .query(&[("before", "Text"), ("top", "Top")]),
    Operation::new("GET", &["devices/{}/traces/{}"], "trace_message", ACCESS, |call| {
        Box::pin(trace(call))
    })
    .role(Role::Operator)
    .doc("Get a message with the results of its routes and deliveries", OBJECT),
    Operation::new(
        "GET",
        &["devices/{}/commands"],
        "list_c2d",
        Policy(SERVICE, Device("/commands")),
        |call| Box::pin(list_queue(call)),
    )
    .role(Role::Operator)
    .doc("List the messages in the queue of a device, without delivering them", OBJECT),
];

async fn watch(call: Call<'_>) -> Result<Reply, HttpError> {
    let parse = |text: &str| {
        let (recording, number) = text.split_once('-')?;
        Some((recording.parse().ok()?, number.parse().ok()?))
    };
    let request = WatchDevice {
        device: call.identity()?.device,
        after: read(&call, "after", "the value of next in an earlier response", parse)?,
        word: parameter(call.head, "contains").unwrap_or_default(),
    };
    typed_reply(&call.context.router.call(request).await?.0)
}

async fn find(call: Call<'_>) -> Result<Reply, HttpError> {
    let search = read_search(&call, MESSAGES_MAX)?;
    typed_reply(&search_messages(&call.context.router, search).await?)
}

async fn series(call: Call<'_>) -> Result<Reply, HttpError> {
    let device = Some(call.identity()?.device);
    let search = Search { device, wants_numbers: true, ..read_search(&call, POINTS_MAX)? };
    let MessagePage { messages, before } = search_messages(&call.context.router, search).await?;
    let mut reply = DeviceSeries { before, ..DeviceSeries::default() };
    for message in messages.into_iter().rev() {
        for (name, value) in message.numbers {
            reply.series.entry(name).or_default().push((message.time.0, value));
        }
    }
    typed_reply(&reply)
}

pub(super) fn read_search(call: &Call<'_>, max: usize) -> Result<Search, HttpError> {
    let log = parameter(call.head, "log");
    let expected = format!("at most {TEXT_BYTES_MAX} bytes long");
    let text = read(call, "contains", &expected, |text| {
        (text.len() <= TEXT_BYTES_MAX).then(|| text.to_owned())
    })?;
    Ok(Search {
        device: read(call, "deviceId", "a device id", |id| DeviceId::new(id).ok())?,
        message_id: parameter(call.head, "messageId"),
        before: read_before(call)?,
        max: top(call.head.uri.query().unwrap_or_default())?.min(max),
        stream: log.map(|log| find_stream(&call.context.router, &log)).transpose()?,
        text: text.filter(|text| !text.is_empty()),
        dead_letters_of: None,
        wants_numbers: false,
    })
}

pub(super) fn read_before(call: &Call<'_>) -> Result<Option<UnixMs>, HubError> {
    read(call, "before", "an ISO 8601 time", UnixMs::parse_iso8601)
}

/// The partitions that can have messages of a sender, also from before a split. The clients of an account are in all of them.
fn list_partitions(router: &Router, sender: Option<&DeviceId>) -> Vec<PartitionId> {
    match sender.filter(|sender| !Account::is_identity(sender)) {
        Some(device) => router.layout().list_history(KeyHash::of(device.as_str())),
        None => PartitionId::devices(router.partitions()).collect(),
    }
}

pub(super) async fn search_messages(
    router: &Router,
    search: Search,
) -> Result<MessagePage, HubError> {
    if search.needs_logs() {
        router.cluster_version().require(ClusterVersion::V0_2, "this search")?;
    }
    let mut results = stream::iter(list_partitions(router, search.device.as_ref()))
        .map(|partition| router.call(FindMessages { partition, search: search.clone() }))
        .buffer_unordered(SEARCHES_MAX);
    let mut page = SearchResult::default();
    while let Some(result) = results.try_next().await? {
        merge(&mut page, result, search.max);
    }
    let messages = page.messages.into_iter().map(|Json(message)| message).collect();
    Ok(MessagePage { messages, before: page.complete_from })
}

/// Keeps the newest messages, down to a time from which none is missing. Those of one millisecond stay together, so that the
/// next page can start at a time.
fn merge(page: &mut SearchResult, mut more: SearchResult, max: usize) {
    // Within a millisecond, later messages of a log come first.
    more.messages.reverse();
    page.messages.append(&mut more.messages);
    page.messages.sort_by_key(|Json(message)| std::cmp::Reverse(message.time));
    let cut =
        page.messages.get(max).and(page.messages.get(max - 1)).map(|Json(message)| message.time);
    let from = page.complete_from.max(more.complete_from).max(cut);
    page.messages.retain(|Json(message)| Some(message.time) >= from);
    page.complete_from = from;
}

async fn trace(call: Call<'_>) -> Result<Reply, HttpError> {
    let name = call.name();
    let not_found = || HttpError::not_found("message", name);
    let key = MessageKey::parse(name).ok_or_else(not_found)?;
    let (router, device) = (&call.context.router, call.identity()?.device);
    let mut found = None;
    for partition in list_partitions(router, Some(&device)) {
        let Some(Json(trace)) =
            router.call(TraceMessage { device: device.clone(), key, partition }).await?
        else {
            continue;
        };
        if trace.destinations.iter().any(|destination| destination.sequence_number.is_some()) {
            return typed_reply(&trace);
        }
        found.get_or_insert(trace);
    }
    typed_reply(&found.ok_or_else(not_found)?)
}

async fn list_queue(call: Call<'_>) -> Result<Reply, HttpError> {
    typed_reply(&call.context.router.call(ListC2d { device: call.identity()?.device }).await?.0)
}

/// Reads an optional query parameter.
pub(super) fn read<T>(
    call: &Call<'_>,
    name: &str,
    expected: &str,
    parse: impl Fn(&str) -> Option<T>,
) -> Result<Option<T>, HubError> {
    let invalid = || HubError::InvalidArgument(format!("{name} must be {expected}"));
    parameter(call.head, name).map(|text| parse(&text).ok_or_else(invalid)).transpose()
}

#[cfg(test)]
mod tests {
    use ironhub_api::replies::inspection::MessagePreview;

    use super::*;

    #[test]
    fn a_page_ends_where_a_message_could_be_missing() {
        let result = |times: &[u64], from: Option<u64>| SearchResult {
            messages: times
                .iter()
                .map(|time| Json(MessagePreview { time: UnixMs(*time), ..Default::default() }))
                .collect(),
            complete_from: from.map(UnixMs),
        };
        for (parts, times, before) in [
            ([result(&[1], None), result(&[2], None)], vec![2, 1], None),
            ([result(&[1, 9], None), result(&[], Some(5))], vec![9], Some(5)),
            ([result(&[1, 7, 9], None), result(&[7, 8], None)], vec![9, 8, 7, 7], Some(7)),
        ] {
            let mut page = SearchResult::default();
            parts.into_iter().for_each(|part| merge(&mut page, part, 3));
            let found: Vec<_> = page.messages.iter().map(|Json(message)| message.time.0).collect();
            assert_eq!((found, page.complete_from), (times, before.map(UnixMs)));
        }
    }
}
