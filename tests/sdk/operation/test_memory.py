"""Tests how much memory of the hub one connection can use (docs/reference/limits.md), measured at the process."""

import asyncio
import struct

import pytest

import eventhub
from hub import Hub
from raw_amqp import ATTACH, BEGIN, CLOSE, Amqp
from raw_codec import Described, UInt, performative
from raw_device import Cbs, RawDevice
from raw_link import ACCEPTED, TRANSFER
from raw_message import message
from raw_websocket import tls

pytestmark = pytest.mark.usefixtures("one_process")

MB = 1024 * 1024
LARGE = 60_000
# Much more than the memory limit of an authenticated connection plus the hub's other needs. Each attack sends more than
# this.
GROWTH_MAX = 40 * MB
SENT_MAX = 100 * MB


class MeasuredHub(Hub):
    """A hub whose resident memory is close to the memory that it uses. Otherwise its allocator takes huge pages of 2 MB
    if the kernel has some, and keeps freed memory for a second. That adds up to 30 MB when a new hub first gets busy."""

    def __init__(self, *arguments):
        super().__init__(*arguments, env={"MIMALLOC_ALLOW_THP": "0", "MIMALLOC_PURGE_DELAY": "0"})


HUB = MeasuredHub


def resident(hub):
    """Returns the resident memory of the hub in bytes."""
    with open(f"/proc/{hub.process.pid}/status", encoding="ascii") as file:
        return next(int(line.split()[1]) * 1024 for line in file if line.startswith("VmRSS"))


def transfer(connection, channel, handle, number, part, more):
    """Sends one transfer frame of a message."""
    body = performative(TRANSFER, handle, UInt(number), b"t", UInt(0), False, more)
    connection.send_frame(channel, body + part)


def ignore_answers(connection):
    """Ignores all frames except the end of the connection."""
    handle = connection.handle
    connection.handle = lambda channel, value, payload: (
        handle(channel, value, payload) if value.descriptor == CLOSE else None
    )


def attach(connection, number, receives, node, local_address=None):
    """Attaches one more link, with 200 links in each session. Returns its channel and handle."""
    channel, handle = 10 + number // 200, number % 200
    if handle == 0:
        connection.perform(channel, BEGIN, None, UInt(0), UInt(100_000), UInt(100_000), UInt(255))
    source, target = (node, local_address) if receives else (local_address, node)
    connection.perform(
        channel,
        ATTACH,
        f"link-{number}",
        UInt(handle),
        receives,
        None,
        None,
        Described(0x28, [source]),
        Described(0x29, [target]),
        None,
        None,
        None if receives else UInt(0),
    )
    return channel, UInt(handle)


def long_addresses(connection, number):
    attach(connection, number, True, "$management", "t" * LARGE)


def incomplete_messages(connection, number):
    channel, handle = attach(connection, number, False, "$cbs")
    transfer(connection, channel, handle, number, b"x" * LARGE, True)


@pytest.mark.parametrize("step", [long_addresses, incomplete_messages])
@pytest.mark.parametrize("login", [False, True], ids=["anonymous", "device"])
async def test_memory_of_a_connection_is_limited(hub, device, step, login):
    bystander = await RawDevice.connect(device)
    other = hub.device(device.id + "-attacker")
    attacker = (await RawDevice.connect(other)).connection if login else await Amqp.connect(hub)
    ignore_answers(attacker)
    before = resident(hub)
    number, grown = 0, 0
    while number * LARGE < SENT_MAX and not attacker.closed.is_set():
        step(attacker, number)
        number += 1
        try:
            await attacker.writer.drain()
        except OSError:
            break
        if number % 50 == 0:
            grown = max(grown, resident(hub) - before)
    assert max(grown, resident(hub) - before) < GROWTH_MAX, f"after {number * LARGE // MB} MB"
    link = await bystander.telemetry()
    assert (await link.send(message(b"works"))).descriptor == ACCEPTED
    await bystander.close()


async def test_memory_of_token_audiences_is_limited(hub, device):
    connection = await Amqp.connect(hub)
    cbs = await Cbs.open(await connection.begin())
    before, statuses = resident(hub), []
    cbs.receiver.flow(100_000)
    while len(statuses) * LARGE < SENT_MAX and not connection.closed.is_set():
        audience = f"localhost/devices/{device.id}/{len(statuses):0>{LARGE}}"
        try:
            statuses.append(await cbs.put(audience, device.token()))
        except (AssertionError, ConnectionError):
            break
    assert statuses[0] == 200
    assert await connection.until_closed() == ("amqp:resource-limit-exceeded", connection.error[1])
    assert resident(hub) - before < GROWTH_MAX


async def test_oversized_connect_is_refused_before_it_is_read(hub):
    reader, writer = await tls(hub, 8883)
    # The packet type, and a remaining length of 200,000 bytes.
    writer.write(b"\x10" + bytes([0xC0, 0x9A, 0x0C]) + struct.pack(">H", 4) + b"MQTT")
    assert await asyncio.wait_for(reader.read(), 30) == b""


async def test_multiplexed_devices_can_send_large_messages_in_parallel(hub, device):
    connection = (await RawDevice.connect(device)).connection
    body, links = bytes(range(256)) * 1000, []
    for number in range(20):
        other = hub.device(f"{device.id}-{number}")
        raw = RawDevice(await connection.begin(), other.id)
        cbs = await Cbs.open(raw.session)
        assert await cbs.put(f"localhost/devices/{other.id}", other.token()) == 200
        links.append(await raw.telemetry())
        await links[-1].until_credit()
    data = message(body)
    # The messages are interleaved: one transfer of each message in turn.
    parts = [data[at : at + 30_000] for at in range(0, len(data), 30_000)]
    outcomes = []
    for link in links:
        outcomes.append(asyncio.get_running_loop().create_future())
        link.session.unsettled[0] = outcomes[-1]
    for at, part in enumerate(parts):
        for link in links:
            transfer(connection, link.session.channel, link.handle, 0, part, at < len(parts) - 1)
    for outcome in outcomes:
        assert (await connection.within(outcome, "an outcome")).descriptor == ACCEPTED
    assert eventhub.body(eventhub.wait_for(hub, f"{device.id}-19", 1)[0]) == body
    await connection.close()
