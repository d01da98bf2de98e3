//! Checks the invariants that hold for every group at every moment, with any state machine.

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash, Hasher};

use crate::log::{EntryKind, LogWrite};
use crate::machine::{GroupId, NodeId, ReplicaId};
use crate::partition::batch;

/// Longest time, in microseconds, in which a former leader may still act after a new one was elected. It notices the
/// loss of its quorum after two leases, and delayed messages extend this.
const OVERLAP_MAX: u64 = 2_500_000;

/// The history of a run, against which each new event is checked.
#[derive(Default)]
pub struct Checkers {
    /// Leader of a term.
    leaders: HashMap<(GroupId, u64), ReplicaId>,
    /// The newest term in which a leader has acted, and the time of its first action.
    acting: HashMap<GroupId, (u64, u64)>,
    /// Hash of the entry at each index and term.
    entries: HashMap<(GroupId, u64, u64), u64>,
    /// Term of the entry before the one at each index and term.
    before: HashMap<(GroupId, u64, u64), u64>,
    /// Terms in which a command was accepted, by its hash.
    accepted: HashMap<(GroupId, u64), Vec<u64>>,
    /// Digest of the state after an index, and the first node that had it.
    digests: HashMap<(GroupId, u64), (u64, NodeId)>,
    /// Applied index of each replica since the last start of its node.
    applied: HashMap<(ReplicaId, GroupId), u64>,
}

fn hash(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

impl Checkers {
    /// Election safety: at most one replica leads in each term.
    pub fn check_leader(
        &mut self,
        group: GroupId,
        term: u64,
        replica: ReplicaId,
    ) -> Result<(), String> {
        let leader = *self.leaders.entry((group, term)).or_insert(replica);
        if leader == replica {
            return Ok(());
        }
        Err(format!("replicas {leader} and {replica} both lead group {} in term {term}", group.0))
    }

    /// Checks a node that may do work for which it must lead, such as calling a webhook. A former leader must stop
    /// soon.
    pub fn check_acting_leader(
        &mut self,
        group: GroupId,
        term: u64,
        node: NodeId,
        now: u64,
    ) -> Result<(), String> {
        let (newest, since) = self.acting.entry(group).or_insert((term, now));
        if term > *newest {
            (*newest, *since) = (term, now);
        }
        if term < *newest && now > *since + OVERLAP_MAX {
            let node = node.0;
            let group = group.0;
            return Err(format!(
                "node {node} acts for group {group} in term {term}, though term {newest} began {} us ago",
                now - *since
            ));
        }
        Ok(())
    }

    /// Records that the leader of a term accepted a command.
    pub fn on_accepted(&mut self, group: GroupId, command: &[u8], term: u64) {
        self.accepted.entry((group, hash(command))).or_default().push(term);
    }

    /// Log matching: durable entries with the same index and term have the same content and the same predecessor. Also
    /// checks that a command is only in an entry of the term in which it was accepted.
    pub fn check_log_write(&mut self, write: &LogWrite, node: NodeId) -> Result<(), String> {
        for (group, part) in &write.groups {
            for (place, entry) in part.entries.iter().enumerate() {
                let position = (*group, entry.index, entry.term);
                let content = hash((entry.kind as u8, &entry.data));
                if *self.entries.entry(position).or_insert(content) != content {
                    return Err(format!("entry {position:?} of node {} differs", node.0));
                }
                if entry.kind == EntryKind::Normal {
                    let commands = batch::decode(entry.data.clone()).unwrap_or_default().commands;
                    for command in commands {
                        let terms = self.accepted.get(&(*group, hash(&command[..])));
                        if terms.is_some_and(|terms| !terms.contains(&entry.term)) {
                            return Err(format!(
                                "a command that was accepted in term {terms:?} is in entry {position:?}"
                            ));
                        }
                    }
                }
                let Some(previous) = place.checked_sub(1).map(|place| part.entries[place].term)
                else {
                    continue;
                };
                if *self.before.entry(position).or_insert(previous) != previous {
                    return Err(format!("entry before {position:?} of node {} differs", node.0));
                }
            }
        }
        Ok(())
    }

    /// Checks that the applied index of a replica never decreases while its node runs. Returns whether it has changed.
    pub fn check_applied(
        &mut self,
        replica: ReplicaId,
        group: GroupId,
        index: u64,
    ) -> Result<bool, String> {
        match self.applied.insert((replica, group), index) {
            Some(before) if before > index => Err(format!(
                "replica {replica} of group {} went back from {before} to {index}",
                group.0
            )),
            Some(before) => Ok(before != index),
            None => Ok(true),
        }
    }

    /// State machine safety: all replicas have the same state at the same index, whether it comes from the log or from
    /// a snapshot.
    pub fn check_digest(
        &mut self,
        node: NodeId,
        group: GroupId,
        index: u64,
        digest: u64,
    ) -> Result<(), String> {
        let (first, who) = *self.digests.entry((group, index)).or_insert((digest, node));
        if first == digest {
            return Ok(());
        }
        Err(format!(
            "state of group {} at {index} differs between nodes {} and {}",
            group.0, who.0, node.0
        ))
    }

    /// Forgets the applied indexes of a node that crashed, because it may restart from an earlier state.
    pub fn on_crash(&mut self, node: NodeId) {
        self.applied.retain(|(replica, _), _| replica.node() != node);
    }
}
