//! The members of a hub, as this node knows them.

use std::collections::BTreeMap;

use ironhub_cluster::NodeId;
use ironhub_proto as proto;

/// A member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// `HOST:PORT` of its cluster port. The name is resolved at each connection attempt.
    pub address: String,
    /// Serial number that the hub assigned when the node joined with an empty disk.
    pub incarnation: u64,
}

/// The current members. Only they can connect to this node; connections of others are closed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Members {
    /// The members by node id, this node included.
    pub nodes: BTreeMap<NodeId, Member>,
}

impl Members {
    /// Whether this incarnation of the node is a member. Former incarnations are not.
    pub fn contains(&self, node: NodeId, incarnation: u64) -> bool {
        self.nodes.get(&node).is_some_and(|member| member.incarnation == incarnation)
    }

    pub(crate) fn to_proto(&self) -> Vec<proto::JoinMember> {
        let members = self.nodes.iter().map(|(node, member)| proto::JoinMember {
            node: node.0,
            address: member.address.clone(),
            incarnation: member.incarnation,
        });
        members.collect()
    }

    pub(crate) fn from_proto(members: Vec<proto::JoinMember>) -> Self {
        let members = members.into_iter();
        members
            .map(|member| {
                (
                    NodeId(member.node),
                    Member { address: member.address, incarnation: member.incarnation },
                )
            })
            .collect()
    }
}

impl FromIterator<(NodeId, Member)> for Members {
    fn from_iter<I: IntoIterator<Item = (NodeId, Member)>>(nodes: I) -> Self {
        Self { nodes: nodes.into_iter().collect() }
    }
}
