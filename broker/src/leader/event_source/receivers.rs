//! Decides which receivers can read a partition in the same consumer group at the same time (service-protocols.md 4.6).

use std::collections::HashMap;
use std::sync::Arc;

use ironhub_domain::limits::RECEIVERS_PER_GROUP_AND_PARTITION_MAX;
use parking_lot::Mutex;
use tokio::sync::oneshot;

/// The reason for which a receiver is refused or detached, with a text for the client.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReceiverError {
    /// The partition has the maximum number of receivers in this consumer group.
    #[error("{0}")]
    TooMany(String),
    /// A receiver with an equal or higher epoch has exclusive access.
    #[error("{0}")]
    Replaced(String),
    /// The event log or the consumer group was deleted.
    #[error("{0}")]
    Deleted(String),
}

/// All event receivers of this node. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Receivers(Arc<Mutex<Table>>);

#[derive(Debug, Default)]
struct Table {
    last_id: u64,
    receivers: HashMap<ReceiverKey, Vec<ActiveReceiver>>,
}

/// A partition of an event log and a consumer group, whose name is in lower case.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ReceiverKey {
    /// [`super::EventSource::log`].
    log: u32,
    group: String,
    partition: u32,
}

impl ReceiverKey {
    /// The key of a partition of this event log.
    pub fn new(log: u32, group: &str, partition: u32) -> Self {
        Self { log, group: group.to_ascii_lowercase(), partition }
    }
}

/// Name and epoch of a receiver. A receiver with an epoch has exclusive access.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Claim {
    /// For error texts.
    pub name: Option<String>,
    /// `None` for a receiver that shares the partition.
    pub epoch: Option<i64>,
}

impl Claim {
    fn name(&self) -> &str {
        self.name.as_deref().unwrap_or("nil")
    }

    /// Receivers without an epoch have the lowest one.
    fn epoch_text(&self) -> i64 {
        self.epoch.unwrap_or(-1)
    }
}

#[derive(Debug)]
struct ActiveReceiver {
    id: u64,
    claim: Claim,
    evict: oneshot::Sender<ReceiverError>,
}

/// Removes the receiver from the table when it is dropped.
#[derive(Debug)]
pub struct Registration {
    receivers: Receivers,
    key: ReceiverKey,
    id: u64,
}

impl Drop for Registration {
    fn drop(&mut self) {
        let mut table = self.receivers.0.lock();
        if let Some(held) = table.receivers.get_mut(&self.key) {
            held.retain(|held| held.id != self.id);
            if held.is_empty() {
                table.receivers.remove(&self.key);
            }
        }
    }
}

impl Receivers {
    /// Registers a receiver. Receivers that it replaces get an error through their channel. `Err` refuses the new
    /// receiver.
    pub fn admit(
        &self,
        key: ReceiverKey,
        claim: Claim,
    ) -> Result<(Registration, oneshot::Receiver<ReceiverError>), ReceiverError> {
        let mut table = self.0.lock();
        table.last_id += 1;
        let id = table.last_id;
        let held = table.receivers.entry(key.clone()).or_default();
        match decide(held.iter().map(|held| &held.claim), &claim) {
            Decision::Join => {}
            Decision::Replace => {
                for old in held.drain(..) {
                    let error = ReceiverError::Replaced(replacement_text(&old.claim, &claim));
                    // The receiver may already be closed.
                    let _ = old.evict.send(error);
                }
            }
            Decision::Refuse(error) => return Err(error),
        }
        let (evict, evicted) = oneshot::channel();
        held.push(ActiveReceiver { id, claim, evict });
        drop(table);
        Ok((Registration { receivers: self.clone(), key, id }, evicted))
    }
}

impl Receivers {
    /// Detaches the receivers of deleted event logs and consumer groups.
    pub(crate) fn detach_deleted(
        &self,
        has_log: impl Fn(u32) -> bool,
        has_group: impl Fn(&str) -> bool,
    ) {
        let mut table = self.0.lock();
        for (key, held) in &mut table.receivers {
            let text = if !has_log(key.log) {
                "the event hub was deleted".to_owned()
            } else if !has_group(&key.group) {
                format!("the consumer group {:?} was deleted", key.group)
            } else {
                continue;
            };
            for receiver in held.drain(..) {
                // The receiver may already be closed.
                let _ = receiver.evict.send(ReceiverError::Deleted(text.clone()));
            }
        }
        // When these receivers drop their registration, it no longer exists, which is harmless.
        table.receivers.retain(|_, held| !held.is_empty());
    }
}

#[derive(Debug, PartialEq)]
enum Decision {
    /// Add it to the attached receivers.
    Join,
    /// Replace all attached receivers.
    Replace,
    Refuse(ReceiverError),
}

/// Applies the rules to a new receiver. `there` contains either one receiver with an epoch, or only receivers without.
fn decide<'a>(there: impl Iterator<Item = &'a Claim> + Clone, newcomer: &Claim) -> Decision {
    let owner = there.clone().find_map(|claim| Some((claim, claim.epoch?)));
    match (owner, newcomer.epoch) {
        (None, Some(_)) => Decision::Replace,
        (None, None) if there.clone().count() < RECEIVERS_PER_GROUP_AND_PARTITION_MAX => {
            Decision::Join
        }
        (None, None) => Decision::Refuse(ReceiverError::TooMany(full(there))),
        (Some((_, held)), Some(wanted)) if wanted >= held => Decision::Replace,
        (Some((owner, held)), Some(wanted)) => Decision::Refuse(ReceiverError::Replaced(format!(
            "Receiver '{}' with a higher epoch '{held}' already exists. Receiver '{}' with epoch {wanted} cannot be \
             created. Make sure you are creating receiver with increasing epoch value to ensure connectivity, or \
             ensure all old epoch receivers are closed or disconnected.",
            owner.name(),
            newcomer.name()
        ))),
        (Some((_, held)), None) => Decision::Refuse(ReceiverError::Replaced(format!(
            "At least one receiver for the endpoint is created with epoch of '{held}', and so non-epoch receiver is \
             not allowed. Either reconnect with a higher epoch, or make sure all epoch receivers are closed or \
             disconnected."
        ))),
    }
}

fn full<'a>(there: impl Iterator<Item = &'a Claim>) -> String {
    let names: Vec<&str> = there.map(Claim::name).collect();
    format!(
        "Exceeded the maximum number of allowed receivers per partition in a consumer group which is \
         {RECEIVERS_PER_GROUP_AND_PARTITION_MAX}. List of connected receivers - {}.",
        names.join(", ")
    )
}

fn replacement_text(old: &Claim, new: &Claim) -> String {
    format!(
        "New receiver '{}' with higher epoch of '{}' is created hence current receiver '{}' with epoch '{}' is getting \
         disconnected. If you are recreating the receiver, make sure a higher epoch is used.",
        new.name(),
        new.epoch_text(),
        old.name(),
        old.epoch_text()
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn claim(text: &str) -> Claim {
        let (name, epoch) = text.split_once(':').unwrap_or((text, ""));
        Claim {
            name: Some(name.into()).filter(|n: &String| !n.is_empty()),
            epoch: epoch.parse().ok(),
        }
    }

    /// Attaches receivers, written as `name:epoch`, one after the other. The result of each one is `in`,
    /// `full` or `refused`, followed by `-name` for each receiver that it replaces.
    fn check(arrivals: &str, expected: &str) {
        let receivers = Receivers::default();
        let mut seats = Vec::new();
        let mut log = Vec::new();
        for arrival in arrivals.split_whitespace() {
            match receivers.admit(ReceiverKey::new(0, "$Default", 0), claim(arrival)) {
                Ok((registration, evicted)) => {
                    log.push("in".to_owned());
                    for (name, _, old) in &mut seats {
                        let old: &mut oneshot::Receiver<ReceiverError> = old;
                        if let Ok(error) = old.try_recv() {
                            assert!(matches!(error, ReceiverError::Replaced(_)), "{error}");
                            log.push(format!("-{name}"));
                        }
                    }
                    seats.push((arrival, registration, evicted));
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
        let registration =
            receivers.admit(ReceiverKey::new(0, "g", 0), claim("a:9")).expect("free");
        assert!(
            receivers.admit(ReceiverKey::new(0, "G", 0), claim("b:1")).is_err(),
            "names are case-insensitive"
        );
        assert!(receivers.admit(ReceiverKey::new(0, "g", 1), claim("b:1")).is_ok());
        assert!(receivers.admit(ReceiverKey::new(0, "h", 0), claim("b:1")).is_ok());
        assert!(receivers.admit(ReceiverKey::new(1, "g", 0), claim("b:1")).is_ok());
        drop(registration);
        assert!(receivers.admit(ReceiverKey::new(0, "g", 0), claim("b:1")).is_ok());
    }

    #[test]
    fn dropping_a_replaced_receiver_keeps_the_new_one() {
        let receivers = Receivers::default();
        let (old, _) = receivers.admit(ReceiverKey::new(0, "g", 0), claim("a:1")).expect("free");
        let (_new, mut evicted) =
            receivers.admit(ReceiverKey::new(0, "g", 0), claim("b:2")).expect("higher");
        drop(old);
        assert!(
            receivers.admit(ReceiverKey::new(0, "g", 0), claim("c:1")).is_err(),
            "b still owns it"
        );
        assert!(evicted.try_recv().is_err());
    }

    #[test]
    fn detaches_receivers_of_deleted_groups_and_logs() {
        let receivers = Receivers::default();
        let admit = |log, group| {
            receivers.admit(ReceiverKey::new(log, group, 0), claim("a:1")).expect("free")
        };
        let ((_old, mut gone), (_kept, mut stays)) = (admit(0, "Old"), admit(0, "kept"));
        let (_log, mut gone_too) = admit(7, "kept");
        receivers.detach_deleted(|log| log == 0, |group| group == "kept");
        for gone in [&mut gone, &mut gone_too] {
            assert!(matches!(gone.try_recv(), Ok(ReceiverError::Deleted(_))));
        }
        assert!(stays.try_recv().is_err());
        let (_new, mut stays) = admit(0, "old");
        drop(_old);
        assert!(stays.try_recv().is_err(), "a new group with the same name is independent");
    }

    #[test]
    fn errors_contain_the_names_and_epochs_of_receivers() {
        let text = |verdict| match verdict {
            Decision::Refuse(error) => error.to_string(),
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
}
