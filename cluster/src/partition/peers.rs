//! Tracks the incarnation, report and log position of the other nodes, as their envelopes state them.

use std::collections::BTreeMap;

use ironhub_proto as proto;

use super::limits::STABLE_TICKS;
use super::rollback::LogPosition;
use super::transport::{HubId, NodeReport, Sender};
use crate::machine::NodeId;

#[derive(Default)]
struct Peer {
    incarnation: u64,
    report: NodeReport,
    /// Tick of the last report that the node should not lead.
    reluctant_at: Option<u64>,
    log: LogPosition,
    /// The run of the node whose messages were ignored last.
    ignored_run: Option<u64>,
}

/// The nodes that have sent messages.
#[derive(Default)]
pub(crate) struct Peers {
    nodes: BTreeMap<NodeId, Peer>,
    ticks: u64,
    /// Whether a log position has changed since the positions were last stored.
    pub(super) has_unstored_changes: bool,
}

impl Peers {
    /// Records the header of an envelope. Returns `false` if its messages must be ignored: the sender belongs to
    /// another hub, is an earlier incarnation of its node, or has a disk that was rolled back.
    pub(crate) fn accept(&mut self, hub: HubId, sender: &Sender) -> bool {
        if sender.hub != hub {
            return false;
        }
        let Sender { incarnation, report, log: new, .. } = *sender;
        let peer = self.nodes.entry(sender.node).or_default();
        if incarnation < peer.incarnation
            || incarnation == peer.incarnation && new.is_older_than(&peer.log)
        {
            return false;
        }
        let mut log = if incarnation == peer.incarnation { peer.log } else { new };
        log.update(new);
        self.has_unstored_changes |= log != peer.log;
        let reluctant_at = if report.reluctant { Some(self.ticks) } else { peer.reluctant_at };
        *peer = Peer { incarnation, report, reluctant_at, log, ignored_run: None };
        true
    }

    /// Notes that an envelope was not accepted. Returns whether it is the first one of this run of its sender.
    pub(super) fn note_ignored(&mut self, sender: &Sender) -> bool {
        let run = Some(sender.log.run);
        let peer = self.nodes.get_mut(&sender.node);
        peer.is_some_and(|peer| std::mem::replace(&mut peer.ignored_run, run) != run)
    }

    /// The last report of a node.
    pub(crate) fn report(&self, node: NodeId) -> NodeReport {
        self.nodes.get(&node).map(|peer| peer.report).unwrap_or_default()
    }

    /// Adds a node whose position was stored before this process started.
    pub(super) fn insert(&mut self, node: NodeId, incarnation: u64, log: LogPosition) {
        self.nodes.insert(node, Peer { incarnation, log, ..Peer::default() });
    }

    pub(super) fn position(&self, node: NodeId) -> Option<proto::LogPosition> {
        let peer = self.nodes.get(&node)?;
        Some(proto::LogPosition { incarnation: peer.incarnation, ..peer.log.into() })
    }

    pub(super) fn positions(&self) -> impl Iterator<Item = (NodeId, proto::LogPosition)> {
        self.nodes.keys().filter_map(|node| Some((*node, self.position(*node)?)))
    }

    pub(crate) fn tick(&mut self) {
        self.ticks += 1;
    }

    /// Whether a node has not been reluctant for [`STABLE_TICKS`].
    pub(crate) fn is_stable(&self, node: NodeId) -> bool {
        let reluctant_at = self.nodes.get(&node).and_then(|peer| peer.reluctant_at);
        reluctant_at.is_none_or(|at| at + STABLE_TICKS < self.ticks)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_of_other_hubs_and_earlier_incarnations_are_ignored() {
        let mut peers = Peers::default();
        let hub = HubId([1; 16]);
        let sender = |hub, incarnation, leaders| Sender {
            hub,
            node: NodeId(2),
            incarnation,
            report: NodeReport { leaders, ..NodeReport::default() },
            log: LogPosition::default(),
            may_wait: false,
        };
        assert!(peers.accept(hub, &sender(hub, 5, 1)));
        assert!(!peers.accept(hub, &sender(HubId([2; 16]), 9, 2)));
        assert!(!peers.accept(hub, &sender(hub, 4, 3)));
        assert_eq!(peers.report(NodeId(2)).leaders, 1);
        assert!(peers.accept(hub, &sender(hub, 6, 4)));
        assert!(!peers.accept(hub, &sender(hub, 5, 5)));
        assert_eq!(peers.report(NodeId(2)).leaders, 4);
    }
}
