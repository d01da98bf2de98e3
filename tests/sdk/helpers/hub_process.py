"""Starts, stops and kills one `ironhub serve` process."""

import os
import signal
import subprocess
import urllib.error
import urllib.request
from pathlib import Path

from waiting import until


class HubProcess:
    """A node on the default ports of the SDKs, with its data in `data`. `prefix` is a command that runs the program."""

    hostname = "localhost"
    address = "127.0.0.1"
    prefix = ()
    # Another program than the one under test.
    program = None

    def __init__(self, data, log, *flags, env=None):
        self.data = Path(data)
        self.log = Path(log)
        self.flags = flags
        self.env = env or {}
        self.process = None

    @property
    def nodes(self):
        return [self]

    @property
    def ended(self):
        """The node that ended last."""
        return self

    def use_one_node(self):
        """All clients already connect to this process."""

    def start(self, wait=True):
        """Starts the process and, with `wait`, waits until the node is ready."""
        assert not self.alive(), "already running"
        assert self.admin("/health/live")[0] == 0, "the ports are in use by another hub"
        with open(self.log, "ab") as log:
            self.process = subprocess.Popen(
                [
                    *self.prefix,
                    self.program or os.environ["IRONHUB_BIN"],
                    "serve",
                    "--data-dir",
                    self.data,
                    "--hostname",
                    self.hostname,
                    *self.flags,
                ],
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=subprocess.STDOUT,
                cwd=self.data.parent,
                env={**os.environ, "RUST_BACKTRACE": "1", "IRONHUB_OUTBOUND_ALLOW": "127.0.0.0/8", **self.env},
            )
        if wait:
            until(self.ready, lambda: f"the hub is ready; its log:\n{self.tail()}")
        return self

    def alive(self):
        return self.process is not None and self.process.poll() is None

    def ready(self):
        if not self.alive():
            raise AssertionError(f"the hub ended with {self.process.returncode}; its log:\n{self.tail()}")
        return self.admin("/health/ready")[0] == 200

    def tail(self, lines=40):
        return "\n".join(self.log.read_text(errors="replace").splitlines()[-lines:])

    def kill(self):
        """Kills the process with SIGKILL."""
        self.process.send_signal(signal.SIGKILL)
        self.process.wait(60)

    def terminate(self):
        """Sends SIGTERM and returns the exit code."""
        self.process.send_signal(signal.SIGTERM)
        try:
            return self.process.wait(60)
        except subprocess.TimeoutExpired:
            raise AssertionError(f"the hub did not end within 60 s of SIGTERM; its log:\n{self.tail()}") from None

    def stop(self):
        """Stops the process if it is still running."""
        if self.alive():
            self.process.terminate()
            try:
                self.process.wait(20)
            except subprocess.TimeoutExpired:
                self.kill()

    def admin(self, path, limit=5):
        """Returns (status, text) from the admin listener of this node."""
        return admin(path, self.address, limit)


def admin(path, address="127.0.0.1", limit=5):
    """Returns (status, text) from an admin listener. The status is 0 while nothing listens."""
    try:
        with urllib.request.urlopen(f"http://{address}:9600{path}", timeout=limit) as response:
            return response.status, response.read().decode()
    except urllib.error.HTTPError as error:
        return error.code, error.read().decode()
    except OSError:
        return 0, ""
