//! The periodic exchange between the nodes. The system leader asks each node for a report, and each node asks the system leader for a
//! summary. So the work of the other nodes does not grow with their number.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use ironhub_api::replies::cluster::{ClusterStatus, NodeState};
use ironhub_cluster::placement::{MoveCause, NodeRole, REPLICAS};
use ironhub_domain::clock_history::ClockHistory;
use ironhub_domain::ids::NodeId;
use ironhub_domain::time::UnixMs;

use super::admin::overview::Summary;
use super::admin::{moves, status};
use super::cluster::Cluster;
use super::members::membership::Membership;
use super::members::upgrade;
use super::peers::calls::{GetStatus, Report};
use super::replicas::balancer::{Balancer, update_bridge};
use super::replicas::founder::Founder;
use super::replicas::placement;
use super::replicas::planner::Planner;
use super::replicas::survey::Survey;
use super::replicas::table::PlacementTable;
use crate::clock::{self, NodeClock};
use crate::links::Network as _;

/// The pause between two rounds.
pub(super) const ROUND: Duration = Duration::from_millis(500);
/// After this many rounds without any change of the cluster's state, a node skips every second round.
const QUIET_ROUNDS: u32 = 4;

/// Runs rounds as long as the node.
pub(super) async fn run(cluster: Arc<Cluster>) {
    let mut coordinator = Coordinator::default();
    let mut is_bridge = false;
    let mut quiet_rounds = 0_u32;
    let mut system = cluster.replicas().watermarks().subscribe_system();
    loop {
        system.mark_unchanged();
        let before = cluster.overview().latest();
        let leader = cluster.replicas().leader();
        if leader != Some(cluster.node()) {
            coordinator.follow(&cluster.overview().summary());
            cluster.overview().resign();
        }
        let summary = match leader {
            Some(leader) if leader == cluster.node() => coordinator.lead(&cluster).await,
            Some(leader) => follow(&cluster, leader).await,
            None => None,
        };
        let is_waiting = summary.is_none() || !cluster.hub().link_entry.is_open();
        let summary = summary.unwrap_or_else(|| guess_summary(&cluster));
        let is_quiet =
            !is_waiting
                && summary.unusual.is_empty()
                && summary.leaderless.is_empty()
                && cluster.overview().of_leader().ok().is_none_or(|status| {
                    is_settled(&status) && status.partitions == before.partitions
                });
        quiet_rounds = if is_quiet { quiet_rounds.saturating_add(1) } else { 0 };
        adopt(&cluster, summary);
        is_bridge = update_bridge(&cluster, is_bridge);
        // Not aligned: after a slow round, the next reports must still show the leaders that the balancer has moved.
        tokio::time::sleep(if is_waiting { ROUND / 5 } else { ROUND }).await;
        // Skip a round only if the leader, the system partition and the connections are unchanged too.
        let neighbors = cluster.neighbors();
        if quiet_rounds >= QUIET_ROUNDS
            && cluster.replicas().leader() == leader
            && system.has_changed().is_ok_and(|has_changed| !has_changed)
            && neighbors.others().iter().all(|node| neighbors.is_connected(*node))
        {
            tokio::time::sleep(ROUND).await;
        }
    }
}

/// Passes a summary on to the parts of this node.
fn adopt(cluster: &Cluster, summary: Summary) {
    if let Some(moves) = cluster.replicas().moves().filter(|_| summary.has_leader) {
        let causes = summary.incoming.iter().map(|(id, is_repair)| {
            (id.group(), if *is_repair { MoveCause::Repair } else { MoveCause::Balance })
        });
        moves.set(causes.collect(), cluster.overview().settings().move_bytes_per_second);
        cluster.files().set_rooms(summary.file_rooms.clone());
    }
    cluster.overview().set_summary(summary);
}

/// The memory of the system leader.
#[derive(Default)]
struct Coordinator {
    balancer: Balancer,
    planner: Planner,
    founder: Founder,
}

impl Coordinator {
    /// Forgets all that will be outdated when this node leads again.
    fn follow(&mut self, summary: &Summary) {
        self.balancer = Balancer::default();
        self.founder = Founder::default();
        self.planner.follow(summary, Instant::now());
    }

    async fn lead(&mut self, cluster: &Cluster) -> Option<Summary> {
        // Before the list of members is read: a new leader may not have applied the newest one yet.
        cluster.replicas().system().ok()?.led_term()?;
        let is_ready = cluster.hub().figures.ready.load(Ordering::Relaxed);
        let (membership, _) = cluster.members().load().ok()??;
        let mut stored = PlacementTable::load(&**cluster.replicas().store()).ok()?;
        let layout = cluster.replicas().load_layout()?;
        let reports = cluster.reports(&membership).await;
        let survey = Survey::new(&membership, &reports, cluster.replicas().device_partitions());
        let times = Vec::from_iter(reports.values().map(|report| report.lease_clock.map(UnixMs)));
        cluster.hub().lease_clock.merge(&times, Instant::now());
        cluster.hub().tickets.renew(Instant::now());
        cluster.keep_files_for_backup(cluster.backups().newest());
        follow_clocks(&membership, &reports);
        if is_ready {
            upgrade::finalize_if_alone(cluster, &membership).await;
            super::backup::note_first_device(cluster, &survey).await;
        }
        let moves =
            match self.planner.step(cluster, &survey, &mut stored, layout.visible() as usize).await
            {
                Ok(planned) => moves::describe(
                    &survey,
                    &planned,
                    cluster.overview().settings().move_bytes_per_second,
                ),
                Err(error) => {
                    tracing::info!(error = format!("{error:#}"), "the plan is not stored yet");
                    cluster.overview().latest().moves.clone()
                }
            };
        let (table, _) = stored;
        let active = membership.nodes.iter().filter(|(_, entry)| entry.role() == NodeRole::Active);
        let rooms = active.map(|(node, _)| {
            (reports.get(node).map_or(i64::MAX, |report| report.file_room), *node)
        });
        // A doubling may have begun during the survey. With its partitions and the old layout, it would seem complete.
        let newest = cluster.replicas().load_layout()?;
        let mut status = status::cluster(is_ready, &survey, &table, moves, Some(&newest));
        if !membership.is_replicated {
            let listed = BTreeSet::from_iter(&cluster.config().cluster.join).len();
            status.awaited_nodes = listed.min(REPLICAS).saturating_sub(membership.nodes.len());
        }
        cluster.overview().publish(status, rooms.collect());
        if let Err(error) = placement::reconcile(cluster, &survey, &table, &mut self.balancer).await
        {
            tracing::warn!(%error, "the replicas cannot be changed, will try again");
        }
        if let Err(error) = self.founder.step(cluster, &survey, &table, &layout).await {
            tracing::info!(error = format!("{error:#}"), "the new partitions are not created yet");
        }
        self.balancer.step(cluster, &survey, &table).await;
        cluster.overview().summarize_for(cluster.node())
    }
}

fn follow_clocks(membership: &Membership, reports: &BTreeMap<NodeId, Report>) {
    let clocks = reports.values().map(|report| NodeClock {
        time: UnixMs(report.clock),
        is_synchronized: report.has_synchronized_clock,
    });
    let clocks: Vec<_> = clocks.collect();
    // Without a majority, the only clock could be the wrong one.
    if clocks.len() > membership.nodes.len() / 2 {
        clock::follow(&clocks);
    }
}

/// Whether all partitions have their wanted replicas, and these work.
fn is_settled(status: &ClusterStatus) -> bool {
    status.moves.replicas.is_empty()
        && status.doubling.is_none()
        && status.partitions.iter().all(|partition| {
            partition.replicas == partition.wanted
                && partition.behind.is_empty()
                && partition.failed.is_empty()
                && !partition.changing
        })
}

async fn follow(cluster: &Cluster, leader: NodeId) -> Option<Summary> {
    let requested = clock::running_ms();
    let status = cluster.call(leader, GetStatus {}).await.ok()?;
    cluster.keep_files_for_backup(status.backup);
    // This node may lead next.
    clock::follow(&[NodeClock { time: UnixMs(status.time), is_synchronized: false }]);
    let history = status.clock_history.and_then(|history| ClockHistory::from_json(history).ok());
    if let Some(history) = history {
        clock::adopt(history, requested);
    }
    let keys = status.ticket_keys.iter().filter_map(|key| hex::decode(key).ok()?.try_into().ok());
    cluster.hub().tickets.adopt(keys.collect());
    cluster.hub().lease_clock.follow(status.lease_clock.map(UnixMs));
    status.figures.0.into_iter().for_each(|figures| cluster.monitor().add(figures));
    Some(status.summary.0)
}

/// The summary while the system leader does not tell it: the last one, with the connections of this node.
fn guess_summary(cluster: &Cluster) -> Summary {
    let neighbors = cluster.neighbors();
    let others = neighbors.others();
    let down = others.iter().filter(|node| !neighbors.is_connected(**node));
    // The next system leader needs to know how long they have been in this state.
    neighbors.list_steady(None);
    Summary {
        has_leader: false,
        unusual: down.map(|node| (*node, NodeState::Down)).collect(),
        ..Summary::clone(&cluster.overview().summary())
    }
}
