"""Tests the unmodified Event Hubs SDKs for Go and Rust on the built-in endpoint, over AMQP and AMQP over WebSocket."""

import asyncio

import pytest

import eventhub
import sas
from compiled_client import ClientError, ask
from eventhub import receiving
from messages import bag, expected, normalize, variant
from mqtt import Mqtt
from transfers import cli

DEVICES = 4
# Each kind of message twice.
PER_DEVICE = 10
# Larger than an AMQP frame, and than the WebSocket messages that Go accepts by default.
LARGE = 200_000


class Reader:
    """Reads events with one SDK over one transport."""

    def __init__(self, hub, language, web_socket):
        self.hub = hub
        self.language = language
        self.web_socket = web_socket

    def read(self, partitions=None, group="$Default", connection_string=None):
        request = {
            "connectionString": connection_string or self.hub.events,
            "group": group,
            "webSocket": self.web_socket,
        }
        if partitions is not None:
            request["partitions"] = partitions
        return ask(self.hub, self.language, "events", request)

    def sequences(self, partition, position):
        """Returns the sequence numbers of the events from a position."""
        found = self.read({partition: {"position": position}})["events"]
        assert list(found) == [partition]
        return [event["sequence"] for event in found[partition]]


@pytest.fixture(params=["go-tcp", "go-websocket", "rust-tcp", "rust-websocket"])
def reader(hub, sent, request):
    language, transport = request.param.split("-")
    return Reader(hub, language, transport == "websocket")


@pytest.fixture(scope="module")
def sent(hub):
    """Sends messages from several devices, and returns them by device. The hub receives no other messages."""

    async def send(device, messages):
        connection = await Mqtt.connect(device)
        for message in messages:
            await connection.send_acked(device.topic + bag(message), message["body"])
            # Wait, so that every event of the device has its own enqueued time.
            await asyncio.sleep(0.002)
        await connection.disconnect()

    found = {}
    for number in range(DEVICES):
        device = hub.device(f"compiled-{number}")
        found[device.id] = [variant(device.id, kind) for kind in range(PER_DEVICE)]
        found[device.id].append({"app": [], "body": bytes(range(250)) * (LARGE // 250)})
        asyncio.run(send(device, found[device.id]))
    return found


@pytest.fixture(scope="module")
def partition(hub, sent):
    """The id of the partition with the most events, and these events from the Python SDK."""
    found = eventhub.read_all(hub)
    return max(found.items(), key=lambda item: len(item[1]))


def test_all_events_are_read_in_order(hub, sent, reader):
    found = reader.read()["events"]
    assert sum(map(len, found.values())) == DEVICES * (PER_DEVICE + 1)
    for device, messages in sent.items():
        events = eventhub.of_device(found, device)
        assert [normalize(event) for event in events] == [expected(message) for message in messages], device
    names = ("partition", "sequence", "offset", "enqueued", "key", "device")
    for name, events in eventhub.read_all(hub).items():
        assert [[event[key] for key in names] for event in found[name]] == [
            [event[key] for key in names] for event in events
        ]


def test_properties_are_the_same_as_in_python(hub, reader):
    answer = reader.read({})
    assert (answer["name"], answer["events"]) == (eventhub.entity(hub), {})
    with eventhub.client(hub) as client:
        assert list(answer["partitions"]) == client.get_partition_ids()
        for name, properties in answer["partitions"].items():
            expected_properties = client.get_partition_properties(name)
            assert properties == {
                "first": expected_properties["beginning_sequence_number"],
                "last": expected_properties["last_enqueued_sequence_number"],
                "offset": expected_properties["last_enqueued_offset"],
                "empty": expected_properties["is_empty"],
            }


def test_receiver_starts_at_the_position(reader, partition):
    name, events = partition
    expected_numbers = [event["sequence"] for event in events]
    middle = events[5]
    for position, first in (
        ({"earliest": True}, 0),
        ({"offset": middle["offset"]}, 6),
        ({"offset": middle["offset"], "inclusive": True}, 5),
        ({"sequenceNumber": middle["sequence"]}, 6),
        ({"sequenceNumber": middle["sequence"], "inclusive": True}, 5),
        ({"enqueued": middle["enqueued"]}, 6),
        ({"enqueued": events[0]["enqueued"] - 3_600_000}, 0),
    ):
        assert reader.sequences(name, position) == expected_numbers[first:], position


def test_owner_levels_apply_per_consumer_group(hub, reader, partition):
    name, events = partition
    group = f"{reader.language}-{reader.web_socket}".lower()
    partitions = {name: {"position": {"earliest": True}, "ownerLevel": 1}}
    with pytest.raises(ClientError, match=group):
        reader.read(partitions, group)
    cli(hub, "consumer-group", "create", group)
    with receiving(hub, name, owner_level=2) as owner:
        owner.wait_for(len(events))
        # The owner of the partition in another group has no effect.
        assert len(reader.read(partitions, group)["events"][name]) == len(events)
        assert not owner.errors


def test_highest_owner_level_wins(hub, reader, partition):
    name, events = partition
    position = {"earliest": True}
    with receiving(hub, name, owner_level=5) as owner:
        owner.wait_for(len(events))
        for options in ({"ownerLevel": 4}, {}):
            with pytest.raises(ClientError, match="(?i)epoch|ownership"):
                reader.read({name: {"position": position, **options}})
        assert not owner.errors
        found = reader.read({name: {"position": position, "ownerLevel": 6}})["events"][name]
        assert len(found) == len(events)
        owner.wait_for_error()


def test_invalid_connection_string_is_refused(hub, reader):
    parts = sas.parse(hub.events)
    with pytest.raises(ClientError, match="unauthorized|authorizing"):
        reader.read(connection_string=hub.events.replace(parts["SharedAccessKey"], "A" * 43 + "="))
    elsewhere = hub.events.replace(f"EntityPath={parts['EntityPath']}", "EntityPath=elsewhere")
    with pytest.raises(ClientError, match='404.*event hub "elsewhere" not found'):
        reader.read(connection_string=elsewhere)
