//! Simulates devices and services: messages, twins, sessions, and devices that are created and deleted.

use std::collections::{HashMap, HashSet, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use ironhub::partition::{PartitionMachine, Watermarks, commands, records};
use ironhub_cluster::GroupId;
use ironhub_cluster::partition::Defects;
use ironhub_cluster::storage::StateStore;
use ironhub_cluster::testing::workload::Workload;
use ironhub_domain::c2d::{Holder, LockToken};
use ironhub_domain::device::SessionTable;
use ironhub_domain::ids::{DeviceId, IdentityId};
use ironhub_domain::notice::NoticeKind;
use ironhub_domain::partition::{Command, Outcome};
use ironhub_domain::registry::IfMatch;
use parking_lot::Mutex;
use rand::Rng;
use rand::rngs::StdRng;

use crate::audit::{GroupHistory, Mistake};
use crate::audited_machine::{AuditedMachine, History};
use crate::command_factory::{CommandFactory, modules};
use crate::ledger::identity_of;

/// Number of devices in each group. It is small, so that queues fill up.
const DEVICES: u32 = 2;

/// The state of one device, from the view of its clients.
#[derive(Default)]
struct Known {
    /// The sessions of the device, from the view of its actor.
    table: SessionTable<u64>,
    /// All sessions that ever connected. Only the last one is live, but the others may not know this yet.
    sessions: Vec<u64>,
    /// Locks that were delivered, with their identities. Clients can settle these messages.
    tokens: VecDeque<(IdentityId, LockToken)>,
    /// Whether services currently send many messages.
    flooded: bool,
}

/// The result that an acknowledgement guarantees.
enum Promise {
    Enqueued { generation: String, id: IdentityId, sequence: u64 },
    Twin { generation: String, id: IdentityId, version: u64 },
}

/// The workload for all groups.
#[derive(Default)]
pub struct Clients {
    history: Arc<Mutex<History<GroupHistory>>>,
    mistake: Option<Mistake>,
    known: HashMap<(GroupId, u32), Known>,
    numbers: HashMap<u64, Bytes>,
    promises: HashMap<u64, Promise>,
    refused: HashSet<u64>,
    factory: CommandFactory,
    last_session: u64,
}

impl Clients {
    pub fn new(mistake: Option<Mistake>) -> (Self, Arc<Mutex<History<GroupHistory>>>) {
        let clients = Self { mistake, ..Self::default() };
        let history = clients.history.clone();
        (clients, history)
    }

    fn make(&mut self, group: GroupId, number: u64, rng: &mut StdRng) -> Command {
        self.factory.tick(rng);
        let place = rng.random_range(0..DEVICES);
        let device = DeviceId::new(&format!("device-{place}")).expect("a good id");
        let mut history = self.history.lock();
        let ledger = &mut history.groups.entry(group).or_default().ledger;
        let known = self.known.entry((group, place)).or_default();
        if rng.random_bool(0.01) {
            known.flooded = !known.flooded;
        }
        let factory = &mut self.factory;
        let Some(registered) = ledger.devices.get(&device) else {
            known.tokens.clear();
            return factory.put(device, number, true);
        };
        let module = modules()[rng.random_range(0..2)].clone();
        let id = IdentityId {
            device: device.clone(),
            module: rng.random_bool(0.2).then(|| module.clone()),
        };
        let twin = ledger.identities.get(&id).map(|known| &known.twin);
        match rng.random_range(0..1000) {
            0..3 => Command::DeleteDevice { id: device, precondition: IfMatch::Any },
            3..10 => factory.put(device, number, false),
            10..40 => factory.put(device, number, true),
            40..60 => {
                let kinds = [NoticeKind::Feedback, NoticeKind::FileUpload];
                let kind = kinds[rng.random_range(0..2)];
                let sequences = ledger.notices.oldest(kind, rng.random_range(0..8));
                Command::DropNotices { kind, sequences }
            }
            60..63 => factory.purge(id),
            63..90 => factory.sweep(id),
            90..150 => factory.update_twin(id, twin.map_or("", |twin| twin.etag()), rng),
            150..160 => {
                factory.mark_desired_seen(id, twin.map_or(1, |twin| twin.desired_version()), rng)
            }
            850..910 => factory.open_upload(device, number, rng),
            910..922 => {
                let open = registered.uploads.nth(rng.random_range(0..4));
                factory.close_upload(device, open.unwrap_or("none"), rng)
            }
            922..942 => factory.put_module(device, module, number),
            942..945 => Command::DeleteModule { device, module, precondition: IfMatch::Any },
            160..200 => {
                // A device connects. It takes over the old session, whose messages become available again.
                self.last_session += 1;
                known.table.connect(None, self.last_session, self.last_session);
                known.sessions.push(self.last_session);
                factory.release(id)
            }
            200..230 => factory.lock(id, Holder::Request, rng),
            230..600 if !known.flooded => {
                let held = known.tokens.get(rng.random_range(0..8)).cloned();
                let (id, token) = held.map_or((id, None), |(id, token)| (id, Some(token)));
                let version = ledger.identities.get(&id).map(|known| known.twin.reported_version());
                factory.session_command(id, token, version.unwrap_or(1), rng)
            }
            600..720 if !known.flooded => factory.lock(id, Holder::Session, rng),
            720..850 if !known.flooded => factory.lock(id, Holder::StoredSession, rng),
            _ => factory.send(id, number, rng),
        }
    }

    /// Whether the hub accepts the command of a device. Sometimes the sender is a session that was taken over and does
    /// not know it yet.
    fn is_permitted(&mut self, group: GroupId, command: &Command, rng: &mut StdRng) -> bool {
        let spoken = matches!(
            command,
            Command::SettleC2d { .. } | Command::PatchReported(_) | Command::PutSession { .. }
        );
        let place = (0..DEVICES).find(|place| {
            identity_of(command).is_some_and(|id| id.device.as_str() == format!("device-{place}"))
        });
        let Some(known) = place.and_then(|place| self.known.get(&(group, place))) else {
            return true;
        };
        let Some(newest) = known.sessions.last().copied().filter(|_| spoken) else {
            return !spoken;
        };
        let stale = rng.random_bool(0.3);
        let back = if stale { rng.random_range(0..known.sessions.len().min(3)) } else { 0 };
        let session = known.sessions[known.sessions.len() - 1 - back];
        let fenced = !known.table.is_live(None, session);
        if fenced && self.mistake != Some(Mistake::NotFenced) {
            return false;
        }
        if session != newest {
            self.history.lock().broken.get_or_insert(format!(
                "a command of session {session} was accepted although {newest} had taken over: {command:?}"
            ));
        }
        true
    }
}

impl Workload for Clients {
    type Machine = AuditedMachine<GroupHistory>;

    fn machine(&self, group: GroupId, _defects: Defects) -> Self::Machine {
        let machine = PartitionMachine::new(group, Watermarks::default());
        AuditedMachine { machine, history: self.history.clone(), mistake: self.mistake }
    }

    fn command(&mut self, group: GroupId, number: u64, rng: &mut StdRng) -> Bytes {
        let mut command = self.make(group, number, rng);
        while !self.is_permitted(group, &command, rng) {
            command = self.make(group, number, rng);
        }
        let bytes = commands::encode(&command);
        self.history.lock().sent.insert(bytes.clone(), command);
        self.numbers.insert(number, bytes.clone());
        bytes
    }

    fn on_acknowledged(
        &mut self,
        group: GroupId,
        number: u64,
        outcome: Outcome,
    ) -> Result<(), String> {
        let history = self.history.lock();
        history.check()?;
        let known = history.groups.get(&group).ok_or("outcome of an unknown group")?;
        let bytes = self.numbers.get(&number).ok_or("unknown command number")?;
        let effect = known
            .effects
            .get(bytes)
            .and_then(|effects| effects.iter().find(|effect| effect.outcome == outcome));
        let Some(effect) = effect else {
            return Err(format!(
                "command {number} returned {outcome:?}, but no replica applied it with this outcome"
            ));
        };
        let id = identity_of(&history.sent[bytes]);
        let Some((id, generation)) = id.zip(effect.generation.clone()) else {
            return Ok(());
        };
        match outcome {
            Outcome::Enqueued(sequence) => {
                self.promises.insert(number, Promise::Enqueued { generation, id, sequence });
            }
            Outcome::Twin(change) => {
                let version = change.twin.version;
                self.promises.insert(number, Promise::Twin { generation, id, version });
            }
            Outcome::Locked(deliveries) => {
                let place = id.device.as_str().trim_start_matches("device-").parse().unwrap_or(0);
                let tokens = &mut self.known.entry((group, place)).or_default().tokens;
                for delivery in deliveries {
                    tokens.push_front((id.clone(), delivery.lock));
                }
                tokens.truncate(20);
            }
            _ => {}
        }
        Ok(())
    }

    fn on_refused(&mut self, _group: GroupId, number: u64) {
        self.refused.insert(number);
    }

    fn check(
        &mut self,
        group: GroupId,
        store: &dyn StateStore,
        acknowledged: &[u64],
    ) -> Result<(), String> {
        let history = self.history.lock();
        history.check()?;
        let Some(known) = history.groups.get(&group) else { return Ok(()) };
        let mut stored = HashMap::new();
        for promise in acknowledged.iter().filter_map(|number| self.promises.get(number)) {
            let (Promise::Enqueued { generation, id, .. } | Promise::Twin { generation, id, .. }) =
                promise;
            // Deleted identities keep no data, and this replica may already have deleted them.
            let Some(registered) = known.ledger.identities.get(id) else { continue };
            if registered.generation != *generation {
                continue;
            }
            if !stored.contains_key(id) {
                let queue = records::c2d_queue(store, group.partition(), id);
                let twin = records::twin(store, group.partition(), id);
                let queue = queue.map_err(|error| error.to_string())?;
                let twin = twin.map_err(|error| error.to_string())?;
                stored.insert(id.clone(), (queue, twin));
            }
            let (queue, twin) = &stored[id];
            match promise {
                Promise::Enqueued { sequence, .. } => {
                    let here = queue.entries.iter().any(|entry| entry.sequence == *sequence);
                    if !here && registered.queue.is_live(*sequence) {
                        return Err(format!("message {sequence} of {id} was accepted and is lost"));
                    }
                }
                Promise::Twin { version, .. } => {
                    let found = twin.as_ref().map_or(0, |twin| twin.version);
                    if found < *version {
                        return Err(format!(
                            "version {version} of {id} was accepted, but version {found} is stored"
                        ));
                    }
                }
            }
        }
        if acknowledged.is_empty() {
            return Ok(());
        }
        // A refused command must not have any effect: it is not in the log, unless the same command was also sent with
        // another number.
        let mut sent: HashMap<&Bytes, usize> = HashMap::new();
        for (number, bytes) in &self.numbers {
            *sent.entry(bytes).or_default() += usize::from(!self.refused.contains(number));
        }
        match known
            .effects
            .iter()
            .find(|(bytes, effects)| effects.len() > sent.get(bytes).copied().unwrap_or(0))
        {
            Some((bytes, _)) => Err(format!("{:?} was applied too often", history.sent[bytes])),
            None => Ok(()),
        }
    }
}
