//! The path of one message: its routes, and its state in each endpoint.
//!
//! No message pays for this. The answer is put together afterwards, from the copies in the event logs, the positions of
//! their readers, the receipts of deliveries, and the recording of the device if it has one.

use std::sync::Arc;

use futures_util::future::join_all;
use ironhub_api::replies::inspection::{
    DeliveryState, MessagePreview, MessageTrace, TracedDestination,
};
use ironhub_api::replies::status::HealthReport;
use ironhub_api::requests::inspection::{
    DeliveryOutcome, GetPositions, GetReceipts, Position, Receipt,
};
use ironhub_api::requests::nodes::GetEndpointHealth;
use ironhub_domain::HubError;
use ironhub_domain::event::{D2cMessage, Event, MessageKey, Origin};
use ironhub_domain::ids::{DeviceId, PartitionId};
use ironhub_domain::partition::Stream;
use ironhub_domain::query::Row;
use ironhub_domain::routing::{EndpointKind, ExplainedRoute, MessageView, dead_letter};
use ironhub_domain::time::UnixMs;

use super::preview::{self, WHOLE};
use super::search::find_copy;
use super::{Inspector, read_disk};
use crate::leader::context::{Routes, Telemetry};
use crate::leader::delivery::{self, Health};
use crate::leader::event_source::find_kafka_position;
use crate::links::{NodeReplies, merge_missing};

impl Inspector<'_> {
    pub(in crate::leader) async fn trace_message(
        self,
        device: DeviceId,
        key: MessageKey,
        partition: PartitionId,
    ) -> Result<Option<MessageTrace>, HubError> {
        let recorded = self.find_recorded(&device, key);
        let endpoints = self.list_endpoints();
        // The logs of the endpoints come first, in the same order.
        let streams = endpoints.iter().map(|(_, stream, _)| *stream);
        let streams = streams.clone().chain(streams.map(Stream::dead_letters));
        let readers =
            Vec::from_iter(streams.map(|stream| self.leader.state.open_reader(partition, stream)));
        // First the positions: a message that is delivered in between then counts as waiting, and has a receipt.
        let positions = self.leader.call_nodes(|node| GetPositions {
            node,
            partition: Some(partition),
            is_brief: false,
        });
        let NodeReplies { replies, missing } = positions.await;
        let mut positions: Vec<_> = replies.into_values().flatten().collect();
        for group in self.leader.system_records().kafka_groups()? {
            let committed =
                group.offsets.keys().filter(|key| PartitionId::Device(key.partition) == partition);
            positions.extend(committed.filter_map(|key| find_kafka_position(&group, *key)));
        }
        let routes = self.leader.facts().routes.load_full();
        let find = move |reader| find_copy(&reader, &device, key, routes.table().routing());
        let copies: Vec<Option<Event>> =
            read_disk(move || readers.into_iter().map(find).collect()).await?;
        let receipts = self.leader.call_nodes(|node| GetReceipts { node, key }).await;
        let missing = merge_missing(missing, receipts.missing);
        let receipts: Vec<_> = receipts.replies.into_values().flatten().collect();

        let (message, routes) = match (&recorded, copies.iter().flatten().next()) {
            (Some(sent), _) => self.describe(&sent.origin, &sent.message, sent.time, &sent.routes),
            (None, Some(event)) => self.describe(
                &event.origin,
                &event.message,
                event.enqueued,
                &self.leader.facts().routes.load(),
            ),
            (None, None) if receipts.is_empty() => return Ok(None),
            (None, None) => (None, Vec::new()),
        };
        // No route has sent a dead letter, and its only destination is the endpoint that has rejected it.
        let letter = copies
            .iter()
            .flatten()
            .find_map(|event| Some((event.enqueued, dead_letter::read(&event.message)?)));
        let routes = if letter.is_some() { Vec::new() } else { routes };
        let mut destinations = Vec::new();
        for ((name, stream, kind), copy) in endpoints.iter().zip(&copies) {
            if let Some((time, (endpoint, reason))) = letter {
                destinations.extend(name.eq_ignore_ascii_case(endpoint).then(|| {
                    TracedDestination {
                        name: name.clone(),
                        kind: kind.type_name().into(),
                        sequence_number: None,
                        state: DeliveryState::DeadLettered { time, detail: reason.into() },
                    }
                }));
                continue;
            }
            let receipt =
                receipts.iter().find(|receipt| receipt.endpoint.eq_ignore_ascii_case(name));
            if copy.is_none() && receipt.is_none() && !is_selected(&routes, name) {
                continue;
            }
            let positions: Vec<_> =
                positions.iter().filter(|position| position.stream == *stream).collect();
            destinations.push(TracedDestination {
                name: name.clone(),
                kind: kind.type_name().into(),
                sequence_number: copy.as_ref().map(|copy| copy.sequence),
                state: match kind {
                    EndpointKind::EventLog => describe_log(copy.as_ref(), &positions),
                    _ => describe_delivery(copy.as_ref(), &positions, receipt),
                },
            });
        }
        join_all(destinations.iter_mut().map(|destination| async {
            if let DeliveryState::Waiting { health, .. } = &mut destination.state {
                **health = self.endpoint_health(&destination.name).await;
            }
        }))
        .await;
        let stored = recorded.map(|telemetry| telemetry.stored.clone());
        Ok(Some(MessageTrace {
            time: key.time,
            partition: partition.number(),
            message,
            routes,
            is_recorded: stored.is_some(),
            store_seconds: stored.iter().flatten().next().map(|duration| duration.as_secs_f64()),
            error: stored.and_then(Result::err),
            destinations,
            missing_nodes: missing,
        }))
    }

    /// The health of an endpoint on all nodes; see [`Health::report`].
    pub(crate) async fn endpoint_health(self, name: &str) -> HealthReport {
        HealthReport { last_response: None, ..self.health_with_response(name).await }
    }

    /// The same with the last response, which only owners may see: it can quote messages.
    pub(crate) async fn health_with_response(self, name: &str) -> HealthReport {
        let request = |node| GetEndpointHealth { node, endpoint: name.to_owned() };
        let NodeReplies { replies, missing } = self.leader.call_nodes(request).await;
        let routes = self.leader.facts().routes.load();
        HealthReport {
            missing_nodes: missing,
            is_paused: routes.find(name).is_some_and(|(endpoint, _)| endpoint.kind.is_paused()),
            ..Health::report(name, &Vec::from_iter(replies.into_values()))
        }
    }

    fn find_recorded(self, device: &DeviceId, key: MessageKey) -> Option<Arc<Telemetry>> {
        let recorded = self.leader.facts().taps.find(device)?.activity.borrow().telemetry.clone();
        let routes = self.leader.facts().routes.load();
        let routing = routes.table().routing();
        let near = recorded.into_iter().filter(|(_, telemetry)| {
            telemetry.time.0.abs_diff(key.time.0) <= MessageKey::SLACK_MS
                && MessageKey::new(&telemetry.origin, &telemetry.message, telemetry.time, routing)
                    .hash
                    == key.hash
        });
        near.map(|(_, telemetry)| telemetry)
            .min_by_key(|telemetry| telemetry.time.0.abs_diff(key.time.0))
    }

    /// The message, and the results of the routes with the current twin of its sender.
    fn describe(
        self,
        origin: &Origin,
        message: &D2cMessage,
        time: UnixMs,
        routes: &Routes,
    ) -> (Option<MessagePreview>, Vec<ExplainedRoute>) {
        let sender = self.leader.state.context(&origin.device).load_sender(origin, routes);
        let twin = sender.as_ref().map(|sender| sender.row());
        let view =
            MessageView::new(message, Some(origin), time, twin.as_ref().map(|row| row as &dyn Row));
        let mut shown =
            preview::write_message(origin, message, time, routes.table().routing(), WHOLE);
        let event = Event {
            sequence: 0,
            offset: 0,
            enqueued: time,
            origin: origin.clone(),
            message: message.clone(),
        };
        if let Some(content) = &mut shown.content {
            let system = delivery::system_properties(&event).into_iter();
            content.system_properties =
                Some(system.map(|(name, value)| (name.into(), value)).collect());
        }
        (Some(shown), routes.table().explain(origin.source, &view))
    }
}

/// Whether a matching route leads to the endpoint.
fn is_selected(routes: &[ExplainedRoute], endpoint: &str) -> bool {
    let matching = routes.iter().filter(|explained| explained.matches);
    let mut names = matching.flat_map(|explained| &explained.route.endpoint_names);
    names.any(|name| name.eq_ignore_ascii_case(endpoint))
}

/// The state in an event log, with that of each consumer group which has had a receiver for the partition.
fn describe_log(copy: Option<&Event>, positions: &[&Position]) -> DeliveryState {
    let Some(Event { sequence, .. }) = copy else { return DeliveryState::Missing };
    let mut groups = std::collections::BTreeMap::new();
    for position in positions {
        let state = match sequence {
            _ if (position.first..position.next).contains(sequence) => "read",
            _ if *sequence >= position.next => "unread",
            // The receiver has started behind it. An earlier one may have read it.
            _ => "passed",
        };
        let known = groups.entry(position.group.clone()).or_insert_with(|| state.to_owned());
        if state == "read" || *known == "unread" {
            *known = state.into();
        }
    }
    DeliveryState::Stored { consumer_groups: groups }
}

/// The state in a webhook or storage endpoint, without its health.
fn describe_delivery(
    copy: Option<&Event>,
    positions: &[&Position],
    receipt: Option<&Receipt>,
) -> DeliveryState {
    if let Some(Receipt { time, outcome, detail, .. }) = receipt.cloned() {
        return match outcome {
            DeliveryOutcome::Delivered => DeliveryState::Delivered { time, detail },
            DeliveryOutcome::DeadLettered => DeliveryState::DeadLettered { time, detail },
            DeliveryOutcome::Dropped => DeliveryState::Dropped { time, detail },
        };
    }
    let next = positions.iter().map(|position| position.next).max().unwrap_or_default();
    match copy {
        Some(copy) if copy.sequence >= next => {
            // The difference can include the gap of a restore.
            let waiting =
                positions.iter().map(|position| position.waiting).max().unwrap_or(u64::MAX);
            let ahead = (copy.sequence - next).min(waiting);
            DeliveryState::Waiting { ahead, health: Box::default() }
        }
        Some(_) => DeliveryState::Ended,
        None => DeliveryState::Missing,
    }
}
