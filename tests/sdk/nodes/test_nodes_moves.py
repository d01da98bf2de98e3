"""A fourth node gets replicas and connections. The tests build on each other."""

import os
import subprocess
import time
from pathlib import Path

from balancer import PORTS
from hub import EmptyNodeHub
from transfers import cli
from waiting import until

HUB = EmptyNodeHub
RATE = 2_000_000


def load(hub, *arguments):
    program = Path(os.environ["IRONHUB_BIN"]).with_name("ironhub-loadtest")
    return subprocess.Popen([program, "d2c", "--data-dir", hub.data, "--create", *map(str, arguments)])


def list_nodes(hub, field):
    return [node[field] for node in hub.leading().status()["nodes"]]


def count_event_bytes(nodes):
    sizes = subprocess.run(["du", "-bc", *(node.data / "events" for node in nodes)], capture_output=True, check=False)
    return int(sizes.stdout.split()[-2])


def test_a_move_keeps_its_rate_survives_a_kill_and_frees_its_space(hub):
    assert load(hub, "--messages", 4000, "--size", 16_000, "--window", 1, "--duration", 600).wait() == 0
    new = hub.nodes[3]
    cli(hub, "hub", "set", f"cluster.move_bytes_per_second={RATE}")
    start = time.monotonic()
    cli(hub, "cluster", "resume-moves")

    def count_copied():
        return sum(move["copied_bytes"] for move in hub.leading().status()["moves"]["replicas"])

    until(lambda: count_copied() > 3 * RATE, "the progress of a move")
    # A slow machine only widens this bound. The rest is for the chunks that are on their way.
    assert count_copied() < RATE * (time.monotonic() - start + 1)
    assert list_nodes(hub, "replicas")[3] * 8_000_000 <= RATE * (time.monotonic() - start), "a vote before the data"
    new.kill()
    new.start()
    cli(hub, "hub", "set", "cluster.move_bytes_per_second=50000000")
    hub.until_replicated()
    assert list_nodes(hub, "replicas") == [3] * 4
    cli(hub, "cluster", "verify")
    until(lambda: count_event_bytes(hub.holders) < 2.6 * 4000 * 16_000, "free space on the old nodes")


def test_one_command_spreads_the_connections(hub):
    with load(hub, "--devices", 200, "--rate", 100, "--reconnect", "--duration", 600) as devices:
        try:
            until(lambda: list_nodes(hub, "connections")[3] >= 200, "all devices on node 4")
            hub.balancer.run(*(f"set weight port{port}/node{node.number} 1" for port in PORTS for node in hub.holders))
            cli(hub, "connection", "rebalance", "--wait")
            counts = list_nodes(hub, "connections")
            assert sum(counts) >= 200 and max(counts) <= 60, counts
        finally:
            devices.kill()
