"""Tests settings that change the behavior towards clients. Each test starts its own hub."""

import asyncio
import ssl
import time
import threading
import queue
import struct

from azure.eventhub.exceptions import ConnectionLostError

import eventhub
from eventhub import Receiver, receiving
from hub import admin
from mqtt import Mqtt
from raw_amqp import Amqp
from raw_device import Cbs
from raw_kafka import SASL_HANDSHAKE, Kafka
from raw_service import service_token
from waiting import LIMIT


def test_epochs_apply_per_consumer_group(new_hub):
    hub = new_hub("--hub-partitions", "1", "--events-consumer-groups", "analytics,archive").start()
    eventhub.send(hub.device("grouped"), 3)
    receivers = []
    try:
        # Each receiver owns the partition in its own consumer group.
        for group in ("$Default", "analytics", "archive"):
            receivers.append(Receiver(hub, "0", {"group": group}, owner_level=1))
            receivers[-1].wait_for(3)
        assert not any(receiver.errors for receiver in receivers)
        # Group names are not case-sensitive.
        with receiving(hub, "0", {"group": "$default"}, owner_level=2) as receiver:
            receiver.wait_for(3)
            assert isinstance(receivers[0].wait_for_error(), ConnectionLostError)
    finally:
        for receiver in receivers:
            receiver.close()


def test_a_consumer_in_python_may_serve_other_partitions_during_its_login(new_hub):
    hub = new_hub("--limits-handshake-seconds", "2", "--hub-partitions", "1").start()
    eventhub.send(hub.device("sender"), 1)
    results = queue.Queue()
    with eventhub.client(hub) as client:
        options = {
            # Without an event, the client calls this after each frame of its login.
            "on_event": lambda _, event: results.put("event") if event else time.sleep(0.7),
            "on_error": lambda _, error: results.put(error),
            "max_wait_time": 1e-6,
            "starting_position": "-1",
        }
        threading.Thread(target=client.receive, kwargs=options, daemon=True).start()
        assert results.get(timeout=LIMIT) == "event"


async def test_clients_without_a_handshake_are_disconnected(new_hub):
    hub = new_hub("--limits-handshake-seconds", "2").start()
    device = hub.device("patient")
    bystander = await Mqtt.connect(device)
    consumer = Kafka.connect(hub)

    async def connect(port, first):
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        writer.write(first)
        # The server sends a TLS alert or an error response, then closes the connection.
        await asyncio.wait_for(reader.read(), LIMIT)
        writer.close()

    async def log_in_late():
        """Connects like the C service SDK, which sends nothing before the first message."""
        reader, writer = await asyncio.open_connection("127.0.0.1", 5671)
        await asyncio.sleep(3)
        await writer.start_tls(ssl.create_default_context(cafile=hub.ca), server_hostname="localhost")
        connection = Amqp(reader, writer)
        assert await connection.authenticate("ANONYMOUS") == 0
        await connection.open()
        await asyncio.sleep(1)
        assert await (await Cbs.open(await connection.begin())).put("localhost", service_token(hub)) == 200
        await connection.close()

    beginnings = (b"", b"\x10\x00", b"GET / HTTP/1.0\r\n\r\n", b"\x16\x03\x01" + struct.pack(">H", 512))
    await asyncio.gather(
        log_in_late(), *(connect(port, first) for port in (8883, 5671, 9093, 443) for first in beginnings)
    )
    # These clients complete the TLS handshake, but send no credentials.
    kafka = Kafka(hub)
    kafka.call(SASL_HANDSHAKE, "PLAIN")
    await (await Mqtt.open(hub)).until_closed()
    kafka.until_closed()
    assert consumer.list_topics()
    await bystander.send_acked(device.topic, "still here")
    await bystander.disconnect()
    assert admin("/health/live")[0] == 200


async def test_fault_requests_are_normal_telemetry_by_default(new_hub):
    hub = new_hub().start()
    device = hub.device("ordinary")
    mqtt = await Mqtt.connect(device)
    await mqtt.send_acked(f"{device.topic}AzIoTHub_FaultOperationType=KillTcp", "x")
    await mqtt.send_acked(device.topic, "y")
    await mqtt.disconnect()
    assert [eventhub.body(event) for event in eventhub.wait_for(hub, device.id, 2)] == [b"x", b"y"]
