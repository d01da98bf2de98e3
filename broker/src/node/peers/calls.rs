//! The messages of the calls between nodes, which also work while no hub runs. `handler.rs` connects each with its reply.
//! [`ironhub_api::wire`] explains which changes are compatible with other versions.

use bytes::Bytes;
use ironhub_api::replies::Json;
use ironhub_domain::ids::{NodeId, PartitionId};
use ironhub_domain::monitor::Figures;

use crate::node::admin::overview::Summary;
use crate::node::replicas::comparison::Pace;

/// Defines structs together with their encoding.
macro_rules! messages {
    ($($(#[$doc:meta])* $name:ident {
        $($(#[$about:meta])* $number:literal $field:ident: $type:ty,)*
    })*) => {$(
        $(#[$doc])*
        #[derive(Clone, Debug, Default, PartialEq)]
        pub(crate) struct $name {
            $($(#[$about])* pub(crate) $field: $type,)*
        }

        ironhub_api::message!($name { $($number $field),* });
    )*

        #[cfg(test)]
        pub(crate) fn describe_calls(schema: &mut ironhub_api::wire::Schema) {
            $(schema.add_root::<$name>("between nodes");)*
            crate::blob::files::describe_requests(schema);
        }
    };
}

messages! {
    /// Asks a node for its condition.
    GetReport {}

    /// The condition of a node.
    Report {
        /// Version of its program.
        1 version: String,
        /// The machine on which it runs, if the operator named it.
        2 host: String,
        /// Client connections that the node accepted.
        3 connections: usize,
        /// It is about to stop.
        4 stopping: bool,
        /// It has not opened its replicas yet, so `replicas` is not complete.
        5 starting: bool,
        /// In ascending order of their partitions.
        6 replicas: Vec<ReplicaReport>,
        /// Its wall clock in milliseconds since 1970.
        7 clock: u64,
        /// Identifies the newest authority of nodes that it trusts.
        8 authority: String,
        /// A time server has set this clock.
        9 has_synchronized_clock: bool,
        /// Bytes of files that it may still store; negative if its disk is too full.
        12 file_room: i64,
        /// It has not yet fetched the copies of files that it lacked at its start.
        13 is_fetching_files: bool,
        /// Copies of files that it has yet to fetch.
        14 missing_files: u64,
        /// Files of which it has found no intact copy on any node.
        15 lost_files: u64,
        /// It answers for the partitions that it leads.
        18 has_hub: bool,
        /// It is draining, or its disk is slow or full.
        19 is_reluctant: bool,
        /// Its disk is too full for telemetry, but it may still be able to lead.
        26 refuses_telemetry: bool,
        /// The size of the files of which it should have a copy.
        27 file_bytes: u64,
        /// The nodes that it has not reached for a while.
        21 unreachable: Vec<NodeId>,
        /// The nodes to which its connection has just opened or broken.
        24 unsteady: Vec<NodeId>,
        /// The fingerprint of the layout for which `missing_files` is complete.
        25 file_layout: u64,
        /// Its clock of blob leases.
        23 lease_clock: Option<u64>,
        /// The nodes that it cannot reach because the network loses large packets.
        50 loses_large_packets: Vec<NodeId>,
    }

    /// The condition of a partition, from its leader.
    LeadReport {
        /// The nodes that could take over at once.
        3 successors: Vec<NodeId>,
        /// The nodes whose replicas lag or do not answer.
        4 behind: Vec<NodeId>,
        /// The replicas are being changed.
        5 is_changing: bool,
        /// The estimated size of a replica.
        6 bytes: u64,
        7 devices: u64,
    }

    /// The condition of one replica.
    ReplicaReport {
        1 partition: PartitionId,
        2 replica: u64,
        /// It has stopped because of an error.
        3 failed: bool,
        /// Its data is damaged, so it must be replaced.
        4 damaged: bool,
        /// A part of its data is damaged, but it still runs.
        5 partly_damaged: bool,
        /// It is new, and never had any data.
        6 empty: bool,
        9 term: u64,
        10 applied: u64,
        /// The last entry of its log. Without a leader, it may be acknowledged but not applied.
        16 last_term: u64,
        17 last_index: u64,
        /// The leader that it knows.
        11 leader: Option<NodeId>,
        /// The ids of the members that it knows. Only a leader lists the learners.
        12 voters: Vec<u64>,
        13 learners: Vec<u64>,
        /// Set if it leads.
        14 lead: Option<LeadReport>,
        /// The bytes that it has fetched, if it is being moved to its node.
        15 fetched_bytes: u64,
    }

    /// Asks the system leader for the state of the cluster, as `GET /cluster` shows it.
    GetCluster {}

    /// Asks the system leader for the state that each node needs all the time. Its size does not depend on that of the hub.
    GetStatus {}

    /// The leader's answer to [`GetStatus`].
    LeaderStatus {
        6 summary: Json<Summary>,
        /// The latest clock of blob leases of all nodes.
        7 lease_clock: Option<u64>,
        /// The newest figures of the hub, with their time.
        8 figures: Json<Option<(u64, Figures)>>,
        /// The hub's clock in milliseconds since 1970.
        2 time: u64,
        /// The id of the newest running backup, which may need the files of deleted blobs.
        3 backup: Option<u64>,
        /// The history of the hub's clock, while the hub runs on the leader.
        4 clock_history: Option<serde_json::Value>,
        /// The keys of TLS session tickets, in hexadecimal.
        5 ticket_keys: Vec<String>,
    }

    /// Tells the leader of a partition to hand it over.
    TransferLeader {
        1 partition: PartitionId,
        2 to: NodeId,
    }

    /// Tells the leader that a node has started.
    Announce {
        /// `HOST:PORT` of its cluster port.
        1 address: String,
        /// Its failure domain.
        2 zone: String,
        3 host: String,
    }

    /// Tells a node that an upgrade is finalized, before its replica of the system partition knows it.
    AdoptVersion {
        1 version: u32,
    }

    /// Tells a node which replicas to create and to delete.
    ChangeReplicas {
        /// Partitions and ids of new replicas.
        1 create: Vec<(PartitionId, u64)>,
        /// Partitions and ids of replicas that are no longer needed.
        2 destroy: Vec<(PartitionId, u64)>,
    }

    /// Tells a node the wanted replicas of the partitions that it leads, as far as they differ from the present ones.
    Reconcile {
        /// The version of the table that they come from.
        1 version: u64,
        2 partitions: Vec<WantedReplicas>,
    }

    /// The input for one step of a partition towards its wanted replicas.
    WantedReplicas {
        1 partition: PartitionId,
        /// The term in which its leader has reported.
        2 term: u64,
        3 voters: Vec<NodeId>,
        4 standby: Vec<NodeId>,
        /// The running nodes that have a replica, had one, or should have one.
        5 replicas: Vec<(NodeId, Option<ReplicaReport>)>,
        /// The node that takes over if the replica of the leader has to move.
        6 successor: Option<NodeId>,
    }

    /// Tells the leader of a partition to compare its replicas.
    CompareReplicas {
        1 partition: PartitionId,
    }

    /// Tells a node to hand its leaderships over and to take no new ones, or ends that.
    SetDraining {
        1 draining: bool,
    }


    /// Asks a node for a digest of a partition's state at a log index.
    GetDigest {
        1 partition: PartitionId,
        2 index: u64,
        3 pace: Pace,
    }

    /// Tells a node that its replica of a partition differs from those of a majority.
    ReportDamage {
        1 partition: PartitionId,
    }

    /// Tells a node to read its copies of the files in these shards, and to repair them.
    VerifyFiles {
        1 first: u8,
        2 last: u8,
    }

    /// Tells a node to keep its state for a backup, when its replicas of these partitions have applied these log indexes.
    OpenView {
        /// A random number that identifies the view.
        1 view: u64,
        2 indexes: Vec<(PartitionId, u64)>,
    }

    /// Asks a node for the first rows of `from..to` in a view. Each read keeps the view open for a while.
    ReadView {
        1 view: u64,
        2 of_events: bool,
        3 from: Bytes,
        4 to: Bytes,
        /// The caller understands [`ViewRows::damage`]. Version 0.2 ignores this, and answers with an error.
        5 accepts_damage: bool,
    }

    /// The reply to [`ReadView`].
    ViewRows {
        1 rows: Vec<(Bytes, Bytes)>,
        /// The key at which to continue.
        2 next: Option<Bytes>,
        /// Why the row after the last one cannot be read.
        3 damage: Option<String>,
    }

    /// Asks a node for the newest entries of its device log: all problems, unless a field selects others.
    ReadDeviceLog {
        1 device: String,
        2 address: String,
        3 unidentified: bool,
        4 max: usize,
    }

    /// Asks a node for its current figures, and unless `is_brief` for its problems and resources.
    ReadMonitor {
        1 is_brief: bool,
    }

    /// Asks a node for the figures of the hub in the last hour or day.
    ReadHistory {
        1 is_day: bool,
    }

    /// Asks a node for its log level, and changes it first if a field is set.
    ChangeLogLevel {
        1 filter: String,
        /// How long the filter lasts. 0 means until the node stops.
        2 seconds: u64,
        /// Returns to the filter with which the node started.
        3 reset: bool,
    }
}

ironhub_api::names!(Pace { 1 Fast, 2 Slow });

impl Report {
    pub(crate) fn find_replica(&self, partition: PartitionId) -> Option<&ReplicaReport> {
        let found = self.replicas.binary_search_by_key(&partition, |replica| replica.partition);
        self.replicas.get(found.ok()?)
    }
}
