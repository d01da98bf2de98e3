"""A TCP load balancer in front of several nodes."""

import csv
import shutil
import socket
import subprocess
from pathlib import Path

from waiting import LIMIT, until

ADMIN = 9600
# The ports of the clients and adapters, and of the admin listener.
PORTS = (443, 1883, 5671, 7443, 8883, 9093, ADMIN)
# The port of haproxy's runtime API.
CONTROL = 9699

# A node that is not ready loses its clients, so that they connect to another one. On a busy machine, a node takes up to a
# second to answer.
HEAD = """
defaults
    mode tcp
    balance roundrobin
    timeout connect 1s
    timeout client 1h
    timeout server 1h
    timeout check 1500ms
    retries 3
    option redispatch 1
    option httpchk GET /health/ready
    default-server check port 9600 inter 500ms fall 2 rise 1 on-marked-down shutdown-sessions
"""


class Balancer:
    """Runs haproxy on `listen`, in front of the nodes with these addresses. They get the connections of each port in turn."""

    def __init__(self, directory, addresses, listen="127.0.0.1"):
        assert shutil.which("haproxy"), "haproxy not found; install it with scripts/setup --tests"
        self.file = Path(directory) / "haproxy.cfg"
        self.log = Path(directory) / "haproxy.log"
        self.listen = listen
        parts = [f"global\n    stats socket ipv4@{listen}:{CONTROL} level admin\n", HEAD]
        for port in PORTS:
            parts.append(f"listen port{port}\n    bind {listen}:{port}\n")
            parts += [f"    server node{number} {address}:{port}\n" for number, address in enumerate(addresses, 1)]
        self.file.write_text("".join(parts))
        self.process = None

    def start(self):
        if self.process is None:
            with open(self.log, "ab") as log:
                self.process = subprocess.Popen(
                    ["haproxy", "-db", "-f", self.file], stdin=subprocess.DEVNULL, stdout=log, stderr=log
                )
            until(self.listens, lambda: f"haproxy listens:\n{self.log.read_text()}")

    def listens(self):
        with socket.socket() as probe:
            return probe.connect_ex((self.listen, PORTS[0])) == 0

    def run(self, *commands):
        """Runs commands of the runtime API, and returns their output."""
        with socket.create_connection((self.listen, CONTROL), LIMIT) as control, control.makefile() as output:
            control.sendall(f"{';'.join(commands)}\n".encode())
            return output.read()

    def servers(self):
        """Returns haproxy's statistics of each node on each port."""
        rows = csv.DictReader(self.run("show stat").removeprefix("# ").splitlines())
        return [row for row in rows if row["svname"].startswith("node")]

    def ready(self, numbers=None):
        """Whether all ports use all nodes, or these. haproxy notices up to 500 ms late that a node is ready."""
        return all(
            row["status"] == "UP"
            for row in self.servers()
            if not numbers or int(row["svname"].removeprefix("node")) in numbers
        )

    def until_down(self, number):
        """Until haproxy notices that a node has stopped, it can close a new connection that it has meant for this node."""
        until(
            lambda: all(row["status"].startswith("DOWN") for row in self.servers() if row["svname"] == f"node{number}"),
            f"haproxy avoids node {number}",
        )

    def count_connections(self, number):
        """Returns the number of clients that a node got since the start."""
        return sum(
            int(row["stot"])
            for row in self.servers()
            if row["svname"] == f"node{number}" and row["pxname"] != f"port{ADMIN}"
        )

    def close_connections(self):
        self.run(*(f"shutdown sessions server {row['pxname']}/{row['svname']}" for row in self.servers()))

    def exclude(self, number):
        """Gives a node no new connections."""
        self.run(*(f"set weight port{port}/node{number} 0" for port in PORTS))

    def stop(self):
        if self.process is not None:
            self.process.kill()
            self.process.wait(20)
            self.process = None
