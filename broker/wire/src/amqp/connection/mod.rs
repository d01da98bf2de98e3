//! The server side of a connection, as a state machine without I/O.
//!
//! The caller owns the socket, the clock and the input buffer. It repeats these steps:
//!
//! 1. Read from the socket into the input buffer.
//! 2. Call [`Connection::poll`] until it returns `None`, and handle the events. To handle an event, the caller calls
//!    other methods, for example [`Connection::accept`], [`Connection::settle`] or [`Connection::send`].
//! 3. Write all of [`Connection::output`] to the socket.
//!
//! A peer that does not read its socket therefore blocks only its own connection. All times are in milliseconds of a
//! monotonic clock. Call [`Connection::shrink`] when the connection is idle, so that it keeps no buffers.
//!
//! ```text
//! Start --SASL--> SaslInit --> [SaslOutcome] --> AmqpHeader --> AwaitingOpen --> Opened ------------> Closed
//!    \---AMQP----------------------------------------------------------^             \--> CloseSent --^
//! ```

#[cfg(test)]
mod tests;

use std::sync::Arc;

use bytes::{Buf, Bytes, BytesMut};

use super::budget::{SESSION_BYTES, shrink_unused};
use super::codec::{Symbol, Text};
use super::condition;
use super::event::{AttachReply, Event, LinkId, SendError};
use super::frame::{AMQP_HEADER, FrameKind, SASL_HEADER, next_frame, put_frame};
use super::limits::{
    CHANNEL_MAX, FRAME_BYTES_MAX, FRAME_BYTES_MIN, IDLE_TIMEOUT_MS_MIN, OUTPUT_BYTES_HIGH,
    REASSEMBLY_POOL_BYTES, TAG_BYTES_MAX,
};
use super::performative::{Attach, Begin, Close, DeliveryState, End, Error, Open, Performative};
use super::reassembly::ReassemblyPool;
use super::sasl::{SaslCode, SaslFrame};
use super::session::{Fault, Session};
use super::shared::SharedState;

/// The SASL mechanisms. With all except PLAIN, the client authenticates later with `$cbs` or with its TLS certificate.
const MECHANISMS: [&str; 4] = ["MSSBCBS", "PLAIN", "ANONYMOUS", "EXTERNAL"];
/// Time that the peer has to reply to `close`.
const CLOSE_TIMEOUT_MS: u64 = 5_000;

/// Settings that the connections of a listener share.
#[derive(Clone, Debug)]
pub struct ConnectionConfig {
    /// Sent in `open`.
    pub container_id: Text,
    /// The idle time-out that the hub announces. The connection closes if the peer is silent for twice this time.
    pub idle_timeout_ms: u32,
    /// Time until the peer must have sent `open`.
    pub handshake_ms: u64,
    /// Memory for partial deliveries.
    pub reassembly_pool: Arc<ReassemblyPool>,
}

impl Default for ConnectionConfig {
    fn default() -> Self {
        Self {
            container_id: Text::from_static("ironhub"),
            idle_timeout_ms: super::limits::IDLE_TIMEOUT_MS,
            handshake_ms: super::limits::HANDSHAKE_MS,
            reassembly_pool: Arc::new(ReassemblyPool::new(REASSEMBLY_POOL_BYTES)),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// Waits for a protocol header of SASL or AMQP.
    Start,
    /// Waits for `sasl-init`.
    SaslInit,
    /// Waits until the caller has checked the credentials.
    SaslOutcome,
    /// SASL is finished. Waits for the protocol header of AMQP.
    AmqpHeader,
    /// Waits for `open`.
    AwaitingOpen,
    Opened,
    /// The hub sent `close` and waits for the reply of the peer.
    CloseSent {
        until: u64,
    },
    Closed,
}

#[derive(Debug)]
pub struct Connection {
    config: Arc<ConnectionConfig>,
    state: State,
    shared: SharedState,
    /// Sorted by channel.
    sessions: Vec<Session>,
    /// The idle time-out of the peer; 0 if it has none.
    peer_idle_ms: u32,
    started: u64,
    last_input: u64,
    last_output: u64,
    now: u64,
}

impl Connection {
    pub fn new(config: Arc<ConnectionConfig>, now: u64) -> Self {
        Self {
            shared: SharedState::new(config.reassembly_pool.clone()),
            config,
            state: State::Start,
            sessions: Vec::new(),
            peer_idle_ms: 0,
            started: now,
            last_input: now,
            last_output: now,
            now,
        }
    }

    /// Reads `input` until there is an event.
    ///
    /// Returns `None` if it needs more input, if the output must be written first, or if it waits for
    /// [`Connection::sasl_outcome`]. Keep the remaining bytes of `input` for the next call.
    pub fn poll(&mut self, input: &mut BytesMut, now: u64) -> Option<Event> {
        self.now = now;
        loop {
            if let Some(event) = self.shared.events.pop_front() {
                return Some(event);
            }
            if self.shared.output.len() >= OUTPUT_BYTES_HIGH || !self.step(input) {
                return None;
            }
            self.last_input = now;
        }
    }

    /// If true, write the remaining output and drop the connection.
    pub fn is_closed(&self) -> bool {
        self.state == State::Closed
    }

    /// Whether `open` was exchanged and neither side has sent `close`.
    pub fn is_open(&self) -> bool {
        self.state == State::Opened
    }

    /// The bytes to write to the socket.
    pub fn output(&mut self) -> &[u8] {
        self.sessions.iter_mut().for_each(|session| session.flush_accepts(&mut self.shared));
        &self.shared.output
    }

    /// The number of bytes to write, without dispositions that are still being combined.
    pub fn output_len(&self) -> usize {
        self.shared.output.len()
    }

    /// Removes the first `count` bytes of the output, after they were written to the socket.
    pub fn advance_output(&mut self, count: usize, now: u64) {
        bytes::Buf::advance(&mut self.shared.output, count);
        self.last_output = now;
    }

    /// Limits the memory of this connection, in bytes. `caller` is the memory that the caller uses for the connection.
    /// There is no limit before the first call.
    ///
    /// Returns false if the connection uses more, including its output; the caller should then close it. Between calls,
    /// a session or link that exceeds the limit closes the connection, and a partial delivery that exceeds it detaches
    /// its link.
    pub fn set_budget(&mut self, limit: usize, caller: usize) -> bool {
        self.shared.budget.set(limit, caller);
        self.shared.budget.has_room(self.shared.output.len())
    }

    /// The memory that this connection uses in bytes, without that of the caller.
    pub fn memory_bytes(&self) -> usize {
        self.shared.budget.used() + self.shared.output.len()
    }

    /// Frees the buffers of an idle connection. Call it when the input is empty and the output is written.
    pub fn shrink(&mut self) {
        if self.shared.output.is_empty() {
            self.shared.output = BytesMut::new();
        }
        if self.shared.events.is_empty() {
            self.shared.events = Default::default();
        }
        self.sessions.iter_mut().for_each(|session| session.shrink());
    }

    /// Reads one protocol header or frame. Returns false if it is incomplete or may not be read yet.
    fn step(&mut self, input: &mut BytesMut) -> bool {
        match self.state {
            State::Start | State::AmqpHeader => self.read_header(input),
            State::SaslOutcome | State::Closed => false,
            State::SaslInit | State::AwaitingOpen | State::Opened | State::CloseSent { .. } => {
                match next_frame(input, FRAME_BYTES_MAX) {
                    Ok(None) => false,
                    Ok(Some(frame)) => {
                        match frame.kind {
                            FrameKind::Sasl => self.on_sasl_frame(&frame.body),
                            FrameKind::Amqp => self.on_amqp_frame(frame.channel, &frame.body),
                        }
                        true
                    }
                    Err(error) => {
                        self.fail(Error::new(condition::FRAMING_ERROR, error.to_string()));
                        true
                    }
                }
            }
        }
    }

    fn on_amqp_frame(&mut self, channel: u16, body: &Bytes) {
        if self.state == State::SaslInit {
            return self.fail(Error::new(
                condition::FRAMING_ERROR,
                "amqp frame received before the sasl outcome",
            ));
        }
        if body.is_empty() {
            return;
        }
        match Performative::decode(body) {
            Ok((performative, payload)) => self.on_performative(channel, performative, payload),
            Err(error) => self.fail(error.into()),
        }
    }

    fn on_performative(&mut self, channel: u16, performative: Performative, payload: Bytes) {
        let result = match (self.state, performative) {
            (State::AwaitingOpen, Performative::Open(open)) => {
                self.on_open(open);
                Ok(())
            }
            (State::AwaitingOpen, Performative::Close(close)) => {
                self.on_close(close);
                Ok(())
            }
            (State::AwaitingOpen, _) => Err(not_allowed("frame received before open")),
            (State::CloseSent { .. }, Performative::Close(_)) => {
                self.state = State::Closed;
                Ok(())
            }
            (State::CloseSent { .. }, _) => Ok(()),
            (_, Performative::Open(_)) => Err(not_allowed("open received twice")),
            (_, Performative::Close(close)) => {
                self.on_close(close);
                Ok(())
            }
            (_, Performative::Begin(begin)) => self.on_begin(channel, &begin),
            (_, Performative::End(end)) => self.on_end(channel, end),
            (_, other) => self.on_session_frame(channel, other, payload),
        };
        match result {
            Ok(()) => {}
            Err(Fault::Connection(error)) => self.fail(error),
            Err(Fault::Session(error)) => self.end_session(channel, Some(error)),
        }
    }

    fn on_session_frame(
        &mut self,
        channel: u16,
        performative: Performative,
        payload: Bytes,
    ) -> Result<(), Fault> {
        let Some(index) = self.session_index(channel) else {
            return match performative {
                // Clients may send these for links of a session that they have already ended.
                Performative::Detach(_) | Performative::Disposition(_) | Performative::Flow(_) => {
                    Ok(())
                }
                _ => Err(not_allowed(&format!("no session on channel {channel}"))),
            };
        };
        let session = &mut self.sessions[index];
        let shared = &mut self.shared;
        if session.ended {
            return Ok(());
        }
        match performative {
            Performative::Attach(attach) => session.on_attach(attach, shared),
            Performative::Flow(flow) => session.on_flow(flow, shared),
            Performative::Transfer(transfer) => session.on_transfer(transfer, payload, shared),
            Performative::Disposition(disposition) => {
                session.on_disposition(disposition, shared);
                Ok(())
            }
            Performative::Detach(detach) => session.on_detach(detach, shared),
            Performative::Open(_)
            | Performative::Begin(_)
            | Performative::End(_)
            | Performative::Close(_) => Ok(()),
        }
    }

    fn on_begin(&mut self, channel: u16, begin: &Begin) -> Result<(), Fault> {
        if channel > CHANNEL_MAX {
            let text = format!("channel {channel} is above the maximum {CHANNEL_MAX}");
            return Err(Fault::Connection(Error::new(condition::FRAMING_ERROR, text)));
        }
        match self.sessions.binary_search_by_key(&channel, |session| session.channel) {
            Ok(_) => Err(not_allowed(&format!("channel {channel} already has a session"))),
            Err(index) => {
                let session = Session::begin(channel, begin, &mut self.shared)?;
                if self.sessions.is_empty() {
                    // Most connections have one session. Without this, `insert` would allocate memory for four.
                    self.sessions.reserve_exact(1);
                }
                self.sessions.insert(index, session);
                Ok(())
            }
        }
    }

    fn on_end(&mut self, channel: u16, end: End) -> Result<(), Fault> {
        let Some(index) = self.session_index(channel) else {
            return Err(not_allowed(&format!("no session on channel {channel}")));
        };
        let mut session = self.sessions.remove(index);
        shrink_unused(&mut self.sessions);
        session.flush_accepts(&mut self.shared);
        let error = end.error.map(|mut error| {
            // The error is copied for each link, and its info can be large.
            error.info = None;
            error
        });
        session.drop_links(error.as_deref(), &mut self.shared);
        self.shared.budget.release(SESSION_BYTES);
        if !session.ended {
            self.shared.write_frame(channel, &Performative::End(End::default()));
        }
        Ok(())
    }

    fn on_close(&mut self, close: Close) {
        self.drop_sessions();
        if self.state == State::AwaitingOpen {
            self.send_open();
        }
        self.shared.write_frame(0, &Performative::Close(Close::default()));
        self.state = State::Closed;
        self.shared.events.push_back(Event::Closed { error: close.error });
    }

    /// Closes the connection because the peer broke the protocol. Sends the error in `close`, unless SASL has not finished.
    fn fail(&mut self, error: Error) {
        self.end_sessions();
        self.drop_sessions();
        if self.state == State::AwaitingOpen {
            self.send_open();
        }
        if matches!(self.state, State::AwaitingOpen | State::Opened) {
            let close = Close { error: Some(Box::new(error.clone())) };
            self.shared.write_frame(0, &Performative::Close(close));
        }
        self.state = State::Closed;
        self.shared.events.push_back(Event::Closed { error: Some(Box::new(error)) });
    }

    /// Detaches all links and ends all sessions before the connection closes. Without these frames, the device SDK for
    /// Node.js waits 45 seconds before it reconnects.
    fn end_sessions(&mut self) {
        if self.state != State::Opened {
            return;
        }
        for session in self.sessions.iter_mut().filter(|session| !session.ended) {
            session.detach_all(&mut self.shared);
            session.ended = true;
            self.shared.write_frame(session.channel, &Performative::End(End::default()));
        }
    }

    /// Removes all sessions without events for their links, because [`Event::Closed`] includes them.
    fn drop_sessions(&mut self) {
        for mut session in std::mem::take(&mut self.sessions) {
            session.flush_accepts(&mut self.shared);
        }
        self.shared.events.clear();
        self.shared.links = 0;
        self.shared.reassembly.clear();
        self.shared.budget.clear();
    }

    fn session_index(&self, channel: u16) -> Option<usize> {
        self.sessions.binary_search_by_key(&channel, |session| session.channel).ok()
    }
}

fn not_allowed(text: &str) -> Fault {
    Fault::Connection(Error::new(condition::NOT_ALLOWED, text.to_owned()))
}

/// Protocol headers, SASL and `open` (OASIS AMQP 1.0 2.2, 5.3; service-protocols.md 3.2).
impl Connection {
    fn read_header(&mut self, input: &mut BytesMut) -> bool {
        let Some(header) = input.first_chunk::<8>().copied() else {
            return false;
        };
        input.advance(header.len());
        match (header, self.state) {
            (AMQP_HEADER, _) => {
                self.shared.output.extend_from_slice(&AMQP_HEADER);
                self.state = State::AwaitingOpen;
            }
            (SASL_HEADER, State::Start) => {
                self.shared.output.extend_from_slice(&SASL_HEADER);
                self.sasl_frame(&SaslFrame::Mechanisms(
                    MECHANISMS.iter().map(|name| Symbol::from_static(name)).collect(),
                ));
                self.state = State::SaslInit;
            }
            _ => {
                // The specification requires a reply with a supported protocol header. The header for TLS is not
                // supported, because the listener has already completed the TLS handshake.
                self.shared.output.extend_from_slice(&SASL_HEADER);
                self.fail(Error::new(condition::NOT_IMPLEMENTED, "unknown protocol header"));
            }
        }
        true
    }

    fn on_sasl_frame(&mut self, body: &Bytes) {
        if self.state != State::SaslInit {
            return self.fail(Error::new(condition::FRAMING_ERROR, "unexpected sasl frame"));
        }
        match SaslFrame::decode(body) {
            Ok(SaslFrame::Init { mechanism, initial_response, .. }) => {
                self.on_sasl_init(&mechanism, &initial_response.unwrap_or_default());
            }
            Ok(_) => self.refuse_sasl(SaslCode::System, "unexpected sasl frame"),
            Err(_) => self.refuse_sasl(SaslCode::System, "malformed sasl frame"),
        }
    }

    fn on_sasl_init(&mut self, mechanism: &Symbol, response: &Bytes) {
        match mechanism.as_str() {
            "PLAIN" => match parse_plain(response) {
                Some((user, password)) => {
                    self.state = State::SaslOutcome;
                    self.shared.events.push_back(Event::SaslPlain { user, password });
                }
                None => self.refuse_sasl(SaslCode::Auth, "malformed PLAIN response"),
            },
            "MSSBCBS" | "ANONYMOUS" | "EXTERNAL" => self.accept_sasl(),
            _ => self.refuse_sasl(SaslCode::Auth, "sasl mechanism is not supported"),
        }
    }

    /// Replies to [`Event::SaslPlain`]. The connection closes if `accepted` is false.
    pub fn sasl_outcome(&mut self, accepted: bool) {
        match (self.state, accepted) {
            (State::SaslOutcome, true) => self.accept_sasl(),
            (State::SaslOutcome, false) => self.refuse_sasl(SaslCode::Auth, "invalid credentials"),
            _ => {}
        }
    }

    /// Like [`Self::sasl_outcome`], if the credentials could not be checked. The client may retry with the same ones.
    pub fn sasl_unavailable(&mut self) {
        if matches!(self.state, State::SaslOutcome) {
            self.refuse_sasl(SaslCode::SystemTemporary, "the credentials could not be checked");
        }
    }

    fn accept_sasl(&mut self) {
        self.sasl_frame(&SaslFrame::Outcome { code: SaslCode::Ok, additional_data: None });
        self.state = State::AmqpHeader;
    }

    fn refuse_sasl(&mut self, code: SaslCode, why: &'static str) {
        self.sasl_frame(&SaslFrame::Outcome { code, additional_data: None });
        self.fail(Error::new(condition::UNAUTHORIZED_ACCESS, Text::from_static(why)));
    }

    fn sasl_frame(&mut self, frame: &SaslFrame) {
        put_frame(&mut self.shared.output, FrameKind::Sasl, 0, |out| frame.encode(out));
    }

    fn on_open(&mut self, open: Box<Open>) {
        self.shared.frame_max = open.max_frame_size.unwrap_or(u32::MAX).max(FRAME_BYTES_MIN);
        self.peer_idle_ms = match open.idle_time_out {
            None | Some(0) => 0,
            Some(ms) => ms.max(IDLE_TIMEOUT_MS_MIN),
        };
        self.send_open();
        self.state = State::Opened;
        self.shared.events.push_back(Event::Opened(open));
    }

    fn send_open(&mut self) {
        let open = Open {
            container_id: self.config.container_id.clone(),
            max_frame_size: Some(FRAME_BYTES_MAX),
            channel_max: Some(CHANNEL_MAX),
            idle_time_out: Some(self.config.idle_timeout_ms),
            properties: Some(Default::default()),
            ..Open::default()
        };
        self.shared.write_frame(0, &Performative::Open(Box::new(open)));
    }
}

/// Parses `authzid NUL authcid NUL password` (RFC 4616). Ignores the authorization identity.
fn parse_plain(response: &Bytes) -> Option<(Text, Text)> {
    let mut parts = response.split(|byte| *byte == 0);
    let _ = parts.next()?;
    let user = parts.next()?;
    let password = parts.next()?;
    if parts.next().is_some() || user.is_empty() {
        return None;
    }
    let user = Text::from_utf8(response.slice_ref(user)).ok()?;
    let password = Text::from_utf8(response.slice_ref(password)).ok()?;
    Some((user, password))
}

/// Methods with which the caller controls the connection. Calls for links or sessions that no longer exist do nothing.
impl Connection {
    /// Accepts a link. `attach` is the value from [`crate::amqp::Event::Attach`].
    pub fn accept(&mut self, link: LinkId, attach: &Attach, reply: AttachReply) {
        if let Some((session, shared)) = self.session(link) {
            session.accept(link, attach, reply, shared);
        }
    }

    /// Refuses a link. `attach` is the value from [`crate::amqp::Event::Attach`].
    pub fn refuse(&mut self, link: LinkId, attach: &Attach, error: Error) {
        if let Some((session, shared)) = self.session(link) {
            session.refuse(link, attach, error, shared);
        }
    }

    /// Detaches and closes a link. No [`crate::amqp::Event::Detached`] follows.
    pub fn detach(&mut self, link: LinkId, error: Option<Error>) {
        if let Some((session, shared)) = self.session(link) {
            session.detach(link, error, shared);
        }
    }

    /// Settles a delivery from the client. Consecutive accepted deliveries are settled with one disposition.
    pub fn settle(&mut self, link: LinkId, delivery: u32, state: DeliveryState) {
        if let Some((session, shared)) = self.session(link) {
            session.settle(link, delivery, state, shared);
        }
    }

    /// Returns the credit of a delivery that the client sent settled.
    pub fn return_credit(&mut self, link: LinkId) {
        if let Some((session, shared)) = self.session(link) {
            session.return_credit(link, shared);
        }
    }

    /// Whether a message can be sent immediately: the link has credit, and the session window is open.
    pub fn can_send(&mut self, link: LinkId) -> bool {
        self.session(link).is_some_and(|(session, _)| session.can_send(link))
    }

    /// The link credit that the client granted. 0 if the link is detached.
    pub fn credit(&mut self, link: LinkId) -> u32 {
        self.session(link).map_or(0, |(session, _)| session.credit(link))
    }

    /// Sends an encoded message and returns its delivery-id.
    ///
    /// If the session window closes, the rest of the message waits until the window opens again. If too many messages
    /// wait, this returns [`SendError::Busy`]. Tags are truncated to 32 bytes, the limit of the specification.
    pub fn send(
        &mut self,
        link: LinkId,
        tag: Bytes,
        settled: bool,
        message: Bytes,
    ) -> Result<u32, SendError> {
        let tag = tag.slice(..tag.len().min(TAG_BYTES_MAX));
        let (session, shared) = self.session(link).ok_or(SendError::NotAttached)?;
        session.send(link, tag, settled, message, shared)
    }

    /// Settles a delivery to the client, after the client has reported its outcome without settling it. This is how
    /// links with receiver settle mode `second` work.
    pub fn settle_outgoing(&mut self, link: LinkId, delivery: u32, state: Option<DeliveryState>) {
        if let Some((session, shared)) = self.session(link) {
            session.settle_outgoing(link, delivery, state, shared);
        }
    }

    /// Tells a client that drains the link that no more messages are available.
    pub fn finish_drain(&mut self, link: LinkId) {
        if let Some((session, shared)) = self.session(link) {
            session.finish_drain(link, shared);
        }
    }

    /// Ends the session on a channel. [`crate::amqp::Event::Detached`] follows for each of its links.
    pub fn end_session(&mut self, channel: u16, error: Option<Error>) {
        let Some(index) = self.session_index(channel) else { return };
        let session = &mut self.sessions[index];
        let shared = &mut self.shared;
        if session.ended {
            return;
        }
        session.ended = true;
        session.flush_accepts(shared);
        session.drop_links(error.as_ref(), shared);
        shared.write_frame(channel, &Performative::End(End { error: error.map(Box::new) }));
    }

    /// Closes the connection. [`Connection::is_closed`] returns true after the peer has replied, or after a time-out.
    pub fn close(&mut self, error: Option<Error>) {
        self.end_sessions();
        self.drop_sessions();
        match self.state {
            State::Opened => {
                self.shared
                    .write_frame(0, &Performative::Close(Close { error: error.map(Box::new) }));
                self.state = State::CloseSent { until: self.now.saturating_add(CLOSE_TIMEOUT_MS) };
            }
            State::CloseSent { .. } | State::Closed => {}
            State::Start
            | State::SaslInit
            | State::SaslOutcome
            | State::AmqpHeader
            | State::AwaitingOpen => {
                self.state = State::Closed;
            }
        }
    }

    fn session(&mut self, link: LinkId) -> Option<(&mut Session, &mut SharedState)> {
        let index = self.session_index(link.channel)?;
        let session = &mut self.sessions[index];
        (!session.ended).then_some((session, &mut self.shared))
    }
}

/// Idle time-outs and heartbeats (OASIS AMQP 1.0 2.4.5).
impl Connection {
    /// Sends a heartbeat if it is due, and closes the connection if the peer has been silent for too long.
    pub fn tick(&mut self, now: u64) {
        self.now = now;
        match self.state {
            State::Closed => {}
            State::CloseSent { until } => {
                if now >= until {
                    self.state = State::Closed;
                }
            }
            State::Start
            | State::SaslInit
            | State::SaslOutcome
            | State::AmqpHeader
            | State::AwaitingOpen => {
                if now >= self.peer_deadline() {
                    self.fail(Error::new(
                        condition::CONNECTION_FORCED,
                        "no open frame received in time",
                    ));
                }
            }
            State::Opened => self.tick_opened(now),
        }
    }

    /// The time at which [`Connection::tick`] must be called next.
    pub fn next_deadline(&self) -> u64 {
        match self.state {
            State::Closed => u64::MAX,
            State::CloseSent { until } => until,
            State::Opened => self.peer_deadline().min(self.next_heartbeat()),
            State::Start
            | State::SaslInit
            | State::SaslOutcome
            | State::AmqpHeader
            | State::AwaitingOpen => self.peer_deadline(),
        }
    }

    fn tick_opened(&mut self, now: u64) {
        if now >= self.peer_deadline() {
            let text = "no frame received for twice the idle time-out";
            return self.fail(Error::new(condition::RESOURCE_LIMIT_EXCEEDED, text));
        }
        if now >= self.next_heartbeat() {
            if self.shared.output.is_empty() {
                put_frame(&mut self.shared.output, FrameKind::Amqp, 0, |_| {});
            }
            // Otherwise the pending output serves as the heartbeat.
            self.last_output = now;
        }
    }

    /// Heartbeats are sent after half of the peer's idle time-out (device-protocols.md 3.1).
    fn next_heartbeat(&self) -> u64 {
        match self.peer_idle_ms {
            0 => u64::MAX,
            ms => self.last_output.saturating_add(u64::from(ms / 2)),
        }
    }

    /// The time until which the peer must send something.
    fn peer_deadline(&self) -> u64 {
        match self.state {
            State::Opened => {
                self.last_input.saturating_add(2 * u64::from(self.config.idle_timeout_ms))
            }
            _ => self.started.saturating_add(self.config.handshake_ms),
        }
    }
}
