//! Delivers the events of a partition to a webhook, as JSON arrays, in order, and each event at least once.

use std::time::Duration;

use ironhub_api::requests::inspection::DeliveryOutcome;
use ironhub_domain::event::Event;
use ironhub_domain::routing::Webhook;
use ironhub_traces::Destination;
use serde_json::Value;

use super::attempts::{Attempts, Next};
use super::endpoint_log::{EndpointLog, HUB_PAUSE};
use super::render;
use super::webhook_client::WebhookClient;
use crate::clock;
use crate::outbound::Outbound;

/// Maximum encoded size of the events of one request. A larger event is sent alone.
const BATCH_BYTES: usize = 128 * 1024;

/// Delivers events until dropped.
pub(super) async fn run(mut endpoint_log: EndpointLog, webhook: Webhook, outbound: Outbound) {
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
        deliver(&mut endpoint_log, &webhook, &mut client, &mut attempts, events).await;
    }
}

/// Sends a batch until it is delivered or given up. If the server refuses the batch, sends its first events only.
async fn deliver(
    endpoint_log: &mut EndpointLog,
    webhook: &Webhook,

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
                endpoint_log.add_receipts(&events, DeliveryOutcome::Delivered, "");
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
        let time_left = endpoint_log.dead_letters.map(|_| endpoint_log.find_time_left(first));
        match attempts.limit(next, time_left) {
            Next::Retry(pause) => endpoint_log.pause(pause, attempts.remaining_time(webhook)).await,
            Next::GiveUp(made) => {
                endpoint_log
                    .give_up(
                        events.into_iter().map(|event| (event, failure.why.clone())).collect(),
                        made,
                    )
                    .await;
                if time_left == Some(Duration::ZERO) && !failure.is_final {
                    endpoint_log.give_up_overdue(&failure.why).await;
                }
                return;
            }
        }
    }
}
