"""Digital twins through the Python service SDK, and their commands as direct methods."""

import asyncio

from azure.iot.hub import DigitalTwinClient

from mqtt import Mqtt
from programs import with_features
from service import trust
from test_registry import error

KIND = with_features("methods")[0]


def client(hub):
    trust(hub.ca)
    return DigitalTwinClient.from_connection_string(hub.service)


def test_python_sdk_reads_and_patches_digital_twins(hub):
    device = hub.device("digital")
    hub.registry.update_twin(device, {"properties": {"desired": {"target": 20}}})
    digital = client(hub)
    twin = digital.get_digital_twin(device.id)
    assert twin["$dtId"] == device.id
    assert twin["$metadata"]["target"]["desiredValue"] == 20
    digital.update_digital_twin(
        device.id,
        [
            {"op": "replace", "path": "/target", "value": 21},
            {"op": "add", "path": "/part/rate", "value": 5},
        ],
    )
    desired = hub.registry.twin(device)["properties"]["desired"]
    assert desired["target"] == 21 and desired["part"] == {"__t": "c", "rate": 5}
    assert digital.get_digital_twin(device.id)["part"]["$metadata"]["rate"]["desiredValue"] == 5


def test_patch_checks_the_etag_and_returns_the_location(hub):
    hub.registry.create("digital-etag")
    path = "/digitaltwins/digital-etag"
    etag = hub.registry.request("GET", path).headers["ETag"]
    patch = [{"op": "add", "path": "/a", "value": 1}]
    changed = hub.registry.request("PATCH", path, patch, {"If-Match": etag})
    assert changed.status == 202 and changed.headers["Location"] == path and changed.headers["ETag"] != etag, changed
    error(hub.registry.request("PATCH", path, patch, {"If-Match": etag}), 412, "PreconditionFailed")
    error(hub.registry.request("PATCH", path, [{"op": "move", "path": "/a"}]), 400, "ArgumentInvalid")
    error(hub.registry.request("GET", "/digitaltwins/nobody"), 404, "DeviceNotFound")


def test_command_calls_a_direct_method(hub, start):
    device = hub.device("digital-command")
    path = f"/digitaltwins/{device.id}"
    timeouts = "connectTimeoutInSeconds=0&responseTimeoutInSeconds=10"
    assert hub.registry.request("POST", f"{path}/commands/echo?{timeouts}", 1).status == 404
    program = start(KIND, device)
    program.answer_methods()
    answer = hub.registry.request("POST", f"{path}/commands/echo?{timeouts}", {"x": 1})
    assert answer.status == 200 and answer.json == {"x": 1}, answer
    assert answer.headers["x-ms-command-statuscode"] == "200" and answer.headers["x-ms-request-id"]
    assert program.calls.take()["name"] == "echo"
    answer = hub.registry.request("POST", f"{path}/components/part/commands/reboot?{timeouts}", {"status": 207})
    assert answer.headers["x-ms-command-statuscode"] == "207"
    assert answer.json["method"] == "part*reboot"
    error(hub.registry.request("POST", f"{path}/commands/echo?responseTimeoutInSeconds=x", 1), 400, "ArgumentInvalid")
    error(hub.registry.request("POST", f"{path}/commands/echo", b"{"), 400, "ArgumentInvalid")


async def test_plain_text_of_a_device_gets_quotes_only_inside_json(hub, device):
    connection = await Mqtt.connect(device)
    connection.on_publish = lambda topic, *_: connection.publish(
        "$iothub/methods/res/200/?" + topic.split("?")[1], "done", qos=0
    )
    await connection.subscribe("$iothub/methods/POST/#", qos=0)
    answer = await asyncio.to_thread(hub.registry.request, "POST", f"/digitaltwins/{device.id}/commands/reboot", 1)
    assert (answer.status, answer.text) == (200, "done")
    assert (await asyncio.to_thread(hub.registry.invoke, device, "reboot")).json["payload"] == "done"
    await connection.disconnect()
