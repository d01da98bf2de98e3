//! The expected devices and modules of a group, and the comparison with their records.

use std::collections::BTreeMap;

use ironhub_domain::HubError;
use ironhub_domain::c2d::Queue;
use ironhub_domain::device::{ModuleIdentity, StoredSession};
use ironhub_domain::ids::{DeviceId, IdentityId};
use ironhub_domain::partition::{Command, Outcome};
use ironhub_domain::time::UnixMs;
use ironhub_domain::twin::Twin;
use ironhub_domain::upload::UploadTicket;

use crate::command_factory::modules;
use crate::coverage::Coverage;
use crate::notice_ledger::NoticeLedger;
use crate::queue_ledger::QueueLedger;
use crate::stored::Stored;
use crate::twin_ledger::TwinLedger;
use crate::upload_ledger::UploadLedger;

/// A registered device.
pub struct DeviceLedger {
    pub enabled: bool,
    pub uploads: UploadLedger,
}

/// A registered device or module.
pub struct IdentityLedger {
    pub generation: String,
    pub queue: QueueLedger,
    pub twin: TwinLedger,
    session: Option<StoredSession>,
}

impl IdentityLedger {
    fn new(generation: &str, created: UnixMs) -> Self {
        Self {
            generation: generation.to_owned(),
            queue: QueueLedger::default(),
            twin: TwinLedger::new(created),
            session: None,
        }
    }
}

/// The expected state of a group after all its committed commands.
#[derive(Default)]
pub struct Ledger {
    pub devices: BTreeMap<DeviceId, DeviceLedger>,
    pub identities: BTreeMap<IdentityId, IdentityLedger>,
    pub notices: NoticeLedger,
    pub coverage: Coverage,
}

/// The device or module to which a command belongs.
pub fn identity_of(command: &Command) -> Option<IdentityId> {
    match command {
        Command::PutDevice(put) => Some(put.request.id.clone().into()),
        Command::DeleteDevice { id: device, .. }
        | Command::OpenUpload { device, .. }
        | Command::CloseUpload { device, .. } => Some(device.clone().into()),
        Command::PutModule(put) => {
            Some(IdentityId::module(put.request.device.clone(), put.request.id.clone()))
        }
        Command::DeleteModule { device, module, .. } => {
            Some(IdentityId::module(device.clone(), module.clone()))
        }
        Command::EnqueueC2d(enqueue) => Some(enqueue.identity.clone()),
        Command::UpdateTwin(update) => Some(update.identity.clone()),
        Command::PatchReported(patch) => Some(patch.identity.clone()),
        Command::MarkDesiredSeen { identity, .. }
        | Command::LockC2d { identity, .. }
        | Command::SettleC2d { identity, .. }
        | Command::ReleaseC2d { identity, .. }
        | Command::SweepC2d { identity, .. }
        | Command::PurgeC2d { identity, .. }
        | Command::PutSession { identity, .. } => Some(identity.clone()),
        _ => None,
    }
}

impl Ledger {
    /// Checks the outcome of the next committed command.
    pub fn observe(&mut self, command: &Command, outcome: &Outcome) -> Result<(), String> {
        self.coverage.answered(outcome);
        let Some(id) = identity_of(command) else {
            if let Command::DropNotices { kind, sequences } = command {
                self.notices.dropped(*kind, sequences);
            }
            return Ok(());
        };
        let Some(device) = self.devices.get_mut(&id.device) else {
            return self.observe_unknown(&id, command, outcome);
        };
        let disabled = || Outcome::Refused(HubError::DeviceDisabled(id.device.to_string()));
        match command {
            Command::PutDevice(_) => {
                let Outcome::Device(identity) = outcome else {
                    return Err(format!("creating or updating a device returned {outcome:?}"));
                };
                device.enabled = identity.is_enabled();
                self.registered(&id, &identity.generation, UnixMs(0))
            }
            Command::DeleteDevice { .. } => {
                self.devices.remove(&id.device);
                self.identities.retain(|identity, _| identity.device != id.device);
                self.notices.deleted(&id.device);
                expect(outcome, &Outcome::Deleted)
            }
            Command::PutModule(put) => match outcome {
                Outcome::Module(module) => self.registered(&id, &module.generation, put.fresh.now),
                other => Err(format!("creating or updating a module returned {other:?}")),
            },
            Command::DeleteModule { .. } => match self.identities.remove(&id) {
                Some(_) => expect(outcome, &Outcome::Deleted),
                None => expect(outcome, &unknown_module(&id)),
            },
            Command::OpenUpload { .. } | Command::CloseUpload { .. } if !device.enabled => {
                expect(outcome, &disabled())
            }
            Command::OpenUpload { .. } | Command::CloseUpload { .. } => {
                if let Some(blob) = device.uploads.observe(command, outcome)? {
                    self.coverage.file_notification_stored();
                    self.notices.file(blob);
                }
                Ok(())
            }
            Command::LockC2d { .. }
            | Command::SettleC2d { .. }
            | Command::PatchReported(_)
            | Command::PutSession { session: Some(_), .. }
                if !device.enabled && self.identities.contains_key(&id) =>
            {
                expect(outcome, &disabled())
            }
            command => self.observe_identity(&id, command, outcome),
        }
    }

    /// An update does not change the generation.
    fn registered(
        &mut self,
        id: &IdentityId,
        generation: &str,
        created: UnixMs,
    ) -> Result<(), String> {
        let new = || IdentityLedger::new(generation, created);
        let known = self.identities.entry(id.clone()).or_insert_with(new);
        if known.generation != generation {
            return Err(format!("{id}: generation {} became {generation}", known.generation));
        }
        Ok(())
    }

    fn observe_unknown(
        &mut self,
        id: &IdentityId,
        command: &Command,
        outcome: &Outcome,
    ) -> Result<(), String> {
        match (command, outcome) {
            (Command::PutDevice(put), Outcome::Device(identity)) => {
                let enabled = identity.is_enabled();
                let new = DeviceLedger { enabled, uploads: UploadLedger::default() };
                self.devices.insert(id.device.clone(), new);
                self.registered(id, &identity.generation, put.fresh.now)
            }
            (command, outcome) => {
                let unknown = HubError::DeviceNotFound(id.device.to_string());
                expect(outcome, &outcome_for_unknown(command).unwrap_or(Outcome::Refused(unknown)))
            }
        }
    }

    fn observe_identity(
        &mut self,
        id: &IdentityId,
        command: &Command,
        outcome: &Outcome,
    ) -> Result<(), String> {
        let Some(known) = self.identities.get_mut(id) else {
            return expect(
                outcome,
                &outcome_for_unknown(command).unwrap_or_else(|| unknown_module(id)),
            );
        };
        match command {
            Command::PutSession { session, .. } => {
                known.session.clone_from(session);
                if session.is_none() {
                    known.queue.forget_sent();
                }
                expect(outcome, &Outcome::Done)
            }
            Command::UpdateTwin(update) => known.twin.updated(update, outcome),
            Command::PatchReported(patch) => known.twin.reported(patch, outcome),
            Command::MarkDesiredSeen { version, .. } => {
                known.twin.seen(*version);
                expect(outcome, &Outcome::Done)
            }
            command => {
                for feedback in known.queue.observe(command, outcome)? {
                    self.coverage.feedback_stored(&feedback);
                    self.notices.feedback(&id.device, feedback);
                }
                Ok(())
            }
        }
    }

    /// Compares a device, its modules and the notices with the records after a log entry.
    pub fn check(&self, id: &DeviceId, stored: &Stored<'_, '_>) -> Result<(), String> {
        let own = IdentityId::device(id.clone());
        let modules = modules().map(|module| IdentityId::module(id.clone(), module));
        for identity in modules.into_iter().chain([own]) {
            let checked = self.check_identity(&identity, stored);
            checked.map_err(|error| format!("{identity}: {error}"))?;
        }
        let uploads: Vec<UploadTicket> =
            stored.get(&[&[0x34], id.as_str().as_bytes()].concat())?.unwrap_or_default();
        match self.devices.get(id) {
            Some(device) => device.uploads.check(&uploads),
            None => UploadLedger::default().check(&uploads),
        }
        .map_err(|error| format!("{id}: {error}"))?;
        self.notices.check(stored)
    }

    fn check_identity(&self, id: &IdentityId, stored: &Stored<'_, '_>) -> Result<(), String> {
        let queue: Queue = stored.of(0x30, id)?.unwrap_or_default();
        let session: Option<StoredSession> = stored.of(0x33, id)?;
        let filters = session.map(|session| session.subscriptions.len());
        let twin: Option<Twin> = stored.of(0x20, id)?;
        let known = self.identities.get(id);
        if id.module.is_some() {
            let record: Option<ModuleIdentity> = stored.of(0x40, id)?;
            let stored = record.map(|record| record.generation);
            let known = known.map(|known| known.generation.clone());
            if stored != known {
                return Err(format!("generation {known:?}, stored {stored:?}"));
            }
        }
        let Some(known) = known else {
            return if queue.entries.is_empty() && filters.is_none() && twin.is_none() {
                Ok(())
            } else {
                Err(format!("was deleted, but {queue:?}, {filters:?} and {twin:?} remain"))
            };
        };
        known.queue.check(&queue)?;
        let session = known.session.as_ref().map(|session| session.subscriptions.len());
        if session != filters {
            return Err(format!("session {session:?}, stored {filters:?}"));
        }
        twin.map_or(Ok(()), |twin| known.twin.check(&twin))
    }
}

/// The expected outcome of commands for an unknown identity. Some succeed, because there is nothing to release or
/// delete.
fn outcome_for_unknown(command: &Command) -> Option<Outcome> {
    match command {
        Command::ReleaseC2d { .. } | Command::SweepC2d { .. } | Command::PurgeC2d { .. } => {
            Some(Outcome::Affected(0))
        }
        Command::PutSession { session: None, .. } | Command::MarkDesiredSeen { .. } => {
            Some(Outcome::Done)
        }
        _ => None,
    }
}

fn unknown_module(id: &IdentityId) -> Outcome {
    Outcome::Refused(HubError::ModuleNotFound(id.to_string()))
}

fn expect(outcome: &Outcome, expected: &Outcome) -> Result<(), String> {
    if outcome == expected {
        return Ok(());
    }
    Err(format!("the outcome is {outcome:?} instead of {expected:?}"))
}
