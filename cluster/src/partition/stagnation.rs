//! Notices a leader whose heartbeats arrive, but whose entries do not. Raft would let it lead forever.

use super::group::Group;
use super::limits::STAGNATION_TICKS_MAX;
use super::peers::Peers;
use crate::machine::{ReplicaId, StateMachine};

/// For how long the followers have not acknowledged anything.
#[derive(Debug, Default)]
pub(super) struct Stagnation {
    /// Sum of the indexes that they have acknowledged in all groups of the node.
    acknowledged: u64,
    ticks: u32,
}

impl<M: StateMachine, P, D> Group<M, P, D> {
    /// The sum of the indexes that the followers have acknowledged to this replica.
    pub(super) fn sum_acknowledged(&self) -> u64 {
        let progress = self.raft.raft.prs().iter().filter(|(id, _)| **id != self.replica.0);
        progress.fold(0, |sum, (_, follower)| sum.wrapping_add(follower.matched))
    }

    /// Called with each tick. Steps down if this leader has been unable to commit for some seconds, and returns whether
    /// it did. `acknowledged` is the sum for all groups of the node: they share its connections, so on a slow one the entries
    /// of a group can wait for a long time behind those of others.
    pub(super) fn step_down_if_stagnant(&mut self, peers: &Peers, acknowledged: u64) -> bool {
        let log = &self.raft.raft.raft_log;
        let is_stagnant = self.leads()
            && log.committed < log.persisted
            && acknowledged == self.stagnation.acknowledged
            && self.can_others_commit(peers);
        let ticks = if is_stagnant { self.stagnation.ticks + 1 } else { 0 };
        self.stagnation = Stagnation { acknowledged, ticks };
        if ticks < STAGNATION_TICKS_MAX {
            return false;
        }
        tracing::warn!(
            partition = %self.id,
            "the other nodes answer heartbeats, but receive no log entries; this node steps down. Check its network"
        );
        self.step_down();
        true
    }

    /// Whether a majority without this replica is fit. Otherwise no other leader could commit either, for example while all
    /// disks are full, and this one can at least serve reads.
    fn can_others_commit(&self, peers: &Peers) -> bool {
        let voters = &self.members.voters;
        let fit =
            voters.iter().filter(|voter| **voter != self.replica && self.is_fit(**voter, peers));
        fit.count() > voters.len() / 2
    }

    /// Whether a follower answers, has a good disk, and needs no snapshot.
    fn is_fit(&self, follower: ReplicaId, peers: &Peers) -> bool {
        let start = self.raft.store().start().index;
        self.activity.is_active(follower.0, self.ticks)
            && !peers.report(follower.node()).reluctant
            && self
                .raft
                .raft
                .prs()
                .get(follower.0)
                .is_some_and(|progress| progress.next_idx > start)
    }
}
