//! Creates and removes the replicas of a node. If one fails, the others continue.

use std::collections::HashMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use super::config::EngineConfig;
use super::engine::Engine;
use super::error::{Fault, NodeError, ProposeError, ReplicaError, panic_message};
use super::group::{Group, Shared};
use super::limits::TAILS_KEPT_BYTES;
use super::output::{GroupStatus, Leadership, Output};
use super::peers::Peers;
use super::record::Applied;
use super::recovery::{self, Plan};
use super::rollback::{allow_rolled_back_replica, rolled_back_replicas};
use crate::log::{GroupLog, LogStore};
use crate::machine::{GroupId, NodeId, ReplicaId, StateMachine};
use crate::storage::StateStore;

/// The replica of one group on this node.
pub(super) enum Replica<M: StateMachine, P, D> {
    Absent,
    Running(Box<Group<M, P, D>>),
    Failed {
        replica: ReplicaId,
        error: Arc<ReplicaError>,
    },
    /// Log and state are being deleted. `next` is the replica to create afterwards.
    Deleting {
        next: Option<NewReplica<M>>,
    },
}

/// A replica that waits for the deletion of earlier rows.
pub(super) struct NewReplica<M> {
    pub(super) id: ReplicaId,
    pub(super) machine: M,
    /// Set if it bootstraps the group as its only voter.
    pub(super) first_term: Option<u64>,
}

/// A group and its replica on this node, if there is one.
pub(super) struct Slot<M: StateMachine, P, D> {
    pub(super) id: GroupId,
    pub(super) is_dirty: bool,
    /// It was polled since its status was last taken.
    pub(super) has_new_status: bool,
    pub(super) replica: Replica<M, P, D>,
}

impl<M: StateMachine, P, D> Slot<M, P, D> {
    fn status(&self) -> Option<GroupStatus> {
        match &self.replica {
            Replica::Running(group) => Some(group.status()),
            Replica::Failed { replica, error } => Some(GroupStatus {
                replica: Some(*replica),
                leadership: Leadership { failed: true, ..Leadership::default() },
                failure: Some(Arc::clone(error)),
                ..GroupStatus::default()
            }),
            Replica::Absent | Replica::Deleting { .. } => None,
        }
    }
}

impl<M: StateMachine, P, D> Engine<M, P, D> {
    /// Recovers the given groups from their log and state. A founder bootstraps the groups that were never in its log.
    /// Groups whose only voter is on this node elect it immediately. A replica that cannot be recovered does not affect
    /// the others; see [`GroupStatus::failure`].
    pub fn open(
        config: EngineConfig,
        log: Arc<dyn LogStore>,
        state: Arc<dyn StateStore>,
        machines: Vec<(GroupId, M)>,
    ) -> Result<Self, NodeError> {
        if !(1..=NodeId::MAX.0).contains(&config.node.0) {
            let node = config.node.0;
            let max = NodeId::MAX.0;
            return Err(NodeError::Config(format!("node id {node} must be between 1 and {max}")));
        }
        let shared = Shared {
            config,
            log,
            state,
            queued_bytes: Arc::default(),
            read_budget: Arc::new(AtomicU64::new(0)),
            tail_kept_bytes: Default::default(),
            holds_commits: Default::default(),
        };
        let mut engine = Self::with_shared(shared);
        engine.peers = Peers::load(&*engine.shared.state).unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot read the stored log positions of the other nodes");
            Peers::default()
        });
        engine.rolled_back_replicas =
            rolled_back_replicas(&*engine.shared.state).unwrap_or_else(|error| {
                tracing::warn!(%error, "cannot read the list of rolled-back replicas");
                HashMap::new()
            });
        let known: HashMap<GroupId, GroupLog> = engine.shared.log.groups().into_iter().collect();
        for (id, machine) in machines {
            let slot = engine.slot(id);
            if !matches!(engine.slots[slot].replica, Replica::Absent) {
                return Err(NodeError::Config(format!("partition {id} is given twice")));
            }
            let node = engine.shared.config.node;
            let (replica, plan) = match known.get(&id) {
                Some(log) => {
                    let replica = log.replica.unwrap_or(ReplicaId::first(node));
                    (replica, engine.restore(id, replica, *log).map(Some))
                }
                // A group whose replica was removed must not be created again. Its state may have survived a crash.
                None if engine.shared.log.was_removed(id) => {
                    engine.slots[slot].replica = Replica::Deleting { next: None };
                    engine.out.delete.push(id);
                    continue;
                }
                None => (ReplicaId::first(node), engine.bootstrap(id)?),
            };
            let is_new = !known.contains_key(&id);
            let opened = match plan {
                Ok(None) => continue,
                Ok(Some(plan)) => Group::new(id, replica, machine, plan, is_new, &engine.shared),
                Err(error) => Err(error),
            };
            match opened {
                Ok(group) => engine.slots[slot].replica = Replica::Running(Box::new(group)),
                Err(error) => engine.fail_replica(slot, replica, error),
            }
            engine.mark_dirty(slot);
        }
        engine.report = engine.transfer_reason().report(0);
        engine.update_position();
        Ok(engine)
    }

    fn restore(
        &self,
        id: GroupId,
        replica: ReplicaId,
        known: GroupLog,
    ) -> Result<Plan, ReplicaError> {
        let is_orphaned = self.shared.config.orphaned.contains(&id);
        let orphan_term = self.shared.config.orphan_term;
        if self.rolled_back_replicas.get(&id) == Some(&replica) {
            if !is_orphaned {
                return Err(ReplicaError::RolledBack);
            }
            self.shared.state.write(&[allow_rolled_back_replica(id)])?;
        }
        let applied = Applied::load(id, &*self.shared.state)?;
        if is_orphaned
            && self.shared.config.orphans_start_empty
            && applied.is_none()
            && known.last_index == 0
        {
            let plan = Plan::bootstrap([]).make_only_voter(replica, orphan_term)?;
            self.shared.state.write(&[plan.applied.put(id)])?;
            return Ok(plan);
        }
        let plan = recovery::restore(id, known, applied, &*self.shared.log)?;
        if is_orphaned { plan.make_only_voter(replica, orphan_term) } else { Ok(plan) }
    }

    /// Bootstraps a group if this node is a founder. The outer error stops the node, the inner one only the replica.
    fn bootstrap(&self, id: GroupId) -> Result<Result<Option<Plan>, ReplicaError>, NodeError> {
        let founders = self.shared.config.founders.as_ref();
        let Some(founders) = founders.filter(|nodes| nodes.contains(&self.shared.config.node))
        else {
            return Ok(Ok(None));
        };
        match Applied::load(id, &*self.shared.state) {
            Err(error) => return Ok(Err(error.into())),
            Ok(Some(applied)) if !recovery::is_interrupted_bootstrap(&applied) => {
                let what = format!("state up to {} exists, but its log is lost", applied.index);
                return Ok(Err(ReplicaError::Inconsistent(what)));
            }
            Ok(_) => {}
        }
        let plan = Plan::bootstrap(founders.iter().copied().map(ReplicaId::first));
        self.shared.state.write(&[plan.applied.put(id)])?;
        Ok(Ok(Some(plan)))
    }

    /// Adds an empty replica of a group, which the leader will bring up to date as soon as it is a member. Rows of an
    /// earlier replica are deleted first. Returns `false` if this node still has a replica of the group.
    pub fn create(&mut self, group: GroupId, replica: ReplicaId, machine: M) -> bool {
        self.add(group, NewReplica { id: replica, machine, first_term: None })
    }

    pub(super) fn add(&mut self, group: GroupId, new: NewReplica<M>) -> bool {
        let slot = self.slot(group);
        let place = &mut self.slots[slot].replica;
        match place {
            Replica::Running(_) | Replica::Failed { .. } => return false,
            Replica::Deleting { next } => *next = Some(new),
            Replica::Absent => {
                *place = Replica::Deleting { next: Some(new) };
                self.out.delete.push(group);
            }
        }
        true
    }

    /// Deletes a replica with its log and state. Its group must have removed it before, unless its data is damaged.
    /// Does nothing if the node has another replica of the group by now.
    pub fn destroy(&mut self, group: GroupId, replica: ReplicaId) {
        let Some(&slot) = self.slot_of_group.get(&group) else { return };
        match &mut self.slots[slot].replica {
            Replica::Deleting { next } => {
                next.take_if(|next| next.id == replica);
                return;
            }
            Replica::Running(group) if group.replica == replica => {
                group.refuse_all(ProposeError::UnknownGroup, &mut self.out);
                group.machine.on_leadership_change(None);
            }
            Replica::Failed { replica: failed, .. } if *failed == replica => {}
            Replica::Absent | Replica::Running(_) | Replica::Failed { .. } => return,
        }
        self.slots[slot].replica = Replica::Deleting { next: None };
        self.removals.push(slot);
        self.out.leadership.push((group, Leadership::default()));
    }

    /// Reports that the state of a group is deleted, as [`Output::delete`] requested.
    pub fn on_deleted(&mut self, group: GroupId) {
        let Some(&slot) = self.slot_of_group.get(&group) else { return };
        let place = std::mem::replace(&mut self.slots[slot].replica, Replica::Absent);
        let next = match place {
            Replica::Deleting { next } => next,
            other => {
                self.slots[slot].replica = other;
                return;
            }
        };
        if let Some(NewReplica { id: replica, machine, first_term }) = next {
            let mut plan = Plan::empty();
            if let Some(term) = first_term {
                plan = Plan::bootstrap([replica]);
                plan.hard_state.term = plan.hard_state.term.max(term);
                if let Err(error) = self.shared.state.write(&[plan.applied.put(group)]) {
                    return self.fail_replica(slot, replica, error.into());
                }
            }
            match Group::new(group, replica, machine, plan, true, &self.shared) {
                Ok(group) => self.slots[slot].replica = Replica::Running(Box::new(group)),
                // The store is still damaged after the rows were deleted. It is rebuilt at the next start.
                Err(ReplicaError::Storage(error)) => {
                    self.fatal.get_or_insert(NodeError::Storage(error));
                }
                Err(error) => self.fail_replica(slot, replica, error),
            }
            self.mark_dirty(slot);
        }
    }

    /// Runs `work` on a running replica. If it fails or panics, only this replica stops.
    pub(super) fn with<R>(
        &mut self,
        slot: usize,
        work: impl FnOnce(&mut Group<M, P, D>, &mut Output<M::Outcome, P, D>) -> Result<R, Fault>,
    ) -> Option<R> {
        let Replica::Running(group) = &mut self.slots[slot].replica else { return None };
        let out = &mut self.out;
        let error = match catch_unwind(AssertUnwindSafe(|| work(group, out))) {
            Ok(Ok(result)) => return Some(result),
            Ok(Err(Fault::Replica(error))) => error,
            Ok(Err(Fault::Node(error))) => {
                self.fatal.get_or_insert(error);
                return None;
            }
            // Raft panics when it cannot read its log.
            Err(panic) => match group.raft.store().take_failure() {
                Some(error) => ReplicaError::Log(error),
                None => ReplicaError::Panicked(panic_message(&*panic)),
            },
        };
        group.refuse_all(ProposeError::UnknownGroup, out);
        group.machine.on_leadership_change(None);
        let replica = group.replica;
        self.fail_replica(slot, replica, error);
        None
    }

    pub(super) fn fail_replica(&mut self, slot: usize, replica: ReplicaId, error: ReplicaError) {
        let id = self.slots[slot].id;
        tracing::error!(partition = %id, %replica, %error, "this partition has stopped on this node");
        crate::metrics::count_replica_failure();
        let error = Arc::new(error);
        self.out.failed.push((id, Arc::clone(&error)));
        self.out.leadership.push((id, Leadership { failed: true, ..Leadership::default() }));
        self.slots[slot].replica = Replica::Failed { replica, error };
    }

    fn slot(&mut self, id: GroupId) -> usize {
        *self.slot_of_group.entry(id).or_insert_with(|| {
            let replica = Replica::Absent;
            self.slots.push(Slot { id, is_dirty: false, has_new_status: true, replica });
            let share = TAILS_KEPT_BYTES / self.slots.len();
            self.shared.tail_kept_bytes.store(share, Ordering::Relaxed);
            self.slots.len() - 1
        })
    }

    pub(super) fn at(&self, slot: usize) -> Option<&Group<M, P, D>> {
        match &self.slots[slot].replica {
            Replica::Running(group) => Some(group),
            Replica::Absent | Replica::Failed { .. } | Replica::Deleting { .. } => None,
        }
    }

    pub(super) fn group(&self, group: GroupId) -> Option<&Group<M, P, D>> {
        self.slot_of_group.get(&group).and_then(|&slot| self.at(slot))
    }

    pub(super) fn running(&mut self, group: GroupId) -> Option<(usize, &mut Group<M, P, D>)> {
        let slot = *self.slot_of_group.get(&group)?;
        match &mut self.slots[slot].replica {
            Replica::Running(group) => Some((slot, group)),
            Replica::Absent | Replica::Failed { .. } | Replica::Deleting { .. } => None,
        }
    }

    pub(super) fn groups(&self) -> impl Iterator<Item = &Group<M, P, D>> {
        (0..self.slots.len()).filter_map(|slot| self.at(slot))
    }

    /// The status of one group.
    pub fn status(&self, group: GroupId) -> Option<GroupStatus> {
        self.slot_of_group.get(&group).and_then(|&slot| self.slots[slot].status())
    }

    /// Whether the last tick was one in which leaders send their heartbeats. Also true before the first tick.
    pub fn has_sent_heartbeats(&self) -> bool {
        self.heartbeat_ticks == 0
    }

    /// The status of the groups that were polled since the last call. After [heartbeats](Self::has_sent_heartbeats) it is
    /// that of all groups, because a status also changes with time.
    pub fn take_statuses(&mut self) -> impl Iterator<Item = (GroupId, GroupStatus)> + '_ {
        let wants_all = self.has_sent_heartbeats();
        self.slots.iter_mut().filter_map(move |slot| {
            let is_wanted = std::mem::take(&mut slot.has_new_status) || wants_all;
            Some((slot.id, is_wanted.then(|| slot.status())??))
        })
    }

    /// Whether this node is Raft's leader of a group, even if it has not applied the entries of earlier terms yet.
    pub fn leads(&self, group: GroupId) -> bool {
        self.group(group).is_some_and(|group| group.leads())
    }

    /// Whether this node leads a group that another node could lead.
    pub fn leads_replicated_group(&self) -> bool {
        self.groups().any(|group| group.leads() && !group.members.is_alone(group.replica))
    }

    /// Applied index of every running group.
    pub(super) fn positions(slots: &[Slot<M, P, D>]) -> HashMap<GroupId, u64> {
        let mut positions = HashMap::new();
        for slot in slots {
            if let Replica::Running(group) = &slot.replica {
                positions.insert(slot.id, group.applied.index);
            }
        }
        positions
    }
}
