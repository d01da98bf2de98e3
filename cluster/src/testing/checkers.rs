//! Rules that hold for every group at every moment, with any state machine.

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash, Hasher};

use crate::log::{EntryKind, LogWrite};
use crate::machine::{GroupId, NodeId, ReplicaId};
use crate::partition::batch;

/// Longest time, in microseconds, that a former leader may still act beside a new one: it notices the silence of the others after two
/// leases, and late messages delay that.
const OVERLAP_MAX: u64 = 2_500_000;

/// The facts of a run that must not change or contradict each other.
#[derive(Default)]
pub struct Checkers {
    /// Leader of a term.
    leaders: HashMap<(GroupId, u64), ReplicaId>,
    /// The newest term with an acting leader, and since when.
    acting: HashMap<GroupId, (u64, u64)>,
    /// Content of the entry at an index and term, and the term of the entry before it.
    entries: HashMap<(GroupId, u64, u64), u64>,
    before: HashMap<(GroupId, u64, u64), u64>,
    /// Terms in which a command was accepted, by its hash.
    accepted: HashMap<(GroupId, u64), Vec<u64>>,
    /// Digest of the state after an index, and the first node that had it.
    digests: HashMap<(GroupId, u64), (u64, NodeId)>,
    /// Applied index of a replica in this life.
    applied: HashMap<(ReplicaId, GroupId), u64>,
}

fn hash(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

impl Checkers {
    /// A replica leads in a term: no other may.
    pub fn leads(&mut self, group: GroupId, term: u64, replica: ReplicaId) -> Result<(), String> {
        let leader = *self.leaders.entry((group, term)).or_insert(replica);
        if leader == replica {
            return Ok(());
        }
        Err(format!("replicas {leader} and {replica} both lead group {} in term {term}", group.0))
    }

    /// A node does work that only the leader may do, such as a call of a webhook. A former leader must stop soon.
    pub fn acts(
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

    /// A command was accepted by the leader of a term.
    pub fn accepted(&mut self, group: GroupId, command: &[u8], term: u64) {
        self.accepted.entry((group, hash(command))).or_default().push(term);
    }

    /// A node made these entries durable: the same index and term means the same entry and the same history, and a command is
    /// only in an entry of the term that accepted it.
    pub fn logged(&mut self, write: &LogWrite, node: NodeId) -> Result<(), String> {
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

    /// A replica's applied index; within one life it never goes back. `true` if it has changed.
    pub fn applied(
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

    /// The digest of a replica's state: equal at an equal index, by log or by snapshot.
    pub fn digest(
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

    /// A node died: it may start again from an earlier state.
    pub fn died(&mut self, node: NodeId) {
        self.applied.retain(|(replica, _), _| replica.node() != node);
    }
}
