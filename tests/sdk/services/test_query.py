"""Tests queries: every operator, aggregates, modules, and paging with the service SDKs."""

import asyncio
import json
import os
import subprocess

import pytest
from azure.iot.hub.models import QuerySpecification

from mqtt import Mqtt
from waiting import LIMIT, until

DEVICES = 50
PATH = "/devices/query"


def device_id(number):
    return f"q-{number:02}"


def floor(n):
    return n % 5


def building(n):
    return "AB"[n % 2]


@pytest.fixture(scope="module")
def fleet(hub):
    """Creates 50 devices with tags and desired properties. Every tenth is disabled, and the first five have a
    module."""
    for n in range(DEVICES):
        hub.registry.create(device_id(n), status="disabled" if n % 10 == 0 else "enabled", statusReason=f"reason {n}")
        tags = {"place": {"floor": floor(n), "building": building(n)}, "number": n, "list": [n, {"x": str(n)}]}
        if n % 7 == 0:
            tags["seventh"] = n % 2 == 0
        hub.registry.update_twin(
            Identity(device_id(n)), {"tags": tags, "properties": {"desired": {"interval": n / 2, "it's": "here"}}}
        )
        if n < 5:
            hub.registry.create_module(device_id(n), "cam")
            hub.registry.update_twin(Identity(device_id(n), "cam"), {"tags": {"lens": n}})
    return hub


class Identity:
    """The id of a device or module, for requests to its twin."""

    def __init__(self, device, module=None):
        self.id, self.module = device, module


def run_query(hub, text, page=None, token=None, registry=None):
    headers = {}
    if page is not None:
        headers["x-ms-max-item-count"] = str(page)
    if token is not None:
        headers["x-ms-continuation"] = token
    return (registry or hub.registry).request("POST", PATH, {"query": text}, headers)


def rows(hub, text, page=1000):
    answer = run_query(hub, text, page)
    assert answer.status == 200, f"{text}: {answer}"
    assert answer.headers["x-ms-continuation"] is None
    return answer.json


CONDITIONS = [
    ("deviceId = 'q-07'", lambda n: n == 7),
    ("'q-07' = deviceID", lambda n: n == 7),
    ("deviceId IN ['q-01', 'q-33', 'nobody', 'no id!']", lambda n: n in (1, 33)),
    ("deviceId NIN ['q-01', 'q-33']", lambda n: n not in (1, 33)),
    ("deviceId = 'q-03' OR deviceId = 'q-04'", lambda n: n in (3, 4)),
    ("tags.place.floor = 3", lambda n: floor(n) == 3),
    ("tags.place.floor = 3.0 AND tags.place.building = 'A'", lambda n: floor(n) == 3 and building(n) == "A"),
    ("tags.place.floor != 3", lambda n: floor(n) != 3),
    ("tags.place.floor <> 3", lambda n: floor(n) != 3),
    ("tags.number < 10", lambda n: n < 10),
    ("tags.number <= 10", lambda n: n <= 10),
    ("tags.number > 0x2a", lambda n: n > 42),
    ("tags.number >= 42", lambda n: n >= 42),
    ("NOT tags.number >= 42", lambda n: n < 42),
    ("NOT (tags.number > 5 AND tags.number < 45)", lambda n: not 5 < n < 45),
    ('tags.number > 45 OR tags.number < 2 AND tags.place.building = "B"', lambda n: n > 45 or n == 1),
    ("tags.number % 7 = 2", lambda n: n % 7 == 2),
    ("tags.number * 2 + 1 = 21", lambda n: n == 10),
    ("(tags.number + 2) / 4 = 3", lambda n: n == 10),
    ("tags.number - 1 = properties.desired.interval", lambda n: n == 2),
    ("IS_DEFINED(tags.seventh)", lambda n: n % 7 == 0),
    ("NOT IS_DEFINED(tags.seventh)", lambda n: n % 7 != 0),
    ("tags.seventh", lambda n: n % 14 == 0),
    ("tags.seventh = false", lambda n: n % 14 == 7),
    ("tags.seventh = null", lambda n: False),
    ("tags.Place.floor = 3", lambda n: False),
    ("tags.place = 3", lambda n: False),
    ("tags.list[0] = 9", lambda n: n == 9),
    ("tags.list[1].x = '9'", lambda n: n == 9),
    ("properties.desired.[[it's]] = 'here' AND tags.number = 1", lambda n: n == 1),
    ("properties.desired.interval = 4.5", lambda n: n == 9),
    ("properties.desired.$version = 2 AND tags.number < 3", lambda n: n < 3),
    ("status = 'disabled'", lambda n: n % 10 == 0),
    ("STATUS = 'enabled'", lambda n: n % 10 != 0),
    ("status != 'enabled' AND statusReason = 'reason 20'", lambda n: n == 20),
    ("connectionState = 'Disconnected'", lambda n: True),
    ("connectionState = 'Connected'", lambda n: False),
    ("lastActivityTime < '2020-01-01T00:00:00Z'", lambda n: True),
    ("authenticationType = 'sas' AND capabilities.iotEdge = false", lambda n: True),
    ("startswith(deviceId, 'q-4')", lambda n: n >= 40),
    ("moduleId = 'cam'", lambda n: False),
]


@pytest.mark.parametrize("condition, expected", CONDITIONS, ids=[condition for condition, _ in CONDITIONS])
def test_condition_returns_matching_devices(fleet, condition, expected):
    text = f"SELECT deviceId FROM devices WHERE startswith(deviceId, 'q-') AND ({condition})"
    matches = sorted(row["deviceId"] for row in rows(fleet, text))
    assert matches == [device_id(n) for n in range(DEVICES) if expected(n)]


def test_query_returns_the_same_twins_as_get(fleet):
    answer = run_query(fleet, "SELECT * FROM devices WHERE tags.number IN [3, 4]", 10)
    assert answer.headers["x-ms-item-type"] == "Twin"
    matches = {twin["deviceId"]: twin for twin in answer.json}
    assert matches == {device_id(n): fleet.registry.twin(Identity(device_id(n))) for n in (3, 4)}
    answer = run_query(fleet, "SELECT * FROM devices.modules WHERE tags.lens = 2", 10)
    assert answer.headers["x-ms-item-type"] == "Twin"
    assert answer.json == [fleet.registry.twin(Identity(device_id(2), "cam"))]


def test_column_name_is_the_alias_or_the_last_path_segment(fleet):
    text = "SELECT DeviceId, tags.place.floor, properties.desired.interval AS i, tags.nothing FROM devices WHERE tags.number = 8"
    answer = run_query(fleet, text)
    assert answer.headers["x-ms-item-type"] == "Raw"
    assert answer.json == [{"deviceId": "q-08", "floor": 3, "i": 4}]


def test_modules_are_queried_as_rows(fleet):
    matches = rows(fleet, "SELECT deviceId, moduleId, status, tags.lens FROM devices.modules")
    expected = [
        {"deviceId": device_id(n), "moduleId": "cam", "status": "enabled" if n else "disabled", "lens": n}
        for n in range(5)
    ]
    assert sorted(matches, key=lambda row: row["lens"]) == expected
    pages, token = [], None
    while token or not pages:
        answer = run_query(
            fleet, "SELECT moduleId FROM devices.modules WHERE deviceId IN ['q-00', 'q-01', 'q-09']", 1, token
        )
        pages.append(answer.json)
        token = answer.headers["x-ms-continuation"]
    assert pages == [[{"moduleId": "cam"}]] * 2
    assert rows(fleet, "SELECT COUNT() AS n FROM devices.modules WHERE status = 'disabled'") == [{"n": 1}]


def test_aggregates_and_group_by(fleet):
    where = "FROM devices WHERE startswith(deviceId, 'q-')"
    assert rows(fleet, f"SELECT COUNT() AS n {where}") == [{"n": DEVICES}]
    matches = rows(
        fleet,
        f"SELECT COUNT(), SUM(tags.number) AS sum, AVG(tags.number) AS mean, MIN(tags.number) AS low, "
        f"MAX(deviceId) AS high {where}",
    )
    assert matches == [{"$1": 50, "sum": 1225, "mean": 24.5, "low": 0, "high": "q-49"}]
    matches = rows(fleet, f"SELECT tags.place.building, COUNT() AS n {where} GROUP BY tags.place.building")
    assert matches == [{"building": "A", "n": 25}, {"building": "B", "n": 25}]
    matches = rows(fleet, f"SELECT status, COUNT() AS numberOfDevices {where} GROUP BY status", page=1)
    counts = {row["status"]: row["numberOfDevices"] for row in matches}
    assert counts == {"disabled": 5, "enabled": 45}, "groups are not paged"
    assert rows(fleet, "SELECT COUNT() AS n FROM devices WHERE tags.number = -1") == [{"n": 0}]


def test_top_limits_the_result(fleet):
    text = "SELECT TOP 7 deviceId FROM devices WHERE startswith(deviceId, 'q-')"
    assert len(rows(fleet, text)) == 7
    first = run_query(fleet, text, 5)
    last = run_query(fleet, text, 5, first.headers["x-ms-continuation"])
    assert [len(first.json), len(last.json)] == [5, 2]
    assert last.headers["x-ms-continuation"] is None


def test_python_sdk_reads_all_pages(fleet, service):
    query = QuerySpecification(query="SELECT * FROM devices WHERE startswith(deviceId, 'q-')")
    matches, pages, token = [], 0, None
    while token or not pages:
        page = service.manager.query_iot_hub(query, token, 7)
        assert len(page.items) <= 7 and page.type == "Twin"
        matches += [twin.device_id for twin in page.items]
        token, pages = page.continuation_token, pages + 1
    assert pages == 8
    assert sorted(matches) == [device_id(n) for n in range(DEVICES)]


def test_node_sdk_reads_all_pages(fleet, agent):
    agent.ask("service", client="query", transport="amqp", connectionString=fleet.service)
    matches = agent.ask(
        "query", client="query", text="SELECT * FROM devices WHERE startswith(deviceId, 'q-')", size=9, twins=True
    )
    assert [len(page) for page in matches] == [9] * 5 + [5]
    assert sorted(device for page in matches for device in page) == [device_id(n) for n in range(DEVICES)]
    matches = agent.ask(
        "query", client="query", text="SELECT tags.number AS n FROM devices WHERE tags.number > 47", size=1
    )
    assert sorted(row["n"] for page in matches for row in page) == [48, 49]
    agent.ask("serviceClose", client="query")


def test_paging_is_stable_while_devices_are_created_and_deleted(fleet):
    text = "SELECT deviceId FROM devices WHERE startswith(deviceId, 'q-') OR startswith(deviceId, 'stable-')"
    matches, token, pages = [], None, 0
    while token or not pages:
        answer = run_query(fleet, text, 6, token)
        matches += [row["deviceId"] for row in answer.json]
        token, pages = answer.headers["x-ms-continuation"], pages + 1
        fleet.registry.create(f"stable-{pages}")
        if pages > 1:
            assert fleet.registry.delete(f"stable-{pages - 1}").status == 204
    fleet.registry.delete(f"stable-{pages}")
    assert len(matches) == len(set(matches)), "duplicate devices"
    assert {device_id(n) for n in range(DEVICES)} <= set(matches)


def expect_error(answer, status, code, part):
    assert answer.status == status, answer
    assert answer.headers["iothub-errorcode"] == code, answer
    assert answer.json["Message"].startswith(f"ErrorCode:{code};"), answer
    assert part in answer.json["Message"], answer


@pytest.mark.parametrize(
    "text, part",
    [
        ("SELECT * FROM devices WHERE tags.x = ", "at character 38: "),
        ("SELECT * FROM devices WHERE tags.x == 1", "at character 37: "),
        ("SELECT * FROM nothing", "at character 15: "),
        ("SELECT deviceId", "at character 16: "),
        ("SELECT tags.x, COUNT() FROM devices", "at character 8: "),
        ("SELECT * FROM devices WHERE tags.x = 'open", "at character 38: "),
        ("DROP TABLE devices", "at character 1: "),
        ("", "at character 1: "),
        ("SELECT * FROM devices WHERE deviceId = '" + "x" * 8192 + "'", "8192"),
    ],
)
def test_syntax_error_contains_the_position(hub, text, part):
    expect_error(run_query(hub, text), 400, "ArgumentInvalid", part)


@pytest.mark.parametrize("body", ["", "[]", "{}", '{"query":1}', '{"query":', "\x00"])
def test_body_without_a_query_is_refused(hub, body):
    expect_error(hub.registry.request("POST", PATH, body), 400, "ArgumentInvalid", "query")


def test_invalid_page_size_is_refused(fleet):
    expect_error(run_query(fleet, "SELECT * FROM devices", "many"), 400, "ArgumentInvalid", "x-ms-max-item-count")
    for size in ("0", "-1", ""):
        assert DEVICES <= len(run_query(fleet, "SELECT * FROM devices", size).json) <= 100, (
            "expected the default page size"
        )
    assert len(run_query(fleet, "SELECT * FROM devices", 10**12).json) >= DEVICES


def test_continuation_token_is_bound_to_query_and_hub(fleet):
    text = "SELECT deviceId FROM devices"
    token = run_query(fleet, text, 3).headers["x-ms-continuation"]
    assert run_query(fleet, text, 3, token).status == 200
    assert run_query(fleet, text, 3, "").status == 200, "an empty token must start a new query"
    expect_error(run_query(fleet, text + " WHERE tags.number = 1", 3, token), 400, "ArgumentInvalid", "another query")
    changed = token[:-1] + ("A" if token[-1] != "A" else "B")
    for forged in (changed, token[1:], "x", "AAAA", "%", "x" * 4000):
        expect_error(run_query(fleet, text, 3, forged), 400, "ArgumentInvalid", "invalid continuation token")


def test_queries_require_service_connect(hub):
    expect_error(
        hub.registry.request("POST", PATH, {"query": "SELECT * FROM devices"}, authorization=""),
        401,
        "IotHubUnauthorized",
        "Authorization",
    )
    device = hub.device("asks-1")
    expect_error(
        hub.registry.request("POST", PATH, {"query": "SELECT * FROM devices"}, authorization=device.token()),
        401,
        "IotHubUnauthorized",
        "",
    )


async def test_connection_state_is_updated_in_queries(hub):
    device = hub.device("online-1")
    client = await Mqtt.connect(device)
    text = "SELECT deviceId FROM devices WHERE connectionState = 'Connected'"

    def is_found():
        return {"deviceId": device.id} in rows(hub, text)

    await asyncio.to_thread(until, is_found, "the connected device in the result", 1)
    twin = await asyncio.to_thread(rows, hub, "SELECT * FROM devices WHERE deviceId = 'online-1'")
    assert twin[0]["connectionState"] == "Connected" and not twin[0]["lastActivityTime"].startswith("0001")
    statistics = await asyncio.to_thread(hub.registry.request, "GET", "/statistics/service")
    assert statistics.json == {"connectedDeviceCount": 1}
    await client.disconnect()
    await asyncio.to_thread(until, lambda: not is_found(), "a result without the disconnected device", 1)


def test_command_line_reads_all_pages(fleet):
    def query(*arguments):
        return subprocess.run(
            [os.environ["IRONHUB_BIN"], "query", *arguments, "--data-dir", fleet.data],
            capture_output=True,
            text=True,
            timeout=LIMIT,
            check=False,
        )

    text = "SELECT deviceId, tags.number AS n FROM devices WHERE startswith(deviceId, 'q-')"
    process = query(text, "--page-size", "7", "--json")
    assert process.returncode == 0, process
    matches = [json.loads(line) for line in process.stdout.splitlines()]
    assert sorted(row["n"] for row in matches) == list(range(DEVICES))
    process = query(text, "--limit", "3")
    assert process.returncode == 0 and len(process.stdout.splitlines()) == 3, process
    assert all(line.count("\t") == 1 for line in process.stdout.splitlines()), process
    process = query("SELECT * FROM devices WHERE tags.number = 5")
    assert process.stdout.startswith("q-05\tenabled\tDisconnected\t"), process
    process = query("SELECT * FROM")
    assert process.returncode == 1 and "at character 14" in process.stderr, process


async def test_last_activity_time_is_the_same_in_queries_and_registry(hub, device):
    """After each acknowledged message, queries and the registry return the same time."""
    own_device = f"deviceId = '{device.id}'"

    def state():
        [row] = rows(hub, f"SELECT connectionState AS c, lastActivityTime AS t FROM devices WHERE {own_device}")
        record = hub.registry.request("GET", f"/devices/{device.id}").json
        return row["c"], row["t"], record["lastActivityTime"]

    def matches(condition):
        return rows(hub, f"SELECT deviceId FROM devices WHERE {own_device} AND {condition}") != []

    client = await Mqtt.connect(device)
    until(lambda: matches("connectionState = 'Connected'"), "the state Connected")
    before = state()[1]
    for _ in range(5):
        await asyncio.sleep(0.01)
        await client.send_acked(device.topic, b"1")
        connection, queried, stored = state()
        assert (connection, queried) == ("Connected", stored) and queried > before
        assert matches(f"lastActivityTime >= '{queried}'")
        before = queried
    await client.disconnect()
    until(lambda: matches("connectionState = 'Disconnected'"), "the state Disconnected")
    assert not matches("connectionState = 'Connected'")
    assert state()[1] == before
