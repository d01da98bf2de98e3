//! Keys of free topics.

use ironhub_domain::ids::PartitionId;
use ironhub_domain::topics::{
    Retained, RetainedSummary, RetainedUsage, RouteKey, RouteState, Serial, TopicMessage, TopicRow,
    name,
};

use super::kind::*;
use super::{Key, KeyRange, all_of, key};
use crate::partition::records::SYSTEM;

pub(in crate::partition) fn row(partition: PartitionId, serial: Serial) -> Key<TopicRow> {
    Key::new(key(partition, TOPIC_ROW, &serial.0.to_be_bytes()))
}

pub(in crate::partition) fn rows_from(partition: PartitionId, first: Serial) -> KeyRange {
    (row(partition, first).bytes, all_of(partition, TOPIC_ROW).1)
}

pub(in crate::partition) fn body(partition: PartitionId, serial: Serial) -> Key<TopicMessage> {
    Key::new(key(partition, TOPIC_BODY, &serial.0.to_be_bytes()))
}

/// Returns the serial from the key of a row, or the hash from that of a route.
pub(in crate::partition) fn last_number(key: &[u8]) -> u64 {
    key.last_chunk().copied().map_or(0, u64::from_be_bytes)
}

pub(in crate::partition) fn routes_version() -> Key<u64> {
    Key::new(key(SYSTEM, TOPIC_ROUTES_VERSION, &[]))
}

fn about(kind: Kind, partition: PartitionId) -> Vec<u8> {
    key(SYSTEM, kind, &partition.group().0.to_be_bytes())
}

pub(in crate::partition) fn route_state(partition: PartitionId) -> Key<RouteState> {
    Key::new(about(TOPIC_ROUTE_STATE, partition))
}

/// Returns the partition from the key of its state.
pub(in crate::partition) fn route_partition(key: &[u8]) -> Option<PartitionId> {
    super::partition_of(key.get(5..)?)
}

pub(in crate::partition) fn route(partition: PartitionId, route: RouteKey) -> Vec<u8> {
    [&about(TOPIC_ROUTE, partition)[..], &route.0.to_be_bytes()].concat()
}

pub(in crate::partition) fn routes(partition: PartitionId) -> KeyRange {
    (about(TOPIC_ROUTE, partition), about(TOPIC_ROUTE, partition.next()))
}

pub(in crate::partition) fn retained(topic: &str) -> Key<Retained> {
    Key::new(key(SYSTEM, RETAINED, topic.as_bytes()))
}

pub(in crate::partition) fn retained_summary(topic: &str) -> Key<RetainedSummary> {
    Key::new(key(SYSTEM, RETAINED_SUMMARY, topic.as_bytes()))
}

pub(in crate::partition) fn retained_topic(key: &[u8]) -> Option<&str> {
    str::from_utf8(key.get(5..)?).ok()
}

/// A key range with all topics after `after` that a filter can match.
pub(in crate::partition) fn retained_range(filter: &str, after: &str) -> KeyRange {
    let prefix = name::literal_prefix(filter);
    let end = match prefix {
        "" => all_of(SYSTEM, RETAINED).1,
        _ if prefix == filter => retained(prefix).successor(),
        // The character after `/`.
        _ => retained(&format!("{prefix}0")).bytes,
    };
    (retained(prefix).bytes.max(retained(after).successor()).min(end.clone()), end)
}

/// That of the hub has an empty `owner`.
pub(in crate::partition) fn retained_usage(owner: &str) -> Key<RetainedUsage> {
    Key::new(key(SYSTEM, RETAINED_USAGE, owner.as_bytes()))
}

pub(in crate::partition) fn retained_position(source: PartitionId) -> Key<Serial> {
    Key::new(about(RETAINED_POSITION, source))
}
