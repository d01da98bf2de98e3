"""One device or adapter fills the memory of the hub over all its connections (docs/reference/limits.md). Its own connections must
close, and other clients must be able to log in all the time."""

import asyncio
import itertools
import json
import ssl
import threading
import time

import pytest

import sas
from adapters import GatewayHub, Stream, metric, policy_metadata, proto
from mqtt import Mqtt, packet, text
from raw_amqp import Amqp
from raw_device import Cbs
from raw_http2 import DATA, END_STREAM, Http2
from raw_websocket import WebSocket
from test_memory import ignore_answers, incomplete_messages, long_addresses, resident

pytestmark = pytest.mark.usefixtures("one_process")

MB = 1024 * 1024
MEMORY = 512 * MB
# All clients together may use a quarter of the limit, as the hub counts it. The process needs more for the same data.
GROWTH_MAX = MEMORY // 2
LARGE = 60_000


class HUB(GatewayHub):
    def __init__(self, data, log, *flags, env=None):
        super().__init__(data, log, "--limits-memory-bytes", str(MEMORY), *flags, env=env)


@pytest.fixture(autouse=True)
def bystander(hub, device):
    """Another device logs in again and again, beside a service. Returns a function that checks the memory of the hub."""
    other = hub.device(f"{device.id}-other")
    stop, logins, failures, before, largest = threading.Event(), [], [], resident(hub), [0]

    async def log_in():
        while not stop.is_set():
            began = time.monotonic()
            try:
                client = await Mqtt.connect(other)
                await client.send_acked(other.topic, "x")
                await client.disconnect()
                assert hub.registry.get(other.id).status == 200
            except (AssertionError, OSError) as error:
                failures.append(repr(error))
            logins.append(time.monotonic() - began)
            largest[0] = max(largest[0], resident(hub) - before)
            await asyncio.sleep(0.1)

    thread = threading.Thread(target=lambda: asyncio.run(log_in()))
    thread.start()
    yield
    stop.set()
    thread.join(60)
    print(f"{len(logins)} logins, the slowest took {max(logins):.1f} s; {largest[0] // MB} MB more memory")
    assert logins and not failures, f"{len(failures)} of {len(logins)} logins failed: {failures[:3]}"
    assert largest[0] < GROWTH_MAX, f"{largest[0] // MB} MB"


async def amqp(device, step, websocket=False):
    """Fills one connection."""
    connection = await Amqp.connect(device.hub, websocket=websocket)
    cbs = await Cbs.open(await connection.begin())
    assert await cbs.put(f"localhost/devices/{device.id}", device.token()) == 200
    ignore_answers(connection)
    for number in range(7 * MB // LARGE):
        step(connection, number)
        await connection.writer.drain()
        if connection.closed.is_set():
            break
    return connection


def closed():
    """The number of connections that the hub closed because of their memory."""
    return metric("ironhub.connections.expired.total", reason="memory")


async def fill_all(count, fill):
    """Calls `fill` for many connections, until the hub closes one of them."""
    before, deadline = closed(), time.monotonic() + 20
    tasks = [asyncio.create_task(fill()) for _ in range(count)]
    while closed() == before and time.monotonic() < deadline:
        await asyncio.sleep(0.1)
    assert closed() > before, "the hub closed nothing"
    # Before Python 3.12, `wait_for` can swallow a cancellation. The task would then wait minutes for a timeout of the hub.
    while any([task.cancel() for task in tasks]):
        await asyncio.wait(tasks, timeout=0.1)
    return [one for one in await asyncio.gather(*tasks, return_exceptions=True) if isinstance(one, Amqp)]


@pytest.mark.parametrize(("step", "websocket"), [(long_addresses, False), (incomplete_messages, True)])
async def test_amqp(hub, device, step, websocket):
    connections = await fill_all(8, lambda: amqp(device, step, websocket))
    for connection in connections:
        assert connection.error is None or connection.error[0] == "amqp:resource-limit-exceeded"
        connection.abort()


async def mqtt(device, websocket=False):
    """Sends an incomplete message."""
    client_id = f"{device.id}/{device.module}" if device.module else device.id
    if websocket:
        stream = await WebSocket.open(device.hub, "mqtt")
        client = Mqtt(stream, stream)
        client.send_connect(client_id, device.user, device.token())
        assert await client.return_code() == 0
    else:
        client = await Mqtt.connect(device, client_id=client_id)
    message = packet(0x30, text(device.topic) + b"x" * 250_000)
    client.send(message[:-1])
    await client.writer.drain()
    return client


@pytest.mark.parametrize("websocket", [False, True], ids=["tcp", "websocket"])
async def test_mqtt(hub, device, websocket):
    modules = [device.add_module(f"m{number}") for number in range(4)]
    for _ in range(2):
        # Each connection replaces the earlier one of its identity.
        await asyncio.gather(*(mqtt(one, websocket) for one in [device, *modules]))


def h1_request(path, token):
    """Returns the largest request of a device, without its last byte."""
    yield (
        f"POST {path} HTTP/1.1\r\nHost: localhost\r\nAuthorization: {token}\r\nContent-Length: 1000001\r\n"
        "Content-Type: application/vnd.microsoft.iothub.json\r\n\r\n"
    ).encode()
    yield b"x" * 1_000_000


async def test_https(hub, device):
    path = f"/devices/{device.id}/messages/events?api-version=2021-04-12"
    context = ssl.create_default_context(cafile=hub.ca)
    context.set_alpn_protocols(["http/1.1"])

    async def fill():
        reader, writer = await asyncio.open_connection("localhost", 443, ssl=context)
        for part in h1_request(path, device.token()):
            writer.write(part)
            await writer.drain()
        await asyncio.sleep(60)

    await fill_all(40, fill)


async def test_http2(hub, device):
    """Requests with a part of their bodies, as many as a connection may have."""
    path = f"/devices/{device.id}/messages/events?api-version=2021-04-12"

    async def fill():
        client = await Http2.open(hub)
        for _ in range(8):
            stream = client.request("POST", path, ends=False, authorization=device.token(), content_length=250_000)
            for _ in range(4):
                client.frame(DATA, 0, stream, b"x" * 16_000)
        await client.closed.wait()

    await fill_all(80, fill)


async def test_http2_responses(hub, device):
    """Services send large queries, and never accept the responses."""
    desired = {f"p{number}": "x" * 3900 for number in range(8)}
    items = [{"id": f"{device.id}-{number}", "properties": {"desired": desired}} for number in range(100)]
    created = hub.registry.request("POST", "/devices", items)
    assert created.status == 200, created
    token = sas.token("localhost", hub.registry.key, hub.registry.policy)
    numbers = itertools.count()

    async def fill():
        # A policy can have 32 queries at a time. If all started together, the hub would refuse most of them, and the rest
        # would not fill its memory.
        await asyncio.sleep(0.4 * next(numbers))
        client = await Http2.open(hub, window=0)
        for _ in range(8):
            stream = client.request(
                "POST",
                "/devices/query?api-version=2021-04-12",
                ends=False,
                authorization=token,
                content_type="application/json",
            )
            client.frame(DATA, END_STREAM, stream, json.dumps({"query": "SELECT * FROM devices"}).encode())
        await client.closed.wait()

    await fill_all(40, fill)


def test_gateway(hub):
    """Adapters with the same credentials send tiny requests, and read nothing. The hub stops reading from them before they use
    much memory, so it need not close them."""
    metadata = policy_metadata(hub)
    requests = [proto.Request(id=1, device="x")] * 8192
    adapters = [Stream(hub, metadata, reads=False) for _ in range(60)]
    for _ in range(8):
        for adapter in adapters:
            adapter.post(*requests)
    for adapter in adapters:
        adapter.close()
