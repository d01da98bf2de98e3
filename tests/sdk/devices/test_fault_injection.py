"""Faults that a device requests for its own connection (docs/features/fault-injection.md)."""

import asyncio
import threading

import pytest

import eventhub
from https_device import HttpsDevice
from hub import Hub
from mqtt import Mqtt
from programs import KINDS
from raw_device import RawDevice
from raw_link import ACCEPTED, REJECTED
from raw_message import message
from waiting import until

PREFIX = "AzIoTHub_FaultOperation"
FORCED = "amqp:link:detach-forced"


class FaultyHub(Hub):
    """A hub with fault injection."""

    def __init__(self, data, log, *flags):
        super().__init__(data, log, "--fault-injection", *flags)


HUB = FaultyHub


def fault(kind, delay=0, duration=None):
    """Returns the properties that request a fault."""
    asked = {"Type": kind, "CloseReason": " severs something ", "DelayInSecs": str(delay)}
    if duration is not None:
        asked["DurationInSecs"] = str(duration)
    return {PREFIX + name: value for name, value in asked.items()}


def request(*arguments):
    """Returns a message in the form of messages.py that requests a fault."""
    return {"body": b"", "app": list(fault(*arguments).items())}


def kinds(*names):
    return pytest.mark.parametrize("kind", [kind for kind in KINDS if kind.name in names], ids=lambda kind: kind.name)


@pytest.mark.feature("fault injection")
@kinds("python-mqtt", "python-mqtt-ws")
@pytest.mark.parametrize("fault_type", ["KillTcp", "ShutDownMqtt", "InvokeThrottling"])
def test_python_sdk_notices_the_disconnection(hub, device, start, kind, fault_type):
    first = start(kind, device)
    first.send({"body": b"before", "app": []})
    # The hub never acknowledges this message, so the call only returns after the connection has ended.
    threading.Thread(target=ignore_errors, args=(first.send, request(fault_type, 1)), daemon=True).start()
    until(lambda: not first.client.connected, "the client is disconnected")
    first.close()
    start(kind, device).send({"body": b"after", "app": []})
    assert [eventhub.body(event) for event in eventhub.wait_for(hub, device.id, 2)] == [b"before", b"after"]


def ignore_errors(function, *arguments):
    try:
        function(*arguments)
    except Exception:  # noqa: BLE001 - the SDK may report the lost connection, or that the client was shut down
        pass


def connected_since(device):
    """Returns the time at which the device connected, or None while it is disconnected. Then a message would wait for
    its acknowledgement without end."""
    found = device.hub.registry.get(device.id).json
    return found["connectionStateUpdatedTime"] if found["connectionState"] == "Connected" else None


AMQP_FAULTS = [
    "KillTcp",
    "KillAmqpConnection",
    "KillAmqpSession",
    "KillAmqpD2CLink",
    "KillAmqpCBSLinkReq",
    "ShutDownAmqp",
]


@pytest.mark.feature("fault injection")
@kinds("node-amqp", "node-amqp-ws")
@pytest.mark.parametrize("fault_type", AMQP_FAULTS)
def test_node_sdk_reconnects(hub, device, start, kind, fault_type):
    program = start(kind, device, retry=True)
    program.listen()
    before = connected_since(device)
    program.send(request(fault_type, 1))
    until(lambda: connected_since(device) not in (None, before), "the device connects again")
    program.send({"body": b"after", "app": []})
    assert program.disconnects.empty()
    assert [eventhub.body(event) for event in eventhub.wait_for(hub, device.id, 1)] == [b"after"]


@pytest.mark.feature("fault injection")
@kinds("node-mqtt", "node-mqtt-ws", "node-amqp", "node-amqp-ws")
def test_node_sdk_without_retries_reports_the_disconnection(device, start, kind):
    program = start(kind, device)
    ignore_errors(program.send, request("KillTcp"))
    program.disconnects.take()


async def test_link_fault_detaches_only_its_link(hub, device):
    other = hub.device(device.id + "-other")
    raw = await RawDevice.connect(device)
    assert await raw.cbs.put(f"localhost/devices/{other.id}", other.token()) == 200
    bystander = await RawDevice(await raw.connection.begin(), other.id).telemetry()
    telemetry = await raw.telemetry()
    methods, twin = await raw.methods(), await raw.pair("twin")
    links = {
        "KillAmqpC2DLink": await raw.c2d(),
        "KillAmqpMethodReqLink": methods[1],
        "KillAmqpMethodRespLink": methods[0],
        "KillAmqpTwinLinkReq": twin[0],
        "KillAmqpTwinLinkResp": twin[1],
        "KillAmqpCBSLinkResp": raw.cbs.receiver,
        "KillAmqpCBSLinkReq": raw.cbs.sender,
        "KillAmqpD2CLink": telemetry,
    }
    remaining = dict(links)
    for fault_type, link in links.items():
        assert (await telemetry.send(message(app=fault(fault_type)))).descriptor == ACCEPTED
        assert (await link.until_detached())[0] == FORCED, fault_type
        del remaining[fault_type]
        assert not any(one.detached.done() for one in remaining.values()), fault_type
    assert (await bystander.send(message(b"x"))).descriptor == ACCEPTED
    await raw.close()


async def test_session_fault_ends_only_its_session(hub, device):
    other = hub.device(device.id + "-other")
    raw = await RawDevice.connect(device)
    assert await raw.cbs.put(f"localhost/devices/{other.id}", other.token()) == 200
    links = [await RawDevice(await raw.connection.begin(), one.id).telemetry() for one in (device, other)]
    assert (await links[0].send(message(app=fault("KillAmqpSession")))).descriptor == ACCEPTED
    await raw.connection.within(asyncio.shield(links[0].session.ended), "the session ends")
    assert (await links[1].send(message(b"x"))).descriptor == ACCEPTED
    await raw.close()


@pytest.mark.parametrize(
    ("fault_type", "condition", "status"),
    [
        ("InvokeThrottling", "com.microsoft:device-container-throttled", 429),
        ("InvokeMaxMessageQuota", "amqp:resource-limit-exceeded", 403),
        ("InvokeAuthError", "amqp:unauthorized-access", 401),
    ],
)
async def test_telemetry_fault_affects_only_its_connection(device, fault_type, condition, status):
    raw = await RawDevice.connect(device)
    telemetry, twin = await raw.telemetry(), await raw.twin()
    assert (await telemetry.send(message(app=fault(fault_type, 0, 2)))).descriptor == ACCEPTED
    refused = await telemetry.send(message(b"x"))
    assert refused.descriptor == REJECTED and refused.value[0].value[0] == condition, refused
    await twin.get()
    https = HttpsDevice(device)
    await asyncio.to_thread(https.send, b"x")
    headers = {f"iothub-app-{name}": value for name, value in fault(fault_type).items()}
    assert (await asyncio.to_thread(https.request, "POST", "/messages/events", b"x", **headers))[0] == status
    await asyncio.to_thread(https.send, b"x")
    https.close()
    while (await telemetry.send(message(b"x"))).descriptor != ACCEPTED:
        await asyncio.sleep(0.1)
    await raw.close()


async def test_request_for_a_fault_is_never_acknowledged_over_mqtt(hub, device):
    mqtt = await Mqtt.connect(device)
    bag = "&".join(f"{name}={value.strip().replace(' ', '%20')}" for name, value in fault("KillTcp", 1).items())
    await mqtt.send_acked(device.topic, "before")
    asked = mqtt.publish(device.topic + bag, "")
    await mqtt.send_acked(device.topic, "meanwhile")
    await mqtt.until_closed()
    assert isinstance(asked.exception(), ConnectionError)
    bodies = [eventhub.body(event) for event in eventhub.wait_for(hub, device.id, 2)]
    assert bodies == [b"before", b"meanwhile"]
