//! The hub's own monitoring ([`ironhub_domain::monitor`]). Each node checks its own metrics. It also keeps the history of the
//! whole hub, which the system leader sums up, so that the loss of a node loses none of it.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use ironhub_api::replies::Json;
use ironhub_api::replies::changes::HubChange;
use ironhub_api::replies::cluster::{ClusterStatus, NodeState, PartitionStatus};
use ironhub_api::replies::status::{Monitoring, NodeEvent, StatusHistory};
use ironhub_domain::HubError;
use ironhub_domain::ids::NodeId;
use ironhub_domain::monitor::{
    FIGURES, Figures, History, Monitor, Problem, Resources, STEP_MS, Samples, Span,
};
use ironhub_domain::time::UnixMs;
use metrics_exporter_prometheus::PrometheusHandle;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::clock;
use crate::links::NodeReplies;
use crate::node::cluster::Cluster;
use crate::node::peers::calls::{ReadHistory, ReadMonitor};

/// Age up to which the metrics are not read again, however many people ask.
const FRESH_TIME: Duration = Duration::from_secs(1);
/// Number of changes of the nodes' states that are kept.
const EVENTS_MAX: usize = 30;

/// The monitoring of this node.
pub(crate) struct NodeMonitor {
    metrics: PrometheusHandle,
    observations: Mutex<Observations>,
}

#[derive(Default)]
struct Observations {
    last_read: Option<Instant>,
    monitor: Monitor,
    history: History,
    /// The last point of the history, with its time.
    newest: Option<(u64, Figures)>,
    /// The last state of each node.
    states: BTreeMap<NodeId, NodeState>,
    /// The changes of these states, the newest first.
    events: VecDeque<NodeEvent>,
}

/// The reply of one node to [`ReadMonitor`].
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct MonitorReport {
    figures: Figures,
    problems: Vec<Problem>,
    resources: Resources,
    /// Always empty. Version 0.1 requires it.
    changes: Vec<HubChange>,
    events: Vec<NodeEvent>,
}

type MonitorReports = BTreeMap<NodeId, Json<MonitorReport>>;

impl NodeMonitor {
    pub(crate) fn new(metrics: PrometheusHandle) -> Self {
        Self { metrics, observations: Mutex::default() }
    }

    /// A report that `is_brief` has only the figures.
    pub(crate) fn report(&self, is_brief: bool) -> MonitorReport {
        let Observations { last_read, monitor, events, .. } = &mut *self.observations.lock();
        if last_read.is_none_or(|time| time.elapsed() >= FRESH_TIME) {
            monitor.observe(Samples::parse(&crate::metrics::render(&self.metrics), clock::now()));
            *last_read = Some(Instant::now());
        }
        let figures = monitor.figures();
        if is_brief {
            return MonitorReport { figures, ..MonitorReport::default() };
        }
        MonitorReport {
            figures,
            problems: monitor.problems(),
            resources: monitor.resources(),
            changes: Vec::new(),
            events: events.clone().into(),
        }
    }

    pub(crate) fn history(&self, is_day: bool) -> Vec<(u64, Figures)> {
        self.observations.lock().history.points(if is_day { Span::Day } else { Span::Hour })
    }

    pub(crate) fn newest(&self) -> Option<(u64, Figures)> {
        self.observations.lock().newest
    }

    /// Adds figures of the whole hub to the history, unless it has them already.
    pub(crate) fn add(&self, (time, figures): (u64, Figures)) {
        let mut observations = self.observations.lock();
        if observations.newest.replace((time, figures)).is_none_or(|(known, _)| known != time) {
            observations.history.add(UnixMs(time), figures);
        }
    }

    fn follow_nodes(&self, current: BTreeMap<NodeId, NodeState>) {
        let Observations { states, events, .. } = &mut *self.observations.lock();
        for (&node, &state) in &current {
            if states.get(&node).is_some_and(|before| *before != state) {
                events.push_front(NodeEvent { time: clock::now(), node, state });
                events.truncate(EVENTS_MAX);
            }
        }
        *states = current;
    }
}

/// Adds the figures of all nodes to the history while this node is the system leader, until the node stops.
pub(crate) async fn run(cluster: Arc<Cluster>) {
    let monitor = cluster.monitor();
    loop {
        if cluster.replicas().leads_system() {
            // The events show the nodes that are missing.
            if let Ok(all) = cluster.call_all(ReadMonitor { is_brief: true }).await {
                monitor.add((clock::now().0, sum_figures(&all.replies)));
            }
        } else if !cluster.overview().summary().has_leader {
            monitor.add((clock::now().0, monitor.report(true).figures));
        }
        monitor.follow_nodes(cluster.node_states());
        // In the middle of a step, so that each step gets one point.
        let pause = STEP_MS - (clock::now().0 + STEP_MS / 2) % STEP_MS;
        tokio::time::sleep(Duration::from_millis(pause)).await;
    }
}

pub(crate) async fn read_status(cluster: &Cluster) -> Result<Monitoring, HubError> {
    let status = cluster.confirmed_status().await;
    cluster.monitor().follow_nodes(cluster.node_states());
    let NodeReplies { replies, missing } =
        cluster.call_all(ReadMonitor { is_brief: false }).await?;
    // All nodes see the same events. The one that has run longest knows most of them.
    let oldest = replies.values().min_by_key(|Json(report)| report.resources.start_time);
    Ok(Monitoring {
        problems: merge_problems(&replies, &status),
        figures: sum_figures(&replies).into(),
        cluster: status.with_details(|node| Some(replies.get(&node)?.0.resources.clone())),
        events: oldest.map(|Json(report)| report.events.clone()).unwrap_or_default(),
        missing_nodes: missing,
    })
}

/// Fills the gaps in the history of each node from the others.
pub(crate) async fn read_history(cluster: &Cluster, span: Span) -> Result<StatusHistory, HubError> {
    let NodeReplies { replies, missing } =
        cluster.call_all(ReadHistory { is_day: span == Span::Day }).await?;
    let mut points: BTreeMap<u64, Figures> = BTreeMap::new();
    for (time, figures) in replies.into_values().flat_map(|Json(points)| points) {
        // A node that was cut off has only counted itself.
        let known = points.entry(time).or_default();
        known.iter_mut().zip(figures).for_each(|(known, value)| *known = known.max(value));
    }
    Ok(StatusHistory {
        time: clock::now(),
        seconds: span.seconds(),
        step_seconds: span.step_seconds(),
        figures: FIGURES.map(String::from).into(),
        points: Vec::from_iter(points),
        missing_nodes: missing,
    })
}

fn sum_figures(reports: &MonitorReports) -> Figures {
    std::array::from_fn(|index| {
        reports.values().fold(0.0, |sum, Json(report)| sum + report.figures[index])
    })
}

/// Lists each problem once, with the nodes that report it and its earliest start.
fn merge_problems(reports: &MonitorReports, cluster: &ClusterStatus) -> Vec<Problem> {
    let mut merged: Vec<Problem> = Vec::new();
    for (node, Json(report)) in reports {
        for problem in &report.problems {
            match merged
                .iter_mut()
                .find(|known| known.name == problem.name && known.subject == problem.subject)
            {
                Some(known) => {
                    known.since = known.since.min(problem.since);
                    known.nodes.push(*node);
                }
                None => merged.push(Problem { nodes: vec![*node], ..problem.clone() }),
            }
        }
    }
    add_cluster_problems(&mut merged, cluster);
    merged
}

/// The metrics only count nodes and replicas, and lag behind the status by some seconds.
fn add_cluster_problems(problems: &mut Vec<Problem>, cluster: &ClusterStatus) {
    let mut set = |name: &str, summary: String| match problems
        .iter_mut()
        .find(|problem| problem.name == name)
    {
        Some(problem) if name == "NodeDown" => {
            (problem.summary, problem.nodes) = (summary, Vec::new())
        }
        Some(problem) => problem.summary = summary,
        None => problems.push(Problem::of_check(name, &summary, clock::now())),
    };
    match cluster.nodes_in(NodeState::Down)[..] {
        [] => {}
        [node] => set("NodeDown", format!("Node {node} is down")),
        ref nodes => set("NodeDown", format!("{} nodes are down", nodes.len())),
    }
    // Damaged events of a single node are a loss, which the operator can dismiss.
    let count = |partition: &PartitionStatus| {
        partition.failed.len() - if cluster.nodes.len() == 1 { partition.damaged.len() } else { 0 }
    };
    if let failed @ 1.. = cluster.partitions.iter().map(count).sum::<usize>() {
        set("ReplicaFailed", format!("Replicas that failed or are damaged: {failed}"));
    }
    if cluster.is_growing() {
        set("ReplicaBehind", "The hub has not copied its data to three nodes yet".into());
    }
}
