"""Tests twins with each device SDK over each transport: reading, reported properties and notifications of desired
properties."""

import time

import pytest
from msrest.exceptions import HttpOperationError

from each_client import each_client
from waiting import until


def plain(section):
    """Returns a section without its metadata."""
    return {name: value for name, value in section.items() if not name.startswith("$")}


@each_client("twin: get, reported patch", "twin")
def test_twin_is_read_and_reported_properties_are_patched(hub, service, start, kind):
    device = hub.device(f"twin-{kind.name}")
    desired = {"rate": 5, "nested": {"deep": [1, {"a": False}, "ü"]}}
    hub.registry.update_twin(device, {"tags": {"secret": "of the back end"}, "properties": {"desired": desired}})
    program = start(kind, device)
    twin = program.twin()
    assert set(twin) == {"desired", "reported"}
    assert plain(twin["desired"]) == desired
    assert plain(twin["reported"]) == {}
    before = twin["reported"]["$version"]
    program.report({"firmware": "1.2", "gone": {"soon": True}, "kept": {"a": 1, "b": 2.5}, "text": "grün €"})
    program.report({"gone": None, "kept": {"a": None, "c": [0, {"d": 1}]}, "never": None})
    stored = service.twin(device).properties.reported
    assert plain(stored) == {"firmware": "1.2", "kept": {"b": 2.5, "c": [0, {"d": 1}]}, "text": "grün €"}
    assert stored["$version"] == before + 2
    assert set(stored["$metadata"]) == {"$lastUpdated", "firmware", "kept", "text"}
    assert set(stored["$metadata"]["kept"]) == {"$lastUpdated", "b", "c"}
    twin = program.twin()
    assert (plain(twin["reported"]), twin["reported"]["$version"]) == (plain(stored), before + 2)
    assert twin["desired"]["$version"] == service.twin(device).properties.desired["$version"]


@each_client("twin: get, reported patch", "twin")
def test_invalid_reported_patch_is_refused(hub, start, kind):
    device = hub.device(f"twin-refused-{kind.name}")
    program = start(kind, device)
    program.report({"good": 1})
    deep = {"x": 1}
    for _ in range(11):
        deep = {"x": deep}
    for invalid in (deep, {"a.b": 1}, {"huge": {f"{number}": "x" * 4000 for number in range(9)}}, {"long": "x" * 4097}):
        with pytest.raises(Exception):  # noqa: B017 - each SDK has errors of its own; a time-out would be a failure
            program.report({**invalid, "good": 2})
    program.report({"after": True})
    reported = hub.registry.twin(device)["properties"]["reported"]
    assert plain(reported) == {"good": 1, "after": True}


@each_client("twin: desired notifications", "twin")
def test_desired_changes_arrive_in_order_without_gaps(hub, service, start, kind):
    device = hub.device(f"desired-{kind.name}")
    program = start(kind, device)
    program.watch()
    version = service.twin(device).properties.desired["$version"]
    for number in range(20):
        service.patch_desired(device, {"number": number, "odd": True if number % 2 else None})
    for number in range(20):
        assert program.desired.take() == {
            "number": number,
            "odd": True if number % 2 else None,
            "$version": version + 1 + number,
        }
    # After a replacement, the device receives the complete new document. It receives no changes of tags.
    hub.registry.update_twin(device, {"tags": {"place": "cellar"}})
    service.replace_desired(device, {"only": {"this": 1}})
    assert program.desired.take() == {"only": {"this": 1}, "$version": version + 21}
    assert program.desired.empty()
    assert plain(program.twin()["desired"]) == {"only": {"this": 1}}


@each_client("twin: desired changes missed while offline", "twin")
def test_missed_desired_changes_arrive_on_the_next_subscription(hub, service, start, kind):
    device = hub.device(f"missed-{kind.name}")
    program = start(kind, device)
    program.watch()
    service.patch_desired(device, {"a": 1, "b": {"c": 1}})
    assert program.desired.take()["a"] == 1
    program.close()
    service.patch_desired(device, {"a": None, "b": {"d": 2}})
    version = service.patch_desired(device, {"e": 3}).properties.desired["$version"]
    program = start(kind, device)
    program.watch()
    assert program.desired.take() == {"a": None, "b": {"c": 1, "d": 2}, "e": 3, "$version": version}
    # Two packets, 3 s apart, prove the arrival.
    program.report({"got": 1})
    time.sleep(3.2)
    program.report({"got": 2})
    program.close()
    # The device missed no change this time, so the next notification is the next change.
    program = start(kind, device)
    program.watch()
    service.patch_desired(device, {"f": 4})
    assert program.desired.take() == {"f": 4, "$version": version + 1}
    program.close()
    # Reading the twin counts as receiving the changes.
    service.patch_desired(device, {"g": 5})
    program = start(kind, device)
    assert program.twin()["desired"]["g"] == 5
    program.watch()
    service.patch_desired(device, {"h": 6})
    assert program.desired.take() == {"h": 6, "$version": version + 3}


@pytest.mark.feature("twin: handlers of single properties", client="Node azure-iot-device", transport=["MQTT", "AMQP"])
def test_node_handler_of_a_single_property(hub, agent, service):
    for transport in ("mqtt", "amqp"):
        device = hub.device(f"property-{transport}")
        name = agent.name("property")
        agent.ask("open", client=name, kind="device", transport=transport, connectionString=device.connection_string)
        service.patch_desired(device, {"lamp": {"on": False}})
        agent.ask("watchProperty", client=name, name="lamp.on")
        service.patch_desired(device, {"lamp": {"on": True}})
        inbox = agent.inbox(name, "property")
        until(lambda inbox=inbox: inbox.take()["value"] is True, "the changed property")
        agent.ask("close", client=name)


def test_outdated_etag_is_refused(hub, service):
    device = hub.device("etags")
    outdated = service.twin(device).etag
    current = service.patch_desired(device, {"a": 1}, outdated).etag
    assert current != outdated
    with pytest.raises(HttpOperationError) as refused:
        service.patch_desired(device, {"a": 2}, outdated)
    assert refused.value.response.status_code == 412
    assert service.patch_desired(device, {"a": 3}, current).properties.desired["a"] == 3
