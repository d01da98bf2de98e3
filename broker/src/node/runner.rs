//! Runs the hub while this node leads the system partition, and passes clients on while it does not.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::Context;
use ironhub_domain::clock_history::ClockHistory;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use super::calls::{self, Leave};
use super::cluster::Cluster;
use super::leadership::{Leadership, Terms};
use super::membership::Membership;
use super::shared_files::SharedFiles;
use super::{secrets, tasks};
use crate::clock;
use crate::hub::{Environment, Hub, StopMode};
use crate::net::gradual_close;
use crate::partition::LedStore;

/// Time in which a change of leadership is known after a hub failed because of it.
const LEADERSHIP_LAG_MAX: Duration = Duration::from_secs(2);
/// Interval between checks whether another node leads, or all forwarded connections are closed.
const CHECK: Duration = Duration::from_millis(20);
/// Maximum time in which another node takes over when this one stops.
const SUCCESSOR_TIME: Duration = Duration::from_secs(3);

/// Starts and stops the hub.
pub(super) struct Runner {
    pub(super) cluster: Arc<Cluster>,
    pub(super) environment: Environment,
    pub(super) leadership: Leadership,
    /// Address and zone of this node.
    pub(super) place: (String, String),
    /// Whether clients are passed on to another node.
    pub(super) forwarding: watch::Sender<bool>,
    /// Whether the node closes the connections that it passes on.
    pub(super) leaving: watch::Sender<bool>,
    pub(super) running: Option<Running>,
}

/// A running hub with its tasks.
pub(super) struct Running {
    terms: Terms,
    hub: Hub,
    files: JoinHandle<()>,
}

impl Runner {
    /// Follows the leadership. Returns the error of a hub that cannot run.
    pub(super) async fn follow(&mut self) -> anyhow::Result<()> {
        if self.leadership.terms().is_none() {
            self.forwarding.send_replace(true);
        }
        loop {
            let terms = match &mut self.running {
                None => self.leadership.wait_for_change(None).await,
                Some(Running { terms: known, hub, .. }) => tokio::select! {
                    terms = self.leadership.wait_for_change(Some(known)) => terms,
                    ended = hub.join() => {
                        // A hub that starts also fails when the node loses the lead.
                        let differs = self.leadership.differs(known);
                        match tokio::time::timeout(LEADERSHIP_LAG_MAX, differs).await {
                            Ok(()) => self.leadership.terms(),
                            Err(_) => return ended,
                        }
                    }
                },
            };
            self.stop(StopMode::Handover).await;
            self.forwarding.send_replace(true);
            let Some(terms) = terms else { continue };
            match self.start(terms.clone()).await {
                Ok(running) => self.running = Some(running),
                Err(error) => {
                    self.forwarding.send_replace(true);
                    let differs = self.leadership.differs(&terms);
                    if tokio::time::timeout(LEADERSHIP_LAG_MAX, differs).await.is_err() {
                        return Err(error);
                    }
                }
            }
        }
    }

    async fn start(&mut self, terms: Terms) -> anyhow::Result<Running> {
        self.forwarding.send_replace(false);
        let cluster = &self.cluster;
        match cluster.membership()? {
            None => {
                let (address, zone) = self.place.clone();
                let founded = Membership::of_founder(cluster.node.0, address, zone);
                cluster.save(&founded, None).await?;
            }
            // This node may have missed a change while it did not lead.
            Some((membership, _)) if membership.nodes.len() > 1 => {
                SharedFiles::load(&*cluster.store)?.write(&cluster.data_dir)?;
            }
            Some(_) => {}
        }
        cluster.note_key_ages()?;
        secrets::separate(&cluster.data_dir)?;
        let mut environment = self.environment.clone();
        let (membership, _) = cluster.membership()?.context("the list of nodes is missing")?;
        cluster.condition.old_nodes.store(!membership.has_codec, Ordering::Relaxed);
        environment.is_only_node = membership.nodes.len() == 1;
        // From here on, the hub can have data, and must not be created again.
        cluster.remember(&membership)?;
        clock::resume(ClockHistory::from_json(&membership.clock), cluster.newest_event());
        for (partition, term) in environment.partitions.iter_mut().zip(&terms) {
            *partition = partition.in_term(*term);
            if term.is_none() {
                let partition = partition.group().0;
                tracing::error!(
                    partition,
                    "the hub starts without this partition: it has no leader"
                );
            }
        }
        environment.store = LedStore::new(environment.store, environment.partitions.clone());
        let system = environment.partitions[0].clone();
        let hub = Hub::start(environment)?;
        let files = actix_rt::spawn(tasks::publish_files(cluster.clone(), system));
        Ok(Running { terms, hub, files })
    }

    /// Ends the hub, if it runs here. Can be called again if the future was dropped.
    async fn stop(&mut self, mode: StopMode) {
        if let Some(Running { hub, files, .. }) = &mut self.running {
            files.abort();
            if let Err(error) = hub.stop(mode).await {
                tracing::info!(error = format!("{error:#}"), "the hub has ended");
            }
            self.running = None;
        }
        clock::pause();
    }

    /// Hands the leadership over if other nodes can take it, and closes all connections: gradually if another node
    /// serves the clients, otherwise within `patience`.
    pub(super) async fn finish(mut self, patience: Duration) {
        // Clients whose connections are closed must not come back to this node.
        self.environment.listeners.close();
        if !self.hand_over().await {
            return self.stop(StopMode::Graceful(patience)).await;
        }
        self.forwarding.send_replace(false);
        self.stop(StopMode::Handover).await;
        if let (Some(leader), Some(peers)) = (self.cluster.leader(), self.cluster.peers.get())
            && let Err(error) = calls::call(peers, leader, &Leave {}).await
        {
            tracing::debug!(%error, "the leader does not know that this node stops");
        }
        self.leaving.send_replace(true);
        let closed = async {
            self.environment.gradual_close.join().await;
            while self.cluster.forwarded.get().is_some_and(|forwarded| forwarded() > 0) {
                tokio::time::sleep(CHECK).await;
            }
        };
        if tokio::time::timeout(gradual_close::TIME_MAX, closed).await.is_err() {
            tracing::info!("some connections did not close within the time limit");
        }
    }

    /// Makes another node lead, if possible. Returns whether one does.
    async fn hand_over(&self) -> bool {
        // Also if this node does not lead: it could be elected while it closes its connections.
        if !self.cluster.has_successor() || self.cluster.drain(true).is_err() {
            return false;
        }
        let another_leads = async {
            while self.cluster.leader().is_none_or(|leader| leader == self.cluster.node) {
                tokio::time::sleep(CHECK).await;
            }
        };
        let another_leads = tokio::time::timeout(SUCCESSOR_TIME, another_leads).await.is_ok();
        if !another_leads {
            tracing::warn!("no other node took over the leadership in time");
        }
        another_leads
    }
}
