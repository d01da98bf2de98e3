"""Tests the requests of programs in .NET, C and Go, as these programs sent them (recorded.py)."""

import asyncio
import json
import re

import pytest

import eventhub
from recorded import KEY, Replay
from raw_service import request
from waiting import until

KEYS = {"type": "sas", "symmetricKey": {"primaryKey": KEY, "secondaryKey": KEY}}
RIGHTS = "RegistryRead, RegistryWrite, ServiceConnect, DeviceConnect"


@pytest.fixture(scope="module", autouse=True)
def policy(hub):
    """The policy of the recorded services."""
    body = {"keyName": "recorded", "primaryKey": KEY, "secondaryKey": KEY, "rights": RIGHTS}
    assert hub.registry.request("PUT", "/policies/recorded", body).status == 201


def prepare(hub, device_id):
    """Registers a device, with a desired property and three messages in its queue."""
    device = hub.device(device_id, authentication=KEYS)
    hub.registry.update_twin(device, {"properties": {"desired": {"interval": 5}}})
    for number in range(3):
        sent = hub.registry.request("POST", f"{hub.registry.path(device.id)}/messages/deviceBound", f"hello {number}")
        assert sent.status == 204, sent
    return device


# Each client sends these properties of its first message. HTTP headers have no letters such as ö.
SYSTEM = {"content-type": "application/json", "content-encoding": "utf-8", "message-id": "m 1", "correlation-id": "c&1"}
ALERT = {"alert": "too hot & humid"}
DOTNET = {**SYSTEM, "message-id": "m 1/é"}
CREATED = {"iothub-creation-time-utc": "2026-01-02T03:04:05.6780000Z"}
DOTNET_APP = {**ALERT, **CREATED, "größe": "100%+"}


@pytest.mark.parametrize(
    ("name", "websocket", "left", "system", "app"),
    [
        ("dotnet-device-amqp", None, 1, DOTNET, DOTNET_APP),
        ("dotnet-device-amqp", "AMQPWSB10", 1, DOTNET, DOTNET_APP),
        ("dotnet-device-mqtt", None, 0, DOTNET, DOTNET_APP),
        ("dotnet-device-https", None, 1, SYSTEM, ALERT | CREATED),
        ("c-device-amqp", None, 0, SYSTEM, ALERT),
        ("c-device-mqtt", None, 0, SYSTEM, ALERT),
        ("c-device-https", None, 1, SYSTEM, {"alert": "hot"}),
        ("go-device-mqtt", None, 0, SYSTEM, ALERT),
    ],
)
async def test_device(hub, events, name, websocket, left, system, app):
    """The device receives messages, answers a method, reads and patches its twin, and sends messages. Each SDK encodes
    the special characters of the id differently."""
    device_id = name + "%20$'(,)"
    before = len(events.wait_for(device_id, 0))
    device = prepare(hub, device_id)
    replay = asyncio.create_task(Replay(hub, name).run(websocket))
    if not name.endswith("https"):
        answer = await asyncio.to_thread(hub.registry.invoke, device, "open", {"door": 1}, connect=30)
        assert answer.json == {"status": 201, "payload": {"done": True}}
    received = await replay
    assert b"hello 0" in received and b"hello 1" in received
    until(lambda: hub.registry.queued(device.id) == left, "the device completes or rejects the other messages")
    if not name.endswith("https"):
        assert b'"interval":5' in received
        assert hub.registry.twin(device)["properties"]["reported"]["temperature"] == 21.5
    if name == "dotnet-device-amqp":
        assert not re.search(rb"\0S[%&']", received), "the SDK throws an exception unless the hub answers `accepted`"
    sent = 3 if name.startswith("dotnet") else 1
    first, *others = (await asyncio.to_thread(events.wait_for, device.id, before + sent))[before:]
    assert (eventhub.body(first), first["app"]) == (b'{"t":21.5}', app)
    assert system.items() <= first["system"].items(), first["system"]
    if others:
        assert [(eventhub.body(event), event["app"]) for event in others] == [(b"one", {}), (b"two", {"n": "2"})]
    hub.registry.delete(device.id)


async def test_dotnet_service_sends_a_message_and_receives_feedback(hub):
    hub.device("dotnet-service", authentication=KEYS)
    replay = asyncio.create_task(Replay(hub, "dotnet-service").run())
    while await asyncio.to_thread(hub.registry.queued, "dotnet-service") == 0:
        assert not replay.done(), replay
        await asyncio.sleep(0.02)
    assert (await request(hub, "DELETE", "/devices/dotnet-service/commands")).json["totalMessagesPurged"] == 1
    (record,) = json.loads(re.search(rb"\[\{.*?\}\]", await replay)[0])
    assert (record["originalMessageId"], record["statusCode"]) == ("net-1", "Purged")


async def test_go_service_sends_a_message_without_an_expiry_time(hub):
    hub.device("go-service", authentication=KEYS)
    await Replay(hub, "go-service").run()
    assert hub.registry.queued("go-service") == 1


async def test_dotnet_registry_manager(hub):
    received = await Replay(hub, "dotnet-registry").run()
    statuses = re.findall(rb"HTTP/1.1 (\d+)", received)
    assert statuses and {status[:1] for status in statuses} == {b"2"}, statuses


async def test_dotnet_event_hub_client(hub):
    """It reads from the start, from a sequence number, after an offset, and from a time."""
    device = hub.device("dotnet-events", authentication=KEYS)
    await asyncio.to_thread(eventhub.send, device, 3)
    received = await Replay(hub, "dotnet-events").run()
    # Other devices may have events in the same partition.
    assert received.count(b"iothub-connection-device-id") >= 3 + 3 + 2 + 3


async def test_go_client_follows_the_redirect_to_the_event_hub(hub):
    device = hub.device("go-events", authentication=KEYS)
    assert b"amqp:link:redirect" in await Replay(hub, "go-redirect").run()
    await asyncio.to_thread(eventhub.send, device, 1)
    assert b"iothub-connection-device-id" in await Replay(hub, "go-events").run()
