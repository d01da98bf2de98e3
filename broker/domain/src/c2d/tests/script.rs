use crate::HubError;
use crate::c2d::{
    AckMode, C2dMessage, DeliveryPolicy, Holder, LockToken, Queue, RemovedMessage, Settlement,
};
use crate::notice::FeedbackStatus;
use crate::time::{HubTime, UnixMs};

/// A message is removed after this number of deliveries.
const DELIVERIES_MAX: u32 = 3;

fn token(number: u8) -> LockToken {
    LockToken([number; 16])
}

fn seconds(text: &str) -> UnixMs {
    UnixMs(text.parse::<u64>().unwrap() * 1000)
}

/// Runs a script on one queue. Each line has the form `time in seconds, step = result`. A result ends with the feedback
/// that the step caused.
///
/// * `send a 100 full`: adds a message `a` that expires at 100, with this ack mode. Returns its sequence number.
/// * `lock 2`, `stored 2` (by a persistent session) and `poll 2` (by a request) return messages with their lock tokens,
///   which are numbered from 1 in each script. `!` marks messages that the persistent session may have received before.
/// * `forget` deletes the persistent session.
/// * `complete 1`, `reject 1` and `abandon 1` have a lock token as parameter.
/// * `sweep` and `release` have the lock tokens of messages that sessions have sent to the device as parameters.
fn check(script: &str) {
    let mut queue = Queue::default();
    let mut names = vec!["nobody".to_owned()];
    let mut last_token = 0;
    for line in script.lines().map(str::trim).filter(|line| !line.is_empty()) {
        let (step, expected) = line.split_once(" = ").unwrap();
        let words: Vec<&str> = step.split(' ').collect();
        let now = HubTime::at(seconds(words[0]).0);
        let held = |text: &str| token(text.parse().unwrap());
        let mut settle =
            |settlement| match queue.settle(held(words[2]), settlement, DELIVERIES_MAX, now) {
                Ok(ended) => ("ok".to_owned(), ended.into_iter().collect()),
                Err(error) => {
                    assert_eq!(error, HubError::LockLost);
                    ("lost".to_owned(), Vec::new())
                }
            };
        let (mut result, ended): (String, Vec<RemovedMessage>) = match words[1] {
            "send" => {
                let mut message = C2dMessage::default();
                message.system.message_id = Some(words[2].to_owned());
                message.ack = AckMode::parse(words.get(4).unwrap_or(&"none")).unwrap();
                let mut after = queue.clone();
                match after.enqueue(&message, seconds(words[3]), now) {
                    Ok((sequence, ended)) => {
                        queue = after;
                        names.push(words[2].to_owned());
                        (sequence.to_string(), ended)
                    }
                    Err(error) => {
                        assert_eq!(error, HubError::QueueFull { max: 50 });
                        ("full".to_owned(), Vec::new())
                    }
                }
            }
            verb @ ("lock" | "stored" | "poll") => {
                let holder = match verb {
                    "lock" => Holder::Session,
                    "stored" => Holder::StoredSession,
                    _ => Holder::Request,
                };
                let wanted: u8 = words[2].parse().unwrap();
                let tokens: Vec<_> = (1..=wanted).map(|n| token(last_token + n)).collect();
                let (locked, ended) = queue.lock(&tokens, &[], holder, now);
                last_token += wanted;
                let locked: Vec<_> = locked
                    .iter()
                    .map(|entry| {
                        let token = entry.lock.unwrap().token.0[0];
                        let sent = if entry.sent { "!" } else { "" };
                        format!("{}/{token}{sent}", names[entry.sequence as usize])
                    })
                    .collect();
                (if locked.is_empty() { "none".into() } else { locked.join(" ") }, ended)
            }
            "complete" => settle(Settlement::Complete),
            "reject" => settle(Settlement::Reject),
            "abandon" => settle(Settlement::Abandon),
            "purge" => {
                let ended = queue.purge();
                (ended.len().to_string(), ended)
            }
            verb @ ("sweep" | "release") => {
                let sent = words[2..].iter().map(|word| held(word)).collect();
                let delivery_policy = DeliveryPolicy { sent, deliveries_max: DELIVERIES_MAX };
                let changes = match verb {
                    "sweep" => queue.sweep(&delivery_policy, now),
                    _ => queue.release(&[], &delivery_policy, now),
                };
                ((changes.0 as usize + changes.1.len()).to_string(), changes.1)
            }
            "forget" => (queue.clear_sent().to_string(), Vec::new()),
            "due" => {
                let due = queue.next_due().map(|due| (due.0 / 1000).to_string());
                (due.unwrap_or_else(|| "never".into()), Vec::new())
            }
            other => panic!("{other}"),
        };
        for ended in ended {
            if let Some(id) = ended.feedback {
                assert_eq!(id, names[ended.sequence as usize]);
                result += &format!(" {id}:{}", ended.status.as_str());
            }
        }
        assert_eq!(result, expected, "{line}\nof {script}");
    }
}

#[test]
fn messages_are_delivered_in_order_to_one_receiver() {
    check(
        "0 send a 900 = 1
         0 send b 900 = 2
         0 send c 900 = 3
         1 lock 2 = a/1 b/2
         2 poll 5 = c/3
         3 lock 1 = none
         4 complete 2 = ok
         4 complete 2 = lost
         4 complete 1 = ok
         4 complete 3 = ok
         5 due = never
         5 send d 900 = 4",
    );
}

#[test]
fn feedback_depends_on_ack_mode() {
    for (ack, success, rejected, expired, exceeded, purged) in [
        ("none", "", "", "", "", ""),
        ("positive", " a:Success", "", "", "", ""),
        ("negative", "", " a:Rejected", " a:Expired", " a:DeliveryCountExceeded", " a:Purged"),
        (
            "full",
            " a:Success",
            " a:Rejected",
            " a:Expired",
            " a:DeliveryCountExceeded",
            " a:Purged",
        ),
    ] {
        check(&format!(
            "0 send a 900 {ack} = 1
             0 lock 1 = a/1
             0 complete 1 = ok{success}
             0 send a 900 {ack} = 2
             0 lock 1 = a/2
             0 reject 2 = ok{rejected}
             0 send a 900 {ack} = 3
             899 sweep = 0
             900 sweep = 1{expired}
             900 send a 999 {ack} = 4
             900 lock 1 = a/3
             900 abandon 3 = ok
             900 lock 1 = a/4
             900 abandon 4 = ok
             900 lock 1 = a/5
             900 abandon 5 = ok{exceeded}
             900 send a 999 {ack} = 5
             900 purge = 1{purged}"
        ));
    }
}

#[test]
fn feedback_for_message_without_id_has_an_empty_id() {
    let mut queue = Queue::default();
    let message = C2dMessage { ack: AckMode::Full, ..C2dMessage::default() };
    queue.enqueue(&message, UnixMs(9), HubTime::at(0)).unwrap();
    let ended = RemovedMessage {
        sequence: 1,
        status: FeedbackStatus::Purged,
        feedback: Some(String::new()),
    };
    assert_eq!(queue.purge(), [ended]);
}

#[test]
fn expired_lock_is_lost_before_the_next_sweep() {
    check(
        "0 send a 900 = 1
         0 lock 1 = a/1
         0 due = 60
         59 sweep = 0
         60 complete 1 = lost
         60 reject 1 = lost
         60 abandon 1 = lost
         60 sweep = 1
         60 sweep = 0
         60 due = 900
         61 lock 1 = a/2
         61 complete 1 = lost
         62 complete 2 = ok",
    );
    check(
        "0 send a 900 = 1
         0 lock 1 = a/1
         60 lock 1 = a/2
         60 complete 1 = lost
         119 complete 2 = ok",
    );
}

#[test]
fn released_messages_keep_their_position() {
    check(
        "0 send a 900 full = 1
         0 send b 900 = 2
         0 send c 900 = 3
         0 lock 2 = a/1 b/2
         1 abandon 1 = ok
         1 lock 1 = a/3
         1 abandon 3 = ok
         60 lock 9 = a/4 b/5 c/6
         60 abandon 4 = ok a:DeliveryCountExceeded",
    );
}

#[test]
fn delivery_counts_if_the_message_was_sent() {
    check(
        "0 send a 900 full = 1
         0 lock 1 = a/1
         0 release = 1
         1 lock 1 = a/2
         1 release 1 = 1
         2 lock 1 = a/3
         62 sweep = 1
         63 lock 1 = a/4
         63 abandon 4 = ok
         63 lock 1 = a/5
         63 release 5 = 1
         64 lock 1 = a/6
         124 sweep 6 = 1 a:DeliveryCountExceeded
         124 due = never",
    );
}

#[test]
fn delivery_to_a_request_counts_when_its_lock_expires() {
    check(
        "0 send a 900 full = 1
         0 poll 1 = a/1
         1 release = 0
         60 sweep = 1
         60 poll 1 = a/2
         120 sweep = 1
         120 poll 1 = a/3
         180 sweep = 1 a:DeliveryCountExceeded",
    );
}

#[test]
fn end_of_a_session_releases_only_its_locks() {
    check(
        "0 send a 900 = 1
         0 send b 900 = 2
         0 poll 1 = a/1
         0 lock 1 = b/2
         1 release = 1
         1 complete 2 = lost
         1 lock 2 = b/3
         2 complete 1 = ok",
    );
}

#[test]
fn persistent_session_knows_which_messages_it_may_have_received() {
    check(
        "0 send a 900 = 1
         0 send b 900 = 2
         0 stored 1 = a/1
         1 release = 1
         1 complete 1 = lost
         1 stored 2 = a/2! b/3
         2 release = 2
         2 poll 1 = a/4!
         2 lock 1 = b/5!
         3 abandon 4 = ok
         3 complete 5 = ok
         4 stored 1 = a/6!
         64 stored 1 = a/7!
         65 release = 1
         65 forget = true
         65 forget = false
         65 lock 1 = a/8
         66 release = 1
         66 stored 1 = a/9
         67 complete 9 = ok",
    );
}

#[test]
fn short_numbers_are_unique_in_a_queue() {
    let mut queue = Queue::default();
    let send = |queue: &mut Queue| {
        queue.enqueue(&C2dMessage::default(), UnixMs(9), HubTime::at(0)).unwrap().0
    };
    assert_eq!((send(&mut queue), send(&mut queue)), (1, 2));
    queue.next_sequence = 0x7fff;
    let sequences: Vec<u64> = (0..3).map(|_| send(&mut queue)).collect();
    assert_eq!(sequences, [0x7fff, 0x8002, 0x8003], "1 and 2 are still in the queue");
}

#[test]
fn locked_message_expires_when_its_lock_is_released() {
    check(
        "0 send a 30 full = 1
         0 send b 30 full = 2
         0 send c 30 full = 3
         0 send d 30 full = 4
         0 lock 4 = a/1 b/2 c/3 d/4
         31 sweep = 0
         31 due = 60
         31 complete 1 = ok a:Success
         31 abandon 2 = ok b:Expired
         32 reject 3 = ok c:Rejected
         32 release = 1 d:Expired",
    );
    check(
        "0 send a 30 full = 1
         0 lock 1 = a/1
         60 complete 1 = lost
         60 lock 1 = none a:Expired",
    );
}

#[test]
fn purge_removes_locked_messages() {
    check(
        "0 send a 900 full = 1
         0 send b 900 = 2
         0 lock 1 = a/1
         1 purge = 2 a:Purged
         1 complete 1 = lost
         1 purge = 0
         1 send c 900 = 3",
    );
}

#[test]
fn limit_of_the_queue_includes_locked_messages() {
    let sends: String = (1..=49).map(|n| format!("0 send m{n} 900 = {}\n", n + 1)).collect();
    check(&format!(
        "0 send short 30 full = 1
         {sends}
         0 lock 2 = short/1 m1/2
         1 send late 900 = full
         31 send late 900 = full
         60 send late 900 = 51 short:Expired
         61 send later 900 = full
         61 lock 1 = m1/3
         61 complete 3 = ok
         61 send later 900 = 52
         61 due = 900"
    ));
}

#[test]
fn messages_that_are_held_back_delay_no_others() {
    let mut queue = Queue::default();
    for _ in 0..4 {
        queue.enqueue(&C2dMessage::default(), UnixMs(9), HubTime::at(0)).unwrap();
    }
    let (locked, _) = queue.lock(&[token(1), token(2)], &[1, 3], Holder::Session, HubTime::at(0));
    assert_eq!(locked.iter().map(|entry| entry.sequence).collect::<Vec<_>>(), [2, 4]);
}
