//! Replicas with damaged state: some rows cannot be read, or differ from those of the other replicas.
//!
//! Such a replica keeps running: its group may need its vote, and a single-node hub needs the remaining rows. Its node
//! transfers its leaderships ([`leader_transfer`](super::leader_transfer)), and the next leader replaces the replica as
//! soon as all other replicas are complete ([`reconcile`](crate::placement::reconcile)).

use super::engine::Engine;
use crate::machine::StateMachine;

impl<M: StateMachine, P, D> Engine<M, P, D> {
    /// Marks the replicas in which readers of the state store have found damage.
    pub(super) fn check_damage(&mut self) {
        for id in self.shared.state.damaged_groups().take() {
            if let Some((_, group)) = self.running(id)
                && !std::mem::replace(&mut group.is_damaged, true)
            {
                tracing::error!(partition = %id, replica = %group.replica, "this partition has damaged data on this node");
            }
        }
    }
}
