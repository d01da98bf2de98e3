use ironhub_domain::limits::NOTICES_MAX;
use ironhub_domain::notice::{FeedbackStatus, Notice, NoticeKind};
use ironhub_domain::partition::{Command, Records, RestoreTime};
use ironhub_domain::upload::{UploadResult, UploadTicket};
use ironhub_domain::version::ClusterVersion;

use super::c2d::{purge, send};
use super::*;
use crate::partition::backup;
use crate::partition::machine::Logs;
use crate::partition::transaction::Transaction;

fn read(rig: &Rig, kind: NoticeKind, from: u64, max: usize) -> Vec<(u64, Notice)> {
    records::notices(&*rig.store, PARTITION, kind, from, max).unwrap()
}

/// The sequence number and message id of each feedback notice.
fn feedback(rig: &Rig, from: u64, max: usize) -> Vec<(u64, String)> {
    let notices = read(rig, NoticeKind::Feedback, from, max).into_iter();
    notices
        .map(|(sequence, notice)| match notice {
            Notice::Feedback { original_message_id, .. } => (sequence, original_message_id),
            other => panic!("{other:?}"),
        })
        .collect()
}

fn drop(kind: NoticeKind, sequences: &[u64]) -> Command {
    Command::DropNotices { kind, sequences: sequences.to_vec() }
}

fn numbered(expected: &[(u64, &str)]) -> Vec<(u64, String)> {
    expected.iter().map(|(number, id)| (*number, (*id).to_owned())).collect()
}

#[test]
fn notices_after_a_recovery_are_beyond_the_position_of_each_reader() {
    let mut rig = Rig::new();
    rig.run(&[create_device("d", 1), send("d", "old", 9), purge("d")]);
    let (view, time) = (rig.store.view().unwrap(), RestoreTime(UnixMs(1_800_000_000_000)));
    backup::skip_lost_numbers(&*view, &[PARTITION], time, &mut |changes| rig.store.write(changes))
        .unwrap();
    rig = Rig::over(rig.store);
    rig.run(&[send("d", "new", 9), purge("d")]);
    let ids = |from| Vec::from_iter(feedback(&rig, from, 9).into_iter().map(|(_, id)| id));
    assert_eq!(ids(0), ["old", "new"]);
    assert_eq!(ids(5_000), ["new"]);
}

#[test]
fn after_two_histories_the_numbers_of_notices_jump_once() {
    let mut rig = Rig::new();
    let jump = || Command::SkipNoticeNumbers { time: UnixMs(1_800_000_000_000) };
    rig.run(&[create_device("d", 1), send("d", "old", 9), purge("d"), jump()]);
    rig.run(&[send("d", "new", 9), purge("d"), jump(), send("d", "next", 9), purge("d")]);
    let first = 32_774_400_000_000;
    assert_eq!(feedback(&rig, 0, 9), numbered(&[(1, "old"), (first, "new"), (first + 1, "next")]));
}

#[test]
fn notices_are_read_in_order_and_deleted_one_by_one() {
    let mut rig = Rig::new();
    rig.run(&[create_device("d", 1), create_device("e", 1)]);
    assert_eq!(feedback(&rig, 0, 9), []);
    rig.run(&[send("d", "a", 9), send("d", "b", 9), purge("d")]);
    rig.run(&[send("e", "c", 9), purge("e"), send("d", "f", 9), purge("d")]);
    let all = numbered(&[(1, "a"), (2, "b"), (3, "c"), (4, "f")]);
    assert_eq!(feedback(&rig, 0, 9), all);
    assert_eq!(feedback(&rig, 2, 2), all[1..3]);
    assert_eq!(feedback(&rig, 5, 9), []);
    assert_eq!(feedback(&rig, 0, 0), []);
    let expected = Notice::Feedback {
        original_message_id: "c".into(),
        identity: identity("e"),
        generation: "generation1".into(),
        status: FeedbackStatus::Purged,
        at: UnixMs(2),
    };
    assert_eq!(read(&rig, NoticeKind::Feedback, 3, 1), [(3, expected)]);
    rig.run(&[drop(NoticeKind::Feedback, &[3, 1, 1, 99]), drop(NoticeKind::FileUpload, &[2])]);
    assert_eq!(feedback(&rig, 0, 9), numbered(&[(2, "b"), (4, "f")]));
    // Sequence numbers are not reused, even if the newest notice was deleted.
    rig.run(&[drop(NoticeKind::Feedback, &[2, 4]), send("d", "g", 9), purge("d")]);
    assert_eq!(feedback(&rig, 0, 9), numbered(&[(5, "g")]));
}

#[test]
fn deleting_a_device_deletes_only_its_own_feedback() {
    for one_entry in [true, false] {
        let mut rig = Rig::new();
        let mut steps = vec![create_device("d", 1), create_device("d2", 1), create_device("c", 1)];
        for device in ["c", "d", "d2", "d"] {
            steps.extend([send(device, device, 9), purge(device)]);
        }
        steps.push(delete_device("d", "*"));
        if one_entry {
            rig.run(&steps);
        } else {
            for step in steps {
                rig.run_one(step);
            }
        }
        assert_eq!(feedback(&rig, 0, 9), numbered(&[(1, "c"), (3, "d2")]));
        rig.run(&[create_device("d", 1), send("d", "new", 9), purge("d")]);
        assert_eq!(feedback(&rig, 0, 9), numbered(&[(1, "c"), (3, "d2"), (5, "new")]));
    }
}

#[test]
fn file_upload_notifications_have_a_separate_queue() {
    let mut rig = Rig::new();
    rig.run(&[create_device("d", 1), send("d", "a", 9), purge("d")]);
    let device = id("d");
    let ticket =
        UploadTicket { correlation_id: "c".into(), blob_name: "d/b".into(), expires: UnixMs(10) };
    let close = Command::CloseUpload {
        device: device.clone(),
        correlation_id: "c".into(),
        result: UploadResult::Stored {
            blob_uri: "https://h/b".into(),
            bytes: 3,
            last_updated: UnixMs(2),
        },
        notify: true,
        now: UnixMs(3),
    };
    rig.run(&[Command::OpenUpload { device: device.clone(), ticket, now: UnixMs(1) }, close]);
    let expected = Notice::FileUpload {
        device,
        blob_uri: "https://h/b".into(),
        blob_name: "d/b".into(),
        last_updated: UnixMs(2),
        bytes: 3,
        at: UnixMs(3),
    };
    assert_eq!(read(&rig, NoticeKind::FileUpload, 0, 9), [(1, expected.clone())]);
    // Unlike feedback, file upload notifications remain after their device was deleted.
    rig.run(&[delete_device("d", "*")]);
    assert_eq!(read(&rig, NoticeKind::FileUpload, 0, 9), [(1, expected)]);
    assert_eq!(feedback(&rig, 0, 9), []);
}

#[test]
fn a_device_that_fills_the_queue_of_file_notifications_must_wait_until_they_expire() {
    let store = MemoryStore::new();
    let mut logs = Logs::default();
    let mut push = |device: &str, count| {
        let mut tx = StateTx::new(&store, PARTITION.group());
        let mut transaction = Transaction {
            partition: PARTITION,
            version: ClusterVersion::V0_2,
            logs: &mut logs,
            files: &mut Vec::new(),
            tx: &mut tx,
        };
        let (at, text) = (UnixMs(1000), String::new);
        let notice = Notice::FileUpload {
            device: id(device),
            blob_uri: text(),
            blob_name: text(),
            last_updated: at,
            bytes: 1,
            at,
        };
        (0..count).for_each(|_| transaction.push_notice(&notice).unwrap());
        store.write(&tx.into_changes()).unwrap();
    };
    let waits = |device, expired| {
        records::crowds_notices(&store, PARTITION, &id(device), UnixMs(expired)).unwrap()
    };
    push("noisy", NOTICES_MAX / 2 - 1);
    assert!(!waits("noisy", 0));
    push("quiet", 3);
    assert_eq!([waits("noisy", 0), waits("quiet", 0), waits("noisy", 1001)], [true, false, false]);
}

#[test]
fn no_notice_displaces_another_one() {
    let store = MemoryStore::new();
    let mut tx = StateTx::new(&store, PARTITION.group());
    let mut transaction = Transaction {
        partition: PARTITION,
        version: ClusterVersion::V0_3,
        logs: &mut Logs::default(),
        files: &mut Vec::new(),
        tx: &mut tx,
    };
    let notice = Notice::Feedback {
        original_message_id: String::new(),
        identity: identity("d"),
        generation: String::new(),
        status: FeedbackStatus::Success,
        at: UnixMs(1),
    };
    (0..=NOTICES_MAX).for_each(|_| transaction.push_notice(&notice).unwrap());
    store.write(&tx.into_changes()).unwrap();
    let oldest = records::notices(&store, PARTITION, NoticeKind::Feedback, 0, 1).unwrap();
    assert_eq!(oldest, [(1, notice)]);
}

#[test]
fn the_rules_of_version_0_2_delete_the_oldest_notices() {
    let store = MemoryStore::new();
    let notice = |number: u64| Notice::Feedback {
        original_message_id: number.to_string(),
        identity: identity("d"),
        generation: String::new(),
        status: FeedbackStatus::Success,
        at: UnixMs(number),
    };
    let mut logs = Logs::default();
    let mut change = |work: &mut dyn FnMut(&mut Transaction<'_, '_>)| {
        let mut tx = StateTx::new(&store, PARTITION.group());
        work(&mut Transaction {
            partition: PARTITION,
            version: ClusterVersion::V0_2,
            logs: &mut logs,
            files: &mut Vec::new(),
            tx: &mut tx,
        });
        store.write(&tx.into_changes()).unwrap();
    };
    let read = |from| records::notices(&store, PARTITION, NoticeKind::Feedback, from, 1).unwrap();
    change(&mut |transaction| {
        for number in 1..=NOTICES_MAX {
            transaction.push_notice(&notice(number)).unwrap();
        }
    });
    assert_eq!(read(0), [(1, notice(1))]);
    change(&mut |transaction| {
        transaction.drop_notices(NoticeKind::Feedback, &[2, 4]).unwrap();
        for number in 1..=2 {
            transaction.push_notice(&notice(number)).unwrap();
        }
    });
    assert_eq!(read(0), [(1, notice(1))], "the two oldest notices were replaced");
    change(&mut |transaction| transaction.push_notice(&notice(7)).unwrap());
    assert_eq!(read(0), [(3, notice(3))]);
    change(&mut |transaction| transaction.push_notice(&notice(8)).unwrap());
    assert_eq!(read(0), [(5, notice(5))]);
    assert_eq!(read(NOTICES_MAX + 4), [(NOTICES_MAX + 4, notice(8))]);
    change(&mut |transaction| {
        transaction.drop_feedback_of(&id("d")).unwrap();
    });
    assert_eq!(read(0), []);
}
