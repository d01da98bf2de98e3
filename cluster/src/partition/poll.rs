//! Implements [`Engine::poll`]: processes the inputs since the last poll.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::defect::Defect;
use super::engine::{Engine, InFlight};
use super::error::{Fault, NodeError, ProposeError};
use super::group::Group;
use super::limits::{COSTLY_COMMANDS_FULL, LOG_READ_BYTES_MAX, WRITE_BYTES_FULL};
use super::output::{Output, WriteRequest, WriteToken};
use crate::log::{GroupWrite, LogWrite};
use crate::machine::{NodeId, StateMachine};

/// The conditions that apply to all groups during one poll.
#[derive(Clone, Copy)]
struct PollContext {
    /// See [`Engine::may_write`].
    may_write: bool,
    /// The state store accepts writes.
    has_room: bool,
    /// State writes that failed on a full disk should be retried.
    retry_stalled: bool,
}

impl<M: StateMachine, P, D> Engine<M, P, D> {
    /// The work to do now. An error means that the node must stop.
    pub fn poll(&mut self) -> Result<Output<M::Outcome, P, D>, NodeError> {
        for slot in std::mem::take(&mut self.waiting_for_storage) {
            self.mark_dirty(slot);
        }
        let mut dirty = std::mem::take(&mut self.dirty);
        let context = PollContext {
            may_write: self.may_write(),
            has_room: self.shared.state.has_room(),
            retry_stalled: std::mem::take(&mut self.retry_stalled),
        };
        self.process_inputs(&mut dirty, context);
        if context.may_write && !self.is_gathering {
            // Groups take turns. Otherwise the first ones would fill every write of an overloaded node.
            if let Some(first) = self.first_unwritten.take() {
                dirty.sort_unstable_by_key(|&slot| (slot < first, slot));
            }
            self.begin_write(&dirty, context.has_room);
        }
        self.apply_in_turns(dirty, context.has_room);
        self.attach_commits();
        self.out.has_unannounced_commits = !self.unannounced.is_empty();
        self.out.more = !self.dirty.is_empty();
        let groups = &self.slots;
        if self.compaction.begin_flush(self.peers.has_unstored_changes, || Self::positions(groups))
        {
            self.out.flush = true;
            if let Err(error) = self.peers.store(&*self.shared.state) {
                tracing::warn!(%error, "cannot store the log positions of other nodes");
            }
        }
        match self.fatal.take() {
            Some(error) => Err(error),
            None => Ok(std::mem::take(&mut self.out)),
        }
    }

    /// Processes the inputs of the groups. Those that read the log for a follower take turns.
    fn process_inputs(&mut self, dirty: &mut [usize], context: PollContext) {
        self.shared.read_budget.store(LOG_READ_BYTES_MAX, Ordering::Relaxed);
        if let Some(first) = self.first_unread.take() {
            dirty.sort_unstable_by_key(|&slot| (slot < first, slot));
        }
        for &mut slot in dirty {
            self.slots[slot].is_dirty = false;
            self.slots[slot].has_new_status = true;
            self.with(slot, |group, out| group.process_inputs(context, out));
            if self.shared.read_budget.load(Ordering::Relaxed) == 0 {
                self.first_unread.get_or_insert(slot + 1);
            }
        }
    }

    /// Applies committed entries until the poll is full, and lists the groups that have work left.
    fn apply_in_turns(&mut self, mut dirty: Vec<usize>, has_room: bool) {
        // A poll that starts a log write leaves applying to the next poll, so that the write starts as early as
        // possible.
        let may_apply = has_room && self.out.write.is_none();
        if let Some(first) = self.first_unapplied.take_if(|_| may_apply) {
            dirty.sort_unstable_by_key(|&slot| (slot < first, slot));
        }
        let mut costly = 0;
        for slot in dirty {
            let has_turn = may_apply && costly < COSTLY_COMMANDS_FULL;
            let has_more = self.with(slot, |group, out| {
                // Its commands and its log write have waited, and may continue in the next poll.
                let was_behind = has_turn && group.is_behind();
                if has_turn && group.wants_apply() {
                    costly += group.apply_round(out)?;
                    out.applied += 1;
                    group.observe_leadership(out);
                }
                group.trim_tail();
                group.offer_snapshot();
                Ok((was_behind || group.has_more(), group.wants_apply()))
            });
            if costly >= COSTLY_COMMANDS_FULL {
                self.first_unapplied.get_or_insert(slot + 1);
            }
            match has_more {
                Some((true, _)) => self.mark_dirty(slot),
                Some((false, true)) if has_room => self.mark_dirty(slot),
                // An immediate poll could not apply the entries either.
                Some((false, true)) => self.waiting_for_storage.push(slot),
                Some((false, false)) | None => {}
            }
            self.list_later_work(slot);
        }
    }

    /// Whether a log write can start. Otherwise, new commands can only be queued.
    pub fn may_write(&self) -> bool {
        self.in_flight.is_none() && !self.holds_writes
    }

    /// Whether a log write is in flight.
    pub fn is_writing(&self) -> bool {
        self.in_flight.is_some()
    }

    /// Sets whether the next log write must wait, so that more changes share it.
    pub fn hold_writes(&mut self, holds: bool) {
        self.holds_writes = holds;
        if !holds {
            self.mark_queued_dirty();
        }
    }

    /// Like [`hold_writes`](Self::hold_writes), but leaders still make entries of their commands, and send them.
    pub fn set_gathering(&mut self, is_gathering: bool) {
        if std::mem::replace(&mut self.is_gathering, is_gathering) && !is_gathering {
            self.mark_queued_dirty();
        }
    }

    /// Whether changes wait for the next log write.
    pub fn has_queued_changes(&self) -> bool {
        let slots = self.queued.iter().chain(&self.dirty);
        slots.filter_map(|slot| self.at(*slot)).any(Group::has_queued_changes)
    }

    pub(super) fn mark_queued_dirty(&mut self) {
        for slot in std::mem::take(&mut self.queued) {
            self.mark_dirty(slot);
        }
    }

    /// Remembers the work that a poll has left in a group, so that nothing has to search all groups for it.
    fn list_later_work(&mut self, slot: usize) {
        if self.at(slot).is_some_and(Group::has_queued_changes) {
            self.queued.insert(slot);
        }
        if self.at(slot).is_some_and(Group::has_unannounced_commit) {
            self.unannounced.insert(slot);
        }
    }

    /// Whether committed entries wait until the state store accepts writes. If so, poll again after a short pause.
    pub fn waits_for_storage(&self) -> bool {
        !self.waiting_for_storage.is_empty()
    }

    /// Fails all waiting requests, because the node stops.
    pub fn refuse_all(&mut self) -> Output<M::Outcome, P, D> {
        for slot in 0..self.slots.len() {
            self.with(slot, |group, out| {
                group.refuse_all(ProposeError::Stopped, out);
                Ok(())
            });
        }
        std::mem::take(&mut self.out)
    }

    fn begin_write(&mut self, dirty: &[usize], has_room: bool) {
        let stores_rollback = match self.store_rolled_back_replicas() {
            Ok(stores_rollback) => stores_rollback,
            Err(error) => {
                tracing::error!(%error, "cannot store the list of rolled-back replicas, will try again");
                return;
            }
        };
        let mut write = LogWrite::default();
        let mut replicas = Vec::new();
        let mut flush_state_first = stores_rollback;
        let mut bytes = 0;
        let removed = std::mem::take(&mut self.removals);
        for &slot in &removed {
            let remove = GroupWrite { remove: true, ..GroupWrite::default() };
            write.groups.push((self.slots[slot].id, remove));
        }
        for &slot in dirty {
            if bytes >= WRITE_BYTES_FULL {
                self.first_unwritten = Some(slot);
                break;
            }
            if has_room
                && self
                    .at(slot)
                    .is_some_and(|group| group.is_behind() && group.persistence.may_delay_write())
            {
                continue;
            }
            let part = self.with(slot, |group, _| Ok((group.replica, group.begin_write())));
            if let Some((replica, Some(part))) = part {
                flush_state_first |= part.reset_to.is_some();
                bytes += part.entries.iter().map(|entry| entry.data.len() as u64).sum::<u64>();
                write.groups.push((self.slots[slot].id, part));
                replicas.push((slot, replica));
            }
        }
        if write.groups.is_empty() && !stores_rollback && !self.compaction.wants_write {
            return;
        }
        self.compaction.on_write(bytes);
        let token = WriteToken(self.next_token);
        self.next_token += 1;
        let defects = self.shared.config.defects;
        flush_state_first &= !defects.has(Defect::LogBeforeState);
        let request = WriteRequest { token, flush_state_first, write: Arc::new(write) };
        self.out.write = Some(request.clone());
        if defects.has(Defect::AckBeforeSync) {
            for (slot, _) in replicas.drain(..) {
                self.with(slot, |group, out| {
                    group.finish_write(out);
                    Ok(())
                });
                self.mark_dirty(slot);
            }
        }
        self.in_flight = Some(InFlight { request, replicas, removed, refused: false, ticks: 0 });
    }
}

impl<M: StateMachine, P, D> Group<M, P, D> {
    fn process_inputs(
        &mut self,
        context: PollContext,
        out: &mut Output<M::Outcome, P, D>,
    ) -> Result<(), Fault> {
        if context.retry_stalled {
            self.retry_stalled(out)?;
        }
        self.continue_fetch(out)?;
        for read in self.raft.store().take_postponed() {
            self.raft.on_entries_fetched(read);
        }
        self.request_read_index();
        self.handle_readies(out)?;
        if context.may_write {
            self.propose_queued(context.has_room, out);
            self.handle_readies(out)?;
        }
        self.observe_leadership(out);
        Ok(())
    }

    /// Whether the group needs another poll immediately, apart from applying entries.
    fn has_more(&self) -> bool {
        self.raft.has_ready() || self.raft.store().has_postponed() || self.wants_read_index()
    }

    /// Whether a poll after a tick would find nothing to do.
    pub(super) fn is_quiet(&self) -> bool {
        !self.has_more()
            && !self.has_queued_changes()
            && !self.wants_apply()
            && self.stalled.is_none()
            && self.fetching.is_none()
    }

    /// Stops the pipelines of appends to these nodes.
    pub(super) fn probe(&mut self, nodes: &BTreeSet<NodeId>) {
        if self.leads() && !nodes.is_empty() {
            let members = Arc::clone(&self.members);
            let there = members.replicas().filter(|replica| nodes.contains(&replica.node()));
            there.for_each(|replica| self.raft.report_unreachable(replica.0));
        }
    }
}
