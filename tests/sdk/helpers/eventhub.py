"""Reads events through the unmodified Python SDK for Event Hubs."""

import asyncio
import base64
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

from azure.eventhub import EventHubConsumerClient, TransportType

import sas
from mqtt import Mqtt
from waiting import LIMIT, until


def client(hub, group="$Default", connection_string=None, **options):
    """Returns a consumer client that does not retry."""
    options.setdefault("retry_total", 0)
    options.setdefault("transport_type", TransportType.Amqp)
    return EventHubConsumerClient.from_connection_string(
        connection_string or hub.events,
        consumer_group=group,
        connection_verify=hub.ca,
        **options,
    )


def entity(hub):
    return sas.parse(hub.events)["EntityPath"]


def plain(value):
    """Decodes bytes to text, also inside dictionaries."""
    if isinstance(value, bytes):
        return value.decode()
    if isinstance(value, dict):
        return {plain(key): plain(item) for key, item in value.items()}
    return value


def record(event, partition):
    """Returns an event in the same form as node/events.mjs."""
    system = plain(event.system_properties)
    return {
        "partition": partition,
        "sequence": event.sequence_number,
        "offset": event.offset,
        "enqueued": round(event.enqueued_time.timestamp() * 1000),
        "key": plain(event.partition_key),
        "body": base64.b64encode(b"".join(event.body)).decode(),
        "app": plain(event.properties or {}),
        "system": system,
        "device": system.get("iothub-connection-device-id"),
    }


class Receiver:
    """Runs `receive` in a thread of its own, and collects events and errors."""

    def __init__(self, hub, partition, client_options=None, **options):
        self.partition = partition
        self.events = []
        self.errors = []
        self.started = threading.Event()
        self.client = client(hub, **(client_options or {}))
        options.setdefault("starting_position", "-1")
        self.options = options
        self.thread = threading.Thread(target=self.run, daemon=True)
        self.thread.start()

    def run(self):
        try:
            self.client.receive(
                on_event=self.on_event,
                on_error=self.on_error,
                partition_id=self.partition,
                max_wait_time=1,
                **self.options,
            )
        except Exception as error:  # noqa: BLE001 - tests check the exception
            self.errors.append(error)

    def on_event(self, context, event):
        self.started.set()
        if event is not None:
            self.last = context.last_enqueued_event_properties
            self.events.append(record(event, context.partition_id))

    def on_error(self, _context, error):
        self.errors.append(error)

    def wait_for_error(self):
        """Waits for the first error and returns it."""
        until(lambda: self.errors, f"an error of the receiver of partition {self.partition}")
        return self.errors[0]

    def wait_for(self, count):
        """Waits for at least `count` events; returns all events."""
        until(
            lambda: self.errors or len(self.events) >= count,
            lambda: f"{count} events of partition {self.partition}; there are {len(self.events)}",
        )
        assert not self.errors, self.errors
        return self.events

    def close(self):
        self.client.close()
        self.thread.join(LIMIT)


def close_all(receivers):
    """Closes receivers at the same time, because each needs up to a second."""
    with ThreadPoolExecutor(len(receivers) + 1) as pool:
        list(pool.map(Receiver.close, receivers))


def try_to_receive(receiver):
    """Returns a receiver once it has an event. Closes it and returns None if the hub refuses it."""
    until(lambda: receiver.events or receiver.errors, f"an event or an error of partition {receiver.partition}")
    return receiver.close() if receiver.errors else receiver


@contextmanager
def receiving(*arguments, **options):
    receiver = Receiver(*arguments, **options)
    try:
        yield receiver
    finally:
        receiver.close()


def send(device, count):
    """Sends `count` messages, numbered from 0, and waits for their PUBACKs."""

    async def run():
        connection = await Mqtt.connect(device)
        for number in range(count):
            await connection.send_acked(device.topic, f"{number}")
        await connection.disconnect()

    # The thread of a test with a browser already has an event loop.
    with ThreadPoolExecutor(1) as thread:
        thread.submit(asyncio.run, run()).result()


def last_numbers(hub):
    """Returns the last sequence number of each partition, -1 for an empty one."""
    with client(hub) as reader:
        found = {}
        for partition in reader.get_partition_ids():
            properties = reader.get_partition_properties(partition)
            found[partition] = -1 if properties["is_empty"] else properties["last_enqueued_sequence_number"]
        return found


def read_all(hub, positions=None):
    """Reads all events that the hub has now, by partition: from the beginning, or after these sequence numbers."""
    ends = last_numbers(hub)
    positions = positions or {}
    found = {}
    waiting = {}
    for partition, end in ends.items():
        after = positions.get(partition, -1)
        found[partition] = []
        if end > after:
            start = after if after >= 0 else "-1"
            waiting[partition] = Receiver(hub, partition, starting_position=start, prefetch=3000)
    try:
        for partition, receiver in waiting.items():
            end = ends[partition]
            until(
                lambda r=receiver, e=end: r.errors or (r.events and r.events[-1]["sequence"] >= e),
                lambda r=receiver, e=end: f"event {e} of partition {r.partition}; {len(r.events)} came",
            )
            assert not receiver.errors, receiver.errors
            found[partition] = [event for event in receiver.events if event["sequence"] <= end]
    finally:
        close_all(waiting.values())
    return found


def of_device(found, device_id):
    """Returns the events of one device in log order, and checks that they are in one partition."""
    lists = [[e for e in events if e["device"] == device_id] for events in found.values()]
    lists = [events for events in lists if events]
    assert len(lists) <= 1, f"{device_id} has events in {len(lists)} partitions"
    return lists[0] if lists else []


def body(event):
    return base64.b64decode(event["body"])


def wait_for(hub, device_id, count):
    """Waits until a device has `count` events, and returns them."""
    end = time.monotonic() + LIMIT
    while True:
        events = of_device(read_all(hub), device_id)
        if len(events) >= count:
            return events
        assert time.monotonic() < end, f"{len(events)} of {count} events of {device_id}"
