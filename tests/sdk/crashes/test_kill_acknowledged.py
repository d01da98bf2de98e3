"""Kills the hub (kill -9) right after an acknowledgement, for each kind of acknowledgement: the acknowledged data must
be stored."""

import asyncio
import json

import pytest

import eventhub
from https_device import HttpsDevice
from hub import Hub
from raw_device import RawDevice
from raw_link import ACCEPTED
from raw_message import message
from raw_mqtt import MqttDevice
from raw_service import FEEDBACK, Service
from waiting import LIMIT, until

# The number of parallel operations. Most of them are still being processed when the first acknowledgement arrives,
# which reveals acknowledgements that are sent too early.
BURST = 50


@pytest.fixture(scope="module")
def crashing(tmp_path_factory):
    """A hub that each test kills. With three nodes, the kill hits the leader of the only partition with devices."""
    root = tmp_path_factory.mktemp("crashing")
    hub = Hub(root / "data", root / "hub.log", "--hub-partitions", "1")
    hub.partition = 1
    yield hub.start()
    hub.stop()


@pytest.fixture
def device(crashing, request):
    return crashing.device("".join(letter if letter.isalnum() else "-" for letter in request.node.name))


async def wait_for_all(futures):
    return await asyncio.wait_for(asyncio.gather(*futures), LIMIT)


async def crash(hub):
    """Kills the hub and starts it again."""
    hub.kill()
    await asyncio.to_thread(hub.start)


async def get_twin(device):
    return await asyncio.to_thread(device.hub.registry.twin, device)


async def stored_bodies(device):
    """Returns the bodies of the device's telemetry."""
    events = await asyncio.to_thread(eventhub.read_all, device.hub)
    return [eventhub.body(event) for event in eventhub.of_device(events, device.id)]


async def queue_length(device):
    return await asyncio.to_thread(device.hub.registry.queued, device.id)


async def receive_commands(hub, device, count, receive):
    """Sends cloud-to-device messages, and receives them over AMQP or MQTT without settling them."""
    service = await Service.connect(hub)
    for number in range(count):
        await service.send(device.id, b"%d" % number)
    await service.close()
    return [await receive() for _ in range(count)]


async def test_acknowledged_reported_properties_are_stored(crashing, device):
    mqtt = await MqttDevice.login(device)
    await wait_for_all(
        [
            mqtt.publish(f"$iothub/twin/PATCH/properties/reported/?$rid={number}", json.dumps({f"k{number}": 1}))
            for number in range(BURST)
        ]
    )
    await crash(crashing)
    reported = (await get_twin(device))["properties"]["reported"]
    assert all(f"k{number}" in reported for number in range(BURST)), reported


async def test_acknowledged_telemetry_is_stored(crashing, device):
    mqtt = await MqttDevice.login(device)
    await wait_for_all([mqtt.publish(device.topic, str(number)) for number in range(BURST)])
    await crash(crashing)
    assert await stored_bodies(device) == [b"%d" % number for number in range(BURST)]


async def test_twin_updates_are_stored_before_the_response(crashing, device):
    mqtt = await MqttDevice.login(device)
    await mqtt.subscribe("$iothub/twin/res/#")
    for number in range(BURST):
        mqtt.publish(f"$iothub/twin/PATCH/properties/reported/?$rid={number}", json.dumps({"mqtt": number}), qos=0)
    for number in range(BURST):
        assert (await mqtt.message())[0].startswith(f"$iothub/twin/res/204/?$rid={number}&")
    await crash(crashing)
    assert (await get_twin(device))["properties"]["reported"]["mqtt"] == BURST - 1
    raw = await RawDevice.connect(device)
    assert (await (await raw.twin()).patch({"amqp": 1}))[0] == 204
    await crash(crashing)
    assert (await get_twin(device))["properties"]["reported"]["amqp"] == 1


async def test_acknowledged_subscriptions_of_a_persistent_session_are_stored(crashing, device):
    mqtt = await MqttDevice.login(device, clean=False)
    await mqtt.subscribe(f"devices/{device.id}/messages/devicebound/#")
    await crash(crashing)
    service = await Service.connect(crashing)
    mqtt = await MqttDevice.login(device, clean=False)
    await service.send(device.id, b"subscribed")
    topic, payload, _, packet_id = await mqtt.message()
    assert payload == b"subscribed"
    mqtt.puback(packet_id)
    await mqtt.unsubscribe(f"devices/{device.id}/messages/devicebound/#")
    await crash(crashing)
    service = await Service.connect(crashing)
    mqtt = await MqttDevice.login(device, clean=False)
    await service.send(device.id, b"not subscribed")
    # If the session still had the subscription, the message would arrive before the twin change.
    await mqtt.subscribe("$iothub/twin/PATCH/properties/desired/#")
    await asyncio.to_thread(crashing.registry.update_twin, device, {"properties": {"desired": {"a": 1}}})
    assert (await mqtt.message())[0].startswith("$iothub/twin/PATCH/")
    await service.close()


async def test_commands_completed_before_disconnect_stay_completed(crashing, device):
    """MQTT does not acknowledge a PUBACK, but the hub closes the connection only after it has processed them."""
    mqtt = await MqttDevice.login(device)
    await mqtt.subscribe(f"devices/{device.id}/messages/devicebound/#")
    for *_, packet_id in await receive_commands(crashing, device, 16, mqtt.message):
        mqtt.puback(packet_id)
    await mqtt.disconnect()
    await crash(crashing)
    assert await queue_length(device) == 0


async def test_device_dispositions_survive_a_crash(crashing, device):
    raw = await RawDevice.connect(device)
    events, commands = await raw.telemetry(), await raw.c2d()
    await events.until_credit()
    states = await wait_for_all([events.transfer(message(b"%d" % number)) for number in range(BURST)])
    assert {state.descriptor for state in states} == {ACCEPTED}
    deliveries = await receive_commands(crashing, device, 16, commands.receive)
    assert await queue_length(device) == 16
    for delivery in deliveries:
        # Unsettled, so the hub confirms the outcome with a disposition of its own.
        commands.settle(delivery, settled=False)
    await until_settled(raw, deliveries)
    await crash(crashing)
    assert await queue_length(device) == 0
    assert await stored_bodies(device) == [b"%d" % number for number in range(BURST)]


async def until_settled(client, deliveries):
    """Waits until the hub has settled these deliveries."""
    delivery_numbers = {int(delivery.number) for delivery in deliveries}
    async with asyncio.timeout(LIMIT):
        while not delivery_numbers <= {int(number) for number, settled, _ in client.session.dispositions if settled}:
            await asyncio.sleep(0.001)


async def test_accepted_commands_survive_a_crash(crashing, device):
    service = await Service.connect(crashing)
    await service.sender.until_credit()
    to = f"/devices/{device.id}/messages/devicebound"
    states = await wait_for_all([service.sender.transfer(message(b"x", to=to)) for _ in range(BURST)])
    assert {state.descriptor for state in states} == {ACCEPTED}
    await crash(crashing)
    assert await queue_length(device) == BURST


async def test_completed_feedback_is_not_delivered_again(crashing, device):
    service = await Service.connect(crashing)
    await service.send(device.id, b"x", app={"iothub-ack": "full"}, message_id="feedback")
    client = HttpsDevice(device)
    lock, _, _ = await asyncio.to_thread(client.take)
    await asyncio.to_thread(client.settle, lock)
    receiver = await service.session.receiver(FEEDBACK)
    delivery = await receiver.receive()
    receiver.settle(delivery, settled=False)
    await until_settled(service, [delivery])
    await crash(crashing)
    answer = await asyncio.to_thread(crashing.registry.request, "GET", "/messages/serviceBound/feedback")
    assert answer.status == 204, answer


def test_http_requests_are_stored_before_the_response(crashing, device):
    client, registry = HttpsDevice(device), crashing.registry

    def kill_and_restart():
        crashing.kill()
        crashing.start()

    client.send(b"telemetry")
    kill_and_restart()
    found = eventhub.of_device(eventhub.read_all(crashing), device.id)
    assert [eventhub.body(event) for event in found] == [b"telemetry"]

    body = {"properties": {"desired": {"a": 1}}}
    registry.update_twin(device, body)
    kill_and_restart()
    assert registry.twin(device)["properties"]["desired"]["a"] == 1

    sent = registry.request("POST", f"/devices/{device.id}/messages/deviceBound", b"command")
    assert sent.status in (200, 201, 204), sent
    kill_and_restart()
    assert registry.queued(device.id) == 1

    client = HttpsDevice(device)
    lock, _, _ = client.take()
    client.settle(lock)
    kill_and_restart()
    assert registry.queued(device.id) == 0

    registry.create(f"{device.id}-2")
    kill_and_restart()
    assert registry.get(f"{device.id}-2").status == 200
    assert registry.delete(f"{device.id}-2").status == 204
    kill_and_restart()
    assert registry.get(f"{device.id}-2").status == 404
    until(lambda: registry.get(device.id).status == 200, "the first device still exists")
