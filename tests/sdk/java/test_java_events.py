"""Tests the unmodified Java Event Hubs SDK on the built-in endpoint: metadata, start positions, owner levels and
consumer groups, over AMQP and AMQP over WebSocket."""

import asyncio
import itertools

import pytest

import eventhub
import sas
from java_client import JavaError
from java_objects import Callback, Class
from mqtt import Mqtt
from transfers import cli
from waiting import until

TRANSPORTS = ["AMQP", "AMQP_WEB_SOCKETS"]
EVENTS = 8
names = itertools.count(1)


@pytest.fixture(scope="module")
def hubs(java):
    """The SDK's package `com.azure.messaging.eventhubs`."""
    return java.azure.messaging.eventhubs


@pytest.fixture(scope="module")
def builder(hub, java, hubs):
    """Returns a function that creates builders of clients without retries."""

    def make(connection_string=None, group="$Default", transport="AMQP"):
        retry = java.azure.core.amqp.AmqpRetryOptions().setMaxRetries(0).setTryTimeout("PT30S")
        client_builder = hubs.EventHubClientBuilder().consumerGroup(group).retryOptions(retry).transportType(transport)
        return client_builder.connectionString(connection_string or hub.events)

    return make


@pytest.fixture(scope="module", params=TRANSPORTS)
def client(request, builder):
    consumer = builder(transport=request.param).buildConsumerClient()
    yield consumer
    consumer.close()


@pytest.fixture(scope="module")
def partition(hub):
    """The id of a partition with EVENTS events, and these events from the Python SDK. All enqueued times differ."""
    device = hub.device("j-events")
    for _ in range(EVENTS):
        # A new connection takes longer than a millisecond, so the enqueued times differ.
        eventhub.send(device, 1)
    found = eventhub.wait_for(hub, device.id, EVENTS)
    assert len({event["enqueued"] for event in found}) == EVENTS
    return found[0]["partition"], found


def sequence_numbers(events):
    return [event.getData().getSequenceNumber() for event in events]


def test_event_hub_and_partition_properties(hub, hubs, client, partition):
    name, events = partition
    metadata = client.getEventHubProperties()
    assert metadata.getName() == client.getEventHubName() == eventhub.entity(hub)
    assert list(metadata.getPartitionIds()) == list(client.getPartitionIds()) == ["0", "1", "2", "3"]
    assert metadata.getCreatedAt() and client.getFullyQualifiedNamespace() == "127.0.0.1"
    properties = client.getPartitionProperties(name)
    assert (properties.getId(), properties.getEventHubName(), properties.isEmpty()) == (
        name,
        eventhub.entity(hub),
        False,
    )
    assert (properties.getBeginningSequenceNumber(), properties.getLastEnqueuedSequenceNumber()) == (
        0,
        events[-1]["sequence"],
    )
    assert (properties.getLastEnqueuedOffset(), bool(properties.getLastEnqueuedTime())) == (events[-1]["offset"], True)
    other = next(number for number in "0123" if number != name)
    assert client.getPartitionProperties(other).isEmpty()


def positions(hubs, events):
    """Returns start positions, each with the index of the first event that it includes."""
    middle = events[3]
    position = hubs.models.EventPosition
    milliseconds = middle["enqueued"]
    time = Class(position.java, "java.time.Instant").ofEpochMilli(milliseconds)
    return [
        (position.earliest(), 0),
        (position.fromOffsetString(middle["offset"]), 4),
        (position.fromSequenceNumber(middle["sequence"]), 4),
        (position.fromSequenceNumber(middle["sequence"], True), 3),
        (position.fromEnqueuedTime(time), 4),
    ]


def test_receiver_starts_at_each_kind_of_position(hubs, client, partition):
    name, events = partition
    for position, first in positions(hubs, events):
        # The SDK returns once it has this number of events, or after this time.
        found = client.receiveFromPartition(name, EVENTS - first, position, "PT60S")
        assert sequence_numbers(found) == [event["sequence"] for event in events[first:]], position.toString()


def test_event_has_body_and_system_properties(hub, hubs, client, partition):
    name, events = partition
    (event,) = client.receiveFromPartition(name, 1, hubs.models.EventPosition.earliest(), "PT60S")
    data, expected = event.getData(), events[0]
    assert (data.getBodyAsString(), data.getSequenceNumber(), data.getOffsetString()) == ("0", 0, expected["offset"])
    system = data.getSystemProperties()
    assert system.get("iothub-connection-device-id") == data.getPartitionKey() == "j-events"
    assert system.get("iothub-message-source") == "Telemetry"
    assert '"type":"sas"' in system.get("iothub-connection-auth-method")
    assert data.getEnqueuedTime() and system.get("iothub-enqueuedtime")
    context = event.getPartitionContext()
    assert (context.getPartitionId(), context.getConsumerGroup()) == (name, "$Default")


async def telemetry(device, properties, body):
    connection = await Mqtt.connect(device)
    await connection.send_acked(device.topic + properties, body)
    await connection.disconnect()


def read(client, hubs, name, count, *options):
    return list(client.receiveFromPartition(name, count, hubs.models.EventPosition.earliest(), "PT60S", *options))


def test_event_has_application_properties(hub, hubs, client):
    device = hub.device(f"j-properties-{next(names)}")
    properties = "%24.mid=id-1&%24.cid=c-1&%24.ct=application%2Fjson&%24.ce=utf-8&k=v%3D1%2B2"
    asyncio.run(telemetry(device, properties, '{"t": 21.5}'))
    (expected,) = eventhub.wait_for(hub, device.id, 1)
    found = read(client, hubs, expected["partition"], expected["sequence"] + 1)
    data = found[expected["sequence"]].getData()
    assert (data.getMessageId(), data.getCorrelationId(), data.getContentType()) == ("id-1", "c-1", "application/json")
    assert (data.getBodyAsString(), data.getProperties()) == ('{"t": 21.5}', {"k": "v=1+2"})


def test_receiver_at_latest_gets_only_new_events(hub, java, hubs, builder):
    device = hub.device("j-latest")
    receiver = builder().buildAsyncConsumerClient()
    on_event, on_error = Callback("latest"), Callback("latest failed")
    running = receiver.receive(False).subscribe(on_event, on_error)
    number = 0

    def received():
        # Events that are sent before the receivers are attached are not delivered, so send until one arrives.
        nonlocal number
        eventhub.send(device, 1)
        number += 1
        return [event for event in java.events if event.get("name") == "latest"]

    until(received, "an event at a receiver that starts at the latest position")
    found = [event.getData().getSystemProperties() for (event,) in java.calls("latest")]
    assert {system.get("iothub-connection-device-id") for system in found} == {device.id} and len(found) <= number
    running.dispose()
    receiver.close()
    assert not [event for event in java.events if event.get("name") == "latest failed"]


def test_receiver_gets_last_enqueued_event_properties(hubs, client, partition):
    name, events = partition
    options = hubs.models.ReceiveOptions().setTrackLastEnqueuedEventProperties(True)
    (event,) = read(client, hubs, name, 1, options)
    last = event.getLastEnqueuedEventProperties()
    assert last.getSequenceNumber() >= events[-1]["sequence"] and last.getRetrievalTime()
    assert last.getOffsetString() and last.getEnqueuedTime()


class Receiver:
    """A receiver that reads one partition from its start, with or without an owner level."""

    def __init__(self, java, hubs, builder, name, level=None, group="$Default", transport="AMQP"):
        number = next(names)
        self.java = java
        self.name = f"receiver {number}"
        self.client = builder(group=group, transport=transport).buildAsyncConsumerClient()
        options = hubs.models.ReceiveOptions()
        if level is not None:
            options = options.setOwnerLevel(level)
        self.running = self.client.receiveFromPartition(name, hubs.models.EventPosition.earliest(), options).subscribe(
            Callback(self.name), Callback(f"{self.name} failed")
        )

    def first_event(self):
        """Waits for the first event."""
        return self.java.calls(self.name)[0][0]

    def wait_for_error(self):
        """Waits for the error. Returns its AMQP condition and its text."""
        (error,) = self.java.calls(f"{self.name} failed")[0]
        assert error.kind == "AmqpException", error.toString()
        return error.getErrorCondition(), error.getMessage()

    def has_no_error(self):
        return not [event for event in self.java.events if event.get("name") == f"{self.name} failed"]

    def close(self):
        self.running.dispose()
        self.client.close()


@pytest.fixture
def receiver(java, hubs, builder):
    """Starts receivers, and closes them after the test."""
    running = []

    def start(*arguments, **options):
        running.append(Receiver(java, hubs, builder, *arguments, **options))
        return running[-1]

    yield start
    for one in running:
        one.close()


@pytest.mark.parametrize("transport", TRANSPORTS)
def test_highest_owner_level_wins(partition, receiver, transport):
    name, _ = partition
    without_level = receiver(name, transport=transport)
    without_level.first_event()
    low = receiver(name, 1, transport=transport)
    low.first_event()
    assert without_level.wait_for_error()[0] == "LINK_STOLEN"
    high = receiver(name, 2, transport=transport)
    high.first_event()
    condition, text = low.wait_for_error()
    assert condition == "LINK_STOLEN" and "higher epoch of '2'" in text, text
    for level in (1, None):
        late = receiver(name, level, transport=transport)
        condition, text = late.wait_for_error()
        assert condition == "LINK_STOLEN" and "epoch of '2'" in text.replace("higher epoch '2'", "epoch of '2'"), text
    assert high.has_no_error()


def test_sixth_receiver_is_refused(partition, receiver):
    name, _ = partition
    for one in [receiver(name) for _ in range(5)]:
        one.first_event()
    condition, text = receiver(name).wait_for_error()
    assert condition == "RESOURCE_LIMIT_EXCEEDED" and "which is 5" in text


def test_owner_levels_apply_per_consumer_group(hub, partition, receiver):
    name, _ = partition
    cli(hub, "consumer-group", "create", "java")
    owner = receiver(name, 5)
    owner.first_event()
    other = receiver(name, 1, group="java")
    assert other.first_event().getPartitionContext().getConsumerGroup() == "java"
    assert owner.has_no_error()
    condition, text = receiver(name, group="none").wait_for_error()
    assert condition == "NOT_FOUND", text
    condition, text = receiver("99").wait_for_error()
    assert condition in ("NOT_FOUND", "ARGUMENT_OUT_OF_RANGE_ERROR", "ARGUMENT_ERROR"), text


def test_access_to_events_requires_service_connect(hub, java, hubs, builder):
    wrong = hub.events.replace(sas.parse(hub.events)["SharedAccessKey"], "bm90IHRoZSBrZXk=")
    registry = sas.parse(hub.settings["IRONHUB_POLICY_REGISTRYREAD_CONNECTION_STRING"])
    no_access = hub.events.replace(sas.parse(hub.events)["SharedAccessKey"], registry["SharedAccessKey"]).replace(
        "SharedAccessKeyName=iothubowner", "SharedAccessKeyName=registryRead"
    )
    missing = hub.events.replace(f"EntityPath={eventhub.entity(hub)}", "EntityPath=no-such-entity")
    for text, condition in ((wrong, "UNAUTHORIZED_ACCESS"), (no_access, "UNAUTHORIZED_ACCESS"), (missing, "NOT_FOUND")):
        client = builder(text).buildConsumerClient()
        with pytest.raises(JavaError) as raised:
            client.getEventHubProperties()
        assert raised.value.type == "AmqpException", raised.value
        assert raised.value.exception.getErrorCondition() == condition, raised.value
        client.close()
    # The two credential types of the SDK: a token, and a policy name with its key.
    parts = sas.parse(hub.events)
    token = sas.token(
        f"sb://localhost/{parts['EntityPath']}", parts["SharedAccessKey"], parts["SharedAccessKeyName"], raw_key=True
    )
    credentials = java.azure.core.credential
    for accepted in (
        credentials.AzureSasCredential(token),
        credentials.AzureNamedKeyCredential(parts["SharedAccessKeyName"], parts["SharedAccessKey"]),
    ):
        client = (
            hubs.EventHubClientBuilder()
            .consumerGroup("$Default")
            .credential("localhost", parts["EntityPath"], accepted)
            .buildConsumerClient()
        )
        assert list(client.getPartitionIds()) == ["0", "1", "2", "3"]
        client.close()
