//! The trace context in the application properties of a message (W3C Trace Context).

use ironhub_domain::event::{AppProperty, D2cMessage};
use ironhub_domain::limits::D2C_MESSAGE_BYTES_MAX;
use opentelemetry::Context;
use opentelemetry::propagation::{Extractor, TextMapPropagator};
use opentelemetry::trace::{SpanContext, TraceContextExt};
use opentelemetry_sdk::propagation::TraceContextPropagator;

const TRACE_PARENT: &str = "traceparent";
const TRACE_STATE: &str = "tracestate";
/// Contains the same value in messages of Azure's SDKs. Some versions of the Event Hubs SDKs read only this property.
const DIAGNOSTIC_ID: &str = "Diagnostic-Id";
/// Size of the properties that the hub adds.
const ADDED_BYTES: usize = TRACE_PARENT.len() + DIAGNOSTIC_ID.len() + 2 * 55;

/// Returns the context of a message, or `None` if it has no valid one.
pub(crate) fn read(message: &D2cMessage) -> Option<SpanContext> {
    let properties = Properties(&message.properties);
    properties.get(TRACE_PARENT)?;
    let found = TraceContextPropagator::new().extract_with_context(&Context::new(), &properties);
    let context = found.span().span_context().clone();
    context.is_valid().then_some(context)
}

/// Whether the device has chosen this message for a trace, although it has not started one. Azure's device SDK for C
/// marks such messages with the time at which it created them (learn.microsoft.com, "Add correlation IDs to IoT
/// messages with distributed tracing").
pub(crate) fn is_chosen(message: &D2cMessage) -> bool {
    Properties(&message.properties).get(TRACE_STATE).is_some()
}

/// Whether the hub can add a context to this message.
pub(crate) fn has_room(message: &D2cMessage) -> bool {
    Properties(&message.properties).get(TRACE_PARENT).is_none()
        && message.counted_size() + ADDED_BYTES <= D2C_MESSAGE_BYTES_MAX
}

/// Adds the context of a sampled span.
pub(crate) fn add(message: &mut D2cMessage, context: &SpanContext) {
    let value = format!("00-{}-{}-01", context.trace_id(), context.span_id());
    for name in [TRACE_PARENT, DIAGNOSTIC_ID] {
        message.properties.push(AppProperty { name: name.into(), value: Some(value.clone()) });
    }
}

struct Properties<'a>(&'a [AppProperty]);

impl Properties<'_> {
    fn find(&self, name: &str) -> Option<&str> {
        self.0.iter().find(|property| property.name == name)?.value.as_deref()
    }
}

impl Extractor for Properties<'_> {
    fn get(&self, key: &str) -> Option<&str> {
        match key {
            TRACE_PARENT => self.find(TRACE_PARENT).or_else(|| self.find(DIAGNOSTIC_ID)),
            key => self.find(key),
        }
    }

    fn keys(&self) -> Vec<&str> {
        self.0.iter().map(|property| property.name.as_str()).collect()
    }
}
