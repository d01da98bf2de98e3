use std::collections::BTreeMap;

use proptest::collection::vec;
use proptest::prelude::*;

use crate::c2d::{
    AckMode, C2dMessage, DeliveryPolicy, Holder, LockToken, Queue, RemovedMessage, Settlement,
};
use crate::notice::FeedbackStatus;
use crate::time::{HubTime, UnixMs};

const DELIVERIES_MAX: u32 = 3;
const LOCK_MS: u64 = 60_000;

#[derive(Clone, Debug)]
enum Step {
    Send {
        ttl: u64,
        ack: usize,
        id: bool,
    },
    Lock {
        count: usize,
        holder: Holder,
    },
    /// Settles a delivery. `back` is its position among all deliveries, counted from the latest one.
    Settle {
        back: usize,
        how: usize,
    },
    /// Whether the session had sent the messages to the device.
    Release(bool),
    Forget,
    Sweep(bool),
    Purge,
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        40 => (1..200_000u64, 0..4usize, any::<bool>())
            .prop_map(|(ttl, ack, id)| Step::Send { ttl, ack, id }),
        10 => (0..6usize, 0..3usize).prop_map(|(count, holder)| Step::Lock {
            count,
            holder: [Holder::Session, Holder::StoredSession, Holder::Request][holder],
        }),
        10 => (0..9usize, 0..3usize).prop_map(|(back, how)| Step::Settle { back, how }),
        2 => any::<bool>().prop_map(Step::Release),
        1 => Just(Step::Forget),
        3 => any::<bool>().prop_map(Step::Sweep),
        1 => Just(Step::Purge),
    ]
}

/// The expected state of a message.
struct ModelMessage {
    expires: u64,
    ack: AckMode,
    id: bool,
    delivery_count: u32,
    lock: Option<(LockToken, u64, Holder)>,
    sent: bool,
    outcome: Option<FeedbackStatus>,
}

#[derive(Default)]
struct Model {
    messages: BTreeMap<u64, ModelMessage>,
    deliveries: Vec<(LockToken, u64)>,
}

impl Model {
    fn live(&self) -> usize {
        self.messages.values().filter(|message| message.outcome.is_none()).count()
    }

    /// Locks are released. Counts deliveries to requests, and, if they were `sent`, deliveries to sessions.
    fn returned(
        &mut self,
        sent: bool,
        is_over: impl Fn((LockToken, u64, Holder)) -> bool,
    ) -> DeliveryPolicy {
        let mut tokens = Vec::new();
        for message in self.messages.values_mut() {
            let Some((token, _, holder)) = message.lock.take_if(|held| is_over(*held)) else {
                continue;
            };
            message.delivery_count += u32::from(sent || holder == Holder::Request);
            if sent {
                tokens.push(token);
            }
        }
        DeliveryPolicy { sent: tokens, deliveries_max: DELIVERIES_MAX }
    }

    fn check_released(&mut self, removed: Vec<RemovedMessage>, now: u64) {
        for removed in removed {
            let exceeded = self.messages[&removed.sequence].delivery_count >= DELIVERIES_MAX;
            let reason = if exceeded {
                FeedbackStatus::DeliveryCountExceeded
            } else {
                FeedbackStatus::Expired
            };
            self.check_removed(removed, now, &[reason]);
        }
        let over = |message: &ModelMessage| {
            message.outcome.is_none() && message.delivery_count >= DELIVERIES_MAX
        };
        assert!(!self.messages.values().any(over), "delivered too often");
    }

    /// A message was removed. Checks the reason and the feedback.
    fn check_removed(&mut self, removed: RemovedMessage, now: u64, allowed: &[FeedbackStatus]) {
        let message = self.messages.get_mut(&removed.sequence).unwrap();
        assert!(message.outcome.is_none(), "{removed:?} after {:?}", message.outcome);
        assert!(allowed.contains(&removed.status), "{removed:?}");
        if removed.status == FeedbackStatus::Expired {
            assert!(message.expires <= now);
            assert!(message.lock.is_none_or(|(_, until, _)| until <= now), "removed while locked");
        }
        let success = removed.status == FeedbackStatus::Success;
        let asked = match message.ack {
            AckMode::None => false,
            AckMode::Positive => success,
            AckMode::Negative => !success,
            AckMode::Full => true,
        };
        let id = if message.id { removed.sequence.to_string() } else { String::new() };
        let expected = asked.then_some(id);
        assert_eq!(removed.feedback, expected);
        message.outcome = Some(removed.status);
        message.lock = None;
    }
}

fn run(steps: Vec<(u64, Step)>) {
    use FeedbackStatus::{DeliveryCountExceeded, Expired, Purged, Rejected, Success};
    let mut queue = Queue::default();
    let mut model = Model::default();
    let mut now = 0;
    for (pause, step) in steps {
        now += pause;
        let at = HubTime::at(now);
        match step {
            Step::Send { ttl, ack, id } => {
                let ack = [AckMode::None, AckMode::Positive, AckMode::Negative, AckMode::Full][ack];
                let mut message = C2dMessage { ack, ..C2dMessage::default() };
                message.system.message_id = id.then(|| (model.messages.len() + 1).to_string());
                let mut after = queue.clone();
                let accepted = after.enqueue(&message, UnixMs(now + ttl), at);
                let Ok((sequence, removed)) = accepted else {
                    assert_eq!(model.live(), 50, "refused although there was space");
                    continue;
                };
                queue = after;
                removed
                    .into_iter()
                    .for_each(|removed| model.check_removed(removed, now, &[Expired]));
                let new = ModelMessage {
                    expires: now + ttl,
                    ack,
                    id,
                    delivery_count: 0,
                    lock: None,
                    sent: false,
                    outcome: None,
                };
                assert_eq!(sequence as usize, model.messages.len() + 1, "no gaps");
                assert!(model.messages.insert(sequence, new).is_none());
            }
            Step::Lock { count, holder } => {
                let first = model.deliveries.len() as u128;
                let tokens: Vec<_> =
                    (0..count as u128).map(|n| LockToken((first + n).to_be_bytes())).collect();
                let (locked, removed) = queue.lock(&tokens, &[], holder, at);
                for message in model.messages.values_mut() {
                    message.lock = message.lock.filter(|(_, until, _)| now < *until);
                }
                removed
                    .into_iter()
                    .for_each(|removed| model.check_removed(removed, now, &[Expired]));
                let free: Vec<u64> = model
                    .messages
                    .iter()
                    .filter(|(_, message)| message.outcome.is_none())
                    .filter(|(_, message)| message.lock.is_none_or(|(_, until, _)| until <= now))
                    .map(|(sequence, _)| *sequence)
                    .take(count)
                    .collect();
                let given: Vec<u64> = locked.iter().map(|entry| entry.sequence).collect();
                assert_eq!(given, free, "the oldest available messages");
                for entry in locked {
                    let message = model.messages.get_mut(&entry.sequence).unwrap();
                    let lock = entry.lock.unwrap();
                    assert!(message.expires > now);
                    assert_eq!(lock.until.0, now + LOCK_MS);
                    assert_eq!(entry.delivery_count, message.delivery_count);
                    assert_eq!(entry.sent, message.sent);
                    message.sent |= holder == Holder::StoredSession;
                    message.lock = Some((lock.token, lock.until.0, holder));
                    model.deliveries.push((lock.token, entry.sequence));
                }
            }
            Step::Settle { back, how } => {
                let delivery = model.deliveries.iter().rev().nth(back).copied();
                let (token, sequence) = delivery.unwrap_or((LockToken([0xff; 16]), 0));
                let how = [Settlement::Complete, Settlement::Reject, Settlement::Abandon][how];
                let message = model.messages.get_mut(&sequence);
                let held = message.as_ref().is_some_and(|message| {
                    message.lock.is_some_and(|(holds, until, _)| holds == token && now < until)
                });
                let settled = queue.settle(token, how, DELIVERIES_MAX, at);
                assert_eq!(settled.is_ok(), held, "LockLost exactly if the lock is not valid");
                let (Ok(removed), Some(message)) = (settled, message) else { continue };
                message.lock = None;
                let expected: &[FeedbackStatus] = match how {
                    Settlement::Complete => &[Success],
                    Settlement::Reject => &[Rejected],
                    Settlement::Abandon => {
                        message.delivery_count += 1;
                        if message.delivery_count >= DELIVERIES_MAX {
                            &[DeliveryCountExceeded]
                        } else if message.expires <= now {
                            &[Expired]
                        } else {
                            &[]
                        }
                    }
                };
                assert_eq!(removed.is_none(), expected.is_empty());
                removed.into_iter().for_each(|removed| model.check_removed(removed, now, expected));
            }
            Step::Release(sent) => {
                let delivery_policy = model
                    .returned(sent, |(_, until, holder)| until <= now || holder != Holder::Request);
                let (_, removed) = queue.release(&[], &delivery_policy, at);
                model.check_released(removed, now);
            }
            Step::Forget => {
                let live = |message: &&mut ModelMessage| message.outcome.is_none() && message.sent;
                let sent = model.messages.values_mut().filter(live);
                let count = sent.map(|message| message.sent = false).count();
                assert_eq!(queue.clear_sent(), count > 0);
            }
            Step::Sweep(sent) => {
                let delivery_policy = model.returned(sent, |(_, until, _)| until <= now);
                let (_, removed) = queue.sweep(&delivery_policy, at);
                model.check_released(removed, now);
                assert!(
                    queue.next_due().is_none_or(|due| due.0 > now),
                    "nothing is due after a sweep"
                );
            }
            Step::Purge => {
                let removed = queue.purge();
                removed
                    .into_iter()
                    .for_each(|removed| model.check_removed(removed, now, &[Purged]));
                assert_eq!(model.live(), 0);
            }
        }
        assert!(queue.entries.len() <= 50);
        assert_eq!(queue.entries.len(), model.live());
    }
    let removed = queue.purge();
    removed.into_iter().for_each(|removed| model.check_removed(removed, now, &[Purged]));
    assert!(model.messages.values().all(|message| message.outcome.is_some()));
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 400, ..ProptestConfig::default() })]

    #[test]
    fn queue_behaves_like_the_model(
        steps in vec((0..4_000u64, step()), 1..250),
    ) {
        run(steps);
    }
}
