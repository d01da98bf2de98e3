"""The commands `ironhub route` and `ironhub endpoint`."""

import json
import os
import subprocess

from commands import ironhub
from eventhub import wait_for
from routing import put, send


async def test_commands_manage_routes_and_endpoints(hub, device):
    ironhub(hub, "endpoint", "create", "event-log", "alarms")
    secret = ironhub(
        hub, "endpoint", "create", "webhook", "hook", "--url", "http://127.0.0.1:9/", "--dead-letters", "alarms"
    ).strip()
    assert secret.startswith("whsec_")
    ironhub(hub, "endpoint", "create", "storage", "store", "--container", "archive", "--batch-seconds", "60")
    ironhub(
        hub, "route", "create", "hot", "--condition", "level = 'high'", "--endpoint", "alarms", "--endpoint", "events"
    )
    ironhub(hub, "route", "create", "$fallback")
    assert ironhub(hub, "route", "test", "--property", "level=high") == "hot\n"
    assert ironhub(hub, "route", "test", "--property", "level=low") == "$fallback\n"
    assert ironhub(hub, "route", "test", "--condition", "level = 'low'", "--property", "level=low") == "true\n"
    assert "column" in ironhub(hub, "route", "test", "--condition", "level = ", expect=1)
    rows = [line.split("\t")[:4] for line in ironhub(hub, "route", "list").splitlines()]
    assert rows == [
        ["hot", "enabled", "DeviceMessages", "alarms,events"],
        ["$fallback", "enabled", "DeviceMessages", "events"],
    ]
    listed = json.loads(ironhub(hub, "endpoint", "list", "--json"))
    assert [(one["name"], one["type"]) for one in listed] == [
        ("alarms", "event-log"),
        ("hook", "webhook"),
        ("store", "storage"),
    ]
    assert json.loads(ironhub(hub, "endpoint", "show", "hook"))["health"]["backlog"] == 0

    await send(device, "x", properties="level=high")
    wait_for(hub, device.id, 1)

    document = ironhub(hub, "route", "show")
    assert secret not in document
    ironhub(hub, "route", "set", "-", text=document)
    assert 'route "hot" uses endpoint "alarms"' in ironhub(hub, "endpoint", "delete", "alarms", expect=1)
    ironhub(hub, "route", "delete", "hot")
    ironhub(hub, "route", "delete", "hot")
    ironhub(hub, "route", "show", "hot", expect=1)
    put(hub, {})
    assert json.loads(ironhub(hub, "endpoint", "list", "--json")) == []


def test_a_route_that_takes_all_telemetry_from_the_event_log_says_so(hub):
    def create(*arguments):
        command = [os.environ["IRONHUB_BIN"], "route", "create", "copy", "--replace", "--json", *arguments]
        environment = {**os.environ, "IRONHUB_DATA_DIR": str(hub.data)}
        return subprocess.run(command, capture_output=True, text=True, check=True, env=environment, timeout=60).stderr

    ironhub(hub, "route", "set", "-", text="{}")
    ironhub(hub, "endpoint", "create", "event-log", "copies")
    assert "--endpoint events" not in create("--endpoint", "copies", "--condition", "level = 'high'")
    assert "--endpoint events" not in create("--endpoint", "copies", "--endpoint", "events")
    assert "--endpoint events" in create("--endpoint", "copies")
