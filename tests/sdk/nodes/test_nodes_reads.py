"""Each node knows a change when its caller gets the reply, whichever node replied."""

import asyncio
import itertools
import json
import socket
import ssl
from pathlib import Path

import pytest

import eventhub
import sas
from chosen_nodes import NUMBERS, ChosenNodesHub, on_node
from mqtt import Mqtt, packet, text
from raw_amqp import Amqp
from raw_device import Cbs
from raw_events import Consumer
from raw_message import message
from registry import Registry
from routing import health, put, route, send, webhook_routing
from test_query import Identity
from three_nodes import leader
from waiting import LIMIT, until

HUB = ChosenNodesHub
ROUNDS = 6
# Enough for a device in each partition.
DEVICES = 12


@pytest.fixture
def registries(hub):
    """A client of each node. It keeps its connection, so that a read follows a write on another node at once."""
    return [hub.at(number).registry.reuse_connections() for number in NUMBERS]


@pytest.fixture
def routes(hub):
    """Restores the default routes after the test."""
    yield
    put(hub, {})


def take_turns(registries):
    """Returns the number of each round, and the client that writes in it."""
    return zip(range(ROUNDS), itertools.cycle(registries))


def query(registry, text):
    answer = registry.request("POST", "/devices/query", {"query": text})
    assert answer.status == 200, answer
    return answer.json


def test_registry_twins_and_queues_are_current(registries):
    for number, writer in take_turns(registries):
        device = Identity(f"current-{number}")
        record = writer.create(device.id)
        assert [reader.get(device.id).json["etag"] for reader in registries] == [record["etag"]] * 3
        version = writer.update_twin(device, {"tags": {"round": number}})["version"]
        assert [reader.twin(device)["version"] for reader in registries] == [version] * 3
        assert writer.request("POST", f"/devices/{device.id}/messages/deviceBound", b"x").status == 204
        assert [reader.queued(device.id) for reader in registries] == [1] * 3
        assert writer.delete(device.id).status == 204
        assert [reader.get(device.id).status for reader in registries] == [404] * 3


def test_queries_lists_and_counts_include_every_partition(registries):
    others = registries[0].request("GET", "/statistics/devices").json["totalDeviceCount"]
    created = []
    for number, writer in zip(range(DEVICES), itertools.cycle(registries)):
        created.append(writer.create(f"counted-{number:02}")["deviceId"])
        writer.update_twin(Identity(created[-1]), {"tags": {"counted": True}})
        for reader in registries:
            assert (
                sorted(
                    row["deviceId"] for row in query(reader, "SELECT deviceId FROM devices WHERE tags.counted = true")
                )
                == created
            )
            assert query(reader, "SELECT COUNT() AS n FROM devices WHERE tags.counted = true") == [{"n": len(created)}]
            assert reader.request("GET", "/statistics/devices").json["totalDeviceCount"] == others + len(created)
            assert set(created) <= {device["deviceId"] for device in reader.request("GET", "/devices").json}

    found, continuation = [], {}
    for reader in itertools.cycle(registries):
        page = reader.request(
            "POST",
            "/devices/query",
            {"query": "SELECT deviceId FROM devices WHERE tags.counted = true"},
            {"x-ms-max-item-count": "2", **continuation},
        )
        found += [row["deviceId"] for row in page.json]
        continuation = {"x-ms-continuation": page.headers["x-ms-continuation"]}
        if not page.headers["x-ms-continuation"]:
            break
    assert sorted(found) == created, "each node continues the query of another one"


async def test_connections_and_event_positions_are_current(hub, registries):
    clients, stored = [], sum(eventhub.last_numbers(hub).values())
    for number in NUMBERS:
        device = hub.at(number).device(f"present-{number}")
        clients.append(await Mqtt.connect(device))
        await clients[-1].send_acked(device.topic, "x")
        for reader in registries:
            assert reader.twin(device)["connectionState"] == "Connected"
            assert reader.request("GET", "/statistics/service").json == {"connectedDeviceCount": number}
            assert len(reader.request("GET", "/connections").json["connections"]) == number
        assert sum(eventhub.last_numbers(hub.at(number % 3 + 1)).values()) == stored + number
    for client in clients:
        await client.disconnect()


def test_policy_is_in_force_at_the_reply(hub, registries):
    readers = [Registry(hub.ca, "changing", None, registry.hostname).reuse_connections() for registry in registries]
    for _, writer in take_turns(registries):
        key = writer.request("PUT", "/policies/changing", {"rights": "RegistryRead"}).json["primaryKey"]
        for reader in readers:
            reader.key = key
            assert reader.get("nobody").status == 404
        assert writer.request("DELETE", "/policies/changing").status == 204
        for reader in readers:
            assert reader.get("nobody").status == 401
            reader.reused.connection.close()


async def test_route_is_in_force_at_the_reply(hub, registries, routes):
    devices = [hub.at(number).device(f"routed-{number}-{other}") for number in NUMBERS for other in range(3)]
    clients = [await Mqtt.connect(device) for device in devices]
    for number, writer in take_turns(registries):
        document = {
            "routes": [route("all", "DeviceMessages", "events")],
            "enrichments": [{"key": "round", "value": str(number), "endpointNames": ["events"]}],
        }
        assert writer.request("PUT", "/routing", document).status == 200
        await asyncio.gather(*(client.send_acked(device.topic, "x") for device, client in zip(devices, clients)))
    for client in clients:
        await client.disconnect()
    events = eventhub.read_all(hub)
    for device in devices:
        assert [event["app"].get("round") for event in eventhub.of_device(events, device.id)] == list(
            map(str, range(ROUNDS))
        )


def test_setting_is_in_force_at_the_reply(hub, device, registries):
    default = hub.registry.request("GET", "/settings").json["limits"]["profile"]
    # The classic profile permits only 8 KB.
    large = {"properties": {"desired": {"a": ["x" * 1000] * 10}}}
    for _, writer in take_turns(registries):
        for profile, is_permitted in (("classic", False), (default, True)):
            assert writer.request("PATCH", "/settings", {"limits": {"profile": profile}}).status == 200
            for reader in registries:
                assert (reader.request("PATCH", f"/twins/{device.id}", large).status == 200) == is_permitted
                assert reader.request("GET", "/settings").json["limits"]["profile"] == profile
        # A twin that is already too large may keep its size.
        writer.update_twin(device, {"properties": {"desired": {"a": None}}})


async def test_consumer_group_is_in_force_at_the_reply(hub, registries):
    consumers = [await Consumer.connect(hub.at(number)) for number in NUMBERS]
    for number, writer in take_turns(registries):
        group = f"group-{number}"
        assert writer.request("PUT", f"/consumerGroups/{group}").status == 200
        links = [await consumer.receiver(number % 4, group=group) for consumer in consumers]
        assert writer.request("DELETE", f"/consumerGroups/{group}").status == 204
        for consumer, link in zip(consumers, links):
            await consumer.receiver(number % 4, group=group, refused=True)
            await link.until_detached()
    for consumer in consumers:
        await consumer.close()


async def test_endpoint_health_includes_all_partitions_on_every_node(hub, webhook, routes):
    status = [503]
    server = webhook(lambda number, events: status[0])
    put(hub, webhook_routing(server, maxDeliveryCount=100, maxRetryDelayInSeconds=1))
    for number in range(DEVICES):
        await send(hub.device(f"hooked-{number}"), "x")

    def counts():
        return {
            (state["backlog"], state["delivered"]) for state in (health(hub.at(number), "hook") for number in NUMBERS)
        }

    until(lambda: counts() == {(DEVICES, 0)}, lambda: f"the backlog on each node: {counts()}")
    until(
        lambda: all("503" in (health(hub.at(number), "hook")["lastKnownError"] or "") for number in NUMBERS),
        "the error",
    )
    status[0] = 200
    assert len({event["PartitionId"] for event in server.wait_for(DEVICES)}) == 4
    until(lambda: counts() == {(0, DEVICES)}, lambda: f"the deliveries on each node: {counts()}")
    assert len(server.accepted) == DEVICES, "only one node delivers each event"


def log_in(device, context, session=None):
    """Connects over MQTT. Returns the TLS session, and whether the handshake resumed the given one."""
    with socket.create_connection((device.hub.hostname, 8883), LIMIT) as plain:
        # The server name stays the same, as behind a load balancer.
        with context.wrap_socket(plain, server_hostname="localhost", session=session) as connection:
            fields = b"".join(map(text, (device.id, device.user, device.token())))
            connection.sendall(packet(0x10, text("MQTT") + bytes([4, 0xC2, 0, 60]) + fields))
            assert connection.recv(4) == b"\x20\x02\x00\x00", "CONNACK"
            return connection.session, connection.session_reused


@pytest.mark.parametrize("version", [ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3], ids=lambda version: version.name)
def test_tls_ticket_of_one_node_works_on_the_others(hub, device, version):
    context = ssl.create_default_context(cafile=hub.ca)
    context.maximum_version = version
    for issuer, other in itertools.permutations(NUMBERS, 2):
        session, _ = log_in(on_node(device, issuer), context)
        assert log_in(on_node(device, other), context, session)[1], f"the ticket of node {issuer} on node {other}"


def has_old_key(node, name):
    return any(
        key["name"] == name and key["old"] for key in json.loads(node.run("key", "list", "--json").stdout)["keys"]
    )


@pytest.mark.parametrize(("number", "name"), zip(NUMBERS, ("storage", "join-token", "node-ca")))
def test_keys_are_renewed_through_any_node(hub, device, number, name):
    nodes = [hub.at(other) for other in NUMBERS]
    renewal = hub.at(number).run("key", "renew", name)
    assert renewal.returncode == 0, renewal
    assert all(has_old_key(node, name) for node in nodes)
    hub.at(number % 3 + 1).until_succeeds("key", "end", name)
    assert not any(has_old_key(node, name) for node in nodes)
    for other in NUMBERS:
        eventhub.send(on_node(device, other), 1)


def test_all_nodes_present_the_certificate_of_a_new_authority(hub, device):
    old = Path(hub.ca).read_text()
    hub.at(2).until_succeeds("key", "renew", "hub-ca")
    new = until(lambda: Path(hub.ca).read_text().removeprefix(old), "the new authorities in ca.pem")
    hub.at(3).until_succeeds("key", "switch", "hub-ca", "--force")

    def is_trusted(number):
        try:
            return log_in(on_node(device, number), ssl.create_default_context(cadata=new))
        except ssl.SSLCertVerificationError:
            return False

    until(lambda: all(map(is_trusted, NUMBERS)), "the new certificate on all nodes")


async def test_paused_node_accepts_no_message_of_a_policy_that_was_deleted_meanwhile(hub, device):
    number = until(lambda: leader(hub.nodes, 0), "a leader of the system partition").number
    paused, registry = number % 3 + 1, hub.at(number).registry
    key = registry.request("PUT", "/policies/paused", {"rights": "ServiceConnect"}).json["primaryKey"]
    connection = await Amqp.connect(hub.at(paused))
    session = await connection.begin()
    host = hub.at(paused).hostname
    assert await (await Cbs.open(session)).put(host, sas.token(host, key, "paused")) == 200
    sender = await session.sender("/messages/devicebound")
    await sender.send(message(b"before", to=f"/devices/{device.id}/messages/devicebound"))
    with hub.pause(paused):
        assert registry.request("DELETE", "/policies/paused").status == 204
        sent = sender.transfer(message(b"after", to=f"/devices/{device.id}/messages/devicebound"))
    await asyncio.wait_for(asyncio.gather(sent, return_exceptions=True), LIMIT)
    # Ordered behind everything that this node has accepted for the device.
    assert hub.at(paused).registry.request("POST", f"/devices/{device.id}/messages/deviceBound", b"last").status == 204
    assert registry.queued(device.id) == 2
