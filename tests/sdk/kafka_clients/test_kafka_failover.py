"""Groups of Kafka clients read the events of 100 devices from five nodes, while members restart and nodes are killed.

All groups share one hub and one sequence of faults. ./run adds six clients, and doubles the partitions.
"""

import asyncio
import itertools
import random
import signal
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager, suppress

import pytest

import eventhub
from commands import ironhub
from hub import FiveNodeHub
from member_group import Group
from member_programs import CLIENTS, TOOLS
from mqtt import Mqtt
from waiting import LIMIT, until

PARTITIONS = 4
DEVICES = 100
PARTITIONS_AT_END = 2 * PARTITIONS if TOOLS else PARTITIONS


@contextmanager
def sending(devices):
    """Lets each device send about one event per second. Yields the bodies of the acknowledged ones."""
    acknowledged, stopping = set(), threading.Event()

    async def send(device):
        numbers = itertools.count()
        while not stopping.is_set():
            await asyncio.sleep(random.random())
            # A failover ends connections, and the hub refuses new ones until it is over.
            with suppress(OSError, AssertionError):
                connection = await Mqtt.connect(device)
                while not stopping.is_set():
                    body = f"{device.id}/{next(numbers)}"
                    await connection.send_acked(device.topic, body)
                    acknowledged.add(body)
                    await asyncio.sleep(1)
                await connection.disconnect()

    async def send_all():
        await asyncio.gather(*map(send, devices))

    with ThreadPoolExecutor(1) as thread:
        sender = thread.submit(asyncio.run, send_all())
        try:
            yield acknowledged
        finally:
            stopping.set()
            sender.result()


class Scenario:
    """A group that fails keeps its error for its test, and the others continue."""

    def __init__(self, hub, groups):
        self.hub = hub
        self.groups = groups
        self.start = time.monotonic()

    def run(self, devices):
        with sending(devices) as self.acknowledged:
            self.until_committed(PARTITIONS)

            first = self.hub.leading()
            with self.killed(first):
                # Only a fifth of the connections end with a node. Each member must lose its own at least once.
                self.hub.balancer.close_connections()
                self.until_reading("a kill of the coordinator")

            self.restart_members(signal.SIGTERM)
            coordinator = self.hub.leading()
            others = [node for node in self.hub.nodes if node not in (first, coordinator)]
            with self.killed(max(others, key=count_led_partitions)):
                self.until_reading("a restart of a member and a kill of another node")

            # The rebalance for the new member waits until the session of the killed one ends.
            before = {group: group.status["rebalances"] for group in self.healthy}
            self.restart_members(signal.SIGKILL)
            self.until_each(lambda group: group.status["rebalances"] != before[group], "a rebalance has begun")
            with self.killed(self.hub.leading()):
                self.until_reading("a kill of the coordinator during this rebalance")

            if PARTITIONS_AT_END > PARTITIONS:
                ironhub(self.hub, "partition", "double", "--force")
                self.until_committed(PARTITIONS_AT_END)
        self.ends = {int(partition): last + 1 for partition, last in eventhub.last_numbers(self.hub).items()}
        self.until_each(lambda group: group.offsets == self.ends, f"the committed offsets are {self.ends}")

    @property
    def healthy(self):
        return [group for group in self.groups if not group.failure]

    @contextmanager
    def killed(self, node):
        # Unlike `hub.kill`, this leaves the connections to the other nodes open.
        node.kill()
        yield
        assert all(other.alive() for other in self.hub.nodes if other is not node), self.hub.tail()
        self.hub.start()

    def restart_members(self, signal_number):
        for group in self.healthy:
            group.members[0].send_signal(signal_number)
        for group in self.healthy:
            group.replace_oldest()

    def until_committed(self, partitions):
        self.until_each(
            lambda group: len(group.offsets) == partitions and all(group.count_reads()),
            f"commits in {partitions} partitions",
        )

    def until_reading(self, fault):
        """Waits until each member has read, and each group has a new event in each partition."""
        old = set(self.acknowledged)

        def is_reading(group):
            new = self.acknowledged - old
            partitions = {partition for (partition, _), body in group.history.bodies.items() if body in new}
            return group.status["state"] == "Stable" and all(group.count_reads()) and len(partitions) == PARTITIONS

        self.until_each(is_reading, f"all members read after {fault}")

    def until_each(self, condition, description):
        deadline = time.monotonic() + LIMIT
        waiting = self.healthy
        while waiting:
            # Each update costs a request, so this pauses longer than `until`.
            time.sleep(0.1 * len(waiting))
            for group in list(waiting):
                try:
                    group.update()
                    if not (group.status and condition(group)):
                        assert time.monotonic() < deadline, f"waited for: {description}; {group.status}"
                        continue
                except AssertionError as error:
                    group.failure = error
                waiting.remove(group)
                if not waiting:
                    print(f"{time.monotonic() - self.start:3.0f} s: {description} (last: {group.client})")


def count_led_partitions(node):
    status = until(node.status, f"the status of node {node.number}")
    return sum(partition["leader"] == node.number for partition in status["partitions"])


@pytest.fixture(scope="module")
def hub(tmp_path_factory):
    root = tmp_path_factory.mktemp("hub")
    hub = FiveNodeHub(root / "data", root / "hub.log", "--hub-partitions", str(PARTITIONS))
    try:
        yield hub.start()
        assert hub.alive(), hub.tail()
    finally:
        # Nodes that stop together would wait for seconds to hand over their partitions.
        for node in hub.nodes:
            node.kill()
        hub.stop()


@pytest.fixture(scope="module")
def scenario(hub, request):
    clients = [item.callspec.params["client"] for item in request.session.items if item.path == request.path]
    with ExitStack() as stack:
        groups = [stack.enter_context(closing(Group(hub, client, hub.data.parent))) for client in clients]
        scenario = Scenario(hub, groups)
        scenario.run([hub.device(f"sender-{number}") for number in range(DEVICES)])
    return scenario


@pytest.mark.parametrize("client", CLIENTS)
def test_group_reads_all_events_while_members_and_nodes_fail(scenario, client):
    group = next(group for group in scenario.groups if group.client == client)
    if group.failure:
        raise group.failure
    history = group.history
    assert len({body.split("/")[0] for body in scenario.acknowledged}) == DEVICES
    assert not scenario.acknowledged - set(history.bodies.values())
    assert history.ends == scenario.ends
    assert {partition for partition, _ in history.owners} == set(range(PARTITIONS_AT_END))
    assert not group.find_range_errors()
    assert [log["lagEvents"] for log in group.status["logs"].values()] == [0]
    causes = [rebalance["cause"] for rebalance in reversed(group.status["rebalances"])]
    print(
        f"{len(history.bodies)} events, {history.reads.total() - len(history.bodies)} read again; rebalances: {causes}"
    )
