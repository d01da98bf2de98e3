"""The adapters of deploy/gateway with real clients: netcat for lines of text, and libcoap for CoAP."""

import base64
import json
import os
import secrets
import subprocess
import threading

import pytest

import eventhub
from adapters import PROGRAMS, PYTHON, GatewayHub, Program, metric
from agent import Inbox
from waiting import LIMIT, until

HUB = GatewayHub
COAP = "coap://127.0.0.1"
METRICS = "127.0.0.1:9601"


@pytest.fixture(scope="module")
def lines(hub, tmp_path_factory):
    adapter = Program(hub, tmp_path_factory.mktemp("lines") / "log", "lines.py", "7000")
    yield adapter
    adapter.kill()


@pytest.fixture(scope="module")
def coap(hub, tmp_path_factory):
    directory = tmp_path_factory.mktemp("coap")
    psk = secrets.token_hex(8)
    key = base64.b64encode(psk.encode()).decode()
    device = hub.device("dtls", authentication={"symmetricKey": {"primaryKey": key, "secondaryKey": key}})
    (directory / "keys.json").write_text(json.dumps({device.id: device.primary}))
    dtls = subprocess.run([PYTHON, "-c", "import DTLSSocket"], check=False, capture_output=True).returncode == 0
    options = ["--bind", "::", "--dtls-bind", "127.0.0.1", "--dtls-keys", str(directory / "keys.json")] if dtls else []
    adapter = Program(hub, directory / "log", "coap.py", "--idle", "4", "--metrics", METRICS, *options)
    adapter.dtls, adapter.psk = device if dtls else None, psk
    yield adapter
    adapter.kill()


class Netcat:
    """A device that a person could be."""

    def __init__(self, device, key=None):
        self.process = subprocess.Popen(
            ["nc", "127.0.0.1", "7000"], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
        )
        # Events can arrive at any time, also before the response to `listen` (gateway.md 4).
        self.responses, self.events = Inbox("response"), Inbox("event")
        threading.Thread(target=self.read, daemon=True).start()
        self.first = self.ask(f"attach {device.id} {key or device.primary}")

    def read(self):
        for line in self.process.stdout:
            inbox = self.responses if line.startswith(("ok", "error")) else self.events
            inbox.put(line.rstrip("\n"))
        self.responses.put("disconnected")

    def ask(self, line):
        self.process.stdin.write(line + "\n")
        self.process.stdin.flush()
        return self.responses.take()

    def is_disconnected(self):
        """netcat notices the end of its connection when it sends the next line."""
        if self.process.poll() is None:
            try:
                self.process.stdin.write("\n")
                self.process.stdin.flush()
            except OSError:
                pass
        return self.process.poll() is not None

    def close(self):
        self.process.kill()
        self.process.wait(60)


def check(hub, *program):
    """Runs `ironhub gateway check`; returns the results by operation."""
    process = subprocess.run(
        [os.environ["IRONHUB_BIN"], "gateway", "check", "--data-dir", hub.data, "--", *map(str, program)],
        capture_output=True,
        text=True,
        timeout=240,
        check=False,
    )
    print(process.stdout, process.stderr)
    return {row[0]: row[1:] for row in (line.split("\t") for line in process.stdout.splitlines())}


def test_netcat_is_a_device(hub, device, service, lines):
    assert Netcat(device, key="d3Jvbmcga2V5IG9mIHRoZSBkZXZpY2U=").first.startswith("error 401003")
    person = Netcat(device)
    assert person.first == "ok"
    assert person.ask("send ?room=kitchen 21.5") == "ok"
    (event,) = eventhub.wait_for(hub, device.id, 1)
    assert eventhub.body(event) == b"21.5" and event["app"] == {"room": "kitchen"}
    assert person.ask('report {"on":true}') == "ok 2"
    assert service.twin(device).properties.reported["on"] is True
    assert person.ask("listen") == "ok"
    service.send(device.id, "hello", level="7")
    number = person.events.take().split(" ")[1]
    assert person.ask(f"complete {number}") == "ok"
    assert hub.registry.queued(device.id) == 0
    answered = []
    caller = threading.Thread(target=lambda: answered.append(service.invoke(device, "reboot", {"delay": 1})))
    caller.start()
    _, call, name, payload = person.events.take().split(" ", 3)
    assert (name, json.loads(payload)) == ("reboot", {"delay": 1})
    assert person.ask(f'answer {call} 201 {{"done":true}}') == "ok"
    caller.join(LIMIT)
    assert answered == [(201, {"done": True})]
    person.close()
    until(lambda: hub.registry.get(device.id).json["connectionState"] == "Disconnected", "the device is disconnected")


def test_the_line_adapter_supports_every_operation(hub, lines):
    results = check(hub, "nc", "127.0.0.1", "7000")
    assert len(results) > 12 and {result for result, *_ in results.values()} == {"supported"}, results


def test_the_coap_adapter_supports_every_operation(hub, coap):
    results = check(hub, PYTHON, PROGRAMS / "coap_device.py", COAP)
    assert len(results) > 12 and {result for result, *_ in results.values()} == {"supported"}, results


def client(device, method, resource, *options, query="", program="coap-client-notls", server=COAP, key=True):
    """Runs libcoap's client; returns its output."""
    key = f"key={device.primary.replace('+', '%2B')}&" if key else ""
    process = subprocess.run(
        [program, "-m", method, *options, f"{server}/{device.id}/{resource}?{key}{query}"],
        capture_output=True,
        text=True,
        timeout=LIMIT,
        check=False,
    )
    return process.stdout.strip() + process.stderr.strip()


def test_libcoap_is_a_device(hub, device, service, coap):
    large = "x" * 5000
    assert client(device, "post", "telemetry", "-e", "21.5", "-t", "text/plain", query="room=kitchen") == ""
    assert client(device, "post", "telemetry", "-e", large) == ""
    events = eventhub.wait_for(hub, device.id, 2)
    assert [eventhub.body(event) for event in events] == [b"21.5", large.encode()]
    assert events[0]["app"] == {"room": "kitchen"} and events[0]["system"]["content-type"] == "text/plain"
    assert client(device, "patch", "reported", "-e", '{"on":true}') == ""
    service.patch_desired(device, {"text": "y" * 3000})
    twin = json.loads(client(device, "get", "twin"))
    assert twin["reported"]["on"] is True and len(twin["desired"]["text"]) == 3000
    service.send(device.id, "first")
    service.send(device.id, "second")
    until(lambda: client(device, "get", "message") == "first", "the first message")
    assert client(device, "delete", "message") == ""
    assert client(device, "get", "message") == "second"
    assert client(device, "delete", "message", query="reject") == ""
    until(lambda: hub.registry.queued(device.id) == 0, "both messages are settled")
    answered = []
    assert client(device, "get", "method") == ""
    caller = threading.Thread(target=lambda: answered.append(service.invoke(device, "reboot", {"delay": 1})))
    caller.start()
    call = until(lambda: client(device, "get", "method"), "the method call")
    assert json.loads(call) == {"name": "reboot", "payload": {"delay": 1}}
    assert client(device, "post", "method", "-e", '{"done":true}', query="status=201") == ""
    caller.join(LIMIT)
    assert answered == [(201, {"done": True})]


def test_libcoap_observes_messages(hub, device, service, coap):
    observer = subprocess.Popen(
        ["coap-client-notls", "-s", "20", "-w", f"{COAP}/{device.id}/message?key={device.primary.replace('+', '%2B')}"],
        stdout=subprocess.PIPE,
        text=True,
    )
    until(lambda: hub.registry.get(device.id).json["connectionState"] == "Connected", "the observation")
    service.send(device.id, "observed")
    for line in observer.stdout:
        if line.strip():
            assert line.strip() == "observed"
            break
    else:
        raise AssertionError("the observer ended without a message")
    observer.kill()
    observer.wait(60)


def test_libcoap_with_dtls(hub, device, coap):
    assert coap.dtls, "DTLSSocket was not compiled; tests/sdk/gateway/setup says why"
    options = {"program": "coap-client-openssl", "server": "coaps://127.0.0.1", "key": False}
    known = ["-u", coap.dtls.id, "-k", coap.psk]
    assert client(coap.dtls, "post", "telemetry", "-e", "secret", *known, **options) == ""
    (event,) = eventhub.wait_for(hub, coap.dtls.id, 1)
    assert eventhub.body(event) == b"secret"
    assert "4.03" in client(device, "post", "telemetry", "-e", "x", *known, **options)


def test_devices_continue_after_a_restart_of_the_hub(hub, device, lines):
    person = Netcat(device)
    assert person.ask("send before") == "ok"
    hub.kill()
    until(person.is_disconnected, "the adapter ends the connections of its devices")
    hub.start()
    until(lambda: metric("ironhub.gateway.streams") >= 1, "the adapter connects again")
    again = until(lambda: connect_again(device), "the device connects again")
    assert again.ask("send after") == "ok"
    events = eventhub.wait_for(hub, device.id, 2)
    assert [eventhub.body(event) for event in events] == [b"before", b"after"]
    again.close()


def connect_again(device):
    person = Netcat(device)
    return person if person.first == "ok" else person.close()
