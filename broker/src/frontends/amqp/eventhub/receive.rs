//! A receiver of the events of a partition, from a start position on, as far as the client grants credit.
//!
//! ```text
//! Starting (finds position and seat) -> Ready <-> Reading (disk)      Ready -> Tail (waits for new events) -> Ready
//! ```
//!
//! The hub replies to the attach after it has found the position, because clients ignore errors that follow a successful
//! attach: they attach again at once, without telling their program.
//!
//! Events are read only if the client has granted credit and has read the previous output. A slow client therefore uses
//! the memory of at most one read. Transfers are pre-settled, because some clients never settle (service-protocols.md 4.4).

use std::net::IpAddr;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{LocalBoxFuture, OptionFuture};
use ironhub_api::replies::event_logs::UNTRACKED;
use ironhub_domain::HubError;
use ironhub_domain::event::Event;
use ironhub_domain::ids::PartitionId;
use ironhub_domain::partition::{EventLog, Stream};
use ironhub_domain::time::UnixMs;
use ironhub_traces::Destination;
use ironhub_wire::amqp::performative::SenderSettleMode;
use ironhub_wire::amqp::{
    Attach, AttachReply, Connection, Error, LinkId, SendError, Symbol, condition,
};
use tokio::sync::watch;

use super::filter::start_position;
use super::render::render;
use super::seat::{Seat, read_claim};
use super::wake_flag::WakeFlag;
use super::{missing, no_partition};
use crate::clock;
use crate::frontends::amqp::{address, errors, metrics};
use crate::leader::event_source::{Cursor, EventSource, LAG_TIME, RECENT_EVENTS, read_stored};
use crate::router::Router;

/// Size of the events in one read, encoded.
const READ_BYTES: usize = 32 * 1024;
/// The same for a read from the leader, which costs a round trip.
const LEADER_READ_BYTES: usize = 128 * 1024;
/// Output buffer size above which receivers wait until the client has read data.
const OUTPUT_BYTES_MAX: usize = 64 * 1024;
/// Bytes that a receiver sends before the other receivers of its connection have their turn.
const TURN_BYTES: usize = 16 * 1024;
/// The announced `max-message-size`: the largest event with its annotations and properties.
const MESSAGE_BYTES_MAX: u64 = 1024 * 1024;

/// Pause after the leader has failed, on a node without a replica.
const RETRY_TIME: Duration = Duration::from_millis(100);
const RUNTIME_METRIC: &str = "com.microsoft:enable-receiver-runtime-metric";

/// Longest part of a receiver's name that the status shows.
const NAME_CHARS_MAX: usize = 64;

/// An event receiver.
pub(crate) struct Receiver {
    /// The attach of the client and the reply, until it is sent.
    attaching: Option<Box<(Attach, AttachReply)>>,
    router: Router,
    source: Arc<dyn EventSource>,
    partition: PartitionId,
    group: Box<str>,
    /// Sequence number of the next event to read.
    next: u64,
    /// Tells the console how far the consumer group has read.
    cursor: Arc<Cursor>,
    /// The name and the address of the receiver, until the cursor has them. `None` if it is [`UNTRACKED`].
    description: Option<String>,
    pending: std::vec::IntoIter<Event>,
    /// See [`Receiver::buffered_bytes`].
    buffered_bytes: usize,
    state: State,
    /// Set if the future of `state` or `eviction` must be polled.
    woken: Arc<WakeFlag>,
    watch: watch::Receiver<EventLog>,
    /// The end of the log on this node before the last read.
    known_end: u64,
    /// The counters of the log at the last reply of the leader.
    leader_log: EventLog,
    /// The last events came from the leader.
    is_ahead: bool,
    /// `None` until the start position is found.
    eviction: Option<Eviction>,
    runtime_metrics: bool,
    drain: bool,
}

type Eviction = LocalBoxFuture<'static, Error>;
/// Resolves to events, and to the counters of the log if they come from the leader.
type Read = LocalBoxFuture<'static, Result<(Vec<Event>, Option<EventLog>), HubError>>;

enum State {
    Starting(LocalBoxFuture<'static, Result<(u64, EventLog, Eviction), Error>>),
    Ready,
    Reading(Read),
    /// Resolves to events from the leader, or to none if this node has new ones.
    Tail(Read),
}

/// Checks the request of a client and registers its receiver, which replies to the attach when it has found its start
/// position. The caller has checked the event hub. `built_in` is the event hub that knows the others.
pub(crate) fn attach(
    source: &Arc<dyn EventSource>,
    built_in: &Arc<dyn EventSource>,
    router: &Router,
    attach: &Attach,
    group: &str,
    partition: &str,
    address: IpAddr,
) -> Result<Receiver, Error> {
    if !source.has_consumer_group(group) {
        return Err(Error::new(condition::NOT_FOUND, missing("consumer group", group)));
    }
    let found = find_partition(&**source, partition).and_then(|id| Some((id, source.watch(id)?)));
    let Some((partition, watch)) = found else {
        let text = no_partition(source.as_ref(), partition);
        return Err(Error::new(condition::ARGUMENT_OUT_OF_RANGE, text));
    };
    let is_tracked = attach.properties.as_ref().is_none_or(|all| all.get(UNTRACKED).is_none());
    let mut position = start_position(attach.source.as_ref())?;
    let seat = Seat {
        router: router.clone(),
        built_in: built_in.clone(),
        log: source.log(),
        group: group.to_owned(),
        partition,
        claim: read_claim(attach)?,
    };
    let description = match &seat.claim.name {
        Some(name) => {
            format!("{} at {address}", String::from_iter(name.escape_debug().take(NAME_CHARS_MAX)))
        }
        None => address.to_string(),
    };
    let bounds = (!source.has_replica(partition)).then(|| source.bounds(partition));
    let events = source.clone();
    let start = async move {
        if is_tracked {
            position =
                seat.router.check_start(Stream(seat.log), &seat.group, partition, position).await;
        }
        let next = events.resolve(partition, position).await.map_err(position_error)?;
        let log = OptionFuture::from(bounds).await.transpose().map_err(position_error)?;
        let admission = seat.take().await?;
        Ok((next, log.unwrap_or_default(), seat.hold(admission).boxed_local()))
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
    let woken = Arc::new(WakeFlag::default());
    woken.set();
    Ok(Receiver {
        attaching: Some(Box::new((attach.clone(), reply))),
        router: router.clone(),
        source: source.clone(),
        partition,
        group: group.into(),
        next: 0,
        cursor: Arc::default(),
        description: is_tracked.then_some(description),
        pending: Vec::new().into_iter(),
        buffered_bytes: 0,
        state: State::Starting(start.boxed_local()),
        woken,
        watch,
        known_end: 0,
        leader_log: EventLog::default(),
        is_ahead: false,
        eviction: None,
        runtime_metrics,
        drain: false,
    })
}

/// Without the prefix of invalid arguments, because programs search for Azure's text.
fn position_error(error: HubError) -> Error {
    match error {
        HubError::InvalidArgument(text) => Error::new(condition::ARGUMENT_ERROR, text),
        error => errors::error(&error),
    }
}

/// Finds a device partition by its name.
pub(super) fn find_partition(source: &dyn EventSource, name: &str) -> Option<PartitionId> {
    let partition: PartitionId = name.parse().ok()?;
    (partition.number()? < source.partition_count()).then_some(partition)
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
    pub(crate) fn poll(&mut self, cx: &Context<'_>) -> Result<bool, Error> {
        if !self.woken.take(cx) {
            return Ok(false);
        }
        let waker = Waker::from(self.woken.clone());
        self.poll_futures(&mut Context::from_waker(&waker))
    }

    fn poll_futures(&mut self, cx: &mut Context<'_>) -> Result<bool, Error> {
        if let Some(Poll::Ready(error)) =
            self.eviction.as_mut().map(|eviction| eviction.poll_unpin(cx))
        {
            return Err(error);
        }
        let is_tail = matches!(self.state, State::Tail(_));
        match &mut self.state {
            State::Ready => return Ok(false),
            State::Starting(start) => {
                let Poll::Ready(started) = start.poll_unpin(cx) else { return Ok(false) };
                let (next, log, eviction) = started?;
                (self.next, self.leader_log) = (next, log);
                if let Some(description) = self.description.take() {
                    self.cursor = self.router.open_cursor(
                        Stream(self.source.log()),
                        &self.group,
                        self.partition,
                    );
                    self.cursor.start(next, clock::now());
                    self.cursor.set_receiver(description);
                }
                self.eviction = Some(eviction);
                self.state = State::Ready;
                self.poll_futures(cx)?;
            }
            State::Reading(read) | State::Tail(read) => {
                let Poll::Ready(events) = read.poll_unpin(cx) else { return Ok(false) };
                let (events, log) = events.map_err(|error| errors::error(&error))?;
                self.leader_log = log.unwrap_or(self.leader_log);
                self.is_ahead = is_tail && !events.is_empty();
                if is_tail && events.is_empty() {
                    self.state = State::Ready;
                } else {
                    self.take(events);
                }
            }
        }
        Ok(true)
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
                self.cursor.advance(event.sequence + 1, now);
                sent += 1;
            } else if matches!(self.state, State::Ready) {
                self.read();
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
        let at_end = empty
            && matches!(self.state, State::Tail(_))
            && self.leader_log.count_from(self.next) == 0;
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
        let log =
            std::cmp::max_by_key(self.leader_log, *self.watch.borrow(), |log| log.next_sequence);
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

    /// Reads events from memory immediately, and from disk in another thread. The leader helps out if this replica fails.
    fn read(&mut self) {
        // A node without contact does not learn that this receiver was evicted.
        if !self.router.has_contact(self.partition) {
            let router = self.router.clone();
            let partition = self.partition;
            let contact = async move {
                router.wait_for_contact(partition).await.map(|()| (Vec::new(), None))
            };
            return self.wait_in(State::Tail(Box::pin(contact)));
        }
        self.known_end = self.watch.borrow().next_sequence;
        let Self { partition, next, known_end, .. } = *self;
        if next >= known_end || !self.source.has_replica(partition) {
            return self.wait_for_events();
        }
        if known_end - next <= RECENT_EVENTS
            && let Ok(events) = self.source.read(partition, next, READ_BYTES)
        {
            self.is_ahead = false;
            return self.take(events);
        }
        let source = self.source.clone();
        let local = read_stored(move || source.read(partition, next, READ_BYTES));
        let source = self.source.clone();
        self.wait_in(State::Reading(Box::pin(async move {
            match local.await {
                Err(error) => {
                    let read = source.read_from_leader(partition, next, LEADER_READ_BYTES);
                    read.ok_or(error)?.await.map(|(events, log)| (events, Some(log)))
                }
                Ok(events) => Ok((events, None)),
            }
        })));
    }

    fn wait_for_events(&mut self) {
        let Self { partition, next, known_end, mut is_ahead, .. } = *self;
        let mut watch = self.watch.clone();
        let source = self.source.clone();
        let from_leader = async move {
            loop {
                if !std::mem::take(&mut is_ahead) && source.has_replica(partition) {
                    tokio::time::sleep(LAG_TIME).await;
                }
                match OptionFuture::from(source.read_from_leader(
                    partition,
                    next,
                    LEADER_READ_BYTES,
                ))
                .await
                {
                    Some(Ok((events, log))) => return (events, Some(log)),
                    _ if source.has_replica(partition) => {}
                    _ => tokio::time::sleep(RETRY_TIME).await,
                }
            }
        };
        self.wait_in(State::Tail(Box::pin(async move {
            tokio::select! {
                biased;
                log = watch.wait_for(|log| log.next_sequence > next.max(known_end)) => {
                    log.map(|_| (Vec::new(), None)).map_err(|_| HubError::ShuttingDown)
                }
                events = from_leader => Ok(events),
            }
        })));
    }

    /// Enters a state with a new future.
    fn wait_in(&mut self, state: State) {
        self.state = state;
        self.woken.set();
    }

    fn take(&mut self, events: Vec<Event>) {
        match events.last() {
            Some(last) => {
                self.next = last.sequence + 1;
                self.state = State::Ready;
            }
            // The events were deleted by retention.
            None => self.wait_for_events(),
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
