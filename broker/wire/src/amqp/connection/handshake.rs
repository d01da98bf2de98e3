//! Protocol headers, SASL and `open` (OASIS AMQP 1.0 2.2, 5.3; service-protocols.md 3.2).

use bytes::{Buf, Bytes, BytesMut};

use super::{Connection, State};
use crate::amqp::codec::{Symbol, Text};
use crate::amqp::condition;
use crate::amqp::event::Event;
use crate::amqp::frame::{AMQP_HEADER, FrameKind, SASL_HEADER, put_frame};
use crate::amqp::limits::{CHANNEL_MAX, FRAME_BYTES_MAX, FRAME_BYTES_MIN, IDLE_TIMEOUT_MS_MIN};
use crate::amqp::performative::{Error, Open, Performative};
use crate::amqp::sasl::{SaslCode, SaslFrame};

/// The SASL mechanisms. With all except PLAIN, the client authenticates later with `$cbs` or with its TLS certificate.
const MECHANISMS: [&str; 4] = ["MSSBCBS", "PLAIN", "ANONYMOUS", "EXTERNAL"];

impl Connection {
    pub(super) fn read_header(&mut self, input: &mut BytesMut) -> bool {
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

    pub(super) fn on_sasl_frame(&mut self, body: &Bytes) {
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

    pub(super) fn on_open(&mut self, open: Box<Open>) {
        self.shared.frame_max = open.max_frame_size.unwrap_or(u32::MAX).max(FRAME_BYTES_MIN);
        self.peer_idle_ms = match open.idle_time_out {
            None | Some(0) => 0,
            Some(ms) => ms.max(IDLE_TIMEOUT_MS_MIN),
        };
        self.send_open();
        self.state = State::Opened;
        self.shared.events.push_back(Event::Opened(open));
    }

    pub(super) fn send_open(&mut self) {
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
