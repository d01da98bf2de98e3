"""The webhook of the campaign, which gets all telemetry beside the built-in event log."""

import base64
import json
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from history import History
from network import CLIENTS
from routing import health, route
from waiting import until

NAME, PORT = "hook", 8080
CHANGES = {
    f"/routing/endpoints/{NAME}": {
        "type": "webhook",
        "url": f"http://{CLIENTS}:{PORT}/",
        "secret": "the secret of the campaign",
        "retryDelayInSeconds": 1,
        "maxRetryDelayInSeconds": 2,
    },
    "/routing/routes/telemetry": route("telemetry", "DeviceMessages", "events", NAME),
}


class Endpoint(ThreadingHTTPServer):
    """Records each message before it answers."""

    daemon_threads = True
    request_queue_size = 128

    def __init__(self, histories: Path) -> None:
        super().__init__((CLIENTS, PORT), Handler)
        self.history = History(histories / "endpoint.jsonl")
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def handle_error(self, *_: object) -> None:
        """The faults break its connections."""

    def close(self) -> None:
        self.shutdown()
        self.server_close()


class Handler(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        for event in json.loads(self.rfile.read(int(self.headers["Content-Length"]))):
            # The body is JSON if the device has said so.
            body = base64.b64decode(event["Body"]) if isinstance(event["Body"], str) else event["Body"]
            self.server.history.note("posted", event["SystemProperties"]["connectionDeviceId"], int(body))
        self.send_response(204)
        self.end_headers()

    def log_message(self, *_: object) -> None:
        pass


def deliver_rest(cluster) -> None:
    """Accepts the messages that still wait for the webhook."""
    endpoint = Endpoint(cluster.directory / "history")
    try:
        until(lambda: health(cluster, NAME)["backlog"] == 0, lambda: f"an empty backlog: {health(cluster, NAME)}", 300)
    finally:
        endpoint.close()
