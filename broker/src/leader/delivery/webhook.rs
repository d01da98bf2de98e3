//! Delivers the events of a partition to a webhook, as JSON arrays, in order, and each event at least once.

use std::time::Duration;

use ironhub_api::requests::inspection::DeliveryOutcome;
use ironhub_domain::event::Event;
use ironhub_domain::partition::Stream;
use ironhub_domain::routing::{Webhook, dead_letter};
use ironhub_traces::Destination;
use serde_json::Value;

use super::attempts::{Attempts, EVENTS_MAX, Failure, Next};
use super::endpoint_log::{EndpointLog, HUB_PAUSE};
use super::render;
use super::webhook_client::WebhookClient;
use crate::clock;
use crate::outbound::Outbound;

/// Maximum encoded size of the events of one request. A larger event is sent alone.
const BATCH_BYTES: usize = 128 * 1024;

/// Delivers events until dropped. `dead_letters` is the event log for undeliverable events.
pub(super) async fn run(
    mut endpoint_log: EndpointLog,
    webhook: Webhook,
    dead_letters: Option<Stream>,
    outbound: Outbound,
) {
    endpoint_log.open().await;
    let mut client = match WebhookClient::new(&webhook, outbound) {
        Ok(client) => client,
        Err(why) => return endpoint_log.count_failure(&why),
    };
    let mut attempts = Attempts::new();
    loop {
        endpoint_log.wait().await;
        let events = match endpoint_log
            .read(endpoint_log.next(), BATCH_BYTES, attempts.size())
            .await
        {
            Ok(events) => events,
            Err(error) => {
                tracing::error!(endpoint = endpoint_log.endpoint, %error, "failed to read events");
                tokio::time::sleep(HUB_PAUSE).await;
                continue;
            }
        };
        deliver(&mut endpoint_log, &webhook, dead_letters, &mut client, &mut attempts, events)
            .await;
    }
}

/// Sends a batch until it is delivered or given up. If the server refuses the batch, sends its first events only.
async fn deliver(
    endpoint_log: &mut EndpointLog,
    webhook: &Webhook,
    dead_letters: Option<Stream>,
    client: &mut WebhookClient,
    attempts: &mut Attempts,
    mut events: Vec<Event>,
) {
    loop {
        endpoint_log.wait_for_permission().await;
        // Expired events are not sent again.
        endpoint_log.skip_old();
        events.retain(|event| event.sequence >= endpoint_log.next());
        events.truncate(attempts.size());
        let (Some(first), Some(last)) = (events.first(), events.last()) else { return };
        let end = last.sequence + 1;
        let partition = endpoint_log.partition.id();
        let stream = endpoint_log.reader.stream().0;
        let id = format!("{stream}-{partition}-{}-{}", first.sequence, last.sequence);
        let body: Vec<Value> =
            events.iter().map(|event| render::event_with_position(partition, event)).collect();
        let body = Value::Array(body).to_string().into();
        let now = clock::now();
        let endpoint = Destination::Endpoint(&endpoint_log.endpoint);
        let mut spans = ironhub_traces::deliver(partition, endpoint, &events);
        let result = client.post(&id, now.0 / 1000, body).await;
        if let Some(response) = client.take_response() {
            endpoint_log.state.health.set_response(&endpoint_log.endpoint, response);
        }
        let failure = match result {
            Ok(()) => {
                attempts.on_success();
                add_receipts(endpoint_log, &events, DeliveryOutcome::Delivered, "");
                endpoint_log.advance(end);
                return endpoint_log.count_delivered(events.len() as u64);
            }
            Err(failure) => failure,
        };
        spans.fail(&failure.why);
        drop(spans);
        tracing::debug!(
            endpoint = endpoint_log.endpoint,
            %partition,
            why = failure.why,
            "failed to deliver events"
        );
        endpoint_log.count_failure(&failure.why);
        let next = attempts.on_failure(webhook, &failure, events.len(), rand::random());
        let time_left = dead_letters.map(|_| find_time_left(endpoint_log, webhook, first));
        match attempts.limit(next, time_left) {
            Next::Retry(pause) => endpoint_log.pause(pause, attempts.remaining_time(webhook)).await,
            Next::GiveUp(made) => {
                give_up(endpoint_log, made, dead_letters, &failure, events).await;
                if time_left == Some(Duration::ZERO) && !failure.is_final {
                    give_up_overdue(endpoint_log, webhook, dead_letters, &failure).await;
                }
                return;
            }
        }
    }
}

/// Gives up on all events without time left. With an attempt for each batch, most would expire while the server times out.
async fn give_up_overdue(
    endpoint_log: &mut EndpointLog,
    webhook: &Webhook,
    dead_letters: Option<Stream>,
    failure: &Failure,
) {
    let (age_max, start) = (find_age_max(endpoint_log, webhook), clock::now());
    loop {
        endpoint_log.skip_old();
        // The next delivery reports a log that cannot be read.
        let mut events = endpoint_log
            .read(endpoint_log.next(), BATCH_BYTES, EVENTS_MAX)
            .await
            .unwrap_or_default();
        events.truncate(events.partition_point(|event| event.enqueued.0 + age_max <= start.0));
        if events.is_empty() {
            return;
        }
        give_up(endpoint_log, 0, dead_letters, failure, events).await;
    }
}

/// In milliseconds.
fn find_age_max(endpoint_log: &EndpointLog, webhook: &Webhook) -> u64 {
    webhook.age_ms_max(endpoint_log.state.facts().settings.load().events_retention_ms())
}

/// The time until an event must become a dead letter.
fn find_time_left(endpoint_log: &EndpointLog, webhook: &Webhook, event: &Event) -> Duration {
    let age_max = find_age_max(endpoint_log, webhook);
    Duration::from_millis((event.enqueued.0 + age_max).saturating_sub(clock::now().0))
}

async fn give_up(
    endpoint_log: &mut EndpointLog,
    made: u64,
    dead_letters: Option<Stream>,
    failure: &Failure,
    events: Vec<Event>,
) {
    let count = events.len() as u64;
    let Some(end) = events.last().map(|last| last.sequence + 1) else { return };
    let why = &failure.why;
    tracing::warn!(endpoint = endpoint_log.endpoint, count, why, "gave up on undeliverable events");
    let outcome = dead_letters.map_or(DeliveryOutcome::Dropped, |_| DeliveryOutcome::DeadLettered);
    add_receipts(endpoint_log, &events, outcome, &format!("{why}, after {made} attempts"));
    match dead_letters {
        Some(stream) => {
            let mut letters = Vec::new();
            for Event { origin, mut message, enqueued, .. } in events {
                dead_letter::mark(&mut message, &endpoint_log.endpoint, why, made, enqueued);
                letters.push((origin, message));
            }
            endpoint_log.move_events(stream, letters, end, clock::now()).await;
            endpoint_log.state.health.count_dead_lettered(&endpoint_log.endpoint, count);
        }
        None => {
            endpoint_log.advance(end);
            endpoint_log.state.health.count_dropped(&endpoint_log.endpoint, count);
        }
    }
}

fn add_receipts(log: &EndpointLog, events: &[Event], outcome: DeliveryOutcome, detail: &str) {
    log.state.health.add_receipts(&log.endpoint, log.summarize(events), outcome, detail);
}
