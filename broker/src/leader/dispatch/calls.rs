//! Sends a request to the node that answers it, and repeats it while leaders move, as far as that is safe.

use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt, stream};
use ironhub_api::requests::nodes::RenewFacts;
use ironhub_api::requests::steps::DispatchMethod;
use ironhub_api::{Effect, Place, Request, wire};
use ironhub_domain::HubError;
use ironhub_domain::ids::{IdentityId, NodeId, PartitionId};
use ironhub_domain::method::{MethodAnswer, MethodCall};
use ironhub_domain::partition::KeyHash;
use tokio::time::{Instant, timeout, timeout_at};

use super::call_order::Turn;
use crate::defects::Defect;
use crate::leader::{Answer, Leader};
use crate::links::{Attempt, Target, Terms};
use crate::partition::Partition;

/// Time for which a request waits for a leader. Longer than an election or the repair of a cut link, and shorter than the
/// timeouts of SDKs.
pub(crate) const LEADER_TIME: Duration = Duration::from_secs(6);

/// Time for the last replies of a leader that has a successor. It usually needs milliseconds.
pub(crate) const HANDOVER_TIME: Duration = Duration::from_millis(200);

/// The same for a change, which cannot be repeated. A former leader that runs learns the outcomes of its entries
/// from its successor at once. Later changes may wait behind this one, so a paused node must not hold it up for long.
const OUTCOME_TIME: Duration = Duration::from_secs(1);

/// Pause before a request is sent again to the leader that has refused it.
pub(crate) const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// Time after which [`Leader::try_call`] gives up.
const TRY_TIME: Duration = Duration::from_secs(1);

/// Requests of one [`Leader::call_partitions`] that wait for their replies at the same time.
const PARTITIONS_AT_ONCE: usize = 64;

impl Leader {
    /// Passes a request to the node that answers it. Every request can fail with `Busy`, `NoLeader`, `OutcomeUnknown` or
    /// `ShuttingDown`.
    pub async fn call<R: Request>(&self, request: R) -> Result<R::Reply, HubError>
    where
        Self: Answer<R>,
    {
        match (request.place(), self.find_partition(request.place())?) {
            (Place::Node(node), _) if node != self.state.links.network.node() => {
                self.call_node(node, request).await
            }
            (Place::Hub, _) if self.system.is_some() => Box::pin(self.answer(request)).await,
            (_, None) => Box::pin(self.answer(request)).await,
            (_, Some(_)) => Box::pin(self.call_leader(request)).await,
        }
    }

    /// Runs work that covers several partitions again if devices have moved between them. A parent answers again only when all nodes
    /// know of its split, so the result of the last run has each device once.
    pub(crate) async fn repeat_after_split<T, F: Future<Output = Result<T, HubError>>>(
        &self,
        work: impl Fn() -> F,
    ) -> Result<T, HubError> {
        loop {
            let before = self.partition_count();
            let result = work().await?;
            self.wait_for_facts().await?;
            if self.partition_count() == before {
                return Ok(result);
            }
        }
    }

    /// Sends a request to each device partition, and returns the replies in their order. Fails if one of them fails.
    pub(crate) async fn call_partitions<R: Request>(
        &self,
        request: impl Fn(PartitionId) -> R + Send + Sync,
    ) -> Result<Vec<R::Reply>, HubError>
    where
        Self: Answer<R>,
    {
        let is_omitted = |id: &PartitionId| {
            Defect::AbsentPartitionOmitted.is_seeded() && !self.state.partition(*id).is_complete()
        };
        self.repeat_after_split(|| {
            let partitions = Vec::from_iter(self.device_partitions().filter(|id| !is_omitted(id)));
            let calls = stream::iter(partitions).map(|partition| self.call(request(partition)));
            calls.buffered(PARTITIONS_AT_ONCE).try_collect()
        })
        .await
    }

    /// Like [`Self::call`], but waits neither for an election nor for a leader that hangs. For callers that ask again later.
    pub(crate) async fn try_call<R: Request>(&self, request: R) -> Result<R::Reply, HubError>
    where
        Self: Answer<R>,
    {
        if let Some(partition) = self.find_partition(request.place())? {
            self.state.links.leaders.get(partition).ok_or(HubError::NoLeader { partition })?;
        }
        timeout(TRY_TIME, self.call(request)).await.unwrap_or(Err(HubError::Busy))
    }

    /// The partition whose leader answers at this place.
    fn find_partition(&self, place: Place<'_>) -> Result<Option<PartitionId>, HubError> {
        Ok(match place {
            Place::Device(device) => Some(self.state.partition_of(device)),
            Place::Key(key) => Some(self.state.layout().partition_of(key)),
            Place::Partition(id @ PartitionId::Device(number))
                if number < self.state.layout().total() =>
            {
                Some(id)
            }
            Place::Partition(id) => {
                return Err(HubError::InvalidArgument(format!("no partition {id}")));
            }
            Place::Hub => Some(PartitionId::System),
            Place::Node(_) | Place::Here => None,
        })
    }

    async fn call_node<R: Request>(&self, node: NodeId, request: R) -> Result<R::Reply, HubError> {
        let unreachable = HubError::NoLeader { partition: PartitionId::System };
        let Some(link) = self.state.links.to(node) else { return Err(unreachable) };
        match link.call(R::KIND, Terms::default(), wire::encode(&request).into()).await {
            Attempt::Answered(result) => result,
            Attempt::Refused | Attempt::Lost => Err(unreachable),
        }
    }

    async fn call_leader<R: Request>(&self, request: R) -> Result<R::Reply, HubError>
    where
        Self: Answer<R>,
    {
        let is_change = matches!(R::EFFECT, Effect::Change | Effect::OrderedChange);
        let may_move = self.state.may_move();
        let turn = match request.place() {
            Place::Device(device) if may_move && R::EFFECT == Effect::OrderedChange => {
                Some(self.state.orders.join(KeyHash::of(device.as_str())))
            }
            _ => None,
        };
        let deadline = Instant::now() + LEADER_TIME;
        loop {
            let (partition, target) = self.find_leader(request.place(), R::KIND, deadline).await?;
            let no_leader = HubError::NoLeader { partition };
            if let Some(turn) = &turn {
                let changed = turn.wait();
                if !turn.take((partition, target.term)) {
                    timeout_at(deadline, changed).await.map_err(|_| no_leader.clone())?;
                    continue;
                }
            }
            let grace = if is_change { OUTCOME_TIME } else { HANDOVER_TIME };
            match self.attempt(partition, &target, &request, grace).await? {
                // A change of the system partition may have several steps, of which the first has taken effect.
                Attempt::Answered(Err(error))
                    if error == no_leader && (partition != PartitionId::System || !is_change) => {}
                // The device has moved to a new partition in the meantime.
                Attempt::Answered(Err(HubError::NoLeader { partition: new }))
                    if new != partition
                        && self.find_partition(request.place()) == Ok(Some(new)) => {}
                Attempt::Answered(Err(HubError::ShuttingDown)) if may_move && !is_change => {}
                Attempt::Answered(Err(HubError::ShuttingDown)) if target.link.is_some() => {
                    return Err(HubError::OutcomeUnknown);
                }
                Attempt::Answered(result) => return result,
                Attempt::Lost if is_change => return Err(HubError::OutcomeUnknown),
                Attempt::Refused | Attempt::Lost => {}
            }
            turn.iter().for_each(Turn::postpone);
            self.pause(partition, &target, deadline).await?;
        }
    }

    /// Waits until this node has the current facts and knows the leader that answers at a place.
    pub(crate) async fn find_leader(
        &self,
        place: Place<'_>,
        kind: u32,
        deadline: Instant,
    ) -> Result<(PartitionId, Target), HubError> {
        let leaders = &self.state.links.leaders;
        let needs_facts = kind != RenewFacts::KIND;
        loop {
            let partition = self.find_partition(place)?.unwrap_or_default();
            if let Some(target) = leaders.get(partition)
                && (!needs_facts || self.has_facts())
            {
                return Ok((partition, target));
            }
            let changed = async {
                if needs_facts {
                    self.wait_for_facts().await.ok()?;
                }
                let patience = if self.state.may_move() { LEADER_TIME } else { Duration::ZERO };
                tokio::select! {
                    found = leaders.find(partition, patience) => found.map(drop),
                    () = self.state.wait_for_layout(|_| self.find_partition(place) != Ok(Some(partition))) => Some(()),
                }
            };
            let changed = timeout_at(deadline, Box::pin(changed)).await.ok().flatten();
            changed.ok_or(HubError::NoLeader { partition })?;
        }
    }

    /// Waits before the next attempt, after `target` has refused one. Returns `NoLeader` if there must be none.
    pub(crate) async fn pause(
        &self,
        partition: PartitionId,
        target: &Target,
        deadline: Instant,
    ) -> Result<(), HubError> {
        let links = &self.state.links;
        if !self.state.may_move() || Instant::now() >= deadline {
            return Err(HubError::NoLeader { partition });
        }
        let moved = links.leaders.wait_for(partition, |current| current != Some(target));
        let _ = timeout(RETRY_PAUSE, moved).await;
        Ok(())
    }

    /// Sends a request once. If the partition gets another leader, waits `grace` for the reply. Fails if the caller has acted
    /// as the leader of the system partition, and its term has ended.
    async fn attempt<R: Request>(
        &self,
        partition: PartitionId,
        target: &Target,
        request: &R,
        grace: Duration,
    ) -> Result<Attempt<R::Reply>, HubError>
    where
        Self: Answer<R>,
    {
        let system = match &self.system {
            _ if Defect::FormerLeaderCalls.is_seeded() => 0,
            Some(system) if !system.partition.has_lead() => {
                return Err(system.partition.no_leader());
            }
            system => system.as_ref().map_or(0, |system| system.term),
        };
        let terms = Terms { leader: target.term, system };
        let Some(link) = &target.link else {
            let answer = self.answer_in_term(terms, request.clone()).await;
            return Ok(answer.map_or(Attempt::Refused, Attempt::Answered));
        };
        Ok(tokio::select! {
            biased;
            attempt = link.call(R::KIND, terms, wire::encode(request).into()) => attempt,
            () = self.state.links.leaders.wait_for_successor(partition, target, grace) => Attempt::Lost,
        })
    }

    /// Answers a request that is meant for this node in these terms. Returns `None` if it must not answer now.
    pub(in crate::leader) async fn answer_in_term<R: Request>(
        &self,
        terms: Terms,
        request: R,
    ) -> Option<Result<R::Reply, HubError>>
    where
        Self: Answer<R>,
    {
        let id = match self.find_partition(request.place()) {
            Ok(Some(id)) => id,
            Ok(None) => return Some(self.answer(request).await),
            // The caller may know of a doubling before this node does.
            Err(_) => return None,
        };
        let (leader, partition) = self.admit(id, terms, R::KIND != RenewFacts::KIND)?;
        let result = leader.answer(request).await;
        // A leader has applied everything that was acknowledged. So a reply is current if the node still led afterwards.
        let depends_on_records = match &result {
            Ok(_) => R::EFFECT == Effect::Read,
            Err(error) => is_about_records(error),
        };
        if depends_on_records && let Err(error) = confirm_lead(&partition).await {
            return Some(Err(error));
        }
        Some(result)
    }

    /// Returns this node in its role for a partition, if it may act as the leader in these terms.
    pub(in crate::leader) fn admit(
        &self,
        id: PartitionId,
        terms: Terms,
        needs_facts: bool,
    ) -> Option<(Self, Partition)> {
        let state = &self.state;
        let partition = state.partition(id).in_term(Some(terms.leader));
        // The scope of a term is there when the term is announced.
        let is_announced =
            state.links.leaders.get(id) == Some(Target { term: terms.leader, link: None });
        let is_fenced = terms.system != 0 && terms.system < self.newest_system_term()
            || terms.leader < state.layout().first_term(id);
        let has_facts = !needs_facts || self.facts().condition.lease.is_valid();
        if !is_announced || !partition.is_led() || is_fenced || !has_facts {
            return None;
        }
        let leader = if id == PartitionId::System {
            self.as_system_leader()?
        } else {
            Self::new(state.clone())
        };
        Some((leader, partition))
    }

    /// A node with a lease knows the term in which a leader of the system partition runs tasks.
    fn newest_system_term(&self) -> u64 {
        let announced =
            self.state.links.leaders.get(PartitionId::System).map_or(0, |target| target.term);
        announced.max(self.state.partition(PartitionId::System).leadership().borrow().term)
    }

    /// Calls a direct method and waits for the response, within the timeouts of the call. If the leader moves, the call is
    /// repeated with the same id, and the session makes sure that it runs once.
    ///
    /// Errors: `NotOnline`, `SessionUnreachable`, `DeviceDisconnected`, `MethodTimeout`, `TooManyMethods`.
    pub async fn invoke_method(
        &self,
        identity: &IdentityId,
        call: MethodCall,
    ) -> Result<MethodAnswer, HubError> {
        let started = Instant::now();
        let MethodCall { connect_timeout, response_timeout, .. } = call;
        let id = rand::random();
        let mut request =
            DispatchMethod { identity: identity.clone(), call, id, repeated_after: None };
        let mut deadline = started + LEADER_TIME;
        let error = loop {
            let (partition, target) =
                match self.find_leader(request.place(), DispatchMethod::KIND, deadline).await {
                    Ok(found) => found,
                    Err(error) => break error,
                };
            let began = Instant::now();
            request.repeated_after = request.repeated_after.map(|_| began - started);
            let attempt = Box::pin(self.attempt(partition, &target, &request, HANDOVER_TIME));
            let attempt = if request.repeated_after.is_some() {
                let waited_seconds = response_timeout.as_secs() as u32;
                let attempt = timeout_at(started + connect_timeout + response_timeout, attempt);
                attempt.await.map_err(|_| HubError::MethodTimeout { waited_seconds })?
            } else {
                attempt.await
            };
            match attempt? {
                Attempt::Refused | Attempt::Answered(Err(HubError::NoLeader { .. })) => {
                    let left = connect_timeout.saturating_sub(started.elapsed());
                    request.call.connect_timeout = request.call.connect_timeout.min(left);
                }
                Attempt::Lost
                | Attempt::Answered(Err(HubError::OutcomeUnknown | HubError::ShuttingDown)) => {
                    request.repeated_after = Some(Duration::ZERO);
                    request.call.connect_timeout = Duration::ZERO;
                }
                Attempt::Answered(Err(
                    error @ (HubError::NotOnline { .. } | HubError::SessionUnreachable),
                )) => break error,
                Attempt::Answered(result) => return result,
            }
            // Waiting for the device is no waiting for a leader.
            deadline += began.elapsed();
            if let Err(error) = self.pause(partition, &target, deadline).await {
                break error;
            }
        };
        Err(if request.repeated_after.is_some() { HubError::OutcomeUnknown } else { error })
    }
}

/// Waits until a quorum has confirmed that this node leads. With a single node there is nothing to wait for.
pub(in crate::leader) async fn confirm_lead(partition: &Partition) -> Result<(), HubError> {
    if Defect::ReadBarrierSkipped.is_seeded() || !partition.has_peers() && partition.has_lead() {
        return Ok(());
    }
    partition.read_barrier().await
}

/// Whether a former leader could return this error only because its records are old.
fn is_about_records(error: &HubError) -> bool {
    !matches!(
        error,
        HubError::Busy
            | HubError::NoLeader { .. }
            | HubError::OutcomeUnknown
            | HubError::StorageFull
            | HubError::ShuttingDown
            | HubError::Internal(_)
            // The call has reached the device.
            | HubError::DeviceDisconnected
            | HubError::MethodTimeout { .. }
            | HubError::MessageTooLarge { .. }
    )
}
