"""The failures in docs/CLUSTER.md, each with its documented outcome."""

import http.client
import json
import os
import shutil
import ssl
import subprocess
import time

import pytest

import eventhub
from faults import DAYS, MINUTES
from network import CLIENTS
from test_clocks import delete_old_data
from three_nodes import LISTENERS, leader
from waiting import until

# A new leader after a failure, and some time for a busy machine.
TAKEOVER = 10.0


def send(device, body=b"x", address="127.0.0.1", limit=3.0):
    """Sends telemetry over HTTPS; returns the status, or 0 without a response."""
    context = ssl.create_default_context(cafile=device.hub.ca)
    context.check_hostname = False
    connection = http.client.HTTPSConnection(address, 443, timeout=limit, context=context)
    try:
        connection.request("POST", f"/devices/{device.id}/messages/events?api-version=2021-04-12", body,
                           {"Authorization": device.token()})
        return connection.getresponse().status
    except (OSError, http.client.HTTPException):
        return 0
    finally:
        connection.close()


def until_taken_over(cluster, device, former, limit=TAKEOVER):
    """Waits until another node leads and the hub accepts writes."""
    others = [machine for machine in cluster.machines if machine is not former]

    def taken_over():
        # A node notices a bad disk only when it writes.
        accepted = send(device) == 204
        return accepted and leader(others) is not None

    until(taken_over, lambda: f"another node takes over from node {former.number}\n{cluster.tail()}", limit)


def join(cluster, tmp_path, number, token):
    """Starts a node that is expected to fail; returns its output."""
    (tmp_path / "token").write_text(token)
    off = [f"--{name}-listen=off" for name in LISTENERS if name != "cluster"]
    done = subprocess.run(
        [os.environ["IRONHUB_BIN"], "serve", "--data-dir", tmp_path / "data", "--node-id", str(number),
         "--advertise", CLIENTS, "--cluster-listen", f"{CLIENTS}:7400", "--join", "10.0.0.1:7400,10.0.0.2:7400",
         "--join-token-file", tmp_path / "token", *off], capture_output=True, text=True, timeout=60, check=False)
    assert done.returncode == 1, f"{done.returncode}: {done.stdout}{done.stderr}"
    assert not cluster.problems()
    return done.stdout + done.stderr


def test_wrong_token_is_refused(cluster, tmp_path):
    assert "token" in join(cluster, tmp_path, 4, "a wrong token of at least 32 characters")


def test_id_of_a_running_node_is_refused(cluster, tmp_path):
    token = (cluster.directory / "join-token").read_text()
    assert "2" in join(cluster, tmp_path, 2, token)


def test_first_node_creates_no_second_hub_after_the_loss_of_its_disk(cluster):
    first, flags = cluster.machines[0], cluster.machines[0].flags
    first.lose_disk()
    # The others know this node, but it does not know them.
    at = flags.index("--join")
    first.flags = (*flags[:at], *flags[at + 2:])
    first.start(wait=False)
    assert first.process.wait(30) == 1
    assert "--join" in first.tail(), first.tail()
    cluster.network.isolate(first.number)
    first.flags = flags
    first.start(wait=False)
    until(lambda: "waiting for a hub" in first.tail(), "the node looks for its hub")
    time.sleep(3)
    assert first.admin("/health/ready")[0] == 503


def test_hanging_leader_is_replaced_and_does_not_return_as_leader(cluster, device):
    former = cluster.leader()
    former.pause()
    until_taken_over(cluster, device, former)
    # Longer than every timeout between the nodes.
    end = time.monotonic() + float(os.environ.get("IRONHUB_HANG_SECONDS", "60"))
    while time.monotonic() < end:
        # The load balancer takes a moment to notice that the node hangs.
        until(lambda: send(device) == 204, "the hub stays available", 5)
        time.sleep(1)
    current = leader([machine for machine in cluster.machines if machine is not former])
    former.resume()
    cluster.until_whole("the node continues")
    assert cluster.leader() is current


@pytest.mark.parametrize("receives, sends", [(False, False), (True, False), (False, True)])
def test_isolated_leader_refuses_clients(cluster, device, receives, sends):
    former = cluster.leader()
    for other in cluster.machines:
        if other is not former:
            if not receives:
                cluster.network.cut(other.number, former.number)
            if not sends:
                cluster.network.cut(former.number, other.number)
    start = time.monotonic()
    until_taken_over(cluster, device, former)
    until(lambda: former.admin("/health/ready")[0] == 503, "the isolated node is not ready", TAKEOVER)
    assert time.monotonic() - start < TAKEOVER
    assert send(device, address=former.address) in (0, 503), "a node without a majority must not acknowledge writes"


def test_flapping_link_loses_nothing(cluster, device):
    cluster.network.flap(cluster.leader().number)
    accepted = [number for number in range(40) if send(device, str(number).encode()) == 204]
    cluster.heal()
    cluster.until_whole("the link works again")
    assert len(accepted) > 10
    stored = [int(eventhub.body(event)) for event in eventhub.of_device(eventhub.read_all(cluster), device.id)]
    assert set(accepted) <= set(stored)


@pytest.mark.parametrize("fail", [
    lambda disk: disk.fill(0), lambda disk: disk.slow_down(0.9), lambda disk: disk.freeze()], ids=["full", "slow", "hanging"])
def test_node_with_a_bad_disk_hands_over_its_leaders(cluster, device, fail):
    former = cluster.leader()
    fail(former.disk)
    until_taken_over(cluster, device, former, 20)


def test_nothing_expires_early_when_a_clock_jumps(cluster, device):
    assert send(device, b"kept") == 204
    answer = cluster.registry.request("POST", f"/devices/{device.id}/messages/deviceBound", b"command")
    assert answer.status < 300, answer
    former = cluster.leader()
    for hours, seconds in enumerate((MINUTES, -MINUTES, DAYS), 25):
        former.clock.set(seconds)
        time.sleep(2)
        delete_old_data(cluster, hours)
    # Most of the clocks are wrong when the hub starts again.
    for machine in cluster.machines:
        machine.kill()
    for machine in cluster.machines[:2]:
        machine.clock.set(DAYS)
        machine.start(wait=False)
    delete_old_data(cluster, 28)
    cluster.heal()
    cluster.until_whole("the clocks are right again")
    assert cluster.registry.queued(device.id) == 1
    stored = eventhub.of_device(eventhub.read_all(cluster), device.id)
    assert [eventhub.body(event) for event in stored] == [b"kept"]


def until_good(cluster):
    """Waits until `ironhub cluster status` exits with 0."""
    until(lambda: cluster.command("cluster", "status", check=False).returncode == 0, "the status is good", 120)


def test_two_nodes_continue_when_all_lose_power_after_a_change_of_replicas(cluster, device):
    replaced = cluster.follower()
    replaced.lose_disk()
    replaced.start(wait=False)
    cluster.until_whole("a lost disk")
    until_good(cluster)
    away = next(machine for machine in cluster.machines if machine is not replaced)
    for machine in cluster.machines:
        machine.cut_power()
    others = [machine for machine in cluster.machines if machine is not away]
    for machine in others:
        machine.start(wait=False)
    until(lambda: leader(others) is not None and send(device) == 204, lambda: f"two nodes continue\n{cluster.tail()}", 30)


def test_node_with_an_older_copy_of_its_disk_gets_new_replicas(cluster, device):
    old = cluster.follower()
    old.stop()
    copy = cluster.directory / "copy"
    shutil.copytree(old.data, copy)
    old.start(wait=False)
    cluster.until_whole("a restart")
    # The copy is outdated only if it lacks a write that its node has confirmed. Without the third node, a write needs that.
    leading = cluster.leader()
    third = next(machine for machine in cluster.machines if machine not in (leading, old))
    third.pause()
    until(lambda: send(device, address=leading.address) == 204, "two nodes store a message")
    third.resume()
    old.kill()
    shutil.rmtree(old.data)
    shutil.move(copy, old.data)
    old.start(wait=False)
    until(lambda: "set back" in old.log.read_text(errors="replace"), lambda: f"the node notices its old disk\n{cluster.tail()}")
    cluster.until_whole("an older copy of a disk")
    until_good(cluster)
    assert cluster.verify().returncode == 0


def recover(machine, *options):
    """Runs `ironhub cluster recover` on the data of a stopped node."""
    command = [os.environ["IRONHUB_BIN"], "cluster", "recover", "--data-dir", machine.data, "--json", *options]
    done = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
    assert done.returncode == 0, f"{done.stdout}{done.stderr}\n{machine.tail()}"
    return json.loads(done.stdout)


def test_operator_continues_with_the_last_disk(cluster, device):
    assert send(device, b"before") == 204
    survivor = cluster.follower()
    lost = [machine for machine in cluster.machines if machine is not survivor]
    # The survivor may lack the last write. The comparison waits until all replicas have applied it.
    cluster.verify()
    survivor.kill()
    for machine in lost:
        machine.lose_disk()
    assert recover(survivor)["recovered"] is False
    outcome = recover(survivor, "--yes")
    assert outcome["recovered"] and outcome["lost_nodes"] == [machine.number for machine in lost]
    survivor.start()
    until(lambda: send(device, b"alone", survivor.address) == 204, "the survivor serves clients")
    for machine in lost:
        machine.start(wait=False)
    cluster.until_whole("the others join with new disks")
    assert send(device, b"after") == 204
    stored = eventhub.of_device(eventhub.read_all(cluster), device.id)
    assert [eventhub.body(event) for event in stored] == [b"before", b"alone", b"after"]
