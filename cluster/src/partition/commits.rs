//! Tells followers of commits that no append or heartbeat has carried.
//!
//! Raft would send an empty append, which each follower answers. For a quiet partition, that doubles the messages. So the
//! leader sends only the commit index, if possible in an envelope that goes to the follower's node anyway.
//!
//! A busy node also holds commits back for a moment. A follower then applies several entries of a group in one round, which
//! costs little more than a round with one entry. No acknowledgement waits for this.

use std::sync::atomic::Ordering;

use ironhub_proto as proto;
use prost::Message as _;
use raft::eraftpb::{Message, MessageType};

use super::defect::Defect;
use super::engine::Engine;
use super::group::Group;
use super::output::Output;
use super::transport::{MessageKind, PeerMessage};
use crate::machine::{NodeId, ReplicaId, StateMachine};

impl<M: StateMachine, P, D> Engine<M, P, D> {
    /// Tells all followers the commit indexes that they do not know yet. Each tick does this too.
    pub fn announce_commits(&mut self) {
        self.announce_commits_to(|_| true);
    }

    /// Sets whether appends and their envelopes omit new commit indexes. Heartbeats and announcements always have them.
    pub fn hold_commits(&mut self, holds: bool) {
        self.shared.holds_commits.store(holds, Ordering::Relaxed);
    }

    /// Adds commit indexes for the nodes that get appends or responses from this poll.
    pub(super) fn attach_commits(&mut self) {
        if self.unannounced.is_empty() || self.shared.holds_commits.load(Ordering::Relaxed) {
            return;
        }
        let mut nodes = Vec::new();
        for (node, message) in &self.out.messages {
            if matches!(message.kind, MessageKind::Append | MessageKind::Progress)
                && !nodes.contains(node)
            {
                nodes.push(*node);
            }
        }
        if !nodes.is_empty() {
            self.announce_commits_to(|node| nodes.contains(&node));
        }
    }

    fn announce_commits_to(&mut self, includes: impl Fn(NodeId) -> bool) {
        let mut slots = std::mem::take(&mut self.unannounced);
        slots.retain(|&slot| {
            let remains = self.with(slot, |group, out| {
                group.announce_commit(&includes, out);
                Ok(group.has_unannounced_commit())
            });
            remains == Some(true)
        });
        self.unannounced = slots;
    }
}

impl<M: StateMachine, P, D> Group<M, P, D> {
    pub(super) fn has_unannounced_commit(&self) -> bool {
        self.leads() && self.list_unannounced().next().is_some()
    }

    /// The followers that can commit further entries, and the last of these entries.
    fn list_unannounced(&self) -> impl Iterator<Item = (u64, u64)> {
        let raft = &self.raft.raft;
        let followers = raft.prs().iter().filter(|(id, _)| **id != raft.id);
        followers.filter_map(|(id, follower)| {
            // Later entries of the follower may be those of a former leader.
            let is_defective = self.defects().has(Defect::AnnounceUnmatched);
            let matched = if is_defective { u64::MAX } else { follower.matched };
            let index = raft.raft_log.committed.min(matched);
            (index > self.announced.get(id).copied().unwrap_or(0)).then_some((*id, index))
        })
    }

    fn announce_commit(
        &mut self,
        includes: impl Fn(NodeId) -> bool,
        out: &mut Output<M::Outcome, P, D>,
    ) {
        if !self.leads() {
            return;
        }
        let due = self.list_unannounced().filter(|(id, _)| includes(ReplicaId(*id).node()));
        for (replica, index) in due.collect::<Vec<_>>() {
            self.announced.insert(replica, index);
            let commit = proto::Commit { replica, term: self.raft.raft.term, index };
            let payload = commit.encode_to_vec().into();
            let message = PeerMessage { group: self.id, kind: MessageKind::Commit, payload };
            out.messages.push((ReplicaId(replica).node(), message));
        }
    }

    /// Removes a new commit index from an append, unless the group announces its commits at once.
    pub(super) fn hold_commit(&self, message: &mut Message) {
        if !message.entries.is_empty()
            && self.shared.holds_commits.load(Ordering::Relaxed)
            && !self.raft.raft.should_bcast_commit()
        {
            let announced = self.announced.get(&message.to).copied().unwrap_or(0);
            message.commit = message.commit.min(announced);
        }
    }

    /// Notes the commit index that a message of Raft carries. If it is lost, the next heartbeat repeats the index.
    pub(super) fn note_announced(&mut self, message: &Message) {
        let index = match message.get_msg_type() {
            MessageType::MsgHeartbeat => message.commit,
            MessageType::MsgAppend => {
                message.commit.min(message.index + message.entries.len() as u64)
            }
            _ => return,
        };
        let announced = self.announced.entry(message.to).or_default();
        *announced = index.max(*announced);
    }

    /// Handles a message of kind [`MessageKind::Commit`]. Ignores it unless it is from the current leader.
    pub(super) fn on_commit_message(&mut self, from: NodeId, payload: &[u8]) {
        let Ok(proto::Commit { replica, term, mut index }) = proto::Commit::decode(payload) else {
            tracing::warn!(partition = %self.id, from = from.0, "cannot decode a commit");
            return;
        };
        let last_index = self.raft.raft.raft_log.last_index();
        if self.defects().has(Defect::AnnounceUnmatched) {
            index = index.min(last_index);
        }
        if replica == self.replica.0
            && term == self.raft.raft.term
            && self.leader() == Some(from)
            && index <= last_index
        {
            self.raft.raft.raft_log.commit_to(index);
        }
    }
}
