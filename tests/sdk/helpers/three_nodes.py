"""A hub of three or more nodes behind a load balancer, with the interface of a single process."""

import json
import os
import secrets
import subprocess
from pathlib import Path

from balancer import Balancer
from hub_process import HubProcess
from waiting import until

LISTENERS = {
    "mqtt": 1883,
    "mqtts": 8883,
    "amqps": 5671,
    "kafka": 9093,
    "https": 443,
    "gateway": 7443,
    "admin": 9600,
    "cluster": 7400,
}
NODES = ["127.0.0.11", "127.0.0.12", "127.0.0.13"]


class Node(HubProcess):
    """One node of a hub, on the default ports of its own address. `addresses` has the address of each node. The first
    `founders` of them, by default all, are in the join list."""

    def __init__(self, number, addresses, data, log, *flags, token, env=None, founders=None):
        self.number = number
        self.address = addresses[number]
        listeners = [f"--{name}-listen={self.address}:{port}" for name, port in LISTENERS.items() if name != "kafka"]
        # Version 0.1, which the upgrade test runs, would refuse the flag.
        env = {"IRONHUB_KAFKA_LISTEN": f"{self.address}:{LISTENERS['kafka']}", **(env or {})}
        members = ",".join(f"{address}:{LISTENERS['cluster']}" for address in list(addresses.values())[:founders])
        super().__init__(
            data,
            log,
            *listeners,
            "--node-id",
            str(number),
            "--advertise",
            self.address,
            "--join",
            members,
            "--join-token-file",
            str(token),
            *flags,
            env=env,
        )

    def status(self):
        """Returns the node's view of the cluster, or None without a response."""
        code, text = self.admin("/cluster", limit=2)
        return json.loads(text) if code == 200 else None


def leader(nodes, partition=0):
    """Returns the node that leads a partition. If the nodes disagree, the highest term counts."""
    statuses = [node.status() for node in nodes if node.alive()]
    views = [
        (one["term"], one["leader"])
        for status in statuses
        if status
        for one in status["partitions"]
        if one["id"] == partition and one["leader"] is not None
    ]
    return next((node for node in nodes if views and node.number == max(views)[1] and node.alive()), None)


def write_token(directory):
    """Returns a file with a join token."""
    file = Path(directory) / "join-token"
    if not file.exists():
        file.touch(mode=0o600)
        file.write_text(secrets.token_urlsafe(32))
    return file


class ThreeNodes:
    """`kill` and `terminate` end only the leader of `partition`. Tests of one process expect that all connections end with it,
    so the load balancer then closes those to the other nodes."""

    hostname = "localhost"
    partition = 0
    # The number of nodes. With "+1", all clients use a further node that holds no device partition.
    shape = "3"

    def __init__(self, data, log, *flags, env=None):
        self.data = Path(data)
        self.log = Path(log)
        self.ended = None
        self.only = None
        # All nodes share the network of the tests, so that they can call the tests' servers on 127.0.0.1.
        counts = [int(count) for count in self.shape.split("+")]
        addresses = dict(enumerate(self.list_addresses(), 1))
        self.data.parent.mkdir(parents=True, exist_ok=True)
        token = write_token(self.data.parent)
        self.nodes = []
        for number in addresses:
            # The first node uses the directory that tests know as the hub's.
            suffix = "" if number == 1 else f"-node{number}"
            node = Node(
                number,
                addresses,
                f"{self.data}{suffix}",
                f"{self.log}{suffix}",
                *flags,
                token=token,
                env=env,
                founders=counts[0],
            )
            node.hostname = self.hostname
            self.nodes.append(node)
        self.holders = self.nodes[: counts[0]]
        self.balancer = Balancer(self.data.parent, addresses.values())

    @classmethod
    def list_addresses(cls):
        return [f"127.0.0.{11 + index}" for index in range(sum(map(int, cls.shape.split("+"))))]

    def start(self, wait=True):
        """Starts all nodes that do not run. With `wait`, any one node may fail or take the lead afterwards."""
        self.ended = None
        # A node that returns gets leaders only after 10 s, which is too long for tests with many kills.
        is_first_start = not any(node.alive() for node in self.nodes)
        for node in self.holders:
            if not node.alive():
                node.start(wait=False)
        self.balancer.start()
        if self.holders != self.nodes:
            self.start_empty_node(self.nodes[-1])
        if wait:
            until(self.ready, lambda: f"the nodes are ready; their logs:\n{self.tail()}")
            self.until_replicated()
            if is_first_start:
                self.until_spread()
        return self

    def start_empty_node(self, node):
        if not (node.data / "node.json").exists():
            until(lambda: all(one.ready() for one in self.holders), lambda: f"three nodes are ready:\n{self.tail()}")
            self.until_replicated()
            subprocess.run([os.environ["IRONHUB_BIN"], "cluster", "pause-moves", "--data-dir", self.data], check=True)
        if not node.alive():
            node.start(wait=False)
        for holder in self.holders:
            self.balancer.exclude(holder.number)

    def ready(self):
        return all([node.ready() for node in self.nodes]) and leader(self.nodes) is not None and self.balancer.ready()

    def until_replicated(self):
        """Waits until all partitions have their three voters. A new node is ready before it has its votes."""
        until(self.is_replicated, lambda: f"three votes in all partitions: {self.leading().status()}", 600)

    def is_replicated(self):
        status = self.leading().status()
        return (
            status
            and all(node["state"] != "down" for node in status["nodes"])
            and (status["moves"]["paused"] or not status["moves"]["replicas"])
            and all(len(one["replicas"]) == 3 and not one["changing"] for one in status["partitions"])
        )

    def until_spread(self):
        until(self.is_spread, lambda: f"spread leaders: {self.leading().status()}")

    def is_spread(self):
        counts = self.count_leaders()
        return counts and max(counts) - min(counts[: len(self.holders)]) <= 1

    def count_leaders(self, first=0):
        """Returns the number of partitions from `first` on that each node leads, or None while a partition has no leader."""
        status = next((node.status() for node in self.nodes if node.alive()), None)
        leaders = [one["leader"] for one in status["partitions"][first:]] if status else []
        return [leaders.count(node.number) for node in self.nodes] if leaders and None not in leaders else None

    def use_one_node(self):
        """Sends all new connections to the node of `process`, for tests of the limits that each node has."""
        self.only = None if self.holders == self.nodes else self.nodes[-1]
        chosen = self.only or self.leading()
        for node in self.nodes:
            if node is not chosen:
                self.balancer.exclude(node.number)

    def alive(self):
        return self.ended is None and all(node.alive() for node in self.nodes)

    @property
    def process(self):
        """The process of the node that ended last, of the only one that clients use, or of the leading one."""
        return (self.ended or self.only or self.leading()).process

    def leading(self):
        return until(
            lambda: leader(self.nodes, self.partition),
            lambda: f"a leader of partition {self.partition}; the logs:\n{self.tail()}",
        )

    def kill(self):
        self.ended = self.leading()
        self.ended.kill()
        self.balancer.close_connections()

    def terminate(self):
        self.ended = self.leading()
        code = self.ended.terminate()
        self.balancer.close_connections()
        return code

    def record_shares(self):
        """Writes the led device partitions and the connections of each node to the file from which tests/sdk/run computes their shares."""
        path = os.environ.get("IRONHUB_SDK_SHARES")
        if path and self.balancer.process:
            with open(path, "a", encoding="utf-8") as file:
                for node, leaders in zip(self.nodes, self.count_leaders(first=1) or [0] * len(self.nodes)):
                    file.write(f"{node.number} {leaders} {self.balancer.count_connections(node.number)}\n")

    def stop(self):
        self.record_shares()
        self.balancer.stop()
        for node in self.nodes:
            if node.alive():
                node.process.terminate()
        for node in self.nodes:
            node.stop()

    def tail(self, lines=40):
        return "\n".join(f"-- node {node.number} --\n{node.tail(lines)}" for node in self.nodes if node.log.exists())
