//! Requests about the live sessions of devices and modules.

use ironhub_domain::device_log::Client;
use ironhub_domain::ids::{DeviceId, IdentityId, NodeId, PartitionId};
use ironhub_domain::time::UnixMs;

use crate::Place;

/// The live session of an identity.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConnectionView {
    /// The device or module.
    pub identity: IdentityId,
    /// The other end of the connection. For a device behind a gateway, this is the gateway.
    pub client: Option<Client>,
    /// The time of the login.
    pub since: UnixMs,
    /// The node to which the client is connected. Version 0.1 does not say.
    pub node: Option<NodeId>,
}
message!(ConnectionView { 1 identity, 2 client, 3 since, 4 node });

/// A part of the connections of a partition.
#[derive(Clone, Debug, Default)]
pub struct ConnectionPage {
    /// In the order of the device ids. Can be empty although more follow.
    pub connections: Vec<ConnectionView>,
    /// The device after which the next page starts, or `None` at the end of the partition.
    pub last: Option<DeviceId>,
    /// The nodes that the leader cannot reach. It does not know their connections.
    pub unreachable: Vec<NodeId>,
}
message!(ConnectionPage { 1 connections, 2 last, 3 unreachable });

request! {
    /// Lists the connections of at most `max` devices of a partition, with those of their modules.
    130 ListConnections { 1 partition: PartitionId, 2 after: Option<DeviceId>, 3 max: usize } -> ConnectionPage,
    Read at |request| Place::Partition(request.partition);

    /// Returns the connections of a device and its modules.
    131 GetConnections { 1 device: DeviceId } -> Vec<ConnectionView>,
    Read at |request| Place::Device(&request.device);

    /// Closes the session of an identity. Returns whether it had one.
    132 Disconnect { 1 identity: IdentityId } -> bool, Change at |request| Place::Device(&request.identity.device);
}
