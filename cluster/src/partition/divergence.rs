//! Detects that a replica has another history than its group.
//!
//! Raft assumes that no disk forgets. If a node returns with an old disk while its [witnesses](super::rollback) are down, it can
//! form a majority with a node that lags. This majority writes new entries at indexes that were already committed, perhaps even in
//! the same terms. Raft notices none of this, so a replica that returns with the lost entries would serve them forever.
//!
//! Messages between replicas that have not matched their logs yet therefore carry a [`Stamp`]. A replica that contradicts a leader
//! stops, and is replaced. Replicas that contradict each other exchange no votes, so the history of the majority prevails.

use raft::ProgressState;
use raft::eraftpb::{Message, MessageType};

use super::error::ReplicaError;
use super::group::Group;
use crate::machine::StateMachine;

/// Identifies an entry in the log of the sender: the one before the entries of an append, and otherwise the last committed one.
///
/// It travels in the unused snapshot of a message, where older versions ignore it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Stamp {
    index: u64,
    /// 0 if the log of the sender ends before `index`.
    term: u64,
    /// `None` if the entry was compacted.
    checksum: Option<u32>,
}

impl Stamp {
    fn attach(self, message: &mut Message) {
        let mut bytes = [self.index, self.term].map(u64::to_be_bytes).concat();
        bytes.extend(self.checksum.into_iter().flat_map(u32::to_be_bytes));
        message.mut_snapshot().data = bytes;
    }

    fn of(message: &Message) -> Option<Self> {
        let (index, rest) = message.snapshot.as_ref()?.data.split_first_chunk()?;
        let (term, rest) = rest.split_first_chunk()?;
        Some(Self {
            index: u64::from_be_bytes(*index),
            term: u64::from_be_bytes(*term),
            checksum: rest.first_chunk().copied().map(u32::from_be_bytes),
        })
    }
}

fn is_vote(kind: MessageType) -> bool {
    matches!(
        kind,
        MessageType::MsgRequestVote
            | MessageType::MsgRequestVoteResponse
            | MessageType::MsgRequestPreVote
            | MessageType::MsgRequestPreVoteResponse
    )
}

impl<M: StateMachine, P, D> Group<M, P, D> {
    /// Adds a stamp to an outgoing message, unless the receiver follows this leader already.
    pub(super) fn stamp(&mut self, message: &mut Message) {
        let kind = message.get_msg_type();
        let is_probed = || {
            let progress = self.raft.raft.prs().get(message.to);
            progress.is_some_and(|progress| progress.state != ProgressState::Replicate)
        };
        if kind == MessageType::MsgAppend && is_probed() {
            self.make_stamp(message.index, message.log_term).attach(message);
        } else if is_vote(kind)
            || kind == MessageType::MsgHeartbeat && message.snapshot.is_none() && is_probed()
        {
            let (index, term) = self.raft.raft.raft_log.commit_info();
            let known = self.commit_stamp.filter(|stamp| stamp.index == index);
            let stamp = known.unwrap_or_else(|| self.make_stamp(index, term));
            self.commit_stamp.insert(stamp).attach(message);
        }
    }

    fn make_stamp(&self, index: u64, term: u64) -> Stamp {
        Stamp { index, term, checksum: self.read_checksum(index, term) }
    }

    /// `None` if the log has no readable entry with this index and term.
    fn read_checksum(&self, index: u64, term: u64) -> Option<u32> {
        let store = self.raft.store();
        store.entry_term(index).ok().filter(|own| *own == term)?;
        Some(crc32c::crc32c(&store.read(index, index + 1, 0).ok()?.first()?.data))
    }

    /// Tells a follower that has committed an entry beyond the log of this leader. On an idle group, no stamp shows this.
    pub(super) fn refute_acknowledgement(&mut self, message: &Message) {
        let leads = self.leads();
        let raft = &mut self.raft.raft;
        if message.get_msg_type() == MessageType::MsgAppendResponse
            && leads
            && (message.to, message.term) == (raft.id, raft.term)
            && !message.reject
            && message.index > raft.raft_log.last_index()
            && raft.prs().get(message.from).is_some()
        {
            let mut answer =
                Message { from: raft.id, to: message.from, term: raft.term, ..Message::default() };
            answer.set_msg_type(MessageType::MsgHeartbeat);
            Stamp { index: message.index, term: 0, checksum: None }.attach(&mut answer);
            raft.msgs.push(answer);
        }
    }

    /// Returns whether Raft may see a message. Fails if the message proves that this replica has left the history of its group.
    pub(super) fn compare_history(&self, message: &Message) -> Result<bool, ReplicaError> {
        let kind = message.get_msg_type();
        let stamp = Stamp::of(message);
        let (index, is_proven) = if kind == MessageType::MsgAppend {
            let Some(index) = self.find_conflict(message, stamp) else { return Ok(true) };
            // A deposed leader may still send entries that were never committed.
            (index, index <= message.commit)
        } else {
            match stamp.filter(|stamp| self.contradicts(*stamp) || self.is_newer_than(*stamp)) {
                Some(stamp) => (stamp.index, kind == MessageType::MsgHeartbeat),
                None => return Ok(true),
            }
        };
        let raft = &self.raft.raft;
        let has_other_leader = ![raft::INVALID_ID, message.from].contains(&raft.leader_id);
        if is_proven && (!has_other_leader || message.term > raft.term) {
            return Err(ReplicaError::Diverged { index });
        }
        tracing::debug!(partition = %self.id, index, ?kind, "ignored a message of another history");
        Ok(false)
    }

    /// The first index at which an append contradicts this replica.
    fn find_conflict(&self, append: &Message, stamp: Option<Stamp>) -> Option<u64> {
        let before = Stamp { index: append.index, term: append.log_term, checksum: None };
        let last_index = self.raft.raft.raft_log.last_index();
        // Only a repeated append overlaps with the log, so other ones cost no read.
        let known = append.entries.iter().take_while(|entry| entry.index <= last_index);
        let known = known.map(|entry| Stamp {
            index: entry.index,
            term: entry.term,
            checksum: Some(crc32c::crc32c(&entry.data)),
        });
        let mut stamps = std::iter::once(stamp.unwrap_or(before)).chain(known);
        stamps.find(|stamp| self.contradicts(*stamp)).map(|stamp| stamp.index)
    }

    /// Whether this replica has committed another entry at the index of a stamp, or has other data for the same index and term.
    fn contradicts(&self, Stamp { index, term, checksum }: Stamp) -> bool {
        let log = &self.raft.raft.raft_log;
        match log.term(index).unwrap_or(0) {
            // The entry is missing or compacted. Terms never decrease along a log.
            0 => index <= log.committed && term > log.commit_info().1,
            own if own != term => index <= log.committed,
            _ => checksum.is_some_and(|checksum| {
                self.read_checksum(index, term).is_some_and(|own| own != checksum)
            }),
        }
    }

    /// Whether this replica has committed a higher term before the committed entry of a stamp.
    fn is_newer_than(&self, stamp: Stamp) -> bool {
        let (index, term) = self.raft.raft.raft_log.commit_info();
        stamp.index > index && (1..term).contains(&stamp.term)
    }
}
