//! Test steps on top of [`Frames`]. They panic instead of returning errors.

use bytes::{Bytes, BytesMut};
use ironhub_client::amqp::Frames;
use ironhub_wire::amqp::client::{attach, attach_at, grant, transfer};
use ironhub_wire::amqp::codec::Compound;
use ironhub_wire::amqp::frame::{AMQP_HEADER, FrameKind, SASL_HEADER, put_frame};
use ironhub_wire::amqp::message::MessageBuilder;
use ironhub_wire::amqp::performative::{
    Attach, Begin, Detach, Disposition, Open, Performative, Transfer,
};
use ironhub_wire::amqp::sasl::{SaslCode, SaslFrame};
use ironhub_wire::amqp::{Message, MessageId, Properties, Role, Symbol, Text, Value};
use tokio::io::DuplexStream;

use crate::client::sas::{KeyForm, token};
use crate::clock;
use crate::hub::test_hub::POLICY_KEY;

/// Maximum size of the message part in a frame.
const PART_BYTES: usize = 60_000;

/// The channel of the session in all tests.
pub const CHANNEL: u16 = 1;

pub struct Client {
    frames: Frames<DuplexStream>,
    delivery: u32,
}

impl Client {
    pub fn new(stream: DuplexStream) -> Self {
        Self { frames: Frames::new(stream, "the hub"), delivery: 0 }
    }

    /// Returns the stream. Data that was read but not processed is lost.
    pub fn into_stream(self) -> DuplexStream {
        self.frames.into_stream()
    }

    /// Selects a mechanism and returns the SASL outcome.
    pub async fn sasl(&mut self, mechanism: &str, response: Option<&[u8]>) -> SaslCode {
        self.raw(&SASL_HEADER).await;
        let init = SaslFrame::Init {
            mechanism: Symbol::lossy(mechanism),
            initial_response: response.map(Bytes::copy_from_slice),
            hostname: None,
        };
        let mut out = BytesMut::new();
        put_frame(&mut out, FrameKind::Sasl, 0, |out| init.encode(out));
        self.raw(&out).await;
        assert_eq!(self.header().await, SASL_HEADER);
        let SaslFrame::Mechanisms(offered) = SaslFrame::decode(&self.frame().await).unwrap() else {
            panic!("mechanisms");
        };
        for name in ["MSSBCBS", "ANONYMOUS", "PLAIN", "EXTERNAL"] {
            assert!(offered.iter().any(|offered| *offered == name), "{name}");
        }
        match SaslFrame::decode(&self.frame().await).unwrap() {
            SaslFrame::Outcome { code, .. } => code,
            other => panic!("an outcome, not {other:?}"),
        }
    }

    pub async fn sasl_plain(&mut self, user: &str, password: &str) -> SaslCode {
        self.sasl("PLAIN", Some(format!("\0{user}\0{password}").as_bytes())).await
    }

    pub async fn open(&mut self) {
        self.open_with(Open::default()).await;
    }

    /// Opens the connection and begins a session.
    pub async fn open_with(&mut self, open: Open) {
        self.raw(&AMQP_HEADER).await;
        self.write(0, Performative::Open(Box::new(open)), b"").await;
        let window = 10_000;
        let begin = Begin { incoming_window: window, outgoing_window: window, ..Begin::default() };
        self.write(CHANNEL, Performative::Begin(Box::new(begin)), b"").await;
        assert_eq!(self.header().await, AMQP_HEADER);
        self.expect(|p| matches!(p, Performative::Begin(_))).await;
    }

    pub async fn raw(&mut self, bytes: &[u8]) {
        self.frames.write(bytes).await.expect("the hub reads");
    }

    pub async fn write(&mut self, channel: u16, performative: Performative, payload: &[u8]) {
        self.frames.send(channel, &performative, payload).await.expect("the hub reads");
    }

    pub async fn header(&mut self) -> [u8; 8] {
        self.frames.read_header().await.expect("a header")
    }

    /// Returns the body of the next SASL or AMQP frame.
    pub async fn frame(&mut self) -> Bytes {
        self.frames.read_frame().await.expect("a frame").body
    }

    pub async fn read(&mut self) -> (Performative, Bytes) {
        Performative::decode(&self.frame().await).expect("decodes")
    }

    /// Skips frames until the expected one.
    pub async fn expect(
        &mut self,
        wanted: impl Fn(&Performative) -> bool,
    ) -> (Performative, Bytes) {
        loop {
            let read = self.read().await;
            if wanted(&read.0) {
                return read;
            }
        }
    }

    /// Skips frames until the attach of a link.
    pub async fn next_attach(&mut self, handle: u32) -> Box<Attach> {
        loop {
            if let Performative::Attach(attach) = self.read().await.0
                && attach.handle == handle
            {
                return attach;
            }
        }
    }

    pub async fn next_transfer(&mut self) -> (Transfer, Bytes) {
        loop {
            if let (Performative::Transfer(transfer), payload) = self.read().await {
                return (transfer, payload);
            }
        }
    }

    pub async fn next_disposition(&mut self) -> Disposition {
        loop {
            if let Performative::Disposition(disposition) = self.read().await.0 {
                return disposition;
            }
        }
    }

    /// Waits for the end of the stream and returns the remaining bytes.
    pub async fn ended(&mut self) -> Vec<u8> {
        self.frames.read_to_end().await.expect("reads")
    }

    /// Returns the next detach, end or close with its condition, such as `detach amqp:not-found`. Skips other frames.
    pub async fn fault(&mut self) -> String {
        loop {
            let (kind, error) = match self.read().await.0 {
                Performative::Detach(detach) if !is_forced(&detach.error) => {
                    ("detach", detach.error)
                }
                // Before a connection closes, the hub detaches all links and ends all sessions.
                Performative::End(end) if end.error.is_some() => ("end", end.error),
                Performative::Close(close) => ("close", close.error),
                _ => continue,
            };
            return format!("{kind} {}", error.map(|error| error.condition).unwrap_or_default());
        }
    }

    pub async fn attach(&mut self, handle: u32, role: Role, address: &str) {
        self.attach_with(attach(handle, role, address)).await;
    }

    pub async fn attach_with(&mut self, attach: Attach) {
        let name = Text::from(format!("link-{}", attach.handle));
        let attach = Attach { name, ..attach };
        self.write(CHANNEL, Performative::Attach(Box::new(attach)), b"").await;
    }

    pub async fn detach(&mut self, handle: u32) {
        let detach = Detach { handle, closed: true, error: None };
        self.write(CHANNEL, Performative::Detach(detach), b"").await;
    }

    /// Attaches a receiver to partition 0 or another address, with a selector filter.
    pub fn receiver(handle: u32, address: &str, selector: Option<&'static str>) -> Attach {
        match selector {
            Some(selector) => attach_at(handle, address, selector),
            None => attach(handle, Role::Receiver, address),
        }
    }

    pub async fn grant(&mut self, handle: u32, delivery_count: u32, credit: u32) {
        let flow = grant(handle, delivery_count, credit);
        self.write(CHANNEL, Performative::Flow(flow), b"").await;
    }

    /// Attaches links 0 and 1 to `$cbs`.
    pub async fn open_cbs(&mut self) {
        self.attach(0, Role::Sender, "$cbs").await;
        self.attach(1, Role::Receiver, "$cbs").await;
        self.grant(1, 0, 100).await;
    }

    /// Sends an unsettled request and returns its delivery id.
    pub async fn request(
        &mut self,
        handle: u32,
        id: MessageId,
        keys: Keys<'_>,
        body: &Value,
    ) -> u32 {
        let message = MessageBuilder::default()
            .properties(&Properties { message_id: Some(id), ..Properties::default() })
            .application_properties(|map: &mut Compound<'_>| {
                for (key, value) in keys {
                    map.text(key).text(value);
                }
            })
            .value(body)
            .finish();
        self.transfer(handle, &message).await
    }

    pub async fn transfer(&mut self, handle: u32, message: &[u8]) -> u32 {
        self.transfer_of(handle, 0, false, message).await
    }

    /// Sends a message, in several frames if necessary, and returns its delivery id.
    pub async fn transfer_of(
        &mut self,
        handle: u32,
        format: u32,
        settled: bool,
        message: &[u8],
    ) -> u32 {
        let delivery = self.delivery;
        self.delivery += 1;
        let transfer =
            Transfer { message_format: Some(format), ..transfer(handle, delivery, settled) };
        let sent = self.frames.send_message(CHANNEL, &transfer, message, PART_BYTES).await;
        sent.expect("the hub reads");
        delivery
    }

    /// Returns the next message on a link.
    pub async fn message(&mut self, handle: u32) -> Message {
        let (_, payload) =
            self.expect(|p| matches!(p, Performative::Transfer(t) if t.handle == handle)).await;
        Message::split(&payload).expect("a message")
    }

    /// Sends the token of a policy with this validity in seconds, and returns the status code.
    pub async fn put_token(&mut self, resource: &str, policy: &str, seconds: i64) -> i64 {
        let expiry = (clock::now().0 / 1000).saturating_add_signed(seconds);
        let token = token(resource, policy, POLICY_KEY, KeyForm::Decoded, expiry).expect("a token");
        self.put(resource, token).await
    }

    pub async fn put(&mut self, name: &str, token: String) -> i64 {
        let kind = "servicebus.windows.net:sastoken";
        let keys = &[("operation", "put-token"), ("type", kind), ("name", name)];
        let id = MessageId::Ulong(7);
        self.request(0, id, keys, &Value::String(Text::from(token))).await;
        let answer = self.message(1).await;
        assert_eq!(
            answer.properties().expect("properties").correlation_id,
            Some(MessageId::Ulong(7))
        );
        status(&answer)
    }
}

pub type Keys<'a> = &'a [(&'a str, &'a str)];

/// `status-code`, which must be an int (service-protocols.md 3.1 E11).
pub fn status(answer: &Message) -> i64 {
    let keys = answer.application_properties().expect("keys");
    match keys.get("status-code") {
        Some(Value::Int(status)) => (*status).into(),
        other => panic!("an int, not {other:?}"),
    }
}

fn is_forced(error: &Option<Box<ironhub_wire::amqp::Error>>) -> bool {
    error.as_ref().is_some_and(|error| error.condition.as_str() == "amqp:link:detach-forced")
}
