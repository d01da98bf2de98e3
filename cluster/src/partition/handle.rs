//! Access to one partition from the rest of the process.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, AtomicUsize, Ordering};
use std::sync::mpsc::{self, SyncSender};
use std::time::{Duration, Instant};

use bytes::Bytes;
use crossbeam_channel::{Sender, TrySendError};
use parking_lot::Mutex;
use tokio::sync::{oneshot, watch};

use super::config::WrittenVersion;
use super::driver::{DoneReply, Event, Proposal, ProposalReply};
use super::error::ProposeError;
use super::limits::{BATCH_BYTES_FULL, INBOX_BYTES_MAX, LEASE_TICKS, TICK};
use super::membership::MemberChange;
use super::output::{GroupStatus, Leadership};
use super::poll_schedule::PollSchedule;
use super::views::ViewResult;
use super::wakeup::Wakeup;
use super::workers::SnapshotMessage;
use crate::machine::{GroupId, NodeId, StateMachine};

/// The published leadership and status of one group, shared by all its handles.
#[derive(Default)]
pub(super) struct GroupView {
    pub(super) leadership: watch::Sender<Leadership>,
    pub(super) applied: watch::Sender<u64>,
    pub(super) status: Mutex<GroupStatus>,
}

/// The views of all groups. They are created on demand and never removed.
#[derive(Default)]
pub(super) struct Views(Mutex<BTreeMap<GroupId, Arc<GroupView>>>);

impl Views {
    pub(super) fn of(&self, group: GroupId) -> Arc<GroupView> {
        Arc::clone(self.0.lock().entry(group).or_default())
    }
}

/// Sets a watched value that changes with each batch. Without receivers, this saves the many locks of a notification.
pub fn publish_if_changed<T: Copy + PartialEq>(sender: &watch::Sender<T>, value: T) {
    // A receiver that is not counted yet can read the value only after this function has released it.
    sender.send_if_modified(|known| {
        std::mem::replace(known, value) != value && sender.receiver_count() > 0
    });
}

/// Whether a command may wait for others, so that they share one batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Urgency {
    /// On a busy node, the command waits up to [`BATCH_INTERVAL`](super::limits::BATCH_INTERVAL).
    MayWait = 1,
    /// The command starts a batch, together with all that wait.
    Urgent = 2,
}

/// The value of [`Inbox::wakes_from`] while no proposal wakes the engine thread.
pub(super) const WAKES_NEVER: u8 = u8::MAX;

/// Passes events to the engine thread, and wakes it.
pub(super) struct EventSender<M> {
    /// A channel of the standard library, because it is cheaper than those of crossbeam.
    pub(super) channel: SyncSender<Event<M>>,
    pub(super) wakeup: Arc<Wakeup>,
}

impl<M> EventSender<M> {
    /// Waits while the channel is full. Returns `false` if the engine thread has ended.
    pub(super) fn send(&self, event: Event<M>) -> bool {
        let is_sent = self.channel.send(event).is_ok();
        self.wakeup.notify();
        is_sent
    }

    pub(super) fn try_send(&self, event: Event<M>) -> Result<(), ProposeError> {
        self.channel.try_send(event).map_err(|error| match error {
            mpsc::TrySendError::Full(_) => ProposeError::Busy,
            mpsc::TrySendError::Disconnected(_) => ProposeError::Stopped,
        })?;
        self.wakeup.notify();
        Ok(())
    }
}

impl<M> Clone for EventSender<M> {
    fn clone(&self) -> Self {
        Self { channel: self.channel.clone(), wakeup: Arc::clone(&self.wakeup) }
    }
}

/// The inputs of the engine thread.
pub(super) struct Inbox<M: StateMachine> {
    pub(super) proposals: Sender<Proposal<M::Outcome>>,
    /// The lowest [`Urgency`] with which a proposal must wake the thread.
    pub(super) wakes_from: AtomicU8,
    /// Whether `proposals` must not wait for the next batch.
    pub(super) is_urgent: AtomicBool,
    pub(super) poll_schedule: PollSchedule,
    pub(super) version: WrittenVersion,
    /// The time at which `proposals` got a command while it was empty. The engine thread takes it.
    pub(super) first_arrival: Mutex<Option<Instant>>,
    pub(super) events: EventSender<M>,
    pub(super) snapshots: Sender<SnapshotMessage>,
    /// Bytes of the commands in `proposals`.
    pub(super) bytes: AtomicUsize,
    /// [`uptime`] of the last tick, in milliseconds.
    pub(super) ticked_at: AtomicU64,
    pub(super) views: Arc<Views>,
}

/// Time since the machine started. Unlike `Instant`, it includes the time in which the machine was suspended.
pub(super) fn uptime() -> Duration {
    let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    #[cfg(target_os = "linux")]
    const CLOCK: libc::clockid_t = libc::CLOCK_BOOTTIME;
    #[cfg(not(target_os = "linux"))]
    const CLOCK: libc::clockid_t = libc::CLOCK_MONOTONIC;
    // SAFETY: the call writes into the struct that it gets. It cannot fail with a clock that exists.
    unsafe { libc::clock_gettime(CLOCK, &mut time) };
    Duration::new(time.tv_sec as u64, time.tv_nsec as u32)
}

/// One partition of this node. Cheap to clone; its methods do not block.
pub struct PartitionHandle<M: StateMachine> {
    pub(super) group: GroupId,
    pub(super) inbox: Arc<Inbox<M>>,
    pub(super) view: Arc<GroupView>,
}

impl<M: StateMachine> Clone for PartitionHandle<M> {
    fn clone(&self) -> Self {
        Self { group: self.group, inbox: Arc::clone(&self.inbox), view: Arc::clone(&self.view) }
    }
}

impl<M: StateMachine> PartitionHandle<M> {
    /// The partition.
    pub fn group(&self) -> GroupId {
        self.group
    }

    /// The version with which this node writes commands. It is the same for all partitions.
    pub fn commands_version(&self) -> &WrittenVersion {
        &self.inbox.version
    }

    /// A handle to another partition of the same node.
    pub fn sibling(&self, group: GroupId) -> Self {
        Self { group, inbox: Arc::clone(&self.inbox), view: self.inbox.views.of(group) }
    }

    /// Proposes a command. The receiver gets the outcome when the command is durable on a quorum and applied here, or
    /// an error. A channel that closes without a result means the same as [`ProposeError::Stopped`].
    ///
    /// # Errors
    /// `Busy` if the inbox of the engine is full, `Stopped` if the node does not run.
    #[allow(clippy::type_complexity)]
    pub fn propose(
        &self,
        command: Bytes,
    ) -> Result<oneshot::Receiver<Result<M::Outcome, ProposeError>>, ProposeError> {
        let (reply, answer) = oneshot::channel();
        let reply = ProposalReply::Channel(reply);
        self.submit(command, None, Urgency::Urgent, reply).map_err(|(_, error)| error)?;
        Ok(answer)
    }

    /// Like [`propose`](Self::propose), but calls `reply` once with the result. It runs on the engine thread, or on
    /// this thread if the inbox refuses the command, so it must be quick and must not block.
    pub fn propose_with(
        &self,
        command: Bytes,
        reply: Box<dyn FnOnce(Result<M::Outcome, ProposeError>) + Send>,
    ) {
        self.propose_in(None, Urgency::Urgent, command, reply);
    }

    /// Like [`propose_with`](Self::propose_with), for a command that is valid only while this node leads in `term`.
    /// After a change of leadership it is refused with `NotLeader`, even if this node leads again.
    pub fn propose_in(
        &self,
        term: Option<u64>,
        urgency: Urgency,
        command: Bytes,
        reply: Box<dyn FnOnce(Result<M::Outcome, ProposeError>) + Send>,
    ) {
        if let Err((reply, error)) = self.submit(command, term, urgency, ProposalReply::Call(reply))
        {
            reply.answer(Err(error));
        }
    }

    /// Answers when this node leads and has applied everything that was acknowledged before this call. Reads from the
    /// store are linearizable then.
    ///
    /// # Errors
    /// `Busy` if the inbox of the engine is full, `Stopped` if the node does not run.
    pub fn read_barrier(
        &self,
    ) -> Result<oneshot::Receiver<Result<(), ProposeError>>, ProposeError> {
        let (reply, answer) = oneshot::channel();
        self.send(Event::Barrier(self.group, reply))?;
        Ok(answer)
    }

    /// Changes the replicas of the partition; answered when the change is applied here.
    ///
    /// # Errors
    /// As [`read_barrier`](Self::read_barrier).
    pub fn change_membership(
        &self,
        changes: Vec<MemberChange>,
    ) -> Result<oneshot::Receiver<Result<(), ProposeError>>, ProposeError> {
        let (reply, answer): (DoneReply, _) = oneshot::channel();
        self.send(Event::Membership(self.group, changes, reply))?;
        Ok(answer)
    }

    /// Asks the voter on another node to lead; watch [`leadership`](Self::leadership) for the result.
    ///
    /// # Errors
    /// As [`read_barrier`](Self::read_barrier).
    pub fn transfer_leader(&self, to: NodeId) -> Result<(), ProposeError> {
        self.send(Event::Transfer(self.group, to))
    }

    /// See [`Engine::end_term`](super::Engine::end_term).
    ///
    /// # Errors
    /// As [`read_barrier`](Self::read_barrier).
    pub fn end_term(&self, term: u64) -> Result<(), ProposeError> {
        self.send(Event::EndTerm(self.group, term))
    }

    /// Requests the state of this replica right after the log entry at `index`, so that replicas can be compared. If
    /// the replica has already applied later entries, the result is its applied index. The result arrives when the
    /// entry is applied, which may be never. The channel closes if this node has no replica, or if too many requests
    /// wait.
    ///
    /// # Errors
    /// As [`read_barrier`](Self::read_barrier).
    pub fn view_at(&self, index: u64) -> Result<oneshot::Receiver<ViewResult>, ProposeError> {
        let (reply, answer) = oneshot::channel();
        self.send(Event::View(self.group, index, reply))?;
        Ok(answer)
    }

    /// Subscribes to changes of the leadership.
    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        self.view.leadership.subscribe()
    }

    /// Subscribes to the applied index. On the leader, it includes every entry whose proposer has an answer.
    pub fn applied_index(&self) -> watch::Receiver<u64> {
        self.view.applied.subscribe()
    }

    /// See [`Leadership::is_complete`].
    pub fn is_complete(&self) -> bool {
        self.view.leadership.borrow().is_complete
    }

    /// Whether this node may act as the leader at this moment, for work that no log entry protects, such as a call of a
    /// webhook. After a pause of the process this is `false` before the engine has noticed the pause.
    pub fn is_leading(&self) -> bool {
        let ticked_at = Duration::from_millis(self.inbox.ticked_at.load(Ordering::Acquire));
        let lease = TICK * LEASE_TICKS as u32;
        self.view.leadership.borrow().leading && uptime().saturating_sub(ticked_at) < lease
    }

    /// The schedule of the threads that propose commands to this node.
    pub fn poll_schedule(&self) -> &PollSchedule {
        &self.inbox.poll_schedule
    }

    /// The term in which this node leads, as the engine published it last.
    pub fn led_term(&self) -> Option<u64> {
        let leadership = self.view.leadership.borrow();
        leadership.leading.then_some(leadership.term)
    }

    /// The status of this partition, at most one tick old.
    pub fn status(&self) -> GroupStatus {
        self.view.status.lock().clone()
    }

    fn submit(
        &self,
        command: Bytes,
        term: Option<u64>,
        urgency: Urgency,
        reply: ProposalReply<M::Outcome>,
    ) -> Result<(), (ProposalReply<M::Outcome>, ProposeError)> {
        let bytes = command.len();
        let before = self.inbox.bytes.fetch_add(bytes, Ordering::Relaxed);
        if before == 0 {
            *self.inbox.first_arrival.lock() = Some(Instant::now());
        }
        let result = if before + bytes > INBOX_BYTES_MAX {
            Err((reply, ProposeError::Busy))
        } else {
            let proposal = Proposal { group: self.group, term, command, reply };
            self.inbox.proposals.try_send(proposal).map_err(|error| match error {
                TrySendError::Full(proposal) => (proposal.reply, ProposeError::Busy),
                TrySendError::Disconnected(proposal) => (proposal.reply, ProposeError::Stopped),
            })
        };
        if let Err((_, error)) = &result {
            self.inbox.bytes.fetch_sub(bytes, Ordering::Relaxed);
            crate::metrics::count_refusal(error);
        } else {
            let is_full = before + bytes >= BATCH_BYTES_FULL;
            self.inbox.on_proposed(if is_full { Urgency::Urgent } else { urgency });
        }
        result
    }

    fn send(&self, event: Event<M>) -> Result<(), ProposeError> {
        self.inbox.events.try_send(event)
    }
}

impl<M: StateMachine> Inbox<M> {
    fn on_proposed(&self, urgency: Urgency) {
        if urgency == Urgency::Urgent {
            self.is_urgent.store(true, Ordering::SeqCst);
        }
        if urgency as u8 >= self.wakes_from.load(Ordering::SeqCst) {
            self.events.wakeup.notify();
        }
    }
}
