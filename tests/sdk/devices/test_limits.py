"""Tests the size limit of telemetry messages: 256 KB for the body, the values of system properties and the application
properties together."""

from azure.iot.device import IoTHubDeviceClient, Message

import eventhub
from mqtt import Mqtt

LIMIT = 256 * 1024


async def test_message_of_256_kb_is_accepted(hub, device):
    body = bytes(number % 251 for number in range(LIMIT))
    client = await Mqtt.connect(device)
    await client.send_acked(device.topic, body)
    await client.disconnect()
    events = eventhub.wait_for(hub, device.id, 1)
    assert [eventhub.body(event) == body for event in events] == [True]


def test_largest_message_of_the_python_sdk_is_accepted(hub, device):
    with open(hub.ca, encoding="ascii") as file:
        client = IoTHubDeviceClient.create_from_connection_string(
            device.connection_string, server_verification_cert=file.read()
        )
    client.connect()
    message = Message(b"x" * LIMIT)
    # The SDK adds the size of the Python object to the message size, and refuses to send messages over its limit.
    message.data = message.data[: LIMIT - (message.get_size() - LIMIT)]
    client.send_message(message)
    client.shutdown()
    events = eventhub.wait_for(hub, device.id, 1)
    assert len(eventhub.body(events[0])) == len(message.data) > LIMIT - 1024


async def test_larger_message_closes_only_its_own_connection(hub, device):
    other = hub.device(device.id + "-other")
    bystander = await Mqtt.connect(other)
    await bystander.send_acked(other.topic, "before")
    client = await Mqtt.connect(device)
    client.publish(device.topic, b"x" * (LIMIT + 1))
    await client.until_closed()
    assert client.acked == []
    await bystander.send_acked(other.topic, "after")
    assert not bystander.closed.is_set()
    await bystander.disconnect()

    again = await Mqtt.connect(device)
    await again.send_acked(device.topic, "small")
    await again.disconnect()
    found = eventhub.read_all(hub)
    assert [eventhub.body(event) for event in eventhub.of_device(found, device.id)] == [b"small"]
    assert [eventhub.body(event) for event in eventhub.of_device(found, other.id)] == [b"before", b"after"]


async def test_properties_count_towards_the_size_limit(hub, device):
    # The properties count 8 bytes: 2 for the name, 3 for its value, and 3 for the value of the system property.
    topic = device.topic + "%24.mid=abc&k1=v%20x"
    client = await Mqtt.connect(device)
    await client.send_acked(topic, b"x" * (LIMIT - 8))
    client.publish(topic, b"x" * (LIMIT - 7))
    await client.until_closed()
    assert len(client.acked) == 1
    assert len(eventhub.wait_for(hub, device.id, 1)) == 1
