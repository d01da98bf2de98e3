//! Data of the hub itself, which is in the system partition: shared access policies, authorities and consumer groups.

use ironhub_domain::HubError;
use ironhub_domain::auth::{Authority, Policy, PolicySet};
use ironhub_domain::device::Authentication;
use ironhub_domain::document::DocumentKind;
use ironhub_domain::partition::hub::DEFAULT_CONSUMER_GROUP;
use ironhub_domain::partition::{Command, ConsumerGroup, Outcome};
use ironhub_domain::registry::{IfMatch, PolicyKey};

use super::SystemRecords;
use crate::clock;
use crate::leader::random_values;
use crate::partition::reader::hub_error;
use crate::partition::records;

/// Maximum attempts to change a policy if it is changed concurrently.
const POLICY_ATTEMPTS_MAX: usize = 16;

impl SystemRecords<'_> {
    /// Changes the system partition. If this changes a fact, it is in force on all nodes when this function returns.
    pub(in crate::leader) async fn change_system(
        self,
        command: &Command,
    ) -> Result<Outcome, HubError> {
        let outcome = self.leader.system()?.partition.change(command).await?;
        match command {
            Command::PutDocument { kind, .. } | Command::DeleteDocument { kind, .. }
                if kind.is_informational()
                    || matches!(kind, DocumentKind::Job | DocumentKind::Transfer) => {}
            _ => self.leader.spread_facts().await?,
        }
        Ok(outcome)
    }

    /// Creates or updates a shared access policy. Returns it, and whether it is new. Empty keys keep their value, and
    /// are generated for a new policy. Tokens signed with removed keys are no longer valid, and their sessions end.
    pub(crate) async fn set_policy(
        self,
        policy: Policy,
        must_be_new: bool,
        if_match: IfMatch,
    ) -> Result<(Policy, bool), HubError> {
        let name = policy.name.clone();
        self.decide_policy(&name, &if_match, |current| {
            if must_be_new && current.is_some() {
                return Err(HubError::PreconditionFailed { current: String::new() });
            }
            let keys = current.map(|current| current.keys.clone());
            let keys = keys.unwrap_or_else(|| random_values::generate(clock::now()).keys);
            let mut policy = policy.clone();
            for (key, hub) in [
                (&mut policy.keys.primary, keys.primary),
                (&mut policy.keys.secondary, keys.secondary),
            ] {
                if key.is_empty() {
                    *key = hub;
                }
            }
            Ok(policy)
        })
        .await
    }

    /// Replaces a key of a shared access policy, or swaps its keys. Returns `PolicyNotFound` if the policy does not
    /// exist.
    pub(crate) async fn regenerate_policy_key(
        self,
        name: &str,
        key: PolicyKey,
    ) -> Result<Policy, HubError> {
        let decided = self.decide_policy(name, &IfMatch::Any, |current| {
            let current = current.ok_or_else(|| HubError::PolicyNotFound(name.to_owned()))?;
            let new_keys = random_values::generate(clock::now()).keys;
            let keys = key.rotate(&Authentication::Sas(current.keys.clone()), &new_keys)?;
            Ok(Policy { keys, ..current.clone() })
        });
        decided.await.map(|(policy, _)| policy)
    }

    /// Updates a policy with the result of `decide`. Calls `decide` again if the policy was changed concurrently, by
    /// any node. Returns the policy, and whether it is new.
    async fn decide_policy(
        self,
        name: &str,
        if_match: &IfMatch,
        decide: impl Fn(Option<&Policy>) -> Result<Policy, HubError>,
    ) -> Result<(Policy, bool), HubError> {
        let _lock = self.leader.system()?.policies.lock().await;
        for _ in 0..POLICY_ATTEMPTS_MAX {
            let before = self.read_policies(if_match)?.get(name).cloned();
            let policy = decide(before.as_ref())?;
            let is_new = before.is_none();
            match self.change_system(&Command::PutPolicy { policy: policy.clone(), before }).await {
                Ok(_) => return Ok((policy, is_new)),
                Err(HubError::PreconditionFailed { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        Err(HubError::Busy)
    }

    fn read_policies(self, if_match: &IfMatch) -> Result<PolicySet, HubError> {
        let policies =
            records::policies(self.leader.state.store()).map_err(hub_error)?.unwrap_or_default();
        if_match.check_tag(&policies.etag()).map(|()| policies)
    }

    /// Deletes a shared access policy. Returns `PolicyNotFound` if the policy does not exist.
    pub(crate) async fn delete_policy(self, name: &str, if_match: IfMatch) -> Result<(), HubError> {
        let _lock = self.leader.system()?.policies.lock().await;
        self.read_policies(&if_match)?;
        self.change_system(&Command::DeletePolicy(name.to_owned())).await.map(drop)
    }

    /// All consumer groups, with `$Default` first.
    pub(crate) fn consumer_groups(self) -> Result<Vec<ConsumerGroup>, HubError> {
        let made = records::consumer_groups(self.leader.state.store()).map_err(hub_error)?;
        let hub = records::hub(self.leader.state.store()).map_err(hub_error)?;
        let created = hub.map_or_else(Default::default, |hub| hub.created);
        let default = ConsumerGroup { name: DEFAULT_CONSUMER_GROUP.to_owned(), created };
        Ok(std::iter::once(default).chain(made).collect())
    }

    /// Creates a consumer group, or returns the existing one with this name.
    pub(crate) async fn put_consumer_group(self, name: &str) -> Result<ConsumerGroup, HubError> {
        let group = ConsumerGroup { name: name.to_owned(), created: clock::now() };
        self.change_system(&Command::PutConsumerGroup(group.clone())).await?;
        let groups = self.consumer_groups()?;
        Ok(groups.into_iter().find(|known| known.is_named(name)).unwrap_or(group))
    }

    /// Deletes a consumer group. Returns `InvalidArgument` if it does not exist or is `$Default`.
    pub(crate) async fn delete_consumer_group(self, name: &str) -> Result<(), HubError> {
        let delete = Command::DeleteConsumerGroup(name.to_owned());
        self.change_system(&delete).await.map(drop)
    }

    /// Creates or replaces a certificate authority. The hub sets its ETag and times. Sessions that depend on a replaced
    /// certificate end.
    ///
    /// Errors: `PreconditionFailed`, `InvalidArgument`.
    pub(crate) async fn put_authority(
        self,
        authority: Authority,
        if_match: Option<IfMatch>,
    ) -> Result<Authority, HubError> {
        let now = clock::now();
        let etag = random_values::generate(now).etag;
        let authority = Box::new(Authority { etag, created: now, updated: now, ..authority });
        let precondition = if_match.unwrap_or(IfMatch::Any);
        let put = Command::PutAuthority { authority, precondition };
        match self.change_system(&put).await? {
            Outcome::Authority(authority) => Ok(*authority),
            other => Err(HubError::Internal(format!("unexpected outcome: {other:?}"))),
        }
    }

    /// Deletes a certificate authority. Sessions of devices whose certificates it signed end.
    pub(crate) async fn delete_authority(
        self,
        name: &str,
        if_match: Option<IfMatch>,
    ) -> Result<(), HubError> {
        let name = name.to_owned();
        let precondition = if_match.unwrap_or(IfMatch::Any);
        let delete = Command::DeleteAuthority { name, precondition };
        self.change_system(&delete).await.map(drop)
    }
}
