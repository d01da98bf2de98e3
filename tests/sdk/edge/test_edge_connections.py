"""`$edgeHub` connects devices and modules below it with its own token, over MQTT and AMQP."""

import asyncio
import base64
import itertools
import json

import pytest

from edge import Gateway, new_keys
from mqtt import Mqtt
from raw_device import Twin
from raw_link import ACCEPTED
from raw_message import message
from raw_mqtt import MqttDevice
from test_edge import SPECIAL
from test_revocation import wait_for_close

numbers = itertools.count(1)


@pytest.fixture
def tree(hub):
    """The gateways `top` and below it `below`, each with a child, and `other` beside them."""

    class Tree:
        number = next(numbers)
        top = Gateway(hub, f"top-{number}")
        below = Gateway(hub, f"below-{number}", parentScopes=[top.scope])
        other = Gateway(hub, f"other-{number}")
        leaf = hub.device(f"leaf-{number}", deviceScope=top.scope)
        deep = hub.device(f"deep-{number}", deviceScope=below.scope)
        temp = top.device.add_module("temp")

    return Tree


async def code(client):
    """The return code of a CONNECT with the identity's user name and the gateway's token."""
    mqtt = await Mqtt.open(client.hub)
    mqtt.send_connect(client.id, client.user, client.token(), clean=False, keep_alive=300)
    found = await mqtt.return_code()
    await mqtt.disconnect()
    return found


def allowed(tree):
    """What `top` may connect."""
    top, below = tree.top, tree.below
    return [f"{top.id}/temp", f"{top.id}/$edgeAgent", tree.leaf.id, below.id, f"{below.id}/$edgeHub", tree.deep.id]


def refused(tree):
    """(gateway, identity, chain) that are next to it."""
    top, below, other = tree.top, tree.below, tree.other
    return [
        (top, top.id, None),
        (top, other.id, None),
        (top, f"{other.id}/$edgeHub", None),
        (top, f"{tree.leaf.id}/none", None),
        (top, "nobody", None),
        (below, tree.leaf.id, None),
        (below, f"{top.id}/temp", None),
        (below, top.id, None),
        (other, tree.leaf.id, f"{tree.leaf.id};{top.id};{other.id}"),
    ]


def event(events, client, number=0):
    found = events.wait_for(client.id.partition("/")[0], number + 1)[number]
    return base64.b64decode(found["body"]), found["system"]


async def test_edge_hub_connects_identities_below_it_over_mqtt(hub, tree, events):
    for identity in allowed(tree):
        client = await MqttDevice.login(tree.top.behind(identity), clean=False, keep_alive=300)
        await client.send_acked(client.device.topic, f"from {identity}")
        await client.disconnect()
    for gateway, identity, chain in refused(tree):
        assert await code(gateway.behind(identity, chain)) == 5, (gateway.id, identity)
    body, system = await asyncio.to_thread(event, events, tree.top.behind(tree.leaf.id))
    assert (body, system["iothub-connection-device-id"]) == (f"from {tree.leaf.id}".encode(), tree.leaf.id)
    assert json.loads(system["iothub-connection-auth-method"])["scope"] == "device"
    assert system["iothub-connection-auth-generation-id"] == tree.leaf.record["generationId"]
    body, system = await asyncio.to_thread(event, events, tree.top.behind(f"{tree.top.id}/temp"))
    assert (body, system["iothub-connection-module-id"]) == (f"from {tree.top.id}/temp".encode(), "temp")


async def test_session_through_a_gateway_has_twin_and_methods(hub, tree):
    client = await MqttDevice.login(tree.top.behind(tree.leaf.id))
    await client.subscribe("$iothub/twin/res/#", "$iothub/methods/POST/#")
    assert (await client.patch({"through": "gateway"}))[0] == 204
    assert (await client.get())["reported"]["through"] == "gateway"
    call = asyncio.create_task(asyncio.to_thread(hub.registry.invoke, tree.leaf, "ping", {"a": 1}, connect=10))
    topic, payload, _, _ = await client.message("$iothub/methods/POST/ping/")
    assert json.loads(payload) == {"a": 1}
    client.publish(f"$iothub/methods/res/200/{topic.rpartition('/')[2]}", b'"pong"', qos=0)
    assert (await call).json == {"status": 200, "payload": "pong"}
    await client.disconnect()


async def test_edge_hub_connects_identities_below_it_over_amqp(hub, tree, events):
    top = tree.top
    session, statuses = await top.amqp(f"{top.id}/$edgeHub", *allowed(tree))
    assert statuses == [200] * 7
    for identity in allowed(tree):
        client = top.behind(identity)
        link = await session.sender(client.address + "/messages/events", properties=client.properties)
        assert (await link.send(message(f"over AMQP {identity}".encode()))).descriptor == ACCEPTED
    body, _ = await asyncio.to_thread(event, events, top.behind(tree.deep.id))
    assert body == f"over AMQP {tree.deep.id}".encode()
    leaf = top.behind(tree.leaf.id)
    receiver = await session.receiver(leaf.address + "/twin", properties=leaf.properties)
    twin = Twin(await session.sender(leaf.address + "/twin", properties=leaf.properties), receiver)
    assert (await twin.patch({"over": "AMQP"}))[0] == 204
    # A token is renewed for each identity, and its links stay.
    assert await top.put(session.cbs, tree.leaf.id) == 200
    assert (await twin.get())["reported"]["over"] == "AMQP"
    await session.connection.close()
    for gateway, identity, _ in refused(tree):
        session, [status] = await gateway.amqp(identity)
        # The token is valid for $edgeHub itself, but it opens no links of other identities.
        assert status == (200 if identity == gateway.id else 401), (gateway.id, identity)
        address = gateway.behind(identity).address + "/messages/events"
        _, (condition, _) = await session.sender(address, refused=True)
        assert condition == "amqp:unauthorized-access"
        await session.connection.close()


@pytest.mark.parametrize("name", SPECIAL)
async def test_connections_of_gateways_with_special_characters_in_their_ids(hub, name):
    top = Gateway(hub, f"{name}-top")
    below = Gateway(hub, f"{name}-below", parentScopes=[top.scope])
    leaf = hub.device(f"{name}#leaf?%24", deviceScope=below.scope)
    top.device.add_module("m:1")
    own = f"{top.id}/$edgeHub"
    allowed = [own, f"{top.id}/m:1", below.id, f"{below.id}/$edgeHub", leaf.id]
    session, statuses = await top.amqp(*allowed)
    assert statuses == [200] * len(allowed)
    for identity in allowed:
        client = top.behind(identity)
        link = await session.sender(client.address + "/messages/events", properties=client.properties)
        assert (await link.send(message(b"x"))).descriptor == ACCEPTED
        assert await code(client) == 0, identity
    await session.connection.close()
    assert await code(below.behind(top.id)) == 5


async def test_edge_hub_token_is_refused_for_other_requests(hub, tree):
    top, leaf = tree.top, tree.leaf
    for method, path in [
        ("GET", f"/devices/{leaf.id}"),
        ("GET", f"/devices/{leaf.id}/modules"),
        ("GET", f"/twins/{leaf.id}"),
        ("POST", f"/devices/{leaf.id}/messages/events"),
        ("GET", f"/devices/{leaf.id}/messages/deviceBound"),
        ("POST", f"/devices/{leaf.id}/files"),
        ("GET", f"/devices/{top.id}"),
        ("GET", "/devices"),
        ("GET", f"/devices/{top.id}/modules"),
        ("DELETE", f"/devices/{top.id}/modules/temp"),
    ]:
        body = b"{}" if method == "POST" else None
        answer = await asyncio.to_thread(hub.registry.request, method, path, body, None, top.service_token())
        assert answer.status == 401, (method, path, answer)


def disable(hub, device):
    assert hub.registry.update(hub.registry.get(device).json, status="disabled").status == 200


def move(hub, device, **scopes):
    assert hub.registry.update(hub.registry.get(device).json, **scopes).status == 200


CHANGES = {
    "the gateway is disabled": lambda hub, tree: disable(hub, tree.top.id),
    "the gateway is deleted": lambda hub, tree: hub.registry.delete(tree.top.id),
    "the gateway has a new key": lambda hub, tree: tree.top.update("$edgeHub", new_keys()),
    "a gateway between is disabled": lambda hub, tree: disable(hub, tree.below.id),
    "a gateway between has another parent": lambda hub, tree: move(hub, tree.below.id, parentScopes=[tree.other.scope]),
    "the child is disabled": lambda hub, tree: disable(hub, tree.deep.id),
    "the child has another parent": lambda hub, tree: move(hub, tree.deep.id, deviceScope=tree.other.scope),
    "the child has no parent": lambda hub, tree: move(hub, tree.deep.id, deviceScope=""),
}


@pytest.mark.parametrize("change", CHANGES)
async def test_sessions_end_when_the_gateway_loses_its_permission(hub, tree, change):
    top, deep = tree.top, tree.deep
    mqtt = await MqttDevice.login(top.behind(deep.id))
    stays = await MqttDevice.login(tree.leaf)
    module = f"{tree.below.id}/$edgeAgent"
    session, statuses = await top.amqp(module)
    assert statuses == [200]
    link = await session.sender(top.behind(module).address + "/messages/events")
    await asyncio.to_thread(CHANGES[change], hub, tree)
    await wait_for_close(mqtt, change)
    assert await code(top.behind(deep.id)) == 5
    if change.startswith("the child"):
        assert not link.detached.done()
    else:
        await wait_for_close(session.connection, change)
    # Direct connections are not affected.
    await stays.ping()
    await stays.disconnect()


async def test_sessions_survive_a_restart_of_the_runtime(hub, tree):
    client = await MqttDevice.login(tree.top.behind(tree.leaf.id))
    status, _ = await asyncio.to_thread(tree.top.update, "$edgeHub", tree.top.keys)
    assert status == 200
    await client.send_acked(client.device.topic, "still here")
    await client.disconnect()
