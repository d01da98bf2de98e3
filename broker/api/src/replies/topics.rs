//! The replies of `/accounts` and `/topics` (docs/features/topics.md). Those with sessions and messages are in `ironhub_domain::topics`.

use ironhub_domain::topics::{Rule, ShardFigures};
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct AccountView {
    pub name: String,
    pub groups: Vec<String>,
    pub wide_filters: bool,
    /// The rules that apply to it. Empty in a list.
    pub rules: Vec<Rule>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct TopicSummary {
    pub accounts: usize,
    pub rules: usize,
    #[serde(flatten)]
    pub figures: ShardFigures,
    pub retained_messages: u64,
    pub retained_bytes: u64,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct TopicPage<T> {
    pub value: Vec<T>,
    /// The `after` of the next page. A page can be empty although it has one.
    pub next: Option<String>,
}

/// Whether a client may use a topic.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct TopicVerdict {
    pub allowed: bool,
    pub reason: String,
    /// The rule that allows it, or else all rules that apply to the client.
    pub rules: Vec<Rule>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct DeletedRetained {
    pub deleted: u64,
}
