//! The protocols that clients speak. A frontend has one task for each connection. It translates the messages of its
//! protocol to requests for the [router](crate::router), and does not import other frontends. [`session`] contains
//! the parts of a device session that are the same in all protocols.

pub mod adapters;
pub mod amqp;
mod annotations;
pub mod http;
pub(crate) mod kafka;
mod listeners;
pub mod mqtt;
mod policy_key;
mod session;
pub mod websocket;

pub(crate) use listeners::{Frontends, Listeners, https_host, tls_entrance};

/// Describes the metrics of all frontends.
pub(crate) fn describe_metrics() {
    adapters::metrics::describe();
    amqp::metrics::describe();
    kafka::metrics::describe();
    mqtt::metrics::describe();
}
