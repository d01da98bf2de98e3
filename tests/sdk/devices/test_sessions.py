"""Tests that a device has at most one connection: takeover, revocation, wills, and the keep-alive interval."""

import asyncio
import time

import eventhub
from mqtt import Mqtt
from raw_mqtt import MqttDevice
from waiting import LIMIT, until
from streams import abort


async def test_second_connection_replaces_the_first(hub, device):
    first = await Mqtt.connect(device)
    await first.send_acked(device.topic, "first")
    second = await Mqtt.connect(device)
    await first.until_closed()
    await second.send_acked(device.topic, "second")
    assert not second.closed.is_set()
    await second.disconnect()
    events = eventhub.wait_for(hub, device.id, 2)
    assert [eventhub.body(event) for event in events] == [b"first", b"second"]


async def test_refused_connection_does_not_replace_the_first(hub, device):
    first = await Mqtt.connect(device)
    await Mqtt.connect(device, password=device.token(key=hub.device(device.id + "-y").primary), expect=5)
    await first.send_acked(device.topic, "still here")
    await first.disconnect()


async def test_last_of_many_fast_connections_stays(hub, device):
    clients = [await Mqtt.connect(device) for _ in range(20)]
    await asyncio.gather(*(client.until_closed() for client in clients[:-1]))
    await clients[-1].send_acked(device.topic, "last")
    await clients[-1].disconnect()


async def check_revocation(hub, device, change):
    client = await Mqtt.connect(device)
    await client.send_acked(device.topic, "before")
    answer = await asyncio.to_thread(change)
    assert answer.status in (200, 204), answer
    await client.until_closed()
    await Mqtt.connect(device, expect=5)
    assert [eventhub.body(event) for event in eventhub.wait_for(hub, device.id, 1)] == [b"before"]


async def test_device_with_new_keys_is_disconnected(hub, device):
    keys = hub.registry.create(device.id + "-keys")["authentication"]
    await check_revocation(hub, device, lambda: hub.registry.update(device.record, authentication=keys))


async def test_reenabled_device_can_connect(hub, device):
    assert hub.registry.update(device.record, status="disabled").status == 200
    await Mqtt.connect(device, expect=5)
    assert hub.registry.update(device.record, status="enabled").status == 200
    await (await Mqtt.connect(device)).disconnect()


async def test_will_is_published_only_after_a_lost_connection(hub, device):
    will = {"topic": device.topic + "reason=gone", "payload": "the will", "qos": 1}
    client = await Mqtt.connect(device, will=will)
    await client.send_acked(device.topic, "one")
    await client.disconnect()
    client = await Mqtt.connect(device, will=will)
    await client.send_acked(device.topic, "two")
    abort(client.writer)
    events = await asyncio.to_thread(eventhub.wait_for, hub, device.id, 3)
    assert [eventhub.body(event) for event in events] == [b"one", b"two", b"the will"]
    properties = {**events[2]["app"], **events[2]["system"]}
    assert properties["iothub-MessageType"] == "Will" and properties["reason"] == "gone"


async def test_silent_client_is_closed_after_one_and_a_half_keep_alives(hub, device):
    client = await Mqtt.connect(device, keep_alive=2)
    start = time.monotonic()
    await client.until_closed()
    assert 2 <= time.monotonic() - start < LIMIT


async def test_pings_keep_a_connection_open(hub, device):
    client = await Mqtt.connect(device, keep_alive=1)
    end = time.monotonic() + 3
    while time.monotonic() < end:
        await client.ping()
        await asyncio.sleep(0.2)
    await client.send_acked(device.topic, "alive")
    await client.disconnect()


async def test_registry_shows_the_connection_state(hub, device):
    client = await Mqtt.connect(device)
    await asyncio.to_thread(
        until, lambda: hub.registry.get(device.id).json["connectionState"] == "Connected", "the state Connected"
    )
    await client.disconnect()
    await asyncio.to_thread(
        until, lambda: hub.registry.get(device.id).json["connectionState"] == "Disconnected", "the state Disconnected"
    )


async def test_dropped_twin_response_does_not_count_as_received(hub, device, service):
    """After a reconnection, the Python SDK requests its twin without a subscription to responses."""
    desired = "$iothub/twin/PATCH/properties/desired/#"
    raw = await MqttDevice.login(device)
    await raw.subscribe(desired)
    await raw.disconnect()
    version = service.patch_desired(device, {"a": 1}).properties.desired["$version"]
    raw = await MqttDevice.login(device)
    raw.publish("$iothub/twin/GET/?$rid=1", b" ", qos=0)
    # Requests are processed in order, so this one is processed after the first.
    raw.publish("$iothub/twin/PATCH/properties/reported/?$rid=2", b'{"after": true}', qos=0)
    await asyncio.to_thread(
        until, lambda: service.twin(device).properties.reported.get("after"), "the reported property"
    )
    await raw.subscribe(desired)
    topic, _, _, _ = await raw.message()
    assert topic == f"$iothub/twin/PATCH/properties/desired/?$version={version}"
    await raw.disconnect()
