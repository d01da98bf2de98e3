"""Events that the hub creates: their bodies and properties (service-protocols.md 4.10)."""

import asyncio
import json
import re

import pytest

import eventhub
from mqtt import Mqtt
from raw_device import RawDevice
from routing import Reader, event_log, put, route
from waiting import until
from streams import abort

SOURCES = ["TwinChangeEvents", "DeviceLifecycleEvents", "DeviceConnectionStateEvents"]
TIME = re.compile(r"^\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d+)?Z$")


@pytest.fixture(scope="module")
def readers(hub):
    """Readers of all events that the hub creates: from the built-in log, and with enrichments from another log."""
    routes = [route(name, name, "events", "extra") for name in SOURCES]
    put(
        hub,
        {
            **event_log("extra"),
            "routes": routes,
            "enrichments": [{"key": "site", "value": "$twin.tags.site", "endpointNames": ["extra"]}],
        },
    )
    logs = [Reader(hub, eventhub.entity(hub)), Reader(hub, "extra")]
    yield logs
    for reader in logs:
        reader.close()
    put(hub, {})


def belongs_to(identity):
    """Returns a filter for the events of one device or module."""
    return lambda event: (event["device"], event["app"].get("moduleId")) == (identity.id, identity.module)


def bodies(events):
    return [(event["app"]["opType"], json.loads(eventhub.body(event))) for event in events]


def without_times(value):
    """Checks the times in a body and removes them, so that bodies can be compared."""
    if isinstance(value, dict):
        for key, item in value.items():
            assert key != "$lastUpdated" or TIME.match(item), item
        return {key: without_times(item) for key, item in value.items() if key not in ("$lastUpdated", "etag")}
    return value


@pytest.mark.parametrize("kind", ["device", "module"])
async def test_twin_change_events_contain_the_change(hub, device, readers, kind):
    identity = device if kind == "device" else device.add_module("m")
    path = f"/twins/{device.id}" + ("/modules/m" if kind == "module" else "")
    registry = hub.registry
    registry.update_twin(identity, {"tags": {"site": "north"}, "properties": {"desired": {"p": 1, "q": {"r": 2}}}})
    registry.update_twin(identity, {"properties": {"desired": {"p": None, "q": {"r": 3}}}})
    replaced = registry.request(
        "PUT", path, {"tags": {"site": "south"}, "properties": {"desired": {"z": 1}}}, {"If-Match": '"*"'}
    )
    assert replaced.status == 200, replaced
    client = await Mqtt.connect(identity, client_id=f"{device.id}/m" if kind == "module" else None)
    await client.send_acked("$iothub/twin/PATCH/properties/reported/?$rid=1", b'{"rep": {"a": 1}}')
    built_in = readers[0].wait_for(6, belongs_to(identity))
    await client.disconnect()
    ids = {"deviceId": device.id, **({"moduleId": "m"} if kind == "module" else {})}

    def changed(version, section, values, metadata):
        return {"version": version, "properties": {section: {**values, "$metadata": metadata}}}

    at = lambda n, **more: {"$lastUpdatedVersion": n, **more}  # noqa: E731
    operations = [(operation, without_times(body)) for operation, body in bodies(built_in)]
    created = {
        **ids,
        "version": 2,
        "tags": {},
        "properties": {"desired": {"$metadata": {}, "$version": 1}, "reported": {"$metadata": {}, "$version": 1}},
    }
    assert operations[0] == ("createDeviceIdentity", created)
    assert operations[1] == (
        "updateTwin",
        {
            "tags": {"site": "north"},
            **changed(3, "desired", {"p": 1, "q": {"r": 2}, "$version": 2}, at(2, p=at(2), q=at(2, r=at(2)))),
        },
    )
    assert operations[2] == (
        "updateTwin",
        changed(4, "desired", {"p": None, "q": {"r": 3}, "$version": 3}, at(3, q=at(3, r=at(3)))),
    )
    assert operations[3] == (
        "replaceTwin",
        {
            **ids,
            "version": 5,
            "tags": {"site": "south"},
            "properties": {
                "desired": {"z": 1, "$metadata": at(4, z=at(4)), "$version": 4},
                "reported": {"$metadata": {}, "$version": 1},
            },
        },
    )
    assert operations[4][0] == "deviceConnected"
    assert operations[5] == ("updateTwin", changed(6, "reported", {"rep": {"a": 1}, "$version": 2}, {"rep": {"a": {}}}))
    for event in built_in:
        app, system = event["app"], event["system"]
        names = {"hubName", "opType", "operationTimestamp", "iothub-message-schema", *ids}
        assert set(app) == names and TIME.match(app["operationTimestamp"])
        assert system.get("iothub-connection-module-id") == identity.module
        assert "iothub-connection-auth-method" not in system
    # Routes and enrichments use the twin after the change.
    extra = readers[1].wait_for(6, belongs_to(identity))
    assert [event["app"]["site"] for event in extra[:6]] == [
        "$twin.tags.site",
        "north",
        "north",
        "south",
        "south",
        "south",
    ]


async def test_connection_state_events_have_an_order_and_a_reason(hub, device, readers):
    registry = hub.registry
    first = await Mqtt.connect(device)
    second = await Mqtt.connect(device)
    await first.closed.wait()
    abort(second.writer)
    connected = lambda: registry.get(device.id).json["connectionState"] == "Connected"  # noqa: E731
    await asyncio.to_thread(until, lambda: not connected(), "the hub sees the end of the socket")
    raw = await RawDevice.connect(device)
    await raw.telemetry()
    registry.update(registry.get(device.id).json, status="disabled")
    await asyncio.to_thread(until, lambda: not connected(), "the device is disconnected")
    registry.update(registry.get(device.id).json, status="enabled")
    last = await Mqtt.connect(device)
    assert registry.delete(device.id).status == 204
    await last.closed.wait()
    events = readers[0].wait_for(
        8, lambda event: belongs_to(device)(event) and "sequenceNumber" in eventhub.body(event).decode()
    )
    assert [(operation, body["reason"]) for operation, body in bodies(events)] == [
        ("deviceConnected", "connected"),
        ("deviceDisconnected", "takenOver"),
        ("deviceConnected", "connected"),
        ("deviceDisconnected", "closed"),
        ("deviceConnected", "connected"),
        ("deviceDisconnected", "disabled"),
        ("deviceConnected", "connected"),
        ("deviceDisconnected", "deleted"),
    ]
    numbers = [body["sequenceNumber"] for _, body in bodies(events)]
    assert all(re.fullmatch("[0-9A-F]{64}", number) for number in numbers)
    assert numbers == sorted(set(numbers))


def test_bulk_requests_jobs_and_configurations_create_events(hub, readers):
    registry = hub.registry

    def bulk(**item):
        answer = registry.request("POST", "/devices", [item])
        assert answer.status == 200 and answer.json["isSuccessful"], answer

    bulk(id="bulk", importMode="create", tags={"site": "east"})
    bulk(id="bulk", importMode="updateTwin", tags={"y": 1})
    job = {
        "jobId": "events",
        "type": "scheduleUpdateTwin",
        "updateTwin": {"etag": "*", "tags": {"j": 1}},
        "queryCondition": "deviceId = 'bulk'",
        "startTime": "",
        "maxExecutionTimeInSeconds": 60,
    }
    assert registry.request("PUT", "/jobs/v2/events", job).status == 200
    until(lambda: registry.request("GET", "/jobs/v2/events").json["status"] == "completed", "the job has completed")
    configuration = {
        "id": "events",
        "content": {"deviceContent": {"properties.desired.c": 1}},
        "priority": 1,
        "targetCondition": "deviceId = 'bulk'",
    }
    assert registry.request("PUT", "/configurations/events", configuration).status in (200, 201)
    mine = lambda event: event["device"] == "bulk"  # noqa: E731
    readers[0].wait_for(4, mine)
    bulk(id="bulk", importMode="delete")
    events = readers[0].wait_for(5, mine)
    found = bodies(events)
    assert [operation for operation, _ in found] == [
        "createDeviceIdentity",
        "updateTwin",
        "updateTwin",
        "updateTwin",
        "deleteDeviceIdentity",
    ]
    assert found[0][1]["tags"] == {"site": "east"}
    assert [body.get("tags") for _, body in found[1:3]] == [{"y": 1}, {"j": 1}]
    assert found[3][1]["properties"]["desired"]["c"] == 1
    assert found[4][1]["tags"] == {"site": "east", "y": 1, "j": 1}
    assert {event["app"]["site"] for event in readers[1].wait_for(5, mine)} == {"east"} | {"$twin.tags.site"}
