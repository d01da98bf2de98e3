//! Holds the telemetry of an identity until it is stored. Messages are sent to the device actor in batches, and settled
//! when they are stored.
//!
//! While the maximum number of batches is in flight, new messages are collected for the next batch. A busy device
//! therefore sends few large batches. The connection stops reading when it holds too much telemetry.

use std::collections::VecDeque;
use std::task::{Context, Poll};
use std::time::Duration;

use ironhub_domain::HubError;
use ironhub_domain::device::rate_limit::Volume;
use ironhub_domain::error::ErrorClass;
use ironhub_domain::event::D2cMessage;
use ironhub_wire::amqp::{Connection, DeliveryState, Error, LinkId, condition};
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::device_log::{Event, Report, report_error};
use crate::frontends::amqp::errors;
use crate::frontends::session::{BATCHES_MAX, Backoff, footprint, poll_reply};
use crate::router::DeviceSession;
use crate::router::request::D2cReply;

/// Size of a full batch, measured by [`footprint`].
const BATCH_BYTES: usize = 256 * 1024;
/// Time for which a batch is sent again to a busy device actor before its messages are released. It is long, because
/// devices that exceed their share of a nearly full disk wait here.
const BUSY_TIME_MAX: Duration = Duration::from_secs(60);

/// In a hub with a rate limit, a device whose oldest message has waited for this time may hold only [`THROTTLED_BYTES_MAX`]. Its further
/// messages are refused, because the other devices of its connection would wait behind them.
const THROTTLE_AFTER: Duration = Duration::from_secs(2);
const THROTTLED_BYTES_MAX: usize = 32 * 1024;

/// A delivery from the client that is not settled yet.
#[derive(Clone, Copy, Debug)]
pub(super) struct IncomingDelivery {
    pub(super) link: LinkId,
    pub(super) delivery: u32,
    /// The client sent it pre-settled.
    pub(super) settled: bool,
}

impl IncomingDelivery {
    /// Settles the delivery, or only returns the credit if it was pre-settled.
    pub(super) fn settle(self, state: &DeliveryState, connection: &mut Connection) {
        if self.settled {
            connection.return_credit(self.link);
        } else {
            connection.settle(self.link, self.delivery, state.clone());
        }
    }
}

#[derive(Default)]
struct Batch {
    messages: Vec<D2cMessage>,
    incoming: Vec<IncomingDelivery>,
    bytes: usize,
    /// See [`THROTTLE_AFTER`].
    throttle_at: Option<Instant>,
}

struct SentBatch {
    reply: oneshot::Receiver<D2cReply>,
    incoming: Vec<IncomingDelivery>,
    bytes: usize,
    throttle_at: Option<Instant>,
}

/// Uses no memory while it is empty.
#[derive(Default)]
pub(super) struct TelemetryQueue {
    queued: VecDeque<Batch>,
    in_flight: VecDeque<SentBatch>,
    busy: Option<Box<Backoff>>,
    /// The last refusal or delay, which the identity has yet to write to the device log.
    pub(super) problem: Option<Box<Report>>,
}

impl TelemetryQueue {
    /// Adds the messages of one delivery and returns their size in memory. `limit` is the rate limit of the device.
    pub(super) fn add(
        &mut self,
        messages: Vec<D2cMessage>,
        incoming: IncomingDelivery,
        limit: Volume,
    ) -> usize {
        let bytes = messages.iter().map(footprint).sum();
        match self.queued.back_mut() {
            Some(batch)
                if batch.bytes + bytes <= BATCH_BYTES
                    && !limit.ends_batch(batch.messages.len(), batch.bytes) =>
            {
                batch.messages.extend(messages);
                batch.incoming.push(incoming);
                batch.bytes += bytes;
            }
            _ => {
                let throttle_at = (!limit.is_zero()).then(|| Instant::now() + THROTTLE_AFTER);
                self.queued.push_back(Batch {
                    messages,
                    incoming: vec![incoming],
                    bytes,
                    throttle_at,
                });
            }
        }
        bytes
    }

    /// Size of all messages in memory.
    pub(super) fn bytes(&self) -> usize {
        self.queued.iter().map(|batch| batch.bytes).sum::<usize>()
            + self.in_flight.iter().map(|batch| batch.bytes).sum::<usize>()
    }

    /// When to send to a busy device actor again, or to refuse messages.
    pub(super) fn retry_at(&self) -> Option<Instant> {
        self.busy.iter().map(|busy| busy.retry_at()).chain(self.throttle_at()).min()
    }

    /// When the newest batch must be refused. The oldest one always stays.
    fn throttle_at(&self) -> Option<Instant> {
        let first_queued = self.queued.front()?.throttle_at;
        let oldest = self.in_flight.front().map_or(first_queued, |batch| batch.throttle_at)?;
        (self.in_flight.len() + self.queued.len() > 1 && self.bytes() > THROTTLED_BYTES_MAX)
            .then_some(oldest)
    }

    /// Settles stored messages and sends new batches. Returns the number of bytes that were freed.
    pub(super) fn work(
        &mut self,
        cx: &mut Context<'_>,
        session: &DeviceSession,
        connection: &mut Connection,
        now: Instant,
    ) -> usize {
        let before = self.bytes();
        loop {
            let settled = self.settle(cx, connection);
            let sent = self.send_batches(session, connection, now);
            // Poll the new batches once, otherwise they cannot wake this task.
            if !settled && !sent {
                break;
            }
        }
        while self.throttle_at().is_some_and(|time| time <= now)
            && let Some(batch) = self.queued.pop_back()
        {
            let state = outcome(&HubError::Busy);
            batch.incoming.iter().for_each(|incoming| incoming.settle(&state, connection));
        }
        if self.in_flight.is_empty() {
            self.in_flight = VecDeque::new();
        }
        if self.queued.is_empty() {
            self.queued = VecDeque::new();
        }
        before - self.bytes()
    }

    /// Sends the remaining messages of a disconnected client. Their results are ignored. Returns `false` if the device
    /// actor is too busy to accept all of them.
    pub(super) fn send_rest(&mut self, session: &DeviceSession) -> bool {
        while let Some(mut batch) = self.queued.pop_front() {
            match session.send_d2c(std::mem::take(&mut batch.messages)) {
                Ok(_) => {}
                Err((HubError::Busy, messages)) => {
                    self.queued.push_front(Batch { messages, ..batch });
                    return false;
                }
                Err((error, messages)) => {
                    tracing::debug!(%error, messages = messages.len(), "messages of a disconnected client not stored");
                }
            }
        }
        true
    }

    fn settle(&mut self, cx: &mut Context<'_>, connection: &mut Connection) -> bool {
        let mut any = false;
        while let Some(batch) = self.in_flight.front_mut() {
            let Poll::Ready(reply) = poll_reply(&mut batch.reply, cx) else { break };
            let state = match reply {
                Ok(()) => DeliveryState::Accepted,
                Err(error) => {
                    self.problem = Some(Box::new(report_error(Event::MessageRefused, &error)));
                    outcome(&error)
                }
            };
            batch.incoming.iter().for_each(|incoming| incoming.settle(&state, connection));
            self.in_flight.pop_front();
            any = true;
        }
        any
    }

    fn send_batches(
        &mut self,
        session: &DeviceSession,
        connection: &mut Connection,
        now: Instant,
    ) -> bool {
        if self.busy.as_ref().is_some_and(|busy| now < busy.retry_at()) {
            return false;
        }
        let mut any = false;
        while self.in_flight.len() < BATCHES_MAX
            && let Some(Batch { messages, incoming, bytes, throttle_at }) = self.queued.pop_front()
        {
            match session.send_d2c(messages) {
                Ok(reply) => {
                    self.busy = None;
                    self.in_flight.push_back(SentBatch { reply, incoming, bytes, throttle_at });
                    any = true;
                }
                Err((error, messages)) => {
                    let batch = Batch { messages, incoming, bytes, throttle_at };
                    if self.keep(batch, &error, connection, now) {
                        break;
                    }
                    any = true;
                }
            }
        }
        any
    }

    /// Returns a batch to the queue if the device actor is busy. Otherwise settles its messages and returns false.
    fn keep(
        &mut self,
        batch: Batch,
        error: &HubError,
        connection: &mut Connection,
        now: Instant,
    ) -> bool {
        let previous = self.busy.take().map(|backoff| *backoff);
        if *error == HubError::Busy
            && let Some(backoff) = Backoff::next(previous, now, BUSY_TIME_MAX)
        {
            if backoff.is_long() {
                self.problem = Some(Box::new(report_error(Event::MessageDelayed, error)));
            }
            self.busy = Some(Box::new(backoff));
            self.queued.push_front(batch);
            return true;
        }
        self.problem = Some(Box::new(report_error(Event::MessageRefused, error)));
        let state = outcome(error);
        batch.incoming.iter().for_each(|incoming| incoming.settle(&state, connection));
        false
    }
}

/// The delivery state of a message that was not stored. If the device should send it again, the condition is one that all SDKs
/// retry. The state `released` would be correct AMQP, but the Node SDK reports it to the application as success
/// (device-protocols.md 3.7).
pub(super) fn outcome(error: &HubError) -> DeliveryState {
    match error.class() {
        class if class.is_temporary() => refused_for_now(error),
        ErrorClass::Fenced | ErrorClass::Internal => refused_for_now(error),
        _ => DeliveryState::rejection(errors::error(error)),
    }
}

fn refused_for_now(error: &HubError) -> DeliveryState {
    tracing::debug!(%error, "device messages refused for now");
    let reason = "the message was not stored; send it again";
    DeliveryState::rejection(Error::new(condition::DEVICE_THROTTLED, reason))
}
