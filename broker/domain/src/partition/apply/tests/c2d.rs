use super::*;
use crate::c2d::{AckMode, C2dMessage, DeliveryPolicy, Holder, LockToken, Settlement};
use crate::notice::{FeedbackStatus, Notice};
use crate::partition::EnqueueC2d;
use crate::time::HubTime;

fn message(name: &str) -> C2dMessage {
    let mut message = C2dMessage { ack: AckMode::Full, ..C2dMessage::default() };
    message.system.message_id = Some(name.into());
    message.body = name.as_bytes().to_vec().into();
    message
}

pub(super) fn send(identity: IdentityId, name: &str, expires: u64, now: u64) -> Command {
    let message = message(name);
    let expires = UnixMs(expires);
    let now = HubTime::at(now);
    Command::EnqueueC2d(Box::new(EnqueueC2d { identity, message, expires, now }))
}

fn token(number: u8) -> LockToken {
    LockToken([number; 16])
}

pub(super) fn lock_as(holder: Holder, identity: IdentityId, tokens: &[u8], now: u64) -> Command {
    let tokens = tokens.iter().map(|number| token(*number)).collect();
    Command::LockC2d { identity, tokens, skip: Vec::new(), holder, now: HubTime::at(now) }
}

fn lock(identity: IdentityId, tokens: &[u8], now: u64) -> Command {
    lock_as(Holder::Session, identity, tokens, now)
}

pub(super) fn release(identity: IdentityId, now: u64) -> Command {
    let delivery_policy = DeliveryPolicy::default();
    Command::ReleaseC2d { identity, keep: Vec::new(), delivery_policy, now: HubTime::at(now) }
}

fn sweep(identity: IdentityId, now: u64) -> Command {
    let delivery_policy = DeliveryPolicy::default();
    Command::SweepC2d { identity, delivery_policy, now: HubTime::at(now) }
}

fn complete(identity: IdentityId, number: u8, now: u64) -> Command {
    Command::SettleC2d {
        identity,
        lock: token(number),
        settlement: Settlement::Complete,
        deliveries_max: 10,
        now: HubTime::at(now),
    }
}

#[track_caller]
fn locked(outcome: Outcome) -> Vec<C2dMessage> {
    match outcome {
        Outcome::Locked(deliveries) => deliveries.into_iter().map(|d| d.message).collect(),
        other => panic!("{other:?}"),
    }
}

#[test]
fn message_is_stored_delivered_and_settled_with_feedback() {
    let mut records = with_device();
    let d = identity("d");
    assert_eq!(run(send(d.clone(), "a", 9000, 1), &mut records), Outcome::Enqueued(1));
    assert_eq!(run(send(d.clone(), "b", 9000, 2), &mut records), Outcome::Enqueued(2));
    let deliveries = run(lock(d.clone(), &[1, 2, 3], 3), &mut records);
    assert_eq!(locked(deliveries), [message("a"), message("b")]);
    assert_eq!(run(complete(d.clone(), 1, 4), &mut records), Outcome::Affected(1));
    let lost = Outcome::Refused(HubError::LockLost);
    assert_eq!(run(complete(d.clone(), 1, 4), &mut records), lost);
    assert_eq!(records.messages.len(), 1, "the body of a settled message is deleted");
    let feedback = Notice::Feedback {
        original_message_id: "a".into(),
        identity: d.clone(),
        generation: "generation1".into(),
        status: FeedbackStatus::Success,
        at: UnixMs(4),
    };
    assert_eq!(records.notices, [Some(feedback)]);
    assert_eq!(run(release(d.clone(), 5), &mut records), Outcome::Affected(1));
    assert_eq!(run(sweep(d.clone(), 8999), &mut records), Outcome::Affected(0));
    assert_eq!(run(sweep(d.clone(), 9000), &mut records), Outcome::Affected(1));
    assert_eq!(run(send(d.clone(), "c", 9999, 9000), &mut records), Outcome::Enqueued(3));
    let purge = Command::PurgeC2d { identity: d, now: UnixMs(9000) };
    assert_eq!(run(purge, &mut records), Outcome::Affected(1));
    assert_eq!(records.messages.len(), 0);
    let statuses: Vec<_> = records.notices.iter().flatten().map(status).collect();
    assert_eq!(
        statuses,
        [FeedbackStatus::Success, FeedbackStatus::Expired, FeedbackStatus::Purged]
    );
}

fn status(notice: &Notice) -> FeedbackStatus {
    match notice {
        Notice::Feedback { status, .. } => *status,
        other => panic!("{other:?}"),
    }
}

#[test]
fn message_that_has_already_expired_is_not_delivered() {
    let mut records = with_device();
    let d = identity("d");
    assert_eq!(run(send(d.clone(), "a", 9000, 9002), &mut records), Outcome::Enqueued(1));
    assert_eq!(locked(run(lock(d, &[1], 9002), &mut records)), []);
    let statuses: Vec<_> = records.notices.iter().flatten().map(status).collect();
    assert_eq!(statuses, [FeedbackStatus::Expired]);
}

#[test]
fn queue_needs_a_registered_identity() {
    let mut records = with_module(1);
    assert_eq!(run(send(identity("d/m"), "a", 9, 1), &mut records), Outcome::Enqueued(1));
    for (identity, refusal) in [
        (identity("x"), HubError::DeviceNotFound("x".into())),
        (identity("x/m"), HubError::DeviceNotFound("x".into())),
        (identity("d/x"), HubError::ModuleNotFound("d/x".into())),
    ] {
        let refused = Outcome::Refused(refusal);
        assert_eq!(run(send(identity.clone(), "a", 9, 1), &mut records), refused);
        assert_eq!(run(lock(identity.clone(), &[1], 1), &mut records), refused);
        assert_eq!(run(complete(identity.clone(), 1, 1), &mut records), refused);
        assert_eq!(run(sweep(identity, 1), &mut records), Outcome::Affected(0));
    }
}

#[test]
fn messages_are_queued_for_a_disabled_device() {
    let mut records = with_device();
    let d = identity("d");
    run(send(d.clone(), "a", 9000, 1), &mut records);
    run(lock(d.clone(), &[1], 1), &mut records);
    run(put_device("d", Disabled, 1), &mut records);
    let disabled = Outcome::Refused(HubError::DeviceDisabled("d".into()));
    assert_eq!(run(send(d.clone(), "b", 9000, 1), &mut records), Outcome::Enqueued(2));
    assert_eq!(run(lock(d.clone(), &[2], 1), &mut records), disabled);
    assert_eq!(run(complete(d.clone(), 1, 1), &mut records), disabled);
    run(put_device("d", Enabled, 1), &mut records);
    assert_eq!(run(complete(d, 1, 1), &mut records), Outcome::Affected(1));
}

#[test]
fn refused_message_changes_nothing() {
    let mut records = with_device();
    let d = identity("d");
    for (expires, now) in [(1, 1_000_000), (0, 1_000_000), (1 + 48 * 3_600_000 + 1, 1)] {
        let outcome = run(send(d.clone(), "a", expires, now), &mut records);
        assert!(matches!(outcome, Outcome::Refused(HubError::InvalidExpiry(_))), "{outcome:?}");
    }
    let outcome = run(send(d.clone(), &"a".repeat(129), 9, 1), &mut records);
    assert!(matches!(outcome, Outcome::Refused(HubError::InvalidArgument(_))), "{outcome:?}");
    for n in 1..=50 {
        assert_eq!(run(send(d.clone(), "a", 900, 1), &mut records), Outcome::Enqueued(n));
    }
    run(lock(d.clone(), &[1], 1), &mut records);
    let queues = records.queues.clone();
    let messages = records.messages.clone();
    let full = Outcome::Refused(HubError::QueueFull { max: 50 });
    // The lock has expired by now. A refused message does not even remove expired locks.
    assert_eq!(run(send(d, "late", 99_000, 899), &mut records), full);
    assert_eq!((records.queues, records.messages), (queues, messages));
}
