//! The expected message queue of a device, derived only from commands and their outcomes.

use std::collections::{BTreeMap, HashMap};

use ironhub_domain::HubError;
use ironhub_domain::c2d::{AckMode, DeliveryPolicy, Holder, LockToken, Queue, Settlement};
use ironhub_domain::notice::FeedbackStatus;
use ironhub_domain::partition::{Command, EnqueueC2d, Outcome};
use ironhub_domain::time::UnixMs;

const LOCK_MS: u64 = 60_000;
const LIVE_MAX: usize = 50;

struct Message {
    id: String,
    expires: UnixMs,
    ack: AckMode,
    abandoned: u32,
    lock: Option<(LockToken, UnixMs, Holder)>,
    /// Whether the message was locked for the stored session before.
    sent: bool,
}

impl Message {
    fn is_free(&self, now: UnixMs) -> bool {
        self.lock.is_none_or(|(_, until, _)| until <= now)
    }
}

/// A message id and its final status.
pub type Feedback = (String, FeedbackStatus);

/// The expected state of one queue.
#[derive(Default)]
pub struct QueueLedger {
    live: BTreeMap<u64, Message>,
    last_sequence: u64,
    /// The final status of all removed messages.
    ended: HashMap<u64, FeedbackStatus>,
}

impl QueueLedger {
    /// Checks the outcome of a queue command. Returns the feedback that the hub must have stored.
    pub fn observe(
        &mut self,
        command: &Command,
        outcome: &Outcome,
    ) -> Result<Vec<Feedback>, String> {
        match command {
            Command::EnqueueC2d(enqueue) => self.enqueue(enqueue, outcome),
            Command::LockC2d { tokens, holder, now, .. } => {
                self.lock(tokens, *holder, now.clock, outcome)
            }
            Command::SettleC2d { lock, settlement, deliveries_max, now, .. } => {
                self.settle(*lock, *settlement, *deliveries_max, now.clock, outcome)
            }
            Command::ReleaseC2d { delivery_policy, now, .. } => {
                let is_over =
                    |until: UnixMs, holder: Holder| until <= now.clock || holder != Holder::Request;
                self.release(delivery_policy, now.clock, is_over, outcome)
            }
            Command::SweepC2d { delivery_policy, now, .. } => {
                self.release(delivery_policy, now.clock, |until, _| until <= now.clock, outcome)
            }
            Command::PurgeC2d { .. } => {
                let all: Vec<u64> = self.live.keys().copied().collect();
                let ended = self.end(&all, FeedbackStatus::Purged)?;
                match outcome {
                    Outcome::Affected(count) if *count as usize == all.len() => Ok(ended),
                    other => Err(format!(
                        "the queue had {} messages, the purge returned {other:?}",
                        all.len()
                    )),
                }
            }
            other => Err(format!("{other:?} is not a queue command")),
        }
    }

    /// The stored session was deleted.
    pub fn forget_sent(&mut self) {
        self.live.values_mut().for_each(|message| message.sent = false);
    }

    /// Whether the message was accepted and is still in the queue.
    pub fn is_live(&self, sequence: u64) -> bool {
        self.live.contains_key(&sequence)
    }

    /// Compares the expected queue with the stored one. Expired locks may still be stored until the next check.
    pub fn check(&self, record: &Queue) -> Result<(), String> {
        let stored: Vec<(u64, u32, bool)> = record
            .entries
            .iter()
            .map(|entry| (entry.sequence, entry.delivery_count, entry.sent))
            .collect();
        let known: Vec<(u64, u32, bool)> = self
            .live
            .iter()
            .map(|(sequence, message)| (*sequence, message.abandoned, message.sent))
            .collect();
        if stored != known {
            return Err(format!("live are {known:?}, stored are {stored:?}"));
        }
        for entry in &record.entries {
            let known = self.live[&entry.sequence].lock.map(|(token, until, _)| (token, until.0));
            let stored = entry.lock.map(|lock| (lock.token, lock.until.0));
            if known != stored {
                let sequence = entry.sequence;
                return Err(format!("{sequence} is locked by {known:?}, stored is {stored:?}"));
            }
        }
        Ok(())
    }

    fn enqueue(
        &mut self,
        enqueue: &EnqueueC2d,
        outcome: &Outcome,
    ) -> Result<Vec<Feedback>, String> {
        let now = enqueue.now.clock;
        let gone = self.live.values().filter(|m| m.is_free(now) && m.expires <= now).count();
        match outcome {
            Outcome::Refused(HubError::QueueFull { .. }) => {
                let live = self.live.len() - gone;
                if live == LIVE_MAX {
                    Ok(Vec::new())
                } else {
                    Err(format!("refused as full with {live} live"))
                }
            }
            Outcome::Enqueued(sequence) => {
                let ended = self.expire(now)?;
                if self.live.len() >= LIVE_MAX {
                    return Err(format!("accepted with {} live", self.live.len()));
                }
                if *sequence != self.last_sequence + 1 {
                    return Err(format!("sequence {sequence} after {}", self.last_sequence));
                }
                self.last_sequence = *sequence;
                let id = enqueue.message.system.message_id.clone().unwrap_or_default();
                let expires = enqueue.expires;
                let ack = enqueue.message.ack;
                let message = Message { id, expires, ack, abandoned: 0, lock: None, sent: false };
                self.live.insert(*sequence, message);
                Ok(ended)
            }
            other => Err(format!("a valid message returned {other:?}")),
        }
    }

    fn lock(
        &mut self,
        tokens: &[LockToken],
        holder: Holder,
        now: UnixMs,
        outcome: &Outcome,
    ) -> Result<Vec<Feedback>, String> {
        let Outcome::Locked(deliveries) = outcome else {
            return Err(format!("a lock command returned {outcome:?}"));
        };
        for delivery in deliveries {
            match self.live.get(&delivery.sequence) {
                Some(message) if !message.is_free(now) => {
                    return Err(format!("{} is given to two holders", delivery.sequence));
                }
                Some(message) if message.expires <= now => {
                    return Err(format!("{} is delivered too late", delivery.sequence));
                }
                Some(message) => {
                    let sent = delivery.message.system.message_id.as_deref();
                    if sent != Some(&message.id)
                        || delivery.delivery_count != message.abandoned
                        || delivery.sent_before != message.sent
                    {
                        return Err(format!("{} comes as {delivery:?}", delivery.sequence));
                    }
                }
                None => return Err(format!("{} is no longer in the queue", delivery.sequence)),
            }
        }
        for message in self.live.values_mut() {
            message.lock = message.lock.filter(|(_, until, _)| now < *until);
        }
        let ended = self.expire(now)?;
        let oldest: Vec<u64> = self
            .live
            .iter()
            .filter(|(_, message)| message.lock.is_none())
            .map(|(sequence, _)| *sequence)
            .take(tokens.len())
            .collect();
        let given: Vec<u64> = deliveries.iter().map(|delivery| delivery.sequence).collect();
        if given != oldest {
            return Err(format!("the oldest free are {oldest:?}, {given:?} were given"));
        }
        for delivery in deliveries {
            let until = UnixMs(now.0 + LOCK_MS);
            if delivery.locked_until != until {
                return Err(format!("locked until {:?}, not {until:?}", delivery.locked_until));
            }
            if let Some(message) = self.live.get_mut(&delivery.sequence) {
                message.lock = Some((delivery.lock, until, holder));
                message.sent |= holder == Holder::StoredSession;
            }
        }
        Ok(ended)
    }

    fn settle(
        &mut self,
        token: LockToken,
        settlement: Settlement,
        deliveries_max: u32,
        now: UnixMs,
        outcome: &Outcome,
    ) -> Result<Vec<Feedback>, String> {
        let held = self.live.iter_mut().find(|(_, message)| {
            message.lock.is_some_and(|(holds, until, _)| holds == token && now < until)
        });
        match (held, outcome) {
            (None, Outcome::Refused(HubError::LockLost)) => Ok(Vec::new()),
            (Some((sequence, message)), Outcome::Affected(1)) => {
                let sequence = *sequence;
                message.lock = None;
                let status = match settlement {
                    Settlement::Complete => FeedbackStatus::Success,
                    Settlement::Reject => FeedbackStatus::Rejected,
                    Settlement::Abandon => {
                        message.abandoned += 1;
                        if message.abandoned >= deliveries_max {
                            FeedbackStatus::DeliveryCountExceeded
                        } else if message.expires <= now {
                            FeedbackStatus::Expired
                        } else {
                            return Ok(Vec::new());
                        }
                    }
                };
                self.end(&[sequence], status)
            }
            (held, outcome) => {
                Err(format!("lock {token} is held: {}, settled: {outcome:?}", held.is_some()))
            }
        }
    }

    /// Releases these locks. The delivery count of sent messages increases.
    fn release(
        &mut self,
        delivery_policy: &DeliveryPolicy,
        now: UnixMs,
        is_over: impl Fn(UnixMs, Holder) -> bool,
        outcome: &Outcome,
    ) -> Result<Vec<Feedback>, String> {
        let mut count = 0;
        let mut over = Vec::new();
        for (sequence, message) in &mut self.live {
            let lock = message.lock.take_if(|(_, until, holder)| is_over(*until, *holder));
            count += usize::from(lock.is_some());
            let counts = lock.is_some_and(|(token, _, holder)| {
                holder == Holder::Request || delivery_policy.sent.contains(&token)
            });
            message.abandoned += u32::from(counts);
            if counts && message.abandoned >= delivery_policy.deliveries_max {
                over.push((*sequence, FeedbackStatus::DeliveryCountExceeded));
            } else if message.lock.is_none() && message.expires <= now {
                over.push((*sequence, FeedbackStatus::Expired));
            }
        }
        let mut ended = Vec::new();
        for (sequence, status) in over {
            ended.extend(self.end(&[sequence], status)?);
        }
        affected(outcome, count.max(ended.len()), ended)
    }

    fn expire(&mut self, now: UnixMs) -> Result<Vec<Feedback>, String> {
        let over = |message: &Message| message.is_free(now) && message.expires <= now;
        let over: Vec<u64> =
            self.live.iter().filter(|(_, m)| over(m)).map(|(sequence, _)| *sequence).collect();
        self.end(&over, FeedbackStatus::Expired)
    }

    fn end(&mut self, sequences: &[u64], status: FeedbackStatus) -> Result<Vec<Feedback>, String> {
        let mut feedback = Vec::new();
        for sequence in sequences {
            let Some(message) = self.live.remove(sequence) else { continue };
            if let Some(before) = self.ended.insert(*sequence, status) {
                return Err(format!("{sequence} ended as {before:?} and as {status:?}"));
            }
            let success = status == FeedbackStatus::Success;
            let asked = match message.ack {
                AckMode::None => false,
                AckMode::Positive => success,
                AckMode::Negative => !success,
                AckMode::Full => true,
            };
            if asked {
                feedback.push((message.id, status));
            }
        }
        Ok(feedback)
    }
}

/// The outcome of a release or sweep contains the number of changed messages, which includes all that expired or were
/// released.
fn affected(
    outcome: &Outcome,
    at_least: usize,
    ended: Vec<Feedback>,
) -> Result<Vec<Feedback>, String> {
    match outcome {
        Outcome::Affected(count) if *count as usize >= at_least => Ok(ended),
        other => {
            Err(format!("at least {at_least} messages were changed, the outcome is {other:?}"))
        }
    }
}
