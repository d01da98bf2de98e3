"""Rollouts with stages, followed by devices with the Python SDK."""

import json

import pytest

from commands import first_column, ironhub, ironhub_json
from monitoring import get, problems
from programs import KINDS
from waiting import until


class Fleet:
    """Devices whose twins ask for version 1 of the firmware, and a rollout with the same name."""

    def __init__(self, hub, start, name, size):
        self.hub, self.start, self.name, self.devices = hub, start, name, {}
        for _ in range(size):
            self.add()

    def add(self):
        device = self.hub.device(f"{self.name}-{len(self.devices)}")
        self.hub.registry.update_twin(
            device, {"tags": {"fleet": self.name}, "properties": {"desired": {"fw": {"version": 1}}}}
        )
        self.devices[device.id] = device

    def command(self, action, *options, **expected):
        return ironhub(self.hub, "rollout", action, self.name, *options, **expected)

    def roll_out(self, *options):
        desired = json.dumps({"fw": {"version": 2, "url": "https://example.test/2"}})
        self.command("create", "--where", f"tags.fleet = '{self.name}'", "--desired", desired, *options)

    def updated(self):
        """The devices whose twins ask for version 2."""
        query = f"SELECT deviceId FROM devices WHERE tags.fleet = '{self.name}' AND properties.desired.fw.version = 2"
        return {row["deviceId"] for row in self.hub.registry.request("POST", "/devices/query", {"query": query}).json}

    def report(self, ids, **firmware):
        for device_id in ids:
            client = self.start(KINDS[0], self.devices[device_id])
            client.report({"fw": firmware})
            client.close()

    def until(self, state, stage, twins, **devices):
        def read():
            found = get(self.hub, f"/rollouts/{self.name}")
            counts = {name: count for name, count in (found["devices"] or {}).items() if count}
            return found["state"], found["stage"], len(self.updated()), counts

        until(lambda: read() == (state, stage, twins, devices), read)
        return self.updated()


@pytest.fixture
def fleet(hub, start):
    return lambda name, size: Fleet(hub, start, name, size)


def test_each_stage_waits_for_its_devices_also_after_a_crash(hub, fleet):
    pumps = fleet("pumps", 10)
    pumps.roll_out("--stages", "1,30,100", "--min-done", "40")
    first = pumps.until("running", 1, 1, pending=1, waiting=9)
    assert "The rollout pumps sets fw.version." in ironhub(hub, "twin", "show", *first)
    pumps.report(first, version=2)
    second = pumps.until("running", 2, 3, done=1, pending=2, waiting=7)

    # Azure's SDKs send only the members that they know.
    known = get(hub, "/configurations/pumps")
    assert known["systemMetrics"]["results"] == {"targetedCount": 10, "appliedCount": 3}
    del known["plan"]
    assert hub.registry.request("PUT", "/configurations/pumps", known, {"If-Match": '"MQ=="'}).status == 200
    hub.kill()
    hub.start()
    assert pumps.until("running", 2, 3, done=1, pending=2, waiting=7) == second

    pumps.report(second - first, version=2)
    third = pumps.until("running", 3, 10, done=3, pending=7)
    pumps.command("pause")
    pumps.add()
    pumps.report(sorted(third - second)[:2], version=2.0)
    pumps.until("paused", 3, 10, done=5, pending=5, waiting=1)
    pumps.command("resume")
    assert "completed" in pumps.command("wait")
    pumps.until("completed", 3, 11, done=5, pending=6)


def test_failures_halt_a_rollout_and_a_rollback_restores_the_twins(hub, fleet):
    valves = fleet("valves", 4)
    valves.report(valves.devices, status="failed")
    valves.roll_out("--stages", "50,100", "--failed-when", "properties.reported.fw.status = 'failed'")
    # The failures are those of an earlier rollout.
    bad, good = valves.until("running", 1, 2, pending=2, waiting=2)
    valves.report([bad], status="failed")
    assert "halted" in valves.command("wait", expect=1)
    valves.report([good], version=2)
    valves.until("halted", 1, 2, done=1, failed=1, waiting=2)
    assert until(lambda: problems(hub, "RolloutHalted"), "the problem")[0]["subject"] == "valves"
    assert "the hub\t\tHalted the rollout valves: 1 of 2" in ironhub(hub, "changes")

    valves.command("rollback")
    valves.until("rolledBack", 1, 0, done=1, failed=1, waiting=2)
    assert hub.registry.twin(valves.devices[good])["properties"]["desired"]["fw"] == {"version": 1}
    assert first_column(hub, "rollout", "devices", "valves", "--state", "failed") == [bad]


def test_plug_and_play_acknowledgements_need_no_conditions(hub, fleet):
    meters = fleet("meters", 3)
    meters.roll_out("--stages", "1,100")
    meters.until("running", 1, 1, pending=1, waiting=2)
    stale = hub.registry.request("POST", "/rollouts/meters/advance?stage=0")
    assert stale.status == 400 and "is now in stage 1" in str(stale.json)
    meters.command("advance")
    for device, code in zip(meters.until("running", 2, 3, pending=3), [200, 202, 500], strict=True):
        meters.report([device], ac=code, value={"version": 2, "url": "https://example.test/2"})
    meters.until("halted", 2, 3, done=1, pending=1, failed=1)
    assert "halted" in [rollout["state"] for rollout in ironhub_json(hub, "rollout", "list")]


def test_a_stage_gets_no_more_than_its_share_when_the_targets_grow(hub):
    lines = [{"id": f"grow-{n}", "tags": {"grow": 1, **({"pilot": 1, "late": 1} if n < 2 else {})}} for n in range(200)]
    ironhub(hub, "import", "-", text="\n".join(map(json.dumps, lines)))
    names = {f"{tag}{n}": tag for tag in ("pilot", "late") for n in range(3)}
    for name, tag in names.items():
        options = ["--where", f"tags.{tag} = 1", "--desired", json.dumps({name: 2}), "--stages", "1,100"]
        ironhub(hub, "rollout", "create", name, *options)

    def settles(**devices):
        def read():
            found = [get(hub, f"/rollouts/{name}")["devices"] or {} for name in names]
            return [{state: count for state, count in counts.items() if count} for counts in found]

        until(lambda: read() == [devices] * len(names), read)

    settles(pending=1, waiting=1)
    for name in list(names)[:3]:
        ironhub(hub, "rollout", "update", name, "--where", "tags.grow = 1")
    lines = [{"id": line["id"], "importMode": "updateTwin", "tags": {"late": 1}} for line in lines]
    ironhub(hub, "import", "-", text="\n".join(map(json.dumps, lines)))
    settles(pending=2, waiting=198)
    for name in names:
        ironhub(hub, "rollout", "delete", name)


def test_a_large_stage_has_its_exact_size(hub):
    lines = [json.dumps({"id": f"large-{n}", "tags": {"large": 1}}) for n in range(2400)]
    ironhub(hub, "import", "-", text="\n".join(lines))
    ironhub(
        hub, "rollout", "create", "large", "--where", "tags.large = 1", "--desired", '{"a":1}', "--stages", "50,100"
    )
    read = lambda: get(hub, "/rollouts/large")["devices"] or {}  # noqa: E731
    until(lambda: (read().get("pending"), read().get("waiting")) == (1200, 1200), read, 120)
    ironhub(hub, "rollout", "pause", "large")


def test_rollbacks_in_the_order_of_creation_restore_the_first_values(hub, fleet):
    fans = fleet("fans", 1)
    fans.roll_out()
    fans.until("running", 1, 1, pending=1)
    ironhub(hub, "rollout", "create", "fans-3", "--where", "tags.fleet = 'fans'", "--desired", '{"fw":{"version":3}}')
    firmware = lambda: hub.registry.twin(fans.devices["fans-0"])["properties"]["desired"]["fw"]  # noqa: E731
    until(lambda: firmware()["version"] == 3, firmware)
    fans.command("rollback")
    fans.command("delete")
    ironhub(hub, "rollout", "rollback", "fans-3")
    until(lambda: firmware() == {"version": 1}, firmware)


def test_a_condition_that_the_hub_cannot_follow_is_refused(hub):
    body = {
        "targetCondition": "cloudToDeviceMessageCount > 0",
        "content": {"deviceContent": {"properties.desired.a": 1}},
    }
    answer = hub.registry.request("PUT", "/configurations/queued", body)
    assert answer.status == 400 and "must not use cloudToDeviceMessageCount" in str(answer.json)
