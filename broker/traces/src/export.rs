//! Sends spans to a collector (OTLP over HTTP).

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use ironhub_domain::ids::NodeId;
use ironhub_net::outbound::Outbound;
use metrics::{Unit, counter, describe_counter};
use opentelemetry::KeyValue;
use opentelemetry_otlp::{WithExportConfig, WithHttpConfig};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::error::OTelSdkResult;
use opentelemetry_sdk::resource::EnvResourceDetector;
use opentelemetry_sdk::trace::{
    BatchConfigBuilder, BatchSpanProcessor, SdkTracerProvider, SpanData, SpanExporter,
};
use tokio::runtime::Handle;

use crate::client::Client;

/// Spans sent to the collector, by result: `sent` or `lost`.
const SPANS: &str = "ironhub.traces.spans.total";
/// Maximum number of spans that wait for the collector, about 1 KB each. Further ones are discarded.
const WAITING_MAX: usize = 4096;
/// Interval between two requests.
const SEND_EVERY: Duration = Duration::from_secs(1);
/// Time limit of a request.
pub(crate) const REQUEST_TIME_MAX: Duration = Duration::from_secs(5);

/// The destination of traces.
#[derive(Clone, Debug)]
pub struct Collector {
    /// Base URL of the collector, like `OTEL_EXPORTER_OTLP_ENDPOINT`.
    pub endpoint: String,
    /// Maximum number of traces per second that the hub starts itself.
    pub started_per_second: u32,
    /// Id of this node.
    pub node: NodeId,
}

/// The settings of the collector are not usable.
#[derive(Debug, thiserror::Error)]
#[error("traces.endpoint: {0}")]
pub struct InvalidCollector(#[from] opentelemetry_otlp::ExporterBuildError);

/// Registers units and descriptions of metrics.
pub fn describe() {
    describe_counter!(SPANS, Unit::Count, "spans sent to the OpenTelemetry collector");
    ironhub_net::metrics::start(SPANS, "result", &["sent", "lost"]);
}

pub(crate) fn provider(
    collector: &Collector,
    outbound: &Outbound,
) -> Result<SdkTracerProvider, InvalidCollector> {
    // The operator has named the collector, and not a client of the hub.
    let client = Client { outbound: outbound.to_any_address(), runtime: Handle::current() };
    let exporter = opentelemetry_otlp::SpanExporter::builder()
        .with_http()
        .with_http_client(client)
        .with_endpoint(format!("{}/v1/traces", collector.endpoint.trim_end_matches('/')))
        .with_timeout(REQUEST_TIME_MAX);
    let exporter = Observed {
        exporter: exporter.build()?,
        endpoint: collector.endpoint.clone(),
        is_failing: AtomicBool::new(false),
    };
    let limits = BatchConfigBuilder::default()
        .with_max_queue_size(WAITING_MAX)
        .with_max_export_batch_size(WAITING_MAX)
        .with_scheduled_delay(SEND_EVERY);
    let resource = Resource::builder_empty()
        .with_service_name("ironhub")
        .with_attributes([
            KeyValue::new("service.version", env!("CARGO_PKG_VERSION")),
            KeyValue::new("service.instance.id", collector.node.to_string()),
        ])
        // Replaces the attributes above.
        .with_detector(Box::new(EnvResourceDetector::new()));
    Ok(SdkTracerProvider::builder()
        .with_span_processor(
            BatchSpanProcessor::builder(exporter).with_batch_config(limits.build()).build(),
        )
        .with_resource(resource.build())
        .build())
}

/// Counts sent and lost spans, and logs when the collector becomes unavailable and available.
#[derive(Debug)]
struct Observed<E> {
    exporter: E,
    endpoint: String,
    is_failing: AtomicBool,
}

impl<E: SpanExporter> SpanExporter for Observed<E> {
    async fn export(&self, batch: Vec<SpanData>) -> OTelSdkResult {
        let count = batch.len() as u64;
        let result = self.exporter.export(batch).await;
        let outcome = if result.is_ok() { "sent" } else { "lost" };
        counter!(SPANS, "result" => outcome).increment(count);
        let endpoint = &self.endpoint;
        match (self.is_failing.swap(result.is_err(), Ordering::Relaxed), &result) {
            (false, Err(error)) => {
                tracing::warn!(endpoint, %error, "the collector of traces is not available; traces are lost");
            }
            (true, Ok(())) => {
                tracing::info!(endpoint, "the collector of traces is available again");
            }
            (true, Err(_)) | (false, Ok(())) => {}
        }
        result
    }

    fn shutdown_with_timeout(&self, timeout: Duration) -> OTelSdkResult {
        self.exporter.shutdown_with_timeout(timeout)
    }

    fn set_resource(&mut self, resource: &Resource) {
        self.exporter.set_resource(resource);
    }
}
