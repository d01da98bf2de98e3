//! Carries the messages of the Raft engine.

use std::sync::Arc;

use ironhub_cluster::NodeId;
use ironhub_cluster::partition::{Envelope, MessageKind, Transport};

use crate::port::Shared;

/// Sends Raft messages to other members. Never blocks: if a queue is full or there is no connection, it drops the
/// messages and notifies the engine.
#[derive(Clone)]
pub struct PeerTransport(pub(crate) Arc<Shared>);

impl Transport for PeerTransport {
    fn send(&mut self, to: NodeId, mut envelope: Envelope) {
        let dropped = {
            let peers = self.0.peers.read();
            match peers.get(&to) {
                Some(peer) => {
                    let mut dropped = 0;
                    for kind in [MessageKind::Control, MessageKind::Append, MessageKind::Snapshot] {
                        if envelope.messages.iter().any(|message| message.kind == kind) {
                            let messages =
                                envelope.messages.extract_if(.., |message| message.kind == kind);
                            dropped += peer.outbox(kind).push(envelope.sender, messages);
                        }
                    }
                    dropped
                }
                None => envelope.messages.len(),
            }
        };
        if dropped > 0 {
            self.0.with_engine(|engine| engine.on_unreachable(to));
        }
    }
}
