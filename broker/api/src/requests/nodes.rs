//! Requests about the state that each node has in memory.

use std::collections::BTreeMap;

use bytes::Bytes;
use ironhub_domain::ids::{DeviceId, NodeId, PartitionId};
use ironhub_domain::time::UnixMs;

use crate::Place;
use crate::replies::Json;
use crate::replies::status::WebhookResponse;

/// A state of the facts of the hub: policies, certificate authorities, settings, routes, configurations, consumer groups
/// and keys.
#[derive(Clone, Copy, Debug)]
pub struct FactsVersion {
    /// A log index of the system partition that includes them.
    pub index: u64,
    /// Their hash. With it, a node whose disk hangs can tell that the entries that it lacks change no fact.
    pub digest: u64,
    /// The version of the routes of free topics. Only their messages wait for it, and the lease does not.
    pub routes: u64,
}

message!(FactsVersion { 1 index, 2 digest, 3 routes });

/// The deliveries to one endpoint by one node, since its start.
#[derive(Clone, Debug, Default)]
pub struct EndpointHealth {
    /// Delivered messages.
    pub delivered: u64,
    /// Failed attempts.
    pub retried: u64,
    /// Messages that were moved to the dead-letter endpoint.
    pub dead_lettered: u64,
    /// Messages that were discarded.
    pub dropped: u64,
    /// The last successful attempt.
    pub succeeded: Option<UnixMs>,
    /// The last failed attempt, with its error.
    pub failed: Option<(UnixMs, String)>,
    /// Number of waiting messages in each partition that the node leads.
    pub backlog: BTreeMap<PartitionId, u64>,
    /// Partitions whose last attempt failed.
    pub failing: Vec<PartitionId>,
    /// When the node began to count.
    pub since: UnixMs,
    /// The first failed attempt after the last time at which no partition failed.
    pub failing_since: Option<UnixMs>,
    /// The last response of a webhook.
    pub response: Option<Json<WebhookResponse>>,
    /// For the failing partitions: the time of the next attempt, and of the last one if their number is limited.
    pub attempts: BTreeMap<PartitionId, (UnixMs, Option<UnixMs>)>,
    /// The time of the oldest waiting message.
    pub oldest: Option<UnixMs>,
    /// When the hub gives up on that message because of its age.
    pub expiry: Option<UnixMs>,
    /// Dead letters that were not sent again, if their log has no other events.
    pub dead_letters: Option<u64>,
    /// The time of the oldest of them.
    pub oldest_dead_letter: Option<UnixMs>,
}

message!(EndpointHealth {
    1 delivered, 2 retried, 3 dead_lettered, 4 dropped, 5 succeeded, 6 failed, 7 backlog, 8 failing,
    9 since, 10 failing_since, 11 response, 12 attempts, 13 oldest, 14 expiry, 15 dead_letters,
    16 oldest_dead_letter
});

/// The use of old and new keys by the clients of a node, during a renewal.
#[derive(Clone, Debug, Default)]
pub struct KeyUse {
    /// Those of the devices in the request that have accepted the new server certificate.
    pub accepted: Vec<String>,
    /// The addresses of clients that refused it, with the number of attempts.
    pub refusals: BTreeMap<String, u64>,
    /// The last request with the old storage key.
    pub old_storage_key: Option<UnixMs>,
}

message!(KeyUse { 1 accepted, 2 refusals, 3 old_storage_key });

/// The response to [`Administer`].
#[derive(Clone, Debug)]
pub struct HttpResponse {
    /// The status code.
    pub status: u32,
    /// The headers.
    pub headers: Vec<(String, Bytes)>,
    /// The content.
    pub body: Bytes,
}

message!(HttpResponse { 1 status, 2 headers, 3 body });

request! {
    /// Renews the lease of a node on the facts of the hub. Returns the version that it must have in force.
    160 RenewFacts { 1 node: NodeId } -> FactsVersion, Read at |_| Place::Hub;

    /// Returns when this version of the facts, or a later one, is in force on a node.
    161 LoadFacts { 1 node: NodeId, 2 version: FactsVersion } -> (), Repeatable at |request| Place::Node(request.node);

    /// Returns the counters of the deliveries to an endpoint.
    162 GetEndpointHealth { 1 node: NodeId, 2 endpoint: String } -> EndpointHealth,
        Repeatable at |request| Place::Node(request.node);

    /// Returns which clients use old and new keys.
    163 GetKeyUse { 1 node: NodeId, 2 devices: Vec<String> } -> KeyUse,
        Repeatable at |request| Place::Node(request.node);

    /// Begins to close this number of connections of devices, instead of those that the node was still to close. Returns the number
    /// that it can close.
    165 CloseConnections { 1 node: NodeId, 2 count: usize, 3 per_second: u32 } -> usize,
        Repeatable at |request| Place::Node(request.node);

    /// Lets the sessions of a device attach to their new leader before the idle ones.
    166 PrioritizeSessions { 1 node: NodeId, 2 device: DeviceId } -> (),
        Repeatable at |request| Place::Node(request.node);

    /// Executes an operation of the REST API that needs the files or the memory of the system partition's leader.
    164 Administer {
        /// The HTTP method.
        1 method: String,
        /// The path with its query.
        2 target: String,
        /// The header `Authorization`.
        3 token: Bytes,
    } -> HttpResponse, Change at |_| Place::Hub;
}
