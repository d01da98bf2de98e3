//! Methods with which the caller controls the connection. Calls for links or sessions that no longer exist do nothing.

use bytes::Bytes;

use super::{Connection, State};
use crate::amqp::event::{AttachReply, LinkId, SendError};
use crate::amqp::limits::TAG_BYTES_MAX;
use crate::amqp::performative::{Attach, Close, DeliveryState, End, Error, Performative};
use crate::amqp::session::Session;
use crate::amqp::shared::SharedState;

/// Time that the peer has to reply to `close`.
const CLOSE_TIMEOUT_MS: u64 = 5_000;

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
