"""The failures in docs/operations/cluster.md, each with its documented outcome."""

import asyncio
import base64
import contextlib
import http.client
import json
import os
import shutil
import ssl
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

import eventhub
import sas
from faults import DAYS, MINUTES
from free_topics import TopicClient, call, create_account
from https_device import HttpsDevice
from network import CLIENTS
from test_clocks import delete_old_data
from test_stopping import connect
from three_nodes import LISTENERS
from waiting import until

# A new leader after a failure, and some time for a busy machine.
TAKEOVER = 10.0


def connect_https(hub, address, limit):
    context = ssl.create_default_context(cafile=hub.ca)
    context.check_hostname = False
    return http.client.HTTPSConnection(address, 443, timeout=limit, context=context)


def send(device, body=b"x", address="127.0.0.1", limit=3.0):
    """Sends telemetry over HTTPS; returns the status, or 0 without a response."""
    connection = connect_https(device.hub, address, limit)
    try:
        connection.request(
            "POST",
            f"/devices/{device.id}/messages/events?api-version=2021-04-12",
            body,
            {"Authorization": device.token()},
        )
        return connection.getresponse().status
    except (OSError, http.client.HTTPException):
        return 0
    finally:
        connection.close()


def find_leader(cluster, device):
    """Returns the machine that leads the partition of a device, which a message with the body -1 reveals."""

    def find_partition():
        before = eventhub.last_numbers(cluster)
        is_sent = send(device, b"-1") == 204
        grown = [
            partition for partition, number in eventhub.last_numbers(cluster).items() if number > before[partition]
        ]
        return is_sent and len(grown) == 1 and int(grown[0]) + 1

    return cluster.leader(until(find_partition, f"the partition of {device.id}"))


def until_taken_over(cluster, device, former, limit=TAKEOVER):
    """Waits until the other nodes lead all partitions and accept writes."""

    def taken_over():
        # A node notices a bad disk only when it writes.
        statuses = [send(device, address=machine.address) for machine in cluster.others(former)]
        return statuses == [204, 204] and cluster.is_replaced(former)

    until(taken_over, lambda: f"the other nodes take over from node {former.number}\n{cluster.tail()}", limit)


def join(cluster, tmp_path, number, token):
    """Starts a node that is expected to fail; returns its output."""
    # The nodes may disagree for a moment while a new hub spreads its leaders.
    cluster.until_balanced()
    cluster.until_whole("the last move of a leader")
    (tmp_path / "token").write_text(token)
    off = [f"--{name}-listen=off" for name in LISTENERS if name != "cluster"]
    done = subprocess.run(
        [
            os.environ["IRONHUB_BIN"],
            "serve",
            "--data-dir",
            tmp_path / "data",
            "--node-id",
            str(number),
            "--advertise",
            CLIENTS,
            "--cluster-listen",
            f"{CLIENTS}:7400",
            "--join",
            "10.0.0.1:7400,10.0.0.2:7400",
            "--join-token-file",
            tmp_path / "token",
            *off,
        ],
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )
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
    first.flags = (*flags[:at], *flags[at + 2 :])
    first.start(wait=False)
    assert first.process.wait(30) == 1
    assert "--join" in first.tail(), first.tail()
    cluster.network.isolate(first.number)
    first.flags = flags
    first.start(wait=False)
    until(lambda: "waiting for a hub" in first.tail(), "the node looks for its hub")
    time.sleep(3)
    assert first.admin("/health/ready")[0] == 503


def test_hanging_leader_is_replaced_and_returns_no_stale_twin(cluster, device):
    former = find_leader(cluster, device)
    registry = cluster.registry
    reader = connect_https(cluster, former.address, 30)

    def request_twin():
        token = sas.token(registry.hostname, registry.key, registry.policy)
        reader.request("GET", f"/twins/{device.id}?api-version=2021-04-12", headers={"Authorization": token})

    request_twin()
    assert json.load(reader.getresponse())["tags"] == {}
    former.pause()
    until_taken_over(cluster, device, former)
    # Longer than every timeout between the nodes.
    end = time.monotonic() + float(os.environ.get("IRONHUB_HANG_SECONDS", "60"))
    while time.monotonic() < end:
        # The load balancer takes a moment to notice that the node hangs.
        until(lambda: send(device) == 204, "the hub stays available", 10)
        time.sleep(1)
    registry.update_twin(device, {"tags": {"changed": True}})
    # The node finds this request when it continues, before it has heard of a new leader.
    request_twin()
    former.resume()
    # The isolation time may have passed, and then the node closes the connection.
    with contextlib.suppress(ConnectionError, ssl.SSLError):
        response = reader.getresponse()
        assert response.status == 503 or json.load(response)["tags"] == {"changed": True}
    cluster.until_whole("the node continues")
    until(lambda: send(device, address=former.address) == 204, "the node serves clients again")


@pytest.mark.parametrize("receives, sends", [(False, False), (True, False), (False, True)])
def test_isolated_leader_refuses_and_closes_its_clients(cluster, device, receives, sends):
    former = find_leader(cluster, device)

    def isolate():
        for other in cluster.others(former):
            if not receives:
                cluster.network.cut(other.number, former.number)
            if not sends:
                cluster.network.cut(former.number, other.number)
        until_taken_over(cluster, device, former)
        until(lambda: former.admin("/health/ready")[0] == 503, "the isolated node is not ready", TAKEOVER)
        assert send(device, address=former.address) in (0, 503), "a node without a majority must not acknowledge writes"

    async def run():
        idle = await connect(cluster.device(f"{device.id}-idle"), former)
        await asyncio.to_thread(isolate)
        await idle.until_closed()

    asyncio.run(run())


def test_nodes_stay_ready_when_a_link_of_the_system_leader_is_cut(cluster):
    former = cluster.leader()
    cut_off, middle = cluster.others(former)
    cluster.network.cut(former.number, cut_off.number)
    cluster.network.cut(cut_off.number, former.number)

    def is_repaired():
        assert [machine.admin("/health/ready")[0] for machine in (former, cut_off, middle)] == [200] * 3
        return set(cluster.leaders([cut_off, middle])) == {middle}

    until(is_repaired, f"node {middle.number} leads all partitions")
    assert cluster.command("node", "can-stop", middle.number, machine=middle, check=False).returncode == 1


def test_flapping_link_loses_nothing(cluster, device):
    cluster.network.flap(find_leader(cluster, device).number, down=1.2)
    statuses = []
    with ThreadPoolExecutor(40) as threads:
        # The messages go to all nodes, and span several failures of the link.
        for number in range(40):
            statuses.append(threads.submit(send, device, str(number).encode(), cluster.machines[number % 3].address))
            time.sleep(0.15)
    accepted = [number for number, status in enumerate(statuses) if status.result() == 204]
    cluster.heal()
    cluster.until_whole("the link works again")
    assert len(accepted) > 10
    stored = [int(eventhub.body(event)) for event in eventhub.of_device(eventhub.read_all(cluster), device.id)]
    assert set(accepted) <= set(stored)


@pytest.mark.parametrize(
    "fail",
    [lambda disk: disk.fill(0), lambda disk: disk.slow_down(0.9), lambda disk: disk.freeze()],
    ids=["full", "slow", "hanging"],
)
def test_node_with_a_bad_disk_hands_over_its_leaders(cluster, device, fail):
    former = find_leader(cluster, device)
    fail(former.disk)
    until_taken_over(cluster, device, former, 20)


def test_clients_are_not_refused_while_a_node_with_a_full_disk_hands_over(cluster, device):
    former = find_leader(cluster, device)

    def fail():
        former.disk.fill(0)
        until_taken_over(cluster, device, former, 20)

    async def publish(client, handover):
        # Large messages use up the room of the log before the node has measured its disk.
        while not handover.done():
            await client.send_acked(device.topic, "x" * 200_000)

    def change_twin(handover):
        while not handover.done():
            answer = cluster.registry.request("PATCH", f"/twins/{device.id}", {"tags": {"time": time.time()}})
            assert "disk full" not in answer.text, answer

    async def run():
        client = await connect(device, cluster.others(former)[0])
        handover = asyncio.ensure_future(asyncio.to_thread(fail))
        await asyncio.gather(
            handover, asyncio.to_thread(change_twin, handover), *(publish(client, handover) for _ in range(4))
        )

    asyncio.run(run())


def test_node_starts_and_votes_on_a_full_disk(cluster):
    full = cluster.follower()
    full.kill()
    full.disk.fill(0)
    full.start()
    former = cluster.others(full)[0]
    former.kill()
    until(lambda: cluster.is_replaced(former), lambda: f"two nodes elect leaders\n{cluster.tail()}")


def test_nothing_expires_early_when_a_clock_jumps(cluster, device):
    # The leader of the device's partition decides when its event and its command expire.
    former = find_leader(cluster, device)
    assert send(device, b"kept") == 204
    answer = cluster.registry.request("POST", f"/devices/{device.id}/messages/deviceBound", b"command")
    assert answer.status < 300, answer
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
    assert [eventhub.body(event) for event in stored][-2:] == [b"-1", b"kept"]


def until_good(cluster):
    """Waits until `ironhub cluster status` exits with 0."""
    until(lambda: cluster.command("cluster", "status", check=False).returncode == 0, "the status is good", 120)


def test_two_nodes_continue_when_all_lose_power_after_a_change_of_replicas(cluster, device):
    replaced = cluster.follower()
    replaced.lose_disk()
    replaced.start(wait=False)
    cluster.until_whole("a lost disk")
    until_good(cluster)
    away = cluster.others(replaced)[0]
    for machine in cluster.machines:
        machine.cut_power()
    for machine in cluster.others(away):
        machine.start(wait=False)
    until(
        lambda: cluster.is_replaced(away) and send(device) == 204, lambda: f"two nodes continue\n{cluster.tail()}", 30
    )


def test_node_with_an_older_copy_of_its_disk_gets_new_replicas(cluster, device):
    old = cluster.follower()
    old.stop()
    copy = cluster.directory / "copy"
    shutil.copytree(old.data, copy)
    old.start(wait=False)
    cluster.until_whole("a restart")
    # The copy is outdated only if it lacks a write that its node has confirmed. Without the third node, a write needs that.
    second, third = cluster.others(old)
    third.pause()
    until(lambda: send(device, address=second.address) == 204, "two nodes store a message")
    third.resume()
    old.kill()
    shutil.rmtree(old.data)
    shutil.move(copy, old.data)
    old.start(wait=False)
    until(
        lambda: "set back" in old.log.read_text(errors="replace"),
        lambda: f"the node notices its old disk\n{cluster.tail()}",
    )
    cluster.until_whole("an older copy of a disk")
    until_good(cluster)
    assert cluster.verify().returncode == 0


def test_node_with_writes_that_an_old_disk_has_undone_is_replaced_and_reported(cluster, device):
    old, witness, lagging = cluster.machines
    configuration = {"id": "undone", "content": {"deviceContent": {"properties.desired.a": 1}}, "targetCondition": ""}
    call(cluster, "PUT", "/configurations/undone", configuration)
    account = create_account(cluster, "undone", "undone/#")
    TopicClient(cluster, account).subscribe("undone/first")
    cluster.verify()
    lagging.kill()
    old.kill()
    old.disk.copy()
    old.start(wait=False)
    for _ in range(10):
        until(lambda: send(device, b"lost", witness.address) == 204, "two nodes store a message")

    def is_changed():
        with contextlib.suppress(OSError, http.client.HTTPException):
            return (
                cluster.registry.request("PUT", "/configurations/undone", configuration, {"If-Match": "*"}).status
                == 200
            )

    until(is_changed, "two nodes store a change of the system partition")
    witness.kill()
    old.kill()
    old.disk.set_back()
    for machine in (old, lagging):
        machine.start(wait=False)
    until(lambda: send(device, b"new", old.address) == 204, "the two other nodes store a message", 60)
    witness.start(wait=False)
    until(lambda: "contradicts the leader" in witness.log.read_text(errors="replace"), cluster.tail)
    cluster.until_whole("two histories")
    until(lambda: "old disk" in cluster.command("status", check=False).stdout, "the loss is a problem")
    until_good(cluster)
    cluster.verify()
    assert {eventhub.body(event) for event in eventhub.of_device(eventhub.read_all(cluster), device.id)} == {b"new"}

    def has_jumped():
        assert send(device, b"later") == 204
        last = eventhub.of_device(eventhub.read_all(cluster), device.id)[-1]
        twin = cluster.registry.request("GET", f"/twins/{device.id}").json
        return last["sequence"] > 1_000_000 and twin["properties"]["desired"]["$version"] > 1_000_000

    def read_etag():
        return int(base64.b64decode(call(cluster, "GET", "/configurations/undone")["etag"]))

    until(has_jumped, "the numbers are above those of the lost history")
    until(lambda: read_etag() > 1_000_000, "the ETag is above those of the lost history")
    call(cluster, "POST", f"/devices/{device.id}/messages/deviceBound", b"command")
    assert int(HttpsDevice(device).take()[1]["iothub-sequencenumber"]) > 1_000_000
    clients = [TopicClient(cluster, account, f"undone-{number}") for number in range(8)]
    for client in clients:
        client.subscribe("undone/later")
    for number, client in enumerate(clients):
        client.publish("undone/later", str(number))
    for client in clients:
        assert sorted(int(client.messages.get(timeout=60).payload) for _ in clients) == list(range(8))
        client.close()
    cluster.verify()


def recover(machine, *options):
    """Runs `ironhub cluster recover` on the data of a stopped node."""
    command = [os.environ["IRONHUB_BIN"], "cluster", "recover", "--data-dir", machine.data, "--json", *options]
    done = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
    assert done.returncode == 0, f"{done.stdout}{done.stderr}\n{machine.tail()}"
    return json.loads(done.stdout)


def test_operator_continues_with_the_last_disk(cluster, device):
    assert send(device, b"before") == 204
    survivor = cluster.follower()
    lost = cluster.others(survivor)
    # The survivor may lack the last write. The comparison waits until all replicas have applied it.
    cluster.verify()
    survivor.kill()
    assert recover(survivor)["recovered"] is False
    outcome = recover(survivor, "--yes")
    assert outcome["recovered"] and outcome["lost_nodes"] == [machine.number for machine in lost]
    # The other nodes still run the old hub, and have the majority of the join list.
    survivor.start(wait=False)
    until(lambda: "belongs to another hub" in survivor.admin("/health/ready")[1], "the survivor notices the old hub")
    until(lambda: all(machine.ready() for machine in lost), "the old hub stays ready")
    assert not survivor.ready()
    for machine in lost:
        machine.lose_disk()
    until(survivor.ready, "the survivor is ready without the old hub")
    until(lambda: send(device, b"alone", survivor.address) == 204, "the survivor serves clients")
    for machine in lost:
        machine.start(wait=False)
    cluster.until_whole("the others join with new disks")
    assert send(device, b"after") == 204
    stored = eventhub.of_device(eventhub.read_all(cluster), device.id)
    assert [eventhub.body(event) for event in stored] == [b"before", b"alone", b"after"]
