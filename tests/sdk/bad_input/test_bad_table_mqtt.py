"""Invalid MQTT input: subscriptions, twin and method topics, and unexpected acknowledgements."""

import asyncio

import pytest

from mqtt import packet, text
from raw_bystander import bystander
from raw_mqtt import MqttDevice
from raw_service import Service, invoke

CLOSED, STAYS = "closed", "stays"


def publish(topic, payload=b"{}", qos=0):
    """Returns a function that creates the PUBLISH for a device id."""
    return lambda d: packet(0x30 | qos << 1, text(topic.replace("{d}", d)) + (b"\x00\x09" if qos else b"") + payload)


# Input, and the state of the connection afterwards (device-protocols.md 2.3, 2.8, 2.11, 2.12).
PACKETS = {
    "a desired patch by the device": (publish("$iothub/twin/PATCH/properties/desired/?$rid=1"), CLOSED),
    "a tags patch by the device": (publish("$iothub/twin/PATCH/tags/?$rid=1"), CLOSED),
    "an unknown twin operation": (publish("$iothub/twin/DELETE/?$rid=1"), CLOSED),
    "a twin response by the device": (publish("$iothub/twin/res/200/?$rid=1"), CLOSED),
    "a method call by the device": (publish("$iothub/methods/POST/reboot/?$rid=1"), CLOSED),
    "the topic $iothub/": (publish("$iothub/"), CLOSED),
    "another device's commands": (publish("devices/other/messages/devicebound/"), CLOSED),
    "another device's module": (publish("devices/other/modules/m/messages/events/"), CLOSED),
    "its own module without the module's key": (publish("devices/{d}/modules/m/messages/events/"), CLOSED),
    "a method response without a call": (publish("$iothub/methods/res/200/?$rid=1"), STAYS),
    "a method response without a call, QoS 1": (publish("$iothub/methods/res/200/?$rid=77", qos=1), STAYS),
    "a method response with an unknown id": (publish("$iothub/methods/res/200/?$rid=zzz-ü"), STAYS),
    "a status that is not a number": (publish("$iothub/methods/res/abc/?$rid=1"), STAYS),
    "a status of a hundred digits": (publish("$iothub/methods/res/" + "9" * 100 + "/?$rid=1"), STAYS),
    "PUBACK of an unknown packet": (packet(0x40, b"\x12\x34"), STAYS),
    "PUBACK of packet 0": (packet(0x40, b"\x00\x00"), "either"),
    "PUBREL of an unknown packet": (packet(0x62, b"\x00\x01"), "either"),
    "a short PUBACK": (packet(0x40, b"\x01"), CLOSED),
    "SUBSCRIBE with QoS 3": (packet(0x82, b"\x00\x01" + text("$iothub/twin/res/#") + b"\x03"), CLOSED),
    "SUBSCRIBE without its QoS": (packet(0x82, b"\x00\x01" + text("$iothub/twin/res/#")), CLOSED),
    "SUBSCRIBE with packet id 0": (packet(0x82, b"\x00\x00" + text("$iothub/twin/res/#") + b"\x00"), CLOSED),
    "SUBSCRIBE with an empty filter": (packet(0x82, b"\x00\x01" + text("") + b"\x00"), CLOSED),
    "SUBSCRIBE with a NUL": (packet(0x82, b"\x00\x01" + text("a\0b") + b"\x00"), CLOSED),
    "UNSUBSCRIBE without a filter": (packet(0xA2, b"\x00\x01"), CLOSED),
    "a message of 300 KB": (publish("devices/{d}/messages/events/", b"x" * 300_000), CLOSED),
    "a topic that is not UTF-8": (packet(0x30, b"\x00\x02\xc3\x28"), CLOSED),
}


@pytest.mark.parametrize("websocket", [False, True], ids=["mqtt", "mqtt-ws"])
@pytest.mark.parametrize("label", PACKETS)
async def test_invalid_packet_closes_at_most_its_connection(hub, device, label, websocket):
    data, expected = PACKETS[label]
    data = data(device.id) if callable(data) else data
    async with bystander(hub):
        client = await MqttDevice.login(device, websocket=websocket)
        client.send(data)
        if expected == CLOSED:
            await client.until_closed()
        elif expected == STAYS:
            await client.ping()
            await client.send_acked(device.topic, "still here")
            await client.disconnect()
        else:
            client.send(packet(0xE0, b""))
            await client.until_closed()


async def test_forbidden_filters_are_refused_individually(hub, device):
    own = f"devices/{device.id}/messages/devicebound/#"
    refused = [
        "+",
        "tele/#",
        "devices/other/messages/devicebound/#",
        "$SYS/#",
        f"devices/{device.id}/messages/events/#",
        f"devices/{device.id}x/messages/devicebound/#",
        f"devices/{device.id}/modules/m/#",
        "devices/other/modules/m/inputs/#",
        "$iothub/twin/GET/#",
        "$iothub/twin/PATCH/properties/reported/#",
        "$iothub/methods/res/#",
        "$share/group/devices/+/messages/devicebound/#",
    ]
    async with bystander(hub):
        client = await MqttDevice.login(device)
        for one in refused:
            assert await client.subscribe(one) == [0x80], one
        assert await client.subscribe(refused[0], own, refused[1], qos=2) == [0x80, 1, 0x80], "only one is permitted"
        assert await client.subscribe("devices/+/messages/devicebound/#", qos=0) == [0], "the Embedded C SDK needs it"
        await client.unsubscribe("never/subscribed", own)
        # The number of filters of a client is limited.
        codes = [(await client.subscribe(f"$iothub/methods/POST/name{number}/#"))[0] for number in range(64)]
        assert codes[0] in (0, 1) and codes[-1] == 0x80, codes
        await client.ping()
        await client.disconnect()


async def test_invalid_method_responses_reach_the_caller(hub, device):
    """Each row has the status and body that the device sends, and the allowed statuses for the calling service."""
    async with bystander(hub):
        client = await MqttDevice.login(device)
        assert await client.subscribe("$iothub/methods/POST/#") in ([0], [1])
        for status, body, expected in [
            ("200", b"not json", (200,)),
            ("200", b'{"a":', (200,)),
            ("-3", b"{}", (200,)),
            ("0", b"", (200,)),
            ("200", b"x" * 131_073, (413, 502, 400)),
            ("200", b"\xff\xfe", (200,)),
        ]:
            call = asyncio.ensure_future(invoke(hub, device.id, "reboot", response=5))
            topic, _, _, _ = await client.message("$iothub/methods/POST/reboot/?$rid=")
            client.publish(f"$iothub/methods/res/{status}/{topic[topic.index('?') :]}", body, qos=0)
            answer = await call
            assert answer.status in expected, (status, body[:20], answer)
        # Only the first of two responses counts.
        call = asyncio.ensure_future(invoke(hub, device.id, "reboot"))
        topic, _, _, _ = await client.message("$iothub/methods/POST/reboot/?$rid=")
        for status in (1, 2):
            client.publish(f"$iothub/methods/res/{status}/{topic[topic.index('?') :]}", b"null", qos=0)
        assert (await call).json == {"status": 1, "payload": None}
        # The hub ignores an invalid response, so the call times out.
        call = asyncio.ensure_future(invoke(hub, device.id, "reboot", response=5))
        topic, _, _, _ = await client.message("$iothub/methods/POST/reboot/?$rid=")
        client.publish(f"$iothub/methods/res/abc/{topic[topic.index('?') :]}", b"{}", qos=0)
        assert (await call).status == 504
        await client.disconnect()


async def test_method_response_of_another_device_is_ignored(hub, device):
    other = hub.device(device.id + "-x")
    async with bystander(hub):
        client, stranger = await MqttDevice.login(device), await MqttDevice.login(other)
        await client.subscribe("$iothub/methods/POST/#")
        call = asyncio.ensure_future(invoke(hub, device.id, "reboot"))
        topic, _, _, _ = await client.message("$iothub/methods/POST/reboot/?$rid=")
        await stranger.send_acked(f"$iothub/methods/res/666/{topic[topic.index('?') :]}", b"null")
        await client.send_acked(f"$iothub/methods/res/200/{topic[topic.index('?') :]}", b"null")
        assert (await call).json["status"] == 200
        await client.disconnect()
        await stranger.disconnect()


async def test_twin_requests_without_an_id_are_answered_with_an_empty_one(device):
    client = await MqttDevice.login(device)
    await client.subscribe("$iothub/twin/res/#")
    for version, query in enumerate(("", "?$rid=", "?rid=1", "?x=1"), 2):
        patched = await client.twin(f"$iothub/twin/PATCH/properties/reported/{query}", b'{"a":%d}' % version, rid="")
        assert patched[:2] == (204, f"&$version={version}")
        assert (await client.twin(f"$iothub/twin/GET/{query}", b"", rid=""))[:2] == (200, "")
    await client.disconnect()


async def test_twin_requests_with_odd_topics_do_not_affect_later_ones(hub, device):
    async with bystander(hub):
        for topic in (
            "$iothub/twin/GET",
            "$iothub/twin/PATCH/properties/reported/x",
            "$iothub/twin/GET/?$rid=" + "r" * 60_000,
        ):
            client = await MqttDevice.login(device)
            await client.subscribe("$iothub/twin/res/#")
            client.publish(topic, b"{}", qos=0)
            # The protocol does not define the reaction, so any is allowed. The next request must work.
            client.send(packet(0xE0, b""))
            await client.until_closed()
        client = await MqttDevice.login(device)
        await client.subscribe("$iothub/twin/res/#")
        assert (await client.get())["reported"] == {"$version": 1}
        await client.disconnect()


async def test_repeated_and_unknown_pubacks_complete_no_other_message(hub, device):
    service = await Service.connect(hub)
    async with bystander(hub):
        client = await MqttDevice.login(device, clean=False)
        await client.subscribe(f"devices/{device.id}/messages/devicebound/#")
        for body in (b"one", b"two"):
            await service.send(device.id, body)
        first, second = await client.message(), await client.message()
        assert (first[1], second[1]) == (b"one", b"two")
        for _ in range(3):
            client.puback(first[3])
        client.puback(0x7ABC)
        await client.ping()
        await client.disconnect()
        client = await MqttDevice.login(device, clean=False)
        await client.subscribe(f"devices/{device.id}/messages/devicebound/#")
        again = await client.message()
        assert again[1] == b"two", "the unacknowledged message is sent again"
        client.puback(again[3])
        await client.ping()
        await client.disconnect()
    await service.close()
