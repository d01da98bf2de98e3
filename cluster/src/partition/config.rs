//! Settings of an engine.

use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};

use super::defect::Defects;
use super::limits::{FLUSH_BYTES, FLUSH_TICKS, LOG_BYTES_KEPT};
use super::transport::HubId;
use crate::machine::{GroupId, NodeId};

/// The version of the commands that a node writes, starting at 1. Clones share it.
///
/// The owner of the engine raises it when all nodes know a newer one. The engine raises it to that of each entry that it applies,
/// so that a new leader does not return to older rules.
#[derive(Clone, Debug, Default)]
pub struct WrittenVersion(Arc<AtomicU16>);

impl WrittenVersion {
    /// The highest version so far.
    pub fn get(&self) -> u16 {
        self.0.load(Ordering::Relaxed).max(1)
    }

    /// Ignores a lower version.
    pub fn raise(&self, version: u16) {
        self.0.fetch_max(version, Ordering::Relaxed);
    }
}

/// Settings of one node's engine. They do not change while it runs.
#[derive(Clone, Debug)]
pub struct EngineConfig {
    /// This node; 1 to [`NodeId::MAX`].
    pub node: NodeId,
    /// The hub that the node belongs to. Messages of other hubs are ignored.
    pub hub: HubId,
    /// Increases whenever the node starts with a new disk. Messages of earlier incarnations of a node are ignored.
    pub incarnation: u64,
    /// A random number that differs at each start of the process.
    pub run: u64,
    /// The nodes that bootstrap the groups together. They are the initial voters of every group that has neither log
    /// nor state on this node. All founders must have the same list. `None` on a node that joins later and gets its
    /// replicas with [`Engine::create`](super::Engine::create).
    pub founders: Option<Vec<NodeId>>,
    /// Groups whose other replicas are permanently lost. The replica on this node becomes their only voter and ignores
    /// the membership changes in its log. Writes that only the lost replicas had are lost. Set this only on the
    /// decision of an operator, and only until these groups have a leader.
    pub orphaned: Vec<GroupId>,
    /// The lowest term with which an orphaned group continues. It must be above the terms of its lost replicas, so that they do not
    /// count as newer if they return.
    pub orphan_term: u64,
    /// An orphaned group starts without data if its replica has never received any. Otherwise such a replica fails.
    pub orphans_start_empty: bool,
    /// The engine writes no version above [`StateMachine::COMMANDS_VERSION`].
    ///
    /// [`StateMachine::COMMANDS_VERSION`]: crate::StateMachine::COMMANDS_VERSION
    pub commands_version: WrittenVersion,
    /// Log bytes after which applied state is flushed and the log is compacted.
    pub flush_bytes: u64,
    /// Ticks after which applied state is flushed, even if fewer than `flush_bytes` were written.
    pub flush_ticks: u64,
    /// Newest bytes of the log on disk that are kept for lagging followers. Groups with only one replica keep none.
    pub log_bytes_kept: u64,
    /// The log is never compacted.
    pub keeps_log: bool,
    /// Deliberate defects; none outside tests.
    pub defects: Defects,
}

impl EngineConfig {
    /// Default settings.
    pub fn new(node: NodeId, founders: Option<Vec<NodeId>>) -> Self {
        Self {
            node,
            hub: HubId::default(),
            incarnation: 0,
            run: 0,
            founders,
            orphaned: Vec::new(),
            orphan_term: 0,
            orphans_start_empty: false,
            commands_version: WrittenVersion::default(),
            flush_bytes: FLUSH_BYTES,
            flush_ticks: FLUSH_TICKS,
            log_bytes_kept: LOG_BYTES_KEPT,
            keeps_log: false,
            defects: Defects::default(),
        }
    }
}
