"""A hub of three nodes in which tests choose the node of each client, and move leaders."""

import os
import re
import signal
import subprocess
from contextlib import contextmanager

from hub import Device, HubFiles, ThreeNodeHub
from three_nodes import NODES, leader
from waiting import LIMIT, freeze, until

NUMBERS = (1, 2, 3)


class NodeClients(HubFiles):
    """The hub for clients that connect to one node: its address is their host name."""

    def __init__(self, hub, number):
        self.data = hub.data
        self.hostname = NODES[number - 1]

    @property
    def settings(self):
        return {name: re.sub(r"127\.0\.0\.1\b", self.hostname, value) for name, value in super().settings.items()}

    def run(self, *arguments):
        """Runs a command of `ironhub` against this node; returns the ended process."""
        env = {**os.environ, **self.settings, "IRONHUB_CA_FILE": self.ca, "IRONHUB_ADMIN": f"{self.hostname}:9600"}
        return subprocess.run(
            [os.environ["IRONHUB_BIN"], *map(str, arguments)],
            capture_output=True,
            text=True,
            timeout=LIMIT,
            env=env,
            check=False,
        )

    def until_succeeds(self, *arguments):
        """Repeats a command that the hub refuses until all nodes have caught up."""
        results = []

        def succeeds():
            results.append(self.run(*arguments))
            return results[-1].returncode == 0

        until(succeeds, lambda: f"success of {results[-1]}")


class ChosenNodesHub(ThreeNodeHub):
    """Has three nodes also without `--nodes 3`."""

    def __init__(self, data, log, *flags, env=None):
        super().__init__(data, log, "--tls-names", ",".join(NODES), *flags, env=env)

    def stop(self):
        """Kills the nodes, because a normal stop takes seconds."""
        self.record_shares()
        self.balancer.stop()
        for node in self.nodes:
            if node.alive():
                node.kill()

    def at(self, number):
        return NodeClients(self, number)

    def until_led(self, partition, numbers):
        """Waits until these nodes know that one of them leads a partition."""
        nodes = [self.nodes[number - 1] for number in numbers]
        until(
            lambda: leader(nodes, partition), lambda: f"a leader of partition {partition} in {numbers}:\n{self.tail()}"
        )

    def transfer(self, partition, number):
        if leader(self.nodes, partition) is not self.nodes[number - 1]:
            self.at(number).until_succeeds("partition", "transfer", partition, "--to", number)
            self.until_led(partition, [number])

    @contextmanager
    def pause(self, *numbers):
        """Stops nodes with SIGSTOP. Their connections stay open, and the kernel keeps the data that arrives."""
        processes = [self.nodes[number - 1].process for number in numbers]
        for process in processes:
            freeze(process)
        try:
            yield
        finally:
            for process in processes:
                process.send_signal(signal.SIGCONT)


def on_node(device, number):
    """Returns the same device for clients that connect to this node."""
    return Device(NodeClients(device.hub, number), device.record)


class Move:
    """Makes node 1 the leader of a partition. A call takes the lead away from it: by a transfer, or by a kill. `numbers` are the
    nodes whose clients must stay connected."""

    KINDS = ("transfer", "kill")

    def __init__(self, hub, partition, kind):
        self.hub = hub
        self.partition = partition
        self.kind = kind
        self.numbers = (2, 3) if kind == "kill" else NUMBERS
        self.prepare()

    def prepare(self):
        self.hub.start()
        self.hub.transfer(self.partition, 1)

    def __call__(self):
        if self.kind == "kill":
            self.hub.nodes[0].kill()
            self.hub.until_led(self.partition, self.numbers)
        else:
            self.hub.transfer(self.partition, 2)
