//! The replicated state machine of a partition, which the replication engine calls.
//!
//! Batches of events are numbered with the data of their header and copied into the row of the log entry without
//! decoding them. All other commands are decoded and applied by the rules in `ironhub_domain::partition`.

use std::collections::BTreeMap;

use bytes::Bytes;
use ironhub_api::commands::{
    SPLIT_STEPS, SplitStep, TOPIC_COMMANDS, TopicCommand, decode_within, frees_space,
};
use ironhub_api::records::Record;
use ironhub_cluster::storage::{StateStore, StateTx, StorageError};
use ironhub_cluster::{ApplyContext, ApplyError, StateMachine};
use ironhub_domain::HubError;
use ironhub_domain::blob::FileChange;
use ironhub_domain::ids::{GroupId, PartitionId};
use ironhub_domain::partition::{BatchPosition, EventLog, Outcome, Stream, apply};
use ironhub_domain::version::ClusterVersion;

use super::record_source::{RecordSource, damage_error, decode};
use super::records::SYSTEM;
use super::row::RowBuilder;
use super::topics::{self, RouteUpdate};
use super::transaction::Transaction;
use super::watermark::{SystemChanges, Watermarks};
use super::{commands, keys, split};

/// The counters of a partition's event logs after the latest applied entry. Most hubs have only the built-in event log.
#[derive(Clone, Default, PartialEq)]
pub(super) struct Logs {
    built_in: EventLog,
    others: BTreeMap<Stream, EventLog>,
}

impl Logs {
    pub(super) fn get_mut(&mut self, stream: Stream) -> &mut EventLog {
        match stream {
            Stream::BUILT_IN => &mut self.built_in,
            other => self.others.entry(other).or_insert_with(|| self.built_in.new_sibling()),
        }
    }

    pub(super) fn remove(&mut self, stream: Stream) {
        self.others.remove(&stream);
    }

    fn get(&self, stream: Stream) -> Option<&EventLog> {
        match stream {
            Stream::BUILT_IN => Some(&self.built_in),
            other => self.others.get(&other),
        }
    }

    fn iter(&self) -> impl Iterator<Item = (Stream, &EventLog)> {
        let others = self.others.iter().map(|(stream, log)| (*stream, log));
        std::iter::once((Stream::BUILT_IN, &self.built_in)).chain(others)
    }
}

/// The event rows of a log entry: one for each event log that it changes.
#[derive(Default)]
struct Rows(Vec<(Stream, RowBuilder)>);

impl Rows {
    fn push(
        &mut self,
        stream: Stream,
        appended: &BatchPosition,
        count: u32,
        payload: &[u8],
        bytes_expected: usize,
    ) {
        let row = match self.0.iter().position(|(known, _)| *known == stream) {
            Some(at) => &mut self.0[at].1,
            None => {
                self.0.push((stream, RowBuilder::new(appended, bytes_expected)));
                let last = self.0.len() - 1;
                &mut self.0[last].1
            }
        };
        row.push(appended, count, payload);
    }
}

/// The state machine of one partition on this node.
pub struct PartitionMachine {
    partition: PartitionId,
    logs: Logs,
    watermarks: Watermarks,
    /// The version of the entry that is being applied.
    version: ClusterVersion,
    /// Whether records were changed since the last commit.
    changed: bool,
    /// The files that were added and released since the last commit.
    files: Vec<FileChange>,
    /// Used only by the system partition.
    system_changes: SystemChanges,
    /// The changes of routes since the last commit.
    routes: Vec<RouteUpdate>,
}

impl PartitionMachine {
    /// The state machines of a hub with `count` device partitions, as the engine takes them.
    pub(crate) fn create_all(count: u32, watermarks: &Watermarks) -> Vec<(GroupId, Self)> {
        let groups = PartitionId::all(count).map(PartitionId::group);
        groups.map(|group| (group, Self::new(group, watermarks.clone()))).collect()
    }

    /// Creates an empty machine. The engine calls `reload` before it applies entries.
    pub fn new(group: GroupId, watermarks: Watermarks) -> Self {
        // The hub compares the counts with those of the replica that this one replaces.
        let system_changes = *watermarks.subscribe_system().borrow();
        Self {
            partition: group.partition(),
            logs: Logs::default(),
            watermarks,
            version: ClusterVersion::OWN,
            changed: false,
            files: Vec::new(),
            routes: Vec::new(),
            system_changes,
        }
    }

    fn append(
        &mut self,
        stream: Stream,
        command: &[u8],
        rows: &mut Rows,
        bytes_expected: usize,
    ) -> Result<Outcome, ApplyError> {
        let Some((append, payload)) = commands::split_append(command) else {
            return Err(ApplyError::UnknownCommand("batch of events without a header".into()));
        };
        Ok(match self.logs.get_mut(stream).append(append) {
            Ok(appended) => {
                rows.push(stream, &appended, append.count, payload, bytes_expected);
                Outcome::Events(appended)
            }
            Err(refusal) => Outcome::Refused(refusal),
        })
    }

    /// `command` is a part of `buffer`.
    fn change(
        &mut self,
        buffer: &Bytes,
        command: &[u8],
        tx: &mut StateTx<'_>,
    ) -> Result<Outcome, ApplyError> {
        if command.first().is_some_and(|kind| TOPIC_COMMANDS.contains(kind)) {
            let command = TopicCommand::decode(buffer, command).ok_or_else(|| {
                ApplyError::UnknownCommand("invalid command of free topics".into())
            })?;
            return Ok(topics::apply(command, self.partition, &mut self.routes, tx)?);
        }
        self.changed = true;
        match decode_within(buffer, command) {
            Ok(command) => {
                self.system_changes.count(&command);
                let Self { partition, version, logs, files, .. } = self;
                let mut tx =
                    Transaction { partition: *partition, version: *version, logs, files, tx };
                Ok(apply(command, &mut tx)?)
            }
            // Replicas of a newer version apply it, so this one must not skip it.
            Err(HubError::Internal(unreadable)) => Err(ApplyError::UnknownCommand(unreadable)),
            Err(refusal) => Ok(Outcome::Refused(refusal)),
        }
    }

    /// A copy can bring the first counters of the built-in log; see [`split::inherit_gap`]. A log that has begun keeps its own.
    fn apply_split(
        &mut self,
        step: SplitStep,
        tx: &mut StateTx<'_>,
    ) -> Result<Outcome, StorageError> {
        let outcome = split::apply(step, self.partition, tx)?;
        let key = keys::event_log(self.partition, Stream::BUILT_IN);
        match tx.read(&key)? {
            Some(copied) if self.logs.built_in == EventLog::default() => {
                self.logs.built_in = copied
            }
            Some(copied) if copied != self.logs.built_in => {
                tx.put(key.bytes, self.logs.built_in.encode())
            }
            Some(_) | None => {}
        }
        Ok(outcome)
    }

    /// Applies a change together with its events. If the change is refused, the events are not stored. The outcome is
    /// that of the change.
    fn bundle(
        &mut self,
        command: &Bytes,
        rows: &mut Rows,
        tx: &mut StateTx<'_>,
    ) -> Result<Outcome, ApplyError> {
        let Some((change, batches)) = commands::split_bundle(command) else {
            return Err(ApplyError::UnknownCommand("invalid length in a bundle of events".into()));
        };
        let mut outcome = None;
        if !change.is_empty() {
            let changed = self.change(command, change, tx)?;
            if matches!(changed, Outcome::Refused(_)) {
                return Ok(changed);
            }
            outcome = Some(changed);
        }
        for (stream, batch) in batches {
            let appended = self.append(stream, batch, rows, batch.len())?;
            outcome.get_or_insert(appended);
        }
        Ok(outcome.unwrap_or(Outcome::Done))
    }
}

impl StateMachine for PartitionMachine {
    type Outcome = Outcome;

    const COMMANDS_VERSION: u16 = ClusterVersion::OWN.0;

    fn apply(
        &mut self,
        context: ApplyContext,
        commands: &[Bytes],
        tx: &mut StateTx<'_>,
    ) -> Result<Vec<Outcome>, ApplyError> {
        self.version = ClusterVersion(context.commands_version);
        let before = self.logs.clone();
        let mut rows = Rows::default();
        let mut outcomes = Vec::with_capacity(commands.len());
        for command in commands {
            outcomes.push(if commands::is_append(command) {
                let expected =
                    if rows.0.is_empty() { commands.iter().map(Bytes::len).sum() } else { 0 };
                self.append(Stream::BUILT_IN, command, &mut rows, expected)?
            } else if commands::is_bundle(command) {
                self.bundle(command, &mut rows, tx)?
            } else if command.first().is_some_and(|kind| SPLIT_STEPS.contains(kind)) {
                let step = SplitStep::decode(command)
                    .ok_or_else(|| ApplyError::UnknownCommand("invalid step of a split".into()))?;
                self.apply_split(step, tx)?
            } else {
                self.change(command, command, tx)?
            });
        }
        for (stream, row) in rows.0 {
            let (first_sequence, value) = row.finish();
            tx.put_event(keys::event_row(self.partition, stream, first_sequence), value);
        }
        for deleted in before.others.keys().filter(|stream| self.logs.get(**stream).is_none()) {
            self.watermarks.publish(self.partition, *deleted, EventLog::default());
        }
        for (stream, log) in self.logs.iter() {
            if before.get(stream) != Some(log) {
                tx.put(keys::event_log(self.partition, stream).bytes, log.encode());
            }
        }
        Ok(outcomes)
    }

    fn is_costly(command: &[u8]) -> bool {
        !commands::has_only_events(command)
    }

    fn frees_space(command: &[u8]) -> bool {
        frees_space(command)
    }

    fn on_commit(&mut self) {
        for (stream, log) in self.logs.iter() {
            self.watermarks.publish(self.partition, stream, *log);
        }
        if !self.routes.is_empty() {
            self.watermarks.routes.publish(std::mem::take(&mut self.routes));
        }
        if !self.files.is_empty() {
            self.watermarks.files.publish(std::mem::take(&mut self.files));
        }
        if std::mem::take(&mut self.changed) && self.partition == SYSTEM {
            self.watermarks.system_changed(self.system_changes);
        }
    }

    fn reload(&mut self, group: GroupId, store: &dyn StateStore) -> Result<(), StorageError> {
        let partition = group.partition();
        self.partition = partition;
        self.changed = true;
        self.system_changes.count_all();
        self.files.clear();
        self.watermarks.files.forget();
        if partition == SYSTEM {
            self.routes.clear();
            self.watermarks.routes.forget();
        }
        self.logs = Logs::default();
        let logs = store.list(&keys::event_logs(partition), usize::MAX, |key, value| {
            let stream = keys::event_log_stream(key);
            let stream =
                stream.ok_or_else(|| damage_error("event counters", "invalid key length"))?;
            Ok(Some((stream, decode(value)?)))
        })?;
        for (stream, log) in logs {
            *self.logs.get_mut(stream) = log;
        }
        self.watermarks.clear_deleted(partition, |stream| self.logs.get(stream).is_some());
        self.on_commit();
        Ok(())
    }
}
