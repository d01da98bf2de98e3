//! Asks all nodes the same question.

use std::collections::BTreeMap;
use std::fmt::Display;

use futures_util::future::join_all;
use ironhub_api::replies::MissingNode;
use ironhub_domain::ids::NodeId;

/// Each node that was asked is in exactly one of the two fields.
pub(crate) struct NodeReplies<T> {
    pub(crate) replies: BTreeMap<NodeId, T>,
    pub(crate) missing: Vec<MissingNode>,
}

/// Asks the nodes at the same time, and waits for all of them.
pub(crate) async fn ask_all<T, E: Display, F: Future<Output = Result<T, E>>>(
    nodes: Vec<NodeId>,
    ask: impl Fn(NodeId) -> F,
) -> NodeReplies<T> {
    let results = join_all(nodes.clone().into_iter().map(ask)).await;
    let mut all = NodeReplies { replies: BTreeMap::new(), missing: Vec::new() };
    for (node, result) in nodes.into_iter().zip(results) {
        match result {
            Ok(reply) => drop(all.replies.insert(node, reply)),
            Err(error) => all.missing.push(MissingNode { node, reason: error.to_string() }),
        }
    }
    all
}

/// Combines the missing nodes of two questions, and names each node once.
pub(crate) fn merge_missing(
    mut first: Vec<MissingNode>,
    second: Vec<MissingNode>,
) -> Vec<MissingNode> {
    first.extend(second);
    first.sort_by_key(|missing| missing.node);
    first.dedup_by_key(|missing| missing.node);
    first
}
