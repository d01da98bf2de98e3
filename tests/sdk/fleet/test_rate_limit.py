"""One noisy device is slowed down, with the responses of Azure's throttling, and loses nothing."""

import asyncio
import time
from concurrent.futures import ThreadPoolExecutor

import eventhub
from commands import ironhub, ironhub_json
from https_device import HttpsDevice
from monitoring import get
from mqtt import Mqtt
from programs import KINDS
from routing import send
from waiting import LIMIT, until


def set_limits(hub, messages=0, size=0):
    ironhub(
        hub, "hub", "set", f"limits.device_messages_per_minute={messages}", f"limits.device_bytes_per_minute={size}"
    )


def until_limited(hub, device):
    def find():
        senders = get(hub, "/statistics/senders")["senders"]
        return next((one for one in senders if one["deviceId"] == device.id and one["isLimited"]), None)

    return until(find, "the limit of the device")


async def test_a_flood_in_one_packet_waits_and_its_neighbor_does_not(hub, device):
    assert get(hub, "/statistics/senders")["maxMessagesPerMinute"] is None
    set_limits(hub, messages=30)
    start = time.monotonic()
    client = await Mqtt.connect(device)
    acks = [client.publish(device.topic, str(number)) for number in range(200)]
    sender = await asyncio.to_thread(until_limited, hub, device)
    assert 30 <= sender["messages"] <= 30 + (time.monotonic() - start) / 2
    await send(hub.device("quiet"), "hello")
    assert not acks[-1].done()
    until(lambda: device.id in ironhub(hub, "device", "list", "--cause", "rate_limited"), "the trouble")
    assert [one["deviceId"] for one in ironhub_json(hub, "device", "senders")] == [device.id, "quiet"]

    set_limits(hub)
    await asyncio.wait_for(asyncio.gather(*acks), LIMIT)
    assert [int(eventhub.body(event)) for event in eventhub.wait_for(hub, device.id, 200)] == list(range(200))
    await client.disconnect()


def test_https_gets_429_also_for_properties_and_modules(hub, device):
    set_limits(hub, size=1000)
    HttpsDevice(device).send(b"x", **{"iothub-app-big": "x" * 3000})
    for identity in [device, device.add_module("camera")]:
        status, headers, text = HttpsDevice(identity).request("POST", "/messages/events", b"x")
        assert (status, headers["iothub-errorcode"]) == (429, "ThrottlingException")
        assert "rate limit" in str(text)
    assert ironhub_json(hub, "device", "senders", "--sort", "bytes")[0]["deviceId"] == device.id


def test_amqp_waits_for_the_limit(hub, device, start):
    set_limits(hub, size=100)
    client = start(next(kind for kind in KINDS if kind.name == "node-amqp"), device)
    client.send({"body": b"x" * 1000})
    with ThreadPoolExecutor(1) as thread:
        second = thread.submit(client.send, {"body": b"y"})
        assert until_limited(hub, device)["messages"] == 1
        set_limits(hub)
        second.result()
