//! Messages of other nodes, checked before Raft sees them.
//!
//! The Raft library panics if a message contradicts its log. A peer with a lost disk or a bug could then stop the
//! replicas of all other nodes. Such messages are dropped here, which is safe because the network may drop any message.

use prost11::Message as _;
use raft::eraftpb::{Message, MessageType};

use super::defect::Defect;
use super::engine::Engine;
use super::error::ReplicaError;
use super::fetching::Fetching;
use super::group::Group;
use super::limits::SNAPSHOT_OFFER_TICKS;
use super::recovery::RECOVERY_TERMS_MIN;
use super::rollback::NODES;
use super::transport::{Envelope, MessageKind, Sender};
use crate::machine::{NodeId, ReplicaId, StateMachine};

impl<M: StateMachine, P, D> Engine<M, P, D> {
    /// Processes messages of another node. Ignores snapshot messages, which are for [`Snapshots`](super::Snapshots).
    pub fn receive(&mut self, envelope: Envelope) {
        let Envelope { sender, messages } = envelope;
        if sender.node == self.shared.config.node
            || !self.peers.accept(self.shared.config.hub, &sender)
        {
            tracing::debug!(
                from = sender.node.0,
                "ignored messages of another hub, of a replaced node, or of one with an old disk"
            );
            if sender.hub == self.shared.config.hub && sender.node != self.shared.config.node {
                // Two nodes with rolled-back disks ignore each other's messages, but must still learn of the rollback.
                for message in messages.iter().filter(|message| message.group == NODES) {
                    self.on_position_message(sender.node, &message.payload);
                }
                // Answering each position would never end between two such nodes. The first answer precedes any election.
                let is_first = self.peers.note_ignored(&sender);
                if is_first || messages.iter().any(|message| message.group != NODES) {
                    self.send_position(sender.node);
                }
            }
            return;
        }
        for message in messages {
            if message.group == NODES {
                self.on_position_message(sender.node, &message.payload);
                continue;
            }
            let refuses_lead = self.report.reluctant;
            if message.kind != MessageKind::Snapshot
                && let Some(&slot) = self.slot_of_group.get(&message.group)
            {
                self.with(slot, |group, _| {
                    if message.kind == MessageKind::Commit {
                        group.on_commit_message(sender.node, &message.payload);
                    } else {
                        group.step(sender.node, &message.payload, refuses_lead)?;
                    }
                    Ok(())
                });
                self.mark_dirty(slot);
            }
        }
    }

    /// The header of messages to other nodes.
    pub fn sender(&self) -> Sender {
        let config = &self.shared.config;
        let hub = config.hub;
        let node = config.node;
        let incarnation = config.incarnation;
        Sender { hub, node, incarnation, report: self.report, log: self.log, may_wait: false }
    }
}

impl<M: StateMachine, P, D> Group<M, P, D> {
    /// Passes a message to Raft. With `refuses_lead`, the replica ignores a request to take over the leadership.
    pub(crate) fn step(
        &mut self,
        from: NodeId,
        payload: &[u8],
        refuses_lead: bool,
    ) -> Result<(), ReplicaError> {
        let Ok(mut message) = Message::decode(payload) else {
            tracing::warn!(partition = %self.id, from = from.0, "cannot decode a message");
            return Ok(());
        };
        if message.get_msg_type() == MessageType::MsgHeartbeat
            && self.defects().has(Defect::CommitUnmatched)
        {
            message.commit = message.commit.min(self.raft.raft.raft_log.last_index());
        }
        if let Err(why) = self.check(from, &message) {
            tracing::debug!(partition = %self.id, from = from.0, kind = ?message.msg_type, "message ignored: {why}");
            self.refute_acknowledgement(&message);
        } else if self.compare_history(&message)? {
            self.step_checked(message, refuses_lead);
        }
        Ok(())
    }

    fn step_checked(&mut self, message: Message, refuses_lead: bool) {
        let from = ReplicaId(message.from).node();
        match message.get_msg_type() {
            MessageType::MsgSnapshot if !self.is_offer_unnecessary(&message) => {
                // If a snapshot was just installed, the leader made this offer before it learned of that.
                if !self.announce_state(message.from) {
                    self.accept_offer(&message);
                }
                return;
            }
            MessageType::MsgHeartbeat => {
                let leader = message.from;
                if self.raft.step(message).is_ok() && self.announce_state(leader) {
                    self.installed_at = None;
                }
                self.pin_election_timeout();
                return;
            }
            MessageType::MsgTimeoutNow if refuses_lead || self.fetching.is_some() => return,
            _ => {}
        }
        if let Err(error) = self.raft.step(message) {
            tracing::debug!(partition = %self.id, from = from.0, %error, "message refused");
        }
        self.pin_election_timeout();
    }

    fn check(&self, from: NodeId, message: &Message) -> Result<(), &'static str> {
        let log = &self.raft.raft.raft_log;
        if message.to != self.replica.0 {
            return Err("it is for another replica");
        }
        if ReplicaId(message.from).node() != from || message.from == message.to {
            return Err("its sender is another node");
        }
        // Term 0 marks local messages of Raft. Terms in the upper half of the range occur only because of a bug.
        if message.term == 0 || message.term > u64::MAX / 2 {
            return Err("impossible term");
        }
        // A reply would tell them the new term, with which two of them could depose the recovered leader.
        if message.term + RECOVERY_TERMS_MIN < self.raft.raft.term
            && !self.members.contains(ReplicaId(message.from))
        {
            return Err("it is from one of the replicas that a recovery has given up");
        }
        match message.get_msg_type() {
            MessageType::MsgAppend => {
                let has_gap = message.log_term == 0 || !is_contiguous(message);
                if has_gap && !self.defects().has(Defect::AppendWithGap) {
                    Err("an append with a gap")
                } else {
                    Ok(())
                }
            }
            MessageType::MsgHeartbeat if message.commit > log.last_index() => {
                Err("it commits entries that this replica never acknowledged")
            }
            MessageType::MsgAppendResponse if message.index > log.last_index() => {
                Err("it acknowledges entries that do not exist")
            }
            MessageType::MsgSnapshot => {
                let metadata = message.get_snapshot().get_metadata();
                if metadata.index == 0 || metadata.term == 0 {
                    Err("an empty snapshot")
                } else if metadata.index == log.committed
                    && !log.match_term(metadata.index, metadata.term)
                {
                    Err("a snapshot that contradicts a committed entry")
                } else {
                    Ok(())
                }
            }
            MessageType::MsgHeartbeat
            | MessageType::MsgAppendResponse
            | MessageType::MsgHeartbeatResponse
            | MessageType::MsgRequestVote
            | MessageType::MsgRequestVoteResponse
            | MessageType::MsgRequestPreVote
            | MessageType::MsgRequestPreVoteResponse
            | MessageType::MsgTimeoutNow => Ok(()),
            // Followers refuse proposals and reads instead of forwarding them. The other types are local to a node.
            MessageType::MsgPropose
            | MessageType::MsgReadIndex
            | MessageType::MsgReadIndexResp
            | MessageType::MsgTransferLeader
            | MessageType::MsgHup
            | MessageType::MsgBeat
            | MessageType::MsgUnreachable
            | MessageType::MsgSnapStatus
            | MessageType::MsgCheckQuorum => Err("nodes do not send this kind"),
        }
    }

    /// Whether an offered snapshot is unnecessary, because its term is stale or the log already contains its index. The
    /// Raft library installs nothing for such an offer, so the message can be passed to it.
    fn is_offer_unnecessary(&self, message: &Message) -> bool {
        let metadata = message.get_snapshot().get_metadata();
        let log = &self.raft.raft.raft_log;
        message.term < self.raft.raft.term
            || metadata.index <= log.committed
            || log.match_term(metadata.index, metadata.term)
    }

    /// Tells the leader the commit index of this replica if a snapshot was installed recently, so that the leader
    /// continues with log entries instead of offering newer snapshots. Returns whether it did.
    fn announce_state(&mut self, leader: u64) -> bool {
        let is_recent =
            self.installed_at.is_some_and(|tick| self.ticks < tick + 2 * SNAPSHOT_OFFER_TICKS);
        if !is_recent || self.fetching.is_some() {
            return false;
        }
        let raft = &mut self.raft.raft;
        let mut answer = Message::default();
        answer.set_msg_type(MessageType::MsgAppendResponse);
        answer.from = raft.id;
        answer.to = leader;
        answer.term = raft.term;
        answer.index = raft.raft_log.committed;
        answer.commit = raft.raft_log.committed;
        raft.msgs.push(answer);
        true
    }

    /// Starts to fetch a snapshot that the leader offers because it has compacted entries that this replica lacks.
    fn accept_offer(&mut self, message: &Message) {
        // Raft gets a heartbeat instead of the snapshot, so that it learns who leads. It never sees the snapshot: the
        // replica is reopened when the fetch is complete.
        let mut heartbeat = Message::default();
        heartbeat.set_msg_type(MessageType::MsgHeartbeat);
        heartbeat.from = message.from;
        heartbeat.to = message.to;
        heartbeat.term = message.term;
        if self.raft.step(heartbeat).is_ok() && !self.leads() && self.fetching.is_none() {
            self.fetching = Some(Fetching::new());
        }
        self.pin_election_timeout();
    }
}

/// Whether the entries of an append have consecutive indexes that start right after `message.index`.
fn is_contiguous(message: &Message) -> bool {
    let mut last = message.index;
    message.entries.iter().all(|entry| {
        let follows = last.checked_add(1) == Some(entry.index);
        last = entry.index;
        follows
    })
}

#[cfg(test)]
mod tests {
    use raft::eraftpb::Entry;

    use super::*;

    #[test]
    fn append_with_a_gap_is_detected() {
        let check = |position, indexes: &[u64], expected| {
            let entry = |index: &u64| Entry { index: *index, ..Entry::default() };
            let entries = indexes.iter().map(entry).collect();
            let message = Message { index: position, entries, ..Message::default() };
            assert_eq!(is_contiguous(&message), expected, "{position} {indexes:?}");
        };
        check(73, &[], true);
        check(73, &[74, 75], true);
        check(73, &[73], false);
        check(73, &[75], false);
        check(73, &[74, 76], false);
        check(u64::MAX, &[0], false);
    }
}
