//! The frontend for MQTT 3.1.1 and 5. One task serves each connection, over any byte stream (TCP, TLS).
//!
//! [`listener`] runs a connection, [`connect`] opens its session, and [`session`] contains the main loop. The loop
//! decodes all packets of a read, sends their messages to the device actor as one batch, and writes the PUBACKs in
//! order when the batches are stored ([`pending_acks`]). Idle connections have no buffers: [`read_buffer`] and
//! [`write_buffer`] use memory that the connections of a thread share.
//!
//! [`downlink`] handles subscriptions and all messages to the client. It uses [`requests`] for calls to the device
//! actor, and [`c2d_window`] for unacknowledged cloud-to-device messages. [`doubts`] delays their completion for the Node SDK.
//!
//! [`topics`] is the part for free topics. The connection of an [`account`] has only this part, and that of a device gets it at its first use.
//!
//! A device that registers itself has no session: [`provisioning`] serves its connection.

mod account;
mod aliases;
mod c2d_window;
mod connect;
mod d2c_message;
mod deadlines;
mod doubts;
mod downlink;
mod errors;
mod listener;
pub(super) mod metrics;
mod packets;
mod pending_acks;
mod provisioning;
mod read_buffer;
mod renewal;
mod reports;
mod requests;
mod session;
mod subscriptions;
mod terms;
#[cfg(test)]
mod tests;
mod topic_message;
mod topics;
mod write_buffer;

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;

use crate::config::Config;
use crate::router::Router;

pub use listener::serve;

/// Data that all MQTT connections share.
pub struct MqttContext {
    router: Router,
    handshake_timeout: Duration,
    draining: watch::Receiver<bool>,
    /// The listener without TLS accepts only clients on this machine.
    is_plain_local: bool,
}

impl MqttContext {
    /// Uses the `handshake_timeout` of `config` as the time limit for CONNECT. Connections without a CONNECT close when
    /// `draining` becomes true.
    pub fn new(router: Router, config: &Config, draining: watch::Receiver<bool>) -> Arc<Self> {
        Arc::new(Self {
            router,
            handshake_timeout: config.handshake_timeout,
            draining,
            is_plain_local: config.listeners.is_mqtt_local(),
        })
    }

    /// Whether a rule allows any free topic.
    pub(crate) fn has_free_topics(&self) -> bool {
        self.router.topic_access().has_rules()
    }
}
