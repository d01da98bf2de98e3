//! Runs the state machine of the hub with an observer of jobs and twins, and with deliberate errors that the observer
//! must detect.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use bytes::Bytes;
use ironhub::partition::{PartitionMachine, commands};
use ironhub_cluster::storage::{StateStore, StateTx, StorageError};
use ironhub_cluster::{ApplyContext, ApplyError, GroupId, StateMachine};
use ironhub_domain::HubError;
use ironhub_domain::ids::{DeviceId, IdentityId};
use ironhub_domain::job::{DeviceJobStatus, JobId, JobStatistics};
use ironhub_domain::partition::{Command, JobCommand, JobRowsAction, Outcome, UpdateTwin};
use ironhub_domain::twin::{Twin, TwinUpdate};
use ironhub_proto as proto;
use parking_lot::Mutex;

use crate::stored::Stored;

/// A deliberate error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FleetMistake {
    /// A job updates the twin of a completed target again.
    ChangedAgain,
    /// The result of a target is not counted.
    NotCounted,
    /// The values of configurations are marked as applied, but not written to the twin.
    ValuesLost,
    /// The rollout skips twins that are no longer targets of a configuration.
    OldTargetsKept,
}

/// Everything that any replica has applied, and all commands.
#[derive(Default)]
pub struct Observer {
    pub groups: BTreeMap<GroupId, Seen>,
    /// All commands that were ever created.
    pub sent: HashMap<Bytes, Command>,
    /// The first error that was found.
    pub broken: Option<String>,
}

/// The committed log entries of a group, and their results.
#[derive(Default)]
pub struct Seen {
    entries: BTreeMap<u64, Vec<Outcome>>,
    /// The twins of all devices.
    pub twins: BTreeMap<DeviceId, Twin>,
    /// The results of all jobs, by target.
    pub rows: BTreeMap<JobId, BTreeMap<DeviceId, DeviceJobStatus>>,
    /// Number of updates that jobs repeated for completed targets.
    pub repeated_updates: u64,
}

impl Observer {
    /// Records the outcomes of the first replica that applies an entry. All other replicas must have the same outcomes.
    fn applied(
        &mut self,
        context: ApplyContext,
        bytes: &[Bytes],
        outcomes: &[Outcome],
        tx: &StateTx<'_>,
    ) -> Result<(), String> {
        let ApplyContext { group, index, .. } = context;
        let seen = self.groups.entry(group).or_default();
        if let Some(known) = seen.entries.get(&index) {
            return match known == outcomes {
                true => Ok(()),
                false => Err(format!("entry {index} gave {known:?}, now {outcomes:?}")),
            };
        }
        seen.entries.insert(index, outcomes.to_vec());
        let mut jobs = BTreeSet::new();
        for (bytes, outcome) in bytes.iter().zip(outcomes) {
            let command = self.sent.get(bytes).ok_or("unknown command")?;
            let saw = seen.observe(command, outcome);
            saw.map_err(|error| format!("entry {index}, {command:?}: {error}"))?;
            jobs.extend(job_of(command));
        }
        let stored = Stored { group, tx };
        for job in jobs {
            seen.check_counts(&job, &stored)?;
        }
        seen.check_versions(&stored)
    }
}

fn job_of(command: &Command) -> Option<JobId> {
    match command {
        Command::Job(
            JobCommand::Target { job, .. }
            | JobCommand::UpdateTwin { job, .. }
            | JobCommand::UpdateDeviceJob { job, .. }
            | JobCommand::UpdateRows { job, .. },
        ) => Some(job.clone()),
        _ => None,
    }
}

impl Seen {
    fn observe(&mut self, command: &Command, outcome: &Outcome) -> Result<(), String> {
        let unexpected = || Err(format!("answered {outcome:?}"));
        match (command, outcome) {
            (Command::PutDevice(put), Outcome::Device(_)) => {
                let new = || Twin::new(put.fresh.now);
                self.twins.entry(put.request.id.clone()).or_insert_with(new);
                Ok(())
            }
            (Command::MarkDesiredSeen { .. }, Outcome::Done) => Ok(()),
            (Command::UpdateTwin(update), Outcome::Twin(change)) => {
                self.changed(&update.identity.device, &change.twin)
            }
            (Command::UpdateTwin(_), Outcome::Refused(HubError::PreconditionFailed { .. })) => {
                Ok(())
            }
            (Command::Job(command), outcome) => self.observe_job(command, outcome),
            _ => unexpected(),
        }
    }

    fn changed(&mut self, device: &DeviceId, twin: &Twin) -> Result<(), String> {
        let before = self.twins.insert(device.clone(), twin.clone());
        let before = before.map_or(0, |before| before.version);
        match twin.version.checked_sub(before) {
            // Marking configurations as applied does not increase the version.
            Some(0 | 1) => Ok(()),
            _ => Err(format!("version {before} became {}", twin.version)),
        }
    }

    fn observe_job(&mut self, command: &JobCommand, outcome: &Outcome) -> Result<(), String> {
        let unexpected = || Err(format!("answered {outcome:?}"));
        match (command, outcome) {
            (JobCommand::Target { job, identities, .. }, Outcome::Affected(made)) => {
                let rows = self.rows.entry(job.clone()).or_default();
                let before = rows.len();
                for identity in identities {
                    rows.entry(identity.device.clone()).or_insert(DeviceJobStatus::Pending);
                }
                if rows.len() - before == *made as usize { Ok(()) } else { unexpected() }
            }
            (JobCommand::UpdateTwin { job, update }, outcome) => {
                let device = &update.identity.device;
                let row = self.rows.get_mut(job).and_then(|rows| rows.get_mut(device));
                match (row.filter(|row| !row.is_final()), outcome) {
                    (Some(row), Outcome::Twin(change)) => {
                        *row = DeviceJobStatus::Completed;
                        let twin = change.twin.clone();
                        self.changed(device, &twin)
                    }
                    (None, Outcome::Refused(HubError::JobFinished(_))) => {
                        self.repeated_updates += 1;
                        Ok(())
                    }
                    (None, Outcome::Twin(_)) => {
                        Err(format!("the job updates the twin of {device} twice"))
                    }
                    _ => unexpected(),
                }
            }
            (
                JobCommand::UpdateRows { job, action, .. },
                Outcome::JobRows { changed, last: None },
            ) => {
                let rows = self.rows.entry(job.clone()).or_default();
                let open = rows.values_mut().filter(|row| !row.is_final());
                let expected = match action {
                    JobRowsAction::Expire => open.map(|row| *row = DeviceJobStatus::Failed).count(),
                    // Twin updates are atomic, so there is nothing to resume.
                    JobRowsAction::Resume => 0,
                    JobRowsAction::Cancel | JobRowsAction::Delete => return unexpected(),
                };
                if *changed as usize == expected { Ok(()) } else { unexpected() }
            }
            _ => unexpected(),
        }
    }

    /// After each log entry, the counters of a job must match its results.
    fn check_counts(&self, job: &JobId, stored: &Stored<'_, '_>) -> Result<(), String> {
        let rows = self.rows.get(job).into_iter().flat_map(BTreeMap::values).copied();
        let known = JobStatistics::of_rows(rows);
        let record: proto::JobCountsRecord =
            stored.get(&[&[0x51], job.as_str().as_bytes()].concat())?.unwrap_or_default();
        let counted = JobStatistics {
            devices: record.devices,
            failed: record.failed,
            succeeded: record.succeeded,
            running: record.running,
            pending: record.pending,
        };
        match counted == known {
            true => Ok(()),
            false => Err(format!("{job}: results are {known:?}, counted are {counted:?}")),
        }
    }

    fn check_versions(&self, stored: &Stored<'_, '_>) -> Result<(), String> {
        for (device, twin) in &self.twins {
            let record: Option<proto::TwinRecord> =
                stored.of(0x20, &IdentityId::device(device.clone()))?;
            if let Some(record) = record
                && record.version != twin.version
            {
                let known = twin.version;
                let found = record.version;
                return Err(format!("{device}: version {known}, stored is {found}"));
            }
        }
        Ok(())
    }
}

/// A replica with an observer.
pub struct ObservedMachine {
    pub machine: PartitionMachine,
    pub observer: Arc<Mutex<Observer>>,
    pub mistake: Option<FleetMistake>,
}

impl StateMachine for ObservedMachine {
    type Outcome = Outcome;

    fn apply(
        &mut self,
        context: ApplyContext,
        bytes: &[Bytes],
        tx: &mut StateTx<'_>,
    ) -> Result<Vec<Outcome>, ApplyError> {
        let outcomes = match self.mistake {
            Some(mistake) => {
                let mut outcomes = Vec::with_capacity(bytes.len());
                for command in bytes {
                    outcomes.push(self.apply_badly(mistake, context, command, tx)?);
                }
                outcomes
            }
            None => self.machine.apply(context, bytes, tx)?,
        };
        let mut observer = self.observer.lock();
        if let Err(error) = observer.applied(context, bytes, &outcomes, tx) {
            let group = context.group.0;
            observer.broken.get_or_insert(format!("group {group}: {error}"));
        }
        Ok(outcomes)
    }

    fn on_commit(&mut self) {
        self.machine.on_commit();
    }

    fn reload(&mut self, group: GroupId, store: &dyn StateStore) -> Result<(), StorageError> {
        self.machine.reload(group, store)
    }
}

impl ObservedMachine {
    fn one(
        &mut self,
        context: ApplyContext,
        command: &Bytes,
        tx: &mut StateTx<'_>,
    ) -> Result<Outcome, ApplyError> {
        let outcomes = self.machine.apply(context, std::slice::from_ref(command), tx)?;
        outcomes.into_iter().next().ok_or_else(|| StorageError::Damaged("no outcome".into()).into())
    }

    fn apply_badly(
        &mut self,
        mistake: FleetMistake,
        context: ApplyContext,
        bytes: &Bytes,
        tx: &mut StateTx<'_>,
    ) -> Result<Outcome, ApplyError> {
        let command = self.observer.lock().sent.get(bytes).cloned();
        match (mistake, command) {
            (
                FleetMistake::ChangedAgain,
                Some(Command::Job(JobCommand::UpdateTwin { update, .. })),
            ) => {
                let outcome = self.one(context, bytes, tx)?;
                if !matches!(outcome, Outcome::Refused(HubError::JobFinished(_))) {
                    return Ok(outcome);
                }
                self.one(context, &commands::encode(&Command::UpdateTwin(update)), tx)
            }
            (FleetMistake::NotCounted, Some(Command::Job(JobCommand::UpdateTwin { job, .. }))) => {
                let group = context.group.0.to_be_bytes();
                let key = [&group[..], &[0x51], job.as_str().as_bytes()].concat();
                let before = tx.get(&key)?;
                let outcome = self.one(context, bytes, tx)?;
                if let Some(before) = before {
                    tx.put(key, before);
                }
                Ok(outcome)
            }
            (FleetMistake::ValuesLost, Some(Command::UpdateTwin(update)))
                if update.assigned.is_some() =>
            {
                let bad = UpdateTwin { update: TwinUpdate::default(), ..*update };
                self.one(context, &commands::encode(&Command::UpdateTwin(Box::new(bad))), tx)
            }
            (_, _) => self.one(context, bytes, tx),
        }
    }
}
