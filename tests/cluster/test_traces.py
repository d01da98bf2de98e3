"""A trace follows a message through several nodes: one stores it, and another one delivers it after a failover."""

import http.client
import http.server
import re
import secrets
import ssl
import threading

import eventhub
from cluster import Cluster
from network import CLIENTS
from waiting import until


class Collector(http.server.ThreadingHTTPServer):
    """Stores the requests of the nodes, which contain OpenTelemetry spans as protobuf."""

    def __init__(self):
        super().__init__(("0.0.0.0", 0), Answer)
        self.requests = []
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def nodes(self, trace, span):
        """Returns the ids of the nodes that sent a span of this trace with this name."""
        of_trace = [body for body in list(self.requests) if bytes.fromhex(trace) in body and span in body]
        return {int(re.search(rb"service\.instance\.id\x12.\x0a.(\d+)", body, re.DOTALL)[1]) for body in of_trace}


class Answer(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        self.server.requests.append(self.rfile.read(int(self.headers["content-length"])))
        self.send_response(200)
        self.send_header("content-length", "0")
        self.end_headers()

    def log_message(self, *_):
        pass


def send(device, machine, trace):
    """Sends telemetry with a trace over HTTPS, directly to a node."""
    context = ssl.create_default_context(cafile=device.hub.ca)
    context.check_hostname = False
    connection = http.client.HTTPSConnection(machine.address, 443, timeout=30, context=context)
    path = f"/devices/{device.id}/messages/events?api-version=2021-04-12"
    connection.request(
        "POST",
        path,
        b"x",
        {"Authorization": device.token(), "iothub-app-traceparent": f"00-{trace}-{secrets.token_hex(8)}-01"},
    )
    assert connection.getresponse().status == 204
    connection.close()


def test_a_trace_continues_on_the_next_leader(tmp_path):
    collector = Collector()
    trace = secrets.token_hex(16)
    endpoint = f"http://{CLIENTS}:{collector.server_port}"
    with Cluster(tmp_path, "--hub-partitions", "1", "--traces-endpoint", endpoint) as cluster:
        cluster.until_balanced()
        former = cluster.leader(1)
        # This node passes the message on to the leader of the only device partition.
        send(cluster.device("device"), cluster.follower(partition=1), trace)
        until(lambda: collector.nodes(trace, b"store") == {former.number}, "the span of the stored message")
        former.kill()
        until(lambda: eventhub.of_device(eventhub.read_all(cluster), "device"), "the message arrives")
        until(lambda: collector.nodes(trace, b"deliver $Default"), "the span of the delivery")
        assert former.number not in collector.nodes(trace, b"deliver $Default")
        former.start(wait=False)
    collector.shutdown()
