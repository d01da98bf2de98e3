//! The gRPC frontend for adapters, which connect devices that speak other protocols (gateway.md).
//!
//! [`listener`] runs a connection, and [`service`] authenticates the adapter ([`login`]) and starts a task for each of its
//! streams ([`stream`]). The stream has one task for each attached device ([`device`]), so a device that waits for its
//! actor does not delay the others. All events of these tasks go through one bounded queue to the adapter ([`outbox`]).
//!
//! All tasks of a stream run on the worker thread that accepted the connection.

mod c2d_window;
mod deadline;
mod device;
mod errors;
mod listener;
mod login;
pub(super) mod metrics;
mod operation;
mod outbox;
mod replies;
mod service;
mod stream;
mod weight;

use std::sync::Arc;

use tokio::sync::watch;

use crate::router::Router;

pub use listener::serve;

/// Data that all connections of adapters share.
pub struct AdapterContext {
    router: Router,
    draining: watch::Receiver<bool>,
}

impl AdapterContext {
    /// Streams end when `draining` becomes true and their devices are disconnected.
    pub fn new(router: Router, draining: watch::Receiver<bool>) -> Arc<Self> {
        Arc::new(Self { router, draining })
    }
}
