"""A hub of three nodes behind a load balancer, with the interface of a single process."""

import json
import secrets
from pathlib import Path

from balancer import Balancer
from hub_process import HubProcess
from waiting import until

LISTENERS = {"mqtt": 1883, "mqtts": 8883, "amqps": 5671, "https": 443, "gateway": 7443, "admin": 9600,
             "cluster": 7400}
NODES = ["127.0.0.11", "127.0.0.12", "127.0.0.13"]


class Node(HubProcess):
    """One node of a hub, on the default ports of its own address. `addresses` has the address of each node."""

    def __init__(self, number, addresses, data, log, *flags, token, env=None):
        self.number = number
        self.address = addresses[number]
        listeners = [f"--{name}-listen={self.address}:{port}" for name, port in LISTENERS.items()]
        members = ",".join(f"{address}:{LISTENERS['cluster']}" for address in addresses.values())
        super().__init__(
            data, log, *listeners, "--node-id", str(number), "--advertise", self.address, "--join", members,
            "--join-token-file", str(token), *flags, env=env)

    def status(self):
        """Returns the node's view of the cluster, or None without a response."""
        code, text = self.admin("/cluster", limit=2)
        return json.loads(text) if code == 200 else None


def leader(nodes):
    """Returns the node that leads the hub. If the nodes disagree, the highest term counts."""
    views = [(status["partitions"][0]["term"], status["partitions"][0]["leader"])
             for status in (node.status() for node in nodes if node.alive()) if status and status["partitions"]]
    views = [view for view in views if view[1] is not None]
    return next((node for node in nodes if views and node.number == max(views)[1] and node.alive()), None)


def write_token(directory):
    """Returns a file with a join token."""
    file = Path(directory) / "join-token"
    if not file.exists():
        file.touch(mode=0o600)
        file.write_text(secrets.token_urlsafe(32))
    return file


class ThreeNodes:
    """Each method that ends the process of a hub ends only the leading node."""

    hostname = "localhost"

    def __init__(self, data, log, *flags, env=None):
        self.data = Path(data)
        self.log = Path(log)
        self.ended = None
        # All nodes share the network of the tests, so that they can call the tests' servers on 127.0.0.1.
        addresses = dict(enumerate(NODES, 1))
        self.data.parent.mkdir(parents=True, exist_ok=True)
        token = write_token(self.data.parent)
        self.nodes = []
        for number in addresses:
            # The first node uses the directory that tests know as the hub's.
            suffix = "" if number == 1 else f"-node{number}"
            node = Node(number, addresses, f"{self.data}{suffix}", f"{self.log}{suffix}", *flags, token=token, env=env)
            node.hostname = self.hostname
            self.nodes.append(node)
        self.balancer = Balancer(self.data.parent, addresses.values())

    def start(self, wait=True):
        """Starts all nodes that do not run. With `wait`, any one node may fail or take the lead afterwards."""
        self.ended = None
        for node in self.nodes:
            if not node.alive():
                node.start(wait=False)
        self.balancer.start()
        if wait:
            until(self.ready, lambda: f"three nodes are ready; their logs:\n{self.tail()}")
            self.until_replicated()
        return self

    def ready(self):
        return all([node.ready() for node in self.nodes]) and leader(self.nodes) is not None and self.balancer.ready()

    def until_replicated(self):
        """Waits until all nodes have a vote in all partitions. A new node is ready before it has its votes."""
        until(self.is_replicated, lambda: f"three votes in all partitions: {self.leading().status()}", 600)

    def is_replicated(self):
        status = self.leading().status()
        return (status and all(node["state"] != "down" for node in status["nodes"])
                and all(len(one["replicas"]) == 3 and not one["changing"] for one in status["partitions"]))

    def alive(self):
        return self.ended is None and all(node.alive() for node in self.nodes)

    @property
    def process(self):
        """The process of the leading node, or of the one that ended last."""
        return (self.ended or self.leading()).process

    def leading(self):
        return until(lambda: leader(self.nodes), lambda: f"a leading node; the logs:\n{self.tail()}")

    def kill(self):
        self.ended = self.leading()
        self.ended.kill()

    def terminate(self):
        self.ended = self.leading()
        return self.ended.terminate()

    def stop(self):
        self.balancer.stop()
        for node in self.nodes:
            if node.alive():
                node.process.terminate()
        for node in self.nodes:
            node.stop()

    def tail(self, lines=40):
        return "\n".join(f"-- node {node.number} --\n{node.tail(lines)}" for node in self.nodes if node.log.exists())
