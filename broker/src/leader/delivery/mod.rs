//! Delivers events from the logs of webhook and storage endpoints to their destinations.
//!
//! Each endpoint has one task for each partition that this node leads. A slow endpoint or partition therefore does not
//! delay others. It does not delay acknowledgements either, because messages are acknowledged when they are stored in
//! the log. A task reads the log from its cursor on, delivers the events, advances the cursor and deletes delivered
//! events. If a node stops, events after the stored cursor are delivered again, so each event is delivered at least
//! once. See also `endpoint_log.rs`, `webhook.rs` and `storage.rs`; docs/ROUTING.md describes the behavior for users.

mod attempts;
mod avro;
mod endpoint_log;
mod health;
mod render;
mod signature;
mod storage;
mod webhook;
mod webhook_client;

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use ironhub_cluster::storage::StateStore;
use ironhub_domain::partition::Stream;
use ironhub_domain::routing::{Endpoint, EndpointKind};
use tokio::task::JoinHandle;

use crate::blob::Storage;
use crate::leader::context::{NodeFacts, Routes};
use crate::outbound::Outbound;
use crate::partition::{EventReader, Partition, Watermarks};
use endpoint_log::EndpointLog;
pub use health::Health;
use storage::BlobTarget;

/// Interval between checks for changed routes, and between updates of the backlog.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// Everything that the delivery tasks need.
pub(crate) struct Deliveries {
    pub(crate) facts: Arc<NodeFacts>,
    /// The device partitions.
    pub(crate) partitions: Vec<Partition>,
    pub(crate) store: Arc<dyn StateStore>,
    pub(crate) watermarks: Watermarks,
    pub(crate) blobs: Arc<Storage>,
    pub(crate) health: Health,
    /// The rules for outgoing requests.
    pub(crate) outbound: Outbound,
}

/// The configuration of a delivery task. If it changes, the task is replaced.
#[derive(Clone, PartialEq, Eq)]
struct DeliveryConfig {
    endpoint: Endpoint,
    stream: Stream,
    dead_letters: Option<Stream>,
}

/// The tasks of an endpoint, one for each partition.
struct RunningTasks {
    config: DeliveryConfig,
    tasks: Vec<Task>,
}

struct Task {
    partition: u32,
    reader: EventReader,
    next: Arc<AtomicU64>,
    handle: JoinHandle<()>,
}

impl Drop for Task {
    fn drop(&mut self) {
        self.handle.abort();
    }
}

impl Deliveries {
    /// Runs the delivery tasks and follows changes of the routes, until dropped.
    pub(crate) async fn run(self) {
        let mut running: HashMap<Stream, RunningTasks> = HashMap::new();
        let mut followed: Option<Arc<Routes>> = None;
        loop {
            let routes = self.facts.routes.load_full();
            if !followed.as_ref().is_some_and(|known| Arc::ptr_eq(known, &routes)) {
                self.follow(&routes, &mut running);
                followed = Some(routes);
            }
            for RunningTasks { config, tasks } in running.values() {
                for task in tasks {
                    let log = task.reader.bounds();
                    let next = task.next.load(Ordering::Relaxed).max(log.first_sequence);
                    let waiting = log.next_sequence.saturating_sub(next);
                    self.health.waiting(&config.endpoint.name, task.partition, waiting);
                }
            }
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }

    fn follow(&self, routes: &Routes, running: &mut HashMap<Stream, RunningTasks>) {
        let configs = configs(routes);
        running.retain(|stream, running| configs.get(stream) == Some(&running.config));
        for (stream, config) in configs {
            running
                .entry(stream)
                .or_insert_with(|| RunningTasks { tasks: self.begin(&config), config });
        }
        let endpoints = routes.table().endpoints();
        self.health.keep(|name| endpoints.iter().any(|e| e.name.eq_ignore_ascii_case(name)));
    }

    fn begin(&self, config: &DeliveryConfig) -> Vec<Task> {
        let led = self.partitions.iter().filter(|partition| partition.has_lead());
        led.filter_map(|partition| self.start_task(config, partition)).collect()
    }

    fn start_task(&self, config: &DeliveryConfig, partition: &Partition) -> Option<Task> {
        let watermark = self.watermarks.subscribe(partition.group(), config.stream)?;
        let store = self.store.clone();
        let reader = EventReader::new(store.clone(), partition.group(), config.stream, watermark);
        let endpoint_log = EndpointLog::new(
            &config.endpoint.name,
            partition.clone(),
            reader.clone(),
            store,
            self.health.clone(),
        );
        let number = endpoint_log.number();
        let next = endpoint_log.next.clone();
        let handle = match &config.endpoint.kind {
            EndpointKind::Webhook(webhook) => {
                let outbound = self.outbound.clone();
                tokio::spawn(webhook::run(
                    endpoint_log,
                    webhook.clone(),
                    config.dead_letters,
                    outbound,
                ))
            }
            EndpointKind::Storage(settings) => {
                let hub = self.facts.hub_name().to_owned();
                let target = BlobTarget { blobs: self.blobs.clone(), hub };
                tokio::spawn(storage::run(endpoint_log, settings.clone(), target))
            }
            EndpointKind::EventLog => return None,
        };
        Some(Task { partition: number, reader, next, handle })
    }
}

/// The configurations of all delivery tasks, by event log. Event log endpoints need no task, because clients read them.
fn configs(routes: &Routes) -> HashMap<Stream, DeliveryConfig> {
    let mut configs = HashMap::new();
    for (place, endpoint) in routes.table().endpoints().iter().enumerate() {
        let Some(stream) = routes.stream(place) else { continue };
        let dead_letters = match &endpoint.kind {
            EndpointKind::Webhook(webhook) => webhook.dead_letters.as_deref(),
            EndpointKind::Storage(_) => None,
            EndpointKind::EventLog => continue,
        };
        let dead_letters = dead_letters.and_then(|name| find_stream(routes, name));
        configs.insert(stream, DeliveryConfig { endpoint: endpoint.clone(), stream, dead_letters });
    }
    configs
}

fn find_stream(routes: &Routes, name: &str) -> Option<Stream> {
    let place = routes.table().endpoints().iter().position(|it| it.name.eq_ignore_ascii_case(name));
    // Any other name is that of the built-in endpoint, because the document was validated.
    place.map_or(Some(Stream::BUILT_IN), |place| routes.stream(place))
}
