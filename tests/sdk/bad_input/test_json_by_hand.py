"""Tests JSON that is not strict, as device programs and tutorials write it by hand, and methods without a payload."""

import asyncio
import json

import pytest

from raw_mqtt import MqttDevice
from raw_service import request

METHOD = "$iothub/methods/POST/reboot/?$rid="


async def connect(device):
    client = await MqttDevice.login(device)
    await client.subscribe("$iothub/methods/POST/#", "$iothub/twin/res/#")
    return client


async def call(client, body, response=b""):
    """Calls a method. Returns the payload that the device received, and the payload that the caller received."""
    path = f"/twins/{client.device.id}/methods"
    request_task = asyncio.ensure_future(request(client.device.hub, "POST", path, body))
    topic, payload, _, _ = await client.message(METHOD)
    client.publish(f"$iothub/methods/res/200/{topic[topic.index('?') :]}", response, qos=0)
    result = await request_task
    assert result.status == 200, result
    return payload, result.json["payload"]


async def test_payloads_reach_the_device_as_strict_json(device):
    client = await connect(device)
    for body, expected in [
        ('{"methodName":"reboot"}', b""),
        ('{"methodName":"reboot","payload":null}', b"null"),
        ('{"methodName":"reboot","payload":\'now, "please"\'}', rb'"now, \"please\""'),
        ("{methodName:'reboot',payload:{ uri : 'http://x/a' }}", b'{ "uri" : "http://x/a" }'),
    ]:
        received, _ = await call(client, body)
        assert received == expected, body


@pytest.mark.parametrize(
    "response, expected",
    [
        (b"'Door was locked.'", "Door was locked."),
        (b'"done"\0', "done"),
        (b"{'ok':1,}\0\0", {"ok": 1}),
        (b"OK", "OK"),
        (b"\0", None),
        (b"", None),
    ],
)
async def test_method_response_may_be_lenient_json_or_text(device, response, expected):
    client = await connect(device)
    assert (await call(client, {"methodName": "reboot"}, response))[1] == expected


async def test_reported_properties_may_be_lenient_json(device):
    client = await connect(device)
    patches = [b"{'a':1}", b"{b:2,}", b'{"c":3}\0', b'\xef\xbb\xbf{"d":4}']
    for patch in patches:
        client.publish("$iothub/twin/PATCH/properties/reported/?$rid=1", patch, qos=0)
        topic, *_ = await client.message("$iothub/twin/res/")
        assert topic.startswith("$iothub/twin/res/204/"), patch
    client.publish("$iothub/twin/PATCH/properties/reported/?$rid=1", b'{"e":[{"f":null}]}', qos=0)
    topic, refusal, *_ = await client.message("$iothub/twin/res/")
    assert topic.startswith("$iothub/twin/res/400/") and json.loads(refusal)["errorCode"] == 400004, refusal
    twin = (await request(device.hub, "GET", f"/twins/{device.id}")).json
    reported = twin["properties"]["reported"]
    assert {name: reported[name] for name in "abcd"} == {"a": 1, "b": 2, "c": 3, "d": 4} and "e" not in reported


async def test_null_section_removes_all_its_properties(device):
    client = await connect(device)
    await client.subscribe("$iothub/twin/PATCH/properties/desired/#")
    path = f"/twins/{device.id}"
    await request(device.hub, "PATCH", path, {"tags": {"t": 1}, "properties": {"desired": {"a": 1, "b": {"c": 2}}}})
    await client.message("$iothub/twin/PATCH/properties/desired/")
    twin = (await request(device.hub, "PATCH", path, {"tags": None, "properties": {"desired": None}})).json
    _, notification, _, _ = await client.message("$iothub/twin/PATCH/properties/desired/")
    assert json.loads(notification) == {"a": None, "b": None, "$version": 3}
    assert twin["tags"] == {} and set(twin["properties"]["desired"]) == {"$metadata", "$version"}
