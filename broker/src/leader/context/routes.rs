//! Routing of messages and events to the logs of endpoints. The destinations are determined before a command is
//! proposed, so a slow endpoint never delays an acknowledgement.

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use ironhub_cluster::partition::limits::COMMAND_BYTES_MAX;
use ironhub_domain::event::{AppProperty, D2cMessage, MessageSource, Origin, TableKey};
use ironhub_domain::ids::IdentityId;
use ironhub_domain::limits::{D2C_MESSAGE_BYTES_MAX, ROUTING_ENDPOINTS_MAX};
use ironhub_domain::partition::Stream;
use ironhub_domain::query::Row;
use ironhub_domain::routing::{Destination, Endpoint, EndpointKind, MessageView, RoutingTable};
use ironhub_domain::time::UnixMs;
use ironhub_domain::topics::Account;

use super::reserve_table_keys;
use crate::device_log::{self, Cause, Event, Report};
use crate::metrics::device as meters;
use crate::partition::commands;

/// Maximum bytes of messages in one command, including all copies.
const BUNDLE_BYTES: usize = COMMAND_BYTES_MAX * 3 / 4;

// A single message with all its copies must fit.
const _: () =
    assert!((D2C_MESSAGE_BYTES_MAX + 16 * 1024) * (ROUTING_ENDPOINTS_MAX + 1) < COMMAND_BYTES_MAX);

/// The routes of the hub, and the event log of each endpoint.
#[derive(Default)]
pub(crate) struct Routes {
    table: RoutingTable,
    /// By the index of the endpoint in the table.
    streams: Vec<Stream>,
    /// The log of an endpoint, and an event log that was its dead-letter endpoint.
    former_dead_letters: Vec<(Stream, Stream)>,
}

/// A copy of a message for one event log.
struct RoutedMessage {
    stream: Stream,
    message: D2cMessage,
}

impl Routes {
    /// `streams` are the logs of the endpoints, in the order of the table.
    pub(crate) fn new(table: RoutingTable, streams: Vec<Stream>) -> Self {
        Self { table, streams, former_dead_letters: Vec::new() }
    }

    pub(crate) fn with_former_dead_letters(
        self,
        former_dead_letters: Vec<(Stream, Stream)>,
    ) -> Self {
        Self { former_dead_letters, ..self }
    }

    pub(crate) fn table(&self) -> &RoutingTable {
        &self.table
    }

    /// The endpoints with their logs, without the built-in one.
    pub(crate) fn endpoint_streams(&self) -> impl Iterator<Item = (&Endpoint, Stream)> {
        self.table.endpoints().iter().zip(self.streams.iter().copied())
    }

    /// The logs of the built-in endpoint and of all others.
    pub(crate) fn all_streams(&self) -> Vec<Stream> {
        [&[Stream::BUILT_IN], &self.streams[..]].concat()
    }

    /// The same, and the logs that endpoints have for their own dead letters.
    pub(crate) fn stored_streams(&self) -> Vec<Stream> {
        self.all_streams()
            .into_iter()
            .chain(self.streams.iter().map(|own| own.dead_letters()))
            .collect()
    }

    /// An endpoint other than the built-in one, with its log.
    pub(crate) fn find(&self, name: &str) -> Option<(&Endpoint, Stream)> {
        self.endpoint_streams().find(|(endpoint, _)| endpoint.is_named(name))
    }

    /// The log of a name that the document uses. It was validated, so any unknown name is that of the built-in endpoint.
    fn resolve(&self, name: &str) -> Stream {
        self.find(name).map_or(Stream::BUILT_IN, |(_, stream)| stream)
    }

    /// The log of the dead-letter endpoint that an endpoint names.
    pub(crate) fn dead_letters(&self, endpoint: &Endpoint) -> Option<Stream> {
        endpoint.kind.dead_letters().map(|name| self.resolve(name))
    }

    /// The logs from which the dead letters of an endpoint can be sent again: its own one, and the event logs that it names or has named.
    pub(crate) fn dead_letter_logs(&self, endpoint: &Endpoint, own: Stream) -> Vec<Stream> {
        if endpoint.kind == EndpointKind::EventLog {
            return Vec::new();
        }
        let former =
            self.former_dead_letters.iter().filter(|(of, _)| *of == own).map(|(_, log)| *log);
        let named = BTreeSet::from_iter(former.chain(self.dead_letters(endpoint)));
        let is_event_log = |log: &Stream| {
            self.endpoint_streams()
                .all(|(other, stream)| stream != *log || other.kind == EndpointKind::EventLog)
        };
        named.into_iter().filter(is_event_log).chain([own.dead_letters()]).collect()
    }

    /// Whether this log gets dead letters, and no messages of routes.
    pub(crate) fn has_only_dead_letters(&self, stream: Stream) -> bool {
        self.find_waiting(stream).is_some_and(|(_, is_dead)| is_dead)
    }

    /// The endpoint for which the events after the stored cursor of a log wait, and whether they are dead letters.
    pub(crate) fn find_waiting(&self, stream: Stream) -> Option<(&Endpoint, bool)> {
        let mut routed = self.table.routing().routes.iter().flat_map(|route| &route.endpoints);
        let is_routed =
            stream == Stream::BUILT_IN || routed.any(|name| self.resolve(name) == stream);
        self.endpoint_streams().find_map(|(endpoint, own)| {
            let is_dead = !is_routed && self.dead_letter_logs(endpoint, own).contains(&stream);
            let is_backlog = own == stream && endpoint.kind != EndpointKind::EventLog;
            (is_dead || is_backlog).then_some((endpoint, is_dead))
        })
    }

    fn stream_of(&self, destination: Destination) -> Option<Stream> {
        match destination {
            Destination::BuiltIn => Some(Stream::BUILT_IN),
            Destination::Endpoint(index) => self.streams.get(index).copied(),
        }
    }

    /// Creates the copies of one message, with the enrichments of each endpoint.
    fn copies(
        &self,
        origin: &Origin,
        message: &D2cMessage,
        table_key: Option<TableKey>,
        now: UnixMs,
        twin: Option<&dyn Row>,
    ) -> Vec<RoutedMessage> {
        let view = MessageView::new(message, Some(origin), now, twin);
        let destinations = self.table.destinations(origin.source, &view);
        if destinations.iter().next().is_none() && is_drop_due(origin, Cause::NoRoute, now) {
            let id = message.system.message_id.as_ref();
            let detail = id.map(|id| format!("message id {id:?}")).unwrap_or_default();
            record_drop(origin, Cause::NoRoute, &detail);
        }
        let mut copies = Vec::new();
        for destination in destinations.iter() {
            let Some(stream) = self.stream_of(destination) else { continue };
            let mut message = message.clone();
            let enrichments = self.table.enrich(destination, &view);
            message.properties.extend(
                enrichments
                    .into_iter()
                    .map(|(name, value)| AppProperty { name, value: Some(value) }),
            );
            // The clients of an account are in many partitions, whose logs all have the same sequence numbers.
            if let Destination::Endpoint(index) = destination
                && let EndpointKind::Postgres(_) = self.table.endpoints()[index].kind
                && let Some(key) = table_key
                    .or_else(|| Account::is_identity(&origin.device).then(|| reserve_table_keys(1)))
            {
                key.attach_to(&mut message);
            }
            copies.push(RoutedMessage { stream, message });
        }
        if copies.is_empty() {
            meters::count_unrouted();
        }
        copies
    }

    /// Encodes the copies as batches, one for each log, in the order of the messages.
    fn batches(origin: &Origin, copies: Vec<RoutedMessage>, now: UnixMs) -> Vec<(Stream, Bytes)> {
        let mut logs: Vec<(Stream, Vec<D2cMessage>)> = Vec::new();
        for RoutedMessage { stream, message } in copies {
            match logs.iter_mut().find(|(known, _)| *known == stream) {
                Some((_, messages)) => messages.push(message),
                None => logs.push((stream, vec![message])),
            }
        }
        logs.into_iter()
            .map(|(stream, messages)| (stream, commands::append_events(origin, now, &messages)))
            .collect()
    }

    /// Encodes the commands that store messages of one sender, in order. Returns none if no route selects the messages.
    pub(super) fn encode_messages(
        &self,
        origin: &Origin,
        messages: &[D2cMessage],
        table_key: Option<TableKey>,
        now: UnixMs,
        twin: Option<&dyn Row>,
    ) -> Vec<Bytes> {
        let mut bundles = Vec::new();
        let mut copies = Vec::new();
        let mut bytes = 0;
        for (index, message) in messages.iter().enumerate() {
            let more =
                self.copies(origin, message, table_key.map(|first| first.plus(index)), now, twin);
            let more_bytes = more.iter().map(|copy| copy.message.counted_size()).sum::<usize>();
            if bytes + more_bytes > BUNDLE_BYTES && bytes > 0 {
                bundles.push(std::mem::take(&mut copies));
                bytes = 0;
            }
            bytes += more_bytes;
            copies.extend(more);
        }
        bundles.push(copies);
        bundles
            .into_iter()
            .filter(|copies| !copies.is_empty())
            .map(|copies| commands::bundle(None, &Self::batches(origin, copies, now)))
            .collect()
    }

    /// Encodes one message for the logs to which it is routed.
    pub(crate) fn encode_batches(
        &self,
        origin: &Origin,
        message: &D2cMessage,
        now: UnixMs,
        twin: Option<&dyn Row>,
    ) -> Vec<(Stream, Bytes)> {
        let view = MessageView::new(message, Some(origin), now, twin);
        if self.table.destinations(origin.source, &view).is_empty() {
            return Vec::new();
        }
        Self::batches(origin, self.copies(origin, message, None, now, twin), now)
    }

    /// Encodes a change together with its event. The event is stored in all logs to which it is routed.
    pub(super) fn encode_change(
        &self,
        change: Bytes,
        origin: &Origin,
        event: &D2cMessage,
        now: UnixMs,
        twin: Option<&dyn Row>,
    ) -> Bytes {
        let copies = self.copies(origin, event, None, now, twin);
        if copies.is_empty() {
            return change;
        }
        commands::bundle(Some(&change), &Self::batches(origin, copies, now))
    }
}

/// Whether a dropped message is the first telemetry of its sender with this cause in this second. Dropping can be
/// intended, so the other messages must not wait for the lock of the device log. Senders that share a slot are only
/// recorded more often.
fn is_drop_due(origin: &Origin, cause: Cause, now: UnixMs) -> bool {
    static RECENT: [AtomicU64; 1024] = [const { AtomicU64::new(0) }; 1024];
    if origin.source != MessageSource::Telemetry {
        return false;
    }
    let mut hasher = DefaultHasher::new();
    (&origin.device, &origin.module, cause as u8).hash(&mut hasher);
    let sender = hasher.finish();
    let mark = sender ^ (now.0 / 1000);
    RECENT[sender as usize % RECENT.len()].swap(mark, Ordering::Relaxed) != mark
}

/// Writes dropped telemetry to the device log. The device has received an acknowledgement and cannot know.
#[cold]
fn record_drop(origin: &Origin, cause: Cause, detail: &str) {
    let identity = IdentityId { device: origin.device.clone(), module: origin.module.clone() };
    device_log::record(Report::new(Event::MessageRefused, cause, detail).with_identity(identity));
}
