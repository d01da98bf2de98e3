//! An AMQP 1.0 client, for `ironhub events`, simulated devices and tests.
//!
//! [`Client`] follows the protocol: it manages sessions, links and credit. Tests that send invalid frames, or check
//! single ones, use [`Frames`], the layer below it.

mod frames;
mod session;

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use ironhub_wire::amqp::frame::{AMQP_HEADER, FrameKind, SASL_HEADER, put_frame};
use ironhub_wire::amqp::performative::{Disposition, Flow, Performative};
use ironhub_wire::amqp::sasl::{SaslCode, SaslFrame};
use ironhub_wire::amqp::{Attach, DeliveryState, Error, Open, Role, Symbol, Text};
use tokio::io::AsyncWriteExt;
use tokio::time::{Instant, sleep_until, timeout};

use self::frames::FRAME_BYTES_MAX;
pub use self::frames::Frames;
use self::session::ClientSession;
use crate::{ClientError, Stream};

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
/// Interval of empty frames that keep the connection open.
const HEARTBEAT_EVERY: Duration = Duration::from_secs(60);
/// Upper limit for the size of a transfer frame without its payload.
const TRANSFER_BYTES: usize = 512;
/// Frame size if the hub does not specify one. All peers must accept at least 512 bytes (OASIS AMQP 1.0 2.4.1).
const FRAME_BYTES_DEFAULT: u32 = 65_536;

/// A frame that the user of a [`Client`] must handle.
#[derive(Debug)]
pub enum Event {
    /// A message has arrived.
    Message(Delivery),
    /// The hub reports the state of deliveries.
    Disposition(Disposition),
    /// The hub has detached a link, with this reason.
    Detach(Option<Box<Error>>),
}

/// A message from the hub.
#[derive(Debug)]
pub struct Delivery {
    /// Channel of the session.
    pub channel: u16,
    /// The client's handle of the link.
    pub handle: u32,
    /// The id for [`Client::accept`].
    pub id: u32,
    /// Whether the hub expects no outcome.
    pub settled: bool,
    /// The encoded message.
    pub message: Bytes,
}

/// An open connection. Sessions are identified by their channel, and links by their channel and handle.
pub struct Client {
    frames: Frames<Box<dyn Stream>>,
    sessions: BTreeMap<u16, ClientSession>,
    /// The frame that [`Client::wait`] has read.
    arrived: Option<(u16, Performative, Bytes)>,
    /// Maximum payload of a frame that the client sends.
    part_bytes: usize,
    heartbeat: Instant,
}

impl Client {
    /// Opens a connection with SASL ANONYMOUS, and begins a session on channel 0. The client authenticates later with a
    /// token. `address` is used in errors.
    pub async fn connect(
        stream: Box<dyn Stream>,
        address: &str,
        host: &str,
        container_id: &str,
    ) -> Result<Self, ClientError> {
        let mut frames = Frames::new(stream, address);
        within_timeout(address, log_in_anonymously(&mut frames)).await?;
        Self::open(frames, host, container_id).await
    }

    /// Like [`Client::connect`], without SASL.
    pub async fn open(
        mut frames: Frames<Box<dyn Stream>>,
        host: &str,
        container_id: &str,
    ) -> Result<Self, ClientError> {
        let address = frames.address.clone();
        frames.write(&AMQP_HEADER).await?;
        let open = Open {
            container_id: Text::from(container_id),
            hostname: Some(Text::from(host)),
            max_frame_size: Some(FRAME_BYTES_MAX),
            ..Open::default()
        };
        frames.send(0, &Performative::Open(Box::new(open)), b"").await?;
        let mut client = Self {
            frames,
            sessions: BTreeMap::new(),
            arrived: None,
            part_bytes: TRANSFER_BYTES,
            heartbeat: Instant::now() + HEARTBEAT_EVERY,
        };
        client.begin(0).await?;
        within_timeout(&address, client.wait_for_session()).await?;
        Ok(client)
    }

    async fn wait_for_session(&mut self) -> Result<(), ClientError> {
        expect_header(&mut self.frames, AMQP_HEADER).await?;
        loop {
            match self.frames.read().await?.1 {
                Performative::Open(open) => {
                    let max = open.max_frame_size.unwrap_or(FRAME_BYTES_DEFAULT);
                    let max = max.min(FRAME_BYTES_MAX) as usize;
                    self.part_bytes = max.saturating_sub(TRANSFER_BYTES).max(TRANSFER_BYTES);
                }
                Performative::Begin(begin) => {
                    self.session(0).on_begin(&begin);
                    return Ok(());
                }
                Performative::Close(close) => {
                    return Err(refusal("closed the connection", close.error.as_deref()));
                }
                _ => return Err(ClientError::Amqp("the hub did not begin a session".into())),
            }
        }
    }

    /// Begins another session. Links can be attached immediately.
    pub async fn begin(&mut self, channel: u16) -> Result<(), ClientError> {
        let begin = Performative::Begin(Box::new(ClientSession::begin_frame()));
        self.frames.send(channel, &begin, b"").await
    }

    /// Requests a link. Its name must be unique. On a receiver, the hub may send `prefetch` messages in advance; senders
    /// ignore this number.
    pub async fn attach(
        &mut self,
        channel: u16,
        mut attach: Attach,
        prefetch: u32,
    ) -> Result<(), ClientError> {
        let is_sender = attach.role == Role::Sender;
        attach.initial_delivery_count = is_sender.then_some(0);
        self.session(channel).add_link(&attach, if is_sender { 0 } else { prefetch });
        self.frames.send(channel, &Performative::Attach(Box::new(attach)), b"").await
    }

    /// Whether the hub has answered all requests for links.
    pub fn is_attached(&self) -> bool {
        self.sessions.values().all(ClientSession::is_attached)
    }

    /// Sends a message as soon as there is credit for it. Returns its delivery id.
    pub async fn send(
        &mut self,
        channel: u16,
        handle: u32,
        message: Bytes,
        settled: bool,
    ) -> Result<u32, ClientError> {
        let delivery = self.session(channel).enqueue(handle, message, settled)?;
        self.flush(channel).await?;
        Ok(delivery)
    }

    /// Settles a delivery from the hub as accepted.
    pub async fn accept(&mut self, channel: u16, delivery: u32) -> Result<(), ClientError> {
        let disposition = Disposition {
            role: Role::Receiver,
            first: delivery,
            settled: true,
            state: Some(DeliveryState::Accepted),
            ..Disposition::default()
        };
        self.frames.send(channel, &Performative::Disposition(disposition), b"").await
    }

    /// Waits until [`Client::process`] has work. No data is lost if the future is dropped.
    pub async fn wait(&mut self) -> Result<(), ClientError> {
        if self.arrived.is_none() {
            tokio::select! {
                frame = self.frames.read() => self.arrived = Some(frame?),
                () = sleep_until(self.heartbeat) => {}
            }
        }
        Ok(())
    }

    /// Keeps the connection open, and processes the frame that has arrived, if any. The future must not be dropped before
    /// it has finished.
    pub async fn process(&mut self) -> Result<Option<Event>, ClientError> {
        if self.heartbeat <= Instant::now() {
            let mut empty = BytesMut::new();
            put_frame(&mut empty, FrameKind::Amqp, 0, |_| {});
            self.frames.write(&empty).await?;
            self.heartbeat = Instant::now() + HEARTBEAT_EVERY;
        }
        let Some((channel, performative, payload)) = self.arrived.take() else { return Ok(None) };
        let session = self.session(channel);
        match performative {
            Performative::Begin(begin) => session.on_begin(&begin),
            Performative::Attach(attach) => {
                let credit = session.on_attach(&attach)?;
                self.send_flow(channel, credit).await?;
            }
            Performative::Flow(flow) => {
                let echo = session.on_flow(&flow);
                self.send_flow(channel, echo).await?;
                self.flush(channel).await?;
            }
            Performative::Transfer(transfer) => {
                let (delivery, credit) = session.on_transfer(channel, &transfer, &payload)?;
                self.send_flow(channel, credit).await?;
                return Ok(delivery.map(Event::Message));
            }
            Performative::Disposition(state) => return Ok(Some(Event::Disposition(state))),
            Performative::Detach(detach) => return Ok(Some(Event::Detach(detach.error))),
            Performative::End(end) if end.error.is_some() => {
                return Err(refusal("ended the session", end.error.as_deref()));
            }
            Performative::Close(close) => {
                return Err(refusal("closed the connection", close.error.as_deref()));
            }
            // After an end without an error, a close frame with the reason follows.
            Performative::End(_) | Performative::Open(_) => {}
        }
        Ok(None)
    }

    /// Waits for a frame and processes it. Returns an error if the hub does not respond in time.
    pub async fn process_response(&mut self) -> Result<Option<Event>, ClientError> {
        let address = self.frames.address.clone();
        within_timeout(&address, self.wait()).await?;
        self.process().await
    }

    /// Returns the error for an unexpected reply of the hub.
    pub fn bad_reply(&self, reason: impl ToString) -> ClientError {
        self.frames.bad_reply(reason)
    }

    /// Returns the layer below. A frame that [`Client::wait`] has read is lost.
    pub fn into_frames(self) -> Frames<Box<dyn Stream>> {
        self.frames
    }

    /// Closes the connection without waiting for pending responses.
    pub async fn close(mut self) {
        let _ = self.frames.send(0, &Performative::Close(Default::default()), b"").await;
        let _ = timeout(Duration::from_secs(1), self.frames.into_stream().shutdown()).await;
    }

    fn session(&mut self, channel: u16) -> &mut ClientSession {
        self.sessions.entry(channel).or_default()
    }

    async fn send_flow(&mut self, channel: u16, flow: Option<Flow>) -> Result<(), ClientError> {
        let Some(flow) = flow else { return Ok(()) };
        self.frames.send(channel, &Performative::Flow(flow), b"").await
    }

    async fn flush(&mut self, channel: u16) -> Result<(), ClientError> {
        let part_bytes = self.part_bytes;
        while let Some((transfer, message)) = self.session(channel).dequeue(part_bytes) {
            self.frames.send_message(channel, &transfer, &message, part_bytes).await?;
        }
        Ok(())
    }
}

/// Returns the error "the hub {action}: {reason}".
pub fn refusal(action: &str, error: Option<&Error>) -> ClientError {
    let why = error.map_or_else(|| "no reason given".to_owned(), ToString::to_string);
    ClientError::Amqp(format!("the hub {action}: {why}"))
}

async fn log_in_anonymously(frames: &mut Frames<impl Stream>) -> Result<(), ClientError> {
    let mut out = BytesMut::from(&SASL_HEADER[..]);
    let mechanism = Symbol::from_static("ANONYMOUS");
    let init = SaslFrame::Init { mechanism, initial_response: None, hostname: None };
    put_frame(&mut out, FrameKind::Sasl, 0, |out| init.encode(out));
    frames.write(&out).await?;
    expect_header(frames, SASL_HEADER).await?;
    loop {
        let frame = frames.read_frame().await?;
        match SaslFrame::decode(&frame.body).map_err(|error| frames.bad_reply(error))? {
            SaslFrame::Outcome { code: SaslCode::Ok, .. } => return Ok(()),
            SaslFrame::Mechanisms(_) => {}
            _ => return Err(frames.bad_reply("SASL ANONYMOUS was rejected")),
        }
    }
}

async fn expect_header(
    frames: &mut Frames<impl Stream>,
    expected: [u8; 8],
) -> Result<(), ClientError> {
    if frames.read_header().await? != expected {
        return Err(frames.bad_reply("no AMQP 1.0 header"));
    }
    Ok(())
}

async fn within_timeout(
    address: &str,
    response: impl Future<Output = Result<(), ClientError>>,
) -> Result<(), ClientError> {
    let outcome = timeout(RESPONSE_TIMEOUT, response).await;
    outcome.map_err(|_| ClientError::timeout(address, RESPONSE_TIMEOUT))?
}
