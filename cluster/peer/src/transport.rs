//! Carries the messages of the Raft engine, on the engine's own thread.
//!
//! Two nodes share two [connections](RaftConnection). One is for log entries, and the other one for heartbeats and votes,
//! which therefore never wait behind entries. Responses to entries and commit indexes share the frames of entries, so a
//! turn of the engine usually writes one frame for each peer. They use the other connection while entries queue up.
//!
//! The cluster port opens the connections when the engine first sends to a node. They end when they are not used, so only
//! nodes that share a partition keep them.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ironhub_cluster::NodeId;
use ironhub_cluster::partition::{
    Defect, Defects, Envelope, MessageKind, PeerMessage, Sender, Transport, Wakeup,
};

use crate::connection::RaftConnection;
use crate::lane::Lane;
use crate::limits::{IDLE_TIME, READ_BYTES, UNSENT_BYTES_MAX};
use crate::metrics;
use crate::port::Shared;

/// The Raft connections of a node. Only one may exist for each cluster port.
pub struct PeerTransport {
    shared: Arc<Shared>,
    connections: BTreeMap<(NodeId, Lane), RaftConnection>,
    sockets: Vec<libc::pollfd>,
    buffer: Box<[u8]>,
    next_idle_check: Instant,
    defects: Defects,
}

impl PeerTransport {
    pub(crate) fn new(shared: Arc<Shared>) -> Self {
        Self {
            shared,
            connections: BTreeMap::new(),
            sockets: Vec::new(),
            buffer: vec![0; READ_BYTES].into(),
            next_idle_check: Instant::now() + IDLE_TIME,
            defects: Defects::default(),
        }
    }

    /// Switches a deliberate defect on, for tests.
    pub fn with_defects(self, defects: Defects) -> Self {
        Self { defects, ..self }
    }

    /// Returns whether all messages were sent or queued.
    fn send_on(&mut self, key: (NodeId, Lane), sender: Sender, messages: Vec<PeerMessage>) -> bool {
        let mut dropped = messages.len();
        match self.connections.get_mut(&key) {
            None => self.shared.request_connections(key.0),
            Some(_) if messages.is_empty() => {}
            Some(connection) => {
                // A socket that has refused earlier frames reports when it has room again.
                let is_full = connection.has_backlog();
                dropped = connection.queue(sender, messages);
                if !is_full && let Err(error) = connection.write() {
                    self.close(key, &error);
                    return false;
                }
            }
        }
        if dropped > 0 {
            metrics::count_dropped(key.0, key.1, dropped);
        }
        dropped == 0
    }

    fn close(&mut self, key: (NodeId, Lane), error: &io::Error) {
        if self.connections.remove(&key).is_some_and(|connection| connection.close(error)) {
            self.shared.request_connections(key.0);
        }
    }

    /// Takes the connections that the cluster port has opened or accepted.
    fn adopt(&mut self, receive: &mut dyn FnMut(Envelope)) {
        for (key, mut connection) in self.shared.take_connections() {
            // The handshake may have read the first frames.
            let read = connection.read(&mut self.buffer, receive);
            if self.connections.get(&key).is_none_or(|earlier| connection.replaces(earlier)) {
                self.connections.insert(key, connection);
                if let Err(error) = read {
                    self.close(key, &error);
                }
            }
        }
    }

    fn close_idle(&mut self) {
        let used: BTreeSet<NodeId> = (self.connections.iter_mut())
            .filter_map(|((node, _), connection)| connection.take_use().then_some(*node))
            .collect();
        self.connections.retain(|(node, _), _| used.contains(node));
    }
}

impl Transport for PeerTransport {
    fn send(&mut self, to: NodeId, Envelope { sender, messages }: Envelope) -> bool {
        let entries = self.connections.get(&(to, Lane::Append));
        let is_free = entries.is_some_and(|connection| !connection.has_backlog());
        // A large frame would also delay the small messages in it.
        let bytes: usize = messages.iter().map(|message| message.payload.len()).sum();
        let is_free = is_free && bytes <= UNSENT_BYTES_MAX;
        let mut is_sent = true;
        let [mut control, mut append] = [Vec::new(), Vec::new()];
        for message in messages {
            match message.kind {
                MessageKind::Append => append.push(message),
                MessageKind::Progress | MessageKind::Commit if is_free => append.push(message),
                MessageKind::Control | MessageKind::Progress | MessageKind::Commit => {
                    control.push(message);
                }
                MessageKind::Snapshot => {
                    let envelope = Envelope { sender, messages: vec![message] };
                    is_sent &= self.shared.send_snapshot(to, envelope);
                }
            }
        }
        if self.defects.has(Defect::HeartbeatBehindEntries) {
            append.append(&mut control);
        }
        is_sent &= self.send_on((to, Lane::Control), sender, control);
        is_sent & self.send_on((to, Lane::Append), sender, append)
    }

    fn wait(&mut self, wakeup: &Wakeup, timeout: Duration, receive: &mut dyn FnMut(Envelope)) {
        self.sockets.clear();
        self.sockets.extend(self.connections.values().map(RaftConnection::to_pollfd));
        wakeup.wait(&mut self.sockets, timeout);
        let mut ended = Vec::new();
        for ((key, connection), socket) in self.connections.iter_mut().zip(&self.sockets) {
            let result = match socket.revents {
                _ if !connection.is_valid() => Err(io::Error::other("the node is not connected")),
                0 => Ok(()),
                libc::POLLOUT => connection.write(),
                _ => connection.read(&mut self.buffer, receive).and_then(|()| connection.write()),
            };
            ended.extend(result.err().map(|error| (*key, error)));
        }
        for (key, error) in ended {
            self.close(key, &error);
        }
        self.adopt(receive);
        if !self.connections.is_empty() && Instant::now() >= self.next_idle_check {
            self.next_idle_check = Instant::now() + IDLE_TIME;
            self.close_idle();
        }
    }
}
