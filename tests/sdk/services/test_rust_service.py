"""Tests the unmodified Rust crate azure_iot_hub: registry, twins, direct methods, queries and configurations.

The crate only accepts host names that end with `.azure-devices.net`. So the hub has such a name here, and a proxy
replaces the DNS record.
"""

import base64
import os

import pytest

from compiled_client import ClientError, ask
from hub import Hub
from programs import KINDS
from tunnel import Tunnel
from waiting import until

(PAHO,) = (kind for kind in KINDS if kind.name == "paho-mqtt")


class AzureHub(Hub):
    """A hub with a host name of Azure IoT Hub."""

    hostname = "ironhub.azure-devices.net"


HUB = AzureHub


@pytest.fixture(scope="module")
def call(hub):
    """Returns a function that calls the crate and returns the SDK's response."""
    with Tunnel() as tunnel:

        def call(name, **fields):
            request = {"connectionString": hub.service, "call": name, **fields}
            return ask(hub, "rust", "service", request, HTTPS_PROXY=tunnel.url)

        yield call
        assert tunnel.targets == {f"{AzureHub.hostname}:443"}


def keys():
    return [base64.b64encode(os.urandom(32)).decode() for _ in range(2)]


def expect_error(status, call, name, **fields):
    with pytest.raises(ClientError, match=str(status)):
        call(name, **fields)


def test_device_is_created_updated_and_deleted(hub, call):
    first, second = keys(), keys()
    created = call("create_device", device="rust-1", keys=first, edge=False)
    assert created == {**created, "deviceId": "rust-1", "status": "enabled", "connectionState": "Disconnected"}
    stored = hub.registry.get("rust-1").json
    assert stored["authentication"]["symmetricKey"] == {"primaryKey": first[0], "secondaryKey": first[1]}
    assert (created["generationId"], created["etag"]) == (stored["generationId"], stored["etag"])
    assert call("get_device", device="rust-1") == created
    expect_error(409, call, "create_device", device="rust-1", keys=first, edge=False)
    changed = call("update_device", device="rust-1", keys=second, enabled=False, etag=created["etag"])
    assert (changed["status"], changed["authentication"]["symmetricKey"]["primaryKey"]) == ("disabled", second[0])
    expect_error(412, call, "update_device", device="rust-1", keys=second, enabled=True, etag=created["etag"])
    expect_error(412, call, "delete_device", device="rust-1", etag=created["etag"])
    call("delete_device", device="rust-1", etag=changed["etag"])
    assert hub.registry.get("rust-1").status == 404
    expect_error(404, call, "get_device", device="rust-1")


def test_module_is_created_updated_and_deleted(hub, call):
    hub.device("rust-owner")
    place = {"device": "rust-owner", "module": "m"}
    first, second = keys(), keys()
    created = call("create_module", **place, keys=first)
    assert (created["moduleId"], created["managedBy"]) == ("m", "rust")
    assert call("get_module", **place) == created
    changed = call("update_module", **place, keys=second, etag=created["etag"])
    assert (changed["managedBy"], changed["authentication"]["symmetricKey"]["primaryKey"]) == ("other", second[0])
    twin = call("update_twin", **place, tags={"of": "module"}, desired={"rate": 5})
    assert twin["desired"]["rate"] == 5
    assert call("get_twin", **place) == twin
    expect_error(412, call, "delete_module", **place, etag=created["etag"])
    call("delete_module", **place, etag=changed["etag"])
    expect_error(404, call, "get_module", **place)


def test_twin_is_patched_and_replaced(hub, call):
    device = hub.device("rust-twin")
    twin = call(
        "update_twin", device=device.id, tags={"floor": "1", "room": "a"}, desired={"rate": 5, "nested": {"a": [1]}}
    )
    assert (twin["tags"], twin["desired"]["nested"]) == ({"floor": "1", "room": "a"}, {"a": [1]})
    assert call("get_twin", device=device.id) == twin
    changed = call("replace_twin", device=device.id, tags={"floor": "2"}, desired={"rate": 6}, etag=twin["etag"])
    stored = hub.registry.twin(device)
    assert changed["tags"] == stored["tags"] == {"floor": "2"}
    assert changed["desired"] == stored["properties"]["desired"] and changed["desired"]["rate"] == 6
    assert "nested" not in changed["desired"]
    expect_error(412, call, "replace_twin", device=device.id, tags={}, desired={}, etag=twin["etag"])


def test_direct_methods(hub, call):
    device = hub.device("rust-method")
    program = PAHO.open(device, None)
    program.answer_methods()
    answer = call("invoke_method", device=device.id, method="echo", payload={"delay": 3, "list": [1, None]})
    assert answer == {"status": 200, "payload": {"delay": 3, "list": [1, None]}}
    assert program.calls.take() == {"name": "echo", "payload": {"delay": 3, "list": [1, None]}}
    assert call("invoke_method", device=device.id, method="fail", payload={"status": 418})["status"] == 418
    program.close()
    expect_error(404, call, "invoke_method", device="rust-nobody", method="echo", payload=None)


def test_queries_return_all_pages(hub, call):
    devices = [hub.device(f"rust-query-{number}") for number in range(5)]
    for device in devices:
        hub.registry.update_twin(device, {"tags": {"fleet": "rust"}})
    text = "SELECT deviceId FROM devices WHERE tags.fleet = 'rust'"
    pages = call("query", query=text, page=2)
    assert [len(page) for page in pages] == [2, 2, 1]
    assert sorted(row["deviceId"] for page in pages for row in page) == [device.id for device in devices]
    # Without a page size the crate sends -1.
    (page,) = call("query", query=text)
    assert len(page) == len(devices)
    expect_error(400, call, "query", query="SELECT * FROM devices WHERE")


def test_configuration_is_applied_updated_and_deleted(hub, call):
    device = hub.device("rust-configured")
    hub.registry.update_twin(device, {"tags": {"chill": "rust"}})
    wanted = {
        "id": "rust-cfg",
        "condition": "tags.chill = 'rust'",
        "content": {"properties.desired.chiller": {"t": 66}},
    }
    metric = ["done", "SELECT deviceId FROM devices WHERE properties.desired.chiller.t = 66"]
    created = call("create_configuration", **wanted, metric=metric)
    assert (created["id"], created["priority"], created["labels"]) == ("rust-cfg", 10, {"made": "rust"})
    assert created["metrics"]["queries"] == dict([metric])
    until(
        lambda: hub.registry.twin(device)["properties"]["desired"].get("chiller") == {"t": 66},
        "the configuration is applied",
    )
    until(
        lambda: call("get_configuration", id="rust-cfg")["systemMetrics"]["results"].get("appliedCount") == 1,
        "the number of configured devices",
    )
    changed = call("update_configuration", **wanted, etag=created["etag"])
    assert changed["priority"] == 11
    expect_error(412, call, "delete_configuration", id="rust-cfg", etag=created["etag"])
    call("delete_configuration", id="rust-cfg", etag=changed["etag"])
    expect_error(404, call, "get_configuration", id="rust-cfg")


def test_content_is_applied_to_an_edge_device(hub, call):
    created = call("create_device", device="rust-edge", keys=keys(), edge=True)
    assert created["capabilities"] == {"iotEdge": True}
    call("apply_on_edge", device="rust-edge", modules={"one": {"properties.desired.rate": 5}})
    twin = hub.registry.request("GET", "/twins/rust-edge/modules/one").json
    assert twin["properties"]["desired"]["rate"] == 5
