"""Device clients of several SDKs with the same interface, so that one test can run with each of them.

A client acts for a device or module of hub.py. It sends messages in the form of messages.py. Its inboxes are `messages`
(C2D messages), `desired` (changes of desired properties) and `calls` (direct methods).
"""

import base64
from dataclasses import dataclass
from typing import Callable

from agent import NodeError
from messages import sendable
from paho_program import PahoProgram
from python_program import PythonProgram

__all__ = ["BY_NAME", "KINDS", "Kind", "NodeError", "NodeProgram", "with_features"]


class NodeProgram:
    """A client of azure-iot-device for Node, in the process of the agent."""

    def __init__(self, kind, identity, agent, options=None, retry=False, connection_string=None):
        self.agent = agent
        self.name = agent.name(kind.name)
        # Create all inboxes now, so that `empty` works before the first event.
        self.raw = agent.inbox(self.name, "c2d")
        self.calls = agent.inbox(self.name, "method")
        self.errors = agent.inbox(self.name, "error")
        self.disconnects = agent.inbox(self.name, "disconnect")
        self.messages = self
        self.desired = FieldInbox(agent.inbox(self.name, "desired"), "patch")
        agent.ask(
            "open",
            client=self.name,
            kind="module" if identity.module else "device",
            transport=kind.sdk_transport,
            connectionString=connection_string or identity.connection_string,
            options=options,
            retry=retry,
        )

    def ask(self, op, **request):
        return self.agent.ask(op, client=self.name, **request)

    def send(self, message):
        self.ask("send", message=sendable(message))

    def send_batch(self, messages):
        self.ask("batch", messages=[sendable(message) for message in messages])

    def output(self, name, message):
        self.ask("output", name=name, message=sendable(message))

    def listen(self):
        """Subscribes to C2D messages."""
        self.ask("c2d")

    def take(self, limit=60):
        """Returns the next C2D message without settling it."""
        event = self.raw.take(limit)
        message = event["message"]
        message["body"] = base64.b64decode(message["body"])
        # Over HTTPS the SDK returns the names with the prefix of the header.
        message["app"] = {name.removeprefix("iothub-app-"): value for name, value in message["app"]}
        return {**message, "token": event["token"]}

    def empty(self):
        return self.raw.empty()

    def settle(self, message, outcome="complete"):
        self.ask("settle", token=message["token"], outcome=outcome)

    def twin(self):
        return self.ask("twin")

    def report(self, patch):
        self.ask("report", patch=patch)

    def watch(self):
        """Subscribes to changes of desired properties and waits for the confirmation."""
        self.ask("watch")

    def answer_methods(self):
        self.ask("methods", names=["echo", "silent", "reboot"])

    def respond(self, payload):
        """Answers the oldest call of the method `silent`."""
        self.ask("respond", payload=payload)

    def upload(self, name, content):
        self.ask("upload", name=name, body=base64.b64encode(content).decode())

    def close(self):
        self.ask("close")


class FieldInbox:
    """An inbox that returns one field of each event."""

    def __init__(self, inbox, field):
        self.inbox = inbox
        self.field = field

    def take(self, limit=60):
        return self.inbox.take(limit)[self.field]

    def empty(self):
        return self.inbox.empty()


@dataclass(frozen=True)
class Kind:
    """An SDK with one of its transports. `sdk_transport` is the SDK's name of the transport, and `features` are those
    that the SDK has over it."""

    name: str
    client: str
    transport: str
    sdk_transport: str
    make: Callable
    features: frozenset

    def open(self, identity, agent, **options):
        return self.make(self, identity, agent, **options)


PYTHON, NODE, PAHO = "Python azure-iot-device", "Node azure-iot-device", "paho-mqtt"
STREAMING_FEATURES = {"d2c", "c2d", "twin", "methods", "module", "output", "x509", "renewal"}


def kind(name, client, transport, make, *features):
    return Kind(name, client, transport, name.split("-", 1)[1], make, frozenset(features))


KINDS = [
    kind("python-mqtt", PYTHON, "MQTT", PythonProgram, *STREAMING_FEATURES, "upload"),
    kind("python-mqtt-ws", PYTHON, "MQTT-WS", PythonProgram, *STREAMING_FEATURES, "upload"),
    kind("node-mqtt", NODE, "MQTT", NodeProgram, *STREAMING_FEATURES, "upload"),
    kind("node-mqtt-ws", NODE, "MQTT-WS", NodeProgram, *STREAMING_FEATURES, "upload"),
    kind("node-amqp", NODE, "AMQP", NodeProgram, *STREAMING_FEATURES, "upload", "settle"),
    kind("node-amqp-ws", NODE, "AMQP-WS", NodeProgram, *STREAMING_FEATURES, "upload", "settle"),
    kind("node-http", NODE, "HTTPS", NodeProgram, "d2c", "batch", "c2d", "settle", "upload", "x509"),
    kind("paho-mqtt", PAHO, "MQTT", PahoProgram, "d2c", "c2d", "twin", "methods"),
    kind("paho-mqtt-ws", PAHO, "MQTT-WS", PahoProgram, "d2c", "c2d", "twin", "methods"),
]
BY_NAME = {kind.name: kind for kind in KINDS}


def with_features(*features):
    """Returns the kinds that have all of these features."""
    return [kind for kind in KINDS if kind.features.issuperset(features)]
