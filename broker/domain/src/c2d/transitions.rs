//! The states of a message in a queue: available, locked, removed (device-protocols.md 7.4).
//!
//! These methods change only the index of a queue. [`RemovedMessage`] tells the caller to delete a message and to send
//! feedback.

use crate::HubError;
use crate::c2d::message::{AckMode, C2dMessage};
use crate::c2d::queue::{DeliveryPolicy, Entry, Holder, Lock, LockToken, Queue, Settlement};
use crate::limits::{C2D_LOCK_MS, C2D_QUEUE_MAX, C2D_SHORT_NUMBERS};
use crate::notice::FeedbackStatus;
use crate::time::{HubTime, RunningMs, UnixMs};

/// A message that was removed from its queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RemovedMessage {
    pub sequence: u64,
    /// The reason for the removal.
    pub status: FeedbackStatus,
    /// The message id for feedback, if the sender requested feedback for this outcome. Empty if the message has no id.
    pub feedback: Option<String>,
}

impl RemovedMessage {
    fn new(entry: Entry, status: FeedbackStatus) -> Self {
        let is_wanted = entry.ack.asks_for(status);
        let feedback = is_wanted.then(|| entry.message_id.unwrap_or_default());
        Self { sequence: entry.sequence, status, feedback }
    }
}

impl AckMode {
    /// Whether the sender requested feedback for this outcome.
    pub const fn asks_for(self, status: FeedbackStatus) -> bool {
        match self {
            Self::None => false,
            Self::Full => true,
            Self::Positive => matches!(status, FeedbackStatus::Success),
            Self::Negative => !matches!(status, FeedbackStatus::Success),
        }
    }
}

impl DeliveryPolicy {
    /// Whether to count the delivery when this lock is released.
    fn counts(&self, lock: &Lock) -> bool {
        self.deliveries_max > 0
            && (lock.holder == Holder::Request || self.sent.contains(&lock.token))
    }
}

impl Entry {
    /// The time at which the message needs attention: its lock expires, or, without a lock, the message. If a message
    /// expires while it is locked, it is removed when the lock is released.
    fn due(&self) -> RunningMs {
        self.lock.map_or(self.deadline, |lock| lock.until)
    }
}

impl Queue {
    /// The next time at which [`sweep`](Self::sweep) is needed; `None` if the queue is empty.
    pub fn next_due(&self) -> Option<RunningMs> {
        self.entries.iter().map(Entry::due).min()
    }

    /// Releases expired locks, and removes messages that have expired or were delivered too often. Returns the number
    /// of released messages that stay in the queue, and the removed ones.
    pub fn sweep(
        &mut self,
        delivery_policy: &DeliveryPolicy,
        now: HubTime,
    ) -> (u32, Vec<RemovedMessage>) {
        self.release_locks(delivery_policy, now, |_, lock| lock.until <= now.running)
    }

    /// Releases the locks of the session, except those of the messages with the sequence numbers in `keep`. Also does the work
    /// of [`sweep`](Self::sweep).
    pub fn release(
        &mut self,
        keep: &[u64],
        delivery_policy: &DeliveryPolicy,
        now: HubTime,
    ) -> (u32, Vec<RemovedMessage>) {
        self.release_locks(delivery_policy, now, |sequence, lock| {
            lock.until <= now.running || lock.holder.is_session() && !keep.contains(&sequence)
        })
    }

    fn release_locks(
        &mut self,
        delivery_policy: &DeliveryPolicy,
        now: HubTime,
        must_release: impl Fn(u64, &Lock) -> bool,
    ) -> (u32, Vec<RemovedMessage>) {
        let mut released = 0;
        let mut removed = Vec::new();
        for mut entry in std::mem::take(&mut self.entries) {
            let lock = entry.lock.take_if(|lock| must_release(entry.sequence, lock));
            let counts = lock.is_some_and(|lock| delivery_policy.counts(&lock));
            entry.delivery_count = entry.delivery_count.saturating_add(counts.into());
            if counts && entry.delivery_count >= delivery_policy.deliveries_max {
                removed.push(RemovedMessage::new(entry, FeedbackStatus::DeliveryCountExceeded));
            } else if entry.lock.is_none() && entry.has_expired(now) {
                removed.push(RemovedMessage::new(entry, FeedbackStatus::Expired));
            } else {
                released += u32::from(lock.is_some());
                self.entries.push(entry);
            }
        }
        (released, removed)
    }

    /// Removes expired messages that are not locked.
    fn expire(&mut self, now: HubTime) -> Vec<RemovedMessage> {
        let expired =
            self.entries.extract_if(.., |entry| entry.has_expired(now) && !entry.is_locked(now));
        expired.map(|entry| RemovedMessage::new(entry, FeedbackStatus::Expired)).collect()
    }

    /// Adds a message. Removes expired messages first. Locked messages count for the limit.
    pub fn enqueue(
        &mut self,
        message: &C2dMessage,
        expires: UnixMs,
        now: HubTime,
    ) -> Result<(u64, Vec<RemovedMessage>), HubError> {
        let removed = self.expire(now);
        if self.entries.len() >= C2D_QUEUE_MAX {
            return Err(HubError::QueueFull { max: C2D_QUEUE_MAX });
        }
        let mut sequence = self.next_sequence.max(1);
        // At most one iteration for each message in the queue.
        while self.entries.iter().any(|entry| has_same_short_number(entry.sequence, sequence)) {
            sequence += 1;
        }
        self.next_sequence = sequence + 1;
        let ttl = expires.0.saturating_sub(now.clock.0);
        self.entries.push(Entry {
            sequence,
            enqueued: now.clock,
            expires,
            has_absolute_expiry: message.system.absolute_expiry.is_some(),
            deadline: RunningMs(now.running.0.saturating_add(ttl)),
            run: now.run,
            delivery_count: 0,
            lock: None,
            sent: false,
            ack: message.ack,
            message_id: message.system.message_id.clone(),
        });
        Ok((sequence, removed))
    }

    /// Locks the oldest available messages, one for each lock token, for [`C2D_LOCK_MS`]. Releases expired locks first
    /// without counting their deliveries, so these messages are delivered again in their original order. `skip` has the sequence
    /// numbers of messages that are held back.
    ///
    /// Returns the entries with their new locks, and with the previous value of [`Entry::sent`].
    pub fn lock(
        &mut self,
        tokens: &[LockToken],
        skip: &[u64],
        holder: Holder,
        now: HubTime,
    ) -> (Vec<Entry>, Vec<RemovedMessage>) {
        let (_, removed) = self.sweep(&DeliveryPolicy::default(), now);
        let until = RunningMs(now.running.0.saturating_add(C2D_LOCK_MS));
        let available = self
            .entries
            .iter_mut()
            .filter(|entry| entry.lock.is_none() && !skip.contains(&entry.sequence));
        let locked = available.zip(tokens).map(|(entry, token)| {
            entry.lock = Some(Lock { token: *token, until, holder });
            let locked = entry.clone();
            entry.sent |= holder == Holder::StoredSession;
            locked
        });
        (locked.collect(), removed)
    }

    /// Settles a delivery. Fails with `LockLost` if the lock has expired, even if it was not released yet. An abandoned
    /// message keeps its position in the queue, unless it was delivered `deliveries_max` times or has expired.
    pub fn settle(
        &mut self,
        token: LockToken,
        settlement: Settlement,
        deliveries_max: u32,
        now: HubTime,
    ) -> Result<Option<RemovedMessage>, HubError> {
        let index = self.entries.iter().position(|entry| {
            entry.lock.is_some_and(|lock| lock.token == token && now.running < lock.until)
        });
        let index = index.ok_or(HubError::LockLost)?;
        let entry = &mut self.entries[index];
        let status = match settlement {
            Settlement::Complete => FeedbackStatus::Success,
            Settlement::Reject => FeedbackStatus::Rejected,
            Settlement::Abandon => {
                entry.lock = None;
                entry.delivery_count = entry.delivery_count.saturating_add(1);
                if entry.delivery_count >= deliveries_max {
                    FeedbackStatus::DeliveryCountExceeded
                } else if entry.has_expired(now) {
                    FeedbackStatus::Expired
                } else {
                    return Ok(None);
                }
            }
        };
        Ok(Some(RemovedMessage::new(self.entries.remove(index), status)))
    }

    /// The persistent session was deleted, so it is no longer known which messages it has received. Returns whether
    /// anything has changed.
    pub fn clear_sent(&mut self) -> bool {
        let sent = self.entries.iter_mut().filter(|entry| entry.sent);
        sent.map(|entry| entry.sent = false).count() > 0
    }

    /// Removes all messages, including locked ones.
    pub fn purge(&mut self) -> Vec<RemovedMessage> {
        let entries = self.entries.drain(..);
        entries.map(|entry| RemovedMessage::new(entry, FeedbackStatus::Purged)).collect()
    }
}

/// Whether both sequence numbers are equal modulo [`C2D_SHORT_NUMBERS`].
fn has_same_short_number(one: u64, other: u64) -> bool {
    one % C2D_SHORT_NUMBERS == other % C2D_SHORT_NUMBERS
}
