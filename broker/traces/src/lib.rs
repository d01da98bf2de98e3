//! OpenTelemetry traces of device-to-cloud messages.
//!
//! A trace has one span for the storage of the message, and one for each delivery. Its context is in the application
//! properties of the message: the device has added it, or the hub when it starts a trace. Consumers continue the trace
//! from there. Because the context is stored with the message, deliveries by another node belong to the same trace.
//!
//! A process without a collector has no traces, and each function returns after one comparison. With a collector, all
//! numbers are limited: spans per second, spans that wait for the collector, and the duration of a request to it.

mod client;
mod context;
mod export;
mod rate;
mod spans;
#[cfg(test)]
mod tests;

use std::sync::OnceLock;

use ironhub_domain::event::{D2cMessage, Event, Origin};
use ironhub_domain::ids::PartitionId;
use ironhub_net::outbound::Outbound;

pub use export::{Collector, InvalidCollector, describe};
pub use spans::{Destination, Spans, Traces};

static TRACES: OnceLock<Traces> = OnceLock::new();

/// Starts to send traces to a collector. Must be called within a Tokio runtime, which then runs the connections.
pub fn install(collector: &Collector, outbound: &Outbound) -> Result<(), InvalidCollector> {
    let provider = export::provider(collector, outbound)?;
    // A second call in the same process, which only tests make, has no effect.
    let _ = TRACES.set(Traces::new(provider, collector.started_per_second));
    Ok(())
}

/// Sends the remaining spans, for at most a second. Blocks the thread.
pub fn finish() {
    if let Some(traces) = TRACES.get() {
        traces.finish();
    }
}

/// Starts the spans of messages that will be stored. If the hub starts the trace of a message, it adds the context to
/// the message. In this case, store the returned messages instead of `messages`.
#[inline]
pub fn store(
    partition: PartitionId,
    origin: &Origin,
    messages: &[D2cMessage],
) -> (Spans, Option<Vec<D2cMessage>>) {
    match TRACES.get() {
        None => Default::default(),
        Some(traces) => traces.store(partition, origin, messages),
    }
}

/// Starts the spans of events that are being sent to a destination.
#[inline]
pub fn deliver(partition: PartitionId, destination: Destination<'_>, events: &[Event]) -> Spans {
    match TRACES.get() {
        None => Spans::default(),
        Some(traces) => traces.deliver(partition, destination, events),
    }
}
