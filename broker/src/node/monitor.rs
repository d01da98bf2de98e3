//! The hub's own monitoring ([`ironhub_domain::monitor`]). Each node checks its own metrics. It also keeps the history of the
//! whole hub, so that the loss of a node loses none of it.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use ironhub_cluster::NodeId;
use ironhub_domain::HubError;
use ironhub_domain::monitor::{FIGURES, Figures, History, Monitor, STEP_MS, Samples, Span};
use metrics_exporter_prometheus::PrometheusHandle;
use parking_lot::Mutex;
use serde_json::{Value, json};

use super::calls::{ReadHistory, ReadMonitor};
use super::cluster::Cluster;
use super::diagnostics::{Answers, NodeCall, ask_all};
use crate::changes::{self, CHANGES_MAX};
use crate::client::cluster::find_obstacle;
use crate::clock;

/// Age up to which the metrics are not read again, however many people ask.
const FRESH_TIME: Duration = Duration::from_secs(1);
/// Number of changes of the nodes' states that are kept.
const EVENTS_MAX: usize = 30;

/// Like the metrics that it reads, it belongs to the process.
static STATE: OnceLock<Mutex<State>> = OnceLock::new();

struct State {
    metrics: PrometheusHandle,
    last_read: Option<Instant>,
    monitor: Monitor,
    history: History,
    /// The last state of each node, such as `up`.
    states: BTreeMap<u64, String>,
    /// The changes of these states, the newest first.
    events: VecDeque<Value>,
}

impl State {
    fn refresh(&mut self) {
        if self.last_read.is_none_or(|time| time.elapsed() >= FRESH_TIME) {
            self.monitor.observe(Samples::parse(&self.metrics.render(), clock::now()));
            self.last_read = Some(Instant::now());
        }
    }

    fn follow_nodes(&mut self, cluster: &Value) {
        for node in list(&cluster["nodes"]) {
            let (Some(id), Some(state)) = (node["id"].as_u64(), node["state"].as_str()) else {
                continue;
            };
            if self.states.insert(id, state.to_owned()).is_some_and(|before| before != state) {
                let time = clock::now().iso8601();
                self.events.push_front(json!({ "time": time, "node": id, "state": state }));
                self.events.truncate(EVENTS_MAX);
            }
        }
    }
}

/// Adds the figures of all nodes to the history, until the node stops.
pub(super) async fn run(cluster: Arc<Cluster>, metrics: PrometheusHandle) {
    let state = STATE.get_or_init(|| {
        Mutex::new(State {
            metrics,
            last_read: None,
            monitor: Monitor::default(),
            history: History::default(),
            states: BTreeMap::new(),
            events: VecDeque::new(),
        })
    });
    loop {
        if let Ok(Answers { answers, .. }) =
            ask_all(&cluster, &ReadMonitor { is_brief: true }).await
        {
            let mut state = state.lock();
            state.history.add(clock::now(), sum_figures(&answers));
            state.follow_nodes(&cluster.status.load());
        }
        // All nodes ask at the same moment, in the middle of a step, so each reads its metrics only once.
        let pause = STEP_MS - (clock::now().0 + STEP_MS / 2) % STEP_MS;
        tokio::time::sleep(Duration::from_millis(pause)).await;
    }
}

impl NodeCall for ReadMonitor {
    fn execute(&self) -> Result<Value, String> {
        let mut state = STATE.get().ok_or("the node is starting")?.lock();
        state.refresh();
        let mut answer = json!({ "figures": state.monitor.figures() });
        if !self.is_brief {
            answer["problems"] = state.monitor.problems().into();
            answer["resources"] = state.monitor.resources();
            answer["changes"] = changes::read().into();
            answer["events"] = state.events.iter().cloned().collect();
        }
        Ok(answer)
    }
}

impl NodeCall for ReadHistory {
    fn execute(&self) -> Result<Value, String> {
        let span = if self.is_day { Span::Day } else { Span::Hour };
        Ok(json!(STATE.get().ok_or("the node is starting")?.lock().history.points(span)))
    }
}

/// The part of `GET /status` that the nodes know without a leader.
pub(super) async fn read_status(cluster: &Cluster) -> Result<Value, HubError> {
    let mut status = cluster.current_status();
    if let Some(state) = STATE.get() {
        state.lock().follow_nodes(&status);
    }
    let Answers { answers, missing } = ask_all(cluster, &ReadMonitor { is_brief: false }).await?;
    let known = status.clone();
    for node in status["nodes"].as_array_mut().into_iter().flatten() {
        let id = node["id"].as_u64().unwrap_or_default();
        let answer = answers.iter().find(|(other, _)| other.0 == id);
        node["resources"] = json!(answer.map(|(_, answer)| &answer["resources"]));
        node["obstacle"] = json!(find_obstacle(&known, id));
    }
    let mut changes: Vec<_> = answers.iter().flat_map(|(_, it)| list(&it["changes"])).collect();
    changes.sort_by_key(|change| std::cmp::Reverse(change["time"].as_str()));
    changes.truncate(CHANGES_MAX);
    // All nodes see the same events. The one that has run longest knows most of them.
    let oldest = answers.iter().min_by_key(|(_, it)| it["resources"]["startTime"].as_str());
    let figures = FIGURES.into_iter().zip(sum_figures(&answers));
    Ok(json!({
        "problems": merge_problems(&answers, &known),
        "figures": Value::from_iter(figures),
        "cluster": status,
        "changes": changes,
        "events": oldest.map_or(&json!([]), |(_, answer)| &answer["events"]),
        "missingNodes": missing,
    }))
}

/// Fills the gaps in the history of each node from the others.
pub(super) async fn read_history(cluster: &Cluster, span: Span) -> Result<Value, HubError> {
    let Answers { answers, .. } =
        ask_all(cluster, &ReadHistory { is_day: span == Span::Day }).await?;
    let mut points: BTreeMap<u64, Figures> = BTreeMap::new();
    for (_, answer) in answers {
        for (time, figures) in
            serde_json::from_value::<Vec<(u64, Figures)>>(answer).unwrap_or_default()
        {
            // A node that was cut off has only counted itself.
            let known = points.entry(time).or_default();
            known.iter_mut().zip(figures).for_each(|(known, value)| *known = known.max(value));
        }
    }
    Ok(json!({
        "time": clock::now().iso8601(),
        "seconds": span.seconds(),
        "stepSeconds": span.step_seconds(),
        "figures": FIGURES,
        "points": Vec::from_iter(points),
    }))
}

fn sum_figures<N>(answers: &[(N, Value)]) -> Figures {
    std::array::from_fn(|index| {
        answers
            .iter()
            .filter_map(|(_, it)| it["figures"][index].as_f64())
            .fold(0.0, |sum, it| sum + it)
    })
}

/// Lists each problem once, with the nodes that report it and its earliest start.
fn merge_problems(answers: &[(NodeId, Value)], cluster: &Value) -> Vec<Value> {
    let mut merged: Vec<Value> = Vec::new();
    for (node, problem) in
        answers.iter().flat_map(|(node, it)| list(&it["problems"]).map(move |it| (node, it)))
    {
        let is_same =
            |it: &Value| it["name"] == problem["name"] && it["subject"] == problem["subject"];
        let index = merged.iter().position(is_same).unwrap_or_else(|| {
            merged.push(problem.clone());
            merged.len() - 1
        });
        let known = &mut merged[index];
        if problem["since"].as_str() < known["since"].as_str() {
            known["since"] = problem["since"].clone();
        }
        known["nodes"] = list(&known["nodes"]).cloned().chain([node.0.into()]).collect();
    }
    // The metrics only count the nodes that are down.
    let down: Vec<_> =
        list(&cluster["nodes"]).filter(|it| it["state"] == "down").map(|it| &it["id"]).collect();
    if let (Some(problem), [id]) =
        (merged.iter_mut().find(|it| it["name"] == "NodeDown"), &down[..])
    {
        problem["summary"] = format!("Node {id} is down").into();
        problem["nodes"] = json!([]);
    }
    merged
}

fn list(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}
