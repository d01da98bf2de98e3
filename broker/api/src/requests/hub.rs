//! Requests about the hub itself: shared access policies, certificate authorities, consumer groups and routing.

use ironhub_domain::auth::{Authority, Policy};
use ironhub_domain::hub_settings::HubSettings;
use ironhub_domain::partition::ConsumerGroup;
use ironhub_domain::registry::{IfMatch, PolicyKey};
use ironhub_domain::routing::Routing;

use crate::Place;
use crate::replies::Json;
use crate::replies::changes::{ChangeKind, ChangePage, HubChange};

/// Selects a page of the list of changes.
#[derive(Clone, Debug, Default)]
pub struct ChangeSearch {
    /// `None` for all kinds.
    pub kind: Option<ChangeKind>,
    /// Only changes whose sentence, ids or author contain this text, in any letter case.
    pub text: String,
    /// The continuation of the previous page; empty for the first one.
    pub after: String,
    /// At least 1.
    pub max: usize,
}

message!(ChangeSearch { 1 kind, 2 text, 3 after, 4 max });

request! {
    /// Adds a change to the list, or replaces the one with this id. Since version 0.2.
    280 StoreChange { 1 id: String, 2 change: Json<HubChange> } -> (), Repeatable at |_| Place::Hub;

    /// Returns a page of the list of changes. Since version 0.2.
    281 ListChanges { 1 search: ChangeSearch } -> Json<ChangePage>, Read at |_| Place::Hub;

    /// Creates or updates a shared access policy. Returns it, and whether it is new.
    40 PutPolicy {
        /// Empty keys keep their value, and are generated for a new policy.
        1 policy: Policy,
        /// Fails with `PreconditionFailed` if the policy exists. Version 0.2 ignores it.
        2 must_be_new: bool,
        /// For the ETag of all policies. Version 0.2 ignores it.
        3 if_match: Option<IfMatch>,
    } -> (Policy, bool), Change at |_| Place::Hub;

    /// Replaces a key of a shared access policy, or swaps its keys.
    41 RegeneratePolicyKey { 1 name: String, 2 key: PolicyKey } -> Policy, Change at |_| Place::Hub;

    /// Deletes a shared access policy. Version 0.2 ignores `if_match`.
    42 DeletePolicy { 1 name: String, 2 if_match: Option<IfMatch> } -> (), Change at |_| Place::Hub;

    /// Creates or replaces a certificate authority. The hub sets its ETag and times.
    43 PutAuthority { 1 authority: Authority, 2 if_match: Option<IfMatch> } -> Authority,
    Change at |_| Place::Hub;

    /// Deletes a certificate authority.
    44 DeleteAuthority { 1 name: String, 2 if_match: Option<IfMatch> } -> (), Change at |_| Place::Hub;

    /// Returns all consumer groups, with `$Default` first.
    45 ListConsumerGroups {} -> Vec<ConsumerGroup>, Read at |_| Place::Hub;

    /// Creates a consumer group, or returns the existing one with this name.
    46 PutConsumerGroup { 1 name: String } -> ConsumerGroup, Change at |_| Place::Hub;

    /// Deletes a consumer group.
    47 DeleteConsumerGroup { 1 name: String } -> (), Change at |_| Place::Hub;

    /// Returns the routing document with its secrets, and its ETag, which is empty if it was never changed.
    48 GetRouting {} -> (Routing, String), Read at |_| Place::Hub;

    /// Replaces the routing document and returns its ETag. The events of deleted endpoints are deleted.
    49 PutRouting { 1 routing: Routing, 2 if_match: Option<IfMatch> } -> String, Change at |_| Place::Hub;

    /// Returns the settings of the hub and their ETag.
    120 GetSettings {} -> (HubSettings, String), Read at |_| Place::Hub;

    /// Changes some settings, as [`HubSettings::updated`] describes, and returns all of them with their ETag.
    121 ChangeSettings { 1 changes: serde_json::Value, 2 if_match: Option<IfMatch> } -> (HubSettings, String),
    Change at |_| Place::Hub;
}
