//! Lets Kafka consumers read the event logs (docs/features/kafka.md).
//!
//! Clients see one broker, which leads all partitions and coordinates all groups. Every node plays this broker, so any load
//! balancer works. The offset of a record is the sequence number of its event.
//!
//! | module | purpose |
//! | --- | --- |
//! | `connection`, `codec`, `login` | one request at a time; frames and versions; SASL and permissions |
//! | `topics` | metadata, offsets by time, and the configuration of topics |
//! | `fetch`, `reader`, `records` | collects the response; reads one partition; encodes its events |
//! | `groups`, `offsets` | translates requests for the coordinator, which is the system leader |
//! | `refusals` | requests that would write |

mod codec;
mod connection;
mod fetch;
mod groups;
mod login;
pub(super) mod metrics;
mod offsets;
mod reader;
mod records;
mod refusals;
#[cfg(test)]
mod tests;
mod topics;

use std::sync::Arc;

use tokio::sync::watch;

use crate::leader::event_source::EventSource;
use crate::net::Peer;
use crate::router::Router;
pub(crate) use connection::serve;

/// The state that all connections share.
pub(crate) struct KafkaContext {
    pub(crate) router: Router,
    /// The built-in event log, which knows the others.
    pub(crate) events: Arc<dyn EventSource>,
    /// The port of the listener.
    pub(crate) port: u16,
    /// Becomes true when the node stops.
    pub(crate) draining: watch::Receiver<bool>,
}

/// A client that has logged in.
struct Session<'a> {
    context: &'a KafkaContext,
    peer: &'a Peer,
    access: login::Access,
    /// The name under which the client has reached the hub.
    host: &'a str,
}
