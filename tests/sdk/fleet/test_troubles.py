"""Finds the devices with trouble, sorts and exports lists, and changes many devices with jobs."""

import asyncio
import base64
import csv
from pathlib import Path

import pytest
from azure.iot.device import IoTHubDeviceClient
from azure.iot.device.exceptions import CredentialError

from commands import first_column, ironhub, ironhub_json
from monitoring import get, metric, problems
from mqtt import Mqtt
from registry import Registry
from routing import send
from waiting import until

WRONG_KEY = base64.b64encode(b"not the key of this device......").decode()


def counts(hub):
    return {(row["kind"], row["cause"]): row["count"] for row in get(hub, "/statistics/troubles")["devices"]}


def fail_to_log_in(hub, device_id):
    text = f"HostName=localhost;DeviceId={device_id};SharedAccessKey={WRONG_KEY}"
    client = IoTHubDeviceClient.create_from_connection_string(
        text, server_verification_cert=Path(hub.ca).read_text(), connection_retry=False
    )
    with pytest.raises(CredentialError):
        client.connect()
    client.shutdown()


async def test_refused_devices_are_counted_once_until_they_log_in(hub):
    broken = [hub.device(f"broken-{number}") for number in range(6)]
    healthy, lost, _in_its_box = hub.device("healthy"), hub.device("lost"), hub.device("boxed")
    connection = await Mqtt.connect(healthy)
    for device_id in ["healthy", "stranger", "broken-0", "broken-0"] + [device.id for device in broken]:
        await asyncio.to_thread(fail_to_log_in, hub, device_id)
    wrong = await Mqtt.connect(lost)
    wrong.publish("no/such/topic", "x", qos=0)
    await wrong.closed.wait()
    expected = {("refused", "wrong_key"): 6, ("failing", "unknown_topic"): 1}
    until(lambda: counts(hub) == expected, lambda: counts(hub))
    until(lambda: get(hub, "/statistics/service")["connectedDeviceCount"] == 1, "a count without the troubles")
    assert "1\tunregistered\tunknown_device\t" in ironhub(hub, "device", "troubles")
    await connection.disconnect()

    hub.kill()
    hub.start()
    assert first_column(hub, "device", "list", "--refused", "--sort", "deviceId") == [device.id for device in broken]
    assert first_column(hub, "device", "list", "--cause", "unknown_topic") == ["lost"]
    assert sorted(first_column(hub, "device", "list", "--silent", "0s")) == ["healthy", "lost"]
    assert not first_column(hub, "device", "list", "--silent", "1h")
    [problem] = until(lambda: problems(hub, "LoginsRefused"), "the problem")
    assert problem["summary"].startswith("6 devices cannot log in") and not problem["nodes"]
    assert metric(hub, 'ironhub_devices_troubled{kind="refused",cause="wrong_key"}') == [6]

    await send(broken[0], "repaired")
    hub.registry.delete(broken[1].id)
    assert counts(hub)["refused", "wrong_key"] == 4


def test_a_sorted_list_has_each_device_once(hub):
    levels = {f"sorted-{number:02}": number * 7 % 11 for number in range(30)}
    items = [
        {"id": name, "importMode": "create", "tags": {"level": level, "note": '=1,"2"'}}
        for name, level in levels.items()
    ]
    assert hub.registry.request("POST", "/devices", items).status == 200
    query = {"query": "SELECT deviceId, tags.level FROM devices WHERE STARTS_WITH(deviceId, 'sorted')"}
    found, token = [], ""
    while token is not None:
        headers = {"x-ms-max-item-count": "4", "x-ms-continuation": token}
        page = hub.registry.request("POST", "/devices/query?orderBy=-level", query, headers)
        found += [row["deviceId"] for row in page.json]
        token = page.headers.get("x-ms-continuation")
    assert found == sorted(levels, key=lambda name: -levels[name])
    assert hub.registry.request("POST", "/devices/query?orderBy=other", query).status == 400
    text = ironhub(hub, "device", "list", "--columns", "tags.note", "--sort", "-tags.level", "--limit", "1", "--csv")
    assert list(csv.reader(text.splitlines())) == [
        ["deviceId", "tags.note", "tags.level"],
        [found[0], '\'=1,"2"', "10"],
    ]


def test_jobs_disable_enable_and_delete_devices(hub):
    items = [{"id": f"bulk-{number}", "importMode": "create", "tags": {"lot": number % 2}} for number in range(60)]
    assert hub.registry.request("POST", "/devices", items).status == 200
    for action, statuses in [("disable", ["disabled"] * 30), ("enable", ["enabled"] * 30), ("delete", [])]:
        job = ironhub_json(hub, "job", "create", action, "--where", "tags.lot = 1", "--wait")
        assert job["deviceJobStatistics"]["succeededCount"] == 30
        for lot, expected in [(1, statuses), (0, ["enabled"] * 30)]:
            assert first_column(hub, "query", f"SELECT status FROM devices WHERE tags.lot = {lot}") == expected
    assert len(ironhub_json(hub, "job", "list")) == 3
    assert get(hub, "/jobs/v2/query") == [], "some SDKs cannot parse other types"

    service = Registry(hub.ca, "service", get(hub, "/policies/service")["primaryKey"])
    everything = {"type": "deleteDevices", "queryCondition": "*"}
    assert service.request("PUT", "/jobs/v2/x", everything).status == 400
    assert service.request("PUT", "/jobs/registry/x", everything).status in (401, 403)
    assert hub.registry.request("PUT", "/jobs/registry/x", {"type": "deleteDevices"}).status == 400


def test_a_retry_has_only_the_failed_devices(hub):
    full, _ = hub.device("retry-full"), hub.device("retry-empty")
    hub.registry.update_twin(full, {"tags": {"a": "x" * 4000, "b": "x" * 4000}})
    update = ["--tags", f'{{"c": "{"x" * 1000}"}}', "--where", "STARTS_WITH(deviceId, 'retry')"]
    assert "failed for 1" in ironhub(hub, "job", "create", "twin", "--id", "tag", *update, "--wait", expect=1)
    hub.registry.update_twin(full, {"tags": {"a": None}})
    statistics = ironhub_json(hub, "job", "retry", "tag")["deviceJobStatistics"]
    assert (statistics["deviceCount"], statistics["succeededCount"]) == (1, 1)
    assert "c" in hub.registry.twin(full)["tags"]
