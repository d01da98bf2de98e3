//! Audits jobs and twins, and makes deliberate errors that the audit must detect.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use ironhub_cluster::ApplyError;
use ironhub_domain::HubError;
use ironhub_domain::ids::{DeviceId, IdentityId};
use ironhub_domain::job::{DeviceJobStatus, JobId, JobStatistics};
use ironhub_domain::partition::{Command, JobCommand, JobRowsAction, Outcome, UpdateTwin};
use ironhub_domain::twin::{Twin, TwinUpdate};

use crate::audited_machine::{Auditor, Replica};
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

/// The results of the committed commands of a group.
#[derive(Default)]
pub struct FleetHistory {
    /// The twins of all devices.
    pub twins: BTreeMap<DeviceId, Twin>,
    /// The results of all jobs, by target.
    pub rows: BTreeMap<JobId, BTreeMap<DeviceId, DeviceJobStatus>>,
    /// Number of updates that jobs repeated for completed targets.
    pub repeated_updates: u64,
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

impl Auditor for FleetHistory {
    type Mistake = FleetMistake;

    fn observe(&mut self, command: &Command, _: &Bytes, outcome: &Outcome) -> Result<(), String> {
        match (command, outcome) {
            (Command::PutDevice(put), Outcome::Device(_)) => {
                self.twins
                    .entry(put.request.id.clone())
                    .or_insert_with(|| Twin::new(put.fresh.now));
                Ok(())
            }
            (Command::MarkDesiredSeen { .. }, Outcome::Done) => Ok(()),
            (Command::UpdateTwin(update), Outcome::Twin(change)) => {
                self.observe_twin(&update.identity.device, &change.twin)
            }
            (Command::UpdateTwin(_), Outcome::Refused(HubError::PreconditionFailed { .. })) => {
                Ok(())
            }
            (Command::Job(command), outcome) => self.observe_job(command, outcome),
            _ => unexpected(outcome),
        }
    }

    fn check(&self, commands: &[&Command], stored: &Stored<'_, '_>) -> Result<(), String> {
        let jobs: BTreeSet<_> = commands.iter().filter_map(|command| job_of(command)).collect();
        jobs.iter().try_for_each(|job| self.check_counts(job, stored))?;
        self.check_versions(stored)
    }

    fn apply_badly(
        mistake: FleetMistake,
        command: &Command,
        replica: &mut Replica<'_, '_>,
    ) -> Result<Outcome, ApplyError> {
        match (mistake, command) {
            (FleetMistake::ChangedAgain, Command::Job(JobCommand::UpdateTwin { update, .. })) => {
                match replica.apply(command)? {
                    Outcome::Refused(HubError::JobFinished(_)) => {
                        replica.apply(&Command::UpdateTwin(update.clone()))
                    }
                    outcome => Ok(outcome),
                }
            }
            (FleetMistake::NotCounted, Command::Job(JobCommand::UpdateTwin { job, .. })) => {
                replica.apply_and_undo(command, &counts_key(job))
            }
            (FleetMistake::ValuesLost, Command::UpdateTwin(update))
                if update.assigned.is_some() =>
            {
                let bad = UpdateTwin { update: TwinUpdate::default(), ..*update.clone() };
                replica.apply(&Command::UpdateTwin(Box::new(bad)))
            }
            (_, _) => replica.apply(command),
        }
    }
}

impl FleetHistory {
    fn observe_twin(&mut self, device: &DeviceId, twin: &Twin) -> Result<(), String> {
        let before = self.twins.insert(device.clone(), twin.clone());
        let before = before.map_or(0, |before| before.version);
        match twin.version.checked_sub(before) {
            // Marking configurations as applied does not increase the version.
            Some(0 | 1) => Ok(()),
            _ => Err(format!("version {before} became {}", twin.version)),
        }
    }

    fn observe_job(&mut self, command: &JobCommand, outcome: &Outcome) -> Result<(), String> {
        match (command, outcome) {
            (JobCommand::Target { job, identities, .. }, Outcome::Affected(made)) => {
                let rows = self.rows.entry(job.clone()).or_default();
                let before = rows.len();
                for identity in identities {
                    rows.entry(identity.device.clone()).or_insert(DeviceJobStatus::Pending);
                }
                if rows.len() - before == *made as usize { Ok(()) } else { unexpected(outcome) }
            }
            (JobCommand::UpdateTwin { job, update }, outcome) => {
                let device = &update.identity.device;
                let row = self.rows.get_mut(job).and_then(|rows| rows.get_mut(device));
                match (row.filter(|row| !row.is_final()), outcome) {
                    (Some(row), Outcome::Twin(change)) => {
                        *row = DeviceJobStatus::Completed;
                        let twin = change.twin.clone();
                        self.observe_twin(device, &twin)
                    }
                    (None, Outcome::Refused(HubError::JobFinished(_))) => {
                        self.repeated_updates += 1;
                        Ok(())
                    }
                    (None, Outcome::Twin(_)) => {
                        Err(format!("the job updates the twin of {device} twice"))
                    }
                    _ => unexpected(outcome),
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
                    JobRowsAction::Cancel | JobRowsAction::Delete => return unexpected(outcome),
                };
                if *changed as usize == expected { Ok(()) } else { unexpected(outcome) }
            }
            _ => unexpected(outcome),
        }
    }

    /// After each log entry, the counters of a job must match its results.
    fn check_counts(&self, job: &JobId, stored: &Stored<'_, '_>) -> Result<(), String> {
        let rows = self.rows.get(job).into_iter().flat_map(BTreeMap::values).copied();
        let known = JobStatistics::of_rows(rows);
        let counted: JobStatistics = stored.get(&counts_key(job))?.unwrap_or_default();
        if counted != known {
            return Err(format!("{job}: results are {known:?}, counted are {counted:?}"));
        }
        Ok(())
    }

    fn check_versions(&self, stored: &Stored<'_, '_>) -> Result<(), String> {
        for (device, twin) in &self.twins {
            let record: Option<Twin> = stored.of(0x20, &IdentityId::device(device.clone()))?;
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

/// The key of the counters of a job, without the group.
fn counts_key(job: &JobId) -> Vec<u8> {
    [&[0x51], job.as_str().as_bytes()].concat()
}

fn unexpected(outcome: &Outcome) -> Result<(), String> {
    Err(format!("answered {outcome:?}"))
}
