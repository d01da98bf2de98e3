"""A TCP load balancer in front of several nodes."""

import shutil
import socket
import subprocess
from pathlib import Path

from hub_process import admin
from waiting import until

# The ports of the clients and adapters, and of the admin listener.
PORTS = (443, 1883, 5671, 7443, 8883, 9600)
# The port on which haproxy answers whether it is ready itself.
HEALTH = 9699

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
    """Runs haproxy on `listen`, in front of the nodes with these addresses."""

    def __init__(self, directory, addresses, listen="127.0.0.1"):
        assert shutil.which("haproxy"), "haproxy not found; install it with scripts/setup --tests"
        self.file = Path(directory) / "haproxy.cfg"
        self.log = Path(directory) / "haproxy.log"
        self.listen = listen
        parts = [HEAD]
        for port in PORTS:
            parts.append(f"listen port{port}\n    bind {listen}:{port}\n")
            parts += [f"    server node{number} {address}:{port}\n" for number, address in enumerate(addresses, 1)]
        parts.append(f"frontend health\n    mode http\n    bind {listen}:{HEALTH}\n    monitor-uri /ready\n")
        parts += [f"    monitor fail if {{ nbsrv(port{port}) eq 0 }}\n" for port in PORTS]
        self.file.write_text("".join(parts))
        self.process = None

    def start(self):
        if self.process is None:
            with open(self.log, "ab") as log:
                self.process = subprocess.Popen(
                    ["haproxy", "-db", "-f", self.file], stdin=subprocess.DEVNULL, stdout=log, stderr=log)
            until(self.listens, lambda: f"haproxy listens:\n{self.log.read_text()}")

    def listens(self):
        with socket.socket() as probe:
            return probe.connect_ex((self.listen, PORTS[0])) == 0

    def ready(self):
        """Whether all ports have a node. haproxy notices up to 500 ms late that a node is ready, and closes connections until then."""
        return admin("/ready", self.listen, port=HEALTH)[0] == 200

    def stop(self):
        if self.process is not None:
            self.process.kill()
            self.process.wait(20)
            self.process = None
