//! A connection that carries Raft messages in both directions. The engine thread reads and writes it, and never blocks.
//!
//! Each frame is one envelope after its length, which has four bytes.

use std::collections::VecDeque;
use std::io::{self, ErrorKind, Read, Write};
use std::net::TcpStream;
use std::os::fd::AsRawFd;
use std::sync::{Arc, Weak};

use bytes::{Buf, Bytes, BytesMut};
use ironhub_cluster::NodeId;
use ironhub_cluster::partition::{Envelope, PeerMessage, Sender};
use ironhub_proto as proto;
use prost::Message as _;

use crate::identity::NodeName;
use crate::lane::{Lane, Session};
use crate::limits::{
    APPEND_QUEUE_BYTES, CONTROL_QUEUE_BYTES, ENVELOPE_BYTES_FULL, ENVELOPE_BYTES_MAX,
    MESSAGE_OVERHEAD, TLS_BUFFER_BYTES, TURN_READ_BYTES_MAX,
};
use crate::metrics::{LaneMetrics, OpenConnection};
use crate::socket::{detect_failures, limit_unsent};

const LENGTH_BYTES: usize = 4;

pub(crate) struct RaftConnection {
    peer: NodeName,
    /// [`Lane::Control`] or [`Lane::Append`].
    lane: Lane,
    /// The node that has opened the connection.
    caller: NodeId,
    session: Weak<Session>,
    socket: TcpStream,
    tls: rustls::Connection,
    /// Frames that are not encrypted yet, and their bytes.
    outgoing: VecDeque<Bytes>,
    outgoing_bytes: usize,
    /// The beginning of a frame.
    incoming: BytesMut,
    /// Whether a frame has passed since the last call of [`take_use`](Self::take_use).
    is_used: bool,
    metrics: LaneMetrics,
    _open: OpenConnection,
}

impl RaftConnection {
    /// Takes a connection with a completed handshake from the runtime of the cluster port.
    pub(crate) fn new(
        session: &Arc<Session>,
        lane: Lane,
        caller: NodeId,
        socket: tokio::net::TcpStream,
        mut tls: rustls::Connection,
    ) -> io::Result<Self> {
        if lane == Lane::Append {
            // A busy engine may leave entries unread for a while. The other connection notices lost packets.
            detect_failures(&socket)?;
            limit_unsent(&socket)?;
        }
        tls.set_buffer_limit(Some(TLS_BUFFER_BYTES));
        let socket = socket.into_std()?;
        let metrics = LaneMetrics::new(session.peer.node, lane);
        session.count_connection(lane, 1);
        Ok(Self {
            peer: session.peer,
            lane,
            caller,
            session: Arc::downgrade(session),
            socket,
            tls,
            outgoing: VecDeque::new(),
            outgoing_bytes: 0,
            incoming: BytesMut::new(),
            is_used: true,
            _open: metrics.count_connection(),
            metrics,
        })
    }

    pub(crate) fn key(&self) -> (NodeId, Lane) {
        (self.peer.node, self.lane)
    }

    /// Whether this connection takes the place of an earlier one with the same key. If both nodes have opened one, both keep
    /// that of the lower node.
    pub(crate) fn replaces(&self, earlier: &Self) -> bool {
        self.caller <= earlier.caller || !earlier.is_valid()
    }

    /// Whether the peer still counts as connected.
    pub(crate) fn is_valid(&self) -> bool {
        self.session.strong_count() > 0
    }

    pub(crate) fn take_use(&mut self) -> bool {
        std::mem::take(&mut self.is_used)
    }

    /// Whether the socket has not taken all frames.
    pub(crate) fn has_backlog(&self) -> bool {
        !self.outgoing.is_empty() || self.tls.wants_write()
    }

    pub(crate) fn to_pollfd(&self) -> libc::pollfd {
        let events = if self.has_backlog() { libc::POLLIN | libc::POLLOUT } else { libc::POLLIN };
        libc::pollfd { fd: self.socket.as_raw_fd(), events, revents: 0 }
    }

    /// Queues messages, usually as one frame. Returns how many it has dropped because the queue is full.
    pub(crate) fn queue(&mut self, sender: Sender, mut messages: Vec<PeerMessage>) -> usize {
        let limit =
            if self.lane == Lane::Append { APPEND_QUEUE_BYTES } else { CONTROL_QUEUE_BYTES };
        self.is_used = true;
        while !messages.is_empty() && self.outgoing_bytes < limit {
            let mut bytes = 0;
            let fitting = messages.iter().take_while(|message| {
                let has_room = bytes < ENVELOPE_BYTES_FULL;
                bytes += message.payload.len() + MESSAGE_OVERHEAD;
                has_room
            });
            let rest = messages.split_off(fitting.count());
            let frame = to_frame(Envelope { sender, messages });
            self.metrics.count_sent(frame.len());
            self.outgoing_bytes += frame.len();
            self.outgoing.push_back(frame);
            messages = rest;
        }
        messages.len()
    }

    /// Writes queued frames until the socket is full.
    pub(crate) fn write(&mut self) -> io::Result<()> {
        loop {
            while let Some(frame) = self.outgoing.front_mut() {
                let taken = self.tls.writer().write(frame)?;
                frame.advance(taken);
                self.outgoing_bytes -= taken;
                if !frame.is_empty() {
                    break;
                }
                self.outgoing.pop_front();
            }
            if !self.tls.wants_write() {
                return Ok(());
            }
            match self.tls.write_tls(&mut self.socket) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(()),
                written => drop(written?),
            }
        }
    }

    /// Reads what the socket has, up to the limit of one turn, and passes complete envelopes to `receive`.
    pub(crate) fn read(
        &mut self,
        buffer: &mut [u8],
        receive: &mut dyn FnMut(Envelope),
    ) -> io::Result<()> {
        for _ in 0..TURN_READ_BYTES_MAX / buffer.len() {
            // rustls itself would read only 4 KB at a time.
            let count = match self.socket.read(buffer) {
                Ok(0) => return Err(ErrorKind::UnexpectedEof.into()),
                Err(error) if error.kind() == ErrorKind::WouldBlock => 0,
                count => count?,
            };
            self.decrypt(&buffer[..count])?;
            while let Some(envelope) = self.next_envelope()? {
                receive(envelope);
            }
            if count < buffer.len() {
                break;
            }
        }
        Ok(())
    }

    fn decrypt(&mut self, mut received: &[u8]) -> io::Result<()> {
        loop {
            let state = self.tls.process_new_packets().map_err(io::Error::other)?;
            let start = self.incoming.len();
            self.incoming.resize(start + state.plaintext_bytes_to_read(), 0);
            self.tls.reader().read_exact(&mut self.incoming[start..])?;
            if received.is_empty() {
                return Ok(());
            }
            if self.tls.read_tls(&mut received)? == 0 {
                return Err(ErrorKind::UnexpectedEof.into());
            }
        }
    }

    fn next_envelope(&mut self) -> io::Result<Option<Envelope>> {
        let Some(length) = self.incoming.first_chunk::<LENGTH_BYTES>() else { return Ok(None) };
        let length = u32::from_be_bytes(*length) as usize;
        if length > ENVELOPE_BYTES_MAX {
            return Err(io::Error::other(format!("a frame of {length} bytes")));
        }
        if self.incoming.len() < LENGTH_BYTES + length {
            return Ok(None);
        }
        self.incoming.advance(LENGTH_BYTES);
        let envelope = Envelope::decode(self.incoming.split_to(length).freeze());
        if length > ENVELOPE_BYTES_FULL {
            // Gives up the large buffer.
            self.incoming = BytesMut::from(&self.incoming[..]);
        }
        self.is_used = true;
        self.metrics.count_received(LENGTH_BYTES + length);
        match envelope {
            Some(envelope) if self.peer.has_sent(&envelope) => Ok(Some(envelope)),
            Some(_) => Err(io::Error::other("the envelope names another sender")),
            None => Err(io::Error::other("the envelope is invalid")),
        }
    }

    /// Ends the connection after an error. Returns whether it should be opened again.
    pub(crate) fn close(self, error: &io::Error) -> bool {
        let lane = self.lane.name();
        tracing::debug!(%error, node = self.peer.node.0, lane, "a Raft connection has ended");
        // The peer also closes a connection for harmless reasons, but heartbeats that time out mean a cut link.
        let is_cut = matches!(
            error.kind(),
            ErrorKind::TimedOut | ErrorKind::HostUnreachable | ErrorKind::NetworkUnreachable
        );
        if let Some(session) =
            self.session.upgrade().filter(|_| is_cut && self.lane == Lane::Control)
        {
            session.report_cut();
        }
        self.is_used
    }
}

impl Drop for RaftConnection {
    fn drop(&mut self) {
        if let Some(session) = self.session.upgrade() {
            session.count_connection(self.lane, -1);
        }
    }
}

fn to_frame(envelope: Envelope) -> Bytes {
    let envelope = proto::Envelope::from(envelope);
    let length = envelope.encoded_len();
    let mut frame = Vec::with_capacity(LENGTH_BYTES + length);
    frame.extend((length as u32).to_be_bytes());
    // A vector always has room.
    let _ = envelope.encode(&mut frame);
    frame.into()
}
