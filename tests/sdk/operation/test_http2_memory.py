"""One HTTP/2 connection sends much more than the hub may keep (docs/reference/limits.md)."""

import asyncio

import pytest

from adapters import metric
from raw_http2 import (
    CONTINUATION,
    DATA,
    END_HEADERS,
    END_STREAM,
    HEADERS,
    PING,
    RST_STREAM,
    SETTINGS,
    Http2,
    field,
    frame,
)
from test_memory import GROWTH_MAX, MB, SENT_MAX, MeasuredHub, resident

pytestmark = pytest.mark.usefixtures("one_process")
HUB = MeasuredHub

# The largest frame, and headers below the limit of the hub.
FRAME = 16_384
HEADER = "x" * 8000
MESSAGE = 3 * FRAME
# Stored messages stay in the memtables of RocksDB up to this size (`RocksOptions`), no matter how they have arrived.
MEMTABLES = 64 * MB


def unfinished_headers(client, _device):
    """Headers that never end."""
    if client.stream < 0:
        client.request("GET", "/devices", flags=0)
    client.frame(CONTINUATION, 0, client.stream, field("x", "y" * (FRAME - 8)))


def reset_headers(client, _device):
    client.frame(RST_STREAM, 0, client.request("GET", "/devices", ends=False, x=HEADER), bytes(4))


def reset_messages(client, device):
    """Complete messages, whose sender does not wait for the response."""
    path = f"/devices/{device.id}/messages/events?api-version=2021-04-12"
    stream = client.request("POST", path, ends=False, authorization=device.token(), content_length=MESSAGE)
    for number in range(3):
        client.frame(DATA, END_STREAM if number == 2 else 0, stream, b"x" * FRAME)
    client.frame(RST_STREAM, 0, stream, bytes(4))


def surplus_requests(client, device):
    """More requests at a time than permitted, with a part of their bodies."""
    path = f"/devices/{device.id}/messages/events?api-version=2021-04-12"
    stream = client.request("POST", path, ends=False, authorization=device.token(), x=HEADER)
    client.frame(DATA, 0, stream, b"x" * 1000)


def pings(client, _device, data=frame(PING, 0, 0, bytes(8)) * 50_000):
    """Requests for a response that the client does not read."""
    client.write(data)


def settings(client, _device, data=frame(SETTINGS, 0, 0) * 50_000):
    client.write(data)


def trailers(client, _device):
    """Ends a request again and again."""
    if client.stream < 0:
        client.request("POST", "/devices/query", ends=False)
    client.frame(HEADERS, END_HEADERS | END_STREAM, client.stream, field("x", HEADER))


@pytest.mark.parametrize(
    "step", [unfinished_headers, reset_headers, reset_messages, surplus_requests, trailers, pings, settings]
)
async def test_flood(hub, device, step):
    client = await Http2.open(hub, reads=step not in (pings, settings))
    accepted = metric("ironhub.d2c.accepted.total")
    before, grown = resident(hub), 0
    try:
        while client.sent < SENT_MAX and not client.closed.is_set():
            step(client, device)
            # The hub may stop reading.
            await asyncio.wait_for(client.writer.drain(), 2)
            grown = max(grown, resident(hub) - before)
    except (TimeoutError, OSError):
        pass
    grown = max(grown, resident(hub) - before)
    client.abort()
    stored = int(metric("ironhub.d2c.accepted.total") - accepted) * MESSAGE
    assert grown - min(stored, MEMTABLES) < GROWTH_MAX, (
        f"after {client.sent // MB} MB, of which {stored // MB} MB were stored"
    )
    assert hub.registry.get(device.id).status == 200
