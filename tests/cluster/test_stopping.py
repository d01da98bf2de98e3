"""A node that stops closes its connections gradually. A node that only hands over its leaders keeps them."""

import asyncio
import ssl
import time
from concurrent.futures import FIRST_COMPLETED, ThreadPoolExecutor, wait

import pytest

import eventhub
from cluster import Cluster
from mqtt import Mqtt
from raw_amqp import Amqp
from raw_device import Cbs
from waiting import until

IDLE = 60
PER_SECOND = 20
WILL = "the device has failed"


def start_cluster(directory, *flags):
    return Cluster(directory, "--hub-partitions", "4", "--limits-disconnects-per-second", str(PER_SECOND), *flags)


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with start_cluster(tmp_path_factory.mktemp("stopping")) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def devices(cluster):
    return [cluster.device(f"device-{number}") for number in range(IDLE + 1)]


@pytest.fixture(scope="module")
def amqp_devices(cluster):
    return [cluster.device(f"amqp-{number}") for number in range(6)]


async def connect_all(devices, *machines):
    """Connects devices directly to these nodes, and waits until the connections are idle."""
    clients = [await connect(device, machines[number % len(machines)]) for number, device in enumerate(devices)]
    # The hub regards a client as busy for a second after its last request.
    await asyncio.sleep(1.1)
    return clients


async def connect_amqp(device, machine):
    """Connects a device over AMQP directly to a node."""
    connection = Amqp(*await open_tls(device, machine, 5671))
    assert await connection.authenticate("ANONYMOUS", b"") == 0
    await connection.open()
    cbs = await Cbs.open(await connection.begin())
    assert await cbs.put(f"localhost/devices/{device.id}", device.token()) == 200
    return connection


async def open_tls(device, machine, port):
    context = ssl.create_default_context(cafile=device.hub.ca)
    return await asyncio.open_connection(machine.address, port, ssl=context, server_hostname="localhost")


async def connect(device, machine):
    client = Mqtt(*await open_tls(device, machine, 8883))
    client.send_connect(device.id, device.user, device.token(), will={"topic": device.topic, "payload": WILL})
    assert await client.return_code() == 0
    return client


async def closing_times(clients, start):
    async def closed(client):
        await client.closed.wait()
        return time.monotonic() - start

    return sorted(await asyncio.gather(*map(closed, clients)))


def check_rate(times):
    """Checks that connections were closed one after the other. The last one may be late, but none can be early."""
    early = [(number, at) for number, at in enumerate(times) if at < number / PER_SECOND * 0.9 - 0.1]
    assert not early, f"closed too early: {early}, of {times}"
    assert times[-1] < 20, times


def stop_with_clients(cluster, machine, devices, amqp_devices):
    """Stops a node, checks how it closes its clients, and starts it again. Returns the number of messages that it acknowledged
    while it stopped."""

    async def run():
        amqp = [await connect_amqp(device, machine) for device in amqp_devices]
        *idle, busy = await connect_all(devices, machine)
        start = time.monotonic()
        machine.process.terminate()
        times = asyncio.create_task(closing_times(idle, start))
        acknowledged = 0
        while not busy.closed.is_set():
            try:
                await asyncio.wait_for(busy.publish(devices[-1].topic, "x"), 5)
                acknowledged += 1
            except (OSError, EOFError, AssertionError, TimeoutError, asyncio.CancelledError):
                break
            await asyncio.sleep(0.01)
        check_rate(await times)
        errors = [await connection.until_closed() for connection in amqp]
        assert all(error and error[0] == "amqp:connection:forced" for error in errors), errors
        return acknowledged

    acknowledged = asyncio.run(run())
    with pytest.raises(OSError):
        asyncio.run(connect(devices[0], machine))
    events = eventhub.of_device(eventhub.read_all(cluster), devices[0].id)
    assert WILL.encode() not in [eventhub.body(event) for event in events], "the device has not failed"
    until(lambda: not machine.alive(), "the node has stopped", 20)
    assert machine.process.returncode == 0, machine.tail()
    machine.start(wait=False)
    return acknowledged


def test_stopping_node_closes_idle_connections_gradually(cluster, devices, amqp_devices):
    cluster.until_balanced()
    assert stop_with_clients(cluster, cluster.leader(), devices, amqp_devices) > 0, (
        "the node serves its clients until their turn"
    )


def test_two_nodes_that_stop_at_the_same_time_take_turns(cluster):
    """Kubernetes can replace two nodes at once. The second one waits until the first has returned."""
    cluster.until_whole("the previous test")
    with ThreadPoolExecutor() as threads:

        def prepare(machine):
            return threads.submit(
                cluster.command, "node", "drain", machine.number, "--before-stop", 60, machine=machine
            )

        waiting = {prepare(machine): machine for machine in (cluster.leader(), cluster.follower())}
        (first,), (second,) = wait(waiting, 30, FIRST_COMPLETED)
        first.result()
        machine = waiting[first]
        machine.process.terminate()
        until(lambda: not machine.alive(), "the first node has stopped", 20)
        time.sleep(2)
        assert not second.done(), "both nodes may stop"
        machine.start(wait=False)
        second.result(30)
    waiting[second].process.terminate()
    until(lambda: not waiting[second].alive(), "the second node has stopped", 20)
    waiting[second].start(wait=False)


def test_a_node_that_is_drained_as_soon_as_it_is_ready_stays_drained(cluster):
    """A restart ends the earlier draining of a node. This must not happen after the next one has begun."""
    cluster.until_whole("the previous test")
    machine = cluster.follower()
    assert machine.terminate() == 0, machine.tail()
    machine.start(wait=False)
    until(lambda: machine.admin("/health/ready")[0] == 200, "the node is ready")
    path = f"/cluster/nodes/{machine.number}"
    assert cluster.registry.request("POST", f"{path}/drain?stop=true").status == 200
    time.sleep(2)
    [node] = [it for it in cluster.leader().status()["nodes"] if it["id"] == machine.number]
    assert cluster.registry.request("POST", f"{path}/undrain").status == 200
    assert node["draining"] and node["stop_turn"], node


def test_drained_node_leads_nothing_and_keeps_its_clients(cluster, devices):
    cluster.until_whole("the previous test")
    former = cluster.leader()

    async def run():
        clients = await connect_all(devices, *cluster.machines)
        await asyncio.to_thread(cluster.command, "node", "drain", former.number, "--wait")
        assert former not in cluster.leaders()
        for client, device in zip(clients, devices, strict=True):
            assert not client.closed.is_set()
            await client.send_acked(device.topic, "x")

    asyncio.run(run())
