//! The AMQP 1.0 frontend. One task serves each connection, over any byte stream (TCP, TLS).
//!
//! [`listener`] runs a connection and [`connection`] contains its loop. [`ironhub_wire::amqp`] implements the protocol.
//! [`links`] attaches links; [`tokens`] and [`grants`] check permissions. [`device`] serves devices and modules,
//! [`service`] back-end services, and [`eventhub`] the Event Hubs-compatible endpoint. Idle connections have no
//! buffers, and the hub does not read from clients that do not read.
//! [`provisioning`] takes over the connection of a device that registers itself.

mod address;
mod cbs;
mod connection;
mod device;
mod errors;
mod event_sdk;
mod eventhub;
mod faults;
mod grants;
mod link_map;
mod links;
mod listener;
pub(super) mod metrics;
mod provisioning;
mod replies;
mod reports;
mod requests;
mod service;
mod socket;
#[cfg(test)]
pub(crate) mod tests;
mod token_validator;
mod tokens;
mod value_text;

use std::sync::Arc;
use std::time::Duration;

use ironhub_domain::limits::SAS_CLOCK_SKEW_MS;
use ironhub_wire::amqp::ConnectionConfig;
use tokio::sync::watch;

use crate::leader::event_source::EventSource;
use crate::net::gradual_close::LeavingPace;
use crate::router::Router;

pub use listener::serve;

/// Port for redirected clients. SDKs drop any other port from their connection strings (service-protocols.md 4.9).
pub const AMQPS_PORT: u16 = 5671;

/// Clients have this many times longer to send `open` than to log in afterwards. The C service SDK connects when a program
/// opens it, and continues with the first message. Microsoft's own AMQP library also waits for 60 seconds.
pub const OPEN_TIME_FACTOR: u32 = 2;

/// Settings and dependencies of the frontend.
pub struct AmqpOptions {
    pub router: Router,
    /// The built-in event log.
    pub events: Arc<dyn EventSource>,
    /// Time limit for the first valid token or certificate after `open`. Afterwards the connection is closed
    /// (service-protocols.md 3.2).
    pub handshake_timeout: Duration,
    /// Time for which an expired token is still accepted, because clocks differ. A token that was valid when it arrived
    /// ends at its expiry time.
    pub token_grace: Duration,
    /// All connections close when this becomes true.
    pub draining: watch::Receiver<bool>,
    /// If set then, connections of devices work until their turn.
    pub pace: LeavingPace,
}

impl AmqpOptions {
    /// Uses the time limits of service-protocols.md 3.2.
    pub fn new(
        router: Router,
        events: Arc<dyn EventSource>,
        draining: watch::Receiver<bool>,
    ) -> Self {
        Self {
            router,
            events,
            handshake_timeout: Duration::from_secs(30),
            token_grace: Duration::from_millis(SAS_CLOCK_SKEW_MS),
            draining,
            pace: LeavingPace::default(),
        }
    }
}

/// Data that all AMQP connections of a node share.
pub struct AmqpContext {
    options: AmqpOptions,
    connection: Arc<ConnectionConfig>,
}

impl AmqpContext {
    pub fn new(options: AmqpOptions) -> Arc<Self> {
        let open_timeout = options.handshake_timeout * OPEN_TIME_FACTOR;
        let handshake_ms = millis(open_timeout);
        let connection = Arc::new(ConnectionConfig { handshake_ms, ..ConnectionConfig::default() });
        Arc::new(Self { options, connection })
    }
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

/// Converts to a long of AMQP. Times, counts and log positions are far below its maximum.
fn long(n: u64) -> i64 {
    i64::try_from(n).unwrap_or(i64::MAX)
}
