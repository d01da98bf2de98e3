//! The engine thread.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{Receiver, SyncSender};
use std::time::{Duration, Instant};

use bytes::Bytes;
use tokio::sync::oneshot;

use super::engine::Engine;
use super::error::{NodeError, ProposeError};
use super::handle::{Inbox, Urgency, Views, WAKES_NEVER, publish_if_changed, uptime};
use super::limits::{POLL_INPUTS_MAX, TICK};
use super::membership::MemberChange;
use super::output::{Output, WriteRequest, WriteToken};
use super::pacing::Pacing;
use super::replicas::NewReplica;
use super::snapshot::SnapshotOutput;
use super::ticks;
use super::transport::{Envelope, MessageKind, PeerMessage, Sender, Transport};
use super::views::ViewReply;
use super::workers::{FlushJob, SnapshotCommand};
use crate::log::LogError;
use crate::machine::{GroupId, NodeId, ReplicaId, StateMachine};
use crate::storage::{StateStore, StorageError};

/// Ticks that a stopping node waits for leadership transfers and for the results of proposals.
const STOP_TICKS_MAX: u32 = 60;
/// Time between two attempts to apply entries while the state store applies backpressure.
const BACKPRESSURE_PAUSE: Duration = Duration::from_millis(1);

pub(super) type DoneReply = oneshot::Sender<Result<(), ProposeError>>;

/// The receiver of the answer to a proposal.
pub(super) enum ProposalReply<O> {
    Channel(oneshot::Sender<Result<O, ProposeError>>),
    Call(Box<dyn FnOnce(Result<O, ProposeError>) + Send>),
}

impl<O> ProposalReply<O> {
    pub(super) fn answer(self, result: Result<O, ProposeError>) {
        match self {
            // The proposer may no longer be interested.
            Self::Channel(sender) => {
                let _ = sender.send(result);
            }
            Self::Call(call) => call(result),
        }
    }
}

/// A command in the inbox of the engine thread.
pub(super) struct Proposal<O> {
    pub(super) group: GroupId,
    pub(super) term: Option<u64>,
    pub(super) command: Bytes,
    pub(super) reply: ProposalReply<O>,
}

/// All other inputs of the engine thread.
pub(super) enum Event<M> {
    Barrier(GroupId, DoneReply),
    Membership(GroupId, Vec<MemberChange>, DoneReply),
    Transfer(GroupId, NodeId),
    View(GroupId, u64, ViewReply),
    Create(GroupId, Box<NewReplica<M>>),
    EndTerm(GroupId, u64),
    Destroy(GroupId, ReplicaId),
    Messages(Envelope),
    Disconnected(NodeId),
    Written(WriteToken, Result<(), NodeError>),
    Flushed(Result<(), StorageError>),
    Snapshots(SnapshotOutput),
    StorageFull(bool),
    SpaceLow(bool),
    Draining(bool),
    Bridge(bool),
    Stop,
}

type OutputOf<M> =
    Output<<M as StateMachine>::Outcome, ProposalReply<<M as StateMachine>::Outcome>, DoneReply>;

/// The engine thread.
pub(super) struct Driver<M: StateMachine, T> {
    pub(super) engine: Engine<M, ProposalReply<M::Outcome>, DoneReply>,
    pub(super) proposals: crossbeam_channel::Receiver<Proposal<M::Outcome>>,
    pub(super) events: Receiver<Event<M>>,
    pub(super) inbox: Arc<Inbox<M>>,
    pub(super) writer: SyncSender<WriteRequest>,
    pub(super) pacing: Pacing,
    /// Whether this node has ever sent a message to another one.
    pub(super) has_peers: bool,
    /// Ticks since the node was told to stop.
    pub(super) stopping: Option<u32>,
    pub(super) flush_jobs: crossbeam_channel::Sender<FlushJob>,
    pub(super) snapshots: crossbeam_channel::Sender<SnapshotCommand>,
    pub(super) transport: T,
    pub(super) views: Arc<Views>,
    pub(super) state: Arc<dyn StateStore>,
}

impl<M: StateMachine, T: Transport> Driver<M, T> {
    /// Runs until the node is stopped or must stop.
    pub(super) fn run(mut self) -> Result<(), NodeError> {
        let mut next_tick = Instant::now() + TICK;
        let mut ticked_at = uptime();
        let mut more = true;
        loop {
            let joins = self.wait(Some(next_tick).filter(|_| !more));
            let has_more_events = self.take_events()?;
            let now = Instant::now();
            if self.pacing.take_release(now) {
                self.engine.hold_writes(false);
            }
            if self.pacing.take_announcement(now) {
                self.engine.announce_commits();
            }
            self.engine.hold_commits(self.pacing.holds_commits(now));
            self.take_proposals(now, joins);
            self.engine.set_gathering(self.pacing.keep_gathering(now));
            if now >= next_tick {
                self.tick(&mut ticked_at);
                next_tick = ticks::schedule_next(next_tick, self.engine.has_sent_heartbeats());
            }
            let out = self.engine.poll()?;
            let applied = out.applied;
            if let Some(request) = &out.write {
                self.pacing.on_write_started(now, request.write.groups.len());
            }
            self.pacing.set_unannounced(now, out.has_unannounced_commits);
            more = self.execute(out)? || has_more_events;
            if applied > 0 {
                crate::metrics::record_apply_round(now.elapsed().as_secs_f64() / applied as f64);
            }
            if let Some(ticks) = self.stopping
                && (!more && self.may_stop() || ticks >= STOP_TICKS_MAX)
            {
                break;
            }
        }
        let out = self.engine.refuse_all();
        self.execute(out)?;
        for proposal in self.proposals.try_iter() {
            proposal.reply.answer(Err(ProposeError::Stopped));
        }
        self.state.flush().map_err(NodeError::Storage)
    }

    fn tick(&mut self, ticked_at: &mut Duration) {
        let uptime = uptime();
        let passed = (uptime - *ticked_at).as_millis() / TICK.as_millis();
        *ticked_at = uptime;
        self.inbox.ticked_at.store(uptime.as_millis() as u64, Ordering::Release);
        self.engine.tick(u32::try_from(passed).unwrap_or(u32::MAX).max(1));
        self.publish_statuses();
        if let Some(ticks) = &mut self.stopping {
            *ticks += 1;
        }
    }

    /// Receives the messages of other nodes. With a `limit`, sleeps before that until the next input or deadline.
    /// Returns whether this node joins the batch of another one.
    fn wait(&mut self, limit: Option<Instant>) -> bool {
        let timeout = limit.map_or(Duration::ZERO, |limit| self.prepare_sleep(limit));
        let Self { transport, engine, inbox, pacing, proposals, .. } = self;
        let mut joins = false;
        transport.wait(&inbox.events.wakeup, timeout, &mut |envelope| {
            if envelope.messages.iter().any(|message| message.kind == MessageKind::Append) {
                let Sender { node, may_wait, .. } = envelope.sender;
                joins |= pacing.on_entries(Instant::now(), node, may_wait, !proposals.is_empty());
            }
            engine.receive(envelope);
        });
        inbox.wakes_from.store(WAKES_NEVER, Ordering::Relaxed);
        joins
    }

    /// Returns the time until the next deadline. Proposals wake this thread only if they can start a batch: a wakeup for each
    /// of them would be most of the thread's cost.
    fn prepare_sleep(&self, limit: Instant) -> Duration {
        let now = Instant::now();
        let may_batch = self.may_batch(now);
        let takes_proposals = self.takes_proposals();
        let wakes_from = match (may_batch, takes_proposals) {
            (true, true) => Urgency::MayWait as u8,
            (false, _) if !self.engine.is_writing() => Urgency::Urgent as u8,
            (true, false) | (false, _) => WAKES_NEVER,
        };
        // Set before the checks, so that a proposal is either seen here or wakes the thread.
        self.inbox.wakes_from.store(wakes_from, Ordering::SeqCst);
        let may_batch = may_batch || self.inbox.is_urgent.load(Ordering::SeqCst);
        if may_batch && takes_proposals && !self.proposals.is_empty() {
            return Duration::ZERO;
        }
        let deadlines = [
            self.pacing.next_announcement(),
            self.pacing.gathers_until(),
            self.pacing.next_release().filter(|_| may_batch || self.engine.has_queued_changes()),
            (!may_batch && !self.engine.is_writing()).then(|| self.pacing.next_batch()),
            self.engine.waits_for_storage().then(|| now + BACKPRESSURE_PAUSE),
        ];
        deadlines.into_iter().flatten().fold(limit, Instant::min).saturating_duration_since(now)
    }

    fn takes_proposals(&self) -> bool {
        self.engine.may_write() || self.engine.is_storage_full()
    }

    fn may_batch(&self, now: Instant) -> bool {
        self.pacing.next_batch() <= now
            || self.inbox.is_urgent.load(Ordering::SeqCst)
            || self.stopping.is_some()
    }

    /// Returns whether further events may wait.
    fn take_events(&mut self) -> Result<bool, NodeError> {
        for _ in 0..POLL_INPUTS_MAX {
            let Ok(event) = self.events.try_recv() else { return Ok(false) };
            self.take_event(event)?;
        }
        Ok(true)
    }

    fn take_proposals(&mut self, now: Instant, joins: bool) {
        if let Some(arrived) = self.inbox.first_arrival.lock().take() {
            self.pacing.on_first_command(arrived);
        }
        if !self.takes_proposals() || !(joins || self.may_batch(now)) {
            return;
        }
        let is_urgent = self.inbox.is_urgent.swap(false, Ordering::SeqCst);
        let mut count = 0;
        for Proposal { group, term, command, reply } in self.proposals.try_iter() {
            self.inbox.bytes.fetch_sub(command.len(), Ordering::Relaxed);
            self.engine.propose(group, command, term, reply);
            count += 1;
            if count == POLL_INPUTS_MAX {
                self.inbox.is_urgent.store(true, Ordering::SeqCst);
                break;
            }
        }
        if count > 0 || joins {
            self.pacing.on_batch(now, count, is_urgent);
        }
        self.inbox.poll_schedule.expect(self.pacing.expected_batch(now), self.has_peers);
    }

    fn take_event(&mut self, event: Event<M>) -> Result<(), NodeError> {
        match event {
            Event::Barrier(group, reply) => self.engine.read_barrier(group, reply),
            Event::Membership(group, changes, reply) => {
                self.engine.change_membership(group, &changes, reply);
            }
            Event::Transfer(group, to) => self.engine.transfer_leader(group, to),
            Event::View(group, index, reply) => self.engine.view_at(group, index, reply),
            Event::EndTerm(group, term) => self.engine.end_term(group, term),
            Event::Create(group, new) => {
                let replica = new.id;
                if !self.engine.add(group, *new) {
                    tracing::warn!(partition = %group, %replica, "this node already has a replica");
                }
            }
            Event::Destroy(group, replica) => self.engine.destroy(group, replica),
            Event::Messages(envelope) => self.engine.receive(envelope),
            Event::Disconnected(node) => self.engine.on_disconnected(node),
            Event::Written(token, Ok(())) => {
                self.engine.on_persisted(token);
                let is_busy = !self.proposals.is_empty() || self.engine.has_queued_changes();
                if self.pacing.on_write_finished(Instant::now(), is_busy) {
                    self.engine.hold_writes(true);
                }
            }
            Event::Written(
                token,
                Err(
                    error @ (NodeError::Log(LogError::Full { .. })
                    | NodeError::Storage(StorageError::Engine { full: true, .. })),
                ),
            ) => {
                tracing::error!(%error, "no room for the log, will try again");
                self.engine.on_write_refused(token);
            }
            Event::Written(_, Err(error)) => return Err(error),
            Event::Flushed(result) => self.engine.on_flushed(result),
            Event::Snapshots(out) => self.take_snapshots(out),
            Event::StorageFull(full) => self.engine.set_storage_full(full),
            Event::SpaceLow(is_low) => self.engine.set_space_low(is_low),
            Event::Draining(draining) => self.engine.set_draining(draining),
            Event::Bridge(is_bridge) => self.engine.set_bridge(is_bridge),
            Event::Stop => {
                self.stopping.get_or_insert(0);
                self.engine.set_draining(true);
            }
        }
        Ok(())
    }

    fn take_snapshots(&mut self, out: SnapshotOutput) {
        for (group, replica, result) in out.fetched {
            self.engine.on_fetched(group, replica, result);
        }
        for group in out.deleted {
            self.engine.on_deleted(group);
        }
        for (group, index) in out.serving {
            self.engine.on_serving(group, index);
        }
        self.send(out.messages);
    }

    /// Whether no proposer waits and no group needs this node as its leader.
    fn may_stop(&self) -> bool {
        self.engine.is_idle() && self.engine.may_write() && !self.engine.leads_replicated_group()
    }

    fn send(&mut self, messages: Vec<(NodeId, PeerMessage)>) {
        if messages.is_empty() {
            return;
        }
        self.has_peers = true;
        let sender = Sender { may_wait: self.pacing.may_wait(), ..self.engine.sender() };
        let mut by_node: BTreeMap<NodeId, Vec<PeerMessage>> = BTreeMap::new();
        for (to, message) in messages {
            by_node.entry(to).or_default().push(message);
        }
        for (to, messages) in by_node {
            if !self.transport.send(to, Envelope { sender, messages }) {
                self.engine.on_unreachable(to);
            }
        }
    }

    /// Executes an output of the engine. Returns whether the engine must be polled again immediately.
    fn execute(&mut self, out: OutputOf<M>) -> Result<bool, NodeError> {
        if let Some(request) = out.write {
            // Does not block: the engine issues the next write only after the result of the previous one.
            self.writer.send(request).map_err(|_| thread_ended_error("log writer"))?;
        }
        self.send(out.messages);
        // Before the answers, so that the published index includes every acknowledged entry.
        for (group, index) in out.progress {
            publish_if_changed(&self.views.of(group).applied, index);
        }
        let has_answers = !out.completions.is_empty() || !out.done.is_empty();
        for (reply, result) in out.completions {
            reply.answer(result);
        }
        for (reply, result) in out.done {
            // The caller may no longer be interested.
            let _ = reply.send(result);
        }
        if has_answers {
            self.inbox.poll_schedule.on_answers();
        }
        for (group, leadership) in out.leadership {
            tracing::debug!(
                partition = %group,
                term = leadership.term,
                leader = leadership.leader.map(|node| node.0),
                leading = leadership.leading,
                "leadership changed"
            );
            let view = self.views.of(group);
            *view.status.lock() = self.engine.status(group).unwrap_or_default();
            view.leadership.send_replace(leadership);
        }
        if out.flush {
            self.flush_jobs.send(FlushJob::Flush).map_err(|_| thread_ended_error("flush"))?;
        }
        if !out.compact.is_empty() {
            self.flush_jobs
                .send(FlushJob::Compact(out.compact))
                .map_err(|_| thread_ended_error("flush"))?;
        }
        let fetches = out.fetch.into_iter().map(SnapshotCommand::Fetch);
        for command in fetches.chain(out.delete.into_iter().map(SnapshotCommand::Delete)) {
            self.snapshots.send(command).map_err(|_| thread_ended_error("snapshot"))?;
        }
        Ok(out.more)
    }

    pub(super) fn publish_statuses(&mut self) {
        let is_complete = self.engine.has_sent_heartbeats();
        let mut lag = 0;
        for (group, status) in self.engine.take_statuses() {
            // A replica that moves to another node lags for as long as that takes.
            let voters = status.lag.iter().filter(|(replica, _)| {
                status.members.voters.iter().any(|voter| voter.node() == replica.node())
            });
            lag = voters.filter_map(|(_, lag)| *lag).fold(lag, u64::max);
            let view = self.views.of(group);
            // It also changes without an entry: at the start, and when the replica is replaced.
            publish_if_changed(&view.applied, status.applied);
            *view.status.lock() = status;
        }
        if is_complete {
            crate::metrics::set_lag(lag);
        }
    }
}

fn thread_ended_error(thread: &'static str) -> NodeError {
    NodeError::Thread { thread, message: "it has ended".into() }
}
