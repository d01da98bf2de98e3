//! Creates the spans of messages.

use std::time::{Duration, Instant};

use ironhub_domain::event::{D2cMessage, Event, MessageSource, Origin};
use ironhub_domain::ids::PartitionId;
use opentelemetry::trace::{
    Span as _, SpanContext, SpanKind, Status, TraceContextExt, Tracer, TracerProvider,
};
use opentelemetry::{Context, KeyValue};
use opentelemetry_sdk::trace::{SdkTracer, SdkTracerProvider, Span};

use crate::context;
use crate::rate::RateLimit;

/// Maximum number of spans per second for messages whose devices asked for a trace, and for deliveries. Each is a limit
/// of its own. Devices could otherwise make the hub create a span for every message.
const SPANS_PER_SECOND_MAX: u32 = 1000;
/// Maximum time to send the remaining spans at the end of the process.
const FINISH_TIME_MAX: Duration = Duration::from_secs(1);

/// Creates spans, within limits.
pub struct Traces {
    provider: SdkTracerProvider,
    tracer: SdkTracer,
    since: Instant,
    started: RateLimit,
    requested: RateLimit,
    delivered: RateLimit,
}

/// The receiver of events.
#[derive(Clone, Copy, Debug)]
pub enum Destination<'a> {
    /// A receiver of the Event Hubs-compatible endpoint, by its consumer group.
    ConsumerGroup(&'a str),
    /// A webhook or storage endpoint, by its name.
    Endpoint(&'a str),
}

/// Spans that end when this value is dropped.
#[derive(Default)]
pub struct Spans(Vec<Span>);

impl Spans {
    /// Marks the spans as failed.
    pub fn fail(&mut self, error: &dyn std::fmt::Display) {
        for span in &mut self.0 {
            span.set_status(Status::error(error.to_string()));
        }
    }

    /// Adds the spans of `other`.
    pub fn append(&mut self, mut other: Self) {
        self.0.append(&mut other.0);
    }
}

impl Traces {
    /// `started_per_second` limits the traces that the hub starts itself.
    pub(crate) fn new(provider: SdkTracerProvider, started_per_second: u32) -> Self {
        Self {
            tracer: provider.tracer("ironhub"),
            provider,
            since: Instant::now(),
            started: RateLimit::new(started_per_second),
            requested: RateLimit::new(SPANS_PER_SECOND_MAX),
            delivered: RateLimit::new(SPANS_PER_SECOND_MAX),
        }
    }

    pub(crate) fn store(
        &self,
        partition: PartitionId,
        origin: &Origin,
        messages: &[D2cMessage],
    ) -> (Spans, Option<Vec<D2cMessage>>) {
        let mut spans = Spans::default();
        let mut changed = None;
        if origin.source != MessageSource::Telemetry {
            return (spans, changed);
        }
        let now = self.since.elapsed();
        for (at, message) in messages.iter().enumerate() {
            let parent = context::read(message);
            let is_traced = match &parent {
                Some(parent) => parent.is_sampled() && self.requested.admit(now),
                None if !context::has_room(message) => false,
                None if context::is_chosen(message) => self.requested.admit(now),
                None => self.started.admit(now),
            };
            if !is_traced {
                continue;
            }
            let mut attributes = attributes("store", partition, origin, message);
            attributes
                .push(KeyValue::new("messaging.message.body.size", message.body.len() as i64));
            let span = self.start("store".into(), SpanKind::Consumer, parent.as_ref(), attributes);
            if parent.is_none() {
                let copies = changed.get_or_insert_with(|| messages.to_vec());
                context::add(&mut copies[at], span.span_context());
            }
            spans.0.push(span);
        }
        (spans, changed)
    }

    pub(crate) fn deliver(
        &self,
        partition: PartitionId,
        destination: Destination<'_>,
        events: &[Event],
    ) -> Spans {
        let now = self.since.elapsed();
        let mut spans = Vec::new();
        for event in events {
            let Some(parent) = context::read(&event.message).filter(SpanContext::is_sampled) else {
                continue;
            };
            if !self.delivered.admit(now) {
                continue;
            }
            let mut attributes = attributes("deliver", partition, &event.origin, &event.message);
            let (key, name) = match destination {
                Destination::ConsumerGroup(name) => ("messaging.consumer.group.name", name),
                Destination::Endpoint(name) => ("messaging.destination.name", name),
            };
            attributes.push(KeyValue::new(key, name.to_owned()));
            attributes.push(KeyValue::new("ironhub.sequence_number", event.sequence as i64));
            let name = format!("deliver {name}");
            spans.push(self.start(name, SpanKind::Producer, Some(&parent), attributes));
        }
        Spans(spans)
    }

    fn start(
        &self,
        name: String,
        kind: SpanKind,
        parent: Option<&SpanContext>,
        attributes: Vec<KeyValue>,
    ) -> Span {
        // Not the current context, which belongs to the thread and not to the message.
        let mut context = Context::new();
        if let Some(parent) = parent {
            context = context.with_remote_span_context(parent.clone());
        }
        let span = self.tracer.span_builder(name).with_kind(kind).with_attributes(attributes);
        span.start_with_context(&self.tracer, &context)
    }

    pub(crate) fn finish(&self) {
        if let Err(error) = self.provider.shutdown_with_timeout(FINISH_TIME_MAX) {
            tracing::debug!(%error, "the last traces were not sent");
        }
    }
}

/// Names of attributes are those of OpenTelemetry, if it defines them.
fn attributes(
    operation: &'static str,
    partition: PartitionId,
    origin: &Origin,
    message: &D2cMessage,
) -> Vec<KeyValue> {
    let mut attributes = vec![
        KeyValue::new("messaging.system", "ironhub"),
        KeyValue::new("messaging.operation.name", operation),
        KeyValue::new("messaging.destination.partition.id", partition.to_string()),
        KeyValue::new("ironhub.device_id", origin.device.to_string()),
    ];
    let module = origin.module.as_ref().map(ToString::to_string);
    let texts = [
        ("ironhub.module_id", module.as_deref()),
        ("messaging.message.id", message.system.message_id.as_deref()),
        ("messaging.message.conversation_id", message.system.correlation_id.as_deref()),
    ];
    let present = texts.into_iter().filter_map(|(key, text)| Some((key, text?)));
    attributes.extend(present.map(|(key, text)| KeyValue::new(key, text.to_owned())));
    attributes
}
