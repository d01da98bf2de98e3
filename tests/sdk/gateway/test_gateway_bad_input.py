"""Adapters that break the rules get an error, a metric counts it, and native devices notice nothing."""

import asyncio
import itertools
import threading
import time

import pytest

from adapters import ADDRESS, GatewayHub, Stream, grpc, metric, policy_metadata, proto
from mqtt import Mqtt
from waiting import until

HUB = GatewayHub
REFUSED = "ironhub.gateway.refused.total"
CLOSED = "ironhub.gateway.closed.total"


@pytest.fixture(autouse=True)
def bystander(hub, device):
    """A native device that sends messages during each test. None may take longer than two seconds."""
    native = hub.device(f"{device.id}-native")
    stop, slowest = threading.Event(), []

    async def send():
        mqtt = await Mqtt.connect(native)
        while not stop.is_set():
            began = time.monotonic()
            await mqtt.send_acked(native.topic, b"x")
            slowest.append(time.monotonic() - began)
            await asyncio.sleep(0.05)
        await mqtt.disconnect()

    thread = threading.Thread(target=lambda: asyncio.run(send()))
    thread.start()
    until(lambda: slowest, "the first message of the bystander")
    yield
    stop.set()
    thread.join(60)
    assert slowest and max(slowest) < 2, f"{len(slowest)} messages, the slowest took {max(slowest, default=0):.1f} s"


def test_requests_without_meaning_are_refused(hub, device):
    adapter = Stream(hub)
    counted = {error: metric(REFUSED, error=error) for error in ("NotAttached", "UnknownOperation", "WindowExceeded")}
    adapter.send(device.id, b"x", expect=404103)
    adapter.ask(device.id, expect=400004)
    adapter.ask("", get_twin=proto.GetTwin(), expect=404103)
    adapter.ask("a/b/c", attach=proto.Attach(), expect=400004)
    adapter.attach(device)
    adapter.ask(device.id, telemetry=proto.Telemetry(), expect=400004)
    adapter.ask(device.id, update_reported=proto.UpdateReported(json=b"["), expect=400004)
    adapter.send(device.id, b"x" * 262_145, expect=413001)
    adapter.ask(device.id, telemetry=proto.Telemetry(messages=[proto.TelemetryMessage()] * 8193), expect=400004)
    # More requests than a device may have, in one batch.
    requests = [adapter.request(device.id, get_twin=proto.GetTwin()) for _ in range(500)]
    adapter.post(*requests)
    codes = {adapter.response(request).error.code for request in requests}
    assert codes == {0, 429001}
    adapter.send(device.id, b"the stream continues")
    for error, before in counted.items():
        assert metric(REFUSED, error=error) > before, error
    adapter.close()


def test_garbage_ends_the_stream(hub, device):
    malformed = metric(CLOSED, reason="malformed")
    with open(hub.ca, "rb") as file:
        channel = grpc.secure_channel(ADDRESS, grpc.ssl_channel_credentials(file.read()))
    path = "/ironhub.gateway.v1.Gateway/Connect"
    too_many = b"\x0a\0" * 8193  # Empty requests.
    for garbage in (b"\xff" * 100, b"\x0a\xff\xff\xff\xff\x0f", b"\0" * 600_000, too_many):
        stream = channel.stream_stream(path)(iter([garbage]), metadata=policy_metadata(hub))
        with pytest.raises(grpc.RpcError):
            list(stream)
    assert metric(CLOSED, reason="malformed") == malformed + 4
    with pytest.raises(grpc.RpcError) as refused:
        list(channel.stream_stream("/ironhub.gateway.v2.Gateway/Connect")(iter([b""])))
    assert refused.value.code() == grpc.StatusCode.UNIMPLEMENTED
    # Reflection lists the services for tools such as grpcurl, without a login.
    reflection = channel.stream_stream("/grpc.reflection.v1.ServerReflection/ServerReflectionInfo")
    more = threading.Event()
    first = reflection(itertools.chain([b"\x3a\0"], (b"\x3a\0" for _ in [0] if more.wait(60))))
    assert b"ironhub.gateway.v1.Gateway" in next(first)
    # Each unread call needs memory, so a connection can have only one.
    with pytest.raises(grpc.RpcError) as refused:
        next(reflection(iter([b"\x3a\0"])))
    assert refused.value.code() == grpc.StatusCode.RESOURCE_EXHAUSTED
    more.set()
    assert len(list(first)) == 1
    channel.close()


def test_an_adapter_that_restarts_in_a_loop_leaves_nothing_behind(hub, device):
    metadata = policy_metadata(hub)
    for _ in range(30):
        adapter = Stream(hub, metadata)
        adapter.attach(device)
        adapter.close()
    adapter = Stream(hub, metadata)
    adapter.attach(device)
    adapter.send(device.id, b"x")
    deadline = time.monotonic() + 20
    while metric("ironhub.gateway.streams") != 1:
        assert time.monotonic() < deadline, "streams remain"
        time.sleep(0.1)
    adapter.close()


def test_an_adapter_that_stops_reading_is_disconnected(hub, device):
    stalled = metric(CLOSED, reason="write_stalled")
    report = "x" * 4000
    hub.registry.update_twin(device, {"properties": {"desired": {f"p{n}": report for n in range(7)}}})
    adapter = Stream(hub, reads=False)
    credentials = proto.Credentials(key=device.primary)
    adapter.post(adapter.request(device.id, attach=proto.Attach(credentials=credentials)))
    deadline = time.monotonic() + 90
    while metric(CLOSED, reason="write_stalled") == stalled:
        assert time.monotonic() < deadline, "the stream remains"
        adapter.post(*(adapter.request(device.id, get_twin=proto.GetTwin()) for _ in range(16)))
        time.sleep(0.02)
    assert hub.registry.get(device.id).json["connectionState"] == "Disconnected"
    adapter.close()


def test_a_flood_of_logins_is_refused(hub, device):
    """An adapter attaches 100,000 devices that do not exist."""
    adapter, refused = Stream(hub), metric(REFUSED)
    attach = proto.Attach(credentials=proto.Credentials(key="d3Jvbmc="))
    for first in range(0, 100_000, 1000):
        adapter.post(*(proto.Request(device=f"ghost-{first + n}", attach=attach) for n in range(1000)))
    until(lambda: metric(REFUSED) >= refused + 100_000, "all are refused")
    adapter.attach(device)
    adapter.send(device.id, b"x")
    adapter.close()


def test_errors_do_not_repeat_long_names(hub, device):
    """Otherwise an adapter that reads slowly could fill the memory with responses."""
    adapter = Stream(hub)
    for operation in ({"attach": proto.Attach()}, {"get_twin": proto.GetTwin()}, {}):
        request = adapter.request("\x01" * 400_000, **operation)
        adapter.post(request)
        response = adapter.response(request)
        assert response.error.code == 400004 and response.ByteSize() < 1000, response.error.code
    model = proto.Attach(credentials=proto.Credentials(key=device.primary), model_id="dtmi:" + "x" * 5000)
    adapter.ask(device.id, attach=model, expect=400004)
    adapter.close()
