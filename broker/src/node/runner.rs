//! Starts and stops the hub on this node. It runs while the node has contact with the majority.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{sleep, timeout};

use super::admin::status;
use super::cluster::Cluster;
use super::members::timekeeping;
use crate::clock;
use crate::hub::{Environment, Hub, StopMode};
use crate::leader::context::LEASE_TIME;

/// Time in which a change of leadership is known after a hub failed because of it.
const LEADERSHIP_LAG_MAX: Duration = Duration::from_secs(2);
/// Interval between checks whether the hub can start, or another node leads.
const CHECK: Duration = Duration::from_millis(20);
/// Interval between checks whether a running hub must end.
const RUNNING_CHECK: Duration = Duration::from_millis(250);
/// Maximum time in which a node that stops stores the running time.
const SAVE_TIME: Duration = Duration::from_millis(500);
/// Maximum time in which other nodes take over when this one stops.
const SUCCESSOR_TIME: Duration = Duration::from_secs(3);
/// Time for clients to take the close of their protocol from a node without contact.
const ISOLATED_CLOSE_TIME: Duration = Duration::from_millis(500);
/// Time for which a client waits while this node has no contact with the majority.
const CLIENT_WAIT_TIME: Duration = Duration::from_secs(5);

/// Starts and stops the hub.
pub(super) struct Runner {
    pub(super) cluster: Arc<Cluster>,
    pub(super) environment: Environment,
    pub(super) running: Option<Hub>,
}

impl Runner {
    /// Runs the hub whenever it can run. Returns the error of a hub that cannot.
    pub(super) async fn follow(&mut self) -> anyhow::Result<()> {
        let cluster = self.cluster.clone();
        let system = self.environment.partitions.system().clone();
        loop {
            let can_start = async {
                while system.led_term().is_none() && !self.can_follow() {
                    sleep(CHECK).await;
                }
            };
            tokio::select! {
                () = can_start => {}
                () = self.environment.listeners.expire_waiting(CLIENT_WAIT_TIME) => {}
            }
            let term = system.leadership().borrow().term;
            cluster.hub().condition.lease.end();
            let isolated = wait_for_isolation(&cluster, &self.environment);
            let hub = self.running.insert(Hub::start(self.environment.clone())?);
            tokio::select! {
                () = isolated => {}
                ended = hub.join() => {
                    // A hub that starts also fails when the node loses the lead, or its replica.
                    let mut leadership = system.leadership();
                    let changed = leadership.wait_for(|leadership| {
                        leadership.term != term || leadership.leader.is_none() || !leadership.is_complete
                    });
                    if timeout(LEADERSHIP_LAG_MAX, changed).await.is_err() {
                        return ended;
                    }
                }
            }
            self.stop(StopMode::Graceful(ISOLATED_CLOSE_TIME)).await;
        }
    }

    /// Whether the hub can start although another node leads the system partition. It needs the clock of that node.
    fn can_follow(&self) -> bool {
        let system = self.environment.partitions.system().status();
        system.leadership.is_complete
            && status::has_caught_up(&system)
            && clock::history().is_some()
    }

    /// Ends the hub, if it runs here. Can be called again if the future was dropped.
    async fn stop(&mut self, mode: StopMode) {
        if let Some(hub) = &mut self.running {
            if let Err(error) = hub.stop(mode).await {
                tracing::info!(error = format!("{error:#}"), "the hub has ended");
            }
            self.running = None;
        }
        clock::pause();
    }

    /// Hands the leaderships over if other nodes can take them, and closes all connections: gradually if another node
    /// serves the clients, otherwise within `patience`.
    pub(super) async fn finish(mut self, patience: Duration) {
        // Clients whose connections are closed must not come back to this node.
        self.environment.listeners.close();
        if self.cluster.replicas().leads_system() {
            // Without a majority, the last seconds of the running time are lost, as in a crash.
            let _ = timeout(SAVE_TIME, timekeeping::save(&self.cluster)).await;
        }
        let mode =
            if self.hand_over().await { StopMode::Leave } else { StopMode::Graceful(patience) };
        self.stop(mode).await;
    }

    /// Makes other nodes lead, if possible. Returns whether one leads the system partition.
    async fn hand_over(&self) -> bool {
        let cluster = &self.cluster;
        // Also if this node does not lead: it could be elected while it closes its connections.
        if !cluster.replicas().has_successor() || cluster.replicas().drain(true).is_err() {
            return false;
        }
        let another_leads =
            || cluster.replicas().leader().is_some_and(|leader| leader != cluster.node());
        let handed_over = async {
            while !another_leads()
                || cluster
                    .replicas()
                    .partitions()
                    .iter()
                    .any(|partition| partition.led_term().is_some())
            {
                sleep(CHECK).await;
            }
        };
        if timeout(SUCCESSOR_TIME, handed_over).await.is_err() {
            tracing::warn!("no other node took over the leadership in time");
        }
        another_leads()
    }
}

/// Returns when this node has had no contact with the majority for too long.
async fn wait_for_isolation(cluster: &Cluster, environment: &Environment) {
    let mut leadership = environment.partitions.system().leadership();
    let isolation = environment.config.cluster.isolation;
    loop {
        let leads = leadership.borrow_and_update().leading;
        if !leads && cluster.hub().condition.lease.overdue() + LEASE_TIME >= isolation {
            tracing::warn!("no contact with a majority of the nodes; closing all connections");
            return;
        }
        tokio::select! {
            // Fails at once when the replica is gone.
            Ok(()) = leadership.changed() => {}
            () = clock::sleep_aligned(RUNNING_CHECK) => {}
        }
    }
}
