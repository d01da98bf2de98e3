//! One node of a simulated cluster: the real engine, log and segment files, on simulated disks.

use std::sync::Arc;

use rand::Rng;
use rand::rngs::StdRng;

use super::segment_model::small_options;
use super::{MemoryStore, SimDisk};
use crate::log::{LogError, LogOptions, LogStore, SegmentLog};
use crate::machine::{GroupId, NodeId, ReplicaId, StateMachine};
use crate::partition::{
    Defect, Engine, EngineConfig, NodeError, SnapshotConfig, Snapshots, WriteRequest,
};
use crate::storage::{SegmentStore, StateStore, StorageError};

/// Usual longest log write, in microseconds.
const WRITE_DELAY_MAX: u64 = 2_000;

/// How a node dies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CrashKind {
    /// The process ends; its writes stay.
    Kill,
    /// The power fails; writes that were not synced may be lost.
    PowerCut,
}

/// The data directory of a node at an earlier time.
pub struct DiskCopy {
    disk: SimDisk,
    events: SimDisk,
    records: MemoryStore,
    config: EngineConfig,
}

/// A node, running or dead.
pub struct SimNode<M: StateMachine> {
    pub(super) id: NodeId,
    /// The directories of the log and of the segment files.
    pub(super) disk: SimDisk,
    pub(super) events: SimDisk,
    pub(super) records: MemoryStore,
    store: Option<Arc<SegmentStore>>,
    pub(super) engine: Option<Engine<M, u64, u64>>,
    pub(super) snapshots: Option<Snapshots>,
    pub(super) log: Option<Arc<SegmentLog>>,
    pub(super) config: EngineConfig,
    /// Bytes of one message of a snapshot.
    pub(super) snapshot_bytes: usize,
    /// Increases with each crash. Events of an earlier generation are ignored.
    pub(super) generation: u64,
    pub(super) writing: Option<WriteRequest>,
    pub(super) is_poll_scheduled: bool,
    pub(super) are_snapshots_scheduled: bool,
    /// Length of a tick on this node, in microseconds: clocks differ.
    pub(super) tick: u64,
    /// Time of the engine's last tick.
    pub(super) ticked_at: u64,
    /// The clock jumps ahead by this much before the next tick.
    pub(super) skipped_ticks: u64,
    /// The process is suspended until this time.
    pub(super) paused_until: u64,
    /// Longest log write, in microseconds.
    pub(super) write_delay_max: u64,
    /// Its log or state was damaged on purpose, so that replicas may fail.
    pub(super) is_damaged: bool,
}

impl<M: StateMachine> SimNode<M> {
    pub(super) fn new(config: EngineConfig, snapshot_bytes: usize, rng: &mut StdRng) -> Self {
        Self {
            id: config.node,
            disk: SimDisk::new(rng.random()),
            events: SimDisk::new(rng.random()),
            records: MemoryStore::new(),
            store: None,
            engine: None,
            snapshots: None,
            log: None,
            config,
            snapshot_bytes,
            generation: 0,
            writing: None,
            is_poll_scheduled: false,
            are_snapshots_scheduled: false,
            tick: rng.random_range(47_500..52_500),
            ticked_at: 0,
            skipped_ticks: 0,
            paused_until: 0,
            write_delay_max: WRITE_DELAY_MAX,
            is_damaged: false,
        }
    }

    /// Starts the node from its disk. Returns `false` if the disk is too full for that.
    pub(super) fn start(
        &mut self,
        groups: impl Iterator<Item = GroupId>,
        machine: impl FnMut(GroupId) -> M,
        seed: u64,
    ) -> Result<bool, String> {
        match self.open(groups, machine, seed) {
            Ok(()) => Ok(true),
            Err(
                NodeError::Log(LogError::Full { .. })
                | NodeError::Storage(StorageError::Engine { full: true, .. }),
            ) => Ok(false),
            Err(error) => Err(format!("node {} does not start: {error}", self.id.0)),
        }
    }

    fn open(
        &mut self,
        groups: impl Iterator<Item = GroupId>,
        mut machine: impl FnMut(GroupId) -> M,
        seed: u64,
    ) -> Result<(), NodeError> {
        let options =
            LogOptions { segment_bytes: 16 << 10, rewrite_after: 4, ..LogOptions::default() };
        let log = Arc::new(SegmentLog::open(Arc::new(self.disk.clone()), options)?);
        let shared: Arc<dyn LogStore> = log.clone();
        let options = small_options(self.config.defects);
        let records = Arc::new(self.records.clone());
        let store = SegmentStore::open(records, Arc::new(self.events.clone()), options);
        let store = Arc::new(store.map_err(NodeError::Storage)?);
        let state: Arc<dyn StateStore> = store.clone();
        let machines = groups.map(|group| (group, machine(group))).collect();
        let config = EngineConfig { run: seed, ..self.config.clone() };
        let chunk_bytes = self.snapshot_bytes;
        let defects = config.defects;
        let snapshots = SnapshotConfig { seed, chunk_bytes, defects };
        self.engine = Some(Engine::open(config, shared, Arc::clone(&state), machines)?);
        self.snapshots = Some(Snapshots::new(state, snapshots));
        self.log = Some(log);
        self.store = Some(store);
        Ok(())
    }

    /// The state of a running node.
    pub(super) fn store(&self) -> &SegmentStore {
        self.store.as_ref().expect("the node runs")
    }

    /// Lets a running node notice that its disk has changed.
    pub(super) fn checkpoint(&self) {
        self.store.iter().for_each(|store| drop(store.checkpoint()));
    }

    /// Crashes the node. A log write or a checkpoint in flight may be complete, torn or not started.
    pub(super) fn crash(&mut self, kind: CrashKind, rng: &mut StdRng) {
        if let (Some(request), Some(log)) = (self.writing.take(), &self.log) {
            match rng.random_range(0..3) {
                0 => {}
                1 if kind == CrashKind::PowerCut && !request.flush_state_first => {
                    self.disk.fail_syncs(1);
                    let _ = log.write(&request.write);
                }
                _ => {
                    let flushed = !request.flush_state_first || self.store().flush().is_ok();
                    if flushed {
                        let _ = log.write(&request.write);
                    }
                }
            }
        }
        if kind == CrashKind::PowerCut && rng.random_bool(0.3) {
            // The power fails during a checkpoint.
            self.events.fail_syncs_after(rng.random_range(0..3), 1);
            self.checkpoint();
        }
        self.store = None;
        self.engine = None;
        self.snapshots = None;
        self.log = None;
        self.generation += 1;
        self.is_poll_scheduled = false;
        self.are_snapshots_scheduled = false;
        self.paused_until = 0;
        match kind {
            CrashKind::Kill => self.disk.kill(),
            CrashKind::PowerCut => {
                self.disk.crash(rng.random());
                self.events.crash(rng.random());
            }
        }
        // RocksDB loses its memtables in both cases.
        self.records.crash(rng.random());
    }

    /// A copy of the disk.
    pub(super) fn copy_disk(&self) -> DiskCopy {
        DiskCopy {
            disk: self.disk.fork(),
            events: self.events.fork(),
            records: self.records.fork(),
            config: self.config.clone(),
        }
    }

    /// Rolls the disk of a crashed node back to a copy.
    pub(super) fn roll_back(&mut self, copy: DiskCopy) {
        // All its replicas will fail.
        self.is_damaged = true;
        DiskCopy {
            disk: self.disk,
            events: self.events,
            records: self.records,
            config: self.config,
        } = copy;
    }

    /// Replaces the disk of a dead node by an empty one.
    pub(super) fn lose_disk(&mut self, rng: &mut StdRng) {
        self.disk = SimDisk::new(rng.random());
        self.events = SimDisk::new(rng.random());
        self.records = MemoryStore::new();
        self.config.incarnation += 1;
        if !self.config.defects.has(Defect::TrustNewDisk) {
            self.config.founders = None;
        }
    }

    /// The replica of a group on this node's disk, even if the node has crashed.
    pub(super) fn replica(&self, group: GroupId) -> Option<ReplicaId> {
        let options =
            LogOptions { segment_bytes: 16 << 10, rewrite_after: 4, ..LogOptions::default() };
        let found = match &self.log {
            Some(log) => log.group(group),
            None => SegmentLog::open(Arc::new(self.disk.fork()), options).ok()?.group(group),
        };
        found
            .filter(|log| !log.is_damaged)
            .map(|log| log.replica.unwrap_or(ReplicaId::first(self.id)))
    }

    pub(super) fn is_up(&self) -> bool {
        self.engine.is_some()
    }
}
