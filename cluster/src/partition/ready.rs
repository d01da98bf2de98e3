//! Processes each `Ready` of Raft, in the order that the library requires.

use prost11::Message as _;
use raft::SnapshotStatus;
use raft::eraftpb::{Message, MessageType, Snapshot};

use super::defect::Defect;
use super::error::{Fault, ReplicaError};
use super::group::Group;
use super::limits::SNAPSHOT_OFFER_TICKS;
use super::output::Output;
use super::tail::from_raft;
use super::transport::{MessageKind, PeerMessage};
use crate::log::{GroupWrite, HardState, LogEntry};
use crate::machine::{ReplicaId, StateMachine};

impl<M: StateMachine, P, D> Group<M, P, D> {
    /// Handles all pending `Ready`s. Raft must not be called between `ready` and `advance_append_async`.
    pub(super) fn handle_readies(
        &mut self,
        out: &mut Output<M::Outcome, P, D>,
    ) -> Result<(), Fault> {
        while self.raft.has_ready() {
            let mut ready = self.raft.ready();
            let number = ready.number();
            let must_sync = ready.must_sync();
            if !ready.snapshot().is_empty() {
                let what = "Raft accepted a snapshot that was only offered";
                return Err(ReplicaError::Inconsistent(what.into()).into());
            }

            // 1. A leader sends its messages in parallel with its own log write.
            self.send(ready.take_messages(), out);

            // 2. Raft can read the entries immediately. They are durable when the log write finishes.
            let entries: Vec<LogEntry> = ready.take_entries().into_iter().map(from_raft).collect();
            self.raft.mut_store().append(&entries);
            self.persistence.append(entries);

            // 3. Vote and term are written with the entries. A new commit index alone needs no sync.
            if let Some(hard_state) = ready.hs() {
                let forgets = self.defects().has(Defect::ForgetVote);
                self.persistence.hard_state(HardState {
                    term: hard_state.term,
                    vote: if forgets { 0 } else { hard_state.vote },
                    commit: hard_state.commit,
                });
            }
            self.persistence.set_ready(number);
            if must_sync {
                self.persistence.must_sync();
            }

            // 4. Votes and acknowledgements are sent when all of the above is durable.
            let mut waiting = ready.take_persisted_messages();
            let unsynced: Vec<Message> =
                waiting.extract_if(.., |message| self.skips_sync(message)).collect();
            self.send(unsynced, out);
            let free = self.persistence.hold(waiting);
            self.send(free, out);

            // 5. Only the last committed index is kept. The entries are read from the log when they are applied.
            if let Some(last) = ready.take_committed_entries().last() {
                if self.has_just_persisted
                    && self.defects().has(Defect::DropAfterPersist)
                    && (last.index + self.replica.0).is_multiple_of(5)
                {
                    self.skipped_to = last.index;
                }
                self.committed = self.committed.max(last.index);
                self.note_continuation(last.index, last.term);
            }
            self.has_just_persisted = false;

            // 6. Confirmed reads wait for their index to be applied.
            for read in ready.take_read_states() {
                self.barriers.confirm(&read.request_ctx, read.index);
            }
            self.barriers.on_applied(self.applied.index, |reply| out.done.push((reply, Ok(()))));

            // 7. This returns no `LightReady`: the effects of a finished write are part of the next `Ready`.
            self.raft.advance_append_async(ready);
            if !self.persistence.is_outstanding() {
                self.raft.on_persist_ready(number);
            }
        }
        Ok(())
    }

    /// Whether a deliberate defect sends this message before the log is synced.
    fn skips_sync(&self, message: &Message) -> bool {
        let kind = message.get_msg_type();
        (kind == MessageType::MsgRequestVoteResponse && self.defects().has(Defect::VoteBeforeSync))
            || (kind == MessageType::MsgAppendResponse
                && self.defects().has(Defect::FollowerAckBeforeSync))
    }

    /// The changes of this group for the next log write, if it needs one.
    pub(super) fn begin_write(&mut self) -> Option<GroupWrite> {
        self.persistence.wants_write().then(|| self.persistence.begin())
    }

    /// Tells Raft that the log write is durable, and sends the messages that waited for it.
    pub(super) fn finish_write(&mut self, out: &mut Output<M::Outcome, P, D>) {
        let Some(written) = self.persistence.finish() else { return };
        self.raft.on_persist_ready(written.ready);
        self.has_just_persisted = true;
        self.send(written.messages, out);
        self.advance_applied();
        self.trim_tail();
    }

    /// Tells Raft how far entries are applied.
    pub(super) fn advance_applied(&mut self) {
        let log = &self.raft.raft.raft_log;
        let known = self.applied.index.min(log.persisted).min(log.committed);
        if known > log.applied {
            self.raft.advance_apply_to(known);
        }
    }

    fn send(&mut self, mut messages: Vec<Message>, out: &mut Output<M::Outcome, P, D>) {
        for message in &mut messages {
            self.hold_commit(message);
            self.stamp(message);
            if self.defects().has(Defect::CommitUnmatched)
                && message.get_msg_type() == MessageType::MsgHeartbeat
            {
                message.commit = self.raft.raft.raft_log.committed;
            }
            if matches!(
                message.get_msg_type(),
                MessageType::MsgAppendResponse | MessageType::MsgHeartbeatResponse
            ) {
                // Reports the durable commit index. The leader uses it only to find out which voters are settled.
                message.commit = message.commit.min(self.persistence.commit());
            }
        }
        for (place, message) in messages.iter().enumerate() {
            let kind = message.get_msg_type();
            if kind == MessageType::MsgSnapshot {
                self.offers.retain(|(receiver, _)| *receiver != message.to);
                self.offers.push((message.to, self.ticks));
                self.raft.store().offer(None);
            }
            self.note_announced(message);
            // An empty append only carries the commit index, so a later append to the same follower supersedes it.
            let is_superseded = kind == MessageType::MsgAppend
                && message.entries.is_empty()
                && messages[place + 1..].iter().any(|later| {
                    later.to == message.to
                        && later.get_msg_type() == kind
                        && later.commit >= message.commit
                });
            if is_superseded {
                continue;
            }
            let message_kind = match kind {
                MessageType::MsgAppend if !message.entries.is_empty() => MessageKind::Append,
                MessageType::MsgAppend | MessageType::MsgAppendResponse => MessageKind::Progress,
                _ => MessageKind::Control,
            };
            let payload = message.encode_to_vec().into();
            let message_out = PeerMessage { group: self.id, kind: message_kind, payload };
            out.messages.push((ReplicaId(message.to).node(), message_out));
        }
    }

    /// Prepares a snapshot offer (index, term and members of the applied state) if Raft has asked for one.
    pub(super) fn offer_snapshot(&mut self) {
        if !self.raft.store().take_offer_wanted() || self.fetching.is_some() {
            return;
        }
        let mut snapshot = Snapshot::default();
        let metadata = snapshot.mut_metadata();
        metadata.index = self.applied.index;
        metadata.term = self.applied.term;
        metadata.set_conf_state(self.applied.members.clone());
        self.raft.store().offer(Some(snapshot));
    }

    /// Reports unanswered snapshot offers as failed, so that Raft repeats them.
    pub(super) fn repeat_offers(&mut self) {
        if self.defects().has(Defect::OfferOnce) {
            return;
        }
        let late = self.offers.iter().filter(|(_, sent)| sent + SNAPSHOT_OFFER_TICKS <= self.ticks);
        let late: Vec<u64> = late.map(|(to, _)| *to).collect();
        self.offers.retain(|(to, _)| !late.contains(to));
        for to in late {
            self.raft.report_snapshot(to, SnapshotStatus::Failure);
        }
    }
}
