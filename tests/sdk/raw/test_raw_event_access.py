"""Tests the authorization of event receivers: policies, token scopes, expiry, and deleted consumer groups and event
hubs (service-protocols.md 1 and 4)."""

import time

import pytest

import eventhub
import sas
from raw_amqp import Amqp
from raw_events import Consumer, key_of, sequence_number, token
from routing import event_log, put, route


@pytest.fixture(scope="module")
def partition(hub):
    """A partition that contains an event."""
    device = hub.device("raw-access")
    eventhub.send(device, 1)
    return eventhub.wait_for(hub, device.id, 1)[0]["partition"]


async def test_reading_events_requires_service_connect_and_a_matching_scope(hub, partition):
    connection = sas.parse(hub.settings["IRONHUB_POLICY_SERVICE_CONNECTION_STRING"])
    policies = {
        name: sas.parse(hub.settings[f"IRONHUB_POLICY_{name.upper()}_CONNECTION_STRING"])
        for name in ("service", "device", "registryread", "registryreadwrite")
        if f"IRONHUB_POLICY_{name.upper()}_CONNECTION_STRING" in hub.settings
    }
    assert connection and len(policies) >= 2, list(hub.settings)
    entity = eventhub.entity(hub)
    for name, parts in policies.items():
        policy_token = sas.token(
            f"sb://localhost/{entity}", parts["SharedAccessKey"], parts["SharedAccessKeyName"], raw_key=True
        )
        consumer = await Consumer.connect(hub, put=policy_token)
        if name == "service":
            assert sequence_number(await (await consumer.receiver(partition)).receive()) == 0
        else:
            closed, error = await consumer.receiver(partition, refused=True)
            assert closed and error[0] == "amqp:unauthorized-access", (name, error)
            for role in ("sender", "receiver"):
                # A request to `$management` can contain its own token, so there the hub refuses the request, not the
                # link.
                for address in ("/messages/devicebound", "/messages/serviceBound/feedback"):
                    closed, error = await getattr(consumer.session, role)(
                        address, name=f"{role}{address}", refused=True
                    )
                    assert closed and error[0] == "amqp:unauthorized-access", (name, role, address, error)
            reply = await consumer.ask(
                operation="READ", type="com.microsoft:eventhub", name=entity, security_token=policy_token
            )
            assert int(reply.app["status-code"]) == 401, (name, reply.app)
        await consumer.close()
    # A token's scope can be one partition. A token for another entity authorizes nothing.
    for scope, allowed in [
        (f"sb://localhost/{entity}/ConsumerGroups/$Default/Partitions/{partition}", True),
        ("localhost/messages/events", True),
        ("localhost", True),
        (f"sb://localhost/{entity}/ConsumerGroups/other", False),
        ("sb://localhost/other", False),
        ("localhost/devices", False),
    ]:
        consumer = await Consumer.connect(hub, put=token(hub, scope))
        if allowed:
            assert sequence_number(await (await consumer.receiver(partition)).receive()) == 0, scope
        else:
            closed, error = await consumer.receiver(partition, refused=True)
            assert closed and error[0] == "amqp:unauthorized-access", (scope, error)
        await consumer.close()


async def test_links_are_detached_when_the_token_expires_unless_renewed(hub, partition):
    entity = eventhub.entity(hub)
    ending, renewed = await Consumer.connect(hub, put=False), await Consumer.connect(hub, put=False)
    soon = int(time.time()) + 4
    for consumer in (ending, renewed):
        assert await consumer.cbs.put(f"sb://localhost/{entity}", token(hub, expiry=soon)) == 202
    link, kept = await ending.receiver(partition), await renewed.receiver(partition)
    feedback = await ending.session.receiver("/messages/serviceBound/feedback", refused=True)
    assert feedback[1][0] == "amqp:unauthorized-access", "the token is only valid for the event hub"
    assert await renewed.cbs.put(f"sb://localhost/{entity}", token(hub)) == 202
    condition, _ = await link.until_detached()
    assert condition == "amqp:unauthorized-access" and time.time() >= soon - 1
    # The hub closes a connection without valid tokens, because some clients wait forever for detached links.
    assert (await ending.connection.until_closed())[0] == "amqp:unauthorized-access"
    assert not kept.detached.done() and sequence_number(await kept.receive()) == 0
    await renewed.close()


async def test_connection_with_sasl_plain_ends_when_its_token_expires(hub, partition):
    policy, key = key_of(hub)
    soon = int(time.time()) + 4
    login = f"\0{policy}@sas.root.localhost\0{sas.token('localhost', key, policy, expiry=soon)}".encode()
    connection = await Amqp.connect(hub, "PLAIN", login)
    await connection.begin()
    error = await connection.until_closed()
    assert error[0] == "amqp:unauthorized-access" and time.time() >= soon - 1


@pytest.mark.parametrize("deleted", ["group", "event hub"])
async def test_receivers_are_detached_when_their_source_is_deleted(hub, deleted):
    entity, group = None, "$Default"
    if deleted == "event hub":
        entity = "short-lived"
        put(hub, {**event_log(entity), "routes": [route("r", "DeviceMessages", entity, "events")]})
    else:
        group = "short-lived"
        answer = hub.registry.request("PUT", f"/consumerGroups/{group}")
        assert answer.status in (200, 201), answer
    consumer = await Consumer.connect(hub, put=token(hub, "localhost"))
    bystander = await consumer.receiver("0")
    creditless = await consumer.receiver("0", group=group, entity=entity, credit=0)
    waiting = await consumer.receiver("1", group=group, entity=entity, epoch=1)
    if deleted == "event hub":
        put(hub, {})
    else:
        assert hub.registry.request("DELETE", f"/consumerGroups/{group}").status in (200, 204)
    for link in (creditless, waiting):
        condition, text = await link.until_detached()
        assert condition == "amqp:not-found" and text, text
    closed, error = await consumer.receiver("0", group=group, entity=entity, refused=True)
    assert closed and error[0] == "amqp:not-found"
    assert not bystander.detached.done()
    await consumer.close()
