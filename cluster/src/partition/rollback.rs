//! Detects that the disk of a node was rolled back to an older copy, for example by restoring a backup.
//!
//! Such a node has lost votes and entries that it had acknowledged. With its vote, the others could elect a leader that
//! lacks acknowledged writes. Therefore each envelope contains the position of the sender's log. The receivers store
//! the newest position, and ignore a node that restarts from an older one. They also send it the position that they
//! know. It then stops its replicas as if they were damaged, so that the leader replaces them. The new replicas have
//! higher serial numbers, which makes the node's position count as newer.
//!
//! Meanwhile the node keeps writing its log, so its position may pass the one that the others know. Therefore it stores
//! the list of its rolled-back replicas before its next log write, and does not open them after a restart.
//!
//! If the witness was down, a replica may have continued with a majority that knew nothing of the rollback. It keeps running,
//! because it has all of that majority's history, and the group may need its vote. The node then reports the position that the
//! witness knows. [`divergence`](super::divergence) stops the replicas of the witness if they have another history.

use std::collections::HashMap;
use std::ops::ControlFlow;

use ironhub_proto as proto;
use prost::Message as _;

use super::defect::Defect;
use super::engine::Engine;
use super::error::ReplicaError;
use super::group::Group;
use super::limits::{HEARTBEAT_TICKS, POSITION_MESSAGE_TICKS};
use super::peers::Peers;
use super::replicas::{Replica, Slot};
use super::transport::{MessageKind, PeerMessage};
use crate::machine::{GroupId, NodeId, ReplicaId, StateMachine};
use crate::storage::{Area, Change, StateStore, StorageError};

/// A pseudo-group for the messages that carry log positions.
pub(super) const NODES: GroupId = GroupId(u32::MAX);
/// A pseudo-group for the keys of this module's rows, above all partitions. It must stay small, because the salvage of
/// a damaged database iterates over all groups up to the highest one.
const ROWS: u32 = 4095;

/// How far a node has written its log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogPosition {
    /// Random number that identifies this start of the process.
    pub run: u64,
    /// Lowest serial number of the node's replicas.
    pub serial: u32,
    /// Number of the last write before this run.
    pub start: u64,
    /// Number of the last write. 0 if the node has no replicas or does not report a position.
    pub writes: u64,
}

impl LogPosition {
    /// Whether this position belongs to a new process that started before the `known` position, which means a rollback.
    pub(super) fn is_older_than(&self, known: &Self) -> bool {
        self.writes > 0
            && self.run != known.run
            && (self.serial, self.start) < (known.serial, known.writes)
    }

    /// Advances to a new position of the same node. Ignores positions from delayed messages.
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

/// Key of the row with the rolled-back replica of a group. It sorts after the keys of all nodes.
fn rolled_back_key(group: GroupId) -> Vec<u8> {
    [key(NodeId(u64::MAX)), group.0.to_be_bytes().to_vec()].concat()
}

/// Reads the replicas that were on the disk when it was rolled back. Some may have been replaced by now.
pub(super) fn rolled_back_replicas(
    store: &dyn StateStore,
) -> Result<HashMap<GroupId, ReplicaId>, StorageError> {
    let mut replicas = HashMap::new();
    let from = rolled_back_key(GroupId(0));
    let to = rolled_back_key(GroupId(u32::MAX));
    store.scan(Area::Records, &from, &to, &mut |key, value| {
        if let (Some(group), Ok(replica)) = (key.last_chunk(), value.try_into()) {
            let group = GroupId(u32::from_be_bytes(*group));
            replicas.insert(group, ReplicaId(u64::from_be_bytes(replica)));
        }
        ControlFlow::Continue(())
    })?;
    Ok(replicas)
}

/// Allows the rolled-back replica of a group to run again. Used when it is the last replica of its group.
pub(super) fn allow_rolled_back_replica(group: GroupId) -> Change {
    Change::Delete(Area::Records, rolled_back_key(group))
}

impl Peers {
    /// Reads the positions that were known at the last flush.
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

    /// Writes the positions to the store. They become durable with the next flush.
    pub(super) fn store(&mut self, store: &dyn StateStore) -> Result<(), StorageError> {
        self.has_unstored_changes = false;
        let rows = self.positions().map(|(node, position)| {
            Change::Put(Area::Records, key(node), position.encode_to_vec())
        });
        store.write(&rows.collect::<Vec<_>>())
    }
}

impl<M: StateMachine, P, D> Slot<M, P, D> {
    fn needs_replacement(&self) -> bool {
        matches!(&self.replica, Replica::Failed { error, .. } if error.needs_replacement())
    }

    fn serial(&self) -> Option<u32> {
        match &self.replica {
            Replica::Running(group) => Some(group.replica.serial()),
            // The id of a damaged replica may be unknown.
            Replica::Failed { error, .. } if error.needs_replacement() => None,
            Replica::Failed { replica, .. } => Some(replica.serial()),
            Replica::Absent | Replica::Deleting { .. } => None,
        }
    }
}

impl<M: StateMachine, P, D> Group<M, P, D> {
    /// Called with each new last committed entry.
    pub(super) fn note_continuation(&mut self, index: u64, term: u64) {
        // The only voter needs no majority. Its learner may have the lost writes, so the operator must decide.
        if self.continued_with.is_none()
            && index > self.opened_index
            && term == self.raft.raft.term
            && !self.members.is_alone(self.replica)
        {
            self.continued_with = self.leader();
        }
    }
}

impl<M: StateMachine, P, D> Engine<M, P, D> {
    /// Updates the log position of this node, and regularly sends the peers theirs. Called at the start and with each
    /// tick.
    pub(super) fn update_position(&mut self) {
        if self.is_rolled_back
            && self.resumed_position.is_none()
            && self.removals.is_empty()
            && !self.slots.iter().any(Slot::needs_replacement)
        {
            self.is_rolled_back = false;
            self.log.writes = 0;
        }
        if self.log.writes == 0
            && !self.shared.config.defects.has(Defect::TrustOldDisk)
            && let Some(serial) = self.slots.iter().filter_map(Slot::serial).min()
        {
            let run = self.shared.config.run;
            let writes = self.written;
            self.log = LogPosition { run, serial, start: writes, writes };
        }
        self.position_message_ticks += 1;
        if self.position_message_ticks >= POSITION_MESSAGE_TICKS {
            self.position_message_ticks = 0;
            // The oldest replicas may have moved away. A copy of the disk from after that must not count as newer than this run.
            if self.removals.is_empty()
                && !self.is_rolled_back
                && !self.slots.iter().any(Slot::needs_replacement)
            {
                self.log.serial =
                    self.slots.iter().filter_map(Slot::serial).min().unwrap_or(self.log.serial);
            }
            // Not between learners, because all nodes of a large hub are learners of the system partition.
            let replicas = self.groups().flat_map(|group| {
                let is_learner = |replica: &ReplicaId| group.members.learners.contains(replica);
                group
                    .members
                    .replicas()
                    .filter(move |other| !is_learner(&group.replica) || !is_learner(other))
            });
            let mut nodes: Vec<NodeId> = replicas.map(|replica| replica.node()).collect();
            nodes.sort_unstable();
            nodes.dedup();
            nodes.retain(|node| *node != self.shared.config.node);
            nodes.into_iter().for_each(|node| self.send_position(node));
        }
    }

    /// Sends a node the last known position of its log. The envelope also carries the position of this node, which
    /// followers would otherwise never send to each other.
    pub(super) fn send_position(&mut self, node: NodeId) {
        let position = self.peers.position(node).unwrap_or_default();
        let payload = position.encode_to_vec().into();
        let message = PeerMessage { group: NODES, kind: MessageKind::Control, payload };
        self.out.messages.push((node, message));
    }

    /// Handles the position that a peer knows of this node's log. If the disk is older, stops all replicas that have not
    /// continued without this witness.
    pub(super) fn on_position_message(&mut self, witness: NodeId, payload: &[u8]) {
        let Ok(known) = proto::LogPosition::decode(payload) else { return };
        let own = self.shared.config.incarnation;
        // The same rule by which the others ignore this node.
        let is_older = known.incarnation > own
            || known.incarnation == own && self.log.is_older_than(&known.into());
        if self.log.writes == 0 || !is_older {
            return;
        }
        // Stops the replicas only once, so that their replacements keep running. The peers accept messages of this node
        // again as soon as all rolled-back replicas are gone.
        if std::mem::replace(&mut self.is_rolled_back, true) {
            return;
        }
        tracing::error!(
            start = self.log.start,
            known = known.writes,
            "the data directory was set back to an older copy, so the replicas of this node must be replaced"
        );
        self.must_store_rollback = true;
        for slot in 0..self.slots.len() {
            // A witness that answers at once has been running, so the others have not continued without its writes.
            let late = self.at(slot).filter(|group| group.ticks >= HEARTBEAT_TICKS as u64);
            let leader = late.and_then(|group| group.continued_with);
            if known.incarnation == own && leader.is_some_and(|leader| leader != witness) {
                self.resumed_position = Some(known.into());
                continue;
            }
            self.with(slot, |_, _| Err::<(), _>(ReplicaError::RolledBack.into()));
            // Replicas that wait for an upgrade have old data, too.
            if let Replica::Failed { replica, error } = &self.slots[slot].replica
                && !error.needs_replacement()
            {
                self.fail_replica(slot, *replica, ReplicaError::RolledBack);
            }
        }
    }

    /// Makes the witness accept this node again, if some replicas have continued. Called after a flush of the state, because the
    /// other replicas must remain stopped after a crash.
    pub(super) fn resume_after_rollback(&mut self) {
        if let Some(known) = self.resumed_position.take_if(|_| !self.must_store_rollback) {
            self.is_rolled_back = false;
            self.log.serial = self.log.serial.max(known.serial);
            self.log.start = known.writes;
        }
    }

    /// Stores the list of rolled-back replicas, if that is still due. Returns whether it did, in which case the state
    /// must be flushed before the next log write.
    pub(super) fn store_rolled_back_replicas(&mut self) -> Result<bool, StorageError> {
        if !self.must_store_rollback {
            return Ok(false);
        }
        let mut rows = Vec::new();
        for slot in &self.slots {
            if let Replica::Failed { replica, .. } = &slot.replica {
                let value = replica.0.to_be_bytes().to_vec();
                rows.push(Change::Put(Area::Records, rolled_back_key(slot.id), value));
            }
        }
        self.shared.state.write(&rows)?;
        self.must_store_rollback = false;
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_restart_from_an_older_log_is_a_rollback() {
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
