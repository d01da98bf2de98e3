//! The hub itself: device actors, router, frontends, jobs and deliveries.
//!
//! It runs on the node that leads the system partition, in threads of its own. When the node no longer leads it, the hub is
//! stopped as a whole: all its tasks and sessions end. Commands that it proposes later are refused, because a
//! [`Partition`] belongs to one term.
//!
//! A device partition without a leader refuses everything, and the hub works without it. When it has a leader again, the hub
//! starts anew.

mod changes;
mod disk_levels;
pub(crate) mod guard;
mod housekeeping;
pub(crate) mod hub_env;
mod initial_state;
#[cfg(test)]
mod message_costs;
pub(crate) mod shutdown;
mod start;
#[cfg(test)]
pub(crate) mod test_hub;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::thread;
use std::time::Duration;

use actix_rt::System;
use anyhow::Context;
use ironhub_cluster::storage::StateStore;
use tokio::sync::{oneshot, watch};

use crate::blob::files::Files;
use crate::config::Config;
use crate::frontends::http::ClusterControl;
use crate::frontends::{Entry, Listeners};
use crate::leader::context::NodeCondition;
use crate::net::GradualClose;
use crate::partition::{Partition, Watermarks};

/// The parts of the node that the hub uses.
#[derive(Clone)]
pub(crate) struct Environment {
    pub(crate) config: Arc<Config>,
    /// The system partition, which the node leads, and then all device partitions, of which some may have no leader.
    pub(crate) partitions: Vec<Partition>,
    /// The records of the partitions that the node leads.
    pub(crate) store: Arc<dyn StateStore>,
    pub(crate) watermarks: Watermarks,
    /// Free memory and disk space of the node.
    pub(crate) condition: NodeCondition,
    /// The content of large blobs.
    pub(crate) files: Arc<Files>,
    pub(crate) listeners: Arc<Listeners>,
    /// The actual addresses of the listeners.
    pub(crate) addresses: BTreeMap<&'static str, SocketAddr>,
    /// Where other nodes pass client connections on to the hub.
    pub(crate) entry: Arc<Entry>,
    /// Operations on the nodes.
    pub(crate) control: Arc<dyn ClusterControl>,
    /// The hub has no other nodes.
    pub(crate) is_only_node: bool,
    /// Closes the connections when another node leads.
    pub(crate) gradual_close: Arc<GradualClose>,
    /// Kept up to date by the hub.
    pub(crate) figures: Arc<Figures>,
}

/// Figures of the hub for the node's status.
#[derive(Default)]
pub(crate) struct Figures {
    /// The hub accepts clients.
    pub(crate) ready: AtomicBool,
    /// Open client connections.
    pub(crate) connections: AtomicUsize,
}

/// How the hub closes its connections when it ends.
#[derive(Clone, Copy, Debug)]
pub(crate) enum StopMode {
    /// Sessions end with the normal close of their protocol, if their clients take it within this time.
    Graceful(Duration),
    /// Another node serves the clients now. Idle devices are disconnected gradually, also after the end of the hub.
    Handover,
}

/// A running hub.
pub(crate) struct Hub {
    stop: watch::Sender<Option<StopMode>>,
    /// `None` after the end is known.
    ended: Option<oneshot::Receiver<anyhow::Result<()>>>,
}

impl Hub {
    /// Starts the hub in a new thread.
    pub(crate) fn start(environment: Environment) -> anyhow::Result<Self> {
        let (stop, stopping) = watch::channel(None);
        let (end, ended) = oneshot::channel();
        let thread = thread::Builder::new().name("hub".into()).spawn(move || {
            let system = System::new();
            let result = system.block_on(start::run(environment, stopping));
            // Fails if the node no longer waits for the end.
            drop(end.send(result));
        });
        thread.context("starting the hub thread")?;
        Ok(Self { stop, ended: Some(ended) })
    }

    /// Waits until the hub ends, and returns the reason the first time.
    pub(crate) async fn join(&mut self) -> anyhow::Result<()> {
        let Some(ended) = &mut self.ended else { return Ok(()) };
        let result = ended.await.unwrap_or_else(|_| anyhow::bail!("the hub thread panicked"));
        self.ended = None;
        result
    }

    /// Ends all sessions and the hub. Can be called again if the future was dropped.
    pub(crate) async fn stop(&mut self, mode: StopMode) -> anyhow::Result<()> {
        self.stop.send_replace(Some(mode));
        self.join().await
    }
}
