//! The Event Hubs-compatible endpoint (service-protocols.md 4).
//!
//! [`management`] returns properties. [`receive`] is one receiver, [`filter`] reads the start position, and
//! [`render`] encodes events. `event_source` reads the logs, and decides which receivers can be attached together.

mod filter;
mod management;
mod receive;
mod redirect;
mod render;
mod seat;
mod wake_flag;

pub(super) use management::{answer, find, management_paths, requested_log};
pub(super) use receive::{Receiver, attach, paths};
pub(super) use redirect::redirect;

use crate::leader::event_source::EventSource;

/// The error description for a missing event hub, consumer group or partition. The Java SDK recognizes the second
/// sentence and does not retry.
pub(super) fn missing(what: &str, name: &str) -> String {
    format!("{what} {name:?} not found. The messaging entity {name:?} could not be found")
}

/// Error text for a partition that does not exist. Tests of Azure's JavaScript SDK look for the sentence in the middle.
fn no_partition(source: &dyn EventSource, id: &str) -> String {
    format!(
        "{}. The specified partition is invalid for an EventHub partition sender or receiver. It should be between 0 and {}.",
        missing("partition", id),
        source.partition_count().saturating_sub(1)
    )
}
