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
        let retention_ms = state.facts().settings.load().events_retention_ms();
        let age_max = endpoint.kind.age_ms_max(retention_ms);
        health.expiry = health.oldest.map(|oldest| UnixMs(oldest.0 + age_max));
        if let Some(log) =
            routes.dead_letters(endpoint).filter(|log| routes.has_only_dead_letters(*log))
        {
            health.dead_letters =
                health.backlog.keys().map(|id| self.count_dead_letters(*id, log)).sum();
        }
        health
    }

    fn count_dead_letters(self, partition: PartitionId, log: Stream) -> Option<u64> {
        let next = records::cursor(self.leader.state.store(), partition, log).ok()?;
        Some(self.leader.state.open_reader(partition, log).bounds().count_from(next))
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
                let now = clock::now().0;
                let result = client.post(&format!("test-{now}"), now / 1000, "[]".into()).await;
                (result.err().map(|failure| failure.why), client.take_response())
            }
            EndpointKind::Storage(settings) => {
                let blobs = connectors.blobs.upgrade().ok_or(HubError::ShuttingDown)?;
                (storage::test(settings, &blobs).await.err().map(|error| error.to_string()), None)
            }
            EndpointKind::Postgres(settings) => {
                let table =
                    Table::new(&endpoint.name, settings.clone(), connectors.outbound.clone());
                (table.insert(&mut None, &[]).await.err(), None)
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
                    && routes.dead_letters(endpoint) == Some(log)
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
}
