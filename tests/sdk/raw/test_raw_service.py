"""Tests the service endpoints over AMQP without an SDK: connections, C2D messages, feedback, file notifications and the
redirect to the event hub (service-protocols.md 3 and 4.9)."""

import asyncio
import json
import time
import uuid

import pytest
from azure.storage.blob import BlobClient

import eventhub
import uploads
from raw_amqp import Amqp
from raw_codec import Described, Int, Symbol, Timestamp, UByte, UInt, ULong, encode
from raw_device import Cbs, RawDevice
from raw_link import ACCEPTED, MODIFIED, REJECTED, RELEASED
from raw_message import message
from raw_service import FEEDBACK, Service, login, request, service_token

OPENINGS = [
    (sasl, websocket)
    for sasl in (None, "ANONYMOUS", "MSSBCBS", "EXTERNAL", "PLAIN")
    for websocket in (False, "/$iothub/websocket?iothub-no-client-cert=true", "/$servicebus/websocket/")
]


@pytest.mark.parametrize(("sasl", "websocket"), OPENINGS)
async def test_service_connects_with_each_sasl_mechanism(hub, device, sasl, websocket):
    response = login(hub) if sasl == "PLAIN" else b""
    connection = await Amqp.connect(hub, sasl, response, websocket=websocket, hostname="localhost")
    session = await connection.begin()
    if sasl != "PLAIN":
        assert await (await Cbs.open(session)).put("localhost", service_token(hub)) == 200
    sender = await session.sender("amqps://localhost/messages/devicebound")
    state = await sender.send(message(b"x", to=f"/devices/{device.id}/messages/devicebound"))
    assert state.descriptor == ACCEPTED
    await session.receiver(FEEDBACK)
    await session.receiver("/messages/serviceBound/filenotifications")
    await connection.close()


async def test_management_address_of_the_hub_is_redirected_after_a_login_with_a_token(hub):
    # `createFromIotHubConnectionString` of @azure/event-hubs 2.1.4 attaches these links to find the event hub.
    connection = await Amqp.connect(hub, "ANONYMOUS")
    session = await connection.begin()
    assert await (await Cbs.open(session)).put("localhost", service_token(hub)) == 200
    for attach in (session.sender, session.receiver):
        closed, (condition, text) = await attach("/messages/events/$management", refused=True)
        assert closed and condition == "amqp:link:redirect" and f"5671/{eventhub.entity(hub)}/$management" in text
    await connection.close()


@pytest.mark.parametrize("suffix", ["$management", "ConsumerGroups/$Default/Partitions/0"])
async def test_hub_address_redirects_to_the_event_hub(hub, suffix):
    for resource in ("localhost", "localhost/messages/events"):
        connection = await Amqp.connect(hub, "PLAIN", login(hub, resource=resource))
        session = await connection.begin()
        infos = []
        handle = connection.handle

        def record(channel, value, payload, handle=handle):
            if value.descriptor == 0x16:
                infos.append(value.value[2].value)
            handle(channel, value, payload)

        connection.handle = record
        for prefix in ("amqps://localhost/messages/events/", "/messages/events/", "Messages/Events/"):
            closed, (condition, text) = await session.receiver(prefix + suffix, refused=True)
            assert closed and condition == "amqp:link:redirect" and text
            info = infos.pop()[2]
            entity = eventhub.entity(hub)
            assert {str(key): value for key, value in info.items()} == {
                "hostname": "localhost",
                "network-host": "localhost",
                "port": 5671,
                "address": f"amqps://localhost:5671/{entity}/{suffix}",
            }
            assert type(next(value for key, value in info.items() if key == "port")) is Int
        await connection.close()
    connection = await Amqp.connect(hub, "PLAIN", login(hub, "registryRead"))
    closed, error = await (await connection.begin()).receiver("/messages/events/" + suffix, refused=True)
    assert closed and error[0] == "amqp:unauthorized-access"
    await connection.close()


async def test_c2d_messages_are_validated(hub, device):
    to = f"/devices/{device.id}/messages/devicebound"
    hub.registry.create_module(device.id, "m")
    now = int(time.time() * 1000)
    argument, missing = "com.microsoft:argument-error", "amqp:not-found"
    rows = [
        ("plain", message(b"x", to=to), None),
        ("camel case", message(b"x", to=to.replace("devicebound", "deviceBound")), None),
        ("absolute", message(b"x", to="amqps://localhost" + to), None),
        ("encoded", message(b"x", to=f"/devices/{device.id.replace('-', '%2D')}/messages/deviceBound"), None),
        ("module", message(b"x", to=f"/devices/{device.id}/modules/m/messages/devicebound"), None),
        ("text", message(value="hello", to=to), None),
        ("binary value", message(value=b"hello", to=to), None),
        ("several sections", message([b"a", b"b", b"c"], to=to), None),
        ("no body", encode(Described(0x73, [None, None, to])), None),
        (
            "every scalar",
            message(
                b"x",
                to=to,
                app={
                    "s": "t",
                    "b": True,
                    "i": Int(-1),
                    "u": UInt(1),
                    "l": ULong(9),
                    "f": 1.5,
                    "t": Timestamp(now),
                    "y": UByte(3),
                    "g": uuid.uuid4(),
                    "sym": Symbol("x"),
                },
            ),
            None,
        ),
        ("every ack", message(b"x", to=to, app={"iothub-ack": "none"}), None),
        ("expiry", message(b"x", to=to, absolute_expiry_time=Timestamp(now + 600_000)), None),
        ("just expired", message(b"x", to=to, absolute_expiry_time=Timestamp(now - 1000)), None),
        ("id of 128", message(b"x", to=to, message_id="x" * 128), None),
        ("id that is a uuid", message(b"x", to=to, message_id=uuid.uuid4()), None),
        ("id that is a number", message(b"x", to=to, message_id=ULong(5)), None),
        ("64 KB", message(b"x" * 65_000, to=to), None),
        ("unknown device", message(b"x", to="/devices/nobody/messages/devicebound"), missing),
        ("other case", message(b"x", to=to.replace(device.id, device.id.upper())), missing),
        ("unknown module", message(b"x", to=f"/devices/{device.id}/modules/none/messages/devicebound"), missing),
        ("no to", message(b"x"), argument),
        ("wrong to", message(b"x", to=f"/devices/{device.id}/messages/events"), argument),
        ("empty to", message(b"x", to=""), argument),
        ("bad ack", message(b"x", to=to, app={"iothub-ack": "maybe"}), argument),
        ("expired long ago", message(b"x", to=to, absolute_expiry_time=Timestamp(now - 600_000)), argument),
        ("expiry too late", message(b"x", to=to, absolute_expiry_time=Timestamp(now + 10 * 86_400_000)), argument),
        ("id of 129", message(b"x", to=to, message_id="x" * 129), argument),
        ("null property", message(b"x", to=to, app={"null": None}), argument),
        ("map property", message(b"x", to=to, app={"m": {"a": "b"}}), argument),
        ("over 64 KB", message(b"x" * 66_000, to=to), "amqp:link:message-size-exceeded"),
        ("garbage", b"\xff" * 20, "amqp:decode-error"),
    ]
    service = await Service.connect(hub)
    wrong = {}
    for label, data, expected in rows:
        state = await service.sender.send(data)
        if expected is None:
            if state.descriptor != ACCEPTED:
                wrong[label] = state
        elif state.descriptor != REJECTED or state.value[0].value[0] != expected or not state.value[0].value[1]:
            wrong[label] = state
    assert not wrong
    assert not service.sender.detached.done()
    # A message over the link's max-message-size detaches the link, not the connection.
    link = await service.session.sender("/messages/devicebound", name="large")
    assert link.fields[10] and link.fields[10] >= 65_536
    link.transfer(message(b"x" * (link.fields[10] + 1), to=to))
    assert (await link.until_detached())[0] == "amqp:link:message-size-exceeded"
    assert (await service.send(device.id, b"after")).descriptor == ACCEPTED
    # Settled messages have no outcome. Valid ones are queued, others are dropped.
    service.sender.transfer(message(b"settled", to=to), settled=True)
    service.sender.transfer(message(b"dropped", to="/nowhere"), settled=True)
    assert (await service.send(device.id, b"last")).descriptor == ACCEPTED
    raw = await RawDevice.connect(device)
    bodies, link = [], await raw.c2d()
    while not bodies or bodies[-1] != b"last":
        delivery = await link.receive()
        link.settle(delivery)
        bodies.append(delivery.message.body)
    assert b"settled" in bodies and b"abc" in bodies and bodies.count(b"hello") == 2
    for closing in (raw, service):
        await closing.close()


async def settled_messages(hub, service, device, names):
    """Sends messages that request feedback, and completes them on the device."""
    for name in names:
        await service.send(device.id, b"x", {"iothub-ack": "full"}, message_id=name)
    raw = await RawDevice.connect(device)
    link = await raw.c2d()
    for _ in names:
        link.settle(await link.receive())
    await raw.close()
    # The hub sends a batch of feedback when it is full, or 15 s after the last one (service-protocols.md 3.5). These
    # messages fill it.
    for number in range(2):
        filler = f"{names[0]}-filler-{number}"
        hub.registry.create(filler)
        for _ in range(32):
            await service.send(filler, b"x", {"iothub-ack": "full"}, message_id=str(uuid.uuid4()))
        assert (await request(hub, "DELETE", f"/devices/{filler}/commands")).json["totalMessagesPurged"] == 32


async def feedback_of(link, *names, many=False):
    """Returns the first batch with one of these messages. Completes other batches, and grants new credit for them."""
    while True:
        delivery = await link.receive()
        if any(record["originalMessageId"] in names for record in json.loads(delivery.message.body)):
            return delivery
        link.settle(delivery)
        link.flow(10 if many else 1)


@pytest.mark.parametrize("second", [False, True], ids=["first", "second"])
async def test_feedback_format_and_outcomes(hub, device, second):
    service = await Service.connect(hub)
    name = f"{device.id}-{second}"
    started = int(time.time() * 1000)
    await settled_messages(hub, service, device, [name])
    link = await service.session.receiver(FEEDBACK, rcv=int(second), credit=1)
    delivery = await feedback_of(link, name)
    received = delivery.message
    assert len(delivery.tag) == 16 and not delivery.settled
    assert received.content_type == "application/vnd.microsoft.iothub.feedback.json"
    assert type(received.content_type) is Symbol
    assert received.user_id == b"localhost" and type(received.message_id) is str
    at = received.annotations["iothub-enqueuedtime"]
    assert type(at) is Timestamp and started - 1000 <= at <= time.time() * 1000 + 1000
    assert all(type(key) is Symbol for key in received.annotations) and received.sections[-1] == 0x75
    (record,) = [one for one in json.loads(received.body) if one["originalMessageId"] == name]
    assert set(record) == {
        "originalMessageId",
        "enqueuedTimeUtc",
        "statusCode",
        "description",
        "deviceId",
        "deviceGenerationId",
    }
    assert (record["statusCode"], record["description"], record["deviceId"]) == ("Success", "Success", device.id)
    assert record["deviceGenerationId"] == device.record["generationId"]
    assert len(record["enqueuedTimeUtc"]) == 28 and record["enqueuedTimeUtc"].endswith("Z")

    async def settle(one, code, *fields):
        link.settle(one, code, *fields, settled=not second)
        if second:

            async def wait_for_disposition():
                while not any(number == one.number for number, _, _ in service.session.dispositions):
                    await asyncio.sleep(0.005)

            await link.connection.within(wait_for_disposition(), "the hub's disposition")
            _, settled, state = next(d for d in service.session.dispositions if d[0] == one.number)
            assert settled and state.descriptor == ACCEPTED, state

    count = received.header[4] or 0
    for code, fields in [(RELEASED, ()), (MODIFIED, (True,))]:
        await settle(delivery, code, *fields)
        link.flow(1)
        delivery = await feedback_of(link, name)
        count += 1
        assert (delivery.message.header[4] or 0) == count, "each abandon must increase the delivery count"
    # Further outcomes of a completed delivery are ignored.
    await settle(delivery, ACCEPTED)
    link.settle(delivery, ACCEPTED)
    link.settle(delivery, RELEASED)
    link.flow(1, drain=True)

    async def drained():
        while not link.drained:
            link.changed.clear()
            await link.changed.wait()

    await link.connection.within(drained(), "the confirmation of a drain")
    assert link.deliveries.empty() and not link.detached.done()
    # A rejected batch is not delivered again.
    await settled_messages(hub, service, device, [name + "-drop"])
    link.drained = False
    link.flow(1)
    await settle(await feedback_of(link, name + "-drop"), REJECTED)
    link.flow(1, drain=True)
    await link.connection.within(drained(), "the confirmation of a drain")
    assert link.deliveries.empty()
    await service.close()


async def test_waiting_feedback_is_deleted_with_its_device(hub, device):
    service = await Service.connect(hub)
    deleted = hub.device(f"{device.id}-deleted")
    await settled_messages(hub, service, deleted, [deleted.id])
    link = await service.session.receiver(FEEDBACK, credit=1)
    await feedback_of(link, deleted.id)
    hub.registry.delete(deleted.id)
    # This returns the batch to the head of the queue.
    await service.close()
    service = await Service.connect(hub)
    await settled_messages(hub, service, device, [device.id])
    link = await service.session.receiver(FEEDBACK, credit=1)
    delivery = await feedback_of(link, deleted.id, device.id)
    assert deleted.id not in [record["deviceId"] for record in json.loads(delivery.message.body)]
    link.settle(delivery)
    await service.close()


async def test_feedback_of_a_lost_connection_is_delivered_to_another(hub, device):
    service, other = await Service.connect(hub), await Service.connect(hub)
    name = f"{device.id}-lost"
    creditless = await other.session.receiver(FEEDBACK, credit=0)
    link = await service.session.receiver("amqps://localhost/Messages/servicebound/FEEDBACK", credit=50)
    await settled_messages(hub, service, device, [name])
    delivery = await feedback_of(link, name, many=True)
    count = delivery.message.header[4] or 0
    creditless.flow(50)
    await settled_messages(hub, service, device, [name + "-2"])
    done, pending = await asyncio.wait(
        [asyncio.ensure_future(feedback_of(one, name + "-2", many=True)) for one in (link, creditless)],
        return_when=asyncio.FIRST_COMPLETED,
        timeout=60,
    )
    assert len(done) == 1, "each batch must be delivered to one receiver"
    for task in pending:
        task.cancel()
    # After a lost connection, its unsettled batch is delivered to the other receiver. The delivery count stays.
    service.session.connection.abort()
    redelivered = await feedback_of(creditless, name, many=True)
    assert (redelivered.message.header[4] or 0) == count
    creditless.settle(redelivered)
    await other.close()


async def test_service_links_in_the_wrong_direction_are_refused(hub, device):
    service = await Service.connect(hub)
    for role, address, expected in [
        ("receiver", "/messages/devicebound", {"amqp:not-allowed"}),
        ("sender", FEEDBACK, {"amqp:not-allowed"}),
        ("sender", "/messages/serviceBound/filenotifications", {"amqp:not-allowed"}),
        ("receiver", "/messages/serviceBound/nothing", {"amqp:not-found"}),
        ("sender", "/messages", {"amqp:not-found"}),
        ("receiver", "/messages/operationsMonitoringEvents/$management", {"amqp:not-found"}),
    ]:
        closed, error = await getattr(service.session, role)(address, name=role + address, refused=True)
        assert closed and error[0] in expected and error[1], (role, address, error)
    await service.send(device.id, b"x")
    await service.close()


async def test_file_notification_format(hub, device):
    service = await Service.connect(hub)
    link = await service.session.receiver("/messages/serviceBound/filenotifications", credit=1)
    storage_info = await asyncio.to_thread(uploads.storage_info, device, "folder/a b.bin")
    await asyncio.to_thread(
        lambda: BlobClient.from_blob_url(uploads.url(storage_info), connection_verify=hub.ca).upload_blob(b"x" * 10_000)
    )
    await asyncio.to_thread(
        uploads.request,
        device,
        "/notifications",
        {
            "correlationId": storage_info["correlationId"],
            "isSuccess": True,
            "statusCode": 200,
            "statusDescription": "done",
        },
    )
    delivery = await link.receive()
    received = delivery.message
    assert len(delivery.tag) == 16 and not delivery.settled and received.user_id == b"localhost"
    assert received.content_type == "application/vnd.microsoft.iothub.filenotification.json"
    assert type(received.annotations["iothub-enqueuedtime"]) is Timestamp and received.sections[-1] == 0x75
    notification = json.loads(received.body)
    assert set(notification) == {
        "deviceId",
        "blobUri",
        "blobName",
        "lastUpdatedTime",
        "blobSizeInBytes",
        "enqueuedTimeUtc",
    }
    assert (notification["deviceId"], notification["blobName"]) == (device.id, f"{device.id}/folder/a b.bin")
    assert notification["blobSizeInBytes"] == 10_000 and notification["blobUri"].startswith("https://")
    assert notification["lastUpdatedTime"].endswith("+00:00") and notification["enqueuedTimeUtc"].endswith("Z")
    link.settle(delivery, RELEASED)
    link.flow(1)
    redelivered = await link.receive()
    assert json.loads(redelivered.message.body) == notification
    assert (redelivered.message.header[4] or 0) == (received.header[4] or 0) + 1
    link.settle(redelivered)
    link.settle(redelivered)
    link.flow(1, drain=True)

    async def drained():
        while not link.drained:
            link.changed.clear()
            await link.changed.wait()

    await link.connection.within(drained(), "the confirmation of a drain")
    assert link.deliveries.empty()
    await service.close()
