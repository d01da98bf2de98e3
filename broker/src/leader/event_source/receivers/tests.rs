use ironhub_domain::ids::PartitionId;

use super::*;

fn claim(text: &str) -> Claim {
    let (name, epoch) = text.split_once(':').unwrap_or((text, ""));
    Claim { name: Some(name.into()).filter(|n: &String| !n.is_empty()), epoch: epoch.parse().ok() }
}

fn key() -> ReceiverKey {
    ReceiverKey::new(0, "g", PartitionId::Device(0))
}

/// Admits a receiver in term 1, and holds its seat.
fn enter(
    receivers: &Receivers,
    key: ReceiverKey,
    text: &str,
) -> Result<oneshot::Receiver<ReceiverError>, ReceiverError> {
    let admission = receivers.admit(key.clone(), claim(text), 1)?;
    Ok(receivers.hold(key, claim(text), admission))
}

/// Attaches receivers, written as `name:epoch`, one after the other. The result of each one is `in`,
/// `full` or `refused`, followed by `-name` for each receiver that it replaces.
fn check(arrivals: &str, expected: &str) {
    let receivers = Receivers::default();
    let mut seats = Vec::new();
    let mut log = Vec::new();
    for arrival in arrivals.split_whitespace() {
        match enter(&receivers, ReceiverKey::new(0, "$Default", PartitionId::Device(0)), arrival) {
            Ok(evicted) => {
                log.push("in".to_owned());
                for (name, old) in &mut seats {
                    let old: &mut oneshot::Receiver<ReceiverError> = old;
                    if let Ok(error) = old.try_recv() {
                        assert!(matches!(error, ReceiverError::Replaced(_)), "{error:?}");
                        log.push(format!("-{name}"));
                    }
                }
                seats.push((arrival, evicted));
            }
            Err(ReceiverError::TooMany(_)) => log.push("full".to_owned()),
            Err(_) => log.push("refused".to_owned()),
        }
    }
    assert_eq!(log.join(" "), expected, "{arrivals}");
}

#[test]
fn allows_five_receivers_without_epoch() {
    check("a b c d e f", "in in in in in full");
}

#[test]
fn a_receiver_with_epoch_replaces_all_without() {
    check("a b x:0", "in in in -a -b");
}

#[test]
fn an_equal_or_higher_epoch_replaces_the_receiver() {
    check("a:1 b:2 c:2", "in in -a:1 in -b:2");
}

#[test]
fn refuses_a_lower_or_missing_epoch() {
    check("a:5 b:4 c", "in refused refused");
}

#[test]
fn a_dropped_registration_can_be_replaced_by_a_lower_epoch() {
    let receivers = Receivers::default();
    let registration = enter(&receivers, key(), "a:9").expect("free");
    assert!(
        enter(&receivers, ReceiverKey::new(0, "G", PartitionId::Device(0)), "b:1").is_err(),
        "names are case-insensitive"
    );
    assert!(enter(&receivers, ReceiverKey::new(0, "g", PartitionId::Device(1)), "b:1").is_ok());
    assert!(enter(&receivers, ReceiverKey::new(0, "h", PartitionId::Device(0)), "b:1").is_ok());
    assert!(enter(&receivers, ReceiverKey::new(1, "g", PartitionId::Device(0)), "b:1").is_ok());
    drop(registration);
    assert!(enter(&receivers, key(), "b:1").is_ok());
}

#[test]
fn dropping_a_replaced_receiver_keeps_the_new_one() {
    let receivers = Receivers::default();
    let old = enter(&receivers, key(), "a:1").expect("free");
    let mut evicted = enter(&receivers, key(), "b:2").expect("higher");
    drop(old);
    assert!(enter(&receivers, key(), "c:1").is_err(), "b still owns it");
    assert!(evicted.try_recv().is_err());
}

#[test]
fn the_order_of_admission_decides_at_a_new_leader() {
    for is_late in [false, true] {
        let receivers = Receivers::default();
        let early = (!is_late).then(|| receivers.hold(key(), claim("old:1"), (0, 9)));
        let mut new = enter(&receivers, key(), "new:1").expect("an equal epoch");
        let mut old = early.unwrap_or_else(|| receivers.hold(key(), claim("old:1"), (0, 9)));
        assert!(matches!(old.try_recv(), Ok(ReceiverError::Replaced(_))));
        assert!(new.try_recv().is_err());
    }
}

#[test]
fn five_receivers_remain_when_the_older_ones_register_late() {
    let receivers = Receivers::default();
    let mut new = enter(&receivers, key(), "new").expect("free");
    let old = [1, 2, 3, 4, 5].map(|number| receivers.hold(key(), claim("old"), (0, number)));
    assert!(matches!(new.try_recv(), Ok(ReceiverError::TooMany(_))));
    assert!(old.into_iter().all(|mut old| old.try_recv().is_err()));
}

#[test]
fn errors_contain_the_names_and_epochs_of_receivers() {
    let text = |verdict| match verdict {
        Decision::Refuse(ReceiverError::TooMany(text) | ReceiverError::Replaced(text)) => text,
        other => panic!("a refusal, not {other:?}"),
    };
    let five = vec![claim(""); 5];
    assert!(text(decide(five.iter(), &claim("x"))).starts_with(
        "Exceeded the maximum number of allowed receivers per partition in a consumer group which is 5. List of \
         connected receivers - nil, nil, nil, nil, nil"
    ));
    let owner = [claim("B:5")];
    assert!(text(decide(owner.iter(), &claim("A:4"))).starts_with(
        "Receiver 'B' with a higher epoch '5' already exists. Receiver 'A' with epoch 4 cannot be created. "
    ));
    assert!(text(decide(owner.iter(), &claim("A"))).starts_with(
        "At least one receiver for the endpoint is created with epoch of '5', and so non-epoch receiver is not \
         allowed. "
    ));
    assert_eq!(
        replacement_text(&claim(":0"), &claim("B:0")),
        "New receiver 'B' with higher epoch of '0' is created hence current receiver 'nil' with epoch '0' is \
         getting disconnected. If you are recreating the receiver, make sure a higher epoch is used."
    );
}
