"""`ironhub device simulate` over every protocol, observed with the Event Hubs and service SDKs."""

import json
import os
import signal
import subprocess
import threading

import pytest

import eventhub
from feedback import Feedback
from waiting import LIMIT, until

PROTOCOLS = ["mqtt", "mqtt-ws", "amqp", "amqp-ws", "https"]
WITH_TWIN = [protocol for protocol in PROTOCOLS if protocol != "https"]


class Simulation:
    """The running command. `lines` contains the JSON objects that it has printed."""

    def __init__(self, hub, *arguments):
        self.lines = []
        self.process = subprocess.Popen(
            [os.environ["IRONHUB_BIN"], "device", "simulate", "--json", *arguments],
            cwd=hub.data.parent,
            env={**os.environ, "IRONHUB_DATA_DIR": str(hub.data)},
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
        )
        self.reader = threading.Thread(target=self.read, daemon=True)
        self.reader.start()

    def read(self):
        for line in self.process.stdout:
            self.lines.append(json.loads(line))

    def wait_for(self, event, device_id, **fields):
        """Waits until the command has printed an event of a device with these fields."""
        wanted = {"event": event, "deviceId": device_id, **fields}

        def found():
            alive = self.process.poll() is None
            hits = [line for line in list(self.lines) if wanted.items() <= line.items()]
            assert hits or alive or self.reader.is_alive(), f"the command ended without {wanted}: {self.lines}"
            return hits

        return until(found, lambda: f"{wanted} among {self.lines}")[0]

    def wait_for_end(self, expect=0):
        """Waits until the command ends; returns the summary."""
        code = self.process.wait(LIMIT)
        self.reader.join(LIMIT)
        assert code == expect, (code, self.process.stderr.read(), self.lines)
        assert self.lines[-1]["event"] == "summary", self.lines
        return self.lines[-1]

    def stop(self, expect=0):
        """Sends SIGINT, as Ctrl-C does; returns the summary."""
        self.process.send_signal(signal.SIGINT)
        return self.wait_for_end(expect)


@pytest.fixture
def simulate(hub):
    """Starts simulations, and kills those that are still running after the test."""
    running = []

    def start(*arguments):
        running.append(Simulation(hub, *arguments))
        return running[-1]

    yield start
    for one in running:
        if one.process.poll() is None:
            one.process.kill()
            one.process.wait(LIMIT)


@pytest.fixture(scope="module")
def feedback(hub, agent):
    made = Feedback(hub, agent)
    yield made
    made.close()


@pytest.mark.parametrize("protocol", PROTOCOLS)
def test_telemetry_arrives_with_all_properties(hub, events, simulate, protocol):
    running = simulate(
        "--count",
        "2",
        "--prefix",
        f"{protocol}-",
        "--create",
        "--protocol",
        protocol,
        "--messages",
        "3",
        "--interval",
        "20ms",
        "--property",
        "room=kitchen & more",
        "--body",
        '{"of":"{device}","n":{number}}',
    )
    summary = running.wait_for_end()
    expected = {"devices": 2, "telemetryStored": 6, "telemetryNotTaken": 0, "telemetryUnanswered": 0, "connections": 2}
    assert expected.items() <= summary.items()
    for device_id in (f"{protocol}-1", f"{protocol}-2"):
        found = events.wait_for(device_id, 3)
        # No message was sent twice.
        assert [json.loads(eventhub.body(event)) for event in found] == [{"of": device_id, "n": n} for n in (1, 2, 3)]
        for number, event in enumerate(found, start=1):
            assert event["app"] == {"room": "kitchen & more"}
            assert event["system"]["message-id"] == str(number)
            assert event["system"]["content-type"] == "application/json"
            assert event["system"]["content-encoding"] == "utf-8"


@pytest.mark.parametrize("protocol", PROTOCOLS)
def test_largest_message_arrives(hub, events, simulate, protocol):
    device_id = f"{protocol}-large"
    running = simulate(
        device_id, "--create", "--protocol", protocol, "--messages", "2", "--size", "261120", "--interval", "1ms"
    )
    assert running.wait_for_end()["telemetryStored"] == 2
    for event in events.wait_for(device_id, 2):
        assert eventhub.body(event) == b"x" * 261120


def test_messages_are_completed_over_every_protocol(hub, service, feedback, simulate):
    """All protocols are in one test, because the hub collects feedback for up to 15 s."""
    sent = []
    for protocol in PROTOCOLS:
        one, two = hub.device(f"{protocol}-c2d-1"), hub.device(f"{protocol}-c2d-2")
        early = service.send(one.id, "waits for the device", ack="full", room="cellar")
        running = simulate(one.id, two.id, "--protocol", protocol, "--messages", "0")
        came = running.wait_for("messageReceived", one.id, messageId=early)
        assert (came["body"], came["properties"]) == ("waits for the device", {"room": "cellar"})
        running.wait_for("connected", two.id)
        late = service.send(two.id, "x" * 60000, ack="full")
        assert running.wait_for("messageReceived", two.id, messageId=late)["body"] == "x" * 60000
        sent.append((running, one, early))
        sent.append((running, two, late))
    for running, device, message in sent:
        running.wait_for("messageCompleted", device.id, messageId=message)
        assert feedback.wait_for(message)["statusCode"] == "Success"
        until(lambda d=device: hub.registry.queued(d.id) == 0, lambda d=device: f"the queue of {d.id} is empty")
    for running in {id(running): running for running, _, _ in sent}.values():
        summary = running.stop()
        assert (summary["messagesReceived"], summary["messagesCompleted"]) == (2, 2)


@pytest.mark.parametrize("protocol", WITH_TWIN)
def test_methods_return_their_payload(hub, service, simulate, protocol):
    devices = [hub.device(f"{protocol}-call-{number}") for number in (1, 2)]
    running = simulate(*(device.id for device in devices), "--protocol", protocol, "--interval", "50ms")
    for payload in ({"delay": [1, None, "ü"]}, "text", 7):
        for device in devices:
            # `connect` lets the hub wait for the device.
            assert service.invoke(device, "echo", payload) == (200, payload)
            running.wait_for("methodCalled", device.id, method="echo", payload=payload, status=200)
    # Telemetry continues in between.
    running.wait_for("telemetryStored", devices[0].id, number=3)
    summary = running.stop()
    assert summary["methodsAnswered"] == 6
    assert summary["telemetryStored"] >= 3 and summary["telemetryUnanswered"] == 0


@pytest.mark.parametrize("protocol", WITH_TWIN)
def test_desired_properties_are_reported(hub, service, simulate, protocol):
    device = hub.device(f"{protocol}-twin")
    service.patch_desired(device, {"interval": 10})
    running = simulate(device.id, "--protocol", protocol, "--messages", "0")

    def reported():
        shown = service.twin(device).properties.reported
        return {key: value for key, value in shown.items() if not key.startswith("$")}

    first = {"simulated": {"protocol": protocol, "desiredVersion": 2}, "interval": 10}
    until(lambda: reported() == first, lambda: f"{first}; it is {reported()}")
    service.patch_desired(device, {"interval": None, "deep": {"a": 1}})
    running.wait_for("desiredChanged", device.id, version=3, patch={"interval": None, "deep": {"a": 1}, "$version": 3})
    then = {"simulated": {"protocol": protocol, "desiredVersion": 3}, "deep": {"a": 1}}
    until(lambda: reported() == then, lambda: f"{then}; it is {reported()}")
    running.wait_for("reported", device.id, version=3)
    summary = running.stop()
    # The hub also reports the change that the device has missed. The device has read it from the twin already, or does
    # so afterwards, and sends only one report for it.
    assert summary["reports"] == 2


def test_connection_string_of_a_device_is_sufficient(hub, events, simulate):
    device = hub.device("own-string")
    simulate("--connection-string", device.connection_string, "--messages", "1").wait_for_end()
    events.wait_for(device.id, 1)


@pytest.mark.parametrize("protocol", PROTOCOLS)
def test_wrong_key_ends_the_simulation(hub, simulate, protocol):
    device = hub.device(f"{protocol}-wrong-key")
    string = f"HostName=localhost;DeviceId={device.id};SharedAccessKey={'A' * 43}="
    running = simulate("--connection-string", string, "--protocol", protocol)
    running.wait_for("gaveUp", device.id)
    assert running.wait_for_end(expect=1)["gaveUp"] == 1
