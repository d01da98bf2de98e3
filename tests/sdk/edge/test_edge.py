"""Requests of the IoT Edge runtime: the exact answers, and refusals of similar requests."""

import itertools
import json
import os
import time
from pathlib import Path

import pytest

import sas
from edge import EDGE_API, Gateway, ask, audience, new_keys, quoted, sas_keys, signed
from transfers import import_lines

numbers = itertools.count(1)


@pytest.fixture
def tree(hub):
    """The gateways `top` and below it `below`, each with a child, and `other` beside them."""

    class Tree:
        number = next(numbers)
        top = Gateway(hub, f"Top-{number}")
        below = Gateway(hub, f"below-{number}", parentScopes=[top.scope])
        other = Gateway(hub, f"other-{number}")
        leaf = hub.device(f"leaf-{number}", deviceScope=top.scope)
        deep = hub.device(f"deep-{number}", deviceScope=below.scope)

    return Tree


def modules(hub, device):
    answer = hub.registry.request("GET", f"/devices/{device}/modules")
    assert answer.status == 200, answer
    return {module["moduleId"]: (module["managedBy"], module["authentication"]["type"]) for module in answer.json}


def test_new_edge_devices_have_the_runtime_modules(hub):
    runtime = {"$edgeAgent": ("IotEdge", "none"), "$edgeHub": ("IotEdge", "none")}
    edge = {"capabilities": {"iotEdge": True}}
    hub.registry.create("made-alone", **edge)
    answer = hub.registry.request("POST", "/devices", [{"id": "made-in-bulk", **edge}, {"id": "made-plain"}])
    assert answer.status == 200, answer
    assert import_lines(hub, [{"id": "made-by-import", "tags": {"a": 1}, **edge}])[1] == []
    for device in ("made-alone", "made-in-bulk", "made-by-import"):
        assert modules(hub, device) == runtime, device
    assert modules(hub, "made-plain") == {}
    record = hub.registry.get("made-plain").json
    assert hub.registry.update(record, **edge).status == 200
    assert modules(hub, "made-plain") == runtime


def test_daemon_updates_the_runtime_modules(hub):
    gateway = Gateway(hub, "Daemon")
    status, agent = gateway.as_device("GET", "$edgeAgent")
    assert (status, agent["moduleId"], agent["deviceId"]) == (200, "$edgeAgent", "Daemon")
    keys = new_keys()
    for _ in range(2):
        status, changed = gateway.update("$edgeAgent", keys)
        assert (status, changed["authentication"]["symmetricKey"]) == (200, sas_keys(keys)["symmetricKey"])
        assert (changed["generationId"], changed["managedBy"]) == (agent["generationId"], "IotEdge")
    status, made = gateway.as_device("PUT", "temp", {"moduleId": "temp", "deviceId": "Daemon"})
    assert status == 200 and made["generationId"]
    assert gateway.as_device("DELETE", "temp", condition="*") == (204, None)
    assert gateway.as_device("GET", "temp")[0] == 404


def test_scope_contains_the_gateway_its_children_and_their_modules(hub, tree):
    top, leaf = tree.top, tree.leaf
    module = leaf.add_module("m")
    status, scope = top.page()
    assert status == 200 and scope["continuationLink"] is None
    assert set(scope) == {"devices", "modules", "continuationLink"}
    devices = {device["deviceId"]: device for device in scope["devices"]}
    assert set(devices) == {top.id, leaf.id, tree.below.id}
    found = devices[leaf.id]
    keys = {"primaryKey": leaf.primary, "secondaryKey": leaf.secondary}
    assert (found["authentication"]["type"], found["authentication"]["symmetricKey"]) == ("sas", keys)
    assert {name: value for name, value in found.items() if name != "authentication"} == {
        "deviceId": leaf.id,
        "generationId": leaf.record["generationId"],
        "status": "enabled",
        "capabilities": {"iotEdge": False},
        "deviceScope": top.scope,
        "parentScopes": [top.scope],
    }
    assert (devices[top.id]["capabilities"], devices[top.id]["parentScopes"]) == ({"iotEdge": True}, [])
    assert devices[tree.below.id]["deviceScope"] == tree.below.scope
    names = [(module["deviceId"], module["moduleId"]) for module in scope["modules"]]
    assert sorted(names) == sorted([(top.id, "$edgeAgent"), (top.id, "$edgeHub"), (leaf.id, "m")])
    found = next(one for one in scope["modules"] if one["moduleId"] == "m")
    assert found["authentication"]["symmetricKey"]["primaryKey"] == module.primary
    status, scope = top.page(f"{tree.below.id};{top.id}")
    assert status == 200 and {one["deviceId"] for one in scope["devices"]} == {tree.below.id, tree.deep.id}
    # A disabled device is told as such, so that the gateway refuses it, too.
    assert hub.registry.update(hub.registry.get(leaf.id).json, status="disabled").status == 200
    assert {one["deviceId"]: one["status"] for one in top.page()[1]["devices"]}[leaf.id] == "disabled"


def test_only_edge_hub_reads_scopes_at_and_below_its_device(hub, tree):
    top, below, other, leaf = tree.top, tree.below, tree.other, tree.leaf
    assert top.page()[0] == 200
    keys = new_keys()
    temp = {"moduleId": "temp", "deviceId": top.id, "authentication": sas_keys(keys)}
    assert top.as_device("PUT", "temp", temp)[0] == 200
    # An ordinary device may have a module of this name, and gets nothing by it.
    hub.registry.create_module(leaf.id, "$edgeHub", authentication=sas_keys(keys))
    owner = sas.parse(hub.service)
    owner = sas.token("localhost", owner["SharedAccessKey"], owner["SharedAccessKeyName"])
    of_leaf = f"/devices/{leaf.id}/modules/$edgeHub"
    refused = {
        "no token": top.page(token=" "),
        "a wrong key": top.page(token=top.service_token(keys[0])),
        "an expired token": top.page(token=top.service_token(expiry=int(time.time()) - 3600)),
        "another module": top.page(token=top.service_token(keys[0], "temp"), module="temp"),
        "another module's token": top.page(token=top.service_token(keys[0], "temp")),
        "the device's key": top.page(token=top.service_token(top.device.primary)),
        "the device": top.page(token=top.device.token()),
        "the owner of the hub": top.page(token=owner),
        "another gateway": top.page(token=other.service_token()),
        "a gateway above": below.page(top.id),
        "a chain that lies": other.page(f"{top.id};{other.id}"),
        "a device that is no gateway": top.page(f"{leaf.id};{top.id}"),
        "a device that does not exist": top.page(f"nobody;{top.id}"),
        "an ordinary device": ask(
            hub,
            "POST",
            f"{of_leaf}/devicesAndModulesInTargetDeviceScope?{EDGE_API}",
            {"pageSize": 10, "authChain": leaf.id},
            sas.token(f"localhost{of_leaf}", keys[0]),
        ),
    }
    assert {why: answer[0] for why, answer in refused.items()} == dict.fromkeys(refused, 401)
    assert all("symmetricKey" not in str(answer) for answer in refused.values())
    # A position proves nothing either: it leads to no entry that is not in the scope.
    for forged in (f"1/{other.id}", f"2/{tree.deep.id}", f"0/{other.id}/$edgeHub"):
        status, scope = top.page(link=forged, size=100)
        found = {one["deviceId"] for one in scope["devices"] + scope["modules"]}
        assert status == 200 and not {other.id, tree.deep.id} & found, (forged, found)
    assert top.page(link="no position")[0] == 400
    assert top.call("devicesAndModulesInTargetDeviceScope", {"pageSize": 10})[0] == 400


def test_edge_hub_reads_single_identities_in_its_scope(hub, tree):
    top, below, leaf, deep = tree.top, tree.below, tree.leaf, tree.deep
    leaf.add_module("m")
    status, found = top.one(leaf.id)
    assert status == 200 and ([one["deviceId"] for one in found["devices"]], found["modules"]) == ([leaf.id], [])
    assert found["devices"][0]["authentication"]["symmetricKey"]["primaryKey"] == leaf.primary
    for device, module in ((leaf.id, "m"), (top.id, "$edgeAgent"), (top.id, "$edgeHub")):
        status, found = top.one(device, module)
        assert status == 200 and [one["deviceId"] for one in found["devices"]] == [device]
        assert [(one["deviceId"], one["moduleId"]) for one in found["modules"]] == [(device, module)]
    # `$edgeHub` forgets an identity that it is refused, and refreshes itself, too.
    assert top.one(top.id)[0] == 200
    assert top.one(deep.id, chain=f"{below.id};{top.id}")[0] == 200
    refused = {
        "of another gateway": tree.other.one(leaf.id),
        "not below that gateway": top.one(leaf.id, chain=f"{below.id};{top.id}"),
        "a gateway beside": top.one(tree.other.id),
        "no such device": top.one("nobody"),
        "no such module": top.one(leaf.id, "none"),
        "from below": below.one(leaf.id, chain=top.id),
    }
    assert {why: answer[0] for why, answer in refused.items()} == dict.fromkeys(refused, 401)


SPECIAL = ["Gw:1.a", "gw'$(b)*!", "a@b,c=d+e"]


@pytest.mark.parametrize("name", SPECIAL)
def test_requests_of_gateways_with_special_characters_in_their_ids(hub, name):
    gateway = Gateway(hub, name)
    leaf = hub.device(f"{name}#leaf?%24", deviceScope=gateway.scope)
    status, scope = gateway.page()
    assert status == 200 and {one["deviceId"] for one in scope["devices"]} == {name, leaf.id}
    assert gateway.one(leaf.id)[0] == gateway.one(name, "$edgeHub")[0] == 200
    module = {"moduleId": "m:1", "deviceId": leaf.id}
    chain = f"{leaf.id};{name}"
    assert gateway.call("putModuleOnBehalfOf", {"authChain": chain, "module": module}, "PUT")[0] == 200
    # The id of the other gateway is an encoding of this one. Each token is valid for its own gateway only.
    for other in (quoted(name), quoted(quoted(name))):
        hub.registry.create(other, capabilities={"iotEdge": True})
        keys, expiry = new_keys(), int(time.time()) + 3600
        changed = hub.registry.request(
            "PUT",
            f"/devices/{quoted(other)}/modules/$edgeHub",
            {"deviceId": other, "moduleId": "$edgeHub", "authentication": sas_keys(keys)},
            {"If-Match": "*"},
        )
        assert changed.status == 200, changed
        for resource in (audience(other, "$edgeHub"), audience(quoted(other), quoted("$edgeHub"))):
            assert gateway.page(token=signed(resource, keys[0], expiry))[0] == 401
    assert gateway.page()[0] == 200


def test_disabled_gateway_learns_the_reason(hub, tree):
    top = tree.top
    assert hub.registry.update(hub.registry.get(top.id).json, status="disabled").status == 200
    for status, answer in (top.page(), top.as_device("GET", "$edgeHub"), top.update("$edgeHub", top.keys)):
        assert status == 401 and "is disabled" in json.dumps(answer), answer
    # Only senders with valid credentials may learn it.
    top.keys, top.device.primary = new_keys(), new_keys()[0]
    for status, answer in (top.page(), top.as_device("GET", "$edgeHub")):
        assert status == 401 and "disabled" not in json.dumps(answer), answer


def test_older_releases_read_the_scope_with_get_requests(hub, tree):
    top = tree.top
    target = (
        f"/devices/{top.id}/modules/$edgeHub/devicesAndModulesInDeviceScope"
        "?deviceCount=2&continuationToken=&api-version=2018-08-30-preview"
    )
    found = []
    while target:
        status, scope = ask(hub, "GET", target, token=top.service_token())
        assert status == 200 and len(scope["devices"] + scope["modules"]) <= 2, scope
        found += [(one["deviceId"], one.get("moduleId")) for one in scope["devices"] + scope["modules"]]
        target = scope["continuationLink"]
    devices = [(top.id, None), (tree.leaf.id, None), (tree.below.id, None)]
    assert sorted(found, key=str) == sorted([*devices, (top.id, "$edgeAgent"), (top.id, "$edgeHub")], key=str)
    one = (
        f"/devices/{top.id}/modules/$edgeHub/deviceAndModuleInDeviceScope"
        "?api-version=2018-08-30-preview&targetModuleId="
    )
    status, found = ask(hub, "GET", f"{one}&targetDeviceId={tree.leaf.id}", token=top.service_token())
    assert (status, [device["deviceId"] for device in found["devices"]]) == (200, [tree.leaf.id])
    for wrong in (tree.other.id, ""):
        assert ask(hub, "GET", f"{one}&targetDeviceId={wrong}", token=top.service_token())[0] in (400, 401)
    assert ask(hub, "GET", f"{one}&targetDeviceId={tree.leaf.id}", token=tree.other.service_token())[0] == 401


def test_edge_hub_manages_modules_of_devices_below_it(hub, tree):
    top, leaf = tree.top, tree.leaf
    chain = f"{leaf.id};{top.id}"
    # The service SDK sends every member that it knows.
    nothing = dict.fromkeys(
        [
            "generationId",
            "etag",
            "connectionState",
            "connectionStateUpdatedTime",
            "lastActivityTime",
            "cloudToDeviceMessageCount",
            "authentication",
            "managedBy",
        ]
    )
    module = {"moduleId": "m", "deviceId": leaf.id, **nothing}
    put = lambda chain=chain, module=module, **options: top.call(  # noqa: E731
        "putModuleOnBehalfOf", {"authChain": chain, "module": module}, "PUT", **options
    )
    status, made = put()
    assert (status, made["moduleId"], made["deviceId"]) == (200, "m", leaf.id) and made["generationId"]
    assert put()[0] == 409
    keys = sas_keys(new_keys())
    status, changed = put(module={**module, "authentication": keys}, condition="*")
    assert (status, changed["generationId"]) == (200, made["generationId"])
    assert changed["authentication"]["symmetricKey"] == keys["symmetricKey"]
    status, found = top.call("getModuleOnBehalfOf", {"authChain": chain, "targetModuleId": "m"})
    assert (status, found["etag"]) == (200, changed["etag"])
    assert top.call("getModuleOnBehalfOf", {"authChain": chain, "targetModuleId": "none"})[0] == 404
    status, found = top.call("getModulesOnTargetDevice", {"authChain": chain})
    assert (status, [one["moduleId"] for one in found]) == (200, ["m"])
    # The identity service of a gateway below updates its `$edgeHub` in this way.
    status, found = top.call("getModulesOnTargetDevice", {"authChain": f"{tree.below.id};{top.id}"})
    assert (status, [one["moduleId"] for one in found]) == (200, ["$edgeAgent", "$edgeHub"])
    for device in (tree.other.id, top.id, "nobody"):
        chained = {"authChain": f"{device};{top.id}"}
        assert put(chained["authChain"], {**module, "deviceId": device})[0] == 401, device
        assert top.call("getModulesOnTargetDevice", chained)[0] == 401, device
        assert top.call("getModuleOnBehalfOf", {**chained, "targetModuleId": "$edgeHub"})[0] == 401, device
        assert top.call("deleteModuleOnBehalfOf", {**chained, "moduleId": "$edgeHub"})[0] == 401, device
    assert put(module={**module, "deviceId": tree.other.id})[0] == 400, "another device than the chain's"
    assert tree.below.call("getModulesOnTargetDevice", {"authChain": chain})[0] == 401
    assert top.call("deleteModuleOnBehalfOf", {"authChain": chain, "moduleId": "m"}) == (204, None)
    assert modules(hub, leaf.id) == {}


def test_parent_must_be_an_existing_edge_device_above(hub, tree):
    top, gone = tree.top, "ms-azure-iot-edge://gone-1"
    refused = hub.registry.request("PUT", "/devices/orphan", {"deviceId": "orphan", "deviceScope": gone})
    assert refused.status == 400, refused
    record = hub.registry.get(tree.leaf.id).json
    assert hub.registry.update(record, deviceScope=gone).status == 400
    assert hub.registry.update(record, deviceScope=tree.other.scope).status == 200
    # An edge device always keeps its own scope, and cannot be below itself.
    record = hub.registry.get(top.id).json
    assert hub.registry.update(record, deviceScope=tree.other.scope).json["deviceScope"] == top.scope
    for scope in (top.scope, tree.below.scope):
        assert hub.registry.update(record, parentScopes=[scope]).status == 400
    items = [{"id": "orphan", "deviceScope": gone}, {"id": "child", "deviceScope": top.scope}]
    # As in Azure IoT Hub, a bulk request may name any scope: RegistryManager_AddDevices2Async_Works of the C# suite.
    answer = hub.registry.request("POST", "/devices", items)
    assert (answer.status, answer.json["isSuccessful"]) == (200, True)
    orphan = hub.registry.get("orphan").json
    assert (orphan["deviceScope"], orphan["parentScopes"]) == (gone, [gone])
    cycle = {
        "id": top.id,
        "importMode": "update",
        "capabilities": {"iotEdge": True},
        "parentScopes": [tree.below.scope],
    }
    assert hub.registry.request("POST", "/devices", [cycle]).status == 400
    hub.registry.delete("orphan")
    # In a file a child may stand before its parent.
    late = "ms-azure-iot-edge://late-7"
    job, log = import_lines(
        hub,
        [
            {"id": "early", "deviceScope": late},
            {"id": "orphan", "deviceScope": gone},
            {"id": "late", "deviceScope": late, "capabilities": {"iotEdge": True}},
        ],
    )
    assert (job["status"], job["processedCount"], job["failedCount"]) == ("completed", 3, 1)
    assert [(fault["line"], fault["deviceId"], fault["errorCode"]) for fault in log] == [(2, "orphan", 400004)]
    assert hub.registry.get("early").json["parentScopes"] == [late]
    assert [hub.registry.get(name).json["deviceScope"] for name in ("orphan", "late")] == [None, late]


def processor_seconds(process):
    """Returns the user and system time of a process (fields 14 and 15 of proc_pid_stat(5))."""
    fields = Path(f"/proc/{process.pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def test_pages_of_a_scope_of_1000_children_cost_about_as_much_as_those_of_a_small_one(hub):
    """A hub that reads the whole scope for each page delays its other clients. Processor time shows this on a busy machine, too."""
    small, large = Gateway(hub, "ten"), Gateway(hub, "thousand")
    for gateway, count in ((small, 10), (large, 1000)):
        items = [{"id": f"{gateway.id}-{n:04}", "deviceScope": gateway.scope} for n in range(count)]
        for first in range(0, count, 100):
            assert hub.registry.request("POST", "/devices", items[first : first + 100]).status == 200
    process = hub.process
    found, link, start = set(), None, processor_seconds(process)
    for pages in itertools.count(1):
        status, scope = large.page(link=link)
        assert status == 200
        found |= {one["deviceId"] for one in scope["devices"]}
        link = scope["continuationLink"]
        if not link:
            break
    assert len(found) == 1001 and pages >= 100
    middle = processor_seconds(process)
    for _ in range(pages):
        assert small.page()[0] == 200
    assert middle - start < 3 * (processor_seconds(process) - middle)
