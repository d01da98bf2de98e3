//! Delivers events from the logs of webhook, storage and PostgreSQL endpoints to their destinations.
//!
//! Each endpoint has one task for each partition that this node leads. A slow endpoint or partition therefore does not
//! delay others. It does not delay acknowledgements either, because messages are acknowledged when they are stored in
//! the log. A task reads the log from its cursor on, delivers the events, advances the cursor and deletes delivered
//! events. If the leader moves, events after the stored cursor are delivered again, so each event is delivered at least
//! once. See also `endpoint_log.rs`, `webhook.rs`, `storage.rs` and `postgres`; docs/features/routing.md describes the behavior for users.

mod attempts;
mod avro;
mod endpoint_log;
mod health;
mod postgres;
mod receipts;
mod render;
mod repair;
mod signature;
mod storage;
mod undeliverable;
mod webhook;
mod webhook_client;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use ironhub_domain::partition::Stream;
use ironhub_domain::routing::{Endpoint, EndpointKind};
use tokio::task::JoinHandle;

use crate::blob::Storage;
use crate::clock;
use crate::leader::HubState;
use crate::leader::context::Routes;
use crate::leader::event_source::Cursor;
use crate::metrics::delivery as meters;
use crate::outbound::Outbound;
use crate::partition::{EventReader, Partition};
use endpoint_log::EndpointLog;
pub use health::Health;
pub(crate) use receipts::Summary;
pub(super) use render::system as system_properties;
pub(super) use repair::Connectors;

/// Interval between checks for changed routes, and between updates of the backlog.
const CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// Everything that the delivery tasks need.
pub(crate) struct Deliveries {
    pub(crate) state: Arc<HubState>,
    pub(crate) blobs: Arc<Storage>,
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
    /// Only a PostgreSQL endpoint uses them.
    connections: Arc<postgres::Pool>,
}

struct Task {
    /// The partition in the term for which the task was started.
    partition: Partition,
    reader: EventReader,
    cursor: Arc<Cursor>,
    handle: JoinHandle<()>,
}

impl Drop for Task {
    fn drop(&mut self) {
        self.handle.abort();
    }
}

impl Deliveries {
    /// Runs the delivery tasks and follows changes of the routes and leaders, until dropped.
    pub(crate) async fn run(self) {
        self.state.connectors.get_or_init(|| Connectors::new(self.outbound.clone(), &self.blobs));
        let mut running: HashMap<Stream, RunningTasks> = HashMap::new();
        let mut followed: Option<Arc<Routes>> = None;
        let mut leaders = self.state.links.leaders.watch();
        loop {
            let routes = self.state.facts().routes.load_full();
            if !followed.as_ref().is_some_and(|known| Arc::ptr_eq(known, &routes)) {
                self.follow(&routes, &mut running);
                followed = Some(routes);
            }
            for endpoint in running.values_mut() {
                self.follow_leaders(endpoint);
                let RunningTasks { config, tasks, .. } = endpoint;
                for Task { partition, reader, cursor, .. } in tasks {
                    let waiting = reader.bounds().count_from(cursor.next());
                    self.state.health.waiting(&config.endpoint.name, partition.id(), Some(waiting));
                }
            }
            tokio::select! {
                biased;
                () = self.state.health.wait_for_request() => {}
                Ok(()) = leaders.changed() => {}
                () = clock::sleep_aligned(CHECK_INTERVAL) => {}
            }
        }
    }

    fn follow(&self, routes: &Routes, running: &mut HashMap<Stream, RunningTasks>) {
        let configs = configs(routes);
        for (_, ended) in
            running.extract_if(|stream, task| configs.get(stream) != Some(&task.config))
        {
            meters::set_paused(&ended.config.endpoint.name, false);
            let next = configs.get(&ended.config.stream);
            if next.and_then(|next| next.endpoint.url()) != ended.config.endpoint.url() {
                self.state.health.set_response(&ended.config.endpoint.name, None);
            }
            for task in &ended.tasks {
                self.state.health.waiting(&ended.config.endpoint.name, task.partition.id(), None);
            }
            if next.is_none() {
                // A new endpoint can already have its name.
                let ended = &ended.config.endpoint.name;
                self.state.health.keep(|name| !ended.eq_ignore_ascii_case(name));
            }
        }
        for (stream, config) in configs {
            meters::set_paused(&config.endpoint.name, config.endpoint.kind.is_paused());
            running.entry(stream).or_insert(RunningTasks {
                tasks: Vec::new(),
                config,
                connections: Arc::default(),
            });
        }
        let endpoints = routes.table().endpoints();
        self.state.health.keep(|name| endpoints.iter().any(|e| e.name.eq_ignore_ascii_case(name)));
    }

    /// Ends the tasks of terms that have ended, and starts those of new ones.
    fn follow_leaders(&self, RunningTasks { config, tasks, connections }: &mut RunningTasks) {
        for ended in tasks.extract_if(.., |task| !task.partition.has_lead()) {
            self.state.health.waiting(&config.endpoint.name, ended.partition.id(), None);
        }
        for directory in self.state.directories() {
            let context = directory.context();
            let has_task = tasks.iter().any(|task| task.partition.id() == context.id());
            if context.partition().has_lead() && !has_task {
                tasks.extend(self.start_task(config, connections, context.partition()));
            }
        }
    }

    fn start_task(
        &self,
        config: &DeliveryConfig,
        connections: &Arc<postgres::Pool>,
        partition: &Partition,
    ) -> Option<Task> {
        let reader = self.state.open_reader(partition.id(), config.stream);
        let endpoint_log = EndpointLog::new(
            &self.state,
            &config.endpoint,
            config.dead_letters,
            partition.clone(),
            reader.clone(),
        );
        let cursor = endpoint_log.cursor.clone();
        let handle = match &config.endpoint.kind {
            kind if kind.is_paused() => tokio::spawn(endpoint_log.stay_paused()),
            EndpointKind::Webhook(webhook) => {
                tokio::spawn(webhook::run(endpoint_log, webhook.clone(), self.outbound.clone()))
            }
            EndpointKind::Storage(settings) => {
                tokio::spawn(storage::run(endpoint_log, settings.clone(), self.blobs.clone()))
            }
            EndpointKind::Postgres(settings) => {
                let table = postgres::Table::new(
                    &config.endpoint.name,
                    settings.clone(),
                    self.outbound.clone(),
                );
                tokio::spawn(postgres::run(endpoint_log, table, connections.clone()))
            }
            EndpointKind::EventLog => return None,
        };
        Some(Task { partition: partition.clone(), reader, cursor, handle })
    }
}

/// The configurations of all delivery tasks, by event log. Event log endpoints need no task, because clients read them.
fn configs(routes: &Routes) -> HashMap<Stream, DeliveryConfig> {
    let mut configs = HashMap::new();
    for (endpoint, stream) in routes.endpoint_streams() {
        if endpoint.kind != EndpointKind::EventLog {
            let dead_letters = routes.dead_letters(endpoint);
            configs.insert(
                stream,
                DeliveryConfig { endpoint: endpoint.clone(), stream, dead_letters },
            );
        }
    }
    configs
}
