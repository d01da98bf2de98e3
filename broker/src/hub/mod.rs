//! The hub itself: device actors, router, frontends, jobs and deliveries.
//!
//! It runs in threads of its own on every node that has contact with the majority, and outlives changes of leaders.
//! `node/runner.rs` starts and stops it.

pub(crate) mod disk_levels;
pub(crate) mod guard;
mod housekeeping;
mod hub_env;
mod initial_state;
mod leading;
#[cfg(test)]
mod message_costs;
#[cfg(test)]
mod moves;
mod services;
pub(crate) mod shutdown;
mod start;
#[cfg(test)]
pub(crate) mod test_hub;
mod worker;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::thread;
use std::time::Duration;

use actix::ArbiterHandle;
use actix_rt::System;
use anyhow::Context;
use arc_swap::ArcSwapOption;
use futures_util::future::BoxFuture;
use ironhub_cluster::storage::StateStore;
use ironhub_domain::HubError;
use ironhub_domain::ids::PartitionId;
use ironhub_peer::IncomingStream;
use tokio::sync::{oneshot, watch};

use crate::blob::files::Files;
use crate::config::Config;
use crate::frontends::Listeners;
use crate::frontends::http::ClusterControl;
use crate::leader::Leader;
use crate::leader::blob_state::LeaseClock;
use crate::leader::context::NodeCondition;
use crate::links::{Lane, Network};
use crate::net::tls::TicketKeys;
use crate::partition::{Partitions, Watermarks};

/// The parts of the node that the hub uses.
#[derive(Clone)]
pub(crate) struct Environment {
    pub(crate) config: Arc<Config>,
    pub(crate) partitions: Partitions,
    /// The number of device partitions, if this node creates the hub.
    pub(crate) first_partitions: u32,
    /// The records of the complete replicas on this node.
    pub(crate) store: Arc<dyn StateStore>,
    pub(crate) watermarks: Watermarks,
    /// Free memory and disk space of the node.
    pub(crate) condition: NodeCondition,
    /// The content of large blobs.
    pub(crate) files: Arc<Files>,
    pub(crate) listeners: Arc<Listeners>,
    /// The actual addresses of the listeners.
    pub(crate) addresses: BTreeMap<&'static str, SocketAddr>,
    /// Operations on the nodes.
    pub(crate) control: Arc<dyn ClusterControl>,
    pub(crate) duties: Arc<dyn NodeDuties>,
    pub(crate) network: Arc<dyn Network>,
    /// Where the links of other nodes enter.
    pub(crate) link_entry: Arc<LinkEntry>,
    pub(crate) lease_clock: Arc<LeaseClock>,
    /// The keys with which clients resume TLS sessions, on any node.
    pub(crate) tickets: Arc<TicketKeys>,
    /// Kept up to date by the hub.
    pub(crate) figures: Arc<Figures>,
}

/// The work that the node does for the hub.
pub(crate) trait NodeDuties: Send + Sync + 'static {
    /// Takes over the files and the clock when this node begins to lead the system partition. Returns whether the hub has no
    /// other nodes.
    fn take_over(&self) -> BoxFuture<'_, anyhow::Result<bool>>;

    /// Stores changed files of the data directory for the other nodes, until dropped.
    fn publish_files(&self) -> BoxFuture<'_, ()>;

    /// Writes the files of the system partition's leader to the data directory, unless this node is the leader. Blocks.
    fn copy_files(&self) -> anyhow::Result<()>;
}

/// Passes the links of other nodes to the threads of the hub. Closed while no hub runs here.
#[derive(Default)]
pub(crate) struct LinkEntry(ArcSwapOption<LinkServer>);

struct LinkServer {
    leader: Leader,
    /// The hub's own thread, and then the workers.
    threads: Vec<ArbiterHandle>,
    patience: Duration,
}

impl LinkEntry {
    /// Whether this node answers for the partitions that it leads.
    pub(crate) fn is_open(&self) -> bool {
        self.0.load().is_some()
    }

    /// The hub on this node, for requests to the leaders of partitions. Fails while it does not run.
    pub(crate) fn leader(&self) -> Result<Leader, HubError> {
        let leader = self.0.load().as_ref().map(|server| server.leader.clone());
        leader.ok_or(HubError::NoLeader { partition: PartitionId::System })
    }

    pub(crate) fn serve(&self, incoming: IncomingStream) {
        let Some(server) = self.0.load_full() else { return };
        let lane = Lane::from_label(incoming.label);
        let thread = lane.thread(incoming.from, server.threads.len() - 1);
        server.threads[thread].clone().spawn_fn(move || {
            let node = incoming.from;
            match incoming.adopt() {
                Ok(stream) => {
                    actix_rt::spawn(server.leader.clone().serve(
                        node,
                        lane,
                        stream,
                        server.patience,
                    ));
                }
                Err(error) => {
                    tracing::warn!(node = node.0, %error, "failed to accept the link of a node")
                }
            }
        });
    }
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
    /// This node stops, and the others lead. Devices are disconnected gradually, and work until their turn.
    Leave,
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
