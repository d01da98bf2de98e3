"""AMQP logins during an outage get only replies after which IoT Edge keeps its stored messages (device-protocols.md 3.3)."""

import asyncio
import contextlib
import itertools
import re

import pytest

from chosen_nodes import ChosenNodesHub, on_node
from hub import FiveNodeHub
from raw_amqp import Amqp
from raw_codec import ULong
from raw_device import Cbs, RawDevice
from raw_message import message
from waiting import until

FORCED = "amqp:connection:forced"


@pytest.fixture
def start(tmp_path):
    """Starts a hub of a given class, and stops it after the test."""
    with contextlib.ExitStack() as stack:

        def create(kind, partitions):
            hub = kind(tmp_path / "data", tmp_path / "hub.log", "--hub-partitions", str(partitions))
            stack.callback(hub.stop)
            return hub.start()

        yield create


async def send_token(cbs, number, device):
    """Sends a put-token request without waiting for its response."""
    app = {
        "operation": "put-token",
        "type": "servicebus.windows.net:sastoken",
        "name": f"localhost/devices/{device.id}",
    }
    await cbs.sender.send(
        message(b"", value=device.token(), app=app, message_id=ULong(number), to="$cbs", reply_to="cbs")
    )


async def receive_statuses(cbs, statuses, count):
    while len(statuses) < count:
        reply = (await cbs.receiver.receive()).message
        statuses[int(reply.correlation_id)] = int(reply.app["status-code"])


async def attach_all(hub, devices):
    """Attaches a link of each device with a token for the whole hub. Returns the condition of each refusal, or None."""
    session = await (await Amqp.connect(hub)).begin()
    assert await (await Cbs.open(session)).put(hub.hostname, hub.registry.token()) == 200

    async def attach(device):
        try:
            await RawDevice(session, device.id).telemetry()
        except AssertionError as refusal:
            return re.search(r"the hub refused .*'([a-z.]+:[a-z:-]+)'", str(refusal))[1]

    return await asyncio.gather(*map(attach, devices))


async def test_a_node_without_the_majority_closes_only_after_open(start):
    hub = start(ChosenNodesHub, 1)
    device = on_node(hub.device("alone"), 1)
    waiting = await Amqp.dial(device.hub)
    with hub.pause(2, 3):
        await asyncio.to_thread(until, lambda: hub.nodes[0].admin("/health/ready")[0] == 503, "node 1 is not ready")
        late = await Amqp.dial(device.hub)
        for connection in (late, waiting):
            await connection.open()
            assert (await connection.until_closed())[0] == FORCED


async def test_tokens_wait_side_by_side_for_their_leaders(start):
    hub = start(FiveNodeHub, 16)
    devices = [hub.device(f"leaf-{number}") for number in range(60)]
    system, *partitions = (set(one["replicas"]) for one in hub.leading().status()["partitions"])
    # These two nodes stop as many device partitions as possible, but not the system partition.
    pairs = [set(pair) for pair in itertools.combinations(range(1, 6), 2) if not set(pair) <= system]
    dead = max(pairs, key=lambda pair: sum(pair <= replicas for replicas in partitions))
    for number in dead:
        hub.balancer.exclude(number)
        hub.nodes[number - 1].kill()
    await asyncio.to_thread(hub.leading)

    cbs = await Cbs.open(await (await Amqp.connect(hub)).begin())
    for number, device in enumerate(devices):
        await send_token(cbs, number, device)
    statuses = {}
    receiving = asyncio.create_task(receive_statuses(cbs, statuses, len(devices)))
    # Links wait longer for a leader than the first attempt of a token.
    refusals = await attach_all(hub, devices)
    assert set(refusals) == {None, "amqp:link:detach-forced"}
    unanswered = set(range(len(devices))) - set(statuses)
    assert unanswered and min(unanswered) < max(statuses), "one token holds up the others"
    assert set(statuses.values()) == {200}

    await asyncio.gather(receiving, asyncio.to_thread(hub.start))
    assert statuses == dict.fromkeys(range(len(devices)), 200)
