"""Settings of the hub, which `ironhub hub` and `/settings` change at run time. Each test starts its own hub."""

import json
import time

from https_device import HttpsDevice
from mqtt import Mqtt
from test_cli_routing import ironhub
from test_query import Identity, rows
from test_registry import error
from test_retention import partition
from waiting import until

# The time within which a change is in force, in seconds. The hub needs additional time to act on it.
IN_FORCE = 2


def put(hub, *settings, expect=0):
    return ironhub(hub, "hub", "set", *settings, expect=expect)


def shown(hub):
    """The output of `ironhub hub show`, by key."""
    return dict(line.split("\t") for line in ironhub(hub, "hub", "show").splitlines())


def keys(document, prefix=""):
    for name, value in document.items():
        if isinstance(value, dict):
            yield from keys(value, f"{prefix}{name}.")
        else:
            yield f"{prefix}{name}"


def test_settings_are_shown_changed_and_applied(new_hub, tmp_path):
    hub = new_hub(
        "--hub-partitions", "4", "--events-retention-hours", "48", "--events-consumer-groups", "first"
    ).start()
    settings = shown(hub)
    assert (settings["hostname"], settings["hub.partitions"], settings["events.retention_hours"]) == (
        "localhost",
        "4",
        "48",
    )
    document = json.loads(ironhub(hub, "hub", "show", "--json"))
    assert set(keys(document)) == set(settings)
    assert document["events"] == {
        "retention_hours": 48,
        "retention_bytes": None,
        "keep_unread": True,
        "max_lag_seconds": 120,
    }

    assert put(hub, "c2d.max_delivery_count=20", "query.indexed_tags=floor,place.building").splitlines() == [
        "c2d.max_delivery_count=20",
        "query.indexed_tags=floor,place.building",
    ]
    assert put(hub, "c2d.max_delivery_count=20") == ""
    assert put(hub, "c2d.max_delivery_count=default") == "c2d.max_delivery_count=10\n"

    # The same file can configure a node.
    file = tmp_path / "ironhub.toml"
    file.write_text(
        "workers = 2\nhostname = 'localhost'\n[listen]\nmqtt = 'off'\n[upload]\nkey = 'secret'\nnotifications = false\n"
        "[events]\nretention_hours = 72\nconsumer_groups = ['first', 'second']\n"
    )
    assert ironhub(hub, "hub", "apply", str(file)).splitlines() == [
        "events.retention_hours=72",
        "upload.notifications=false",
    ]
    assert ironhub(hub, "hub", "apply", str(file)) == ""
    groups = [line.split("\t")[0] for line in ironhub(hub, "consumer-group", "list").splitlines()]
    assert groups == ["$Default", "first", "second"]
    assert shown(hub) == {
        **settings,
        "events.retention_hours": "72",
        "upload.notifications": "false",
        "query.indexed_tags": "floor,place.building",
    }

    for setting, reason in {
        "events.retention_hour=1": "did you mean events.retention_hours?",
        "events.retention_hours=367d": "must be between 1 and 8784, found 367d",
        "events.retention_bytes=5": "at least 262144, or 0 for no limit",
        "hub.partitions=8": "is 4 since the hub was created",
        "hostname=other": "is localhost since the hub was created",
        "listen.mqtt=off": "is a setting of each node",
        "events.consumer_groups=a": "use ironhub consumer-group",
    }.items():
        # No setting is changed if one of them is invalid.
        output = put(hub, "c2d.max_delivery_count=30", setting, expect=1)
        assert setting.split("=")[0] in output and reason in output, output
    put(hub, "novalue", expect=2)
    assert shown(hub)["c2d.max_delivery_count"] == "10"


def test_conditional_changes_need_the_current_etag(new_hub):
    hub = new_hub("--hub-partitions", "2").start()
    first = hub.registry.request("GET", "/settings")
    assert hub.registry.request("PATCH", "/settings", first.json).headers["ETag"] == first.headers["ETag"]
    change = {"c2d": {"max_delivery_count": 5}}
    if_match = {"If-Match": first.headers["ETag"]}
    changed = hub.registry.request("PATCH", "/settings", change, if_match)
    assert changed.status == 200 and changed.headers["ETag"] != first.headers["ETag"]
    assert changed.json == {**first.json, "c2d": {**first.json["c2d"], "max_delivery_count": 5}}
    error(
        hub.registry.request("PATCH", "/settings", {"c2d": {"max_delivery_count": 6}}, if_match),
        412,
        "PreconditionFailed",
    )


async def test_changes_take_effect_without_a_restart(new_hub):
    hub = new_hub("--hub-partitions", "1").start()
    device = hub.device("steady")
    client = await Mqtt.connect(device)
    for number in range(40):
        await client.send_acked(device.topic, bytes([number]) * 65536)
    hub.registry.update_twin(Identity(device.id), {"tags": {"floor": 3}})
    assert partition(hub)["beginning_sequence_number"] == 0

    put(
        hub,
        "events.retention_bytes=1048576",
        "query.indexed_tags=floor",
        "limits.profile=classic",
        "c2d.max_delivery_count=1",
    )
    changed = time.monotonic()
    until(lambda: partition(hub)["beginning_sequence_number"] > 0, "the deletion of old events", limit=IN_FORCE + 8)
    until(lambda: 'paths=["floor"]' in hub.tail(5000), "the new index", limit=IN_FORCE + 8)
    assert time.monotonic() - changed < 20, "the regular check of the retention would have been as fast"
    assert rows(hub, "SELECT deviceId FROM devices WHERE tags.floor = 3") == [{"deviceId": device.id}]

    large = hub.registry.request("PATCH", f"/twins/{device.id}", {"properties": {"desired": {"a": ["x" * 1000] * 10}}})
    assert large.status != 200, "the classic profile permits 8 KB"
    receiver = HttpsDevice(hub.device("receiver"))
    assert hub.registry.request("POST", "/devices/receiver/messages/deviceBound", "once").status == 204
    receiver.settle(receiver.take()[0], "abandon")
    assert receiver.take() is None, "a message must be delivered only once"
    receiver.close()

    await client.send_acked(device.topic, "still connected")
    await client.disconnect()


def test_stored_settings_win_over_the_options_of_a_restarted_node(new_hub):
    hub = new_hub("--hub-partitions", "4", "--events-retention-hours", "48", "--limits-profile", "classic").start()
    put(hub, "events.retention_hours=72", "upload.notifications=false")
    before = shown(hub)
    hub.kill()
    hub.stop()
    other = new_hub(
        "--hub-partitions",
        "8",
        "--events-retention-hours",
        "24",
        "--limits-profile",
        "classic",
        "--events-consumer-groups",
        "late",
        data=hub.data,
    ).start()
    assert shown(other) == before
    warnings = [line for line in other.log.read_text().splitlines() if "WARN" in line and "ironhub" in line]
    for expected in (
        "events.retention_hours is 72 in this hub, not 24 as",
        "ironhub hub set events.retention_hours=24",
        "hub.partitions is 4 in this hub, not 8 as",
        "ironhub consumer-group create late",
    ):
        assert sum(expected in line for line in warnings) == 1, f"{expected}: {warnings}"
    # Options with the value of the hub, and settings without an option, cause no warning.
    assert not any("limits.profile" in line or "upload.notifications" in line for line in warnings), warnings
