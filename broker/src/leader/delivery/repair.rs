//! Examines and repairs endpoints: their backlog, test requests, and the redelivery of dead letters.

use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use futures_util::future::try_join_all;
use ironhub_api::replies::status::EndpointTest;
use ironhub_api::requests::nodes::EndpointHealth;
use ironhub_domain::HubError;
use ironhub_domain::event::Event;
use ironhub_domain::ids::PartitionId;
use ironhub_domain::partition::{Command, Stream};
use ironhub_domain::routing::{DatabaseUrl, Endpoint, EndpointKind, Routing, dead_letter};
use ironhub_domain::time::UnixMs;
use tokio::sync::Mutex;

use super::postgres::Table;
use super::storage;
use super::webhook_client::WebhookClient;
use crate::blob::Storage;
use crate::clock;
use crate::leader::{Leader, run_blocking};
use crate::outbound::Outbound;
use crate::partition::reader::hub_error;
use crate::partition::{commands, records};

/// Limits of the dead letters that one command moves.
const BATCH_BYTES: usize = 512 * 1024;
const BATCH_EVENTS: usize = 512;

/// Time after which a redelivery reports its progress.
const STEP_TIME: Duration = Duration::from_secs(1);

/// The means by which this node reaches endpoints.
pub(in crate::leader) struct Connectors {
    outbound: Outbound,
    /// The storage refers to the state of the hub, which has this value.
    blobs: Weak<Storage>,
    /// Locked during a step of a redelivery, so that two requests do not send the same dead letters.
    redelivery: Mutex<()>,
}

impl Connectors {
    pub(super) fn new(outbound: Outbound, blobs: &Arc<Storage>) -> Self {
        Self { outbound, blobs: Arc::downgrade(blobs), redelivery: Mutex::default() }
    }
}

#[derive(Clone, Copy)]
pub(crate) struct Endpoints<'a> {
    leader: &'a Leader,
}

impl Leader {
    pub(crate) fn endpoints(&self) -> Endpoints<'_> {
        Endpoints { leader: self }
    }
}

impl Endpoints<'_> {
    /// The health of an endpoint in the partitions that this node leads.
    pub(in crate::leader) async fn measure(self, name: &str) -> EndpointHealth {
        let state = &self.leader.state;
        let mut health = state.health.measure(name).await;
        let routes = state.facts().routes.load_full();
        let Some((endpoint, stream)) = routes.find(name) else { return health };
        for (&partition, _) in health.backlog.iter().filter(|(_, waiting)| **waiting > 0) {
            let next = state.cursors.open(stream, "", partition).next();
            // The delivery reports a log that cannot be read.
            if let Ok((_, oldest)) =
                self.leader.event_logs().read_backlog(partition, stream, next).await
            {
                health.oldest = health.oldest.into_iter().chain(oldest).min();
            }
        }
        let settings = state.facts().settings.load_full();
        let oldest = health.oldest.filter(|_| !settings.events_keep_unread);
        health.expiry = oldest.map(|oldest| UnixMs(oldest.0 + settings.events_retention_ms()));
        let is_counted = |log: &Stream| routes.has_only_dead_letters(*log);
        if endpoint.kind != EndpointKind::EventLog
            && routes.dead_letters(endpoint).iter().all(is_counted)
        {
            let mut logs = routes.dead_letter_logs(endpoint, stream);
            logs.retain(is_counted);
            let partitions = Vec::from_iter(health.backlog.keys().copied());
            if let Ok((count, oldest)) = self.measure_dead_letters(&partitions, &logs).await {
                (health.dead_letters, health.oldest_dead_letter) = (Some(count), oldest);
            }
        }
        health
    }

    /// The number of unsent dead letters, and the time of the oldest one.
    async fn measure_dead_letters(
        self,
        partitions: &[PartitionId],
        logs: &[Stream],
    ) -> Result<(u64, Option<UnixMs>), HubError> {
        let (mut count, mut oldest) = (0, None);
        for &partition in partitions {
            for &log in logs {
                let next = records::cursor(self.leader.state.store(), partition, log)
                    .map_err(hub_error)?;
                let (bounds, time) =
                    self.leader.event_logs().read_backlog(partition, log, next).await?;
                count += bounds.count_from(next);
                oldest = oldest.into_iter().chain(time).min();
            }
        }
        Ok((count, oldest))
    }

    /// The logs with the dead letters of an endpoint. `None` if it does not exist.
    pub(crate) fn list_dead_letter_logs(self, name: &str) -> Option<Vec<Stream>> {
        let routes = self.leader.facts().routes.load();
        routes.find(name).map(|(endpoint, own)| routes.dead_letter_logs(endpoint, own))
    }

    /// Refuses new URLs of webhooks and databases that `outbound.allow` forbids. Each delivery checks its address again.
    pub(in crate::leader) async fn check_addresses(
        self,
        old: &Routing,
        new: &Routing,
    ) -> Result<(), HubError> {
        let Some(connectors) = self.leader.state.connectors.get() else { return Ok(()) };
        let checks = new.endpoints.iter().map(|endpoint| async move {
            let checked = match &endpoint.kind {
                _ if old.endpoints.iter().any(|old| old.url() == endpoint.url()) => Ok(()),
                EndpointKind::Webhook(webhook) => connectors.outbound.check_url(&webhook.url).await,
                EndpointKind::Postgres(postgres) => {
                    let url = DatabaseUrl::parse(&postgres.url)
                        .map_err(|why| HubError::InvalidArgument(why.into()))?;
                    connectors.outbound.check_host(&url.host).await
                }
                EndpointKind::EventLog | EndpointKind::Storage(_) => Ok(()),
            };
            checked.map_err(|error| {
                HubError::InvalidArgument(format!("endpoint {:?}: {error}", endpoint.name))
            })
        });
        try_join_all(checks).await.map(drop)
    }

    /// Sends a signed, empty array to a webhook, writes an empty blob, or runs an insert without rows.
    pub(crate) async fn test(self, endpoint: &Endpoint) -> Result<EndpointTest, HubError> {
        let connectors = self.leader.state.connectors.get().ok_or(HubError::Busy)?;
        let start = Instant::now();
        let (error, response) = match &endpoint.kind {
            EndpointKind::Webhook(webhook) => {
                let mut client = WebhookClient::new(webhook, connectors.outbound.clone())
                    .map_err(HubError::InvalidArgument)?;
                let result = client.test().await;
                (result.err().map(|failure| failure.why), client.take_response())
            }
            EndpointKind::Storage(settings) => {
                let blobs = connectors.blobs.upgrade().ok_or(HubError::ShuttingDown)?;
                (storage::test(settings, &blobs).await.err().map(|error| error.to_string()), None)
            }
            EndpointKind::Postgres(settings) => {
                let table =
                    Table::new(&endpoint.name, settings.clone(), connectors.outbound.clone());
                (table.test().await.err(), None)
            }
            EndpointKind::EventLog => (None, None),
        };
        Ok(EndpointTest { error, response, seconds: start.elapsed().as_secs_f64() })
    }

    /// Appends dead letters to the logs of their endpoints. The same command moves the cursor of `log`, which an event log does not use
    /// otherwise, so each one is appended once.
    pub(in crate::leader) async fn redeliver(
        self,
        partition: PartitionId,
        log: Stream,
        before: UnixMs,
    ) -> Result<(u64, bool), HubError> {
        let state = &self.leader.state;
        let context = state.context_at(partition)?;
        let _turn = state.connectors.get().ok_or(HubError::Busy)?.redelivery.lock().await;
        let start = Instant::now();
        let mut count = 0;
        while start.elapsed() < STEP_TIME {
            let from = context.read(|store, id| records::cursor(store, id, log))?;
            let reader = state.open_reader(partition, log);
            let mut events =
                run_blocking(move || reader.read(from, BATCH_BYTES, BATCH_EVENTS)).await??;
            events.truncate(events.iter().take_while(|event| event.enqueued <= before).count());
            let Some(last) = events.last() else { return Ok((count, true)) };
            let cursor =
                commands::encode(&Command::MoveCursor { stream: log, sequence: last.sequence + 1 });
            let routes = state.facts().routes.load_full();
            let mut batches = Vec::new();
            for Event { origin, mut message, .. } in events {
                if let Some((endpoint, stream)) =
                    dead_letter::unmark(&mut message).and_then(|name| routes.find(&name))
                    && endpoint.kind != EndpointKind::EventLog
                {
                    batches
                        .push((stream, commands::append_events(&origin, clock::now(), &[message])));
                }
            }
            context.submit(commands::bundle(Some(&cursor), &batches)).await?;
            count += batches.len() as u64;
        }
        Ok((count, false))
    }

    /// Moves the cursor of a log behind its dead letters, and returns their number.
    pub(in crate::leader) async fn discard(
        self,
        partition: PartitionId,
        log: Stream,
    ) -> Result<u64, HubError> {
        let state = &self.leader.state;
        let context = state.context_at(partition)?;
        let _turn = state.connectors.get().ok_or(HubError::Busy)?.redelivery.lock().await;
        let bounds = state.open_reader(partition, log).bounds();
        let count = bounds.count_from(context.read(|store, id| records::cursor(store, id, log))?);
        if count > 0 {
            let cursor = Command::MoveCursor { stream: log, sequence: bounds.next_sequence };
            context.partition().change(&cursor).await?;
        }
        Ok(count)
    }
}
