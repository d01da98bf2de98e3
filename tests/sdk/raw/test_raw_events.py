"""Tests the Event Hubs-compatible endpoint over AMQP without an SDK: types, positions, epochs, credit and errors
(service-protocols.md 4)."""

import asyncio
import uuid

import pytest

import eventhub
from mqtt import Mqtt
from raw_codec import Described, Int, Long, Symbol, Timestamp, ULong
from raw_events import EARLIEST, METRICS, SELECTOR_CODE, Consumer, enqueued, sequence_number, token

PATHS = pytest.mark.parametrize(
    "websocket",
    [False, "/$iothub/websocket", "/$servicebus/websocket", "/$servicebus/websocket/"],
    ids=["amqp", "iothub", "servicebus", "slash"],
)


@pytest.fixture(scope="module")
def writer(hub):
    """A device that has sent ten events."""
    device = hub.device("raw-events")
    eventhub.send(device, 10)
    return device


@pytest.fixture(scope="module", autouse=True)
def partition(hub, writer):
    """The partition of these events. It is read before any test sends more."""
    (name,) = (name for name, last in eventhub.last_numbers(hub).items() if last >= 0)
    return name


@PATHS
async def test_event_has_all_fields_with_their_types(hub, device, websocket):
    client = await Mqtt.connect(device)
    await client.send_acked(device.topic + "$.mid=m1&$.cid=c1&$.ct=application%2Fjson&$.ce=utf-8&k=v&n=5", b'{"a": 1}')
    await client.disconnect()
    found = (await asyncio.to_thread(eventhub.wait_for, hub, device.id, 1))[0]
    consumer = await Consumer.connect(hub, websocket=websocket)
    link = await consumer.receiver(
        found["partition"], f"amqp.annotation.x-opt-sequence-number >= '{found['sequence']}'"
    )
    assert link.fields[3] == 1, "snd-settle-mode settled"
    assert link.fields[9] == 0 and link.fields[10] > 0, "initial-delivery-count and max-message-size"
    assert link.fields[5].value[7], "the hub must return the filter"
    assert not link.fields[11], "the hub must only offer requested capabilities"
    delivery = await link.receive()
    assert delivery.settled and delivery.format == 0
    received = delivery.message
    assert received.sections == [0x72, 0x73, 0x74, 0x75]
    assert all(type(key) is Symbol for key in received.annotations)
    types = {
        "x-opt-sequence-number": Long,
        "x-opt-offset": str,
        "x-opt-enqueued-time": Timestamp,
        "x-opt-partition-key": str,
        "iothub-connection-device-id": str,
        "iothub-connection-auth-generation-id": str,
        "iothub-connection-auth-method": str,
        "iothub-enqueuedtime": Timestamp,
        "iothub-message-source": str,
    }
    assert {key: type(value) for key, value in received.annotations.items()} == types
    assert (received.message_id, received.correlation_id, received.to) == ("m1", "c1", None)
    assert (received.content_type, received.content_encoding) == ("application/json", "utf-8")
    assert type(received.content_type) is Symbol and type(received.content_encoding) is Symbol
    assert received.app == {"k": "v", "n": "5"} and all(type(value) is str for value in received.app.values())
    assert received.body == b'{"a": 1}'
    await consumer.close()


async def test_runtime_metrics_are_delivery_annotations(hub, partition):
    consumer = await Consumer.connect(hub)
    link = await consumer.receiver(partition, capability=METRICS)
    offered = link.fields[11]
    assert offered == METRICS or offered == [METRICS], offered
    delivery = await link.receive()
    assert delivery.message.sections[0] == 0x71
    found = delivery.message.delivery_annotations
    assert {str(key): type(value) for key, value in found.items()} == {
        "last_enqueued_sequence_number": Long,
        "last_enqueued_offset": str,
        "last_enqueued_time_utc": Timestamp,
        "runtime_info_retrieval_time_utc": Timestamp,
    }
    assert found["last_enqueued_sequence_number"] >= 9
    other = await consumer.receiver(partition, capability="com.microsoft:georeplication")
    assert not other.fields[11] and (await other.receive()).message.sections[0] == 0x72
    await consumer.close()


async def test_all_start_positions_are_supported(hub, writer, partition):
    consumer = await Consumer.connect(hub)
    link = await consumer.receiver(partition)
    events = [await link.receive() for _ in range(10)]
    await link.detach()
    offset = events[4].message.annotations["x-opt-offset"]
    after = next((n for n, event in enumerate(events) if enqueued(event) > enqueued(events[4])), 10)
    rows = [
        (None, 0),
        (EARLIEST, 0),
        ("amqp.annotation.x-opt-offset >= '-1'", 0),
        ("amqp.annotation.x-opt-offset > -1", 0),
        (f"amqp.annotation.x-opt-offset > '{offset}'", 5),
        (f"amqp.annotation.x-opt-offset >= '{offset}'", 4),
        ("amqp.annotation.x-opt-sequence-number > '5'", 6),
        ("amqp.annotation.x-opt-sequence-number >= '5'", 5),
        ("amqp.annotation.x-opt-sequence-number > 5", 6),
        ("amqp.annotation.x-opt-sequence-number > '-1'", 0),
        ("amqp.annotation.x-opt-sequence-number>'5'", 6),
        ("amqp.annotation.x-opt-sequence-number >='5'", 5),
        (f"amqp.annotation.x-opt-enqueued-time > '{enqueued(events[4])}'", after),
        (f"amqp.annotation.x-opt-enqueuedtimeutc > {enqueued(events[4])}", after),
        ("amqp.annotation.x-opt-enqueued-time > '0'", 0),
        ("amqp.annotation.x-opt-enqueuedtimeutc > 1", 0),
    ]
    for selector, expected in rows:
        for described in ("apache.org:selector-filter:string", SELECTOR_CODE, "another:name", None):
            link = await consumer.receiver(partition, selector, described=described)
            if expected < 10:
                assert sequence_number(await link.receive()) == expected, (selector, described)
            await link.detach()
    last = (await asyncio.to_thread(eventhub.last_numbers, hub))[partition]
    latest = [
        await consumer.receiver(partition, selector)
        for selector in (
            "amqp.annotation.x-opt-offset > '@latest'",
            "amqp.annotation.x-opt-offset >= '@latest'",
            f"amqp.annotation.x-opt-enqueued-time > '{enqueued(events[9]) + 3_600_000}'",
            f"amqp.annotation.x-opt-sequence-number > '{last}'",
        )
    ]
    await asyncio.to_thread(eventhub.send, writer, 1)
    for link in latest:
        assert sequence_number(await link.receive()) == last + 1, link.name
    await consumer.close()


async def test_invalid_positions_are_refused(hub, partition):
    consumer = await Consumer.connect(hub)
    argument, kind = "com.microsoft:argument-error", "amqp:not-allowed"
    rows = [
        ("", argument),
        ("color = 'red'", argument),
        ("amqp.annotation.x-opt-offset", argument),
        ("amqp.annotation.x-opt-offset < '5'", argument),
        ("amqp.annotation.x-opt-offset > 'abc'", argument),
        ("amqp.annotation.x-opt-offset > '5", argument),
        ("amqp.annotation.x-opt-nothing > '5'", argument),
        ("amqp.annotation.x-opt-offset > '5' OR 1=1", argument),
        ("x" * 5000, argument),
        ("amqp.annotation.x-opt-sequence-number > '1.5'", argument),
        ("amqp.annotation.x-opt-offset > '99999999999999999999999999'", argument),
        # Positions after the end, for example those of another hub.
        ("amqp.annotation.x-opt-offset > '99999999999'", argument),
        ("amqp.annotation.x-opt-sequence-number > '99999999999'", argument),
        (Described("apache.org:selector-filter:string", Int(5)), kind),
        (Long(5), kind),
        ({"a": "b"}, kind),
    ]
    wrong = {}
    for selector, expected in rows:
        closed, error = await consumer.receiver(partition, selector, refused=True)
        if not closed or error is None or error[0] != expected or not error[1]:
            wrong[str(selector)[:60]] = error
    assert not wrong
    await consumer.close()


async def test_links_to_missing_entities_are_refused(hub, partition):
    consumer = await Consumer.connect(hub)
    missing, out_of_range = {"amqp:not-found"}, {"com.microsoft:argument-out-of-range"}
    rows = [
        ("group", dict(partition=partition, group="nobody"), missing),
        ("partition", dict(partition="99"), out_of_range),
        ("negative partition", dict(partition="-1"), out_of_range),
        ("padded partition", dict(partition="00"), out_of_range),
        ("no partition", dict(partition=""), missing | out_of_range),
        ("text partition", dict(partition="one"), out_of_range),
    ]
    for label, options, expected in rows:
        closed, error = await consumer.receiver(refused=True, **options)
        assert closed and error[0] in expected and error[1], (label, error)
    for role, address, expected in [
        ("sender", consumer.address(partition), {"amqp:unauthorized-access"}),
        ("sender", consumer.entity, {"amqp:unauthorized-access"}),
        ("receiver", consumer.entity, {"amqp:not-allowed", "amqp:not-found"}),
        ("receiver", None, {"amqp:not-allowed", "amqp:not-found", "amqp:invalid-field"}),
        ("sender", "$nothing", {"amqp:not-found", "amqp:unauthorized-access"}),
    ]:
        closed, error = await getattr(consumer.session, role)(address, name=f"{role}{address}", refused=True)
        assert closed and error[0] in expected, (role, address, error)
    # The connection still works. Names of entities and groups are not case-sensitive.
    link = await consumer.receiver(partition.upper(), group="$DEFAULT", entity=consumer.entity.upper())
    assert sequence_number(await link.receive()) == 0
    address = f"amqps://localhost:5671/{consumer.entity}/CONSUMERGROUPS/$default/partitions/{partition}"
    await consumer.session.receiver(address, name="absolute address")
    await consumer.close()
    # This token is only valid for one event hub, so the error may also be an authorization error.
    consumer = await Consumer.connect(hub)
    closed, error = await consumer.receiver(partition, entity="elsewhere", refused=True)
    assert closed and error[0] in missing | {"amqp:unauthorized-access"}
    await consumer.close()


async def test_receiver_with_the_highest_epoch_wins(hub, partition):
    """Each step contains the name and epoch of a new receiver, and the receivers that it disconnects
    (service-protocols.md 4.6)."""
    stolen = "amqp:link:stolen"
    for steps in [
        [("A", None, []), ("B", 1, ["A"]), ("C", 1, ["B"]), ("D", 3, ["C"])],
        [("A", 0, []), ("B", 0, ["A"])],
    ]:
        consumer, attached = await Consumer.connect(hub), {}
        for name, epoch, disconnected in steps:
            attached[name] = (await consumer.receiver(partition, epoch=epoch, name=name), epoch)
            for old in disconnected:
                link, old_epoch = attached.pop(old)
                condition, text = await link.until_detached()
                assert condition == stolen
                assert text.startswith(
                    f"New receiver '{name}' with higher epoch of '{epoch}' is created hence current receiver '{old}' "
                    f"with epoch '{-1 if old_epoch is None else old_epoch}' is getting disconnected."
                ), text
        ((owner, epoch),) = attached.values()
        if epoch > 0:
            _, (condition, text) = await consumer.receiver(partition, epoch=epoch - 1, name="low", refused=True)
            assert condition == stolen and text.startswith(
                f"Receiver '{name}' with a higher epoch '{epoch}' already exists. Receiver 'low' with epoch "
                f"{epoch - 1} cannot be created."
            ), text
        _, (condition, text) = await consumer.receiver(partition, refused=True)
        assert condition == stolen and text.startswith(
            f"At least one receiver for the endpoint is created with epoch of '{epoch}', and so non-epoch receiver is "
            "not allowed."
        ), text
        assert sequence_number(await owner.receive()) == 0 and not owner.detached.done()
        await consumer.close()


async def test_sixth_receiver_is_refused_until_one_detaches(hub, partition):
    consumer = await Consumer.connect(hub)
    links = [await consumer.receiver(partition, name=f"r{n}") for n in range(5)]
    _, (condition, text) = await consumer.receiver(partition, refused=True)
    assert (
        condition == "amqp:resource-limit-exceeded"
        and text.startswith(
            "Exceeded the maximum number of allowed receivers per partition in a consumer group which is 5. List of "
            "connected receivers - "
        )
        and "r4" in text
    ), text
    await links[0].detach()
    assert sequence_number(await (await consumer.receiver(partition)).receive()) == 0
    await consumer.close()


@pytest.mark.parametrize("own_session", [False, True], ids=["shared-session", "own-session"])
async def test_credit_limits_deliveries_and_is_drained(hub, writer, partition, own_session):
    consumer = await Consumer.connect(hub)
    session = await consumer.connection.begin() if own_session else consumer.session
    link = await consumer.receiver(partition, session=session, credit=0)
    link.flow(3)
    assert [sequence_number(await link.receive()) for _ in range(3)] == [0, 1, 2]
    # A drain is confirmed even if the credit is used up exactly. Credit that is granted later is not drained.
    link.flow(2, drain=True)
    assert [sequence_number(await link.receive()) for _ in range(2)] == [3, 4]

    async def drained():
        while not link.drained:
            link.changed.clear()
            await link.changed.wait()

    await consumer.connection.within(drained(), "the confirmation of a drain")
    assert link.count == 5 and link.deliveries.empty()
    link.drained = False
    last = (await asyncio.to_thread(eventhub.last_numbers, hub))[partition]
    link.flow(100)
    assert [sequence_number(await link.receive()) for _ in range(5, last + 1)] == list(range(5, last + 1))
    assert not link.drained
    link.flow(50, drain=True)
    await consumer.connection.within(drained(), "the confirmation of a drain without events")
    assert link.count == last + 51, "the remaining credit must be used up"
    link.drained = False
    link.flow(10)
    await asyncio.to_thread(eventhub.send, writer, 1)
    assert sequence_number(await link.receive()) == last + 1
    assert not link.drained
    await consumer.close()


async def test_receiver_without_credit_does_not_delay_others(hub, partition):
    consumer = await Consumer.connect(hub)
    creditless = await consumer.receiver(partition, credit=0)
    link = await consumer.receiver(partition, credit=1000)
    assert sequence_number(await link.receive()) == 0
    assert creditless.deliveries.empty() and not creditless.detached.done()
    creditless.flow(1)
    assert sequence_number(await creditless.receive()) == 0
    await consumer.close()


async def test_events_are_split_into_frames_of_the_clients_size(hub):
    device = hub.device("split")
    client = await Mqtt.connect(device)
    await client.send_acked(device.topic + "k=v", b"x" * 200_000)
    await client.disconnect()
    found = (await asyncio.to_thread(eventhub.wait_for, hub, device.id, 1))[0]
    for size in (512, 4096, 65536, 1048576):
        consumer = await Consumer.connect(hub, max_frame_size=size)
        link = await consumer.receiver(
            found["partition"], f"amqp.annotation.x-opt-sequence-number >= '{found['sequence']}'"
        )
        delivery = await link.receive()
        assert delivery.message.body == b"x" * 200_000
        assert consumer.connection.largest <= size
        await consumer.close()


async def test_management_replies_have_the_expected_types(hub, partition):
    consumer = await Consumer.connect(hub)
    eh, part = "com.microsoft:eventhub", "com.microsoft:partition"
    for message_id in (ULong(7), uuid.uuid4(), "text"):
        received = await consumer.ask(
            message_id, operation="READ", type=eh, name=consumer.entity, security_token=token(hub)
        )
        assert (type(received.app["status-code"]), int(received.app["status-code"])) == (Int, 200)
        assert type(received.app["status-description"]) is str
        assert all(type(key) is str for key in received.value)
        assert {key: type(value) for key, value in received.value.items()} == {
            "name": str,
            "type": str,
            "created_at": Timestamp,
            "partition_count": Int,
            "partition_ids": list,
            "georeplication_factor": Int,
        }
        assert (received.value["name"], received.value["type"]) == (consumer.entity, eh)
        assert received.value["partition_ids"] == ["0", "1", "2", "3"] and received.value["partition_count"] == 4
    received = await consumer.ask(operation="READ", type=part, name=consumer.entity, partition=partition)
    assert {key: type(value) for key, value in received.value.items()} == {
        "name": str,
        "type": str,
        "partition": str,
        "begin_sequence_number": Long,
        "last_enqueued_sequence_number": Long,
        "last_enqueued_offset": str,
        "last_enqueued_time_utc": Timestamp,
        "is_partition_empty": bool,
        # The Azure SDK for Rust requires these fields.
        "begin_sequence_number_epoch": Int,
        "last_enqueued_sequence_number_epoch": Int,
    }
    # .NET throws ArgumentOutOfRangeException for this condition.
    out_of_range = "com.microsoft:argument-out-of-range"
    rows = [
        (dict(operation="READ", type=eh, name="nowhere"), 404, "amqp:not-found"),
        (dict(operation="READ", type=part, name=consumer.entity, partition="99"), 404, out_of_range),
        (dict(operation="READ", type=part, name=consumer.entity), 404, out_of_range),
        (dict(operation="WRITE", type=eh, name=consumer.entity), 400, None),
        (dict(operation="READ", type="com.microsoft:other", name=consumer.entity), 400, None),
        (dict(type=eh, name=consumer.entity), 400, None),
        (dict(operation="READ", name=consumer.entity), 400, None),
    ]
    for app, status, condition in rows:
        received = await consumer.ask(**app)
        assert int(received.app["status-code"]) == status and received.app["status-description"], app
        assert condition is None or received.app["error-condition"] == condition, received.app
    received = await consumer.ask(operation="READ", type=eh, name=consumer.entity.upper())
    assert int(received.app["status-code"]) == 200
    await consumer.close()
