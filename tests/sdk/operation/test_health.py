"""Tests how a node tells systemd and health checks whether it is ready."""

import json
import os
import socket
import subprocess
from contextlib import ExitStack, suppress

import pytest

from waiting import LIMIT

pytestmark = pytest.mark.one_node("it watches one process")


@pytest.fixture
def systemd(tmp_path):
    """The socket on which systemd receives notifications."""
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as receiver:
        receiver.bind(str(tmp_path / "notify"))
        receiver.settimeout(LIMIT)
        yield receiver


def receive(systemd):
    return systemd.recv(4096).decode().strip()


def health(hub, *options):
    command = [os.environ["IRONHUB_BIN"], "health", "--data-dir", hub.data, *options]
    return subprocess.run(command, capture_output=True, text=True, timeout=2 * LIMIT, check=False)


def test_systemd_learns_of_readiness_and_stop(new_hub, systemd):
    hub = new_hub(env={"NOTIFY_SOCKET": systemd.getsockname()}).start(wait=False)
    while receive(systemd) != "READY=1":
        pass
    assert hub.ready()
    assert hub.terminate() == 0
    assert receive(systemd) == "STOPPING=1"


def test_health_follows_the_life_of_a_node(new_hub):
    hub = new_hub()
    before = health(hub)
    assert before.returncode == 1 and "--data-dir" in before.stderr
    hub.start(wait=False)
    running = health(hub, "--wait", f"{LIMIT:.0f}s")
    assert (running.returncode, running.stdout) == (0, "ready\n"), running.stderr
    assert json.loads(health(hub, "--json").stdout) == {"status": "ready"}
    hub.kill()
    assert health(hub, "--wait", "1s").returncode == 1


def test_a_node_that_waits_for_others_says_so(new_hub, systemd, tmp_path):
    (tmp_path / "token").write_text("token-" * 8)
    hub = new_hub(
        "--advertise",
        "127.0.0.1",
        "--join",
        "127.0.0.2:7401",
        "--join-token-file",
        tmp_path / "token",
        env={"NOTIFY_SOCKET": systemd.getsockname()},
    ).start(wait=False)
    reason = "the node has not joined its hub yet"
    assert receive(systemd) == f"STATUS=not ready: {reason}"
    waiting = health(hub, "--json")
    assert waiting.returncode == 1 and reason in waiting.stderr
    assert json.loads(waiting.stdout) == {"status": "not ready", "reasons": [reason]}


@pytest.mark.parametrize(
    "sent",
    [b"", b"GET /health/live HTTP/1.1\r\n", b"GET /cluster HTTP/1.1\r\nHost: hub\r\n\r\n"],
    ids=["silent", "half", "idle"],
)
def test_probes_pass_a_flood_of_the_admin_listener(new_hub, sent):
    hub = new_hub().start()
    for addresses in ([f"127.0.1.{number}" for number in range(1, 101)], ["127.0.0.1"] * 40):
        with ExitStack() as flood:
            # Together, the rounds need more places than the listener has.
            for _ in range(7):
                for address in addresses:
                    connection = flood.enter_context(socket.create_connection(("127.0.0.1", 9600), LIMIT, (address, 0)))
                    with suppress(ConnectionError):
                        connection.sendall(sent)
                assert hub.admin("/health/live", LIMIT)[0] == 200
