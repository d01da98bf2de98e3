"""Tests `ironhub connection`, `ironhub log-level`, `ironhub device log --follow` and the filters of `ironhub events`."""

import json
import os
import subprocess

import pytest

from mqtt import Mqtt
from raw_device import RawDevice
from test_device_log import WRONG_KEY, log, mosquitto, problems
from transfers import cli
from waiting import LIMIT, until


def connections(hub, *arguments):
    return [line.split("\t") for line in cli(hub, "connection", "list", *arguments).stdout.splitlines()]


async def test_connections_are_listed_and_closed(hub):
    devices = [hub.device(f"listed-{number:02}") for number in range(40)]
    clients = [await Mqtt.connect(device) for device in devices]
    module = await Mqtt.connect(devices[0].add_module("m"), client_id="listed-00/m")
    amqp = await RawDevice.connect(hub.device("listed-amqp"))
    await amqp.telemetry()
    expected = sorted([*((device.id, "mqtt") for device in devices), ("listed-00/m", "mqtt"), ("listed-amqp", "amqp")])
    assert [(name, protocol) for name, _, protocol, _, _ in connections(hub)] == expected
    [(_, address, _, since, _)] = connections(hub, "--device", "listed-01")
    assert f"{address} over mqtt since {since}" in cli(hub, "device", "show", "listed-01").stdout

    paged, query = [], ""
    while query is not None:
        page = hub.registry.request("GET", f"/connections?top=1{query}").json
        assert len({it["deviceId"] for it in page["connections"]}) <= 1
        paged += page["connections"]
        query = page["continuation"] and f"&continuation={page['continuation']}"
    assert len(paged) == len({(it["deviceId"], it["moduleId"]) for it in paged}) == len(expected)

    for name in "listed-00/m", "listed-01", "listed-amqp":
        assert cli(hub, "connection", "disconnect", name).stderr == f"disconnected {name}\n"
        until(lambda: log(hub, name.split("/")[0])[-1]["cause"] == "disconnected_by_operator", "the entry")
    await module.until_closed()
    await clients[1].until_closed()
    await clients[0].ping()
    assert len(connections(hub)) == len(expected) - 3
    assert "not connected" in cli(hub, "connection", "disconnect", "listed-01").stderr
    assert "not found" in cli(hub, "connection", "disconnect", "nobody", expect=1).stderr


def levels(hub, *arguments):
    answer = json.loads(cli(hub, "log-level", *arguments, "--json").stdout)
    assert len(answer["nodes"]) == len(getattr(hub, "nodes", [hub]))
    return {node["filter"] for node in answer["nodes"]}


def test_the_log_level_changes_on_all_nodes_and_returns(hub):
    before = levels(hub)
    assert "not a log level" in cli(hub, "log-level", "verbose", expect=1).stderr
    assert levels(hub, "ironhub::frontends::mqtt=debug", "--keep") == {
        f"{it},ironhub::frontends::mqtt=debug" for it in before
    }
    mosquitto(hub.device("loud"))
    assert levels(hub, "--reset") == before
    mosquitto(hub.device("quiet"))
    opened = [line for line in hub.tail(5000).splitlines() if "MQTT session opened" in line]
    assert len(opened) == 1 and "loud" in opened[0]
    assert levels(hub, "warn", "--for", "1s") == {"warn"}
    until(lambda: levels(hub) == before, "the level of the start")


def test_follow_prints_new_entries_and_the_hub_warns(hub, device, tmp_path):
    mosquitto(device, P=device.token(WRONG_KEY))
    output = tmp_path / "followed"
    command = [os.environ["IRONHUB_BIN"], "device", "log", device.id, "--follow", "--json", "--data-dir", hub.data]
    with open(output, "w") as file, subprocess.Popen(command, stdout=file) as follower:
        try:
            until(lambda: "wrong_key" in output.read_text(), "the stored entry")
            mosquitto(device, q=2)
            until(lambda: "qos_2" in output.read_text(), "the new entry")
        finally:
            follower.terminate()
            follower.wait(LIMIT)
    assert [json.loads(line)["cause"] for line in output.read_text().splitlines()] == [
        "wrong_key",
        "connected",
        "qos_2",
    ]
    assert any("WARN" in line and "wrong key" in line and device.id in line for line in hub.tail(5000).splitlines())


def test_events_are_filtered_by_device_words_and_endpoint(hub):
    cli(hub, "endpoint", "create", "event-log", "alarms")
    cli(hub, "route", "create", "hot", "--condition", "level = 'high'", "--endpoint", "alarms")
    one, other = hub.device("one"), hub.device("other")
    for device, body, properties in [
        (other, "Boiler cold", ""),
        (one, "pump warm", ""),
        (one, "Boiler cold", ""),
        (one, "Boiler warm", "room=cellar"),
        (one, "fire", "level=high"),
    ]:
        mosquitto(device, body=body, t=device.topic + properties)
    for arguments, expected in [
        (["--device", "other"], ("other", "Boiler cold")),
        (["--device", "one", "--contains", "cold"], ("one", "Boiler cold")),
        (["--contains", "boiler", "--contains", "WARM"], ("one", "Boiler warm")),
        (["--contains", "room=cellar", "--endpoint", "events"], ("one", "Boiler warm")),
        (["--endpoint", "alarms"], ("one", "fire")),
    ]:
        event = json.loads(cli(hub, "events", "--from", "earliest", "--count", "1", "--json", *arguments).stdout)
        assert (event["deviceId"], event["body"]) == expected, arguments
    assert "nowhere" in cli(hub, "events", "--endpoint", "nowhere", expect=1).stderr


@pytest.mark.skipif(os.environ.get("IRONHUB_SDK_NODES", "1") == "1", reason="needs several nodes")
def test_entries_remain_when_another_node_leads(hub, device):
    mosquitto(device, P=device.token(WRONG_KEY))
    [entry] = problems(hub, device.id)
    for node in hub.nodes:
        cli(hub, "node", "drain", str(node.number), "--wait")
        assert log(hub, device.id) == [entry]
        cli(hub, "node", "undrain", str(node.number))
