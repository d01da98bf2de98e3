//! A client for tests.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};

use crate::amqp::client::{grant, put_performative};
use crate::amqp::codec::Text;
use crate::amqp::connection::{Connection, ConnectionConfig};
use crate::amqp::event::{AttachReply, Event, LinkId};
use crate::amqp::frame::{AMQP_HEADER, next_frame};
use crate::amqp::performative::{
    Attach, Begin, Error, Flow, Open, Performative, Role, Source, Target, Transfer,
};
use crate::amqp::reassembly::ReassemblyPool;

/// Channel, performative and payload.
pub type ReceivedFrame = (u16, Performative, Bytes);

pub struct Peer {
    pub connection: Connection,
    pub input: BytesMut,
    pub now: u64,
}

impl Peer {
    pub fn new() -> Self {
        Self::with_config(ConnectionConfig::default())
    }

    fn with_config(config: ConnectionConfig) -> Self {
        let connection = Connection::new(Arc::new(config), 0);
        Self { connection, input: BytesMut::new(), now: 0 }
    }

    /// Returns a client with a session on channel 3.
    pub fn with_pool(reassembly_pool: Arc<ReassemblyPool>) -> Self {
        let config = ConnectionConfig { reassembly_pool, ..ConnectionConfig::default() };
        let mut peer = Self::with_config(config).exchange_open(512);
        peer.begin_session(100);
        peer
    }

    /// Returns a client that has exchanged `open` without SASL.
    pub fn open(max_frame_size: u32) -> Self {
        Self::new().exchange_open(max_frame_size)
    }

    fn exchange_open(mut self, max_frame_size: u32) -> Self {
        let peer = &mut self;
        peer.input.extend_from_slice(&AMQP_HEADER);
        let open = Open {
            container_id: Text::from_static("peer"),
            max_frame_size: Some(max_frame_size),
            idle_time_out: Some(60_000),
            ..Open::default()
        };
        peer.write(0, Performative::Open(Box::new(open)));
        assert!(matches!(peer.events()[..], [Event::Opened(_)]));
        let bytes = peer.take_output();
        assert_eq!(bytes[..8], AMQP_HEADER);
        self
    }

    /// Returns a client with a session on channel 3.
    pub fn with_session(max_frame_size: u32, incoming_window: u32) -> Self {
        let mut peer = Self::open(max_frame_size);
        peer.begin_session(incoming_window);
        peer
    }

    fn begin_session(&mut self, incoming_window: u32) {
        self.begin(3, incoming_window);
        assert_eq!(self.events(), []);
        let read = self.read();
        assert!(matches!(&read[..], [(3, Performative::Begin(begin), _)]
            if begin.remote_channel == Some(3) && begin.handle_max == Some(255)));
    }

    pub fn begin(&mut self, channel: u16, incoming_window: u32) {
        let begin = Begin { incoming_window, outgoing_window: 100, ..Begin::default() };
        self.write(channel, Performative::Begin(Box::new(begin)));
    }

    pub fn write(&mut self, channel: u16, performative: Performative) {
        self.write_with(channel, performative, b"");
    }

    pub fn write_with(&mut self, channel: u16, performative: Performative, payload: &[u8]) {
        put_performative(&mut self.input, channel, &performative, payload);
    }

    pub fn attach_frame(handle: u32, role: Role) -> Attach {
        let address = Some(Text::from_static("node"));
        Attach {
            name: Text::from(format!("link-{handle}")),
            handle,
            role,
            source: Some(Source { address: address.clone(), ..Source::default() }),
            target: Some(Target { address, ..Target::default() }),
            ..Attach::default()
        }
    }

    /// Attaches a link on channel 3, and accepts it on the server.
    pub fn attach(&mut self, handle: u32, role: Role, credit: u32) -> LinkId {
        self.attach_sized(handle, role, credit, 1000)
    }

    pub fn attach_sized(
        &mut self,
        handle: u32,
        role: Role,
        credit: u32,
        max_message_size: u64,
    ) -> LinkId {
        self.write(3, Performative::Attach(Box::new(Self::attach_frame(handle, role))));
        let Some(Event::Attach { link, attach }) = self.event() else { panic!("an attach") };
        let reply = AttachReply { max_message_size, credit, ..AttachReply::default() };
        self.connection.accept(link, &attach, reply);
        link
    }

    pub fn grant(&mut self, handle: u32, delivery_count: u32, credit: u32, window: u32) {
        let flow = Flow { incoming_window: window, ..grant(handle, delivery_count, credit) };
        self.write(3, Performative::Flow(flow));
    }

    pub fn transfer(&mut self, handle: u32, delivery: u32, more: bool, payload: &[u8]) {
        let transfer = Transfer {
            handle,
            delivery_id: Some(delivery),
            delivery_tag: Some(Bytes::from(delivery.to_be_bytes().to_vec())),
            more,
            ..Transfer::default()
        };
        self.write_with(3, Performative::Transfer(transfer), payload);
    }

    pub fn event(&mut self) -> Option<Event> {
        self.connection.poll(&mut self.input, self.now)
    }

    pub fn events(&mut self) -> Vec<Event> {
        std::iter::from_fn(|| self.event()).collect()
    }

    pub fn take_output(&mut self) -> BytesMut {
        let bytes = BytesMut::from(self.connection.output());
        self.connection.advance_output(bytes.len(), self.now);
        bytes
    }

    /// Returns the frames that the server sent.
    pub fn read(&mut self) -> Vec<ReceivedFrame> {
        let mut bytes = self.take_output();
        let mut frames = Vec::new();
        while let Some(frame) = next_frame(&mut bytes, u32::MAX).expect("frames") {
            let (performative, payload) = Performative::decode(&frame.body).expect("decodes");
            frames.push((frame.channel, performative, payload));
        }
        assert!(bytes.is_empty(), "the last frame is incomplete");
        frames
    }

    /// Returns the name and the error condition of the last frame of the server: `close`, `end` or `detach`.
    pub fn fault(&mut self) -> (&'static str, String) {
        let condition = |error: Option<Box<Error>>| error.map(|e| e.condition.to_string());
        let (kind, error) = match self.read().pop().map(|read| read.1) {
            Some(Performative::Close(close)) => ("close", condition(close.error)),
            Some(Performative::End(end)) => ("end", condition(end.error)),
            Some(Performative::Detach(detach)) => ("detach", condition(detach.error)),
            other => panic!("a fault, not {other:?}"),
        };
        (kind, error.unwrap_or_default())
    }
}
