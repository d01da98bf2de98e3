//! A receiver of the events of a partition, from a start position on, as far as the client grants credit.
//!
//! ```text
//! Starting (finds its position) -> Ready <-> Reading (disk)      Ready -> Tail (waits for new events) -> Ready
//! ```
//!
//! The hub replies to the attach after it has found the position, because clients ignore errors that follow a successful
//! attach: they attach again at once, without telling their program.
//!
//! Events are read only if the client has granted credit and has read the previous output. A slow client therefore uses
//! the memory of at most one read. Transfers are pre-settled, because some clients never settle (service-protocols.md
//! 4.4).

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use ironhub_domain::HubError;
use ironhub_domain::event::{Event, StartPosition};
use ironhub_domain::partition::EventLog;
use ironhub_domain::time::UnixMs;
use ironhub_traces::Destination;
use ironhub_wire::amqp::performative::SenderSettleMode;
use ironhub_wire::amqp::{
    Attach, AttachReply, Connection, Error, LinkId, SendError, Symbol, condition,
};
use tokio::sync::{oneshot, watch};
use tokio::task::{JoinHandle, spawn_blocking};

use super::filter::start_position;
use super::render::render;
use super::{missing, no_partition};
use crate::frontends::amqp::{address, errors, metrics};
use crate::leader::event_source::{
    Claim, EventSource, ReceiverError, ReceiverKey, Receivers, Registration,
};

/// Size of the events in one read, encoded.
const READ_BYTES: usize = 32 * 1024;
/// Output buffer size above which receivers wait until the client has read data.
const OUTPUT_BYTES_MAX: usize = 64 * 1024;
/// Bytes that a receiver sends before the other receivers of its connection have their turn.
const TURN_BYTES: usize = 16 * 1024;
/// Events that are at most this far from the end of the log are still in memory, so reading them does not block the
/// thread.
const RECENT_EVENTS: u64 = 1_024;
/// The announced `max-message-size`: the largest event with its annotations and properties.
const MESSAGE_BYTES_MAX: u64 = 1024 * 1024;
/// Maximum length of a receiver name in error descriptions, in characters.
const NAME_CHARS_MAX: usize = 64;

const RUNTIME_METRIC: &str = "com.microsoft:enable-receiver-runtime-metric";

/// An event receiver.
pub(crate) struct Receiver {
    /// The attach of the client and the reply, until it is sent.
    attaching: Option<Box<(Attach, AttachReply)>>,
    source: Arc<dyn EventSource>,
    partition: u32,
    group: Box<str>,
    /// Sequence number of the next event to read.
    next: u64,
    pending: std::vec::IntoIter<Event>,
    /// See [`Receiver::buffered_bytes`].
    buffered_bytes: usize,
    state: State,
    watch: watch::Receiver<EventLog>,
    /// `None` until the start position is found.
    registered: Option<Registered>,
    runtime_metrics: bool,
    drain: bool,
}

type Registered = (Registration, oneshot::Receiver<ReceiverError>);

/// Registers a receiver. This detaches the receivers that it replaces, so the attach must not be refused afterwards.
type Register = Box<dyn Fn() -> Result<Registered, Error>>;

enum State {
    Starting(JoinHandle<Result<u64, HubError>>, Register),
    Ready,
    Reading(JoinHandle<Result<Vec<Event>, HubError>>),
    /// Resolves to false if there will be no more events.
    Tail(Pin<Box<dyn Future<Output = bool>>>),
}

/// Checks the request of a client and registers its receiver, which replies to the attach when it has found its start
/// position. The caller has checked the event hub. `built_in` is the event hub that knows the others.
pub(crate) fn attach(
    source: &Arc<dyn EventSource>,
    built_in: &Arc<dyn EventSource>,
    receivers: &Receivers,
    attach: &Attach,
    group: &str,
    partition: &str,
) -> Result<Receiver, Error> {
    if !source.has_consumer_group(group) {
        return Err(Error::new(condition::NOT_FOUND, missing("consumer group", group)));
    }
    let number = parse_partition(partition).filter(|number| *number < source.partition_count());
    let found = number.and_then(|number| Some((number, source.watch(number)?)));
    let Some((partition, mut watch)) = found else {
        let text = no_partition(source.as_ref(), partition);
        return Err(Error::new(condition::ARGUMENT_OUT_OF_RANGE, text));
    };
    source.check_readable(partition).map_err(|error| errors::error(&error))?;
    let position = start_position(attach.source.as_ref())?;
    // In a restored log, only the reader knows whether a position after the end is that of a lost event.
    let log = *watch.borrow();
    if log.restore_offset().is_none() {
        log.check_position(position).map_err(position_error)?;
    }
    watch.mark_unchanged();
    let register = register(source.log(), built_in, receivers, group, partition, claim(attach)?);
    let (state, next, registered) = match position {
        StartPosition::Earliest | StartPosition::Latest | StartPosition::Sequence { .. } => {
            let next = source.resolve(partition, position).map_err(position_error)?;
            (State::Ready, next, Some(register()?))
        }
        StartPosition::Offset { .. } | StartPosition::EnqueuedTime { .. } => {
            let source = source.clone();
            let search = spawn_blocking(move || source.resolve(partition, position));
            (State::Starting(search, register), 0, None)
        }
    };
    let runtime_metrics =
        attach.desired_capabilities.iter().any(|wanted| *wanted == RUNTIME_METRIC);
    let granted = runtime_metrics.then_some(Symbol::from_static(RUNTIME_METRIC));
    metrics::add_receiver();
    let reply = AttachReply {
        snd_settle_mode: Some(SenderSettleMode::Settled),
        max_message_size: MESSAGE_BYTES_MAX,
        offered_capabilities: granted.into_iter().collect(),
        ..AttachReply::default()
    };
    Ok(Receiver {
        attaching: Some(Box::new((attach.clone(), reply))),
        source: source.clone(),
        partition,
        group: group.into(),
        next,
        pending: Vec::new().into_iter(),
        buffered_bytes: 0,
        state,
        watch,
        registered,
        runtime_metrics,
        drain: false,
    })
}

fn register(
    log: u32,
    built_in: &Arc<dyn EventSource>,
    receivers: &Receivers,
    group: &str,
    partition: u32,
    claim: Claim,
) -> Register {
    let built_in = built_in.clone();
    let receivers = receivers.clone();
    let group = group.to_owned();
    Box::new(move || {
        let key = ReceiverKey::new(log, &group, partition);
        let registered = receivers.admit(key, claim.clone())?;
        // Deleted after the first check, but before this receiver was registered.
        if !built_in.has_log(log) || !built_in.has_consumer_group(&group) {
            let text = format!("the event hub or its consumer group {group:?} was not found");
            return Err(Error::new(condition::NOT_FOUND, text));
        }
        Ok(registered)
    })
}

/// Without the prefix of invalid arguments, because programs search for Azure's text.
fn position_error(error: HubError) -> Error {
    match error {
        HubError::InvalidArgument(text) => Error::new(condition::ARGUMENT_ERROR, text),
        error => errors::error(&error),
    }
}

/// Parses a decimal partition id, without sign or leading zeros.
pub(super) fn parse_partition(text: &str) -> Option<u32> {
    let number: u32 = text.parse().ok()?;
    (number.to_string() == text).then_some(number)
}

fn claim(attach: &Attach) -> Result<Claim, Error> {
    let Some(properties) = &attach.properties else { return Ok(Claim::default()) };
    let epoch = match properties.get("com.microsoft:epoch") {
        None | Some(ironhub_wire::amqp::Value::Null) => None,
        Some(value) => Some(value.as_integer().filter(|epoch| *epoch >= 0).ok_or_else(|| {
            Error::new(
                condition::ARGUMENT_ERROR,
                "the epoch must be an integer of at least 0".to_owned(),
            )
        })?),
    };
    let name = properties.text("com.microsoft:receiver-name");
    let name = name.map(|name| name.chars().take(NAME_CHARS_MAX).collect());
    Ok(Claim { name, epoch })
}

impl Receiver {
    /// All paths of its partition, to compare with the scope of a token.
    pub(crate) fn paths(&self) -> Vec<String> {
        paths(&*self.source, &self.group, &self.partition.to_string())
    }

    /// The attach of the client, if the hub has not replied to it yet.
    pub(crate) fn attaching(&self) -> Option<&Attach> {
        self.attaching.as_deref().map(|(attach, _)| attach)
    }

    /// Memory of the last read, until all its events are sent.
    pub(crate) fn buffered_bytes(&self) -> usize {
        self.buffered_bytes
    }

    /// Discards events that were read but not sent. They are read again later.
    pub(crate) fn discard_buffer(&mut self) {
        if let Some(first) = self.pending.as_slice().first() {
            self.next = first.sequence;
            (self.pending, self.buffered_bytes) = (Vec::new().into_iter(), 0);
            self.state = State::Ready;
        }
    }

    /// Handles new credit. With `drain`, the receiver sends the available events and returns the remaining credit. The
    /// last flow frame counts.
    pub(crate) fn drain(&mut self, drain: bool) {
        self.drain = drain;
    }

    /// Returns true if there is something to send. `Err` detaches the receiver.
    pub(crate) fn poll(&mut self, cx: &mut Context<'_>) -> Result<bool, Error> {
        if let Some((_, evicted)) = &mut self.registered
            && let Poll::Ready(Ok(stolen)) = Pin::new(evicted).poll(cx)
        {
            return Err(stolen.into());
        }
        match &mut self.state {
            State::Ready => Ok(false),
            State::Starting(search, register) => {
                let Poll::Ready(found) = Pin::new(search).poll(cx) else { return Ok(false) };
                self.next = flatten_join(found).map_err(position_error)?;
                self.registered = Some(register()?);
                self.state = State::Ready;
                Ok(true)
            }
            State::Reading(read) => {
                let Poll::Ready(events) = Pin::new(read).poll(cx) else { return Ok(false) };
                let events = flatten_join(events).map_err(|error| errors::error(&error))?;
                self.take(events);
                Ok(true)
            }
            State::Tail(change) => {
                let Poll::Ready(more) = change.as_mut().poll(cx) else { return Ok(false) };
                if !more {
                    return Err(Error::new(
                        condition::CONNECTION_FORCED,
                        "the hub is shutting down",
                    ));
                }
                self.state = State::Ready;
                Ok(true)
            }
        }
    }

    /// Replies to the attach, and sends events as far as credit, session window and output buffer allow.
    pub(crate) fn pump(
        &mut self,
        link: LinkId,
        connection: &mut Connection,
        now: UnixMs,
    ) -> Result<(), Error> {
        if matches!(self.state, State::Starting(..)) {
            return Ok(());
        }
        if let Some(attaching) = self.attaching.take() {
            let (attach, reply) = *attaching;
            connection.accept(link, &attach, reply);
        }
        let limit = OUTPUT_BYTES_MAX.min(connection.output_len() + TURN_BYTES);
        let mut sent = 0;
        while connection.output_len() < limit && connection.can_send(link) {
            if let Some(event) = self.pending.next() {
                self.send(&event, link, connection, now)?;
                sent += 1;
            } else if matches!(self.state, State::Ready) {
                self.read()?;
            } else {
                break;
            }
        }
        if sent > 0 {
            metrics::count_events(sent);
        }
        let empty = self.pending.as_slice().is_empty();
        if empty {
            (self.pending, self.buffered_bytes) = (Vec::new().into_iter(), 0);
        }
        let at_end = empty && matches!(self.state, State::Tail(_));
        // Complete the drain even if the events have used up all credit, because the client waits for it.
        if self.drain && (at_end || connection.credit(link) == 0) {
            self.drain = false;
            connection.finish_drain(link);
        }
        Ok(())
    }

    fn send(
        &self,
        event: &Event,
        link: LinkId,
        connection: &mut Connection,
        now: UnixMs,
    ) -> Result<(), Error> {
        let log = *self.watch.borrow();
        let message = render(event, self.runtime_metrics.then_some((&log, now)));
        let tag = event.sequence.to_be_bytes().to_vec().into();
        let receiver = Destination::ConsumerGroup(&self.group);
        let _spans = ironhub_traces::deliver(self.partition, receiver, std::slice::from_ref(event));
        match connection.send(link, tag, true, message) {
            Ok(_) => Ok(()),
            // The link was ready a moment ago. Detach it rather than skip an event.
            Err(error @ (SendError::NotAttached | SendError::NoCredit | SendError::Busy)) => {
                Err(Error::new(condition::INTERNAL_ERROR, error.to_string()))
            }
        }
    }

    /// Reads events from memory immediately, and from disk in another thread.
    fn read(&mut self) -> Result<(), Error> {
        let end = self.watch.borrow_and_update().next_sequence;
        if self.next >= end {
            let mut watch = self.watch.clone();
            self.state = State::Tail(Box::pin(async move { watch.changed().await.is_ok() }));
            return Ok(());
        }
        let partition = self.partition;
        let next = self.next;
        if end - next > RECENT_EVENTS {
            let source = self.source.clone();
            let read = spawn_blocking(move || source.read(partition, next, READ_BYTES));
            self.state = State::Reading(read);
            return Ok(());
        }
        let events = self.source.read(partition, next, READ_BYTES);
        self.take(events.map_err(|error| errors::error(&error))?);
        Ok(())
    }

    fn take(&mut self, events: Vec<Event>) {
        match events.last() {
            Some(last) => {
                self.next = last.sequence + 1;
                self.state = State::Ready;
            }
            // The events were deleted by retention. Wait for the next change of the log.
            None => {
                let mut watch = self.watch.clone();
                self.next = self.next.max(watch.borrow().first_sequence);
                self.state = State::Tail(Box::pin(async move { watch.changed().await.is_ok() }));
            }
        }
        self.buffered_bytes =
            events.iter().map(|event| size_of::<Event>() + event.message.counted_size()).sum();
        self.pending = events.into_iter();
    }
}

impl Drop for Receiver {
    fn drop(&mut self) {
        metrics::remove_receiver();
    }
}

/// All paths of a partition, to compare with the scope of a token.
pub(crate) fn paths(source: &dyn EventSource, group: &str, partition: &str) -> Vec<String> {
    let rest = format!("ConsumerGroups/{group}/Partitions/{partition}");
    let mut paths = vec![format!("{}/{rest}", source.entity_name())];
    if source.is_built_in() {
        paths.push(format!("{}/{rest}", address::BUILT_IN));
    }
    paths
}

fn flatten_join<T>(
    result: Result<Result<T, HubError>, tokio::task::JoinError>,
) -> Result<T, HubError> {
    result.unwrap_or_else(|error| Err(HubError::Internal(error.to_string())))
}
