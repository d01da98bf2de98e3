//! The requests that a hub answers, with their replies, as plain values.
//!
//! Frontends and background tasks reach devices, partitions and the hub only through these requests. The router passes
//! each one to the node that answers it, in memory or encoded. A [`Request`] is a struct with a reply type, a number,
//! and the [`Place`] where it is answered. [`requests`] contains all of them, [`session`] the messages between a
//! session of a device and its actor, and [`values`] the encoding of the types of the domain. [`wire`] explains which
//! changes are compatible with older nodes. The replicated [`commands`] and the stored [`records`] use the same encoding.

#[macro_use]
mod macros;
pub mod commands;
pub mod records;
pub mod replies;
pub mod requests;
pub mod session;
#[cfg(test)]
mod tests;
pub mod values;
pub mod views;
pub mod wire;

use ironhub_domain::ids::{DeviceId, NodeId, PartitionId};
use ironhub_domain::partition::KeyHash;

/// A request to the hub.
pub trait Request: wire::Value + Clone + Send + Sync + 'static {
    /// The reply.
    type Reply: wire::Member + Send + 'static;
    /// Identifies the type of the request. A number is never used for another request.
    const KIND: u32;
    /// The name, for logs.
    const NAME: &'static str;
    /// The effect of the request.
    const EFFECT: Effect;

    /// Where the request is answered.
    fn place(&self) -> Place<'_>;
}

/// The effect of a request. It determines whether the request is repeated when its reply is lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Changes nothing. A quorum confirms that the reply includes all acknowledged changes.
    Read,
    /// Can be repeated without harm. The leader answers without a quorum, so the reply may be a second or two old.
    Repeatable,
    /// Must not be repeated. If its reply is lost, the caller gets `OutcomeUnknown`.
    Change,
    /// Like `Change`. Also when leaders move, such requests for a device take effect in the order in which a node issued them.
    OrderedChange,
}

/// Where a request is answered. Only the leader of a partition knows all its acknowledged changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Place<'a> {
    /// The leader of the partition to which the device belongs.
    Device(&'a DeviceId),
    /// The same for any other key.
    Key(KeyHash),
    /// The leader of this device partition.
    Partition(PartitionId),
    /// The leader of the system partition.
    Hub,
    /// The node with this id.
    Node(NodeId),
    /// The node of the caller, which composes the reply from other requests.
    Here,
}

impl Place<'_> {
    /// The leader of a partition of either kind.
    pub fn leader_of(partition: PartitionId) -> Self {
        if partition == PartitionId::System { Self::Hub } else { Self::Partition(partition) }
    }
}
