"""Events as Kafka records: their content, their offsets, and the limits of a fetch."""

import asyncio
import time
from contextlib import closing
from datetime import datetime

import pytest
from confluent_kafka import KafkaError
from kafka import KafkaConsumer, TopicPartition

import eventhub
from commands import ironhub
from kafka_settings import kafka_python, topic
from raw_kafka import EARLIEST, LATEST, MB, Kafka, pack
from routing import send
from waiting import LIMIT

HUB_PARTITIONS = 2
DEVICE_ID = "iothub-connection-device-id"


@pytest.fixture(scope="module")
def senders(hub):
    """A device of each partition. Both partitions have events."""
    devices = {name.encode(): hub.device(name) for name in "abcdef"}
    for device in devices.values():
        eventhub.send(device, 3)
    return [devices[Kafka.connect(hub).fetch(0, partition).records[0].key] for partition in (0, 1)]


@pytest.fixture
def client(hub, senders):
    return Kafka.connect(hub)


@pytest.fixture
def end(client):
    """The end of partition 0 before the test."""
    return client.find_offset(LATEST)[0]


def test_records_equal_the_events_of_amqp(hub, senders):
    asyncio.run(send(senders[0], b"", bytes(range(256))))
    expected = [
        (int(partition), event["sequence"], event["enqueued"], event["device"].encode(), eventhub.body(event))
        for partition, events in eventhub.read_all(hub).items()
        for event in events
    ]
    with closing(KafkaConsumer(**kafka_python(hub), consumer_timeout_ms=LIMIT * 1000)) as consumer:
        consumer.assign([TopicPartition(topic(hub), partition) for partition in (0, 1)])
        consumer.seek_to_beginning()
        records = [next(consumer) for _ in expected]
    assert sorted((one.partition, one.offset, one.timestamp, one.key, one.value) for one in records) == expected


def test_headers_are_amqp_values_or_text(hub, senders, client, end):
    properties = f"twice=1&twice=%C3%A4&null&empty=&short={'x' * 255}&long={'x' * 256}&{DEVICE_ID}=forged&%24.mid=m1"
    asyncio.run(send(senders[0], "x", properties=properties))
    headers = [
        ("twice", b"\xa1\x01", b"1"),
        ("twice", b"\xa1\x02", "ä".encode()),
        ("null", b"\x40", None),
        ("empty", b"\xa1\x00", b""),
        ("short", b"\xa1\xff", b"x" * 255),
        ("long", b"\xb1\0\0\x01\0", b"x" * 256),
    ]
    [record] = client.fetch(end).records
    assert record.headers[: len(headers)] == [(name, prefix + (value or b"")) for name, prefix, value in headers]
    last = dict(record.headers)
    assert (last["message-id"], last[DEVICE_ID]) == (b"m1", b"\xa1\x01" + record.key)
    assert last["iothub-enqueuedtime"] == b"\x83" + pack("q", record.timestamp)

    ironhub(hub, "hub", "set", "kafka.headers=text")
    [record] = client.fetch(end).records
    assert record.headers[: len(headers)] == [(name, value) for name, _, value in headers]
    last = dict(record.headers)
    assert (last["message-id"], last[DEVICE_ID]) == (b"m1", record.key)
    assert round(datetime.fromisoformat(last["iothub-enqueuedtime"].decode()).timestamp() * 1000) == record.timestamp


def test_offsets_are_found_by_time(client, end):
    stored = [(offset, client.fetch(offset, each=1).records[0].timestamp) for offset in range(end)]
    for wanted in {0} | {enqueued + later for _, enqueued in stored for later in (0, 1)}:
        assert client.find_offset(wanted) == next((event for event in stored if event[1] >= wanted), (-1, -1))
    assert client.find_offset(2**63 - 1) == (-1, -1)
    assert client.find_offset(EARLIEST) == (0, -1)


def test_each_partition_has_its_own_result(client, end):
    for offset in (-1, 1000, 2**63 - 1):
        unknown, outside, valid = client.fetch_many({2: 0, 1: offset, 0: end})
        assert (unknown.partition, unknown.error) == (2, KafkaError.UNKNOWN_TOPIC_OR_PART)
        assert (outside.partition, outside.error) == (1, KafkaError.OFFSET_OUT_OF_RANGE)
        assert (valid.partition, valid.error, valid.start, valid.end, valid.size) == (0, 0, 0, end, 0)


def test_offset_after_the_end_becomes_valid(senders, client, end):
    assert client.fetch(end + 1).error == KafkaError.OFFSET_OUT_OF_RANGE
    eventhub.send(senders[0], 2)
    assert client.fetch(end + 1).offsets == [end + 1]


def test_fetch_waits_for_the_next_event(senders, client, end):
    began = time.monotonic()
    assert client.fetch(end, wait_ms=300).offsets == []
    assert time.monotonic() - began >= 0.3
    client.send_fetch({0: end}, wait_ms=30_000)
    eventhub.send(senders[0], 1)
    [fetched] = client.receive_fetch()
    assert (fetched.offsets, fetched.end) == ([end], end + 1)
    assert time.monotonic() - began < 30


@pytest.mark.parametrize(("total", "each"), [(1, 1), (3000, MB), (MB, 3000)])
def test_only_the_first_event_may_exceed_the_limits(senders, client, total, each):
    positions = {partition: client.find_offset(LATEST, partition)[0] for partition in (0, 1)}
    bodies = [bytes([number]) * (255 * 1024 if number == 5 else 400) for number in range(12)]
    for sender in senders:
        asyncio.run(send(sender, *bodies))
    read = {0: [], 1: []}
    while min(map(len, read.values())) < len(bodies):
        response = client.fetch_many(positions, total=total, each=each)
        counts, sizes = [len(one.records) for one in response], [one.size for one in response]
        assert sum(counts) == 1 or 0 < sum(sizes) <= total
        assert [len(one.records) for one in response if one.size > each] in ([], [1])
        for one in response:
            read[one.partition] += [record.value for record in one.records]
            positions[one.partition] += len(one.records)
    assert read == {0: bodies, 1: bodies}


def test_hub_limits_the_size_of_a_response(senders, client, end):
    asyncio.run(send(senders[0], *[bytes(250_000)] * 10))
    assert 0 < client.fetch(end, total=50 * MB, each=50 * MB).size < 2 * MB
