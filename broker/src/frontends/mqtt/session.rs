//! The main loop of a connection after CONNECT.
//!
//! Each iteration writes the PUBACKs of stored batches, reads, sends the messages of each read to the device actor as
//! one batch, and writes all output at once. Reading pauses while too much telemetry is in flight, while the client
//! does not read its data, and while the device actor is busy. TCP flow control then slows the client down.
//!
//! ```text
//! open --any cause--> closing --all work done, or timeout--> end
//!  |  credentials revoked                                     ^
//!  +----------------------------------------------------------+
//! ```
//! A closing session passes everything that it has received to the device actor before a newer session starts.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use ironhub_domain::HubError;
use ironhub_domain::event::D2cMessage;
use ironhub_domain::fault_injection::MqttFault;
use ironhub_domain::ids::IdentityId;
use ironhub_domain::topics::{EndReason, Goodbye, SessionKey};
use ironhub_wire::mqtt::packet::Version;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::{Instant, Sleep, sleep_until, timeout};

use super::aliases::ClientAliases;
use super::connect::SessionParts;
use super::deadlines::Deadlines;
use super::downlink::Downlink;
use super::errors::Cause;
use super::metrics;
use super::packets::{Batch, Packets};
use super::pending_acks::PendingAcks;
use super::read_buffer::ReadBuffer;
use super::requests::SubscriptionAck;
use super::terms::Terms;
use super::topics::FreeTopics;
use super::write_buffer::WriteBuffer;
use crate::device_log::{self, Event};
use crate::frontends::session::{Backoff, Inbox};
use crate::net::{Login, Peer, RawSocket, turns};
use crate::router::DeviceSession;
use crate::router::request::CloseReason;

/// Maximum number of reads before other connections of the thread have their turn.
const READS_PER_TURN: usize = 4;
/// Time limit for batches in flight when a session closes.
const CLOSE_TIME_MAX: Duration = Duration::from_secs(10);
/// Time for which a batch is sent again to a busy device actor before the connection closes. It is long, because
/// devices wait here while the disk is full, or nearly full and they exceed their share. The client can end the connection earlier with its
/// own keep alive.
const BUSY_TIME_MAX: Duration = Duration::from_secs(300);
/// Time limit for closing the socket, because a TLS client may have stopped reading.
const SHUTDOWN_TIME_MAX: Duration = Duration::from_secs(2);

/// An open connection. It is boxed by its creator, and has no buffers while idle.
pub(super) struct MqttSession<S> {
    stream: S,
    socket: RawSocket,
    login: Login,
    read_buffer: ReadBuffer,
    write_buffer: WriteBuffer,
    pending_acks: PendingAcks,
    deadlines: Deadlines,
    terms: Terms,
    aliases: ClientAliases,
    reading: bool,
    /// The client has sent DISCONNECT, also if the connection ends for an earlier cause.
    discards_will: bool,
    /// An account has none.
    device: Option<DevicePart>,
    topics: FreeTopics,
    busy: Option<Box<Busy>>,
    closing: Option<Box<Closing>>,
}

/// The part of a connection for the hub's own topics.
pub(super) struct DevicePart {
    pub(super) identity: IdentityId,
    pub(super) session: DeviceSession,
    pub(super) inbox: Arc<Inbox>,
    pub(super) downlink: Downlink,
    /// On the topic of telemetry.
    pub(super) will: Option<Box<D2cMessage>>,
    pub(super) fault_injection: bool,
}

/// The client of a connection, which has at least one of the two parts.
pub(super) fn find_key(device: Option<&DevicePart>, topics: &FreeTopics) -> Option<SessionKey> {
    device
        .map(|device| SessionKey::of_device(device.identity.clone()))
        .or_else(|| Some(topics.open.as_ref()?.key().clone()))
}

pub(super) fn acknowledge_subscription(
    device: Option<&mut DevicePart>,
    ack: SubscriptionAck,
    write_buffer: &mut WriteBuffer,
) {
    match device {
        Some(DevicePart { downlink, identity, session, .. }) => {
            downlink.acknowledge(ack, identity, session, write_buffer)
        }
        None => ack.write(write_buffer),
    }
}

/// A batch that a busy device actor did not accept.
struct Busy {
    batch: Batch,
    backoff: Backoff,
}

struct Closing {
    cause: Cause,
    until: Instant,
    /// There may be more input from before the cause.
    reads: bool,
    /// The client closed the connection: read until the end of the stream, even if no data is available yet.
    is_client_gone: bool,
    /// Discard unread output, because a newer session is waiting or the client has stopped reading.
    discards_output: bool,
}

impl<S: AsyncRead + AsyncWrite + Unpin> MqttSession<S> {
    /// `read_buffer` can contain packets after the CONNECT.
    pub(super) fn new(
        stream: S,
        peer: &Peer,
        read_buffer: ReadBuffer,
        parts: SessionParts,
    ) -> Self {
        Self {
            stream,
            socket: peer.raw_socket,
            login: peer.login.clone(),
            read_buffer,
            write_buffer: parts.write_buffer,
            pending_acks: PendingAcks::default(),
            deadlines: parts.deadlines,
            terms: parts.terms,
            aliases: ClientAliases::default(),
            reading: true,
            discards_will: false,
            device: parts.device,
            topics: parts.topics,
            busy: None,
            closing: None,
        }
    }

    pub(super) fn key(&self) -> Option<SessionKey> {
        find_key(self.device.as_ref(), &self.topics)
    }

    pub(super) async fn run(&mut self) -> Cause {
        let mut timer = pin!(sleep_until(self.due()));
        poll_fn(|cx| self.poll(cx, timer.as_mut())).await
    }

    fn poll(&mut self, cx: &mut Context<'_>, timer: Pin<&mut Sleep>) -> Poll<Cause> {
        match self.turn(cx, timer) {
            Ok(()) => Poll::Pending,
            Err(cause) => Poll::Ready(cause),
        }
    }

    /// Processes everything that does not have to wait. An error ends the connection.
    fn turn(&mut self, cx: &mut Context<'_>, timer: Pin<&mut Sleep>) -> Result<(), Cause> {
        if let Some(reason) =
            self.device.as_ref().and_then(|device| device.inbox.poll_close_reason(cx))
        {
            match reason {
                CloseReason::ShuttingDown
                | CloseReason::NodeLost
                | CloseReason::Rebalanced
                | CloseReason::TakenOver => {
                    self.start_closing(Cause::Owner(reason), true);
                }
                CloseReason::Disabled
                | CloseReason::Deleted
                | CloseReason::Rekeyed
                | CloseReason::Operator
                | CloseReason::Slow => {
                    return Err(Cause::Owner(reason));
                }
            }
        }
        let had_topics = self.topics.open.is_some();
        if had_topics {
            self.poll_topics(cx);
        }
        let worked = self.work(cx);
        self.close_on_error(worked, false, cx);
        if !had_topics && self.topics.open.is_some() {
            cx.waker().wake_by_ref();
        }
        self.deliver(cx);
        let full = self.write_buffer.is_full();
        let mut written = self.write_buffer.poll_write(&mut self.stream, cx);
        if written.is_pending()
            && self.closing.as_ref().is_some_and(|closing| closing.discards_output)
        {
            self.write_buffer.close();
            written = Poll::Ready(Ok(()));
        }
        let is_written = written.is_ready();
        if let Poll::Ready(Err(error)) = written {
            // The client is gone, but data that it sent before may still be readable.
            self.write_buffer.close();
            self.close_on_error(Err(error.into()), true, cx);
            if let Some(closing) = &mut self.closing {
                closing.is_client_gone = true;
            }
        }
        if full && !self.write_buffer.is_full() {
            // Reading was paused while the buffer was full, and nothing else would wake this task.
            cx.waker().wake_by_ref();
        }
        if let Some(closing) = &mut self.closing
            && (!closing.reads
                && is_written
                && self.pending_acks.is_empty()
                && self.busy.is_none()
                && self.device.as_ref().is_none_or(|device| device.downlink.is_idle())
                && self.topics.open.as_ref().is_none_or(|topics| topics.is_idle())
                || closing.until <= Instant::now())
        {
            return Err(std::mem::replace(&mut closing.cause, Cause::Disconnect));
        }
        let waiting = self.busy.as_ref().map_or(0, |busy| busy.batch.bytes)
            + self.device.as_ref().map_or(0, |device| device.downlink.bytes())
            + self
                .topics
                .open
                .as_ref()
                .map_or(0, |topics| topics.bytes() + self.write_buffer.bytes())
            + self.aliases.bytes();
        self.login.set_memory(self.pending_acks.bytes() + self.read_buffer.len() + waiting);
        let timed = self.check_deadlines(cx, timer);
        self.close_on_error(timed, false, cx);
        Ok(())
    }

    fn poll_topics(&mut self, cx: &Context<'_>) {
        let Some(topics) = &mut self.topics.open else { return };
        if let Some(reason) = topics.poll(cx, |ack| {
            acknowledge_subscription(self.device.as_mut(), ack, &mut self.write_buffer)
        }) {
            let reads = !topics.has_ended();
            self.start_closing(Cause::Topics(reason), reads);
        }
    }

    /// Writes the messages for the client. Both parts share its Receive Maximum, and the hub's own messages come first.
    fn deliver(&mut self, cx: &mut Context<'_>) {
        if let Some(DevicePart { identity, session, inbox, downlink, .. }) = &mut self.device {
            let others = self.topics.open.as_ref().map_or(0, |topics| topics.unacknowledged());
            let polled =
                downlink.poll(cx, session, identity, inbox, others, &mut self.write_buffer);
            if self.pending_acks.is_empty() && self.busy.is_none() {
                downlink.on_acknowledged();
            }
            self.close_on_error(polled.map_err(Cause::from), false, cx);
        }
        if let (Some(topics), None) = (&mut self.topics.open, &self.closing) {
            let others = self.device.as_ref().map_or(0, |device| device.downlink.unacknowledged());
            topics.deliver(
                usize::from(self.terms.send_maximum).saturating_sub(others),
                &mut self.write_buffer,
            );
        }
    }

    /// Starts to close the connection after an error. The next iteration completes the remaining work.
    fn close_on_error(&mut self, outcome: Result<(), Cause>, reads: bool, cx: &Context<'_>) {
        if let Err(cause) = outcome {
            self.start_closing(cause, reads);
            cx.waker().wake_by_ref();
        }
    }

    /// Writes PUBACKs and reads, until no more data arrives or reading has to pause.
    fn work(&mut self, cx: &mut Context<'_>) -> Result<(), Cause> {
        for _ in 0..READS_PER_TURN {
            // The order is important: a new batch must be polled once, otherwise it cannot wake this task.
            self.retry_busy()?;
            if let Err(error) = self.pending_acks.settle(cx, &mut self.write_buffer) {
                self.busy = None;
                return Err(error.into());
            }
            let was_reading = self.reading;
            self.reading = self.closing.as_ref().is_none_or(|closing| closing.reads)
                && self.busy.is_none()
                && !self.pending_acks.is_full()
                && !self.device.as_ref().is_some_and(|device| device.downlink.is_full())
                && !self.topics.open.as_ref().is_some_and(|topics| topics.is_full())
                && !self.write_buffer.is_full();
            if !self.reading {
                return Ok(());
            }
            if !was_reading {
                self.deadlines.packet(Instant::now());
            }
            match self.read_buffer.poll_read(&mut self.stream, cx)? {
                Poll::Ready(input) if input.is_empty() => return Err(Cause::EndOfStream),
                Poll::Ready(input) => self.take(input)?,
                // There may be more data.
                Poll::Pending if turns::is_over() => {
                    cx.waker().wake_by_ref();
                    return Ok(());
                }
                Poll::Pending => {
                    if let Some(closing) = &mut self.closing {
                        closing.reads &= closing.is_client_gone || self.socket.has_unread_input();
                    }
                    return Ok(());
                }
            }
        }
        cx.waker().wake_by_ref();
        Ok(())
    }

    /// Processes the data of a read. Messages before a protocol violation are still sent to the device actor.
    fn take(&mut self, mut input: Bytes) -> Result<(), Cause> {
        let arrived = input.len();
        let is_flushed = self.write_buffer.is_flushed();
        let mut batch = Batch::default();
        let taken = Packets {
            device: self.device.as_mut(),
            topics: &mut self.topics,
            terms: &mut self.terms,
            aliases: &mut self.aliases,
            pending_acks: &mut self.pending_acks,
            write_buffer: &mut self.write_buffer,
            batch: &mut batch,
            deadlines: &mut self.deadlines,
        }
        .take(&mut input);
        if let Some(DevicePart { downlink, session, .. }) = &mut self.device {
            let is_goodbye = matches!(taken, Err(Cause::Disconnect));
            downlink.confirm_desired(
                is_goodbye,
                || is_flushed && self.socket.has_arrived(),
                session,
            );
        }
        if input.len() < arrived {
            self.deadlines.packet(Instant::now());
        }
        if !batch.messages.is_empty() {
            metrics::record_batch(batch.messages.len(), batch.at_least_once);
            self.send_batch(batch, None)?;
        } else {
            if 0 < batch.acknowledge {
                self.pending_acks.push_done(batch.acknowledge);
            }
            self.pending_acks.push_requests(batch.requests);
        }
        match taken {
            Ok(()) => self.read_buffer.keep(&input, self.terms.packet_bytes_max as usize),
            Err(Cause::Disconnect) => {
                self.discards_will = true;
                self.start_closing(Cause::Disconnect, false);
            }
            Err(cause) => return Err(cause),
        }
        Ok(())
    }

    /// Sends a batch to the device actor, or keeps it if the actor is busy.
    fn send_batch(&mut self, mut batch: Batch, backoff: Option<Backoff>) -> Result<(), Cause> {
        let messages = std::mem::take(&mut batch.messages);
        let Some(device) = &self.device else { return Ok(()) };
        match device.session.send_d2c(messages) {
            Ok(reply) => {
                let Batch { acknowledge, requests, bytes, .. } = batch;
                self.pending_acks.push(reply, acknowledge, bytes);
                self.pending_acks.push_requests(requests);
                Ok(())
            }
            // MQTT cannot refuse a message. If a full disk ended the connection, the devices would spend their time with logins.
            Err((error @ (HubError::Busy | HubError::StorageFull), messages)) => {
                if backoff.is_some_and(|backoff| backoff.is_long()) {
                    let report = device_log::report_error(Event::MessageDelayed, &error);
                    device_log::record(report.with_identity(device.identity.clone()));
                }
                let backoff = Backoff::next(backoff, Instant::now(), BUSY_TIME_MAX).ok_or(error)?;
                batch.messages = messages;
                self.busy = Some(Box::new(Busy { batch, backoff }));
                Ok(())
            }
            Err((error, _)) => Err(error.into()),
        }
    }

    fn retry_busy(&mut self) -> Result<(), Cause> {
        match self.busy.take() {
            Some(busy) if busy.backoff.retry_at() <= Instant::now() => {
                self.send_batch(busy.batch, Some(busy.backoff))
            }
            busy => {
                self.busy = busy;
                Ok(())
            }
        }
    }

    /// Closes the connection after all received data is processed. `reads` is true if there may be more input. The
    /// first cause counts.
    fn start_closing(&mut self, cause: Cause, reads: bool) {
        let discards_output = matches!(
            cause,
            Cause::Owner(CloseReason::TakenOver)
                | Cause::Topics(EndReason::TakenOver | EndReason::NotAllowed)
                | Cause::WriteStalled
        );
        if let Some(closing) = &mut self.closing {
            closing.reads &= reads;
            closing.discards_output |= discards_output;
            return;
        }
        if let Some(device) = &mut self.device {
            device.downlink.finish(&device.session);
        }
        let until = Instant::now() + CLOSE_TIME_MAX;
        self.closing =
            Some(Box::new(Closing { cause, until, reads, is_client_gone: false, discards_output }));
    }

    fn due(&self) -> Instant {
        let due = match &self.closing {
            Some(closing) => closing.until,
            None => self.deadlines.due(self.reading, self.write_buffer.stalled_since()),
        };
        let retry_at = self.busy.as_ref().map(|busy| busy.backoff.retry_at());
        [
            retry_at,
            self.write_buffer.recount_at(),
            self.device.as_ref().and_then(|device| device.downlink.due()),
        ]
        .into_iter()
        .flatten()
        .fold(due, Instant::min)
    }

    /// Returns an error if a deadline has passed, and sets the timer to the next one.
    fn check_deadlines(
        &mut self,
        cx: &mut Context<'_>,
        mut timer: Pin<&mut Sleep>,
    ) -> Result<(), Cause> {
        loop {
            let due = self.due();
            if due < timer.deadline() {
                timer.as_mut().reset(due);
            }
            if timer.as_mut().poll(cx).is_pending() {
                return Ok(());
            }
            let now = Instant::now();
            let stalled_since = self.write_buffer.stalled_since();
            if self.closing.is_none()
                && let Some(cause) = self.deadlines.check(now, self.reading, stalled_since)
            {
                return Err(cause);
            }
            if due <= now {
                // The next iteration retries a batch, or ends a closing session.
                cx.waker().wake_by_ref();
                return Ok(());
            }
            timer.as_mut().reset(due);
        }
    }
}

/// The end of a session, after its last request.
impl<S: AsyncRead + AsyncWrite + Unpin> MqttSession<S> {
    /// Publishes the will, ends the session and closes the socket. A newer session of the identity starts after the
    /// will, so that its messages have later positions.
    pub(crate) async fn close(self: Box<Self>, cause: &Cause) {
        let Self { mut stream, mut write_buffer, device, topics, terms, discards_will, .. } = *self;
        let end = async move {
            if let Some(topics) = topics.open {
                let is_revoked = matches!(cause, Cause::Owner(reason) if reason.revokes());
                let goodbye = Goodbye {
                    discards_will: discards_will || is_revoked,
                    expiry_seconds: Some(terms.expiry_seconds),
                    written_through: None,
                };
                topics.close(goodbye);
                // Dropping it cancels the messages that still wait.
                if !is_revoked {
                    let _ = timeout(CLOSE_TIME_MAX, topics.wait_for_end()).await;
                }
            }
            if let Some(DevicePart { session, will: Some(will), .. }) =
                device.filter(|_| !discards_will && cause.publishes_will())
                && let Err(error) = session.publish_will(*will).await
            {
                tracing::debug!(%error, "failed to store will message");
            }
        };
        let shutdown = timeout(SHUTDOWN_TIME_MAX, async move {
            let encoder = write_buffer.encoder();
            if let Some(code) = cause.disconnect_code().filter(|_| encoder.version == Version::V5) {
                encoder.disconnect(write_buffer.end(), code);
                poll_fn(|cx| write_buffer.poll_write(&mut stream, cx)).await?;
                stream.shutdown().await?;
                // Unread input would cause a reset, with which the client can lose the reason code.
                let mut rest = stream.take(2 * u64::from(terms.packet_bytes_max));
                return tokio::io::copy(&mut rest, &mut tokio::io::sink()).await.map(drop);
            }
            if matches!(cause, Cause::Fault(MqttFault::DropTcp)) {
                Ok(())
            } else {
                stream.shutdown().await
            }
        });
        let _ = tokio::join!(end, shutdown);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_idle_session_is_small() {
        let timer = size_of::<Sleep>();
        let session = size_of::<MqttSession<tokio::net::TcpStream>>();
        assert!(timer + session <= 768, "timer {timer}, session {session}");
    }
}
