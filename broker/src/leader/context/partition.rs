//! The context that all actors of a partition share: the partition, its records, and the facts about the node.

use std::sync::Arc;

use bytes::Bytes;
use ironhub_cluster::storage::{StateStore, StorageError};
use ironhub_domain::HubError;
use ironhub_domain::c2d::{C2dMessage, Queue};
use ironhub_domain::device::{DeviceIdentity, ModuleIdentity, Presence};
use ironhub_domain::ids::{DeviceId, IdentityId, ModuleId, PartitionId};
use ironhub_domain::partition::{Command, Outcome, Split};
use ironhub_domain::time::UnixMs;
use ironhub_domain::twin::Twin;
use tokio::sync::oneshot;

use super::deferred_presences::DeferredPresences;
use super::facts::NodeFacts;
use super::in_flight::Budget;
use super::recent_activity::RecentActivity;
use super::resumes::Resumes;
use crate::partition::reader::hub_error;
use crate::partition::{Partition, commands, records};

/// A partition in one term of this node as its leader, from the view of its device actors. If another node leads, it can only
/// be read.
pub(crate) struct PartitionContext {
    partition: Partition,
    store: Arc<dyn StateStore>,
    facts: Arc<NodeFacts>,
    budget: Arc<Budget>,
    recent_activity: Arc<RecentActivity>,
    deferred_presences: Arc<DeferredPresences>,
    resumes: Resumes,
    /// The split that would outdate this context, if this node leads.
    next_split: Option<Split>,
}

impl PartitionContext {
    /// With `awaits_sessions`, sessions of a former leader may still attach.
    pub(crate) fn new(
        partition: Partition,
        store: Arc<dyn StateStore>,
        facts: Arc<NodeFacts>,
        awaits_sessions: bool,
    ) -> Arc<Self> {
        let resumes = Resumes::new(awaits_sessions);
        let recent_activity = Arc::default();
        let budget = Budget::new(facts.condition.rounds.clone());
        let layout = facts.layout.load_full();
        let next_split = layout
            .splits_of(partition.id())
            .find(|split| !layout.includes(*split))
            .filter(|_| partition.has_lead());
        Arc::new(Self {
            partition,
            next_split,
            store,
            facts,
            budget,
            recent_activity,
            deferred_presences: Arc::default(),
            resumes,
        })
    }

    /// Whether devices have left the partition since the start of the term. Their actors live until their sessions have followed.
    pub(crate) fn is_outdated(&self) -> bool {
        self.next_split.is_some_and(|split| self.facts.layout.load().includes(split))
    }

    pub(crate) fn resumes(&self) -> &Resumes {
        &self.resumes
    }

    /// Whether an identity whose record says "connected" may have a session that has not attached yet.
    pub(crate) fn awaits_sessions(&self) -> bool {
        self.resumes.are_awaited()
    }

    pub(crate) fn facts(&self) -> &NodeFacts {
        &self.facts
    }

    pub(crate) fn partition(&self) -> &Partition {
        &self.partition
    }

    pub(crate) fn id(&self) -> PartitionId {
        self.partition.id()
    }

    pub(crate) fn store(&self) -> &dyn StateStore {
        &*self.store
    }

    /// Limits the unfinished telemetry of the partition.
    pub(crate) fn budget(&self) -> &Arc<Budget> {
        &self.budget
    }

    /// Activity that is not yet in the records.
    pub(crate) fn recent_activity(&self) -> &Arc<RecentActivity> {
        &self.recent_activity
    }

    pub(crate) fn deferred_presences(&self) -> &Arc<DeferredPresences> {
        &self.deferred_presences
    }

    /// Reads applied records.
    pub(crate) fn read<T>(
        &self,
        read: impl FnOnce(&dyn StateStore, PartitionId) -> Result<T, StorageError>,
    ) -> Result<T, HubError> {
        let found = read(&*self.store, self.partition.id());
        // Otherwise a device that has moved would seem deleted.
        if self.is_outdated() { Err(self.partition.no_leader()) } else { found.map_err(hub_error) }
    }

    /// Loads a device identity from the applied records.
    pub(crate) fn load_identity(
        &self,
        device: &DeviceId,
    ) -> Result<Option<DeviceIdentity>, HubError> {
        self.read(|store, partition| records::device(store, partition, device))
    }

    pub(crate) fn load_module(
        &self,
        device: &DeviceId,
        module: &ModuleId,
    ) -> Result<Option<ModuleIdentity>, HubError> {
        self.read(|store, partition| records::module(store, partition, device, module))
    }

    /// Loads the twin of an identity that was `created` at this time. It has no record until its first change.
    pub(crate) fn load_twin(
        &self,
        identity: &IdentityId,
        created: UnixMs,
    ) -> Result<Twin, HubError> {
        let twin = self.read(|store, partition| records::twin(store, partition, identity))?;
        Ok(twin.unwrap_or_else(|| Twin::new(created)))
    }

    /// Loads the presence of an identity from the records. It can be up to a minute old.
    pub(crate) fn presence(&self, identity: &IdentityId) -> Result<Presence, HubError> {
        let presence =
            self.read(|store, partition| records::presence(store, partition, identity))?;
        Ok(presence.unwrap_or_default())
    }

    pub(crate) fn load_c2d_queue(&self, identity: &IdentityId) -> Result<Queue, HubError> {
        self.read(|store, partition| records::c2d_queue(store, partition, identity))
    }

    pub(crate) fn load_c2d_message(
        &self,
        identity: &IdentityId,
        sequence: u64,
    ) -> Result<Option<C2dMessage>, HubError> {
        self.read(|store, partition| records::c2d_message(store, partition, identity, sequence))
    }

    /// The number of messages in the C2D queue of the identity.
    pub(crate) fn c2d_count(&self, identity: &IdentityId) -> Result<u32, HubError> {
        Ok(u32::try_from(self.load_c2d_queue(identity)?.entries.len()).unwrap_or(u32::MAX))
    }

    /// Proposes a command after all earlier commands and calls `done` with its outcome, on the engine's thread. A
    /// refusal becomes an error.
    pub(crate) fn propose(
        &self,
        command: &Command,
        done: impl FnOnce(Result<Outcome, HubError>) + Send + 'static,
    ) {
        self.propose_encoded(commands::encode(command), done);
    }

    /// Like [`PartitionContext::propose`], for an encoded command.
    pub(crate) fn propose_encoded(
        &self,
        command: Bytes,
        done: impl FnOnce(Result<Outcome, HubError>) + Send + 'static,
    ) {
        self.partition.propose(command, move |result| done(result.and_then(check_outcome)));
    }

    /// Like [`PartitionContext::propose`], but returns a future. The command is proposed before this function returns.
    pub(crate) fn submit(
        &self,
        command: Bytes,
    ) -> impl Future<Output = Result<Outcome, HubError>> + use<> {
        let (reply, answer) = oneshot::channel();
        // Sending fails if the caller no longer waits.
        self.propose_encoded(command, |outcome| drop(reply.send(outcome)));
        async { answer.await.unwrap_or(Err(HubError::ShuttingDown)) }
    }
}

/// Converts a refusal to an error.
pub(super) fn check_outcome(outcome: Outcome) -> Result<Outcome, HubError> {
    match outcome {
        Outcome::Refused(refusal) => Err(refusal),
        outcome => Ok(outcome),
    }
}

/// The error for an outcome that does not match its command, which is a bug.
pub(crate) fn unexpected_outcome(outcome: &Outcome) -> HubError {
    HubError::Internal(format!("unexpected outcome: {outcome:?}"))
}
