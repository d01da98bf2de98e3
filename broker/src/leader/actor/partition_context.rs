//! The context that all actors of a partition share: the partition, its records, and the facts about the node.

use std::sync::Arc;

use bytes::Bytes;
use ironhub_cluster::GroupId;
use ironhub_cluster::storage::{StateStore, StorageError};
use ironhub_domain::HubError;
use ironhub_domain::device::{DeviceIdentity, Presence};
use ironhub_domain::event::{D2cMessage, Origin};
use ironhub_domain::ids::{DeviceId, IdentityId};
use ironhub_domain::partition::{Command, Outcome};
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::connect::D2cReply;
use super::facts::NodeFacts;
use super::in_flight::{Admission, Budget};
use super::recent_activity::RecentActivity;
use crate::clock;
use crate::metrics::device;
use crate::partition::reader::hub_error;
use crate::partition::{Partition, commands, records};

/// A partition, from the view of its device actors.
pub(crate) struct PartitionContext {
    partition: Partition,
    store: Arc<dyn StateStore>,
    facts: Arc<NodeFacts>,
    budget: Arc<Budget>,
    recent_activity: Arc<RecentActivity>,
}

impl PartitionContext {
    pub(crate) fn new(
        partition: Partition,
        store: Arc<dyn StateStore>,
        facts: Arc<NodeFacts>,
    ) -> Arc<Self> {
        Arc::new(Self {
            partition,
            store,
            facts,
            budget: Arc::default(),
            recent_activity: Arc::default(),
        })
    }

    pub(crate) fn facts(&self) -> &NodeFacts {
        &self.facts
    }

    pub(crate) fn partition(&self) -> &Partition {
        &self.partition
    }

    /// The partition number that clients see, starting at 0.
    fn number(&self) -> u32 {
        // Group 0 is the system partition.
        self.partition.group().0.saturating_sub(1)
    }

    pub(crate) fn store(&self) -> &dyn StateStore {
        &*self.store
    }

    /// Limits the unfinished telemetry of the partition.
    pub(super) fn budget(&self) -> &Arc<Budget> {
        &self.budget
    }

    /// Activity that is not yet in the records.
    pub(crate) fn recent_activity(&self) -> &Arc<RecentActivity> {
        &self.recent_activity
    }

    /// Reads applied records.
    pub(super) fn read<T>(
        &self,
        read: impl FnOnce(&dyn StateStore, GroupId) -> Result<T, StorageError>,
    ) -> Result<T, HubError> {
        read(&*self.store, self.partition.group()).map_err(hub_error)
    }

    /// The ids that are registered in any partition.
    pub(super) fn ids(&self) -> records::AppliedIds<'_> {
        records::AppliedIds { store: &*self.store, partitions: self.facts.partitions }
    }

    /// Loads a device identity from the applied records.
    pub(crate) fn load_identity(
        &self,
        device: &DeviceId,
    ) -> Result<Option<DeviceIdentity>, HubError> {
        self.read(|store, group| records::device(store, group, device))
    }

    /// Loads the presence of an identity from the records. It can be up to a minute old.
    pub(crate) fn presence(&self, identity: &IdentityId) -> Result<Presence, HubError> {
        let presence = self.read(|store, group| records::presence(store, group, identity))?;
        Ok(presence.unwrap_or_default())
    }

    /// The number of messages in the C2D queue of the identity.
    pub(crate) fn c2d_count(&self, identity: &IdentityId) -> Result<u32, HubError> {
        let queue = self.read(|store, group| records::c2d_queue(store, group, identity))?;
        Ok(u32::try_from(queue.entries.len()).unwrap_or(u32::MAX))
    }

    /// Proposes a batch of messages from one sender. `reply` resolves when the messages are durable and applied in all
    /// logs to which they are routed. `admission` is released then.
    pub(super) fn append(
        &self,
        origin: &Origin,
        messages: &[D2cMessage],
        admission: Option<Admission>,
        reply: oneshot::Sender<D2cReply>,
    ) {
        let count = messages.len() as u64;
        let (mut spans, traced) = ironhub_traces::store(self.number(), origin, messages);
        let messages = traced.as_deref().unwrap_or(messages);
        let commands = self.route(origin, messages, clock::now());
        self.propose_all(commands, move |result| {
            match &result {
                Ok(()) => device::d2c_accepted(count),
                Err(error) => {
                    spans.fail(error);
                    device::d2c_refused(count, error);
                }
            }
            drop(spans);
            drop(admission);
            // A session that has ended does not wait for its acknowledgements.
            let _ = reply.send(result);
        });
    }

    /// Proposes commands, usually one, and calls `done` once: when all are applied, or with the first error.
    fn propose_all(
        &self,
        commands: Vec<Bytes>,
        done: impl FnOnce(Result<(), HubError>) + Send + 'static,
    ) {
        let applied = |result: Result<Outcome, HubError>| result.and_then(accepted).map(|_| ());
        let mut commands = commands.into_iter();
        match (commands.next(), commands.len()) {
            (None, _) => done(Ok(())),
            (Some(only), 0) => self.partition.propose(only, move |result| done(applied(result))),
            (Some(first), more) => {
                let waiting = Arc::new(Mutex::new((more + 1, Ok(()), Some(done))));
                for command in std::iter::once(first).chain(commands) {
                    let waiting = waiting.clone();
                    self.partition.propose(command, move |result| {
                        let mut waiting = waiting.lock();
                        waiting.0 -= 1;
                        if waiting.1.is_ok() {
                            waiting.1 = applied(result);
                        }
                        if waiting.0 == 0
                            && let Some(done) = waiting.2.take()
                        {
                            done(waiting.1.clone());
                        }
                    });
                }
            }
        }
    }

    /// Proposes a command after all earlier commands and calls `done` with its outcome, on the engine's thread. A
    /// refusal becomes an error.
    pub(super) fn propose(
        &self,
        command: &Command,
        done: impl FnOnce(Result<Outcome, HubError>) + Send + 'static,
    ) {
        self.propose_encoded(commands::encode(command), done);
    }

    /// Like [`PartitionContext::propose`], for an encoded command.
    pub(super) fn propose_encoded(
        &self,
        command: Bytes,
        done: impl FnOnce(Result<Outcome, HubError>) + Send + 'static,
    ) {
        self.partition.propose(command, move |result| done(result.and_then(accepted)));
    }

    /// Like [`PartitionContext::propose`], but returns a future. The command is proposed before this function returns.
    pub(super) fn submit(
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
fn accepted(outcome: Outcome) -> Result<Outcome, HubError> {
    match outcome {
        Outcome::Refused(refusal) => Err(refusal),
        outcome => Ok(outcome),
    }
}

/// The error for an outcome that does not match its command, which is a bug.
pub(super) fn unexpected(outcome: &Outcome) -> HubError {
    HubError::Internal(format!("unexpected outcome: {outcome:?}"))
}
