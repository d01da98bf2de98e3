//! Commands of one group that are not answered yet: queued for an entry, or in an entry that is not applied yet.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;

use super::batch::BatchWriter;
use super::defect::{Defect, Defects};
use super::error::ProposeError;
use super::limits::{
    COMMAND_BYTES_MAX, COSTLY_COMMANDS_FULL, ENTRY_BYTES_FULL, ENTRY_COMMANDS_MAX,
    GROUP_QUEUE_BYTES_MAX, GROUP_QUEUE_COMMANDS_MAX, NODE_QUEUE_BYTES_MAX,
};

/// Bytes of the queued commands of all groups of a node.
pub(crate) type QueuedBytes = Arc<AtomicUsize>;

/// A command that is not in a log entry yet.
struct Queued<P> {
    command: Bytes,
    /// The term in which it was accepted.
    term: u64,
    reply: P,
}

/// Replies that wait for the entry at `index` to be applied.
struct Waiter<P> {
    index: u64,
    term: u64,
    bytes: usize,
    replies: Vec<P>,
}

/// The commands of one group that were not answered yet.
pub(crate) struct Proposals<P> {
    queue: VecDeque<Queued<P>>,
    queue_bytes: usize,
    node_bytes: QueuedBytes,
    /// In log order.
    waiters: VecDeque<Waiter<P>>,
    /// Bytes of the waiters' entries.
    unapplied_bytes: usize,
}

/// The commands of one entry, and their replies.
pub(crate) struct ProposedEntry<P> {
    pub(crate) data: Vec<u8>,
    pub(crate) replies: Vec<P>,
}

impl<P> Proposals<P> {
    pub(crate) fn new(node_bytes: QueuedBytes) -> Self {
        Self {
            queue: VecDeque::new(),
            queue_bytes: 0,
            node_bytes,
            waiters: VecDeque::new(),
            unapplied_bytes: 0,
        }
    }

    pub(crate) fn queue_len(&self) -> usize {
        self.queue.len()
    }

    /// Bytes of proposed entries that are not applied yet.
    pub(crate) fn unapplied_bytes(&self) -> usize {
        self.unapplied_bytes
    }

    /// Queues a command that was accepted in `term`, or returns its reply handle with an error.
    pub(crate) fn push(
        &mut self,
        command: Bytes,
        term: u64,
        reply: P,
    ) -> Result<(), (P, ProposeError)> {
        let bytes = command.len();
        if bytes > COMMAND_BYTES_MAX {
            return Err((reply, ProposeError::TooLarge { bytes, max: COMMAND_BYTES_MAX }));
        }
        if self.queue.len() >= GROUP_QUEUE_COMMANDS_MAX
            || self.queue_bytes + bytes > GROUP_QUEUE_BYTES_MAX
            || self.node_bytes.load(Ordering::Relaxed) + bytes > NODE_QUEUE_BYTES_MAX
        {
            return Err((reply, ProposeError::Busy));
        }
        self.add_queue_bytes(bytes);
        self.queue.push_back(Queued { command, term, reply });
        Ok(())
    }

    fn add_queue_bytes(&mut self, bytes: usize) {
        self.queue_bytes += bytes;
        self.node_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    fn subtract_queue_bytes(&mut self, bytes: usize) {
        self.queue_bytes -= bytes;
        self.node_bytes.fetch_sub(bytes, Ordering::Relaxed);
    }

    /// Refuses the queued commands that were accepted before `term`.
    pub(crate) fn refuse_older(&mut self, term: u64, mut answer: impl FnMut(P)) {
        while self.queue.front().is_some_and(|queued| queued.term != term) {
            if let Some(queued) = self.queue.pop_front() {
                self.subtract_queue_bytes(queued.command.len());
                answer(queued.reply);
            }
        }
    }

    /// Takes the commands of the next entry from the queue.
    pub(crate) fn next_entry(
        &mut self,
        version: u16,
        is_costly: impl Fn(&[u8]) -> bool,
    ) -> ProposedEntry<P> {
        let mut costly = 0;
        let mut count = 0;
        let mut bytes = 0;
        for queued in self.queue.iter().take(ENTRY_COMMANDS_MAX) {
            if bytes >= ENTRY_BYTES_FULL || costly == COSTLY_COMMANDS_FULL {
                break;
            }
            count += 1;
            costly += usize::from(is_costly(&queued.command));
            bytes += queued.command.len();
        }
        let mut batch = BatchWriter::with_capacity(version, count, bytes);
        let mut replies = Vec::with_capacity(count);
        for queued in self.queue.drain(..count) {
            batch.push(&queued.command);
            replies.push(queued.reply);
        }
        self.subtract_queue_bytes(bytes);
        ProposedEntry { data: batch.finish(), replies }
    }

    /// Registers the replies that wait for the entry at this index and term. Older entries at this or a higher index
    /// were truncated from this log, but another leader may still commit them, so their replies go to `unknown`.
    pub(crate) fn wait(
        &mut self,
        index: u64,
        term: u64,
        bytes: usize,
        replies: Vec<P>,
        mut unknown: impl FnMut(P),
    ) {
        while self.waiters.back().is_some_and(|waiter| waiter.index >= index) {
            if let Some(waiter) = self.waiters.pop_back() {
                self.unapplied_bytes -= waiter.bytes;
                waiter.replies.into_iter().for_each(&mut unknown);
            }
        }
        self.unapplied_bytes += bytes;
        self.waiters.push_back(Waiter { index, term, bytes, replies });
    }

    /// Refuses everything that is queued.
    pub(crate) fn refuse_queued(&mut self, mut answer: impl FnMut(P)) {
        self.queue.drain(..).for_each(|queued| answer(queued.reply));
        self.subtract_queue_bytes(self.queue_bytes);
    }

    /// Passes the replies of all entries that are not applied yet to `answer`.
    pub(crate) fn abandon_all(&mut self, answer: impl FnMut(P)) {
        self.unapplied_bytes = 0;
        self.waiters.drain(..).flat_map(|waiter| waiter.replies).for_each(answer);
    }

    /// Passes the replies of entries that are no longer in the log to `unknown`.
    pub(crate) fn abandon_missing(
        &mut self,
        is_in_log: impl Fn(u64, u64) -> bool,
        mut unknown: impl FnMut(P),
    ) {
        for waiter in std::mem::take(&mut self.waiters) {
            if is_in_log(waiter.index, waiter.term) {
                self.waiters.push_back(waiter);
            } else {
                self.unapplied_bytes -= waiter.bytes;
                waiter.replies.into_iter().for_each(&mut unknown);
            }
        }
    }

    /// Returns the replies that wait for the applied entry with this index and term. Other entries at this or a lower
    /// index can never be committed, so their replies go to `dropped`.
    pub(crate) fn on_applied(
        &mut self,
        index: u64,
        term: u64,
        defects: Defects,
        mut dropped: impl FnMut(P),
    ) -> Option<Vec<P>> {
        while self.waiters.front().is_some_and(|waiter| waiter.index <= index) {
            let Some(waiter) = self.waiters.pop_front() else { break };
            self.unapplied_bytes -= waiter.bytes;
            let same =
                waiter.index == index && (waiter.term == term || defects.has(Defect::IgnoreTerm));
            if same {
                return Some(waiter.replies);
            }
            waiter.replies.into_iter().for_each(&mut dropped);
        }
        None
    }

    pub(crate) fn has_waiters(&self) -> bool {
        !self.waiters.is_empty()
    }
}

impl<P> Drop for Proposals<P> {
    fn drop(&mut self) {
        self.node_bytes.fetch_sub(self.queue_bytes, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn waiting(waiters: &[(u64, u64, u32)]) -> (Proposals<u32>, Vec<u32>) {
        let mut proposals = Proposals::new(QueuedBytes::default());
        let mut unknown = Vec::new();
        for (index, term, reply) in waiters {
            proposals.wait(*index, *term, 10, vec![*reply], |reply| unknown.push(reply));
        }
        (proposals, unknown)
    }

    /// Checks the answers when an entry is applied: replies of that entry, and of entries that were dropped.
    fn check(waiters: &[(u64, u64, u32)], applied: (u64, u64), answered: &[u32], dropped: &[u32]) {
        let (mut proposals, _) = waiting(waiters);
        let mut dropped_replies = Vec::new();
        let replies = proposals.on_applied(applied.0, applied.1, Defects::default(), |reply| {
            dropped_replies.push(reply)
        });
        assert_eq!(replies.unwrap_or_default(), answered, "answered at {applied:?}");
        assert_eq!(dropped_replies, dropped, "dropped at {applied:?}");
    }

    #[test]
    fn answer_goes_to_the_entry_of_the_same_index_and_term_only() {
        check(&[(7, 2, 1)], (7, 2), &[1], &[]);
        check(&[(7, 2, 1)], (7, 3), &[], &[1]);
        check(&[(7, 2, 1)], (6, 2), &[], &[]);
        check(&[(7, 2, 1), (8, 2, 2)], (8, 2), &[2], &[1]);
    }

    #[test]
    fn entries_that_a_later_term_truncates_have_an_unknown_outcome() {
        let (_, unknown) = waiting(&[(7, 2, 1), (8, 2, 2), (9, 2, 3), (8, 4, 4)]);
        assert_eq!(unknown, [3, 2]);
    }

    #[test]
    fn entry_takes_commands_until_it_is_full_and_never_splits_one() {
        let mut proposals = Proposals::new(QueuedBytes::default());
        for _ in 0..3 {
            assert!(proposals.push(Bytes::from(vec![0; ENTRY_BYTES_FULL / 2]), 1, ()).is_ok());
        }
        assert!(proposals.push(Bytes::from(vec![0; COMMAND_BYTES_MAX]), 1, ()).is_ok());
        let sizes: Vec<usize> = std::iter::from_fn(|| {
            (proposals.queue_len() > 0).then(|| proposals.next_entry(1, |_| false))
        })
        .map(|entry| entry.replies.len())
        .collect();
        assert_eq!(sizes, [2, 2]);
    }

    #[test]
    fn queue_is_bounded_in_commands_and_in_bytes() {
        let mut proposals = Proposals::new(QueuedBytes::default());
        for _ in 0..GROUP_QUEUE_COMMANDS_MAX {
            assert!(proposals.push(Bytes::new(), 1, ()).is_ok());
        }
        assert_eq!(proposals.push(Bytes::new(), 1, ()), Err(((), ProposeError::Busy)));
        let mut proposals = Proposals::new(QueuedBytes::default());
        let large = Bytes::from(vec![0; COMMAND_BYTES_MAX]);
        for _ in 0..GROUP_QUEUE_BYTES_MAX / COMMAND_BYTES_MAX {
            assert!(proposals.push(large.clone(), 1, ()).is_ok());
        }
        assert_eq!(proposals.push(Bytes::from_static(b"x"), 1, ()), Err(((), ProposeError::Busy)));
    }

    #[test]
    fn command_of_an_earlier_leadership_is_refused() {
        let node_bytes = QueuedBytes::default();
        let mut proposals = Proposals::new(node_bytes.clone());
        for term in [4, 4, 6] {
            assert!(proposals.push(Bytes::from_static(b"xyz"), term, term).is_ok());
        }
        let mut refused = Vec::new();
        proposals.refuse_older(6, |reply| refused.push(reply));
        assert_eq!(refused, [4, 4]);
        assert_eq!(proposals.next_entry(1, |_| false).replies, [6]);
        assert!(proposals.push(Bytes::from_static(b"xyz"), 6, 6).is_ok());
        assert_eq!(node_bytes.load(Ordering::Relaxed), 3);
        drop(proposals);
        assert_eq!(node_bytes.load(Ordering::Relaxed), 0);
    }
}
