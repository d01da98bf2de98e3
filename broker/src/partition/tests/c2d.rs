use ironhub_api::commands::decode;
use ironhub_domain::HubError;
use ironhub_domain::c2d::{
    AckMode, C2dMessage, C2dProperties, DeliveryPolicy, Holder, LockToken, Settlement,
};
use ironhub_domain::device::{FilterKind, StoredSession, Subscription};
use ironhub_domain::ids::IdentityId;
use ironhub_domain::notice::NoticeKind;
use ironhub_domain::partition::{Command, EnqueueC2d};
use ironhub_domain::time::{HubTime, RunningMs};
use ironhub_domain::upload::{UploadResult, UploadTicket};

use super::*;

/// A message that requests feedback.
pub(super) fn message(name: &str) -> C2dMessage {
    C2dMessage {
        system: C2dProperties { message_id: Some(name.into()), ..C2dProperties::default() },
        ack: AckMode::Full,
        properties: vec![AppProperty { name: "p".into(), value: Some(String::new()) }],
        body: Bytes::copy_from_slice(name.as_bytes()),
    }
}

pub(super) fn send(device: &str, name: &str, expires: u64) -> Command {
    Command::EnqueueC2d(Box::new(EnqueueC2d {
        identity: identity(device),
        message: message(name),
        expires: UnixMs(expires),
        now: HubTime::at(1),
    }))
}

fn lock(device: &str, tokens: &[u8], now: u64) -> Command {
    let tokens = tokens.iter().map(|number| LockToken([*number; 16])).collect();
    let identity = identity(device);
    let now = HubTime::at(now);
    Command::LockC2d { identity, tokens, skip: Vec::new(), holder: Holder::Session, now }
}

fn settle(device: &str, token: u8, settlement: Settlement, now: u64) -> Command {
    Command::SettleC2d {
        identity: identity(device),
        lock: LockToken([token; 16]),
        settlement,
        deliveries_max: 10,
        now: HubTime::at(now),
    }
}

pub(super) fn purge(device: &str) -> Command {
    Command::PurgeC2d { identity: identity(device), now: UnixMs(2) }
}

#[track_caller]
fn locked(outcome: &Outcome) -> Vec<C2dMessage> {
    match outcome {
        Outcome::Locked(deliveries) => {
            deliveries.iter().map(|delivery| delivery.message.clone()).collect()
        }
        other => panic!("{other:?}"),
    }
}

fn due(rig: &Rig, now: u64) -> Vec<String> {
    let due = records::c2d_due(&*rig.store, PARTITION, RunningMs(now), &mut None, 10).unwrap();
    due.iter().map(ToString::to_string).collect()
}

#[test]
fn a_message_is_stored_until_it_is_settled() {
    for one_entry in [true, false] {
        let mut rig = Rig::new();
        let empty = rig.digest();
        let steps = [
            create_device("d", 1),
            send("d", "a", 9000),
            send("d", "b", 9000),
            lock("d", &[1, 2], 5),
            settle("d", 1, Settlement::Complete, 6),
            settle("d", 1, Settlement::Complete, 6),
            settle("d", 2, Settlement::Abandon, 6),
            lock("d", &[3, 4], 7),
            settle("d", 3, Settlement::Reject, 8),
        ];
        let outcomes = if one_entry {
            rig.run(&steps)
        } else {
            steps.iter().map(|step| rig.run_one(step.clone())).collect()
        };
        assert_eq!(outcomes[1..3], [Outcome::Enqueued(1), Outcome::Enqueued(2)]);
        assert_eq!(locked(&outcomes[3]), [message("a"), message("b")]);
        assert_eq!(outcomes[4], Outcome::Affected(1));
        assert_eq!(outcomes[5], Outcome::Refused(HubError::LockLost));
        assert_eq!(outcomes[6], Outcome::Affected(1));
        assert_eq!(locked(&outcomes[7]), [message("b")]);
        assert_eq!(outcomes[8], Outcome::Affected(1));
        let queue = records::c2d_queue(&*rig.store, PARTITION, &identity("d")).unwrap();
        assert_eq!((queue.next_sequence, queue.entries.len()), (3, 0));
        for sequence in 0..4 {
            let stored = records::c2d_message(&*rig.store, PARTITION, &identity("d"), sequence);
            assert_eq!(stored.unwrap(), None);
        }
        let notices =
            records::notices(&*rig.store, PARTITION, NoticeKind::Feedback, 0, 10).unwrap();
        assert_eq!(notices.iter().map(|(sequence, _)| *sequence).collect::<Vec<_>>(), [1, 2]);
        assert_eq!(due(&rig, u64::MAX), [""; 0]);
        // Deleting a device leaves nothing except the counters of notices.
        let drop = Command::DropNotices { kind: NoticeKind::Feedback, sequences: vec![1] };
        rig.run(&[send("d", "c", 9000), lock("d", &[7], 9), drop, delete_device("d", "*")]);
        let notices =
            records::notices(&*rig.store, PARTITION, NoticeKind::Feedback, 0, 10).unwrap();
        assert_eq!(notices, []);
        let mut rows = 0;
        rig.store
            .scan(ironhub_cluster::storage::Area::Records, &[], &[0xff; 9], &mut |_, _| {
                rows += 1;
                std::ops::ControlFlow::Continue(())
            })
            .unwrap();
        assert_eq!(rows, 1);
        assert_ne!(rig.digest(), empty);
    }
}

#[test]
fn due_queues_are_found_by_time() {
    let mut rig = Rig::new();
    let queued = |rig: &Rig| records::count_c2d_queued(&*rig.store, PARTITION).unwrap();
    rig.run(&[create_device("d", 1), create_device("e", 1), create_device("f", 1)]);
    rig.run(&[send("d", "a", 300_000), send("e", "a", 200_000), send("f", "a", 100_000)]);
    assert_eq!(queued(&rig), 3);
    assert_eq!(due(&rig, 99_999), [""; 0]);
    assert_eq!(due(&rig, 100_000), ["f"]);
    assert_eq!(due(&rig, 400_000), ["f", "e", "d"]);
    // Queues that stay due hold back no others.
    let mut last = None;
    for expected in [&["f", "e"][..], &["d"], &["f", "e"]] {
        let found =
            records::c2d_due(&*rig.store, PARTITION, RunningMs(400_000), &mut last, 2).unwrap();
        assert_eq!(found.iter().map(ToString::to_string).collect::<Vec<_>>(), expected);
    }
    // The clock may go back.
    assert_eq!(records::c2d_due(&*rig.store, PARTITION, RunningMs(1), &mut last, 2).unwrap(), []);
    assert_eq!(last, None);
    // The lock expires before its message. A queue has only one index entry.
    rig.run(&[lock("d", &[1], 1), lock("f", &[2], 90_000)]);
    assert_eq!(due(&rig, 60_001), ["d"]);
    assert_eq!(due(&rig, 149_999), ["d"]);
    assert_eq!(due(&rig, 150_000), ["d", "f"]);
    let sweep = |now| Command::SweepC2d {
        identity: identity("d"),
        delivery_policy: DeliveryPolicy::default(),
        now: HubTime::at(now),
    };
    rig.run(&[sweep(60_001), purge("f"), settle("d", 1, Settlement::Complete, 2)]);
    assert_eq!(due(&rig, u64::MAX), ["e", "d"]);
    assert_eq!(queued(&rig), 2);
    rig.run(&[sweep(300_000), delete_device("e", "*")]);
    assert_eq!(due(&rig, u64::MAX), [""; 0]);
    assert_eq!(queued(&rig), 0);
}

#[test]
fn sessions_and_uploads_are_stored() {
    let mut rig = Rig::new();
    let session = StoredSession {
        subscriptions: vec![Subscription {
            kind: FilterKind::Methods,
            filter: "$iothub/methods/POST/#".into(),
            qos: 1,
            identifier: 0,
        }],
        expiry_seconds: None,
    };
    let put = |session| Command::PutSession { identity: identity("d"), session };
    let ticket =
        UploadTicket { correlation_id: "c".into(), blob_name: "d/b".into(), expires: UnixMs(10) };
    let device = id("d");
    let open =
        Command::OpenUpload { device: device.clone(), ticket: ticket.clone(), now: UnixMs(1) };
    rig.run(&[create_device("d", 1), put(Some(session.clone())), open]);
    let stored = |rig: &Rig| records::session(&*rig.store, PARTITION, &identity("d")).unwrap();
    assert_eq!(stored(&rig), Some(session));
    assert_eq!(records::uploads(&*rig.store, PARTITION, &device).unwrap(), [ticket]);
    let close = Command::CloseUpload {
        device: device.clone(),
        correlation_id: "c".into(),
        result: UploadResult::Failed,
        notify: true,
        now: UnixMs(2),
    };
    rig.run(&[put(None), close]);
    assert_eq!(stored(&rig), None);
    assert_eq!(records::uploads(&*rig.store, PARTITION, &device).unwrap(), []);
}

#[test]
fn commands_can_be_decoded() {
    let module = identity("d/m");
    let full = C2dMessage {
        system: C2dProperties {
            to: Some("/devices/d/messages/deviceBound".into()),
            message_id: Some("m".into()),
            correlation_id: Some(String::new()),
            user_id: Some("u".into()),
            content_type: Some("t".into()),
            content_encoding: Some("e".into()),
            creation_time: Some(UnixMs(0)),
            absolute_expiry: Some(UnixMs(8)),
        },
        ..message("m")
    };
    let enqueue = |identity: IdentityId, message, expires, now| {
        let expires = UnixMs(expires);
        let now = HubTime::at(now);
        Command::EnqueueC2d(Box::new(EnqueueC2d { identity, message, expires, now }))
    };
    let stored = |device: &str| Command::CloseUpload {
        device: id(device),
        correlation_id: "c".into(),
        result: UploadResult::Stored {
            blob_uri: "https://h/b".into(),
            bytes: u64::MAX,
            last_updated: UnixMs(4),
        },
        notify: false,
        now: UnixMs(5),
    };
    let mut all = vec![
        enqueue(module.clone(), full, 9, 8),
        enqueue(identity("d"), C2dMessage::default(), 0, 0),
        lock("d", &[], 3),
        lock("d", &[1, 2], 3),
        Command::LockC2d {
            identity: module.clone(),
            tokens: vec![LockToken([9; 16])],
            holder: Holder::Request,
            skip: vec![2],
            now: HubTime::at(4),
        },
        Command::LockC2d {
            identity: identity("d"),
            tokens: vec![LockToken([8; 16])],
            holder: Holder::StoredSession,
            skip: vec![2],
            now: HubTime::at(4),
        },
        Command::ReleaseC2d {
            identity: module.clone(),
            keep: Vec::new(),
            delivery_policy: DeliveryPolicy { sent: vec![LockToken([3; 16])], deliveries_max: 10 },
            now: HubTime::at(1),
        },
        Command::SweepC2d {
            identity: module.clone(),
            delivery_policy: DeliveryPolicy::default(),
            now: HubTime::at(2),
        },
        Command::PurgeC2d { identity: module.clone(), now: UnixMs(3) },
        Command::PutSession { identity: module.clone(), session: None },
        Command::PutSession { identity: module.clone(), session: Some(StoredSession::default()) },
        stored("d"),
        Command::DropNotices { kind: NoticeKind::Feedback, sequences: vec![0, u64::MAX] },
        Command::DropNotices { kind: NoticeKind::FileUpload, sequences: Vec::new() },
    ];
    for settlement in [Settlement::Complete, Settlement::Reject, Settlement::Abandon] {
        all.push(settle("d", 7, settlement, 1));
    }
    let kinds = [
        FilterKind::C2d,
        FilterKind::Inputs,
        FilterKind::Module,
        FilterKind::TwinResponses,
        FilterKind::Desired,
        FilterKind::Methods,
    ];
    let subscriptions = kinds
        .into_iter()
        .map(|kind| Subscription { kind, filter: format!("{kind:?}/#"), qos: 1, identifier: 7 })
        .collect();
    let session = Some(StoredSession { subscriptions, expiry_seconds: Some(60) });
    all.push(Command::PutSession { identity: module, session });
    for command in all {
        let bytes = commands::encode(&command);
        let read = decode(&bytes);
        assert_eq!(read.as_ref(), Ok(&command));
        for cut in 0..bytes.len() {
            // The truncated bytes may be another valid command. Decoding must not panic.
            let _ = decode(&bytes.slice(..cut));
        }
    }
}

#[test]
fn lock_tokens_must_have_16_bytes() {
    let mut bytes = commands::encode(&settle("d", 1, Settlement::Complete, 1)).to_vec();
    let at = bytes.windows(2).position(|field| field == [0x12, 16]).unwrap();
    bytes.remove(at + 2);
    bytes[at + 1] = 15;
    let mut rig = Rig::new();
    let outcome = rig.try_apply(&[bytes.into()]);
    assert!(matches!(outcome, Err(ApplyError::UnknownCommand(_))), "{outcome:?}");
}
