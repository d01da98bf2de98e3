//! Audits the commands of devices and services, and makes deliberate errors that the audit must detect.

use std::collections::{BTreeSet, HashMap};

use bytes::Bytes;
use ironhub_api::records::{NoticeCounters, Record};
use ironhub_cluster::ApplyError;
use ironhub_cluster::storage::StorageError;
use ironhub_domain::HubError;
use ironhub_domain::c2d::{DeliveryPolicy, Queue};
use ironhub_domain::notice::NoticeKind;
use ironhub_domain::partition::{Command, Outcome};

use crate::audited_machine::{Auditor, Replica};
use crate::ledger::{Ledger, identity_of};
use crate::stored::{self, Stored};

/// A deliberate error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mistake {
    /// The queue accepts a message although 50 are waiting.
    TooManyAccepted,
    /// A request receives messages that are locked for a session.
    LockedTwice,
    /// An update by a service increases the version of a twin twice.
    VersionSkipped,
    /// The reported properties of a device are acknowledged but not stored.
    ReportLost,
    /// The requested feedback for a settled message is not stored.
    FeedbackLost,
    /// Services are not notified of an uploaded file.
    FileLost,
    /// The hub accepts commands of a session that was taken over.
    NotFenced,
}

/// The results of the committed commands of a group.
#[derive(Default)]
pub struct GroupHistory {
    pub ledger: Ledger,
    /// The effects of each committed command.
    pub effects: HashMap<Bytes, Vec<Effect>>,
}

/// The effect of a committed command.
pub struct Effect {
    pub outcome: Outcome,
    /// The generation of its device or module, if it existed.
    pub generation: Option<String>,
}

impl Auditor for GroupHistory {
    type Mistake = Mistake;

    fn observe(
        &mut self,
        command: &Command,
        bytes: &Bytes,
        outcome: &Outcome,
    ) -> Result<(), String> {
        self.ledger.observe(command, outcome)?;
        let registered = identity_of(command).and_then(|id| self.ledger.identities.get(&id));
        let generation = registered.map(|registered| registered.generation.clone());
        let effect = Effect { outcome: outcome.clone(), generation };
        self.effects.entry(bytes.clone()).or_default().push(effect);
        Ok(())
    }

    fn check(&self, commands: &[&Command], stored: &Stored<'_, '_>) -> Result<(), String> {
        let identities = commands.iter().filter_map(|command| identity_of(command));
        let devices: BTreeSet<_> = identities.map(|id| id.device).collect();
        devices.iter().try_for_each(|device| self.ledger.check(device, stored))
    }

    fn apply_badly(
        mistake: Mistake,
        command: &Command,
        replica: &mut Replica<'_, '_>,
    ) -> Result<Outcome, ApplyError> {
        match (mistake, command) {
            (Mistake::LockedTwice, Command::LockC2d { identity, now, .. }) => {
                let identity = identity.clone();
                let delivery_policy = DeliveryPolicy::default();
                replica.apply(&Command::ReleaseC2d {
                    identity,
                    keep: Vec::new(),
                    delivery_policy,
                    now: *now,
                })?;
                replica.apply(command)
            }
            (Mistake::VersionSkipped, Command::UpdateTwin(_)) => {
                let outcome = replica.apply(command)?;
                replica.apply(command)?;
                Ok(outcome)
            }
            (Mistake::ReportLost, Command::PatchReported(patch)) => {
                replica.apply_and_undo(command, &stored::key(0x20, &patch.identity))
            }
            (Mistake::FeedbackLost, Command::SettleC2d { .. }) => {
                apply_without_notice(NoticeKind::Feedback, 1, command, replica)
            }
            (Mistake::FileLost, Command::CloseUpload { .. }) => {
                apply_without_notice(NoticeKind::FileUpload, 2, command, replica)
            }
            (Mistake::TooManyAccepted, Command::EnqueueC2d(enqueue)) => {
                let outcome = replica.apply(command)?;
                if !matches!(outcome, Outcome::Refused(HubError::QueueFull { .. })) {
                    return Ok(outcome);
                }
                // Hide one message, and restore it afterwards.
                let key = replica.key(&stored::key(0x30, &enqueue.identity));
                let mut queue: Queue = read(replica, &key)?;
                let hidden = queue.entries.remove(0);
                replica.tx.put(key.clone(), queue.encode());
                let outcome = replica.apply(command)?;
                let mut queue: Queue = read(replica, &key)?;
                queue.entries.insert(0, hidden);
                replica.tx.put(key, queue.encode());
                Ok(outcome)
            }
            (_, _) => replica.apply(command),
        }
    }
}

/// Applies a command and deletes the notice that it created, if there is one.
fn apply_without_notice(
    kind: NoticeKind,
    number: u8,
    command: &Command,
    replica: &mut Replica<'_, '_>,
) -> Result<Outcome, ApplyError> {
    let key = replica.key(&[0x35, number]);
    let before: NoticeCounters = read(replica, &key)?;
    let outcome = replica.apply(command)?;
    let after: NoticeCounters = read(replica, &key)?;
    if after.next > before.next {
        replica.apply(&Command::DropNotices { kind, sequences: vec![after.next - 1] })?;
    }
    Ok(outcome)
}

fn read<R: Record + Default>(replica: &Replica<'_, '_>, key: &[u8]) -> Result<R, StorageError> {
    let Some(record) = replica.tx.get(key)? else { return Ok(R::default()) };
    R::decode(&record[..]).map_err(|error| StorageError::Damaged(error.to_string()))
}
