//! Requests about the devices that have trouble or send most (docs/features/fleet.md). Since version 0.2.

use std::collections::BTreeMap;

use ironhub_domain::device::trouble::Trouble;
use ironhub_domain::ids::{IdentityId, NodeId, PartitionId};
use ironhub_domain::time::UnixMs;

use crate::Place;
use crate::replies::Json;
use crate::replies::fleet::{SenderUsage, TroubleSummary};

request! {
    /// Stores those of the troubles that are new.
    270 ReportTroubles { 1 partition: PartitionId, 2 troubles: Vec<(IdentityId, Trouble)> } -> (),
        Repeatable at |request| Place::Partition(request.partition);

    /// Returns the number of devices for each value in the index of troubles, and the number of connected devices.
    271 CountTroubles { 1 partition: PartitionId } -> (BTreeMap<String, u64>, u64),
        Repeatable at |request| Place::Partition(request.partition);

    /// Returns the causes and the names of the unregistered clients in the device log of a node.
    272 ListStrangers { 1 node: NodeId, 2 since: UnixMs } -> Vec<(String, String)>,
        Repeatable at |request| Place::Node(request.node);

    /// Counts the troubles of the whole hub. Lists at most `names_max` unregistered clients for each cause.
    273 SummarizeTroubles { 1 names_max: usize } -> Json<TroubleSummary>, Repeatable at |_| Place::Here;

    /// Returns the `max` devices of a partition that have sent most in the last minute.
    274 ListSenders { 1 partition: PartitionId, 2 by_bytes: bool, 3 max: usize } -> Json<Vec<SenderUsage>>,
        Repeatable at |request| Place::Partition(request.partition);

    /// The same for the whole hub.
    275 RankSenders { 1 by_bytes: bool, 2 max: usize } -> Json<Vec<SenderUsage>>, Repeatable at |_| Place::Here;
}
