//! The state machine that runs all replicas of a node. It takes inputs, and [`poll`](Engine::poll) returns the work to
//! do.
//!
//! The engine has no thread, clock, socket or random source. Its driver calls [`tick`](Engine::tick) every
//! [`TICK`](super::limits::TICK), executes each [`Output`] and reports the results.
//!
//! Group commit: only one log write is in flight at a time, and commands are queued meanwhile. When the write finishes,
//! the queued commands of each group become one log entry, and one write contains the entries of all groups. An idle
//! engine writes a single command immediately. [`limits`](super::limits) bounds entries, writes and polls, and groups take turns.
//!
//! [`poll`](super::poll) implements polling. [`replicas`](super::replicas) creates, removes and isolates replicas.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use bytes::Bytes;

use super::compaction::Compaction;
use super::disk_speed::DiskSpeed;
use super::error::{NodeError, ProposeError};
use super::group::Shared;
use super::limits::{HEARTBEAT_TICKS, LEASE_TICKS, POSITION_MESSAGE_TICKS, STAGNATION_PAUSE_TICKS};
use super::membership::MemberChange;
use super::output::{FetchResult, Output, WriteRequest, WriteToken};
use super::peers::Peers;
use super::replicas::Slot;
use super::rollback::LogPosition;
use super::transport::NodeReport;
use super::views::ViewReply;
use crate::machine::{GroupId, NodeId, ReplicaId, StateMachine};

/// The log write that is in flight.
pub(super) struct InFlight {
    pub(super) request: WriteRequest,
    /// Slot and id of the replicas that have changes in the write.
    pub(super) replicas: Vec<(usize, ReplicaId)>,
    /// Slots of the groups whose log the write removes.
    pub(super) removed: Vec<usize>,
    /// The disk was full. The write is retried with the next tick.
    pub(super) refused: bool,
    pub(super) ticks: u32,
}

/// The engine of one node. `P` is the reply handle of a proposal, `D` that of a read barrier or membership change.
pub struct Engine<M: StateMachine, P, D> {
    pub(super) shared: Arc<Shared>,
    /// A group keeps its index in this list for as long as the engine runs.
    pub(super) slots: Vec<Slot<M, P, D>>,
    pub(super) slot_of_group: HashMap<GroupId, usize>,
    /// Slots with inputs since the last poll.
    pub(super) dirty: Vec<usize>,
    /// Slots that had changes for the next log write when they were last polled.
    pub(super) queued: BTreeSet<usize>,
    /// Slots whose followers may not know a commit.
    pub(super) unannounced: BTreeSet<usize>,
    /// Nodes to which messages were dropped since the last tick.
    unreachable: BTreeSet<NodeId>,
    /// Slots whose committed entries wait until the state store accepts writes again.
    pub(super) waiting_for_storage: Vec<usize>,
    pub(super) out: Output<M::Outcome, P, D>,
    pub(super) in_flight: Option<InFlight>,
    /// See [`Engine::hold_writes`].
    pub(super) holds_writes: bool,
    /// See [`Engine::set_gathering`].
    pub(super) is_gathering: bool,
    /// The slot at which the last log write was full.
    pub(super) first_unwritten: Option<usize>,
    /// The slot whose turn to read the log for followers comes next, after a poll that used up the budget.
    pub(super) first_unread: Option<usize>,
    /// The slot whose turn to apply entries comes next, after a poll that was full.
    pub(super) first_unapplied: Option<usize>,
    pub(super) next_token: u64,
    /// Slots whose log the next write removes.
    pub(super) removals: Vec<usize>,
    /// An error that stops the node. The next poll returns it.
    pub(super) fatal: Option<NodeError>,
    /// Set by each tick: the next poll retries state writes that failed on a full disk.
    pub(super) retry_stalled: bool,
    pub(super) compaction: Compaction,
    is_storage_full: bool,
    pub(super) is_draining: bool,
    pub(super) is_bridge: bool,
    /// Remaining ticks in which this node avoids leading; see [`stagnation`](super::stagnation).
    pub(super) stagnation_pause: u32,
    pub(super) disk_speed: DiskSpeed,
    pub(super) peers: Peers,
    pub(super) report: NodeReport,
    /// Number of the last log write.
    pub(super) written: u64,
    /// The position of the log, as it is reported to other nodes.
    pub(super) log: LogPosition,
    /// The disk was rolled back, and some replicas on it are not replaced yet.
    pub(super) is_rolled_back: bool,
    /// Some replicas have continued after the rollback. The position that a peer knows, from which this node then continues.
    pub(super) resumed_position: Option<LogPosition>,
    /// The list of the rolled-back replicas is not stored yet.
    pub(super) must_store_rollback: bool,
    /// The stored list of rolled-back replicas, as it was read at the start.
    pub(super) rolled_back_replicas: HashMap<GroupId, ReplicaId>,
    pub(super) position_message_ticks: u32,
    /// Ticks since the leaders on this node have sent their heartbeats.
    pub(super) heartbeat_ticks: usize,
}

impl<M: StateMachine, P, D> Engine<M, P, D> {
    pub(super) fn with_shared(shared: Shared) -> Self {
        let compaction = Compaction::new(&shared.config);
        let written = shared.log.writes();
        Self {
            shared: Arc::new(shared),
            slots: Vec::new(),
            slot_of_group: HashMap::new(),
            dirty: Vec::new(),
            queued: BTreeSet::new(),
            unannounced: BTreeSet::new(),
            unreachable: BTreeSet::new(),
            waiting_for_storage: Vec::new(),
            out: Output::default(),
            in_flight: None,
            holds_writes: false,
            is_gathering: false,
            first_unwritten: None,
            first_unread: None,
            first_unapplied: None,
            next_token: 1,
            removals: Vec::new(),
            fatal: None,
            retry_stalled: false,
            compaction,
            is_storage_full: false,
            is_draining: false,
            is_bridge: false,
            stagnation_pause: 0,
            disk_speed: DiskSpeed::default(),
            peers: Peers::default(),
            report: NodeReport::default(),
            written,
            log: LogPosition::default(),
            is_rolled_back: false,
            resumed_position: None,
            must_store_rollback: false,
            rolled_back_replicas: HashMap::new(),
            // The first messages make the transport connect before the first election.
            position_message_ticks: POSITION_MESSAGE_TICKS,
            heartbeat_ticks: 0,
        }
    }

    /// Advances time by `passed` [`TICK`](super::limits::TICK)s, usually one. After a longer pause, the node does not
    /// replay the missed ticks. It steps down as leader, because other nodes may have been elected meanwhile.
    pub fn tick(&mut self, passed: u32) {
        self.disk_speed.tick(self.in_flight.as_mut());
        self.check_damage();
        self.peers.tick();
        self.announce_commits();
        let unreachable = std::mem::take(&mut self.unreachable);
        let reason = self.transfer_reason();
        let mut leaders = 0;
        let mut is_stagnant = false;
        let acknowledged =
            self.groups().map(|group| group.sum_acknowledged()).fold(0, u64::wrapping_add);
        self.heartbeat_ticks = (self.heartbeat_ticks + 1) % HEARTBEAT_TICKS;
        let heartbeat_ticks = self.heartbeat_ticks;
        for slot in 0..self.slots.len() {
            let peers = std::mem::take(&mut self.peers);
            let ticked = self.with(slot, |group, out| {
                group.probe(&unreachable);
                if passed as usize >= LEASE_TICKS {
                    group.step_down();
                }
                is_stagnant |= group.step_down_if_stagnant(&peers, acknowledged);
                group.tick(reason.any(), out);
                group.align_heartbeat(heartbeat_ticks);
                group.transfer_if_needed(reason, &peers);
                Ok((group.leads(), group.is_quiet()))
            });
            self.peers = peers;
            let (leads, is_quiet) = ticked.unwrap_or_default();
            leaders += u32::from(leads);
            if !is_quiet {
                self.mark_dirty(slot);
            }
        }
        self.report = reason.report(leaders);
        self.stagnation_pause = if is_stagnant {
            STAGNATION_PAUSE_TICKS
        } else {
            self.stagnation_pause.saturating_sub(1)
        };
        if let Some(in_flight) = &mut self.in_flight
            && in_flight.refused
        {
            in_flight.refused = false;
            self.out.write = Some(in_flight.request.clone());
        }
        self.compaction.tick(&*self.shared.log);
        self.update_position();
        self.retry_stalled = true;
    }

    /// Proposes a command. Its result, or the refusal, is part of a later output. With `term`, the command is refused
    /// unless this node leads in that term.
    pub fn propose(&mut self, group: GroupId, command: Bytes, term: Option<u64>, reply: P) {
        let is_full = self.is_log_full() || (self.is_storage_full && !M::frees_space(&command));
        let result = match self.running(group) {
            None => Err((reply, ProposeError::UnknownGroup)),
            Some((_, group)) if is_full && group.refuses_when_full() => {
                Err((reply, ProposeError::StorageFull))
            }
            Some((slot, group)) => {
                let result = group.propose(command, term, reply);
                self.mark_dirty(slot);
                result
            }
        };
        if let Err((reply, error)) = result {
            crate::metrics::count_refusal(&error);
            self.out.completions.push((reply, Err(error)));
        }
    }

    /// Reports that messages to a node were dropped. From the next tick on, Raft probes its replicas with one append at a
    /// time.
    pub fn on_unreachable(&mut self, node: NodeId) {
        self.unreachable.insert(node);
    }

    /// Reports that the connection to a node broke. The groups that it leads start their elections sooner.
    pub fn on_disconnected(&mut self, node: NodeId) {
        for slot in 0..self.slots.len() {
            self.with(slot, |group, _| {
                group.on_disconnected(node);
                Ok(())
            });
        }
    }

    /// Answers when this node has applied everything that was acknowledged before this call, if it leads.
    pub fn read_barrier(&mut self, group: GroupId, reply: D) {
        if self.group(group).is_some_and(|group| group.reads_without_quorum()) {
            self.out.done.push((reply, Ok(())));
            return;
        }
        let result = match self.running(group) {
            None => Err((reply, ProposeError::UnknownGroup)),
            Some((slot, group)) => {
                let result = group.read_barrier(reply);
                self.mark_dirty(slot);
                result
            }
        };
        self.refuse(result);
    }

    /// Proposes a membership change, and answers when it is applied here. The engine leaves the joint configuration
    /// automatically. The leader cannot remove itself: transfer the leadership first.
    pub fn change_membership(&mut self, group: GroupId, changes: &[MemberChange], reply: D) {
        let is_full = self.is_storage_full();
        let result = match self.running(group) {
            None => Err((reply, ProposeError::UnknownGroup)),
            Some(_) if is_full => Err((reply, ProposeError::StorageFull)),
            Some((slot, group)) => {
                let result = group.change_membership(changes, reply);
                self.mark_dirty(slot);
                result
            }
        };
        self.refuse(result);
    }

    fn refuse(&mut self, result: Result<(), (D, ProposeError)>) {
        if let Err((reply, error)) = result {
            crate::metrics::count_refusal(&error);
            self.out.done.push((reply, Err(error)));
        }
    }

    /// Requests a view of a replica at a log index; see [`PartitionHandle::view_at`](super::PartitionHandle::view_at).
    pub(super) fn view_at(&mut self, group: GroupId, index: u64, reply: ViewReply) {
        if let Some(&slot) = self.slot_of_group.get(&group) {
            self.with(slot, |group, _| Ok(group.view_at(index, reply)?));
        }
    }

    /// Asks the voter on another node to lead. There is no answer: watch the leadership.
    pub fn transfer_leader(&mut self, group: GroupId, to: NodeId) {
        if let Some((slot, group)) = self.running(group) {
            group.transfer_leader(to);
            self.mark_dirty(slot);
        }
    }

    /// If this node leads in `term`, it campaigns for the next one, and usually wins within a round trip. All work that is bound
    /// to the term ends, as if the leader had moved.
    pub fn end_term(&mut self, group: GroupId, term: u64) {
        if let Some(&slot) = self.slot_of_group.get(&group) {
            self.with(slot, |group, _| Ok(group.end_term(term)?));
            self.mark_dirty(slot);
        }
    }

    /// Sets whether the disk is nearly full. While it is, the engine transfers its leaderships. A group that finds no
    /// successor accepts only proposals that free space.
    pub fn set_storage_full(&mut self, full: bool) {
        self.is_storage_full = full;
    }

    /// Sets whether the node is draining. A draining node transfers its leaderships and avoids new ones.
    pub fn set_draining(&mut self, draining: bool) {
        self.is_draining = draining;
    }

    /// Sets whether this node reaches nodes that cannot reach each other. It then leads even with a slow disk: every write
    /// waits for this disk anyway, and no other leader could serve all nodes.
    pub fn set_bridge(&mut self, is_bridge: bool) {
        self.is_bridge = is_bridge;
    }

    /// Whether no proposer waits for an answer and nothing waits for the disk.
    pub fn is_idle(&self) -> bool {
        self.in_flight.is_none() && self.groups().all(|group| group.is_idle())
    }

    /// Whether proposals are refused because the disk is full.
    pub fn is_storage_full(&self) -> bool {
        self.is_storage_full || self.is_log_full()
    }

    fn is_log_full(&self) -> bool {
        self.in_flight.as_ref().is_some_and(|in_flight| in_flight.refused)
    }

    /// Reports that a log write is durable.
    pub fn on_persisted(&mut self, token: WriteToken) {
        match self.in_flight.take() {
            Some(in_flight) if in_flight.request.token == token => {
                self.written = self.shared.log.writes();
                if self.log.writes > 0 {
                    self.log.writes = self.written;
                }
                if in_flight.request.flush_state_first {
                    self.resume_after_rollback();
                }
                for (slot, replica) in in_flight.replicas {
                    self.with(slot, |group, out| {
                        if group.replica == replica {
                            group.finish_write(out);
                        }
                        Ok(())
                    });
                    self.mark_dirty(slot);
                }
                for slot in in_flight.removed {
                    self.out.delete.push(self.slots[slot].id);
                }
                // Commands may wait in groups that were not part of this write.
                self.mark_queued_dirty();
            }
            other => self.in_flight = other,
        }
    }

    /// Reports that a log write failed on a full disk and left nothing behind. Its proposers get an error now, and the
    /// write is retried with the next tick.
    pub fn on_write_refused(&mut self, token: WriteToken) {
        let Some(in_flight) = self.in_flight.as_mut().filter(|write| write.request.token == token)
        else {
            return;
        };
        in_flight.refused = true;
        let written: Vec<usize> = in_flight.replicas.iter().map(|(slot, _)| *slot).collect();
        for slot in 0..self.slots.len() {
            self.with(slot, |group, out| {
                if written.contains(&slot) {
                    group.abandon_waiters(out);
                }
                group.refuse_queued_as_full(out);
                Ok(())
            });
        }
    }

    /// Reports the result of a fetch that [`Output::fetch`] requested.
    pub fn on_fetched(&mut self, group: GroupId, replica: ReplicaId, result: FetchResult) {
        if let Some((slot, group)) = self.running(group)
            && group.replica == replica
        {
            if let Err(error) = group.on_fetched(result) {
                self.fatal.get_or_insert(error);
            }
            self.mark_dirty(slot);
        }
    }

    /// Keeps the log entries after `index` for a while, because another node fetches a snapshot at this index.
    pub fn on_serving(&mut self, group: GroupId, index: u64) {
        if let Some((_, group)) = self.running(group) {
            group.retain(index);
        }
    }

    pub(super) fn mark_dirty(&mut self, slot: usize) {
        let is_dirty = &mut self.slots[slot].is_dirty;
        if !std::mem::replace(is_dirty, true) {
            self.dirty.push(slot);
        }
    }
}
