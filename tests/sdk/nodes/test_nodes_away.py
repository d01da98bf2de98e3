"""Nodes that are drained, paused, alone or dead: their leaders move, and they give no outdated answers."""

import asyncio
import http.client
import socket

import pytest

import eventhub
from adapters import Stream, proto
from chosen_nodes import NUMBERS, ChosenNodesHub, on_node
from eventhub import Receiver
from mqtt import Mqtt
from raw_device import RawDevice
from raw_http import Http
from raw_websocket import PONG, WebSocket
from three_nodes import NODES, leader
from waiting import until
from streams import abort

# The default is 10.
ISOLATION_SECONDS = 3
NOT_ATTACHED = 404103


class HUB(ChosenNodesHub):
    def __init__(self, data, log, *flags):
        super().__init__(data, log, *flags, env={"IRONHUB_CLUSTER_ISOLATION_SECONDS": str(ISOLATION_SECONDS)})


@pytest.fixture(scope="module")
def devices(hub):
    """A device of each partition, by the id of the partition in `GET /cluster`."""
    created = {device.id: device for device in (hub.device(f"spread-{number}") for number in range(16))}
    for device in created.values():
        eventhub.send(device, 1)
    events = eventhub.read_all(hub)
    partitions = hub.nodes[0].status()["partitions"]
    return {one["id"]: created[events[one["event_partition"]][0]["device"]] for one in partitions if one["id"]}


@pytest.fixture
def roles(hub, devices):
    """The number of the node that leads the first device partition, and those of the other nodes."""
    number = until(lambda: leader(hub.nodes, 1), "a leader of the first device partition").number
    yield number, [other for other in NUMBERS if other != number]
    hub.start()


async def test_drained_node_leads_nothing_and_keeps_its_clients(hub, devices, roles):
    number, others = roles
    clients = {device: await Mqtt.connect(on_node(device, number)) for device in devices.values()}
    hub.at(others[0]).until_succeeds("node", "drain", number, "--wait")
    try:
        assert until(hub.count_leaders, "a leader of each partition")[number - 1] == 0
        for device, client in clients.items():
            await client.send_acked(device.topic, "drained")
            await client.disconnect()
    finally:
        hub.at(others[1]).until_succeeds("node", "undrain", number)


def test_the_status_of_the_cluster_fails_as_soon_as_a_node_is_dead(hub, roles):
    number, others = roles
    for other in others:
        hub.at(other).until_succeeds("cluster", "status")
    hub.nodes[number - 1].kill()
    for other in others:
        result = hub.at(other).run("cluster", "status")
        assert result.returncode == 1, result.stdout


def cork(writer):
    """Sends all further data in one segment, when the connection ends. Many small segments can fill the receive buffer of a paused
    node. The end of the connection then arrives only after the node has read the login, and the node cannot know of it in time."""
    writer.get_extra_info("socket").setsockopt(socket.IPPROTO_TCP, socket.TCP_CORK, 1)


async def prepare_mqtt_login(device):
    """Connects, and returns a function that sends a login and gives it up."""
    client = await Mqtt.open(device.hub)

    async def give_up():
        client.send_connect(device.id, device.user, device.token())
        abort(client.writer)

    return give_up


async def prepare_websocket_login(device):
    """The node needs several turns to reach the end of this connection."""
    stream = await WebSocket.open(device.hub, "mqtt")

    async def give_up():
        cork(stream.writer)
        Mqtt(stream, stream).send_connect(device.id, device.user, device.token())
        for _ in range(2000):
            stream.writer.write(stream.frame(PONG, b""))
        abort(stream.writer)

    return give_up


async def prepare_amqp_login(device):
    """The node needs several turns for this one, too."""
    client = await RawDevice.connect(device)

    async def give_up():
        cork(client.connection.writer)
        attach = asyncio.create_task(client.telemetry())
        await asyncio.sleep(0)
        for _ in range(2000):
            client.connection.send_frame(0, b"")
        client.connection.abort()
        attach.cancel()

    return give_up


@pytest.mark.parametrize("prepare", [prepare_mqtt_login, prepare_websocket_login, prepare_amqp_login])
async def test_login_that_its_device_has_given_up_does_not_close_the_next_connection(hub, devices, roles, prepare):
    number, others = roles
    device = devices[1]
    attempts = [await prepare(on_node(device, others[0])) for _ in range(8)]
    with hub.pause(others[0]):
        for give_up in attempts:
            await give_up()
        second = await Mqtt.connect(on_node(device, number))
    # The node handles this login after those that it has found in its sockets.
    later = await Mqtt.connect(on_node(devices[2], others[0]))
    await later.send_acked(devices[2].topic, "later")
    await second.send_acked(device.topic, "still connected")
    for client in (later, second):
        await client.disconnect()


def test_login_that_its_adapter_has_given_up_opens_no_session(hub, devices, roles):
    number, others = roles
    device = devices[1]
    node = hub.nodes[others[0] - 1]
    module = device.add_module("given-up")

    def count_logins():
        lines = node.admin("/metrics")[1].splitlines()
        return sum(
            float(line.split()[-1]) for line in lines if line.startswith('ironhub_connects_total{protocol="gateway"')
        )

    first, second = (Stream(hub, address=f"{node.address}:7443") for _ in range(2))
    for stream in (first, second):
        stream.send(device.id, b"the stream has logged in", expect=NOT_ATTACHED)
    before = count_logins()
    with hub.pause(number):
        first.post(
            first.request(
                f"{device.id}/{module.module}", attach=proto.Attach(credentials=proto.Credentials(key=module.primary))
            )
        )
        first.send(device.id, b"the hub has begun the login", expect=NOT_ATTACHED)
        first.close()
        until(
            lambda: "ironhub_gateway_streams 1\n" in node.admin("/metrics")[1],
            "the end of the first stream and of its tasks",
        )
        hub.until_led(1, others)
        second.attach(device)
        second.send(device.id, b"after both logins")
        assert count_logins() == before + 1
    second.close()


async def test_paused_leader_returns_no_stale_data_and_its_session_is_fenced(hub, devices, roles):
    number, others = roles
    device, token = devices[1], hub.registry.token()
    older = await Mqtt.connect(on_node(device, number))
    paths = [f"/twins/{device.id}", f"/devices/{device.id}", "/statistics/devices"]
    connections = [await Http.open(hub.at(number)) for _ in paths]
    with hub.pause(number):
        for partition in (0, *devices):
            hub.until_led(partition, others)
        registry = hub.at(others[0]).registry
        newer = await Mqtt.connect(on_node(device, others[1]))
        registry.update_twin(device, {"tags": {"changed": True}})
        assert registry.request("POST", f"/devices/{device.id}/messages/deviceBound", b"x").status == 204
        registry.create("created-during-the-pause")
        current = [registry.request("GET", path).json for path in paths]
        # The node finds these requests in its sockets before it learns of the new leaders.
        stale = older.publish(device.topic, "stale")
        for path, connection in zip(paths, connections):
            connection.head("GET", f"{path}?api-version=2021-04-12", Authorization=token)
    for connection, expected, field in zip(
        connections, current, ("tags", "cloudToDeviceMessageCount", "totalDeviceCount")
    ):
        answer = await connection.answer()
        assert answer is None or answer.status == 503 or answer.json[field] == expected[field], answer
    await older.until_closed()
    assert isinstance(stale.exception(), ConnectionError), "the older connection got a PUBACK"
    hub.start()
    await newer.send_acked(device.topic, "current")
    assert hub.at(number).registry.twin(device)["connectionState"] == "Connected"
    assert b"stale" not in map(eventhub.body, eventhub.of_device(eventhub.read_all(hub), device.id))
    await newer.disconnect()


def read_status(registry, method, path, body=None):
    """Returns the status of a request, or 503 if the node closes the connection."""
    try:
        return registry.request(method, path, body).status
    except (OSError, http.client.HTTPException):
        return 503


async def test_node_without_the_majority_acknowledges_nothing_and_closes_its_clients(hub, devices, roles):
    number, others = roles
    device, registry = devices[1], hub.at(number).registry
    client = await Mqtt.connect(on_node(device, number))
    with hub.pause(*others):
        sent = client.publish(device.topic, "alone")
        write = asyncio.create_task(
            asyncio.to_thread(read_status, registry, "PATCH", f"/twins/{device.id}", {"tags": {"alone": 1}})
        )
        items = [{"id": "created-alone", "importMode": "create"}]
        bulk = asyncio.create_task(asyncio.to_thread(read_status, registry, "POST", "/devices", items))
        # With the default, the connection would stay open for longer.
        await client.until_closed(3 * ISOLATION_SECONDS)
        assert isinstance(sent.exception(), ConnectionError), "the message got a PUBACK"
        assert await write in (500, 503)
        assert await bulk in (500, 503)
        assert read_status(registry, "GET", f"/twins/{device.id}") == 503
        assert hub.nodes[number - 1].admin("/health/ready")[0] == 503


async def test_clients_of_a_dead_node_are_released_and_it_gets_leaders_again(hub, devices, roles):
    number, others = roles
    registry = hub.at(others[0]).registry
    total = registry.request("GET", "/statistics/devices").json["totalDeviceCount"]
    for device in devices.values():
        await Mqtt.connect(on_node(device, number))
    receivers = [Receiver(hub.at(number), partition, owner_level=2) for partition in "0123"]
    try:
        for receiver in receivers:
            receiver.wait_for(1)
        hub.nodes[number - 1].kill()
        # Some partitions have no leader now.
        count = registry.request("POST", "/devices/query", {"query": "SELECT COUNT() AS n FROM devices"})
        assert count.status == 503 or count.json == [{"n": total}], count
        until(
            lambda: all(registry.twin(device)["connectionState"] == "Disconnected" for device in devices.values()),
            "the devices of the dead node are disconnected",
        )
        eventhub.close_all(receivers)
        for partition in "0123":
            receivers.append(
                until(
                    lambda partition=partition: eventhub.try_to_receive(
                        Receiver(hub.at(others[1]), partition, owner_level=1)
                    ),
                    "the end of the higher epoch",
                )
            )
        clients = {
            device: await Mqtt.connect(on_node(device, other)) for device, other in zip(devices.values(), others * 2)
        }
        hub.start()
        hub.until_spread()
        for device, client in clients.items():
            await client.send_acked(device.topic, "still connected")
        assert not any(receiver.errors for receiver in receivers[4:])
    finally:
        eventhub.close_all(receivers)


def test_all_nodes_start_while_the_system_leader_replaces_the_certificates(hub, device):
    for node in hub.nodes:
        node.kill()
        node.flags = tuple(flag + ",new.example" if flag == ",".join(NODES) else flag for flag in node.flags)
    hub.start()
    for number in NUMBERS:
        assert hub.at(number).registry.get(device.id).status == 200


def test_the_summary_of_troubles_names_a_paused_node(hub, devices, roles):
    number, others = roles
    with hub.pause(number):
        for partition in (0, *devices):
            hub.until_led(partition, others)
        summary = hub.at(others[0]).registry.request("GET", "/statistics/troubles").json
    assert [missing["node"] for missing in summary["missingNodes"]] == [number]
