"""Tests port 443 with unmodified SDKs: telemetry over MQTT over WebSocket, and events over AMQP over WebSocket."""

import pytest
from azure.eventhub import TransportType
from azure.iot.device import IoTHubDeviceClient

import eventhub
from messages import expected, normalize, variant
from node_client import node
from python_program import python_message

COUNT = 10


@pytest.fixture(scope="module")
def sent(hub):
    """Sends messages over WebSocket. Returns the device and the messages."""
    device = hub.device("websocket")
    messages = [variant(device.id, number) for number in range(COUNT)]
    with open(hub.ca, encoding="ascii") as file:
        client = IoTHubDeviceClient.create_from_connection_string(
            device.connection_string, server_verification_cert=file.read(), websockets=True
        )
    client.connect()
    for message in messages:
        client.send_message(python_message(message))
    client.shutdown()
    return device, messages


def check(sent, events):
    device, messages = sent
    events = eventhub.of_device(events, device.id)
    assert [normalize(event) for event in events] == [expected(message) for message in messages]


def test_python_reads_events_over_websocket(hub, sent):
    found = {}
    for partition, last in eventhub.last_numbers(hub).items():
        if last >= 0:
            options = {"transport_type": TransportType.AmqpOverWebsocket}
            with eventhub.receiving(hub, partition, client_options=options) as receiver:
                found[partition] = list(receiver.wait_for(last + 1))
    check(sent, found)


def test_node_reads_events_over_websocket(hub, sent):
    found = node(hub, "events.mjs", {"connectionString": hub.events, "websocket": True})
    assert found["errors"] == []
    check(sent, found["events"])
