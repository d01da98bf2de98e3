"""Sessions of devices behind an adapter begin, end and appear in events and metrics like those of native devices."""

import asyncio
import json
import ssl
import threading

import pytest

import eventhub
from adapters import GatewayHub, Stream, metric, policy_metadata, proto
from certificates import Certificate
from mqtt import Mqtt
from routing import put, route
from test_connections import PREFACE, SETTINGS, frame
from waiting import until
from streams import abort

HUB = GatewayHub


@pytest.fixture(scope="module", autouse=True)
def connection_events(hub):
    put(hub, {"routes": [route(name, name, "events") for name in ("DeviceConnectionStateEvents", "DeviceMessages")]})


@pytest.fixture
def adapter(hub):
    stream = Stream(hub)
    yield stream
    stream.close()


def is_connected(hub, device):
    return hub.registry.get(device.id).json["connectionState"] == "Connected"


def test_connection_events_are_those_of_native_devices(hub, device, adapter):
    """The same steps and events as in test_hub_events.py."""
    counted = {name: metric(f"ironhub.{name}.total") for name in ("takeovers", "connects")}
    registry, Reason = hub.registry, proto.Detached
    adapter.attach(device)
    other = Stream(hub)
    other.attach(device)
    assert adapter.event(device.id, "detached").reason == Reason.TAKEN_OVER
    other.close()
    until(lambda: not is_connected(hub, device), "the hub sees the end of the adapter")
    adapter.attach(device)
    registry.update(registry.get(device.id).json, status="disabled")
    assert adapter.event(device.id, "detached").reason == Reason.DISABLED
    adapter.attach(device, expect=401002)
    registry.update(registry.get(device.id).json, status="enabled")
    adapter.attach(device)
    assert registry.delete(device.id).status == 204
    assert adapter.event(device.id, "detached").reason == Reason.DELETED
    adapter.attach(device, expect=401003)
    events = eventhub.wait_for(hub, device.id, 8)
    assert [(event["app"]["opType"], json.loads(eventhub.body(event))["reason"]) for event in events] == [
        ("deviceConnected", "connected"),
        ("deviceDisconnected", "takenOver"),
        ("deviceConnected", "connected"),
        ("deviceDisconnected", "closed"),
        ("deviceConnected", "connected"),
        ("deviceDisconnected", "disabled"),
        ("deviceConnected", "connected"),
        ("deviceDisconnected", "deleted"),
    ]
    assert metric("ironhub.takeovers.total") == counted["takeovers"] + 1
    assert metric("ironhub.connects.total", protocol="gateway") >= 4


def test_a_native_session_ends_only_for_an_adapter_with_the_key_of_the_device(hub, device, adapter):
    async def native():
        mqtt = await Mqtt.connect(device)
        for credentials in (None, proto.Credentials(key="d3Jvbmc=")):
            attach = proto.Attach(credentials=credentials)
            await asyncio.to_thread(adapter.ask, device.id, attach=attach, expect=401003)
        await mqtt.send_acked(device.topic, b"still connected")
        await asyncio.to_thread(adapter.attach, device)
        await mqtt.until_closed()

    asyncio.run(native())
    adapter.send(device.id, b"x")


def test_the_queue_of_messages_has_the_same_limit(hub, device, adapter):
    adapter.attach(device)
    path = f"/devices/{device.id}/messages/deviceBound"
    statuses = [hub.registry.request("POST", path, b"x").status for _ in range(51)]
    assert statuses == [statuses[0]] * 50 + [403] and statuses[0] < 300
    adapter.ask(device.id, subscribe=proto.Subscribe(messages=1000))
    sequences = [adapter.event(device.id, "message").sequence for _ in range(50)]
    for sequence in sequences:
        adapter.ask(device.id, settle_message=proto.SettleMessage(sequence=sequence, outcome="COMPLETE"))
    assert hub.registry.queued(device.id) == 0


def test_a_device_that_does_not_take_its_events_is_detached(hub, device):
    """Like a native device with a full queue. The hub does not wait until it disconnects the adapter."""
    adapter = Stream(hub, reads=False)
    credentials = proto.Credentials(key=device.primary)
    adapter.post(
        adapter.request(device.id, attach=proto.Attach(credentials=credentials)),
        adapter.request(device.id, subscribe=proto.Subscribe(desired=True)),
    )
    until(lambda: is_connected(hub, device), "the device is connected")
    closed, ended = metric("ironhub.gateway.closed.total"), threading.Event()

    def change():
        for number in range(1000):
            if ended.is_set():
                return
            text = f"{number}" + "x" * 3900
            hub.registry.update_twin(device, {"properties": {"desired": {f"p{part}": text for part in range(7)}}})

    threads = [threading.Thread(target=change) for _ in range(4)]
    for thread in threads:
        thread.start()
    until(lambda: not is_connected(hub, device), "the device is detached")
    ended.set()
    for thread in threads:
        thread.join()
    assert metric("ironhub.gateway.closed.total") == closed, "the stream is still open"
    adapter.close()


def test_an_adapter_whose_policy_loses_the_permission_is_disconnected(hub, device):
    adapter = Stream(hub, policy_metadata(hub, name="reduced", rights="GatewayConnect, DeviceConnect"))
    adapter.attach(device)
    policy_metadata(hub, name="reduced", rights="DeviceConnect")
    assert adapter.refusal() == "UNAUTHENTICATED"
    until(lambda: not is_connected(hub, device), "the device is disconnected")


def test_an_adapter_whose_certificate_is_replaced_is_disconnected(hub, tmp_path):
    old, new = Certificate(tmp_path, "old"), Certificate(tmp_path, "new")

    def authentication(certificate):
        return {"type": "selfSigned", "x509Thumbprint": {"primaryThumbprint": certificate.thumbprint()}}

    gateway = hub.registry.create("renewed", capabilities={"iotEdge": True}, authentication=authentication(old))
    device = hub.device("behind-renewed", parentScopes=[gateway["deviceScope"]])
    metadata = [("ironhub-gateway", "renewed")]
    adapter = Stream(hub, metadata, certificate=old)
    adapter.ask(device.id, attach=proto.Attach())
    changed = hub.registry.update(hub.registry.get("renewed").json, authentication=authentication(new))
    assert changed.status == 200, changed
    assert adapter.refusal() == "UNAUTHENTICATED"
    until(lambda: not is_connected(hub, device), "the device is disconnected")
    assert Stream(hub, metadata, certificate=old).refusal() == "UNAUTHENTICATED"
    adapter = Stream(hub, metadata, certificate=new)
    adapter.ask(device.id, attach=proto.Attach())
    adapter.close()


def literal(text):
    """Encodes a string for HTTP/2 headers."""
    if len(text) < 127:
        return bytes([len(text)]) + text.encode()
    rest = len(text) - 127
    return bytes([127, rest & 0x7F | 0x80, rest >> 7]) + text.encode()


async def test_half_a_batch_has_no_effect(hub, device):
    """An adapter dies while it sends."""
    context = ssl.create_default_context(cafile=hub.ca)
    context.set_alpn_protocols(["h2"])
    _, writer = await asyncio.open_connection("localhost", 7443, ssl=context)
    headers = [
        (":method", "POST"),
        (":scheme", "https"),
        (":authority", "localhost"),
        ("te", "trailers"),
        (":path", "/ironhub.gateway.v1.Gateway/Connect"),
        ("content-type", "application/grpc"),
        *policy_metadata(hub),
    ]
    headers = sorted(headers, key=lambda header: header[0][0] != ":")
    block = b"".join(b"\0" + literal(name) + literal(value) for name, value in headers)

    def data(*requests):
        batch = proto.AdapterBatch(requests=requests).SerializeToString()
        return b"\0" + len(batch).to_bytes(4, "big") + batch

    def on_stream(kind, flags, payload):
        return frame(kind, flags, payload)[:5] + (1).to_bytes(4, "big") + payload

    def telemetry(body):
        return proto.Request(device=device.id, telemetry=proto.Telemetry(messages=[proto.TelemetryMessage(body=body)]))

    attach = proto.Request(device=device.id, attach=proto.Attach(credentials=proto.Credentials(key=device.primary)))
    writer.write(PREFACE + frame(SETTINGS) + on_stream(1, 4, block))
    writer.write(on_stream(0, 0, data(attach, telemetry(b"whole"))))
    writer.write(on_stream(0, 0, data(telemetry(b"half"), telemetry(b"x" * 1000))[:-500]))
    # The connection and the message.
    await asyncio.to_thread(eventhub.wait_for, hub, device.id, 2)
    abort(writer)
    await asyncio.to_thread(until, lambda: not is_connected(hub, device), "the device is disconnected")
    # The events that the hub creates have a type.
    events = await asyncio.to_thread(eventhub.wait_for, hub, device.id, 3)
    assert [eventhub.body(event) for event in events if "opType" not in event["app"]] == [b"whole"]


def test_requests_before_a_detach_get_their_results(device, adapter):
    adapter.attach(device)
    requests = [
        adapter.request(device.id, telemetry=proto.Telemetry(messages=[proto.TelemetryMessage(body=b"last")])),
        adapter.request(device.id, update_reported=proto.UpdateReported(json=b'{"last":true}')),
        adapter.request(device.id, detach=proto.Detach()),
    ]
    adapter.post(*requests)
    assert [adapter.response(request).error.code for request in requests] == [0, 0, 0]
