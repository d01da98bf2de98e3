//! The state of a group at a chosen log index, so that replicas can be compared.

use tokio::sync::oneshot;

use super::error::ReplicaError;
use super::group::Group;
use crate::machine::{GroupId, StateMachine};
use crate::storage::{StateStore, StateView, StorageError};

/// Requests that may wait in one group.
const WAITING_MAX: usize = 8;

/// The state right after the entry at the requested index, or the applied index if later entries are already applied.
pub type ViewResult = Result<Box<dyn StateView>, u64>;

/// Receives the result of a request.
pub(crate) type ViewReply = oneshot::Sender<ViewResult>;

impl<M: StateMachine, P, D> Group<M, P, D> {
    /// Requests the state at an index. The reply is sent as soon as this index is applied.
    pub(crate) fn view_at(&mut self, index: u64, reply: ViewReply) -> Result<(), ReplicaError> {
        self.views.push(index, reply);
        if self.stalled.is_none() && self.fetching.is_none() {
            self.views.on_applied(self.id, self.applied.index, &*self.shared.state)?;
        }
        Ok(())
    }
}

/// The requests of one group.
#[derive(Default)]
pub(crate) struct ViewRequests(Vec<(u64, ViewReply)>);

impl ViewRequests {
    /// Adds a request. If too many wait already, it is dropped, which closes its channel.
    pub(crate) fn push(&mut self, index: u64, reply: ViewReply) {
        self.0.retain(|(_, reply)| !reply.is_closed());
        if self.0.len() < WAITING_MAX {
            self.0.push((index, reply));
        }
    }

    /// The last index of the next apply batch. A batch must end at each requested index.
    pub(crate) fn limit(&self, committed: u64, applied: u64) -> u64 {
        let wanted = self.0.iter().map(|(index, _)| *index).filter(|index| *index > applied);
        wanted.min().map_or(committed, |index| index.min(committed))
    }

    /// Answers the requests up to `applied`. The state store must contain exactly the entries up to this index.
    pub(crate) fn on_applied(
        &mut self,
        group: GroupId,
        applied: u64,
        state: &dyn StateStore,
    ) -> Result<(), StorageError> {
        for (index, reply) in self.0.extract_if(.., |(index, _)| *index <= applied) {
            let view = if index == applied { Ok(state.view_of(group)?) } else { Err(applied) };
            // Fails if the requester no longer waits.
            drop(reply.send(view));
        }
        Ok(())
    }
}
