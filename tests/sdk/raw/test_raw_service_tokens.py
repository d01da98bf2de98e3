"""Tests the tokens and SASL PLAIN logins of services: the forms that clients use, refused tokens, and expiry
(service-protocols.md 1.3 and 3.3)."""

import time
import uuid

import eventhub
import sas
from adapters import metric
from https_device import HttpsDevice
from raw_amqp import Amqp
from raw_codec import Int, Timestamp, ULong
from raw_device import Cbs
from raw_events import token
from raw_link import ACCEPTED
from raw_message import message
from raw_service import FEEDBACK, policy, service_token

PUT = {"operation": "put-token", "type": "servicebus.windows.net:sastoken"}


async def test_token_audiences_of_all_clients_are_accepted(hub):
    connection = await Amqp.connect(hub, None)
    session = await connection.begin()
    cbs = await Cbs.open(session)
    entity = eventhub.entity(hub)
    for audience in [
        "https://localhost",
        "localhost",
        "LOCALHOST",
        "amqps://localhost:5671/",
        f"sb://localhost/{entity}",
        f"sb://localhost/{entity}/consumergroups/$Default",
        f"sb://localhost/{entity}/$management",
        f"sb://localhost/{entity}/ConsumerGroups/$Default/Partitions/0",
        "localhost/messages/events",
        "amqps://localhost/messages/devicebound",
        "sb://localhost/messages/events",
    ]:
        # IoT Hub clients require the status 200, some Event Hubs clients require 202.
        expected = 202 if f"localhost/{entity}" in audience else 200
        for message_id in (ULong(0), uuid.uuid4(), "text"):
            assert await cbs.put(audience, service_token(hub), message_id=message_id) == expected, audience
        extra = {"expiration": Timestamp(int(time.time() + 600) * 1000)}
        assert await cbs.put(audience, token(hub), **extra) == expected, audience
    await connection.close()


async def test_cbs_reply_has_correlation_id_and_to(hub):
    """Checks types, `to` and order (service-protocols.md 3.1, E11 to E13), links with empty source and target, and
    several pairs of links in their own sessions."""
    connection = await Amqp.connect(hub)
    first, second = await connection.begin(), await connection.begin()
    for session, local_address in ((first, None), (second, "somewhere")):
        sender = await session.sender("$cbs", local_address=local_address)
        receiver = await session.receiver("$cbs", local_address=local_address)
        for reply_to in ("cbs", "nowhere at all", None):
            settled = sender.transfer(
                message(
                    value=service_token(hub), app={**PUT, "name": "localhost"}, message_id=ULong(3), reply_to=reply_to
                )
            )
            delivery = await receiver.receive()
            assert settled.done() and settled.result().descriptor == ACCEPTED, "the hub must settle the request first"
            reply = delivery.message
            assert (reply.to, reply.correlation_id) == (reply_to, 3) and type(reply.correlation_id) is ULong
            assert {key: type(value) for key, value in reply.app.items()} == {
                "status-code": Int,
                "status-description": str,
            }
    await connection.close()


async def test_refused_logins_are_counted_for_each_protocol(hub, device):
    """The alert IronhubLoginsRefused depends on it."""

    def counted():
        return {protocol: metric("ironhub.connects.refused.total", protocol=protocol) for protocol in ("amqp", "https")}

    before, wrong = counted(), "A" * 43 + "="
    connection = await Amqp.connect(hub)
    cbs = await Cbs.open(await connection.begin())
    assert await cbs.put("localhost", service_token(hub, expiry=1)) == 401
    assert await cbs.put(f"localhost/devices/{device.id}", device.token(wrong)) == 401
    await connection.close()
    connection = await Amqp.dial(hub)
    assert await connection.authenticate("PLAIN", b"\0nobody@sas.root.localhost\0x") != 0
    assert hub.registry.request("GET", "/devices", authorization=service_token(hub, expiry=1)).status == 401
    assert HttpsDevice(device).request("POST", "/messages/events", b"x", Authorization=device.token(wrong))[0] == 401
    assert counted() == {"amqp": before["amqp"] + 3, "https": before["https"] + 2}


async def test_invalid_tokens_are_refused(hub):
    connection = await Amqp.connect(hub)
    session = await connection.begin()
    cbs = await Cbs.open(session)
    name, key = policy(hub)
    rows = [
        ("expired", service_token(hub, expiry=1), {401}),
        ("other key", sas.token("localhost", "A" * 43 + "=", name), {401}),
        ("other policy's name", sas.token("localhost", key, "iothubowner"), {401}),
        ("unknown policy", sas.token("localhost", key, "nobody"), {401}),
        ("other hub", sas.token("elsewhere.example", key, name), {401}),
        ("truncated", service_token(hub)[:-60], {400, 401}),
        ("empty", "", {400, 401}),
        ("very long", "x" * 40_000, {400, 401}),
    ]
    for label, value, expected in rows:
        status, text = await cbs.ask(value=value, app={**PUT, "name": "localhost"})
        assert status in expected and text, (label, status, text)
    for kind, value, expected in [
        ("jwt", "a.b.c", {400, 401}),
        ("Bearer", "a.b.c", {400, 401}),
        (None, "x", {400, 401}),
    ]:
        app = {"operation": "put-token", "name": "localhost", **({"type": kind} if kind else {})}
        assert (await cbs.ask(value=value, app=app))[0] in expected
    for role, address in [
        ("sender", "/messages/devicebound"),
        ("receiver", FEEDBACK),
        ("receiver", f"{eventhub.entity(hub)}/ConsumerGroups/$Default/Partitions/0"),
    ]:
        closed, error = await getattr(session, role)(address, refused=True)
        assert closed and error[0] == "amqp:unauthorized-access", (address, error)
    # A token with a narrow scope is accepted, but only authorizes that part of the hub.
    assert await cbs.put("localhost", service_token(hub, "localhost/messages/events")) == 200
    closed, error = await session.sender("/messages/devicebound", name="scoped", refused=True)
    assert closed and error[0] == "amqp:unauthorized-access"
    assert await cbs.put("localhost", service_token(hub)) == 200
    await session.sender("/messages/devicebound", name="authorized")
    await connection.close()


async def test_invalid_sasl_plain_login_is_refused(hub):
    name, key = policy(hub)
    good = service_token(hub)
    for user, password in [
        (f"{name}@sas.root.localhost", service_token(hub, expiry=1)),
        (f"{name}@sas.root.localhost", "nonsense"),
        (f"{name}@sas.root.localhost", key),
        ("iothubowner@sas.root.localhost", good),
        ("nobody@sas.root.localhost", good),
        (name, good),
        ("", good),
    ]:
        connection = await Amqp.dial(hub)
        assert await connection.authenticate("PLAIN", f"\0{user}\0{password}".encode()) in (1, None), user
        assert await connection.within(connection.reader.read(), "the end") == b""


async def test_service_links_are_detached_when_the_token_expires(hub, device):
    connection = await Amqp.connect(hub)
    session = await connection.begin()
    cbs = await Cbs.open(session)
    soon = int(time.time()) + 4
    assert await cbs.put("localhost", service_token(hub, expiry=soon)) == 200
    links = [
        await session.sender("/messages/devicebound"),
        await session.receiver(FEEDBACK),
        await session.receiver("$management"),
        await session.receiver(f"{eventhub.entity(hub)}/ConsumerGroups/$Default/Partitions/0"),
    ]
    for link in links:
        assert (await link.until_detached())[0] == "amqp:unauthorized-access", link.name
    # The hub closes a connection without valid tokens, because some clients wait forever for detached links.
    assert (await connection.until_closed())[0] == "amqp:unauthorized-access" and time.time() >= soon - 1
