//! Tests of the state machine over a store in memory, called as the replication engine does it.

mod blobs;
mod c2d;
mod devices;
mod events;
mod jobs;
mod notices;
mod positions;
mod registry;
mod salvage;
mod schema;
mod splits;
mod twins;

use std::sync::Arc;

use bytes::Bytes;
use ironhub_cluster::storage::{StateStore, StateTx, StateView};
use ironhub_cluster::testing::MemoryStore;
use ironhub_cluster::{ApplyContext, ApplyError, StateMachine};
use ironhub_domain::auth::SymmetricKeys;
use ironhub_domain::event::{
    AppProperty, AuthMethod, AuthScope, AuthType, D2cMessage, Event, Origin,
};
use ironhub_domain::ids::{DeviceId, IdentityId, ModuleId, PartitionId};
use ironhub_domain::limits::TwinLimits;
use ironhub_domain::partition::{Command, Outcome, Stream, UpdateTwin};
use ironhub_domain::registry::{DeviceRequest, Fresh, IfMatch, PutDevice, PutMode};
use ironhub_domain::time::UnixMs;
use ironhub_domain::twin::TwinUpdate;

use super::{EventReader, PartitionMachine, Watermarks, commands, records};

fn id(text: &str) -> DeviceId {
    DeviceId::new(text).unwrap()
}

/// Parses `d`, or `d/m` for a module.
fn identity(text: &str) -> IdentityId {
    match text.split_once('/') {
        Some((device, module)) => IdentityId::module(id(device), ModuleId::new(module).unwrap()),
        None => IdentityId::device(id(text)),
    }
}

fn fresh(n: u64) -> Fresh {
    Fresh {
        generation: format!("generation{n}"),
        etag: format!("etag{n}"),
        keys: SymmetricKeys { primary: format!("p{n}"), secondary: format!("s{n}") },
        now: UnixMs(n),
    }
}

fn put_device(mode: PutMode, request: DeviceRequest, n: u64) -> Command {
    Command::PutDevice(Box::new(PutDevice { mode, request, fresh: fresh(n) }))
}

fn create_device(device: &str, n: u64) -> Command {
    put_device(PutMode::Create, DeviceRequest::new(id(device)), n)
}

fn delete_device(device: &str, if_match: &str) -> Command {
    Command::DeleteDevice { id: id(device), precondition: IfMatch::parse(if_match) }
}

fn twin_update(name: &str, update: TwinUpdate, if_match: &str) -> Box<UpdateTwin> {
    Box::new(UpdateTwin {
        identity: identity(name),
        update,
        assigned: None,
        precondition: IfMatch::parse(if_match),
        limits: TwinLimits::DEFAULT,
        now: UnixMs(5),
    })
}

fn patch_twin(name: &str, body: &str) -> Command {
    Command::UpdateTwin(twin_update(name, TwinUpdate::parse_patch(body.as_bytes()).unwrap(), "*"))
}

/// Applies commands as the first log entry of the system partition.
fn run_in_system(store: &MemoryStore, commands: &[Command]) -> Vec<Outcome> {
    let group = records::SYSTEM.group();
    let commands: Vec<_> = commands.iter().map(commands::encode).collect();
    let context = ApplyContext { group, index: 1, term: 1, commands_version: 1 };
    let mut machine = PartitionMachine::new(group, Watermarks::default());
    let mut tx = StateTx::new(store, group);
    let outcomes = machine.apply(context, &commands, &mut tx).unwrap();
    store.write(&tx.into_changes()).unwrap();
    outcomes
}

pub(crate) fn origin(device: &str) -> Origin {
    Origin {
        device: id(device),
        module: None,
        generation: "generation".into(),
        auth: AuthMethod { scope: AuthScope::Device, kind: AuthType::SymmetricKey },
        model_id: None,
        source: Default::default(),
    }
}

pub(crate) fn message(body: &str) -> D2cMessage {
    D2cMessage {
        properties: vec![AppProperty { name: "p".into(), value: Some(body.len().to_string()) }],
        body: Bytes::copy_from_slice(body.as_bytes()),
        ..D2cMessage::default()
    }
}

/// A batch of messages with these bodies and this time.
pub(crate) fn batch(device: &str, now: u64, bodies: &[&str]) -> Bytes {
    let messages: Vec<_> = bodies.iter().map(|body| message(body)).collect();
    commands::append_events(&origin(device), UnixMs(now), &messages)
}

pub(crate) const PARTITION: PartitionId = PartitionId::Device(0);

pub(crate) struct Rig {
    pub(crate) store: Arc<MemoryStore>,
    pub(crate) machine: PartitionMachine,
    watermarks: Watermarks,
    index: u64,
    pub(crate) version: u16,
}

impl Rig {
    pub(crate) fn new() -> Self {
        Self::over(Arc::new(MemoryStore::new()))
    }

    /// Starts with the data of an existing store, like a node.
    pub(crate) fn over(store: Arc<MemoryStore>) -> Self {
        let watermarks = Watermarks::default();
        let mut machine = PartitionMachine::new(PARTITION.group(), watermarks.clone());
        machine.reload(PARTITION.group(), &*store).unwrap();
        Self { store, machine, watermarks, index: 0, version: 1 }
    }

    /// Applies one committed log entry.
    pub(crate) fn apply(&mut self, commands: &[Bytes]) -> Vec<Outcome> {
        self.try_apply(commands).unwrap()
    }

    /// Applies one committed log entry. An error would stop the replica.
    pub(crate) fn try_apply(&mut self, commands: &[Bytes]) -> Result<Vec<Outcome>, ApplyError> {
        self.index += 1;
        let context = ApplyContext {
            group: PARTITION.group(),
            index: self.index,
            term: 1,
            commands_version: self.version,
        };
        let mut tx = StateTx::new(&*self.store, PARTITION.group());
        let outcomes = self.machine.apply(context, commands, &mut tx)?;
        assert_eq!(outcomes.len(), commands.len());
        self.store.write(&tx.into_changes()).unwrap();
        self.machine.on_commit();
        Ok(outcomes)
    }

    pub(crate) fn apply_one(&mut self, command: Bytes) -> Outcome {
        self.apply(&[command]).remove(0)
    }

    /// Encodes commands, and applies them as one log entry.
    fn run(&mut self, commands: &[Command]) -> Vec<Outcome> {
        self.apply(&commands.iter().map(commands::encode).collect::<Vec<_>>())
    }

    fn run_one(&mut self, command: Command) -> Outcome {
        self.run(&[command]).remove(0)
    }

    pub(crate) fn reader(&self) -> EventReader {
        self.reader_of(Stream::BUILT_IN)
    }

    pub(crate) fn reader_of(&self, stream: Stream) -> EventReader {
        let watermark = self.watermarks.subscribe(PARTITION, stream);
        EventReader::new(self.store.clone(), PARTITION, stream, watermark)
    }

    pub(crate) fn all(&self) -> Vec<Event> {
        self.reader().read(0, usize::MAX, usize::MAX).unwrap()
    }

    pub(crate) fn digest(&self) -> u64 {
        ironhub_cluster::testing::digest(&*self.store, &[]).unwrap()
    }
}

pub(crate) fn bodies(events: &[Event]) -> Vec<String> {
    events.iter().map(|event| String::from_utf8_lossy(&event.message.body).into_owned()).collect()
}
