//! Notices that the disk of a node was set back to an older copy.
//!
//! Such a node has forgotten votes and entries that it had confirmed. With its vote, others could elect a leader that lacks
//! acknowledged writes. Therefore each message names the position of the sender's log. The receivers remember the newest position,
//! also on their disks, and ignore a node that starts from an older one. They tell it, and its replicas stop as if their data were
//! damaged, so that the leader replaces them. The serial numbers of the new replicas are higher, which makes the new position count
//! as newer.
//!
//! Meanwhile the node writes its log, and its position may pass the one that the others know. So before its next log write, it notes
//! on its disk which replicas are old. After a restart, these do not run.

use std::collections::HashMap;
use std::ops::ControlFlow;

use ironhub_proto as proto;
use prost::Message as _;

use super::defect::Defect;
use super::engine::Engine;
use super::error::ReplicaError;
use super::limits::GREETING_TICKS;
use super::peers::Peers;
use super::replicas::{Replica, Slot};
use super::transport::{MessageKind, PeerMessage};
use crate::machine::{GroupId, NodeId, ReplicaId, StateMachine};
use crate::storage::{Area, Change, StateStore, StorageError};

/// Not a partition: names messages between nodes.
pub(super) const NODES: GroupId = GroupId(u32::MAX);
/// The group of the rows about nodes. No hub has so many partitions. Not higher, because the repair of a damaged database tries all
/// groups up to the last one.
const ROWS: u32 = 4095;

/// How far a node has written its log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogPosition {
    /// Random number of this run of the node.
    pub run: u64,
    /// Lowest serial number of its replicas.
    pub serial: u32,
    /// Number of the last write before this run.
    pub start: u64,
    /// Number of the last write. 0 if the node has no replicas, or does not tell.
    pub writes: u64,
}

impl LogPosition {
    /// Whether a node with this log cannot have had the other one before.
    pub(super) fn is_older_than(&self, known: &Self) -> bool {
        self.writes > 0
            && self.run != known.run
            && (self.serial, self.start) < (known.serial, known.writes)
    }

    /// Takes over a position of the same node, which may have been overtaken by a newer one.
    pub(super) fn update(&mut self, new: Self) {
        let is_late = new.run == self.run && new.writes < self.writes;
        if new.writes > 0 && !is_late {
            *self = new;
        }
    }
}

impl From<LogPosition> for proto::LogPosition {
    fn from(LogPosition { run, serial, start, writes }: LogPosition) -> Self {
        Self { run, serial, start, writes, incarnation: 0 }
    }
}

impl From<proto::LogPosition> for LogPosition {
    fn from(position: proto::LogPosition) -> Self {
        let proto::LogPosition { run, serial, start, writes, .. } = position;
        Self { run, serial, start, writes }
    }
}

fn key(node: NodeId) -> Vec<u8> {
    [&ROWS.to_be_bytes()[..], &node.0.to_be_bytes()].concat()
}

/// The row that names the old replica of a group. Behind the rows of all nodes.
fn old_replica_key(group: GroupId) -> Vec<u8> {
    [key(NodeId(u64::MAX)), group.0.to_be_bytes().to_vec()].concat()
}

/// The replicas that were on the disk when it was set back. Some may be replaced by now.
pub(super) fn old_replicas(
    store: &dyn StateStore,
) -> Result<HashMap<GroupId, ReplicaId>, StorageError> {
    let mut replicas = HashMap::new();
    let from = old_replica_key(GroupId(0));
    let to = old_replica_key(GroupId(u32::MAX));
    store.scan(Area::Records, &from, &to, &mut |key, value| {
        if let (Some(group), Ok(replica)) = (key.last_chunk(), value.try_into()) {
            let group = GroupId(u32::from_be_bytes(*group));
            replicas.insert(group, ReplicaId(u64::from_be_bytes(replica)));
        }
        ControlFlow::Continue(())
    })?;
    Ok(replicas)
}

/// Lets the old replica of a group run again, because no other one is left.
pub(super) fn unmark_old_replica(group: GroupId) -> Change {
    Change::Delete(Area::Records, old_replica_key(group))
}

impl Peers {
    /// The positions that were known at the last flush.
    pub(super) fn load(store: &dyn StateStore) -> Result<Self, StorageError> {
        let mut peers = Self::default();
        store.scan(Area::Records, &key(NodeId(0)), &key(NodeId(u64::MAX)), &mut |key, value| {
            let node = key.last_chunk().map(|node| NodeId(u64::from_be_bytes(*node)));
            if let (Some(node), Ok(position)) = (node, proto::LogPosition::decode(value)) {
                peers.insert(node, position.incarnation, position.into());
            }
            ControlFlow::Continue(())
        })?;
        Ok(peers)
    }

    /// Stores the positions with the next flush.
    pub(super) fn store(&mut self, store: &dyn StateStore) -> Result<(), StorageError> {
        self.has_news = false;
        let put = |(node, position): (NodeId, proto::LogPosition)| {
            Change::Put(Area::Records, key(node), position.encode_to_vec())
        };
        store.write(&self.positions().map(put).collect::<Vec<_>>())
    }
}

impl<M: StateMachine, P, D> Engine<M, P, D> {
    /// Called at the start and with each tick.
    pub(super) fn follow_position(&mut self) {
        let has_old = |slot: &Slot<M, P, D>| match &slot.replica {
            Replica::Failed { error, .. } => error.needs_replacement(),
            Replica::Absent | Replica::Running(_) | Replica::Deleting { .. } => false,
        };
        let serial = |slot: &Slot<M, P, D>| match &slot.replica {
            Replica::Running(group) => Some(group.replica.serial()),
            // Its number may be unknown.
            Replica::Failed { error, .. } if error.needs_replacement() => None,
            Replica::Failed { replica, .. } => Some(replica.serial()),
            Replica::Absent | Replica::Deleting { .. } => None,
        };
        if self.is_set_back && self.removals.is_empty() && !self.slots.iter().any(has_old) {
            self.is_set_back = false;
            self.log.writes = 0;
        }
        if self.log.writes == 0
            && !self.shared.config.defects.has(Defect::TrustOldDisk)
            && let Some(serial) = self.slots.iter().filter_map(serial).min()
        {
            let run = self.shared.config.run;
            let writes = self.written;
            self.log = LogPosition { run, serial, start: writes, writes };
        }
        self.greeting_ticks += 1;
        if self.greeting_ticks >= GREETING_TICKS {
            self.greeting_ticks = 0;
            let replicas = self.groups().flat_map(|group| group.members.replicas());
            let mut nodes: Vec<NodeId> = replicas.map(|replica| replica.node()).collect();
            nodes.sort_unstable();
            nodes.dedup();
            nodes.retain(|node| *node != self.shared.config.node);
            nodes.into_iter().for_each(|node| self.greet(node));
        }
    }

    /// Tells another node how far it had written its log. Followers would otherwise not hear of each other.
    pub(super) fn greet(&mut self, node: NodeId) {
        let position = self.peers.position(node).unwrap_or_default();
        let payload = position.encode_to_vec().into();
        let message = PeerMessage { group: NODES, kind: MessageKind::Control, payload };
        self.out.messages.push((node, message));
    }

    /// Another node tells how far this one had written its log. If that is not on the disk, the replicas must not continue.
    pub(super) fn greeted(&mut self, payload: &[u8]) {
        let Ok(known) = proto::LogPosition::decode(payload) else { return };
        let own = self.shared.config.incarnation;
        // The same rule by which the others ignore this node.
        let is_older = known.incarnation > own
            || known.incarnation == own && self.log.is_older_than(&known.into());
        if self.log.writes == 0 || !is_older {
            return;
        }
        // New replicas continue. The other nodes listen to them as soon as all old ones are gone.
        if std::mem::replace(&mut self.is_set_back, true) {
            return;
        }
        tracing::error!(
            start = self.log.start,
            known = known.writes,
            "the data directory was set back to an older copy, so the replicas of this node must be replaced"
        );
        self.must_mark_old = true;
        for slot in 0..self.slots.len() {
            self.with(slot, |_, _| Err::<(), _>(ReplicaError::SetBack.into()));
            // Replicas that wait for an upgrade have old data, too.
            if let Replica::Failed { replica, error } = &self.slots[slot].replica
                && !error.needs_replacement()
            {
                self.failed(slot, *replica, ReplicaError::SetBack);
            }
        }
    }

    /// Notes in the state store which replicas are old, if it does not say so yet. Returns whether the state must therefore be flushed
    /// before the next log write.
    pub(super) fn mark_old_replicas(&mut self) -> Result<bool, StorageError> {
        if !self.must_mark_old {
            return Ok(false);
        }
        let mut marks = Vec::new();
        for slot in &self.slots {
            if let Replica::Failed { replica, .. } = &slot.replica {
                let value = replica.0.to_be_bytes().to_vec();
                marks.push(Change::Put(Area::Records, old_replica_key(slot.id), value));
            }
        }
        self.shared.state.write(&marks)?;
        self.must_mark_old = false;
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_run_that_starts_from_an_older_log_is_older() {
        let log = |run, serial, start, writes| LogPosition { run, serial, start, writes };
        let known = log(1, 4, 100, 500);
        for (log, is_older) in [
            (log(1, 4, 100, 300), false),
            (log(2, 4, 500, 501), false),
            (log(2, 4, 499, 900), true),
            (log(2, 4, 100, 100), true),
            (log(2, 5, 1, 1), false),
            (log(2, 0, 700, 700), true),
            (LogPosition::default(), false),
        ] {
            assert_eq!(log.is_older_than(&known), is_older, "{log:?}");
        }
    }
}
