//! Messages between nodes.

use std::time::Duration;

use bytes::Bytes;
use ironhub_proto as proto;
use prost::Message as _;

use super::rollback::LogPosition;
use super::wakeup::Wakeup;
use crate::machine::{GroupId, NodeId};

/// Random id of a hub, generated when the hub is created.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct HubId(pub [u8; 16]);

/// The priority of a message. Only `Append` and `Snapshot` are large, and a transport lets no other kind wait behind them:
/// a late heartbeat causes an election.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum MessageKind {
    /// Votes, heartbeats and their responses.
    Control,
    /// Responses to appends, and appends without entries.
    Progress,
    /// A commit index, which needs no response.
    Commit,
    /// Log entries, up to [`MESSAGE_BYTES_MAX`](super::limits::MESSAGE_BYTES_MAX).
    Append,
    /// Parts of snapshots, and requests for them.
    Snapshot,
}

/// One message of one group. It may be lost, delayed, duplicated or reordered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerMessage {
    /// The group.
    pub group: GroupId,
    /// The priority.
    pub kind: MessageKind,
    /// Opaque to the transport.
    pub payload: Bytes,
}

/// Facts about a node that its peers consider when they choose a leader.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NodeReport {
    /// The node avoids leadership, because its disk is full or slow, or it is draining.
    pub reluctant: bool,
    /// Number of groups that the node leads.
    pub leaders: u32,
}

/// The sender of messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sender {
    /// The hub that the sender belongs to.
    pub hub: HubId,
    /// The node.
    pub node: NodeId,
    /// Increases whenever the node starts with a new disk.
    pub incarnation: u64,
    /// Whether the sender is suitable as a leader.
    pub report: NodeReport,
    /// How far the sender has written its log.
    pub log: LogPosition,
    /// Its last commands [may wait](super::Urgency::MayWait), so the receiver may delay their entries for those of other nodes.
    pub may_wait: bool,
}

/// Messages from one node to another.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Envelope {
    /// The sender. The transport must have authenticated the node.
    pub sender: Sender,
    /// The messages.
    pub messages: Vec<PeerMessage>,
}

impl Envelope {
    /// Bytes of the messages.
    pub fn payload_bytes(&self) -> usize {
        self.messages.iter().map(|message| message.payload.len()).sum()
    }

    /// The envelope as bytes.
    pub fn encode(self) -> Vec<u8> {
        proto::Envelope::from(self).encode_to_vec()
    }

    /// Decodes an envelope. `None` if the bytes are not one.
    pub fn decode(bytes: Bytes) -> Option<Self> {
        proto::Envelope::decode(bytes).ok()?.try_into().ok()
    }
}

impl From<PeerMessage> for proto::PeerMessage {
    fn from(message: PeerMessage) -> Self {
        let kind = match message.kind {
            MessageKind::Control => proto::PeerMessageKind::Control,
            MessageKind::Progress => proto::PeerMessageKind::Progress,
            MessageKind::Commit => proto::PeerMessageKind::Commit,
            MessageKind::Append => proto::PeerMessageKind::Append,
            MessageKind::Snapshot => proto::PeerMessageKind::Snapshot,
        };
        Self { group: message.group.0, kind: kind.into(), payload: message.payload }
    }
}

impl PeerMessage {
    /// `None` for an unknown kind, which a node with a newer version has sent.
    fn from_proto(message: proto::PeerMessage) -> Option<Self> {
        let kind = match message.kind() {
            proto::PeerMessageKind::Control => MessageKind::Control,
            proto::PeerMessageKind::Progress => MessageKind::Progress,
            proto::PeerMessageKind::Commit => MessageKind::Commit,
            proto::PeerMessageKind::Append => MessageKind::Append,
            proto::PeerMessageKind::Snapshot => MessageKind::Snapshot,
            proto::PeerMessageKind::Unspecified => return None,
        };
        Some(Self { group: GroupId(message.group), kind, payload: message.payload })
    }
}

impl From<Envelope> for proto::Envelope {
    fn from(envelope: Envelope) -> Self {
        let Sender { hub, node, incarnation, report, log, may_wait } = envelope.sender;
        Self {
            hub: Bytes::copy_from_slice(&hub.0),
            node: node.0,
            incarnation,
            reluctant: report.reluctant,
            leaders: report.leaders,
            log: (log.writes > 0).then(|| log.into()),
            may_wait,
            messages: envelope.messages.into_iter().map(Into::into).collect(),
        }
    }
}

impl TryFrom<proto::Envelope> for Envelope {
    type Error = ();

    /// Fails if the hub id is invalid. Skips messages of unknown kinds.
    fn try_from(envelope: proto::Envelope) -> Result<Self, ()> {
        let proto::Envelope { reluctant, leaders, .. } = envelope;
        let report = NodeReport { reluctant, leaders };
        Ok(Self {
            sender: Sender {
                hub: HubId(envelope.hub.as_ref().try_into().map_err(|_| ())?),
                node: NodeId(envelope.node),
                incarnation: envelope.incarnation,
                report,
                log: envelope.log.map(LogPosition::from).unwrap_or_default(),
                may_wait: envelope.may_wait,
            },
            messages: envelope.messages.into_iter().filter_map(PeerMessage::from_proto).collect(),
        })
    }
}

/// Carries messages between nodes, on the engine thread. It may lose, delay, duplicate and reorder them, but never change
/// one. It authenticates their senders.
pub trait Transport: Send + 'static {
    /// Sends or queues messages, and never blocks. Returns `false` if it has dropped some, because it has no connection
    /// or a full queue.
    fn send(&mut self, to: NodeId, envelope: Envelope) -> bool;

    /// Lets the engine thread sleep with [`Wakeup::wait`], and passes the messages that have arrived to `receive`.
    /// Messages that arrive on other threads, such as those of snapshots, go to [`Node::receive`](super::Node::receive).
    fn wait(&mut self, wakeup: &Wakeup, timeout: Duration, _receive: &mut dyn FnMut(Envelope)) {
        wakeup.wait(&mut Vec::new(), timeout);
    }
}

/// The transport of a hub on one node, which has no peers.
#[derive(Clone, Copy, Debug, Default)]
pub struct NoPeers;

impl Transport for NoPeers {
    fn send(&mut self, to: NodeId, envelope: Envelope) -> bool {
        tracing::debug!(to = to.0, count = envelope.messages.len(), "no peers: messages dropped");
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn envelope_round_trips() {
        let message = |group, kind| PeerMessage {
            group: GroupId(group),
            kind,
            payload: Bytes::from(vec![group as u8; 3]),
        };
        let envelope = Envelope {
            sender: Sender {
                hub: HubId([7; 16]),
                node: NodeId(3),
                incarnation: 9,
                report: NodeReport { reluctant: true, leaders: 5 },
                log: LogPosition { run: 4, serial: 3, start: 2, writes: 8 },
                may_wait: true,
            },
            messages: vec![
                message(0, MessageKind::Control),
                message(1, MessageKind::Append),
                message(2, MessageKind::Snapshot),
                message(3, MessageKind::Progress),
                message(4, MessageKind::Commit),
            ],
        };
        assert_eq!(Envelope::decode(envelope.clone().encode().into()), Some(envelope));
        assert_eq!(Envelope::decode(Bytes::from_static(b"\xff\xff")), None);
        assert_eq!(Envelope::decode(Bytes::new()), None, "a hub id has 16 bytes");
    }
}
