//! Follows the leadership of a group, answers proposers when it changes, and sets election timeouts.

use raft::StateRole;
use raft::eraftpb::{Message, MessageType};

use super::defect::Defect;
use super::error::{ProposeError, ReplicaError};
use super::group::Group;
use super::limits::{
    COMMIT_TICKS, ELECTION_TICKS_MIN, ELECTION_TICKS_SPREAD, LEASE_TICKS, RELUCTANT_TICKS,
    UNRESOLVED_TICKS_MAX,
};
use super::output::{Leadership, Output};
use crate::machine::{GroupId, NodeId, ReplicaId, StateMachine};

/// The election timeout of this replica, and the values from which it was calculated.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct ElectionTimeout {
    ticks: usize,
    term: u64,
    pub(super) is_reluctant: bool,
}

impl ElectionTimeout {
    /// Discards the timeout, so that it is calculated again. Needed when the voters change.
    pub(super) fn reset(&mut self) {
        self.ticks = 0;
    }
}

impl<M: StateMachine, P, D> Group<M, P, D> {
    pub(crate) fn leads(&self) -> bool {
        self.raft.raft.state == StateRole::Leader
    }

    pub(super) fn not_leader(&self) -> ProposeError {
        ProposeError::NotLeader { leader: self.leader() }
    }

    pub(super) fn leader(&self) -> Option<NodeId> {
        Some(self.raft.raft.leader_id).filter(|id| *id != 0).map(|id| ReplicaId(id).node())
    }

    /// Processes one tick. Raft does not get the tick if this replica is the only voter and its log is not durable: it
    /// would win its own election before its log is on disk, which Raft does not allow.
    pub(crate) fn tick(&mut self, is_reluctant: bool, out: &mut Output<M::Outcome, P, D>) {
        self.ticks += 1;
        if self.members.is_alone(self.replica) && !self.leads() && self.persistence.is_outstanding()
        {
            return;
        }
        self.timeout.is_reluctant = is_reluctant;
        self.pin_election_timeout();
        if self.fetching.is_some() {
            // A replica that fetches a snapshot cannot apply entries, so it must not campaign. It must still vote, so
            // the timer stops at the end of the leader's lease.
            let raft = &mut self.raft.raft;
            raft.election_elapsed = raft.election_elapsed.min(LEASE_TICKS);
        }
        self.raft.tick();
        if self.leads() {
            self.activity.record(&self.raft, self.ticks);
        }
        self.pin_election_timeout();
        // Syncs the commit index regularly. After a crash, the nodes find each other with the members as of this index.
        if self.ticks.is_multiple_of(COMMIT_TICKS) && self.members.has_peers(self.replica) {
            self.persistence.sync_commit();
        }
        self.repeat_offers();
        if self.unresolved_since.is_some_and(|since| since + UNRESOLVED_TICKS_MAX <= self.ticks) {
            self.unresolved_since = None;
            if self.defects().has(Defect::GuessDropped) {
                self.proposals
                    .abandon_all(|reply| out.completions.push((reply, Err(ProposeError::Dropped))));
            }
            self.abandon_waiters(out);
        }
    }

    /// Gives a new leader up to two more ticks, until its last heartbeat is as old as those of the other leaders on this node.
    /// All heartbeats to a node then share one envelope.
    pub(crate) fn align_heartbeat(&mut self, ticks: usize) {
        while self.leads() && self.raft.raft.heartbeat_elapsed() != ticks {
            self.raft.tick();
            self.pin_election_timeout();
        }
    }

    /// Steps down without a successor, for example after a pause in which another leader may have been elected.
    pub(crate) fn step_down(&mut self) {
        // Nobody else can lead while this replica is the only voter.
        if self.leads()
            && !self.members.is_alone(self.replica)
            && !self.defects().has(Defect::LeadAfterPause)
        {
            let term = self.raft.raft.term;
            self.raft.raft.become_follower(term, raft::INVALID_ID);
            self.pin_election_timeout();
        }
    }

    pub(super) fn end_term(&mut self, term: u64) -> Result<(), ReplicaError> {
        if !self.leads() || self.raft.raft.term != term {
            return Ok(());
        }
        let raft = &mut self.raft.raft;
        raft.become_follower(term, raft::INVALID_ID);
        if self.members.is_alone(self.replica) {
            // The first tick after its log is durable starts the election.
            raft.election_elapsed = ELECTION_TICKS_MIN + ELECTION_TICKS_SPREAD + RELUCTANT_TICKS;
        } else {
            // As in a transfer, the followers vote although the lease has not ended.
            let mut order = Message::default();
            order.set_msg_type(MessageType::MsgTimeoutNow);
            raft.step(order).map_err(|error| ReplicaError::Raft(error.to_string()))?;
        }
        self.pin_election_timeout();
        Ok(())
    }

    /// Ends the leader's lease early if `node` is the leader: a broken connection usually means that its process ended.
    pub(crate) fn on_disconnected(&mut self, node: NodeId) {
        if !self.leads() && self.leader() == Some(node) {
            let raft = &mut self.raft.raft;
            raft.election_elapsed = raft.election_elapsed.max(LEASE_TICKS);
        }
    }

    /// Publishes a change of the leadership, and fails the requests that this replica can no longer complete.
    pub(super) fn observe_leadership(&mut self, out: &mut Output<M::Outcome, P, D>) {
        let term = self.raft.raft.term;
        let led = self.leads().then_some(term);
        if led != self.led_term {
            if self.led_term.is_some() {
                let refused = self.not_leader();
                if !self.defects().has(Defect::QueueSurvives) {
                    self.proposals
                        .refuse_queued(|reply| out.completions.push((reply, Err(refused))));
                }
                self.barriers.refuse_all(|reply| out.done.push((reply, Err(refused))));
                if let Some(waiter) = self.member_waiter.take() {
                    out.done.push((waiter.reply, Err(ProposeError::OutcomeUnknown)));
                }
                self.unresolved_since = self.proposals.has_waiters().then_some(self.ticks);
                self.offers.clear();
                self.announced.clear();
            }
            if led.is_some() {
                // Entries of an earlier term are applied if they are still in the log. The proposers of all other
                // entries get `OutcomeUnknown` now.
                self.unresolved_since = None;
                let log = &self.raft.raft.raft_log;
                self.proposals.abandon_missing(
                    |index, term| log.match_term(index, term),
                    |reply| out.completions.push((reply, Err(ProposeError::OutcomeUnknown))),
                );
                crate::metrics::count_election();
            }
            self.led_term = led;
        }
        let has_applied =
            self.applied.term == term || self.defects().has(Defect::LeadBeforeApplied);
        let leading = led.is_some() && has_applied;
        let is_complete = self.fetching.is_none() && self.applied.index > 0;
        let now = Leadership { leader: self.leader(), term, leading, failed: false, is_complete };
        if now != self.published {
            let before = self.published.leading.then_some(self.published.term);
            self.published = now;
            let after = leading.then_some(term);
            if before != after {
                self.machine.on_leadership_change(after);
            }
            out.leadership.push((self.id, now));
        }
    }

    /// Answers `OutcomeUnknown` to the proposers of all entries that are not applied yet. Used when it is unknown how
    /// long they would have to wait, for example on a full disk.
    pub(super) fn abandon_waiters(&mut self, out: &mut Output<M::Outcome, P, D>) {
        self.proposals.abandon_all(|reply| {
            out.completions.push((reply, Err(ProposeError::OutcomeUnknown)));
        });
    }

    /// Refuses the queued commands with `StorageFull`, unless they wait for a successor.
    pub(super) fn refuse_queued_as_full(&mut self, out: &mut Output<M::Outcome, P, D>) {
        if !self.refuses_when_full() {
            return;
        }
        self.proposals
            .refuse_queued(|reply| out.completions.push((reply, Err(ProposeError::StorageFull))));
    }

    /// Fails all waiting requests, because the node or the replica stops.
    pub(crate) fn refuse_all(&mut self, error: ProposeError, out: &mut Output<M::Outcome, P, D>) {
        let unknown = match error {
            ProposeError::Stopped => ProposeError::Stopped,
            _ => ProposeError::OutcomeUnknown,
        };
        self.proposals.refuse_queued(|reply| out.completions.push((reply, Err(error))));
        self.proposals.abandon_all(|reply| out.completions.push((reply, Err(unknown))));
        self.barriers.refuse_all(|reply| out.done.push((reply, Err(error))));
        if let Some(waiter) = self.member_waiter.take() {
            out.done.push((waiter.reply, Err(unknown)));
        }
    }

    /// Replaces the random election timeout of the Raft library. The voters take turns in an order that depends only on
    /// the group and the term, so that two of them hardly ever campaign at the same time and split the votes.
    pub(super) fn pin_election_timeout(&mut self) {
        let term = self.raft.raft.term;
        if self.timeout.ticks == 0 || self.timeout.term != term {
            self.timeout.term = term;
            self.timeout.ticks = ELECTION_TICKS_MIN + self.election_delay(term);
        }
        let extra = if self.timeout.is_reluctant { RELUCTANT_TICKS } else { 0 };
        let ticks = self.timeout.ticks + extra;
        if self.raft.raft.randomized_election_timeout() != ticks {
            self.raft.raft.set_randomized_election_timeout(ticks);
        }
    }

    /// Ticks that this voter campaigns later than the first one.
    fn election_delay(&self, term: u64) -> usize {
        let mut voters: Vec<ReplicaId> =
            self.members.voters.iter().chain(&self.members.outgoing).copied().collect();
        voters.sort_unstable();
        voters.dedup();
        let own = self.election_rank(term, self.replica);
        let before = voters.iter().filter(|voter| self.election_rank(term, **voter) < own).count();
        before * ELECTION_TICKS_SPREAD / voters.len().max(1)
    }

    /// The key by which voters are ordered in an election.
    fn election_rank(&self, term: u64, replica: ReplicaId) -> (u64, ReplicaId) {
        (order(self.id, term, replica), replica)
    }
}

/// A pseudo-random sort key, which shuffles the voters of a group differently in each term.
fn order(group: GroupId, term: u64, replica: ReplicaId) -> u64 {
    mix(replica.0 ^ mix(term ^ (u64::from(group.0) << 32)))
}

/// Spreads the bits of a number (the finalizer of splitmix64).
fn mix(value: u64) -> u64 {
    let value = value.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let value = (value ^ (value >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let value = (value ^ (value >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    value ^ (value >> 31)
}
