//! Runs committed entries through the state machine and writes the changes together with the applied index.

use std::sync::Arc;

use prost11::Message as _;
use raft::eraftpb::{ConfChange, ConfChangeV2};
use raft::{INVALID_ID, StateRole};

use super::batch;
use super::defect::Defect;
use super::error::{Fault, NodeError, ProposeError, ReplicaError};
use super::group::Group;
use super::limits::{APPLY_BYTES_MAX, COSTLY_COMMANDS_FULL};
use super::membership::Membership;
use super::output::Output;
use super::record::Applied;
use crate::log::{EntryKind, LogEntry};
use crate::machine::{ApplyContext, StateMachine};
use crate::storage::{Change, StateTx, StorageError};

/// The state changes of some entries, and the results that their proposers get after the changes are written.
pub(crate) struct Batch<O, P> {
    changes: Vec<Change>,
    applied: Applied,
    answers: Vec<(P, Result<O, ProposeError>)>,
    /// The disk was full, so the proposers have already got `OutcomeUnknown`.
    is_answered: bool,
    /// The number of costly commands.
    costly: usize,
}

impl<M: StateMachine, P, D> Group<M, P, D> {
    /// Whether entries wait to be applied.
    pub(super) fn wants_apply(&self) -> bool {
        self.applied.index < self.committed && self.fetching.is_none() && self.stalled.is_none()
    }

    /// Whether entries are committed faster than they are applied. The replica then neither proposes nor stores new ones, so
    /// that the backlog stays in the bounded queue of the leader, where it does not delay a successor.
    pub(super) fn is_behind(&self) -> bool {
        self.full_turn_bytes.is_some() && self.wants_apply()
    }

    /// Applies one round of committed entries, and returns the number of their costly commands. If the disk is full, the changes are
    /// kept for [`retry_stalled`](Self::retry_stalled).
    pub(super) fn apply_round(
        &mut self,
        out: &mut Output<M::Outcome, P, D>,
    ) -> Result<usize, Fault> {
        let last = self.views.limit(self.committed, self.applied.index);
        let low = self.applied.index + 1;
        let high = last + 1;
        // Entries beyond the turn would be read in vain, perhaps from the disk.
        let bytes_max =
            self.full_turn_bytes.map_or(APPLY_BYTES_MAX, |bytes| APPLY_BYTES_MAX.min(2 * bytes));
        let entries = self.raft.store().read(low, high, bytes_max)?;
        let batch = self.run(&entries, out)?;
        let (costly, index) = (batch.costly, batch.applied.index);
        let done = entries.iter().take_while(|entry| entry.index <= index);
        self.full_turn_bytes = (costly >= COSTLY_COMMANDS_FULL && index < last)
            .then(|| done.map(|entry| entry.data.len() as u64).sum());
        self.write(batch, out).map(|()| costly)
    }

    /// Retries the write of a batch that failed on a full disk.
    pub(super) fn retry_stalled(
        &mut self,
        out: &mut Output<M::Outcome, P, D>,
    ) -> Result<(), Fault> {
        match self.stalled.take() {
            Some(batch) => self.write(batch, out),
            None => Ok(()),
        }
    }

    fn run(
        &mut self,
        entries: &[LogEntry],
        out: &mut Output<M::Outcome, P, D>,
    ) -> Result<Batch<M::Outcome, P>, Fault> {
        let shared = Arc::clone(&self.shared);
        let mut tx = StateTx::new(&*shared.state, self.id);
        let mut answers = Vec::new();
        let mut applied = self.applied.clone();
        let mut costly = 0;
        for entry in entries {
            if costly >= COSTLY_COMMANDS_FULL {
                break;
            }
            if entry.index != applied.index + 1 {
                let what = format!("entry {} follows {} in the log", entry.index, applied.index);
                return Err(ReplicaError::Inconsistent(what).into());
            }
            match entry.kind {
                EntryKind::Normal => costly += self.run_commands(entry, &mut tx, &mut answers)?,
                // The other members of an orphaned group are lost, so old membership changes must not add them again.
                EntryKind::ConfChange | EntryKind::ConfChangeV2
                    if self.shared.config.orphaned.contains(&self.id) => {}
                EntryKind::ConfChange | EntryKind::ConfChangeV2 => {
                    self.run_membership(entry, &mut applied, out)?;
                }
            }
            applied.index = entry.index;
            applied.term = entry.term;
        }
        let mut changes = tx.into_changes();
        let applies_twice = self.defects().has(Defect::ApplyTwice);
        changes.push(if applies_twice { &self.applied } else { &applied }.put(self.id));
        Ok(Batch { changes, applied, answers, is_answered: false, costly })
    }

    /// Returns the number of costly commands.
    fn run_commands(
        &mut self,
        entry: &LogEntry,
        tx: &mut StateTx<'_>,
        answers: &mut Vec<(P, Result<M::Outcome, ProposeError>)>,
    ) -> Result<usize, Fault> {
        let index = entry.index;
        let defects = self.defects();
        if batch::has_obsolete_format(&entry.data) {
            return Err(ReplicaError::ObsoleteFormat { index }.into());
        }
        let batch = batch::decode(entry.data.clone()).ok_or_else(|| {
            ReplicaError::Inconsistent(format!("log entry {index} does not decode"))
        })?;
        let known = M::COMMANDS_VERSION;
        if batch.version > known {
            let version = batch.version;
            return Err(ReplicaError::NewerCommands { index, version, known }.into());
        }
        self.shared.config.commands_version.raise(batch.version);
        let waiting = self.proposals.on_applied(index, entry.term, defects, |reply| {
            answers.push((reply, Err(ProposeError::Dropped)));
        });
        if batch.commands.is_empty() || index <= self.skipped_to {
            return Ok(0);
        }
        let context = ApplyContext {
            group: self.id,
            index,
            term: entry.term,
            commands_version: batch.version,
        };
        let outcomes =
            self.machine.apply(context, &batch.commands, tx).map_err(ReplicaError::apply(index))?;
        if outcomes.len() != batch.commands.len() {
            let what = format!(
                "the state machine gave {} outcomes for {} commands of entry {index}",
                outcomes.len(),
                batch.commands.len(),
            );
            return Err(ReplicaError::Inconsistent(what).into());
        }
        if let Some(replies) = waiting {
            answers.extend(replies.into_iter().zip(outcomes.into_iter().map(Ok)));
        }
        Ok(batch.commands.iter().filter(|command| M::is_costly(command)).count())
    }

    fn run_membership(
        &mut self,
        entry: &LogEntry,
        applied: &mut Applied,
        out: &mut Output<M::Outcome, P, D>,
    ) -> Result<(), Fault> {
        let result = match entry.kind {
            EntryKind::ConfChange => {
                let change =
                    ConfChange::decode(&*entry.data).map_err(|_| undecodable_change(entry))?;
                self.raft.apply_conf_change(&change)
            }
            EntryKind::ConfChangeV2 | EntryKind::Normal => {
                let change =
                    ConfChangeV2::decode(&*entry.data).map_err(|_| undecodable_change(entry))?;
                self.raft.apply_conf_change(&change)
            }
        };
        let answer = match result {
            Ok(mut members) => {
                // Raft keeps sets; stored bytes must not depend on their order.
                for replicas in [
                    &mut members.voters,
                    &mut members.learners,
                    &mut members.voters_outgoing,
                    &mut members.learners_next,
                ] {
                    replicas.sort_unstable();
                }
                self.members = Arc::new(Membership::of(&members));
                self.members_index = entry.index;
                // Syncs the commit index. If a crash made all replicas forget that this change is committed, the new
                // members could not elect a leader.
                if !self.defects().has(Defect::ForgetMembers) {
                    self.persistence.sync_commit();
                }
                applied.members = members;
                Ok(())
            }
            Err(error) => {
                // Every replica has the same configuration here and refuses the same change.
                tracing::warn!(partition = %self.id, index = entry.index, %error, "membership change has no effect");
                Err(ProposeError::Dropped)
            }
        };
        // A new replica would refuse a snapshot that does not list it.
        self.raft.store().offer(None);
        let raft = &mut self.raft.raft;
        if raft.state == StateRole::Leader && !raft.promotable() {
            let term = raft.term;
            raft.become_follower(term, INVALID_ID);
        }
        self.timeout.reset();
        self.pin_election_timeout();
        if let Some(waiter) = self.member_waiter.take() {
            if waiter.index > entry.index {
                self.member_waiter = Some(waiter);
            } else {
                let same = waiter.index == entry.index && waiter.term == entry.term;
                let answer = if same { answer } else { Err(ProposeError::Dropped) };
                out.done.push((waiter.reply, answer));
            }
        }
        Ok(())
    }

    fn write(
        &mut self,
        mut batch: Batch<M::Outcome, P>,
        out: &mut Output<M::Outcome, P, D>,
    ) -> Result<(), Fault> {
        match self.shared.state.write(&batch.changes) {
            Ok(()) => {}
            Err(StorageError::Engine { full: true, message }) => {
                if !std::mem::replace(&mut batch.is_answered, true) {
                    tracing::error!(partition = %self.id, %message, "no room for applied state, will try again");
                    let replies = batch.answers.drain(..).map(|(reply, _)| reply);
                    out.completions
                        .extend(replies.map(|reply| (reply, Err(ProposeError::OutcomeUnknown))));
                    self.abandon_waiters(out);
                }
                self.stalled = Some(batch);
                return Ok(());
            }
            // All replicas share the store, so a failed write stops the node.
            Err(source) => {
                return Err(Fault::Node(NodeError::Storage(source)));
            }
        }
        self.applied = batch.applied;
        self.machine.on_commit();
        self.views
            .on_applied(self.id, self.applied.index, &*self.shared.state)
            .map_err(ReplicaError::from)?;
        out.progress.push((self.id, self.applied.index));
        out.completions.extend(batch.answers);
        self.barriers.on_applied(self.applied.index, |reply| out.done.push((reply, Ok(()))));
        self.advance_applied();
        Ok(())
    }
}

fn undecodable_change(entry: &LogEntry) -> ReplicaError {
    ReplicaError::Inconsistent(format!("membership change {} does not decode", entry.index))
}
