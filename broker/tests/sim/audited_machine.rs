//! Runs the state machine of the hub with an auditor, and with deliberate errors that the auditor must detect.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use bytes::Bytes;
use ironhub::partition::{PartitionMachine, commands};
use ironhub_cluster::storage::{StateStore, StateTx, StorageError};
use ironhub_cluster::{ApplyContext, ApplyError, GroupId, StateMachine};
use ironhub_domain::partition::{Command, Outcome};
use parking_lot::Mutex;

use crate::stored::Stored;

/// Derives the expected state of one group from its committed commands.
pub trait Auditor: Default + Send + 'static {
    /// A deliberate error.
    type Mistake: Copy + Send + 'static;

    /// Checks the outcome of a command.
    fn observe(
        &mut self,
        command: &Command,
        bytes: &Bytes,
        outcome: &Outcome,
    ) -> Result<(), String>;

    /// Checks the records after a log entry with these commands.
    fn check(&self, commands: &[&Command], stored: &Stored<'_, '_>) -> Result<(), String>;

    /// Applies a command, with the error if it concerns this command.
    fn apply_badly(
        mistake: Self::Mistake,
        command: &Command,
        replica: &mut Replica<'_, '_>,
    ) -> Result<Outcome, ApplyError>;
}

/// Everything that any replica has applied, and all commands.
#[derive(Default)]
pub struct History<A> {
    pub groups: BTreeMap<GroupId, A>,
    /// All commands that were ever created.
    pub sent: HashMap<Bytes, Command>,
    /// The first error that was found.
    pub broken: Option<String>,
    /// The outcomes of the committed log entries of each group.
    entries: BTreeMap<GroupId, BTreeMap<u64, Vec<Outcome>>>,
}

impl<A: Auditor> History<A> {
    /// Returns the first error that was found.
    pub fn check(&self) -> Result<(), String> {
        self.broken.clone().map_or(Ok(()), Err)
    }

    /// Records the outcomes of the first replica that applies an entry. All other replicas must have the same outcomes.
    fn record(
        &mut self,
        context: ApplyContext,
        bytes: &[Bytes],
        outcomes: &[Outcome],
        tx: &StateTx<'_>,
    ) -> Result<(), String> {
        let ApplyContext { group, index, .. } = context;
        let entries = self.entries.entry(group).or_default();
        if let Some(known) = entries.get(&index) {
            if known != outcomes {
                return Err(format!("entry {index} gave {known:?}, now {outcomes:?}"));
            }
            return Ok(());
        }
        if let Some((last, _)) = entries.last_key_value()
            && *last > index
        {
            return Err(format!("entry {index} is new though {last} was applied"));
        }
        entries.insert(index, outcomes.to_vec());
        let auditor = self.groups.entry(group).or_default();
        let mut commands = Vec::new();
        for (bytes, outcome) in bytes.iter().zip(outcomes) {
            let command = self.sent.get(bytes).ok_or("unknown command")?;
            let result = auditor.observe(command, bytes, outcome);
            result.map_err(|error| format!("entry {index}, {command:?}: {error}"))?;
            commands.push(command);
        }
        let result = auditor.check(&commands, &Stored { group, tx });
        result.map_err(|error| format!("after entry {index}: {error}"))
    }
}

/// A replica that is applying a log entry.
pub struct Replica<'r, 's> {
    machine: &'r mut PartitionMachine,
    context: ApplyContext,
    pub tx: &'r mut StateTx<'s>,
}

impl Replica<'_, '_> {
    pub fn apply(&mut self, command: &Command) -> Result<Outcome, ApplyError> {
        let outcomes = self.machine.apply(self.context, &[commands::encode(command)], self.tx)?;
        outcomes.into_iter().next().ok_or_else(|| StorageError::Damaged("no outcome".into()).into())
    }

    /// Applies a command, and then restores the record with this key if it existed.
    pub fn apply_and_undo(&mut self, command: &Command, key: &[u8]) -> Result<Outcome, ApplyError> {
        let key = self.key(key);
        let before = self.tx.get(&key)?;
        let outcome = self.apply(command)?;
        if let Some(before) = before {
            self.tx.put(key, before);
        }
        Ok(outcome)
    }

    /// Adds the group to the rest of a key.
    pub fn key(&self, rest: &[u8]) -> Vec<u8> {
        [&self.context.group.0.to_be_bytes()[..], rest].concat()
    }
}

pub struct AuditedMachine<A: Auditor> {
    pub machine: PartitionMachine,
    pub history: Arc<Mutex<History<A>>>,
    pub mistake: Option<A::Mistake>,
}

impl<A: Auditor> StateMachine for AuditedMachine<A> {
    type Outcome = Outcome;

    fn is_costly(command: &[u8]) -> bool {
        PartitionMachine::is_costly(command)
    }

    fn apply(
        &mut self,
        context: ApplyContext,
        bytes: &[Bytes],
        tx: &mut StateTx<'_>,
    ) -> Result<Vec<Outcome>, ApplyError> {
        let mut history = self.history.lock();
        let outcomes = match self.mistake {
            Some(mistake) => {
                let mut replica = Replica { machine: &mut self.machine, context, tx };
                let commands = bytes.iter().map(|bytes| &history.sent[bytes]);
                commands.map(|command| A::apply_badly(mistake, command, &mut replica)).collect()
            }
            None => self.machine.apply(context, bytes, tx),
        }?;
        if let Err(error) = history.record(context, bytes, &outcomes, tx) {
            let group = context.group.0;
            history.broken.get_or_insert(format!("group {group}: {error}"));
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
