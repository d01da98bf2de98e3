"""Tests behavior that small devices and hand-written MQTT clients depend on."""

import asyncio
import json
import struct
import subprocess
from pathlib import Path

import eventhub
from https_device import HttpsDevice
from mqtt import Mqtt, packet, text
from raw_mqtt import MqttDevice
from raw_service import Service, invoke, update_twin
from raw_websocket import WebSocket
from streams import abort


async def test_topic_filters_match_as_in_mqtt(hub, device):
    mqtt = await MqttDevice.login(device)
    assert await mqtt.subscribe("$iothub/methods/#", "$iothub/twin/res/200/#", "$iothub/twin/PATCH/#") == [1, 1, 1]
    call = asyncio.create_task(invoke(hub, device.id, "reboot"))
    topic, *_ = await mqtt.message("$iothub/methods/POST/reboot/")
    mqtt.publish(topic.replace("POST/reboot", "res/200"), b"{}", qos=0)
    assert (await call).status == 200
    # The filter does not match the response to this patch, which has status 204. It matches the next response.
    await mqtt.send_acked("$iothub/twin/PATCH/properties/reported/?$rid=1", json.dumps({"z": 1}))
    assert (await mqtt.get())["reported"]["z"] == 1
    await mqtt.disconnect()


async def test_version_is_the_last_member_of_the_json(hub, device):
    mqtt = await MqttDevice.login(device)
    await mqtt.subscribe("$iothub/twin/#")
    await update_twin(hub, device.id, {"interval": 5, "Zone": "a"})
    _, notification, _, _ = await mqtt.message("$iothub/twin/PATCH/properties/desired/")
    assert notification.endswith(b',"$version":2}'), notification
    _, _, document = await mqtt.twin("$iothub/twin/GET/?$rid=1a", b"")
    assert b',"$version":2},"reported":{"$version":1}}' in document, document
    await mqtt.disconnect()


async def test_will_with_an_unsupported_topic_is_ignored(hub, device):
    for topic in ("tele/tasmota_0A1B2C/LWT", "homeassistant/status", "devices/other/messages/events/"):
        # As MqttReconnect of arendst/Tasmota connects, whose user name ends after the device id.
        will = {"topic": topic, "payload": "Offline", "retain": True}
        mqtt = await Mqtt.connect(device, user=f"localhost/{device.id}", will=will)
        await mqtt.send_acked(device.topic + "topic=tele%2Ftasmota_0A1B2C%2FSTATE", "{}", retain=True)
        await mqtt.disconnect()
    # An invalid will for a supported topic is refused.
    await Mqtt.connect(device, will={"topic": device.topic + "=x", "payload": "Offline"}, expect=5)


async def test_mqtt_31_is_refused_after_the_token_is_checked(hub, device):
    for token, code in ((device.token(), 1), (device.token(hub.device(f"{device.id}-other").primary), 5), ("wrong", 5)):
        mqtt = await Mqtt.open(hub)
        body = (
            text("MQIsdp")
            + bytes([3, 0xC2])
            + struct.pack(">H", 60)
            + text(device.id)
            + text(device.user)
            + text(token)
        )
        mqtt.send(packet(0x10, body))
        assert await mqtt.return_code() == code


async def test_each_packet_is_sent_in_its_own_websocket_message(hub, device):
    """The C client of Eclipse Paho reads only one packet from a message, and the next one when more data arrives."""
    socket = await WebSocket.open(hub, "mqtt")
    header = text("MQTT") + bytes([4, 0xC2]) + struct.pack(">H", 60)
    body = header + text(device.id) + text(device.user) + text(device.token())
    socket.write(packet(0x10, body))
    assert await socket.read_frame() == b"\x20\2\0\0"
    publish = b"".join(packet(0x32, text(device.topic) + struct.pack(">H", number) + b"x") for number in range(1, 6))
    socket.write(publish + b"\xc0\0" * 3)
    answers = [await socket.read_frame() for _ in range(8)]
    assert sorted(answers) == sorted([b"\x40\2\0" + bytes([number]) for number in range(1, 6)] + [b"\xd0\0"] * 3)
    socket.close()


async def test_wolfssl_stays_connected_with_tls_13(hub, device, tmp_path):
    """wolfSSL ends the connection at its first read if it gets a session ticket with a nonce of more than 8 bytes."""
    program = tmp_path / "wolfssl"
    subprocess.run(["cc", Path(__file__).with_name("wolfssl.c"), "-o", program, "-lwolfssl"], check=True)
    process = await asyncio.create_subprocess_exec(
        program, "localhost", "8883", hub.ca, stdin=subprocess.PIPE, stdout=subprocess.PIPE
    )
    mqtt = MqttDevice(process.stdout, process.stdin)
    mqtt.send_connect(device.id, device.user, device.token())
    assert await mqtt.return_code() == 0
    await mqtt.send_acked(device.topic, "x")
    mqtt.writer.close()
    assert await process.wait() == 0


async def test_lost_connections_do_not_lose_a_message(hub, device):
    """The device loses its connection each time before its PUBACK arrives, more often than a message may be delivered."""
    service = await Service.connect(hub)
    await service.send(device.id, b"x", {"iothub-ack": "full"}, message_id=f"{device.id}-line")
    for _ in range(12):
        mqtt = await MqttDevice.login(device)
        await mqtt.subscribe(f"devices/{device.id}/messages/devicebound/#")
        assert (await mqtt.message())[1] == b"x"
        abort(mqtt.writer)
    mqtt = await MqttDevice.login(device)
    await mqtt.subscribe(f"devices/{device.id}/messages/devicebound/#")
    *_, number = await mqtt.message()
    mqtt.puback(number)
    assert await service.feedback(f"{device.id}-line") == ["Success"]
    await mqtt.disconnect()
    await service.close()


def test_http_header_names_keep_their_case(hub, device, service):
    """The C SDK compares header names case-sensitively, and header names contain property names."""
    service.send(device.id, "x", RoomName="1", contentType="text/plain", contentEncoding="utf-8")
    https = HttpsDevice(device)
    lock, headers, _ = https.take()
    assert {"ETag", "ContentType", "ContentEncoding", "iothub-app-RoomName"} <= set(headers.keys()), headers
    https.settle(lock)
    https.send(b"x", **{"iothub-app-RoomName": "1", "IoTHub-App-other": "2"})
    https.close()
    (event,) = eventhub.wait_for(hub, device.id, 1)
    assert event["app"] == {"RoomName": "1", "other": "2"}
