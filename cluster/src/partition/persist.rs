//! Buffers the changes of one group's log until they are durable, and holds back the messages that depend on them.

use raft::eraftpb::{Message, MessageType};

use super::recovery::Plan;
use crate::log::{GroupWrite, HardState, LogEntry, LogStart};
use crate::machine::ReplicaId;

/// Changes that are not part of a log write yet.
#[derive(Default)]
struct Unwritten {
    write: GroupWrite,
    /// Whether the changes need a write of their own. A new commit index alone can wait for the next write.
    must_sync: bool,
    messages: Vec<Message>,
}

/// The part of this group in a log write that is in flight or has just finished.
pub(super) struct Written {
    /// Number of the newest `Ready` whose data is in this or an earlier write.
    pub(super) ready: u64,
    pub(super) messages: Vec<Message>,
    hard_state: Option<HardState>,
}

/// The persistence of one group.
#[derive(Default)]
pub(super) struct Persistence {
    unwritten: Unwritten,
    writing: Option<Written>,
    newest_ready: u64,
    /// The term that is on disk.
    term: u64,
    /// The commit index that is on disk: after a crash, the replica applies the log at least up to here.
    commit: u64,
}

impl Persistence {
    /// Continues with the log as it is on disk, or replaces it if the plan says so.
    pub(super) fn new(plan: &Plan) -> Self {
        let mut persistence = Self::default();
        if plan.resets_log {
            persistence.reset(plan.start, plan.hard_state);
        } else {
            persistence.term = plan.hard_state.term;
            persistence.commit = plan.stored_commit;
            if plan.hard_state.commit != plan.stored_commit {
                persistence.hard_state(plan.hard_state);
            }
        }
        persistence
    }

    pub(super) fn commit(&self) -> u64 {
        self.commit
    }

    /// Makes the newest commit index durable, which otherwise waits for the next entries.
    pub(super) fn sync_commit(&mut self) {
        self.unwritten.must_sync |= self.unwritten.write.hard_state.is_some();
    }

    pub(super) fn set_ready(&mut self, number: u64) {
        self.newest_ready = number;
    }

    pub(super) fn hard_state(&mut self, hard_state: HardState) {
        self.unwritten.write.hard_state = Some(hard_state);
    }

    pub(super) fn must_sync(&mut self) {
        self.unwritten.must_sync = true;
    }

    /// Starts an empty log for a new replica.
    pub(super) fn create(&mut self, replica: ReplicaId) {
        self.unwritten.write.remove = true;
        self.unwritten.write.replica = Some(replica);
        self.unwritten.must_sync = true;
    }

    /// Discards all entries, so that the log continues after `start`.
    fn reset(&mut self, start: LogStart, hard_state: HardState) {
        self.unwritten.write.entries.clear();
        self.unwritten.write.reset_to = Some(start);
        self.unwritten.write.hard_state = Some(hard_state);
        self.unwritten.must_sync = true;
    }

    /// Appends entries. They replace buffered entries with the same or higher indexes.
    pub(super) fn append(&mut self, entries: Vec<LogEntry>) {
        let Some(first) = entries.first() else { return };
        let unwritten = &mut self.unwritten.write.entries;
        let kept = unwritten.partition_point(|entry| entry.index < first.index);
        unwritten.truncate(kept);
        unwritten.extend(entries);
    }

    /// Holds back messages until all earlier changes are durable. Returns those that can be sent now.
    pub(super) fn hold(&mut self, mut messages: Vec<Message>) -> Vec<Message> {
        let held = if self.unwritten.must_sync {
            &mut self.unwritten.messages
        } else if let Some(writing) = &mut self.writing {
            &mut writing.messages
        } else {
            return messages;
        };
        // A heartbeat response depends only on the term. If it waited for a slow disk, the leader would lose its
        // quorum.
        let free = messages
            .extract_if(.., |message| {
                message.get_msg_type() == MessageType::MsgHeartbeatResponse
                    && message.term == self.term
            })
            .collect();
        held.extend(messages);
        free
    }

    /// Whether something that Raft relies on is not durable yet.
    pub(super) fn is_outstanding(&self) -> bool {
        self.unwritten.must_sync || self.writing.is_some()
    }

    /// Whether the next write has no new term, and only acknowledgements of entries wait for it.
    pub(super) fn may_delay_write(&self) -> bool {
        let Unwritten { write, messages, .. } = &self.unwritten;
        write.hard_state.is_none_or(|state| state.term == self.term)
            && messages
                .iter()
                .all(|message| message.get_msg_type() == MessageType::MsgAppendResponse)
    }

    pub(super) fn is_writing(&self) -> bool {
        self.writing.is_some()
    }

    pub(super) fn wants_write(&self) -> bool {
        self.unwritten.must_sync
    }

    /// Takes the changes for a log write; [`finish`](Self::finish) follows when it is durable.
    pub(super) fn begin(&mut self) -> GroupWrite {
        let unwritten = std::mem::take(&mut self.unwritten);
        let ready = self.newest_ready;
        let hard_state = unwritten.write.hard_state;
        self.writing = Some(Written { ready, messages: unwritten.messages, hard_state });
        unwritten.write
    }

    /// Records that the log write is durable, and returns this group's part of it.
    pub(super) fn finish(&mut self) -> Option<Written> {
        let written = self.writing.take()?;
        if let Some(HardState { term, commit, .. }) = written.hard_state {
            (self.term, self.commit) = (term, commit);
        }
        Some(written)
    }
}
