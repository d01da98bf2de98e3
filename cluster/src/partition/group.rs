//! One replica on this node: its fields, proposals, reads and status.
//!
//! [`inbound`](super::inbound) receives messages, [`ready`](super::ready) processes Raft's `Ready`, and
//! [`apply`](super::apply) applies committed entries. [`leadership`](super::leadership) and
//! [`leader_transfer`](super::leader_transfer) control elections and leadership transfers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use bytes::Bytes;
use raft::eraftpb::ConfChangeV2;
use raft::{Config, ProgressState, RawNode};

use super::activity::Activity;
use super::apply::Batch;
use super::barriers::Barriers;
use super::config::EngineConfig;
use super::defect::{Defect, Defects};
use super::divergence::Stamp;
use super::error::{Fault, ProposeError, ReplicaError};
use super::fetching::Fetching;
use super::leader_transfer::LeaderTransfer;
use super::leadership::ElectionTimeout;
use super::limits::{
    APPEND_BYTES_MAX, APPENDS_INFLIGHT_MAX, APPLY_BYTES_MAX, ELECTION_TICKS_MIN,
    ELECTION_TICKS_SPREAD, HEARTBEAT_TICKS, LEASE_TICKS, RELUCTANT_TICKS, SNAPSHOT_LAG_MIN,
    TAIL_BYTES_MAX, UNAPPLIED_BYTES_MAX,
};
use super::logger::raft_logger;
use super::membership::Membership;
use super::output::{GroupStatus, Leadership, Output};
use super::persist::Persistence;
use super::proposals::{Proposals, QueuedBytes};
use super::record::Applied;
use super::recovery::Plan;
use super::stagnation::Stagnation;
use super::tail::{ReadBudget, TailStorage};
use super::views::ViewRequests;
use crate::log::LogStore;
use crate::machine::{GroupId, NodeId, ReplicaId, StateMachine};
use crate::storage::StateStore;

/// The parts that all groups of a node share.
pub(crate) struct Shared {
    pub(crate) config: EngineConfig,
    pub(crate) log: Arc<dyn LogStore>,
    pub(crate) state: Arc<dyn StateStore>,
    pub(crate) queued_bytes: QueuedBytes,
    pub(crate) read_budget: ReadBudget,
    /// The share of each group in [`TAILS_KEPT_BYTES`](super::limits::TAILS_KEPT_BYTES).
    pub(crate) tail_kept_bytes: AtomicUsize,
    /// See [`Engine::hold_commits`](super::Engine::hold_commits).
    pub(crate) holds_commits: AtomicBool,
}

/// The proposer of a membership change, and the position of the change in the log.
pub(super) struct MemberWaiter<D> {
    pub(super) index: u64,
    pub(super) term: u64,
    pub(super) reply: D,
}

/// One replica.
pub(crate) struct Group<M: StateMachine, P, D> {
    pub(super) id: GroupId,
    pub(super) replica: ReplicaId,
    pub(super) shared: Arc<Shared>,
    pub(super) raft: RawNode<TailStorage>,
    pub(super) machine: M,
    pub(super) proposals: Proposals<P>,
    pub(super) barriers: Barriers<D>,
    pub(super) views: ViewRequests,
    pub(super) member_waiter: Option<MemberWaiter<D>>,
    pub(super) persistence: Persistence,
    /// Index, term and members of the state in the state store.
    pub(super) applied: Applied,
    /// Applied index at the last successful flush since this replica was opened, or 0.
    pub(super) flushed: u64,
    pub(super) members: Arc<Membership>,
    /// Log index of the membership change that produced `members`, or a later index.
    pub(super) members_index: u64,
    /// Index of the last committed entry that Raft has delivered.
    pub(super) committed: u64,
    /// The stamp of the last committed entry, as it was last sent.
    pub(super) commit_stamp: Option<Stamp>,
    /// The last index of the log when this replica was opened.
    pub(super) opened_index: u64,
    /// The first leader with which it has committed a later entry; see [`rollback`](super::rollback).
    pub(super) continued_with: Option<NodeId>,
    /// On the leader: the highest commit index that was sent to each follower.
    pub(super) announced: BTreeMap<u64, u64>,
    /// A batch that could not be written because the disk is full. It is retried with each tick.
    pub(super) stalled: Option<Batch<M::Outcome, P>>,
    /// The bytes that the last turn has applied, if it was full and has left committed entries.
    pub(super) full_turn_bytes: Option<u64>,
    /// A part of the state is damaged. A snapshot does not clear this, because it keeps most events. See [`damage`](super::damage).
    pub(super) is_damaged: bool,
    /// Set while the state is incomplete. Nothing is applied then, and the replica does not campaign.
    pub(super) fetching: Option<Fetching>,
    /// For [`Defect::DropAfterPersist`]: entries up to this index are not applied.
    pub(super) skipped_to: u64,
    /// For [`Defect::DropAfterPersist`]: a log write has finished since the last `Ready`.
    pub(super) has_just_persisted: bool,
    /// Tick at which a snapshot was installed. Cleared when the leader has been informed.
    pub(super) installed_at: Option<u64>,
    /// Snapshots offered to followers: receiver and tick.
    pub(super) offers: Vec<(u64, u64)>,
    /// Index of a snapshot that another replica fetches, and the tick until which the entries after it are kept.
    pub(super) retained: Option<(u64, u64)>,
    pub(super) ticks: u64,
    /// Tick at which this replica lost the leadership, if proposals of that term still wait for their outcome.
    pub(super) unresolved_since: Option<u64>,
    /// The term in which this replica is Raft's leader, if it is.
    pub(super) led_term: Option<u64>,
    /// The leadership that was published last.
    pub(super) published: Leadership,
    pub(super) timeout: ElectionTimeout,
    pub(super) leader_transfer: LeaderTransfer,
    pub(super) activity: Activity,
    pub(super) stagnation: Stagnation,
}

impl<M: StateMachine, P, D> Group<M, P, D> {
    /// Opens a replica as `plan` describes. `is_new` says that the log has no record of it yet.
    pub(crate) fn new(
        id: GroupId,
        replica: ReplicaId,
        mut machine: M,
        plan: Plan,
        is_new: bool,
        shared: &Arc<Shared>,
    ) -> Result<Self, ReplicaError> {
        machine.reload(id, &*shared.state)?;
        let mut persistence = Persistence::new(&plan);
        if is_new {
            persistence.create(replica);
        }
        let raft = raft_node(id, replica, &plan, shared)?;
        let is_partial =
            plan.applied.is_partial && !shared.config.defects.has(Defect::TrustPartialState);
        let mut group = Self {
            id,
            replica,
            shared: Arc::clone(shared),
            raft,
            machine,
            proposals: Proposals::new(Arc::clone(&shared.queued_bytes)),
            barriers: Barriers::default(),
            views: ViewRequests::default(),
            member_waiter: None,
            persistence,
            committed: plan.applied.index,
            commit_stamp: None,
            opened_index: plan.last_index,
            continued_with: None,
            announced: BTreeMap::new(),
            members: Arc::new(Membership::of(&plan.applied.members)),
            members_index: plan.applied.index,
            fetching: is_partial.then(Fetching::partial),
            applied: plan.applied,
            flushed: 0,
            stalled: None,
            full_turn_bytes: None,
            is_damaged: false,
            skipped_to: 0,
            has_just_persisted: false,
            installed_at: None,
            offers: Vec::new(),
            retained: None,
            ticks: 0,
            unresolved_since: None,
            led_term: None,
            published: Leadership::default(),
            timeout: ElectionTimeout::default(),
            leader_transfer: LeaderTransfer::default(),
            activity: Activity::default(),
            stagnation: Stagnation::default(),
        };
        group.pin_election_timeout();
        if group.members.is_alone(replica) && group.fetching.is_none() {
            group.raft.campaign().map_err(|error| ReplicaError::Raft(error.to_string()))?;
            group.pin_election_timeout();
        }
        Ok(group)
    }

    pub(super) fn defects(&self) -> Defects {
        self.shared.config.defects
    }

    /// Queues a command, or returns its reply handle with an error. With `term`, this replica must lead in that term.
    pub(crate) fn propose(
        &mut self,
        command: Bytes,
        term: Option<u64>,
        reply: P,
    ) -> Result<(), (P, ProposeError)> {
        let led = self.raft.raft.term;
        let is_current =
            term.is_none_or(|term| term == led) || self.defects().has(Defect::AcceptOldTerm);
        if !self.leads() || !is_current {
            return Err((reply, self.not_leader()));
        }
        if self.stalled.is_some() && self.refuses_when_full() {
            return Err((reply, ProposeError::StorageFull));
        }
        self.proposals.push(command, led, reply)
    }

    pub(crate) fn read_barrier(&mut self, reply: D) -> Result<(), (D, ProposeError)> {
        if !self.leads() {
            return Err((reply, self.not_leader()));
        }
        self.barriers.push(reply)
    }

    /// Whether a deliberate defect answers reads without a quorum.
    pub(super) fn reads_without_quorum(&self) -> bool {
        let has_lease = self.raft.raft.election_elapsed < LEASE_TICKS;
        self.published.leading
            && self.leads()
            && (self.defects().has(Defect::ReadWithoutQuorum)
                || (self.defects().has(Defect::LeaseRead) && has_lease))
    }

    /// Proposes the queued commands as one entry, and the exit from a joint configuration if there is one. Called only
    /// while no log write is in flight, so that commands are batched during a write.
    pub(super) fn propose_queued(&mut self, has_room: bool, out: &mut Output<M::Outcome, P, D>) {
        if !self.leads() {
            return;
        }
        if self.stalled.is_some() {
            self.refuse_queued_as_full(out);
            return;
        }
        let term = self.raft.raft.term;
        if !self.defects().has(Defect::QueueSurvives) {
            let refused = self.not_leader();
            self.proposals.refuse_older(term, |reply| out.completions.push((reply, Err(refused))));
        }
        if self.proposals.queue_len() > 0
            && has_room
            && !self.is_behind()
            && self.raft.raft.lead_transferee.is_none()
            && self.proposals.unapplied_bytes() < UNAPPLIED_BYTES_MAX
        {
            let version = self.shared.config.commands_version.get().min(M::COMMANDS_VERSION);
            let entry = self.proposals.next_entry(version, M::is_costly);
            crate::metrics::count_entry(entry.replies.len());
            let bytes = entry.data.len();
            match self.raft.propose(Vec::new(), entry.data) {
                Ok(()) => {
                    let index = self.raft.raft.raft_log.last_index();
                    self.proposals.wait(index, term, bytes, entry.replies, |reply| {
                        out.completions.push((reply, Err(ProposeError::OutcomeUnknown)));
                    });
                }
                Err(_) => {
                    let replies = entry.replies.into_iter();
                    out.completions.extend(replies.map(|reply| (reply, Err(ProposeError::Busy))));
                }
            }
        }
        if !self.members.outgoing.is_empty()
            && !self.raft.raft.has_pending_conf()
            && self.raft.raft.lead_transferee.is_none()
        {
            // If Raft refuses, the next poll tries again.
            let _ = self.raft.propose_conf_change(Vec::new(), ConfChangeV2::default());
        }
    }

    pub(super) fn wants_read_index(&self) -> bool {
        self.barriers.needs_request() && self.leads() && self.raft.raft.commit_to_current_term()
    }

    /// Sends a ReadIndex request for the waiting read barriers. It waits until the leader has committed an entry of its
    /// own term, because Raft would drop the request before.
    pub(super) fn request_read_index(&mut self) {
        if self.wants_read_index() {
            let request = self.barriers.start_request();
            self.raft.read_index(request);
        }
    }

    /// Drops entries in memory that are durable and applied. A leader keeps some for followers that receive appends.
    pub(super) fn trim_tail(&mut self) {
        let raft = &self.raft.raft;
        let durable = raft.raft_log.persisted;
        let unneeded = durable.min(self.applied.index);
        let mut replicated = unneeded;
        if self.leads() {
            let receiving =
                raft.prs().iter().filter(|(_, it)| it.state == ProgressState::Replicate);
            replicated = receiving.map(|(_, follower)| follower.matched).fold(unneeded, u64::min);
        }
        let storage = self.raft.mut_store();
        storage.trim(replicated, 0);
        storage.trim(unneeded, self.shared.tail_kept_bytes.load(Ordering::Relaxed));
        if storage.tail_bytes() > TAIL_BYTES_MAX {
            storage.trim(durable, TAIL_BYTES_MAX);
        }
    }

    /// The entries that a replica lacks. A short log can stand for much data, for example after a restore.
    pub(super) fn lag_of(&self, peer: &raft::Progress) -> u64 {
        let log = &self.raft.raft.raft_log;
        let lag = log.last_index().saturating_sub(peer.matched);
        let needs_snapshot = peer.matched == 0 || peer.matched + 1 < log.first_index();
        if needs_snapshot { lag.max(SNAPSHOT_LAG_MIN) } else { lag }
    }

    pub(crate) fn status(&self) -> GroupStatus {
        let raft = &self.raft.raft;
        let last = raft.raft_log.last_index();
        let lag = if self.leads() && self.members.has_peers(self.replica) {
            let others = raft.prs().iter().filter(|(id, _)| **id != self.replica.0);
            others
                .map(|(id, peer)| {
                    let is_active = self.activity.is_active(*id, self.ticks);
                    (ReplicaId(*id), is_active.then(|| self.lag_of(peer)))
                })
                .collect()
        } else {
            Vec::new()
        };
        GroupStatus {
            replica: Some(self.replica),
            leadership: self.published,
            applied: self.applied.index,
            committed: raft.raft_log.committed,
            first_index: self.raft.store().start().index + 1,
            last_index: last,
            last_term: self.raft.store().entry_term(last).unwrap_or_default(),
            members: Arc::clone(&self.members),
            lag,
            unsettled: self.unsettled_voters(),
            queued: self.proposals.queue_len(),
            stalled: self.stalled.is_some(),
            fetching: self.fetching.is_some(),
            damaged: self.is_damaged,
            reluctant: self.timeout.is_reluctant,
            failure: None,
        }
    }

    /// Reopens the replica from its log and state, after a snapshot has replaced the state. The old Raft node can be
    /// discarded, because every vote and acknowledgement that it has sent is on disk.
    pub(super) fn reopen(&mut self, out: &mut Output<M::Outcome, P, D>) -> Result<(), Fault> {
        let state = Arc::clone(&self.shared.state);
        let applied = Applied::load(self.id, &*state)?;
        let known = self.shared.log.group(self.id).unwrap_or_default();
        let plan = super::recovery::restore(self.id, known, applied, &*self.shared.log)?;
        tracing::info!(partition = %self.id, index = plan.applied.index, "snapshot installed");
        crate::metrics::count_snapshot();
        self.abandon_waiters(out);
        self.machine.reload(self.id, &*state)?;
        self.raft = raft_node(self.id, self.replica, &plan, &self.shared)?;
        self.persistence = Persistence::new(&plan);
        self.committed = plan.applied.index;
        self.members = Arc::new(Membership::of(&plan.applied.members));
        self.members_index = plan.applied.index;
        self.applied = plan.applied;
        out.progress.push((self.id, self.applied.index));
        self.fetching = None;
        self.installed_at = Some(self.ticks);
        self.timeout = ElectionTimeout::default();
        self.pin_election_timeout();
        Ok(())
    }
}

fn raft_node(
    id: GroupId,
    replica: ReplicaId,
    plan: &Plan,
    shared: &Shared,
) -> Result<RawNode<TailStorage>, ReplicaError> {
    let config = Config {
        id: replica.0,
        applied: plan.applied.index,
        election_tick: LEASE_TICKS,
        min_election_tick: ELECTION_TICKS_MIN,
        max_election_tick: ELECTION_TICKS_MIN + ELECTION_TICKS_SPREAD + RELUCTANT_TICKS + 1,
        heartbeat_tick: HEARTBEAT_TICKS,
        max_size_per_msg: APPEND_BYTES_MAX,
        max_inflight_msgs: APPENDS_INFLIGHT_MAX,
        max_committed_size_per_ready: APPLY_BYTES_MAX,
        check_quorum: true,
        pre_vote: true,
        // See `commits.rs`. Changes of group 0 wait until all nodes have applied them.
        skip_bcast_commit: id != GroupId(0),
        // With `batch_append`, raft 0.7.0 merges appends that are not contiguous.
        batch_append: shared.config.defects.has(Defect::AppendWithGap),
        ..Config::default()
    };
    let storage = TailStorage::new(
        id,
        Arc::clone(&shared.log),
        Arc::clone(&shared.read_budget),
        plan.hard_state,
        plan.applied.members.clone(),
        plan.start,
        plan.last_index,
    );
    RawNode::new(&config, storage, &raft_logger())
        .map_err(|error| ReplicaError::Raft(error.to_string()))
}
