"""An HTTP server for webhooks: tests choose its responses, and it records the events."""

import base64
import hashlib
import hmac
import json
import ssl
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from waiting import until

SECRET = "a secret of the test's webhook"


class Webhook:
    """`answers(number, events)` returns the status for a request, or None for no response. With `certificate` it is an
    HTTPS server. `accepted` lists the events of all requests with status 200."""

    def __init__(self, answers=lambda number, events: 200, certificate=None):
        self.answers = answers
        self.scheme = "https" if certificate else "http"
        # The body of each response.
        self.body = b""
        self.requests = []
        self.accepted = []
        self.unsigned = []
        self.lock = threading.Lock()
        self.release = threading.Event()
        self.server = ThreadingHTTPServer(("127.0.0.1", 0), self.handler())
        self.server.daemon_threads = True
        if certificate:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            context.load_cert_chain(*certificate.files)
            # Do the TLS handshake in the thread of the connection. Otherwise a client that rejects the certificate
            # would block the others.
            self.server.socket = context.wrap_socket(
                self.server.socket, server_side=True, do_handshake_on_connect=False
            )
        threading.Thread(target=self.server.serve_forever, daemon=True).start()

    @property
    def url(self):
        return f"{self.scheme}://127.0.0.1:{self.server.server_port}/events?source=hub"

    def handler(self):
        webhook = self

        class Handler(BaseHTTPRequestHandler):
            protocol_version = "HTTP/1.1"

            def do_POST(self):
                body = self.rfile.read(int(self.headers["Content-Length"]))
                status = webhook.take(self.path, self.headers, body)
                if status is None:
                    webhook.release.wait()
                    return
                self.send_response(status)
                self.send_header("Content-Length", str(len(webhook.body)))
                self.end_headers()
                self.wfile.write(webhook.body)

            def log_message(self, *_):
                pass

        return Handler

    def take(self, path, headers, body):
        """Records a request; returns its status, or None for no response."""
        events = json.loads(body)
        with self.lock:
            if not is_signed(headers, body):
                self.unsigned.append(dict(headers))
            self.requests.append((path, dict(headers), events))
            status = self.answers(len(self.requests) - 1, events)
            if status == 200:
                self.accepted.extend(events)
            return status

    def wait_for(self, count):
        """Waits for `count` different accepted events."""
        until(lambda: len(self.unique()) >= count, lambda: f"{count} events; there are {len(self.unique())}")
        return self.unique()

    def unique(self):
        """Returns the accepted events without repetitions, in the order of their first delivery."""
        found = {}
        with self.lock:
            for event in self.accepted:
                found.setdefault((event["PartitionId"], event["SequenceNumber"]), event)
        return list(found.values())

    def close(self):
        self.release.set()
        self.server.shutdown()
        self.server.server_close()
        assert not self.unsigned, f"requests without a valid signature: {self.unsigned[:3]}"


def is_signed(headers, body):
    """Returns whether a request has a valid signature (Standard Webhooks) that is less than 5 minutes old."""
    text = f"{headers['webhook-id']}.{headers['webhook-timestamp']}.".encode() + body
    digest = hmac.new(SECRET.encode(), text, hashlib.sha256).digest()
    expected = "v1," + base64.b64encode(digest).decode()
    recent = abs(time.time() - int(headers["webhook-timestamp"])) < 300
    return recent and hmac.compare_digest(headers["webhook-signature"], expected)
