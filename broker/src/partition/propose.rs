//! Submits commands to a partition.

use std::time::{Duration, Instant};

use bytes::Bytes;
use ironhub_cluster::partition::{
    GroupStatus, Leadership, MemberChange, PartitionHandle, PollSchedule, ProposeError, Urgency,
};
use ironhub_domain::HubError;
use ironhub_domain::ids::{NodeId, PartitionId};
use ironhub_domain::partition::{Command, Outcome, Retention};
use ironhub_domain::time::UnixMs;
use ironhub_domain::version::ClusterVersion;
use tokio::sync::{oneshot, watch};

use super::machine::PartitionMachine;
use super::reader::EventReader;
use super::{commands, retention};

/// A partition of this node. Cheap to clone.
#[derive(Clone)]
pub struct Partition {
    handle: PartitionHandle<PartitionMachine>,
    term: Option<u64>,
}

impl Partition {
    /// Wraps the handle of the replication engine.
    pub fn new(handle: PartitionHandle<PartitionMachine>) -> Self {
        Self { handle, term: None }
    }

    /// This partition for work that lasts while this node leads in `term`. Its commands are refused after a change of
    /// leadership, also if this node leads again, because they are based on older data. Without a term, all are refused.
    pub fn in_term(&self, term: Option<u64>) -> Self {
        // Nobody leads in term 0.
        Self { handle: self.handle.clone(), term: Some(term.unwrap_or(0)) }
    }

    /// The term of [`Self::in_term`], or 0.
    pub(crate) fn term(&self) -> u64 {
        self.term.unwrap_or(0)
    }

    pub(super) fn sibling(&self, id: PartitionId) -> Self {
        Self::new(self.handle.sibling(id.group()))
    }

    /// Changes the replicas of the partition, and waits until the change is applied.
    pub async fn change_membership(&self, changes: Vec<MemberChange>) -> Result<(), HubError> {
        let answer =
            self.handle.change_membership(changes).map_err(|error| hub_error(self.id(), error))?;
        answer
            .await
            .map_err(|_| HubError::ShuttingDown)?
            .map_err(|error| hub_error(self.id(), error))
    }

    /// Asks another node to lead.
    pub fn transfer_leader(&self, to: NodeId) -> Result<(), HubError> {
        self.handle.transfer_leader(to).map_err(|error| hub_error(self.id(), error))
    }

    /// Ends the term of this handle and returns it. This node usually leads in the next one, too.
    pub fn end_term(&self) -> Result<u64, HubError> {
        let term = self.term.filter(|_| self.has_lead()).ok_or_else(|| self.no_leader())?;
        self.handle.end_term(term).map_err(|error| hub_error(self.id(), error))?;
        Ok(term)
    }

    /// The version that the hub works with, as far as this node knows. Check it before you propose a newer command or field.
    pub fn cluster_version(&self) -> ClusterVersion {
        ClusterVersion(self.handle.commands_version().get())
    }

    /// Takes over the version of the list of members, for all partitions.
    pub(crate) fn adopt_version(&self, version: ClusterVersion) {
        self.handle.commands_version().raise(version.0);
    }

    /// The id of the partition.
    pub fn id(&self) -> PartitionId {
        self.handle.group().partition()
    }

    /// Whether this node leads the partition and has applied all changes that earlier leaders acknowledged.
    ///
    /// After a pause of the process this is `false` before anything else notices the pause, so it protects work that no
    /// command does, such as a call of a webhook. The only replica still leads after a pause, because nobody can take over.
    pub fn is_led(&self) -> bool {
        self.has_lead() && (self.handle.is_leading() || !self.has_peers())
    }

    /// Like [`Partition::is_led`], but reads no clock, and notices a pause of the process later.
    pub fn has_lead(&self) -> bool {
        self.led_term().is_some_and(|led| self.term.is_none_or(|term| term == led))
    }

    /// The term in which this node leads the partition.
    pub fn led_term(&self) -> Option<u64> {
        self.handle.led_term()
    }

    /// Waits until [`Partition::has_lead`] is false.
    pub async fn wait_for_end(&self) {
        let mut leadership = self.leadership();
        let is_over = |leadership: &Leadership| {
            !leadership.leading || self.term.is_some_and(|term| term != leadership.term)
        };
        // Fails when the node stops, which is an end, too.
        let _ = leadership.wait_for(is_over).await;
    }

    /// The error for a request that this node cannot answer as the leader.
    pub fn no_leader(&self) -> HubError {
        HubError::NoLeader { partition: self.id() }
    }

    /// Whether the replica on this node has all records of some moment.
    pub fn is_complete(&self) -> bool {
        self.handle.is_complete()
    }

    /// The applied index, and every change of it.
    pub fn applied_index(&self) -> watch::Receiver<u64> {
        self.handle.applied_index()
    }

    /// Whether other nodes have replicas and could lead.
    pub fn has_peers(&self) -> bool {
        let status = self.handle.status();
        status.replica.is_some_and(|replica| status.members.has_peers(replica))
    }

    /// The leadership of the partition, and every change of it.
    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        self.handle.leadership()
    }

    /// Waits until this node leads the partition. Returns an error if the node stops before, or if the replica has failed.
    pub async fn led(&self) -> Result<(), HubError> {
        let mut leadership = self.handle.leadership();
        let found = leadership.wait_for(|leadership| leadership.leading || leadership.failed).await;
        match found.map(|leadership| leadership.failed) {
            Ok(false) => Ok(()),
            Ok(true) => {
                let failure = self.status().failure;
                let reason = failure.map_or_else(String::new, |failure| failure.to_string());
                let partition = self.id();
                Err(HubError::Internal(format!("partition {partition} has stopped: {reason}")))
            }
            Err(_) => Err(HubError::ShuttingDown),
        }
    }

    /// See [`PartitionHandle::poll_schedule`]. It is the same for all partitions.
    pub fn poll_schedule(&self) -> &PollSchedule {
        self.handle.poll_schedule()
    }

    /// Status and metrics of the replication engine.
    pub fn status(&self) -> GroupStatus {
        self.handle.status()
    }

    /// Proposes a command from [`commands`] and calls `done` with the outcome or error. `done` runs on the engine's
    /// thread, or on the caller's if the proposal is refused immediately, so it must not block.
    pub fn propose(
        &self,
        command: Bytes,
        done: impl FnOnce(Result<Outcome, HubError>) + Send + 'static,
    ) {
        self.propose_with(Urgency::Urgent, command, done);
    }

    /// Like [`propose`](Self::propose), for a command that may wait for others.
    pub fn propose_with(
        &self,
        urgency: Urgency,
        command: Bytes,
        done: impl FnOnce(Result<Outcome, HubError>) + Send + 'static,
    ) {
        let partition = self.id();
        self.handle.propose_in(
            self.term,
            urgency,
            command,
            Box::new(move |result| done(result.map_err(|error| hub_error(partition, error)))),
        );
    }

    /// Proposes a change of records and waits until it is durable and applied. A refusal becomes an error.
    pub async fn change(&self, command: &Command) -> Result<Outcome, HubError> {
        self.commit(commands::encode(command)).await
    }

    /// Proposes a command from [`commands`] and waits until it is durable and applied. A refusal becomes an error.
    pub async fn commit(&self, command: Bytes) -> Result<Outcome, HubError> {
        let (done, answer) = oneshot::channel();
        // Fails if the caller no longer waits.
        self.propose(command, |outcome| drop(done.send(outcome)));
        match answer.await.map_err(|_| HubError::ShuttingDown)?? {
            Outcome::Refused(refusal) => Err(refusal),
            outcome => Ok(outcome),
        }
    }

    /// Waits until a quorum has confirmed that this node still leads, in the term of this handle. Everything that was
    /// acknowledged before this call can then be read here.
    pub async fn read_barrier(&self) -> Result<(), HubError> {
        let answer = self.handle.read_barrier().map_err(|error| hub_error(self.id(), error))?;
        let answer = answer.await.map_err(|_| HubError::ShuttingDown)?;
        answer.map_err(|error| hub_error(self.id(), error))?;
        if self.term.is_none() || self.has_lead() { Ok(()) } else { Err(self.no_leader()) }
    }

    /// Pauses background work after a step that `began` at this time. The busier the replicas are, the longer a step and a barrier
    /// take, so the work slows down when clients need the CPU time.
    pub(crate) async fn pause_after(&self, began: Instant) {
        const FACTOR: u32 = 3;
        const PAUSE_MAX: Duration = Duration::from_secs(2);
        let _ = self.read_barrier().await;
        tokio::time::sleep(PAUSE_MAX.min(FACTOR * began.elapsed())).await;
    }

    /// Deletes events that have exceeded their retention time, if this node leads the partition. Called periodically.
    pub async fn retain(
        &self,
        reader: &EventReader,
        retention: &Retention,
        now: UnixMs,
    ) -> Result<(), HubError> {
        if !self.is_led() {
            return Ok(());
        }
        let command =
            retention::trim_command(reader, retention, now).map_err(super::reader::hub_error)?;
        match command {
            Some(command) => self.change(&command).await.map(|_| ()),
            None => Ok(()),
        }
    }
}

/// Converts an error of the replication engine.
fn hub_error(partition: PartitionId, error: ProposeError) -> HubError {
    match error {
        ProposeError::Busy | ProposeError::MembershipBusy => HubError::Busy,
        ProposeError::NotLeader { .. } | ProposeError::Dropped | ProposeError::UnknownGroup => {
            HubError::NoLeader { partition }
        }
        ProposeError::StorageFull => HubError::StorageFull,
        ProposeError::TooLarge { bytes, max } => HubError::MessageTooLarge { size: bytes, max },
        ProposeError::OutcomeUnknown => HubError::OutcomeUnknown,
        ProposeError::Stopped => HubError::ShuttingDown,
    }
}
