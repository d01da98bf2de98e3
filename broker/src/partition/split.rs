//! The records of a partition during its split: the steps that copy and delete them, and the effect of each step.
//!
//! The leader reads the records while nothing changes them (`leader/dispatch/splits.rs`). It also counts them, so the replicas only
//! write bytes.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use bytes::Bytes;
use ironhub_api::commands::{RecordCopy, SplitStep};
use ironhub_api::records::{Record, SplitState};
use ironhub_api::views::RegistryCounts;
use ironhub_cluster::storage::{StateStore, StateTx, StorageError};
use ironhub_domain::HubError;
use ironhub_domain::device::{DeviceIdentity, Presence};
use ironhub_domain::document::Document;
use ironhub_domain::ids::PartitionId;
use ironhub_domain::job::JobStatistics;
use ironhub_domain::partition::{KeyHash, Outcome, Split, Stream};

use super::keys::kind::{self, Kind, SPLIT_RULES, SplitRule};
use super::keys::{self, KeyRange};
use super::record_source::{RecordSource, damage_error, decode};
use super::records::decode_device_job;

/// Limits of the records that one step reads. Applying it holds up the other partitions of a node for a few milliseconds.
const STEP_ROWS: usize = if cfg!(test) { 7 } else { 4096 };
const STEP_BYTES: usize = 1 << 20;

type Rows = Vec<(Bytes, Bytes)>;

pub(crate) fn load_state(
    store: &dyn StateStore,
    partition: PartitionId,
) -> Result<SplitState, StorageError> {
    Ok(store.read(&keys::split_state(partition))?.unwrap_or_default())
}

pub(super) fn apply(
    step: SplitStep,
    partition: PartitionId,
    tx: &mut StateTx<'_>,
) -> Result<Outcome, StorageError> {
    let key = keys::split_state(partition);
    let mut state = tx.read(&key)?.unwrap_or_default();
    match step {
        SplitStep::Copy(copy) if copy.term < state.copy_term => {
            return Ok(Outcome::Refused(HubError::InvalidArgument(
                "a newer attempt has begun".into(),
            )));
        }
        // A late repetition must not undo the changes that the devices have made since.
        SplitStep::Copy(copy) if copy.term == state.copy_term && state.is_copied => {}
        SplitStep::Copy(RecordCopy { term, range, rows }) => {
            (state.copy_term, state.is_copied) = (term, range.is_none());
            if let Some((from, to)) = range {
                let earlier = tx
                    .list(&(from.into(), to.into()), usize::MAX, |key, _| Ok(Some(key.to_vec())))?;
                earlier.into_iter().for_each(|key| tx.delete(key));
            }
            put_rows(rows, tx);
        }
        SplitStep::Commit { modulus } => (state.modulus, state.is_deleting) = (modulus, true),
        SplitStep::Delete { keys } => keys.into_iter().for_each(|key| tx.delete(key.into())),
        SplitStep::Finish { counters } => {
            state.is_deleting = false;
            put_rows(counters, tx);
        }
    }
    tx.put(key.bytes, state.encode());
    Ok(Outcome::Done)
}

fn put_rows(rows: Rows, tx: &mut StateTx<'_>) {
    rows.into_iter().for_each(|(key, value)| tx.put(key.into(), value.into()));
}

/// The row with which the event logs of the child begin after the last restore of the parent. The backup may be older than an earlier
/// split, and consumers remember the numbers of that child.
pub(crate) fn inherit_gap(store: &dyn StateStore, split: Split) -> Result<Rows, StorageError> {
    let parent = store.read(&keys::event_log(split.parent, Stream::BUILT_IN))?;
    let key = keys::event_log(split.child(), Stream::BUILT_IN).bytes;
    let child = parent.filter(|log| log.generation() > 0).map(|log| log.new_sibling());
    Ok(Vec::from_iter(child.map(|log| (key.into(), log.encode().into()))))
}

/// Reads the records of a parent in steps, for one of the two partitions of the split.
pub(crate) struct RecordScan {
    split: Split,
    /// The partition whose records are selected and counted.
    owner: PartitionId,
    /// The ranges that remain, the next one last.
    ranges: Vec<(Kind, SplitRule, KeyRange)>,
    tally: Tally,
}

/// A range of the parent's keys.
pub(crate) struct Chunk {
    range: KeyRange,
    /// The records of the owner.
    selected: Rows,
    /// The keys of all other records, and of the old counters.
    pub(crate) others: Vec<Bytes>,
}

impl Chunk {
    pub(crate) fn into_copy(self, child: PartitionId, term: u64) -> RecordCopy {
        let range = [self.range.0, self.range.1].map(|key| Bytes::from(keys::move_to(child, &key)));
        RecordCopy { term, range: Some(range.into()), rows: self.selected }
    }
}

impl RecordScan {
    pub(crate) fn new(split: Split, owner: PartitionId) -> Self {
        let rules = SPLIT_RULES.iter().filter(|(_, rule)| !matches!(rule, SplitRule::Keep));
        let ranges = rules.map(|&(kind, rule)| (kind, rule, keys::all_of(split.parent, kind)));
        Self { split, owner, ranges: ranges.collect(), tally: Tally::default() }
    }

    /// Reads from the disk. The chunks cover all ranges, also empty ones, so that a copy replaces that of an earlier attempt.
    pub(crate) fn read(&mut self, store: &dyn StateStore) -> Result<Option<Chunk>, StorageError> {
        let Some((kind, rule, range)) = self.ranges.pop() else { return Ok(None) };
        let mut chunk = Chunk { range: range.clone(), selected: Vec::new(), others: Vec::new() };
        let (mut rows, mut bytes) = (0, 0);
        store.try_scan(&range, |key, value| {
            (rows, bytes) = (rows + 1, bytes + key.len() + value.len());
            if rows > STEP_ROWS || rows > 1 && bytes > STEP_BYTES {
                chunk.range.1 = key.to_vec();
                self.ranges.push((kind, rule, (key.to_vec(), range.1.clone())));
                return Ok(ControlFlow::Break(()));
            }
            if self.selects(rule, key)? {
                self.tally.add(self.owner, kind, key, value)?;
                chunk
                    .selected
                    .push((keys::move_to(self.owner, key).into(), Bytes::copy_from_slice(value)));
            } else {
                chunk.others.push(Bytes::copy_from_slice(key));
            }
            Ok(ControlFlow::Continue(()))
        })?;
        Ok(Some(chunk))
    }

    fn selects(&self, rule: SplitRule, key: &[u8]) -> Result<bool, StorageError> {
        let SplitRule::Move(position) = rule else { return Ok(matches!(rule, SplitRule::Share)) };
        let id = position.find(key).ok_or_else(|| damage_error("key", "no id"))?;
        Ok(KeyHash::of(id).partition(self.split.modulus) == self.owner)
    }

    /// The counters of the selected records. Call it after the last chunk.
    pub(crate) fn into_counters(self) -> Rows {
        let Tally { registry, documents, jobs } = self.tally;
        let registry =
            (registry.devices > 0).then(|| (keys::counts(self.owner).bytes, registry.encode()));
        let documents = documents.into_iter().map(|(key, count)| (key, count.encode()));
        let jobs = jobs.into_iter().map(|(key, counts)| (key, counts.encode()));
        documents
            .chain(jobs)
            .chain(registry)
            .map(|(key, value)| (key.into(), value.into()))
            .collect()
    }
}

/// The values of the kinds with [`SplitRule::Count`], by key.
#[derive(Default)]
struct Tally {
    registry: RegistryCounts,
    documents: BTreeMap<Vec<u8>, u64>,
    jobs: BTreeMap<Vec<u8>, JobStatistics>,
}

impl Tally {
    fn add(
        &mut self,
        owner: PartitionId,
        kind: Kind,
        key: &[u8],
        value: &[u8],
    ) -> Result<(), StorageError> {
        match kind {
            kind::DEVICE => {
                self.registry.devices += 1;
                self.registry.disabled += u64::from(!decode::<DeviceIdentity>(value)?.is_enabled());
            }
            kind::PRESENCE if keys::key_identity(key).is_some_and(|id| id.module.is_none()) => {
                self.registry.connected += u64::from(decode::<Presence>(value)?.connected);
            }
            kind::DOCUMENT => {
                let kind = keys::document_kind(key)
                    .ok_or_else(|| damage_error("document", "unknown kind"))?;
                let Document { label, .. } = decode(value)?;
                for label in BTreeSet::from(["", &label]) {
                    *self
                        .documents
                        .entry(keys::document_count(owner, kind, label).bytes)
                        .or_default() += 1;
                }
            }
            kind::JOB_ROW => {
                let row = decode_device_job(key, value)?;
                let counts =
                    self.jobs.entry(keys::jobs::counts(owner, &row.job).bytes).or_default();
                *counts = counts.plus(JobStatistics::of_rows(Some(row.status)));
            }
            _ => {}
        }
        Ok(())
    }
}
