"""Adapters for the gateway tests: programs of deploy/gateway, and a client that can also break the rules."""

import atexit
import os
import queue
import subprocess
import sys
import threading
from pathlib import Path

import sas
from hub import Hub, admin
from hub_process import HubProcess
from three_nodes import ThreeNodes
from waiting import LIMIT, until

ROOT = Path(__file__).resolve().parents[3]
PROGRAMS = ROOT / "deploy" / "gateway"
ADDRESS = "localhost:7443"


class GatewayHub(Hub):
    """A hub with a listener for adapters."""

    def __init__(self, data, log, *flags, env=None):
        # Three nodes always have this listener.
        listener = () if isinstance(self, ThreeNodes) else ("--gateway-listen", "127.0.0.1:7443")
        super().__init__(data, log, *listener, *flags, env=env)


# tests/sdk/run installs the packages of the adapters.
PYTHON = Path(os.environ["IRONHUB_SDK_ADAPTERS"]) / "venv" / "bin" / "python"
sys.path += [str(path) for path in PYTHON.parents[1].glob("lib/python*/site-packages")]
sys.path.append(str(ROOT / "proto"))

import grpc  # noqa: E402 - installed above

proto, service = grpc.protos_and_services("ironhub/gateway/v1/gateway.proto")


def policy(hub, name="adapter", rights="GatewayConnect"):
    """Creates a policy, and returns its connection string."""
    answer = hub.registry.request("PUT", f"/policies/{name}", {"rights": rights})
    assert answer.status in (200, 201), answer
    return f"HostName=localhost;SharedAccessKeyName={name};SharedAccessKey={answer.json['primaryKey']}"


def policy_metadata(hub, **options):
    account = sas.parse(policy(hub, **options))
    return [("authorization", sas.token("localhost", account["SharedAccessKey"], account["SharedAccessKeyName"]))]


def metric(name, **labels):
    """Returns the value of a metric, or 0. With several nodes, returns their sum."""
    name = name.replace(".", "_")
    total = 0.0
    nodes = Hub.list_addresses() if issubclass(Hub, ThreeNodes) else [HubProcess.address]
    for line in "".join(admin("/metrics", node)[1] for node in nodes).splitlines():
        if line.startswith(name) and all(f'{label}="{value}"' in line for label, value in labels.items()):
            total += float(line.rsplit(" ", 1)[1])
    return total


class Stream:
    """A stream of an adapter. `events(device, kind)` is the queue of these events."""

    def __init__(self, hub, metadata=None, certificate=None, reads=True, address=ADDRESS):
        with open(hub.ca, "rb") as file:
            ca = file.read()
        pair = [Path(name).read_bytes() for name in reversed(certificate.files)] if certificate else []
        self.channel = grpc.secure_channel(address, grpc.ssl_channel_credentials(ca, *pair))
        self.requests, self.last = queue.SimpleQueue(), 0
        self.inboxes, self.lock, self.error = {}, threading.Lock(), None
        metadata = policy_metadata(hub) if metadata is None else metadata
        self.call = service.GatewayStub(self.channel).Connect(iter(self.requests.get, None), metadata=metadata)
        self.ended = threading.Event()
        if reads:
            threading.Thread(target=self.read, daemon=True).start()
        atexit.register(self.channel.close)

    def read(self):
        try:
            for batch in self.call:
                for event in batch.events:
                    kind = event.WhichOneof("event")
                    key = event.response.id if kind == "response" else (event.device, kind)
                    self.inbox(key).put(getattr(event, kind))
        except grpc.RpcError as error:
            self.error = error
        self.ended.set()

    def inbox(self, key):
        with self.lock:
            return self.inboxes.setdefault(key, queue.Queue())

    def event(self, device, kind):
        return self.inbox((device, kind)).get(timeout=LIMIT)

    def post(self, *requests):
        """Sends requests as one batch, without waiting."""
        self.requests.put(proto.AdapterBatch(requests=requests))

    def request(self, device, **operation):
        """Returns a request with a new id."""
        self.last += 1
        return proto.Request(id=self.last, device=device, **operation)

    def response(self, request):
        return self.inbox(request.id).get(timeout=LIMIT)

    def ask(self, device, expect=0, **operation):
        """Sends a request, and returns its response. `expect` is the code of the error."""
        request = self.request(device, **operation)
        self.post(request)
        response = self.response(request)
        assert response.error.code == expect, response
        return response

    def attach(self, device, **options):
        credentials = proto.Credentials(key=device.primary)
        return self.ask(device.id, attach=proto.Attach(credentials=credentials), **options)

    def send(self, device_id, *bodies, **options):
        messages = [proto.TelemetryMessage(body=body) for body in bodies]
        return self.ask(device_id, telemetry=proto.Telemetry(messages=messages), **options)

    def refusal(self):
        """Waits for the end of the stream; returns the name of its status."""
        assert self.ended.wait(LIMIT), "the stream did not end"
        return self.error and self.error.code().name

    def close(self):
        """Closes the connection at once."""
        self.channel.close()


class Program:
    """A running adapter of deploy/gateway."""

    def __init__(self, hub, log, script, *arguments, account=None):
        self.log = Path(log)
        before = metric("ironhub.gateway.opened.total")
        environment = {
            **os.environ,
            "PYTHONPATH": str(ROOT / "proto"),
            "IRONHUB_CA_FILE": hub.ca,
            "PYTHONUNBUFFERED": "1",
            "IRONHUB_GATEWAY": account or policy(hub),
        }
        with open(self.log, "ab") as out:
            self.process = subprocess.Popen(
                [PYTHON, PROGRAMS / script, ADDRESS, *arguments], env=environment, stdout=out, stderr=out
            )
        until(
            lambda: metric("ironhub.gateway.opened.total") > before or self.process.poll() is not None,
            lambda: f"the adapter connects:\n{self.log.read_text()}",
        )
        assert self.process.poll() is None, self.log.read_text()

    def kill(self):
        self.process.kill()
        self.process.wait(60)
