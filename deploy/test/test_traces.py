"""Traces of messages reach an OpenTelemetry collector, and a broken collector does not disturb the hub."""

import contextlib
import http.server
import json
import re
import socket
import subprocess
import threading
import time

import pytest
from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import ExportTraceServiceRequest

from hub import BINARY, Hub, Webhook, free_port, get, wait

TRACE = "4bf92f3577b34da6a3ce929d0e0e4736"
PARENT = "00f067aa0ba902b7"


class Collector(http.server.ThreadingHTTPServer):
    """Stores the spans that it receives."""

    def __init__(self):
        super().__init__(("127.0.0.1", 0), CollectorHandler)
        self.spans, self.headers = [], {}
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def of(self, trace, count):
        """Waits for this number of spans of a trace, and returns them by name."""

        def found():
            spans = [span for span in list(self.spans) if span["trace"] == trace]
            return len(spans) >= count and spans

        return {span["name"]: span for span in wait(found)}


class CollectorHandler(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        assert self.path == "/v1/traces", self.path
        self.server.headers = dict(self.headers)
        request = ExportTraceServiceRequest.FromString(self.rfile.read(int(self.headers["content-length"])))
        for resource in request.resource_spans:
            node = texts(resource.resource.attributes)
            for span in (span for scope in resource.scope_spans for span in scope.spans):
                self.server.spans.append(
                    {
                        "name": span.name,
                        "trace": span.trace_id.hex(),
                        "id": span.span_id.hex(),
                        "parent": span.parent_span_id.hex(),
                        "resource": node,
                        "attributes": texts(span.attributes),
                        "time": span.end_time_unix_nano - span.start_time_unix_nano,
                    }
                )
        self.send_response(200)
        self.send_header("content-type", "application/x-protobuf")
        self.send_header("content-length", "0")
        self.end_headers()

    def log_message(self, *_):
        pass


def texts(attributes):
    return {attribute.key: attribute.value.string_value for attribute in attributes}


@contextlib.contextmanager
def running(folder, endpoint, *flags, **environment):
    hub = Hub(folder, "--traces-endpoint", endpoint, *flags, **environment)
    try:
        yield hub
    finally:
        hub.stop()


@contextlib.contextmanager
def events(hub):
    """Returns the events that a consumer has received, as a list that grows."""
    received = []
    process = subprocess.Popen(
        [BINARY, "events", "--json", "--from", "earliest", "--data-dir", hub.data], stdout=subprocess.PIPE, text=True
    )

    def read():
        for line in process.stdout:
            received.append(json.loads(line))

    reader = threading.Thread(target=read, daemon=True)
    reader.start()
    try:
        yield received
    finally:
        process.kill()
        process.wait()
        reader.join()


def test_a_trace_follows_a_message_from_the_device_to_its_consumers(tmp_path):
    webhook = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Webhook)
    threading.Thread(target=webhook.serve_forever, daemon=True).start()
    collector = Collector()
    endpoint = f"http://127.0.0.1:{collector.server_port}"
    names = {"OTEL_EXPORTER_OTLP_HEADERS": "api-key=secret", "OTEL_RESOURCE_ATTRIBUTES": "service.name=hub1"}
    with running(tmp_path, endpoint, "--traces-per-second", "1", **names) as hub, events(hub) as received:
        hub.run("endpoint", "create", "webhook", "hook", "--url", f"http://127.0.0.1:{webhook.server_port}/")
        hub.run("route", "create", "all", "--endpoint", "events", "--endpoint", "hook")
        for number, protocol in enumerate(("mqtt", "amqp", "https")):
            trace = f"{TRACE[:-1]}{number}"
            hub.run(
                "device",
                "simulate",
                protocol,
                "--create",
                "--protocol",
                protocol,
                "--messages",
                "1",
                "--quiet",
                "--property",
                f"traceparent=00-{trace}-{PARENT}-01",
            )
            spans = collector.of(trace, 3)
            assert spans.keys() == {"store", "deliver hook", "deliver $Default"}
            for span in spans.values():
                assert span["parent"] == PARENT and span["attributes"]["ironhub.device_id"] == protocol
                assert span["resource"]["service.name"] == "hub1" and span["resource"]["service.instance.id"] == "1"
            assert spans["store"]["time"] > 0

        # The hub starts a trace, and consumers find it in the message.
        time.sleep(1.1)
        hub.run("device", "simulate", "plain", "--create", "--messages", "1", "--quiet")
        contexts = wait(
            lambda: set(
                re.findall(
                    r"00-(\w{32})-(\w{16})-01",
                    json.dumps([event for event in received if "plain" in json.dumps(event)]),
                )
            )
        )
        ((trace, span),) = contexts
        spans = collector.of(trace, 3)
        assert spans["store"]["id"] == spans["deliver hook"]["parent"] == spans["deliver $Default"]["parent"] == span

        # The limit is one trace per second, although ten devices send at the same time.
        before = len({span["trace"] for span in collector.spans})
        hub.run("device", "simulate", "--count", "10", "--create", "--messages", "10", "--interval", "10ms", "--quiet")
        time.sleep(2)
        assert 1 <= len({span["trace"] for span in collector.spans}) - before <= 5
    assert collector.headers["api-key"] == "secret"
    webhook.shutdown()
    collector.shutdown()


@pytest.mark.parametrize("answers", [False, True], ids=["unreachable", "silent"])
def test_a_broken_collector_does_not_disturb_the_hub(answers, tmp_path):
    with socket.create_server(("127.0.0.1", 0)) as silent:
        port = silent.getsockname()[1] if answers else free_port()
        with running(tmp_path, f"http://127.0.0.1:{port}", "--traces-per-second", "1000") as hub:
            start = time.monotonic()
            hub.run(
                "device", "simulate", "--count", "10", "--create", "--messages", "500", "--interval", "1ms", "--quiet"
            )
            assert time.monotonic() - start < 30
            lost = wait(
                lambda: re.search(
                    r'ironhub_traces_spans_total{result="lost"} ([1-9]\d*)', get(f"http://{hub.admin}/metrics")
                )
            )
            assert int(lost[1]) > 0
            start = time.monotonic()
        assert time.monotonic() - start < 10, "the hub waits for the collector when it stops"
    assert (tmp_path / "hub.log").read_text().count("the collector of traces is not available") == 1
