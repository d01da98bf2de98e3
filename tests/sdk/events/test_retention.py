"""Tests that old events are deleted, and that the remaining events keep their sequence numbers."""

import asyncio

from confluent_kafka import KafkaError

import eventhub
from eventhub import receiving
from mqtt import Mqtt
from raw_kafka import EARLIEST, Kafka
from waiting import until

RETENTION_BYTES = 1024 * 1024
BODY = 64 * 1024
EVENTS = 64


async def send(device, numbers):
    client = await Mqtt.connect(device)
    for number in numbers:
        await client.send_acked(device.topic, number.to_bytes(4, "big") * (BODY // 4))
    await client.disconnect()


def partition(hub):
    with eventhub.client(hub) as client:
        return client.get_partition_properties("0")


def check(hub, last):
    """Checks that exactly the newest events up to `last` can be read. Returns the first sequence number."""
    first = partition(hub)["beginning_sequence_number"]
    assert partition(hub)["last_enqueued_sequence_number"] == last
    for position in ("-1", 0):
        with receiving(hub, "0", starting_position=position) as receiver:
            events = receiver.wait_for(last - first + 1)
        assert [event["sequence"] for event in events] == list(range(first, last + 1)), f"from {position}"
        for event in events:
            assert eventhub.body(event) == event["sequence"].to_bytes(4, "big") * (BODY // 4)
    kafka = Kafka.connect(hub)
    assert kafka.find_offset(EARLIEST)[0] == kafka.fetch(first, each=1).offsets[0] == first
    assert kafka.fetch(first - 1).error == KafkaError.OFFSET_OUT_OF_RANGE
    return first


def test_oldest_events_are_deleted_above_the_size_limit(new_hub):
    hub = new_hub("--hub-partitions", "1", "--events-retention-bytes", str(RETENTION_BYTES)).start()
    device = hub.device("old-and-new")
    asyncio.run(send(device, range(EVENTS)))
    # The hub deletes old events in intervals, so this takes longer than other steps.
    until(lambda: partition(hub)["beginning_sequence_number"] > 0, "the deletion of old events", limit=180)
    first = check(hub, EVENTS - 1)
    assert first < EVENTS - 1, "the newest events must be kept"
    hub.kill()
    hub.start()
    assert check(hub, EVENTS - 1) >= first
    asyncio.run(send(device, [EVENTS]))
    check(hub, EVENTS)
