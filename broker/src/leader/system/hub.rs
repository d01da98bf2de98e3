//! Data of the hub itself, which is in the system partition: documents, shared access policies and consumer groups.

use bytes::Bytes;
use ironhub_domain::HubError;
use ironhub_domain::auth::Policy;
use ironhub_domain::device::Authentication;
use ironhub_domain::document::{Document, DocumentKind};
use ironhub_domain::partition::hub::DEFAULT_CONSUMER_GROUP;
use ironhub_domain::partition::{Command, ConsumerGroup, Outcome};
use ironhub_domain::registry::{IfMatch, PolicyKey, PutMode};
use tokio::sync::watch;

use crate::clock;
use crate::leader::{Leader, random_values};
use crate::partition::reader::hub_error;
use crate::partition::records;

/// Maximum attempts to change a policy if it is changed concurrently.
const POLICY_ATTEMPTS_MAX: usize = 16;

impl Leader {
    /// All documents of a kind, in the order of their ids.
    pub fn documents(&self, kind: DocumentKind) -> Result<Vec<Document>, HubError> {
        records::documents(self.state.store(), kind).map_err(hub_error)
    }

    /// Returns one document, or an error such as `JobNotFound` or `ConfigurationNotFound`.
    pub fn document(&self, kind: DocumentKind, id: &str) -> Result<Document, HubError> {
        let document = records::document(self.state.store(), kind, id).map_err(hub_error)?;
        document.ok_or_else(|| kind.not_found(id))
    }

    /// Creates or updates a document, depending on `mode`. The hub sets its ETag.
    ///
    /// Errors: the document exists or is missing, `PreconditionFailed`, `MessageTooLarge`, too many documents.
    pub async fn put_document(
        &self,
        kind: DocumentKind,
        id: &str,
        body: Bytes,
        mode: PutMode,
    ) -> Result<Document, HubError> {
        let etag = random_values::generate(clock::now()).etag;
        let document = Document { id: id.to_owned(), etag, body, label: String::new() };
        let put = Command::PutDocument { kind, document, mode };
        match self.change_system(&put).await? {
            Outcome::Document(document) => Ok(document),
            other => Err(HubError::Internal(format!("unexpected outcome: {other:?}"))),
        }
    }

    /// Deletes a document. Returns `PreconditionFailed` if it was changed.
    pub async fn delete_document(
        &self,
        kind: DocumentKind,
        id: &str,
        precondition: IfMatch,
    ) -> Result<(), HubError> {
        let delete = Command::DeleteDocument { kind, id: id.to_owned(), precondition };
        self.change_system(&delete).await.map(drop)
    }

    /// Changes the system partition. If this changes a fact, it is in force on all nodes when this function returns.
    pub(in crate::leader) async fn change_system(
        &self,
        command: &Command,
    ) -> Result<Outcome, HubError> {
        let outcome = self.system()?.partition.change(command).await?;
        match command {
            Command::PutDocument { kind, .. } | Command::DeleteDocument { kind, .. }
                if matches!(kind, DocumentKind::Job | DocumentKind::Transfer) => {}
            _ => self.spread_facts().await?,
        }
        Ok(outcome)
    }

    /// Notifies the receiver when this node has applied a change of a document of this kind.
    pub fn watch_documents(&self, kind: DocumentKind) -> watch::Receiver<u64> {
        self.state.watch_documents(kind)
    }

    /// Creates or updates a shared access policy. Returns it, and whether it is new. Empty keys keep their value, and
    /// are generated for a new policy. Tokens signed with removed keys are no longer valid, and their sessions end.
    pub async fn set_policy(&self, policy: Policy) -> Result<(Policy, bool), HubError> {
        let name = policy.name.clone();
        self.decide_policy(&name, |current| {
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
    pub async fn regenerate_policy_key(
        &self,
        name: &str,
        key: PolicyKey,
    ) -> Result<Policy, HubError> {
        let decided = self.decide_policy(name, |current| {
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
        &self,
        name: &str,
        decide: impl Fn(Option<&Policy>) -> Result<Policy, HubError>,
    ) -> Result<(Policy, bool), HubError> {
        for _ in 0..POLICY_ATTEMPTS_MAX {
            let policies = records::policies(self.state.store()).map_err(hub_error)?;
            let before = policies.unwrap_or_default().get(name).cloned();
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

    /// Notifies the receiver when a shared access policy or certificate authority changes.
    pub fn watch_credentials(&self) -> watch::Receiver<u64> {
        self.state.watch_credentials()
    }

    /// Notifies watchers of a change to credentials that the router does not keep, such as the storage key.
    pub(crate) fn credentials_changed(&self) {
        self.state.credentials_changed();
    }

    /// Rebuilds the state of the hub whenever this node applies a change of the system partition. Closes device sessions
    /// that depend on a removed policy or certificate authority, or on a gateway that lost its permission.
    pub(crate) async fn follow_system(self) {
        let mut changes = self.watch_credentials();
        let mut applied = self.state.watermarks.subscribe_system();
        applied.mark_changed();
        let refresh = async {
            while applied.changed().await.is_ok() {
                if let Err(error) = self.state.load_facts() {
                    tracing::error!(%error, "failed to read changed policies, routes or settings");
                }
            }
        };
        let review = async {
            while changes.changed().await.is_ok() {
                for directory in self.state.directories() {
                    directory.review_sessions().await;
                }
            }
        };
        tokio::join!(refresh, review, self.follow_gateways());
    }

    /// Notifies the receiver when consumer groups or the event logs of endpoints may have changed on this node.
    pub fn watch_event_logs(&self) -> watch::Receiver<u64> {
        self.state.watch_event_logs()
    }

    /// Deletes a shared access policy. Returns `PolicyNotFound` if the policy does not exist.
    pub async fn delete_policy(&self, name: &str) -> Result<(), HubError> {
        self.change_system(&Command::DeletePolicy(name.to_owned())).await.map(drop)
    }

    /// All consumer groups, with `$Default` first.
    pub fn consumer_groups(&self) -> Result<Vec<ConsumerGroup>, HubError> {
        let made = records::consumer_groups(self.state.store()).map_err(hub_error)?;
        let hub = records::hub(self.state.store()).map_err(hub_error)?;
        let created = hub.map_or_else(Default::default, |hub| hub.created);
        let default = ConsumerGroup { name: DEFAULT_CONSUMER_GROUP.to_owned(), created };
        Ok(std::iter::once(default).chain(made).collect())
    }

    /// Creates a consumer group, or returns the existing one with this name.
    pub async fn put_consumer_group(&self, name: &str) -> Result<ConsumerGroup, HubError> {
        let group = ConsumerGroup { name: name.to_owned(), created: clock::now() };
        self.change_system(&Command::PutConsumerGroup(group.clone())).await?;
        let groups = self.consumer_groups()?;
        Ok(groups.into_iter().find(|known| known.is_named(name)).unwrap_or(group))
    }

    /// Deletes a consumer group. Returns `InvalidArgument` if it does not exist or is `$Default`.
    pub async fn delete_consumer_group(&self, name: &str) -> Result<(), HubError> {
        let delete = Command::DeleteConsumerGroup(name.to_owned());
        self.change_system(&delete).await.map(drop)
    }
}
