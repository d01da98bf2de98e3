//! Delivers the events of a partition to a webhook, as JSON arrays, in order, and each event at least once.

use std::slice;
use std::time::Duration;

use ironhub_api::requests::inspection::DeliveryOutcome;
use ironhub_domain::event::Event;
use ironhub_domain::routing::Webhook;
use ironhub_domain::time::UnixMs;
use ironhub_traces::Destination;
use serde_json::Value;
use sha2::{Digest, Sha256};

use super::attempts::{Attempts, EVENTS_MAX, Failure, Next};
use super::endpoint_log::{EndpointLog, HUB_PAUSE};
use super::render;
use super::webhook_client::WebhookClient;
use crate::clock;
use crate::metrics::delivery as meters;
use crate::outbound::Outbound;

/// Maximum encoded size of the events of one request. A larger event is sent alone.
const BATCH_BYTES: usize = 128 * 1024;

struct Delivery {
    log: EndpointLog,
    webhook: Webhook,
    client: WebhookClient,
    attempts: Attempts,
    /// The next event that [`Self::try_later_events`] sends.
    untried: u64,
    /// An event that the server has accepted after it had refused all that wait before it.
    overtaker: Option<u64>,
}

/// Delivers events until dropped.
pub(super) async fn run(mut log: EndpointLog, webhook: Webhook, outbound: Outbound) {
    log.open().await;
    let client = match WebhookClient::new(&webhook, outbound) {
        Ok(client) => client,
        Err(why) => return log.count_failure(&why),
    };
    let mut delivery =
        Delivery { log, webhook, client, attempts: Attempts::new(), untried: 0, overtaker: None };
    loop {
        delivery.log.wait().await;
        let next = delivery.log.next();
        if let Some(delivered) = delivery.overtaker.take_if(|sequence| *sequence <= next) {
            delivery.log.advance(delivered + 1);
            continue;
        }
        match delivery.log.read(next, BATCH_BYTES, delivery.attempts.size()).await {
            Ok(events) => delivery.deliver(events).await,
            Err(error) => {
                tracing::error!(endpoint = delivery.log.endpoint, %error, "failed to read events");
                tokio::time::sleep(HUB_PAUSE).await;
            }
        }
    }
}

impl Delivery {
    /// Sends a batch until it is delivered or given up. If the server refuses the batch, sends its first events only.
    async fn deliver(&mut self, mut events: Vec<Event>) {
        if let Some(at) = events.iter().position(|event| Some(event.sequence) == self.overtaker) {
            events.truncate(at);
            if events.is_empty() {
                // The cursor was before the gap of a restore.
                return self.log.advance(self.overtaker.unwrap_or_default());
            }
        }
        let mut previous_attempt = clock::now();
        loop {
            self.log.wait_for_permission().await;
            // Deleted events are not sent again.
            self.log.skip_old();
            events.retain(|event| event.sequence >= self.log.next());
            events.truncate(self.attempts.size());
            let Some(end) = events.last().map(|last| last.sequence + 1) else { return };
            let since = std::mem::replace(&mut previous_attempt, clock::now());
            let Err(failure) = self.send(&events).await else {
                self.attempts.on_success();
                self.log.advance(end);
                return self.log.count_delivered(events.len() as u64);
            };
            let next =
                self.attempts.on_failure(&self.webhook, &failure, events.len(), rand::random());
            let pause = match next {
                Next::Probe(_) if self.is_server_working(&failure, end, since).await => {
                    self.attempts.on_probe_passed();
                    Duration::ZERO
                }
                Next::Retry(pause) | Next::Probe(pause) => pause,
                Next::Reject(made) | Next::GiveUp(made) => {
                    if next == Next::GiveUp(made) {
                        self.log.count_failure(&failure.why);
                    } else {
                        self.log
                            .state
                            .health
                            .end_failure(&self.log.endpoint, self.log.partition.id());
                    }
                    let letters = events.into_iter().map(|event| (event, failure.why.clone()));
                    return self.log.give_up(letters.collect(), made).await;
                }
            };
            if pause.is_zero() {
                // The search for a refused event is no failure of the endpoint.
                meters::count_retried(&self.log.endpoint);
            } else {
                let last = self.attempts.remaining_time(&self.webhook);
                self.log.pause(&failure.why, pause, last).await;
            }
        }
    }

    /// Makes one request.
    async fn send(&mut self, events: &[Event]) -> Result<(), Failure> {
        let Self { log, client, .. } = self;
        let (Some(first), Some(last)) = (events.first(), events.last()) else { return Ok(()) };
        let partition = log.partition.id();
        let body = events.iter().map(|event| render::event_with_position(partition, event));
        let body = Value::Array(body.collect()).to_string();
        // Other hubs have the same numbers, but other times and devices.
        let hash = hex::encode(&Sha256::digest(&body)[..8]);
        let stream = log.reader.stream().0;
        let id = format!("{stream}-{partition}-{}-{}-{hash}", first.sequence, last.sequence);
        let mut spans =
            ironhub_traces::deliver(partition, Destination::Endpoint(&log.endpoint), events);
        let result = client.post(&id, clock::now().0 / 1000, body.into()).await;
        if let Some(response) = client.take_response() {
            log.state.health.set_response(&log.endpoint, Some(response));
        }
        match &result {
            Ok(()) => log.add_receipts(events, DeliveryOutcome::Delivered, ""),
            Err(Failure { why, .. }) => {
                spans.fail(why);
                tracing::debug!(endpoint = log.endpoint, %partition, why, "failed to deliver events");
            }
        }
        result
    }

    /// Whether the server accepts other requests than that with the event before `end`, which it has refused since `since`.
    async fn is_server_working(&mut self, failure: &Failure, end: u64, since: UnixMs) -> bool {
        if self.log.find_dead_letters().is_none() && self.webhook.attempts.is_none() {
            return false;
        }
        if self.overtaker.is_some()
            || self.log.state.health.has_delivered_since(&self.log.endpoint, since)
        {
            return true;
        }
        let tested = self.client.test().await;
        self.client.take_response();
        tested.is_ok() || failure.is_about_content && self.try_later_events(end).await
    }

    /// Sends the events from `from` on alone, until the server accepts one. Some working servers refuse a request without events.
    async fn try_later_events(&mut self, from: u64) -> bool {
        if self.log.bounds().count_from(self.untried) == 0 {
            self.untried = from;
        }
        let events = self.log.read(self.untried.max(from), BATCH_BYTES, EVENTS_MAX).await;
        // The next delivery reports a log that cannot be read.
        for event in events.unwrap_or_default() {
            self.log.wait_for_permission().await;
            match self.send(slice::from_ref(&event)).await {
                Ok(()) => {
                    self.overtaker = Some(event.sequence);
                    self.log.count_delivered(1);
                    return true;
                }
                Err(failure) if failure.is_about_content => self.untried = event.sequence + 1,
                Err(_) => break,
            }
        }
        false
    }
}
