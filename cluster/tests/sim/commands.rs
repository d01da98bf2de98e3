//! Commands that a replica does not know, and more commands than it can write.

use std::sync::Arc;

use bytes::Bytes;
use ironhub_cluster::log::{
    EntryKind, GroupWrite, LogEntry, LogOptions, LogStore, LogWrite, SegmentLog,
};
use ironhub_cluster::partition::limits::COSTLY_COMMANDS_FULL;
use ironhub_cluster::partition::{Engine, EngineConfig, ReplicaError};
use ironhub_cluster::storage::{StateStore, StateTx, StateView, StorageError};
use ironhub_cluster::testing::{MemoryStore, SimDisk};
use ironhub_cluster::{ApplyContext, ApplyError, GroupId, NodeId, StateMachine};

const GROUP: GroupId = GroupId(1);

/// Knows the commands 1 to `KNOWN`, and command sets up to `VERSION`.
struct Machine<const VERSION: u16, const KNOWN: u8>;

impl<const VERSION: u16, const KNOWN: u8> StateMachine for Machine<VERSION, KNOWN> {
    type Outcome = u16;
    const COMMANDS_VERSION: u16 = VERSION;

    fn apply(
        &mut self,
        context: ApplyContext,
        commands: &[Bytes],
        _: &mut StateTx<'_>,
    ) -> Result<Vec<u16>, ApplyError> {
        let apply = |command: &Bytes| match command[0] {
            kind if kind <= KNOWN => Ok(context.commands_version),
            kind => Err(ApplyError::UnknownCommand(format!("kind {kind}"))),
        };
        commands.iter().map(apply).collect()
    }

    fn reload(&mut self, _: GroupId, _: &dyn StateStore) -> Result<(), StorageError> {
        Ok(())
    }
}

struct Disks {
    log: SimDisk,
    state: MemoryStore,
}

impl Disks {
    fn new() -> Self {
        Self { log: SimDisk::new(1), state: MemoryStore::new() }
    }

    /// Starts a node, proposes a command if there is one, and polls until the node is idle. Returns the outcome, and
    /// the failure of the replica.
    fn run<M: StateMachine<Outcome = u16>>(
        &self,
        machine: M,
        version: Option<u16>,
        command: Option<u8>,
    ) -> (Option<u16>, Option<Arc<ReplicaError>>) {
        let log = SegmentLog::open(Arc::new(self.log.clone()), LogOptions::default()).unwrap();
        let log = Arc::new(log);
        let config = EngineConfig::new(NodeId(1), Some(vec![NodeId(1)]));
        config.commands_version.raise(version.unwrap_or(M::COMMANDS_VERSION));
        let state = Arc::new(self.state.clone());
        let machines = vec![(GROUP, machine)];
        let mut engine: Engine<M, (), ()> =
            Engine::open(config, log.clone(), state, machines).unwrap();
        let mut answer = None;
        let mut command = command;
        // Far more polls than necessary.
        for _ in 0..50 {
            let out = engine.poll().unwrap();
            if let Some(request) = out.write {
                log.write(&request.write).unwrap();
                engine.on_persisted(request.token);
            }
            answer = out.completions.into_iter().find_map(|(_, result)| result.ok()).or(answer);
            let leads = engine.status(GROUP).is_some_and(|status| status.leadership.leading);
            if let Some(command) = command.take_if(|_| leads) {
                engine.propose(GROUP, Bytes::from(vec![command]), None, ());
            }
        }
        (answer, engine.status(GROUP).and_then(|status| status.failure))
    }
}

/// The log of a newer version, and the state before its last entry.
fn written_by_a_newer_version(version: Option<u16>) -> Disks {
    let mut disks = Disks::new();
    assert_eq!(disks.run(Machine::<2, 2>, version, Some(1)).0, Some(version.unwrap_or(2)));
    let before = MemoryStore::new();
    copy(&disks.state, &before);
    assert_eq!(disks.run(Machine::<2, 2>, version, Some(2)).0, Some(version.unwrap_or(2)));
    // The next start applies the last entry again.
    disks.state = before;
    disks
}

fn copy(from: &MemoryStore, to: &MemoryStore) {
    use ironhub_cluster::storage::{Area, Change};
    let mut changes = Vec::new();
    from.scan(Area::Records, &[], &[0xff; 64], &mut |key, value| {
        changes.push(Change::Put(Area::Records, key.to_vec(), value.to_vec()));
        std::ops::ControlFlow::Continue(())
    })
    .unwrap();
    to.write(&changes).unwrap();
}

#[test]
fn unknown_command_stops_the_replica_until_an_upgrade() {
    // The newer version writes command set 1, but uses a kind of command that the older one does not know.
    let disks = written_by_a_newer_version(Some(1));
    for _ in 0..2 {
        let failure = disks.run(Machine::<1, 1>, None, None).1.expect("it must stop");
        assert!(matches!(*failure, ReplicaError::UnknownCommand { .. }), "{failure}");
        assert!(failure.to_string().ends_with("(kind 2); upgrade this node"), "{failure}");
        assert!(!failure.needs_replacement());
    }
    assert!(disks.run(Machine::<2, 2>, None, None).1.is_none());
}

#[test]
fn newer_command_set_stops_the_replica_until_an_upgrade() {
    let disks = written_by_a_newer_version(None);
    let failure = disks.run(Machine::<1, 9>, None, None).1.expect("it must stop");
    assert_eq!(
        failure.to_string(),
        "log entry 9 needs command set 2, but this version of Ironhub knows only 1; upgrade this node"
    );
    assert!(disks.run(Machine::<2, 2>, None, None).1.is_none());
}

#[test]
fn entry_in_an_obsolete_format_stops_the_replica_and_is_not_damage() {
    let disks = Disks::new();
    disks.run(Machine::<1, 1>, None, Some(1));
    let log = SegmentLog::open(Arc::new(disks.log.clone()), LogOptions::default()).unwrap();
    let stored = log.group(GROUP).unwrap();
    let entry = LogEntry {
        index: stored.last_index + 1,
        term: stored.hard_state.term,
        kind: EntryKind::Normal,
        data: Bytes::from_static(&[1, 1, 0, 0, 0, 1, 0, 0, 0, 1]),
    };
    let write = GroupWrite { entries: vec![entry], ..GroupWrite::default() };
    log.write(&LogWrite { groups: vec![(GROUP, write)] }).unwrap();
    drop(log);
    let failure = disks.run(Machine::<1, 1>, None, None).1.expect("it must stop");
    assert!(matches!(*failure, ReplicaError::ObsoleteFormat { .. }), "{failure}");
    assert!(!failure.needs_replacement());
}

#[test]
fn state_machine_sees_the_version_of_each_command() {
    let disks = Disks::new();
    assert_eq!(disks.run(Machine::<3, 9>, Some(2), Some(1)).0, Some(2));
    assert_eq!(disks.run(Machine::<3, 9>, None, Some(1)).0, Some(3));
    // A node never writes a version that it does not know.
    assert_eq!(disks.run(Machine::<3, 9>, Some(7), Some(1)).0, Some(3));
}

#[test]
fn groups_take_turns_when_their_commands_exceed_one_write() {
    let log = SegmentLog::open(Arc::new(SimDisk::new(1)), LogOptions::default()).unwrap();
    let log = Arc::new(log);
    let groups: Vec<_> = (1..=8).map(GroupId).collect();
    let machines = groups.iter().map(|group| (*group, Machine::<1, 1>)).collect();
    let config = EngineConfig::new(NodeId(1), Some(vec![NodeId(1)]));
    let mut engine: Engine<_, (), ()> =
        Engine::open(config, log.clone(), Arc::new(MemoryStore::new()), machines).unwrap();
    let command = Bytes::from(vec![1; 3 << 20]);
    let mut written = Vec::new();
    // A write is full with three commands, but every group gets a new one during each write.
    for _ in 0..12 {
        let Some(request) = engine.poll().unwrap().write else { continue };
        for group in &groups {
            engine.propose(*group, command.clone(), None, ());
        }
        engine.poll().unwrap();
        let has_command =
            |write: &GroupWrite| write.entries.iter().any(|entry| entry.data.len() > 1000);
        written.extend(
            request.write.groups.iter().filter(|write| has_command(&write.1)).map(|write| write.0),
        );
        log.write(&request.write).unwrap();
        engine.on_persisted(request.token);
    }
    for group in groups {
        assert!(written.contains(&group), "{written:?}");
    }
}

#[test]
fn a_flood_of_costly_commands_keeps_polls_and_backlogs_short_and_starves_no_group() {
    const FLOOD: usize = 60 * COSTLY_COMMANDS_FULL;
    let log = Arc::new(SegmentLog::open(Arc::new(SimDisk::new(1)), LogOptions::default()).unwrap());
    let groups = [1, 2, 3, 4].map(GroupId);
    let machines = groups.map(|group| (group, Machine::<1, 1>)).into();
    let config = EngineConfig::new(NodeId(1), Some(vec![NodeId(1)]));
    let mut engine: Engine<_, usize, ()> =
        Engine::open(config, log.clone(), Arc::new(MemoryStore::new()), machines).unwrap();
    let (mut answers, mut writing) = ([0; 4], None);
    for poll in 0..1000 {
        for number in (0..if poll == 20 { 4 * FLOOD } else { 0 }).map(|command| command % 4) {
            engine.propose(groups[number], Bytes::from_static(&[1]), None, number);
        }
        let out = engine.poll().unwrap();
        if let Some(request) = std::mem::replace(&mut writing, out.write) {
            log.write(&request.write).unwrap();
            engine.on_persisted(request.token);
        }
        assert!(out.completions.len() <= COSTLY_COMMANDS_FULL);
        for (number, result) in out.completions {
            answers[number] += usize::from(result.is_ok());
        }
        assert!(
            answers.iter().all(|count| count.abs_diff(answers[0]) <= 8 * COSTLY_COMMANDS_FULL),
            "{answers:?}"
        );
        for group in groups {
            let stored = log.group(group).map_or(0, |stored| stored.last_index);
            assert!(stored <= engine.status(group).unwrap().applied + 16);
        }
    }
    assert_eq!(answers, [FLOOD; 4]);
}

#[test]
fn a_leader_continues_with_the_version_of_the_entries_that_it_has_applied() {
    let disks = written_by_a_newer_version(None);
    assert_eq!(disks.run(Machine::<3, 2>, Some(1), Some(1)).0, Some(2));
}
