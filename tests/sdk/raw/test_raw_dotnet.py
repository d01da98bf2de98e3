"""Tests details of the responses that the .NET SDKs depend on. test_recorded.py replays their requests."""

import eventhub
from raw_amqp import Amqp
from raw_codec import Described, Int, Symbol, UInt
from raw_device import Cbs, RawDevice
from raw_events import SELECTOR, Consumer, sequence_number
from raw_message import message

# CbsConstants.IotHubSasTokenType of Azure/azure-amqp.
TOKEN_TYPE = "azure-devices.net:sastoken"
# AmqpFilter.cs of Azure.Messaging.EventHubs 5.12 in Azure/azure-sdk-for-net. The values have no quotes.
FILTER_CODE = 0x000000137000000A
EARLIEST = "amqp.annotation.x-opt-offset > -1"
AFTER_FIRST = "amqp.annotation.x-opt-sequence-number > 0"


async def test_event_consumer_filters(hub, device):
    raw = await RawDevice.connect(device)
    telemetry = await raw.telemetry()
    for _ in range(2):
        await telemetry.send(message(b"event"))
    partition = eventhub.wait_for(hub, device.id, 2)[0]["partition"]
    await raw.close()
    consumer = await Consumer.connect(hub, sasl="MSSBCBS", websocket="/$servicebus/websocket")
    for selector, expected in [(EARLIEST, 0), (None, 0), (AFTER_FIRST, 1)]:
        described = selector and Described(FILTER_CODE, selector)
        link = await consumer.receiver(partition, selector=described)
        assert sequence_number(await link.receive()) == expected, selector
    await consumer.close()


async def test_attach_of_a_refused_link_has_no_source_or_target(hub):
    """With a source or target, Microsoft.Azure.Amqp completes the attach and ignores the error in the detach."""
    consumer = await Consumer.connect(hub)
    for receives, address in [
        (True, "nowhere"),
        (False, "nowhere"),
        (True, consumer.address("99")),
        (False, consumer.entity),
    ]:
        frames = []
        handle = consumer.connection.handle

        def record(channel, value, payload, handle=handle, frames=frames):
            frames.append((value.descriptor, value.value))
            handle(channel, value, payload)

        consumer.connection.handle = record
        await consumer.session.attach(f"{address}-{receives}", receives, address, refused=True)
        consumer.connection.handle = handle
        (_, attach), (_, detach) = [frame for frame in frames if frame[0] in (0x12, 0x16)]
        assert attach[5] is None and attach[6] is None, attach
        assert detach[2] is not None
    await consumer.close()


async def test_properties_of_a_consumers_attach_are_accepted(hub):
    consumer = await Consumer.connect(hub)
    properties = {"com.microsoft:timeout": UInt(60_000), "com.microsoft:entity-type": Int(7)}
    link = await consumer.session.receiver(
        consumer.address("0"),
        properties=properties,
        filters={Symbol(SELECTOR): Described(FILTER_CODE, "@latest")},
        refused=True,
    )
    assert link[1][0] == "com.microsoft:argument-error", "the filter is invalid"
    await consumer.session.receiver(consumer.address("0"), properties=properties, name="good")
    await consumer.close()


async def test_a_disabled_device(hub):
    """DeviceClient reports Device_Disabled after 404, but Bad_Credential after 401."""
    device, other = hub.device("dotnet-disabled"), hub.device("dotnet-enabled")
    assert hub.registry.update(device.record, status="disabled").status == 200
    connection = await Amqp.connect(hub, None)
    cbs = await Cbs.open(await connection.begin())
    name = f"localhost/devices/{device.id}"
    assert await cbs.put(name, device.token(), type=TOKEN_TYPE) == 404
    assert await cbs.put(name, device.token(key=other.primary), type=TOKEN_TYPE) == 401, "no key, no information"
    await connection.close()


def test_an_edge_deployment(hub):
    """The class ConfigurationContent always writes its three members, even if they are empty."""
    hub.registry.create("dotnet-edge", capabilities={"iotEdge": True})
    agent = {"schemaVersion": "1.0", "runtime": {}, "systemModules": {}, "modules": {"m": {"version": "1"}}}
    modules = {"$edgeAgent": {"properties.desired": agent}, "m": {"properties.desired": {"x": 1}}}
    answer = hub.registry.request(
        "POST",
        "/devices/dotnet-edge/applyConfigurationContent",
        {"modulesContent": modules, "moduleContent": {}, "deviceContent": {}},
    )
    assert answer.status == 204, answer
    assert hub.registry.request("GET", "/twins/dotnet-edge/modules/m").json["properties"]["desired"]["x"] == 1
