//! Tests of the spans with an exporter in memory.

use bytes::Bytes;
use ironhub_domain::event::{
    AppProperty, AuthMethod, AuthScope, AuthType, D2cMessage, Event, MessageSource, Origin,
};
use ironhub_domain::ids::{DeviceId, NodeId, PartitionId};
use ironhub_domain::time::UnixMs;
use ironhub_net::outbound::Outbound;
use opentelemetry::trace::{SpanId, Status};
use opentelemetry_sdk::trace::{InMemorySpanExporter, SdkTracerProvider, SpanData};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

use crate::{Collector, Destination, Traces, export};

const TRACE: &str = "4bf92f3577b34da6a3ce929d0e0e4736";
const PARENT: &str = "00f067aa0ba902b7";

/// Creates traces that are stored in memory.
fn traces(started_per_second: u32) -> (Traces, InMemorySpanExporter) {
    let exporter = InMemorySpanExporter::default();
    let provider = SdkTracerProvider::builder().with_simple_exporter(exporter.clone()).build();
    (Traces::new(provider, started_per_second), exporter)
}

fn origin(source: MessageSource) -> Origin {
    Origin {
        device: DeviceId::new("d").unwrap(),
        module: None,
        generation: String::new(),
        auth: AuthMethod { scope: AuthScope::Device, kind: AuthType::SymmetricKey },
        model_id: None,
        source,
    }
}

/// A message with these properties, as `name=value` separated by spaces.
fn message(properties: &str) -> D2cMessage {
    let property = |text: &str| {
        let (name, value) = text.split_once('=').unwrap();
        AppProperty { name: name.into(), value: Some(value.into()) }
    };
    D2cMessage {
        properties: properties.split_whitespace().map(property).collect(),
        body: Bytes::from_static(b"body"),
        ..D2cMessage::default()
    }
}

fn event(message: D2cMessage) -> Event {
    let origin = origin(MessageSource::Telemetry);
    Event { sequence: 7, offset: 0, enqueued: UnixMs(1), origin, message }
}

fn finished(exporter: &InMemorySpanExporter) -> Vec<SpanData> {
    exporter.get_finished_spans().unwrap()
}

#[test]
fn a_trace_of_the_hub_continues_at_the_consumer() {
    let (traces, exporter) = traces(10);
    let sent = [message("a=b"), message("")];
    // The first two traces of a process can be one interval apart.
    std::thread::sleep(std::time::Duration::from_millis(110));
    let (spans, changed) =
        traces.store(PartitionId::Device(3), &origin(MessageSource::Telemetry), &sent);
    assert!(finished(&exporter).is_empty(), "the messages are not stored yet");
    drop(spans);
    let mut events: Vec<Event> = changed.unwrap().into_iter().map(event).collect();
    let names = |event: &Event| -> Vec<String> {
        event.message.properties.iter().map(|property| property.name.clone()).collect()
    };
    assert_eq!(names(&events[0]), ["a", "traceparent", "Diagnostic-Id"]);
    assert_eq!(names(&events[1]), ["traceparent", "Diagnostic-Id"]);
    drop(traces.deliver(PartitionId::Device(3), Destination::Endpoint("hook"), &events));
    // Some clients read only this property.
    events[1].message.properties.remove(0);
    drop(traces.deliver(
        PartitionId::Device(3),
        Destination::ConsumerGroup("$Default"),
        &events[1..],
    ));

    let spans = finished(&exporter);
    let names: Vec<_> = spans.iter().map(|span| span.name.as_ref()).collect();
    assert_eq!(names, ["store", "store", "deliver hook", "deliver hook", "deliver $Default"]);
    for (delivery, storage) in [(2, 0), (3, 1), (4, 1)] {
        let delivery = &spans[delivery];
        let storage = &spans[storage];
        assert_eq!(delivery.span_context.trace_id(), storage.span_context.trace_id());
        assert_eq!(delivery.parent_span_id, storage.span_context.span_id());
    }
    assert_ne!(spans[0].span_context.trace_id(), spans[1].span_context.trace_id());
}

/// Whether a message with these properties is traced and changed, if the hub starts no traces itself.
#[track_caller]
fn check_requested(properties: &str, is_traced: bool, is_changed: bool) -> Vec<SpanData> {
    let (traces, exporter) = traces(0);
    let sent = [message(properties)];
    let (mut spans, changed) =
        traces.store(PartitionId::Device(0), &origin(MessageSource::Telemetry), &sent);
    spans.fail(&"refused");
    drop(spans);
    let spans = finished(&exporter);
    assert_eq!((spans.len() == 1, changed.is_some()), (is_traced, is_changed), "{properties}");
    assert!(spans.iter().all(|span| span.status == Status::error("refused")));
    spans
}

#[test]
fn devices_choose_their_traces() {
    for name in ["traceparent", "Diagnostic-Id"] {
        let spans = check_requested(&format!("a=b {name}=00-{TRACE}-{PARENT}-01"), true, false);
        assert_eq!(spans[0].span_context.trace_id().to_string(), TRACE);
        assert_eq!(spans[0].parent_span_id, SpanId::from_hex(PARENT).unwrap());
        check_requested(&format!("{name}=00-{TRACE}-{PARENT}-00"), false, false);
    }
    // Azure's device SDK for C.
    check_requested("tracestate=timestamp=1539243209", true, true);
    check_requested("a=b", false, false);
}

#[test]
fn messages_with_an_unknown_context_stay_as_they_are() {
    let (traces, _) = traces(1000);
    std::thread::sleep(std::time::Duration::from_millis(2));
    let mut large = message("");
    large.body = vec![0; 262_100].into();
    let telemetry = origin(MessageSource::Telemetry);
    for message in [message("Diagnostic-Id=a1b2c3d4"), message("traceparent=x"), large] {
        assert!(traces.store(PartitionId::Device(0), &telemetry, &[message]).1.is_none());
    }
    assert!(
        traces
            .store(PartitionId::Device(0), &origin(MessageSource::TwinChange), &[message("")])
            .1
            .is_none()
    );
    assert!(traces.store(PartitionId::Device(0), &telemetry, &[message("")]).1.is_some());
}

/// The SDK sends spans from a thread of its own, which has no runtime.
#[tokio::test]
async fn spans_are_sent_to_the_collector() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoint = format!("http://{}/", listener.local_addr().unwrap());
    let collector = Collector { endpoint, started_per_second: 10, node: NodeId(1) };
    let provider = export::provider(&collector, &Outbound::default()).unwrap();
    let traces = Traces::new(provider, 10);
    drop(traces.store(PartitionId::Device(0), &origin(MessageSource::Telemetry), &[message("")]));
    let finished = tokio::task::spawn_blocking(move || traces.finish());

    let (mut stream, _) = listener.accept().await.unwrap();
    let mut request = vec![0; 64 * 1024];
    let mut length = 0;
    while !String::from_utf8_lossy(&request[..length]).contains("ironhub.device_id") {
        length += stream.read(&mut request[length..]).await.unwrap();
    }
    assert!(request.starts_with(b"POST /v1/traces HTTP/1.1\r\n"));
    stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n").await.unwrap();
    finished.await.unwrap();
}
