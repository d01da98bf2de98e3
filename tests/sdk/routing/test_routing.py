"""Tests message routing: routes, event logs, enrichments, the fallback route, and the REST API of its configuration."""

import json

import pytest
from azure.eventhub.exceptions import EventHubError

import eventhub
import sas
from eventhub import Receiver
from mqtt import Mqtt
from routing import Reader, connection_string, event_log, put, route, send
from waiting import until


@pytest.fixture(autouse=True)
def no_routes(hub):
    """Removes all routes before and after each test."""
    put(hub, {})
    yield
    put(hub, {})


@pytest.fixture
def reader(hub):
    readers = []

    def start(entity, **options):
        readers.append(Reader(hub, entity, **options))
        return readers[-1]

    yield start
    for reader in readers:
        reader.close()


async def test_event_log_is_read_like_the_built_in_endpoint(hub, device, reader):
    put(
        hub,
        {**event_log("Alarms"), "routes": [route("alarms", "DeviceMessages", "alarms", condition="level = 'high'")]},
    )
    await send(device, "1", "2", properties="level=high")
    await send(device, "3", properties="level=low")
    events = reader("alarms").wait_for(2)
    assert [eventhub.body(event) for event in events] == [b"1", b"2"]
    assert {event["device"] for event in events} == {device.id}
    assert events[0]["app"] == {"level": "high"}
    assert events[0]["system"]["iothub-message-source"] == "Telemetry"
    with eventhub.client(hub, connection_string=connection_string(hub, "Alarms")) as client:
        properties = client.get_eventhub_properties()
        assert (properties["eventhub_name"], properties["partition_ids"]) == ("Alarms", ["0", "1", "2", "3"])
        partition = client.get_partition_properties(events[0]["partition"])
        assert (partition["beginning_sequence_number"], partition["last_enqueued_sequence_number"]) == (0, 1)


async def test_epochs_apply_per_event_log(hub, device):
    put(hub, {**event_log("other"), "routes": [route("all", "DeviceMessages", "other", "events")]})
    await send(device, "x")
    other = {"connection_string": connection_string(hub, "other")}
    owner = Receiver(hub, "0", owner_level=5)
    try:
        until(lambda: owner.errors or owner.started.is_set(), "the first receiver is attached")
        second = Receiver(hub, "0", other, owner_level=1)
        until(lambda: second.errors or second.started.is_set(), "the receiver of the other log is attached")
        assert not second.errors, second.errors
        third = Receiver(hub, "0", other, owner_level=0)
        third.wait_for_error()
        third.close()
        assert not owner.errors and not second.errors
        second.close()
    finally:
        owner.close()


def test_missing_event_log_is_not_found(hub):
    with eventhub.client(hub, connection_string=connection_string(hub, "nowhere")) as client:
        with pytest.raises(EventHubError):
            client.get_eventhub_properties()
    receiver = Receiver(hub, "0", {"connection_string": connection_string(hub, "nowhere")})
    receiver.wait_for_error()
    receiver.close()


async def test_fallback_route_receives_unmatched_messages(hub, device, reader):
    document = {**event_log("some"), "routes": [route("some", "DeviceMessages", "some", condition="to = 'some'")]}
    built_in = reader(eventhub.entity(hub))
    put(
        hub,
        {
            **document,
            "fallbackRoute": {
                "source": "DeviceMessages",
                "condition": "true",
                "endpointNames": ["events"],
                "isEnabled": True,
            },
        },
    )
    await send(device, "a1", properties="to=some")
    await send(device, "b1")
    assert hub.registry.request("PUT", "/routing/routes/$fallback", {"isEnabled": False}).status == 200
    await send(device, "a2", properties="to=some")
    await send(device, "b2")
    assert hub.registry.request("PUT", "/routing/routes/$fallback", {"isEnabled": True}).status == 200
    await send(device, "b3")
    from_device = lambda event: event["device"] == device.id  # noqa: E731
    assert [eventhub.body(event) for event in built_in.wait_for(2, from_device)] == [b"b1", b"b3"]
    assert [eventhub.body(event) for event in reader("some").wait_for(2)] == [b"a1", b"a2"]


async def test_enrichments_are_added_for_their_endpoints(hub, device, reader):
    twin = hub.registry.request("PATCH", f"/twins/{device.id}", {"tags": {"site": "north"}})
    assert twin.status == 200, twin
    put(
        hub,
        {
            **event_log("rich"),
            "routes": [route("r", "DeviceMessages", "rich", "events")],
            "enrichments": [
                {"key": "site", "value": "$twin.tags.site", "endpointNames": ["rich"]},
                {"key": "hub", "value": "$iothubname", "endpointNames": ["rich", "events"]},
                {"key": "none", "value": "$twin.tags.none", "endpointNames": ["rich"]},
            ],
        },
    )
    built_in = reader(eventhub.entity(hub))
    await send(device, "x", properties="own=1")
    rich = reader("rich").wait_for(1)[0]
    assert rich["app"] == {"own": "1", "site": "north", "hub": "localhost", "none": "$twin.tags.none"}
    plain = built_in.wait_for(1, lambda event: event["device"] == device.id)[0]
    assert plain["app"] == {"own": "1", "hub": "localhost"}


async def test_enrichments_do_not_count_towards_the_size_limit(hub, device, reader):
    enrichment = {"key": "site", "value": "x" * 200, "endpointNames": ["large"]}
    put(hub, {**event_log("large"), "routes": [route("r", "DeviceMessages", "large")], "enrichments": [enrichment]})
    await send(device, bytes(256 * 1024 - 10))
    assert reader("large").wait_for(1)[0]["app"] == {"site": "x" * 200}


async def test_hub_events_have_application_and_system_properties(hub, reader):
    put(
        hub,
        {
            "routes": [
                route("t", "TwinChangeEvents", "events"),
                route("l", "DeviceLifecycleEvents", "events"),
                route("c", "DeviceConnectionStateEvents", "events"),
            ]
        },
    )
    built_in = reader(eventhub.entity(hub))
    device = hub.device("eventful")
    changed = hub.registry.request(
        "PATCH", f"/twins/{device.id}", {"tags": {"site": "north"}, "properties": {"desired": {"interval": 10}}}
    )
    assert changed.status == 200, changed
    client = await Mqtt.connect(device)
    await client.disconnect()
    from_device = lambda event: event["device"] == device.id  # noqa: E731
    built_in.wait_for(4, from_device)
    assert hub.registry.delete(device.id).status == 204
    events = built_in.wait_for(5, from_device)
    kinds = [(event["system"]["iothub-message-source"], event["app"]["opType"]) for event in events]
    assert kinds == [
        ("deviceLifecycleEvents", "createDeviceIdentity"),
        ("twinChangeEvents", "updateTwin"),
        ("deviceConnectionStateEvents", "deviceConnected"),
        ("deviceConnectionStateEvents", "deviceDisconnected"),
        ("deviceLifecycleEvents", "deleteDeviceIdentity"),
    ]
    schemas = [
        "deviceLifecycleNotification",
        "twinChangeNotification",
        "deviceConnectionStateNotification",
        "deviceConnectionStateNotification",
        "deviceLifecycleNotification",
    ]
    for event, schema in zip(events, schemas):
        app, system = event["app"], event["system"]
        assert (app["hubName"], app["deviceId"]) == ("localhost", device.id)
        assert app["iothub-message-schema"] == schema and app["operationTimestamp"].endswith("Z")
        assert (system["content-type"], system["content-encoding"]) == ("application/json", "utf-8")
        assert system["user-id"] == "localhost" and system["correlation-id"]
        assert isinstance(system["iothub-enqueuedtime"], int)
    bodies = [json.loads(eventhub.body(event)) for event in events]
    assert bodies[0]["deviceId"] == bodies[4]["deviceId"] == device.id
    assert bodies[1]["tags"] == {"site": "north"}
    assert bodies[1]["properties"]["desired"]["interval"] == 10
    assert bodies[1]["properties"]["desired"]["$version"] == 2
    numbers = [bodies[2]["sequenceNumber"], bodies[3]["sequenceNumber"]]
    assert all(len(number) == 64 for number in numbers) and numbers[0] < numbers[1]
    assert bodies[2]["reason"] and bodies[3]["reason"]


def test_routing_api_checks_etags_and_names_the_invalid_part(hub):
    request = hub.registry.request
    secret = {"type": "webhook", "url": "http://127.0.0.1:9/", "secret": "a secret that is long enough"}
    created = request("PUT", "/routing/endpoints/hook", secret)
    assert created.status == 201 and created.json["secret"] == "****", created
    assert request("PUT", "/routing/endpoints/hook", created.json).status == 200, (
        "a masked secret must keep the stored one"
    )
    read = request("GET", "/routing")
    assert read.json["endpoints"]["webhooks"][0]["secret"] == "****"
    etag = read.headers["ETag"]
    assert request("PUT", "/routing", read.json, {"If-Match": etag}).status == 200
    assert request("PUT", "/routing", read.json, {"If-Match": etag}).status == 412
    for method, path, body, invalid_part in [
        ("PUT", "/routing", {"routes": [route("r1", "DeviceMessages", "nowhere")]}, "nowhere"),
        ("PUT", "/routing", {"routes": [route("r1", "DeviceMessages", "events", condition="a = ")]}, "r1"),
        ("PUT", "/routing/routes/r2", route("r2", "Nothing", "events"), "r2"),
        ("PUT", "/routing/routes/r2", route("r3", "DeviceMessages", "events"), "r3"),
        ("PUT", "/routing/endpoints/e", {"type": "topic"}, "type"),
        ("PUT", "/routing/endpoints/events", {"type": "eventHub"}, "reserved"),
        ("PUT", "/routing/enrichments/k", {"value": "$twin.x", "endpointNames": ["events"]}, "k"),
    ]:
        refused = request(method, path, body)
        assert (refused.status, invalid_part in refused.json["Message"]) == (400, True), refused
    assert request("PUT", "/routing/routes/r", route("r", "DeviceMessages", "hook")).status == 201
    refused = request("DELETE", "/routing/endpoints/hook")
    assert refused.status == 400 and 'route \\"r\\"' in refused.text, refused
    for path in ["routes/x", "endpoints/x", "enrichments/x", "endpoints/x/health"]:
        assert request("GET", f"/routing/{path}").status == 404
    assert request("DELETE", "/routing/routes/x").status == 404
    assert request("DELETE", "/routing/routes/r").status == 204
    assert request("DELETE", "/routing/endpoints/HOOK").status == 204
    service = sas.parse(hub.settings["IRONHUB_POLICY_SERVICE_CONNECTION_STRING"])
    token = sas.token("localhost", service["SharedAccessKey"], service["SharedAccessKeyName"])
    assert request("GET", "/routing", authorization=token).status in (401, 403)


@pytest.mark.parametrize(
    "prefix",
    [
        "/routing/test",
        ("/subscriptions/s/resourceGroups/g/providers/Microsoft.Devices/IotHubs/localhost/routing/routes/$test"),
    ],
)
def test_routes_are_tested_with_a_sample_message(hub, prefix):
    put(hub, {"routes": [route("hot", "DeviceMessages", "events", condition="level = 'high'")]})
    message = {"routingSource": "DeviceMessages", "message": {"body": "x", "appProperties": {"level": "high"}}}
    result = hub.registry.request("POST", f"{prefix}all", message)
    assert [one["properties"]["name"] for one in result.json["routes"]] == ["hot"], result
    new = {**message, "route": route("new", "DeviceMessages", "events", condition="level = 'low'")}
    result = hub.registry.request("POST", f"{prefix}new", new)
    assert result.json["result"] == "false", result
