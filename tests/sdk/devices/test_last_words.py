"""Everything that a client sent before its connection ended is processed, even if the client does not wait for
responses."""

import asyncio
import fcntl
import json
import signal
import socket
import ssl
import struct
import termios

import pytest

import eventhub
from raw_device import RawDevice
from raw_http import API, Http, target
from raw_message import message
from raw_mqtt import MqttDevice
from raw_service import FEEDBACK, Service, service_token
from waiting import LIMIT, freeze, until
from streams import abort

COMMANDS = 16
REPORTS = 20
MESSAGES = 30
# Asks for the bytes that the kernel has not sent. TIOCOUTQ includes those that the peer has not acknowledged.
SIOCOUTQNSD = 0x894B


async def close(writer, how):
    """Closes a connection after everything was sent: normally, or with a TCP reset."""
    await writer.drain()
    writer = getattr(writer, "writer", writer)
    raw = writer.get_extra_info("socket")
    # A reset discards the data that the kernel has not sent yet. A normal close also resets if a response arrives.
    queue = termios.TIOCOUTQ if how == "reset" else SIOCOUTQNSD
    while struct.unpack("i", fcntl.ioctl(raw, queue, bytes(4)))[0]:
        await asyncio.sleep(0.001)
    if how == "reset":
        raw.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        abort(writer)
    else:
        writer.close()


def check_telemetry(hub, device, count):
    """Waits for all telemetry of the device, and checks its order."""
    events = eventhub.wait_for(hub, device.id, count)
    assert [int(eventhub.body(event)) for event in events] == list(range(count))


transports = pytest.mark.parametrize("websocket", [False, True], ids=["tls", "websocket"])
close_kinds = pytest.mark.parametrize("how", ["close", "reset"])


@transports
@close_kinds
async def test_mqtt_messages_are_processed_after_an_immediate_close(hub, device, websocket, how):
    service = await Service.connect(hub)
    mqtt = await MqttDevice.login(device, websocket=websocket, clean=False)
    await mqtt.subscribe(f"devices/{device.id}/messages/devicebound/#")
    for number in range(COMMANDS):
        await service.send(device.id, b"%d" % number)
    commands = [await mqtt.message() for _ in range(COMMANDS)]
    for number in range(REPORTS):
        qos = number % 2
        mqtt.publish(f"$iothub/twin/PATCH/properties/reported/?$rid={number}", json.dumps({"n": number}), qos=qos)
        mqtt.publish(device.topic, str(number), qos=qos)
    for *_, packet_id in commands:
        mqtt.puback(packet_id)
    await close(mqtt.writer, how)
    # The hub must have processed everything before the next connection.
    mqtt = await MqttDevice.login(device, websocket=websocket, clean=False)
    assert (await asyncio.to_thread(hub.registry.twin, device))["properties"]["reported"]["n"] == REPORTS - 1
    await service.send(device.id, b"next")
    assert (await mqtt.message(f"devices/{device.id}/"))[1] == b"next", "completed messages must not be delivered again"
    await mqtt.disconnect()
    await service.close()
    await asyncio.to_thread(check_telemetry, hub, device, REPORTS)


async def test_mqtt_messages_are_processed_after_a_takeover(hub, device):
    """A new connection replaces the old one while the hub still processes the old connection's messages."""
    older, waiting = await MqttDevice.login(device), []
    for number in range(REPORTS):
        waiting.append(
            older.publish(f"$iothub/twin/PATCH/properties/reported/?$rid={number}", json.dumps({"n": number}))
        )
        waiting.append(older.publish(device.topic, str(number)))
    await older.writer.drain()
    newer = await MqttDevice.login(device)
    assert (await asyncio.to_thread(hub.registry.twin, device))["properties"]["reported"]["n"] == REPORTS - 1
    await older.until_closed()
    assert older.acked == list(range(1, len(waiting) + 1)), "PUBACKs must arrive in the order of the messages"
    await newer.disconnect()
    await asyncio.to_thread(check_telemetry, hub, device, REPORTS)


@transports
@close_kinds
async def test_amqp_transfers_are_processed_after_an_immediate_close(hub, device, websocket, how):
    service = await Service.connect(hub)
    raw = await RawDevice.connect(device, websocket=websocket)
    commands, twin, events = await raw.c2d(), await raw.twin(), await raw.telemetry()
    await twin.sender.until_credit()
    await events.until_credit()
    for number in range(COMMANDS):
        await service.send(device.id, b"%d" % number)
    deliveries = [await commands.receive() for _ in range(COMMANDS)]
    for number in range(REPORTS):
        patch = {"operation": "PATCH", "resource": "/properties/reported"}
        twin.sender.transfer(
            message(json.dumps({"n": number}).encode(), annotations=patch, correlation_id=str(number)), settled=True
        )
    for number in range(MESSAGES):
        events.transfer(message(b"%d" % number), settled=bool(number % 2))
    for delivery in deliveries:
        commands.settle(delivery)
    await close(raw.connection.writer, how)
    raw = await RawDevice.connect(device)
    commands = await raw.c2d()
    await service.send(device.id, b"next")
    assert (await commands.receive()).message.body == b"next", "completed messages must not be delivered again"
    assert (await asyncio.to_thread(hub.registry.twin, device))["properties"]["reported"]["n"] == REPORTS - 1
    await raw.close()
    await service.close()
    await asyncio.to_thread(check_telemetry, hub, device, MESSAGES)


@transports
@close_kinds
async def test_service_messages_are_queued_after_an_immediate_close(hub, device, websocket, how):
    service = await Service.connect(hub)
    for number in range(MESSAGES):
        service.sender.transfer(message(b"%d" % number, to=f"/devices/{device.id}/messages/devicebound"))
    await close(service.session.connection.writer, how)
    await asyncio.to_thread(until, lambda: hub.registry.queued(device.id) == MESSAGES, "all messages queued")


async def test_feedback_settled_before_a_reset_is_not_delivered_again(hub, device):
    service = await Service.connect(hub)
    receiver = await service.session.receiver(FEEDBACK)
    for number in (1, 2):
        state = await service.send(device.id, b"x", app={"iothub-ack": "full"}, message_id=f"message-{number}")
        assert state is not None
        raw = await RawDevice.connect(device)
        commands = await raw.c2d()
        commands.settle(await commands.receive())
        await raw.close()
        delivery = await receiver.receive()
        ids = [record["originalMessageId"] for record in json.loads(delivery.message.body)]
        assert ids == [f"message-{number}"], "settled feedback must not be delivered again"
        receiver.settle(delivery)
        if number == 1:
            await close(service.session.connection.writer, "reset")
            service = await Service.connect(hub)
            receiver = await service.session.receiver(FEEDBACK)
    await service.close()


@close_kinds
async def test_http_requests_are_processed_after_an_immediate_close(hub, device, how):
    """A complete request is processed, even if nobody reads the response."""

    async def request(method, path, body, authorization, **headers):
        http = await Http.open(hub)
        http.head(method, path, Authorization=authorization, Content_Length=len(body), **headers)
        http.send(body)
        await close(http.writer, how)

    await request("POST", target(device, "messages/events"), b"0", device.token())
    patch = json.dumps({"tags": {"how": how}}).encode()
    await request("PATCH", f"/twins/{device.id}?{API}", patch, service_token(hub), If_Match="*")
    await asyncio.to_thread(until, lambda: hub.registry.twin(device).get("tags") == {"how": how}, "the new tag")
    await asyncio.to_thread(check_telemetry, hub, device, 1)


@pytest.mark.one_node("it freezes the process that has the connection")
def test_http_request_is_processed_if_the_hub_cannot_send_its_session_ticket(hub, device):
    """The end of the handshake, the request and the reset all arrive before the hub reads again."""
    received, to_send = ssl.MemoryBIO(), ssl.MemoryBIO()
    tls = ssl.create_default_context(cafile=hub.ca).wrap_bio(received, to_send, server_hostname=hub.hostname)
    connection = socket.create_connection((hub.hostname, 443), LIMIT)
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    while True:
        try:
            tls.do_handshake()
            break
        except ssl.SSLWantReadError:
            connection.sendall(to_send.read())
            received.write(connection.recv(1 << 16) or pytest.fail("the hub closed the connection"))
    assert tls.version() == "TLSv1.3"
    head = f"POST {target(device, 'messages/events')} HTTP/1.1\r\nHost: localhost\r\nAuthorization: {device.token()}"
    tls.write(f"{head}\r\nContent-Length: 1\r\n\r\n0".encode())
    freeze(hub.process)
    try:
        connection.sendall(to_send.read())
        connection.close()
    finally:
        hub.process.send_signal(signal.SIGCONT)
    check_telemetry(hub, device, 1)
