"""Damaged data of a hub of one node, which has no other copy."""

import json
import os
import shutil
import subprocess

import pytest

import eventhub
import routing
from hub import OneNodeHub
from hub_process import HubProcess
from raw_kafka import Kafka
from test_backup import backup, hubs  # noqa: F401 - fixture
from transfers import cli
from waiting import until

pytestmark = pytest.mark.one_node("the tests start a hub of one node themselves")


@pytest.fixture
def single(hubs):  # noqa: F811
    return hubs(OneNodeHub, "hub", "--hub-partitions", "1").start()


def list_losses(hub):
    problems = hub.registry.request("GET", "/status").json["problems"]
    return [problem for problem in problems if problem["name"] == "WritesLost"]


def read_sequences(hub):
    return [event["sequence"] for event in eventhub.read_all(hub)["0"]]


def read_files(hub):
    return {path: path.read_bytes() for path in hub.data.rglob("*") if path.is_file()}


@pytest.mark.parametrize("damage", ["truncated", "zeroed", "older"])
def test_numbers_jump_and_a_problem_stays_if_the_log_has_lost_its_end(single, damage):
    device = single.device("sensor")
    eventhub.send(device, 5)
    log = single.data / "log" / "00000001.log"
    older = log.read_bytes()
    eventhub.send(device, 20)
    single.kill()
    end = len(older.rstrip(b"\0"))
    log.write_bytes(
        {"truncated": older[:end], "zeroed": older[: end + 9].ljust(len(older), b"\0"), "older": older}[damage]
    )
    single.start()
    assert list_losses(single), "the first status has it"
    eventhub.send(device, 1)
    *kept, new = read_sequences(single)
    assert kept == list(range(5)) and new > 25
    (loss,) = until(lambda: list_losses(single), "the problem")
    single.kill()
    single.start()
    assert list_losses(single) == [loss]
    cli(single, "status", expect=1)
    cli(single, "loss", "dismiss", loss["lossId"])
    cli(single, "status")
    eventhub.send(device, 1)
    assert read_sequences(single)[-1] == new + 1


@pytest.mark.parametrize("part", ["directory", "manifest"])
def test_a_start_with_an_old_state_loses_no_event(single, tmp_path, part):
    device = single.device("sensor")
    state = single.data / "state"
    for copy in ("old", "right"):
        eventhub.send(device, 10)
        single.stop()
        # Each start compacts the log.
        single.start().stop()
        shutil.copytree(state, tmp_path / copy)
        if copy == "old":
            single.start()
    if part == "directory":
        shutil.rmtree(state)
        shutil.copytree(tmp_path / "old", state)
    else:
        shutil.copy(next((tmp_path / "old").glob("MANIFEST-*")), next(state.glob("MANIFEST-*")))
    before = read_files(single)
    single.start(wait=False)
    until(lambda: not single.alive() or "has stopped" in single.admin("/health/ready")[1], single.tail)
    single.stop()
    after = read_files(single)
    if part == "directory":
        assert single.process.returncode == 1 and "is older than the log" in single.tail()
        assert after == before
    assert all(content in after.values() for path, content in before.items() if path.suffix in (".events", ".sst"))
    shutil.rmtree(state)
    shutil.copytree(tmp_path / "right", state)
    assert read_sequences(single.start()) == list(range(20))


@pytest.mark.parametrize("damage", ["byte", "end", "file"])
def test_readers_and_backups_report_damaged_events_and_continue(single, hubs, tmp_path, damage):  # noqa: F811
    device = single.device("sensor")
    eventhub.send(device, 20)
    single.stop()
    (file,) = (single.data / "events").glob("*.events")
    intact = file.read_bytes()
    middle = len(intact) // 2
    if damage == "file":
        file.unlink()
    else:
        file.write_bytes(
            intact[:middle] + (b"" if damage == "end" else bytes([intact[middle] ^ 1]) + intact[middle + 1 :])
        )
    single.start()
    (loss,) = until(lambda: list_losses(single), "the problem appears without a reader")
    assert "restore" not in cli(single, "status", expect=1).stdout
    assert "restore" not in cli(single, "cluster", "status", expect=1).stderr
    assert "are damaged" in cli(single, "cluster", "verify", expect=1).stderr
    created = backup(single, "create", tmp_path / "hub.backup", "--json", expect=1)

    eventhub.send(device, 1)
    found = read_sequences(single)
    lost = sorted(set(range(21)) - set(found))
    assert {"byte": len(lost) == 1, "end": lost[-1] == 19 and len(lost) < 12, "file": len(lost) == 20}[damage], lost
    named = f"the events {lost[0]} to {lost[-1]} of partition 0"
    assert named in loss["summary"] and [it["file"] for it in json.loads(created.stdout)["missing"]] == [named]
    shown = cli(single, "events", "--from", "earliest", "--count", str(len(found)))
    assert named in shown.stderr
    assert (f"partition 0 has no events {lost[0]} to {lost[-1]};" in shown.stderr) == (lost[0] > 0), shown.stderr
    kafka, fetched = Kafka.connect(single), []

    def fetch():
        fetched.extend(record.offset for record in kafka.fetch(fetched[-1] + 1 if fetched else 0).records)
        return fetched == found

    until(fetch, lambda: f"a Kafka consumer passes the damage: {fetched}")

    file.write_bytes(intact)
    assert read_sequences(single) == list(range(21))
    until(lambda: not single.registry.request("GET", "/cluster").json["partitions"][1]["failed"], "the file is back")
    single.stop()
    restored = hubs(OneNodeHub, "restored")
    backup(restored, "restore", tmp_path / "hub.backup")
    eventhub.send(restored.start().device("other"), 1)
    assert read_sequences(restored)[:-1] == found[:-1]


def test_the_first_reader_after_a_start_learns_of_a_lost_file(single):
    device = single.device("sensor")
    eventhub.send(device, 20)
    single.stop()
    (file,) = (single.data / "events").glob("*.events")
    file.unlink()
    single.start()
    eventhub.send(device, 1)
    assert "the events 0 to 19 of partition 0" in cli(single, "events", "--from", "earliest", "--count", "1").stderr


def test_a_restart_does_not_hide_known_damage(single):
    eventhub.send(single.device("sensor"), 20)
    single.stop()
    file = max((single.data / "events").glob("*.events"))
    intact = file.read_bytes()
    file.write_bytes(intact[:-1] + bytes([intact[-1] ^ 1]))
    single.start()
    until(lambda: single.registry.request("GET", "/cluster").json["partitions"][1]["damaged"], "the damage is found")
    (loss,) = list_losses(single)
    cli(single, "loss", "dismiss", loss["lossId"])
    for _ in range(4):
        single.stop()
        single.start()
        assert "`ironhub cluster verify` says what is lost" in cli(single, "cluster", "status", expect=1).stderr
        assert list_losses(single) == []
    assert "to 19 of partition 0" in cli(single, "cluster", "verify", expect=1).stderr
    single.stop()
    file.write_bytes(intact)
    single.start()
    until(lambda: single.registry.request("GET", "/cluster").json["hub"] == "ready", "the status has the start")
    cli(single, "cluster", "status")
    until(lambda: not (single.data / "damaged-files").exists(), "the node forgets the intact file")


def test_an_incomplete_backup_replaces_no_other_and_is_a_loss_after_its_restore(single, hubs, tmp_path):  # noqa: F811
    eventhub.send(single.device("sensor"), 20)
    complete, incomplete = tmp_path / "hub.backup", tmp_path / "hub.backup.incomplete"
    backup(single, "create", complete)
    content = complete.read_bytes()
    single.stop()
    next((single.data / "events").glob("*.events")).unlink()
    single.start()
    for _ in range(2):
        assert str(incomplete) in backup(single, "create", complete, expect=1).stdout
    assert complete.read_bytes() == content
    backup(single, "verify", complete)
    assert "lacks" in backup(single, "verify", incomplete, expect=1).stderr
    single.stop()
    restored = hubs(OneNodeHub, "restored")
    backup(restored, "restore", incomplete)
    assert "backup" in [loss["subject"] for loss in list_losses(restored.start())]


# RocksDB notices some damage when it opens the database, and other damage at the first read.
@pytest.mark.parametrize("divisor", [4, 8])
def test_hub_without_its_system_partition_says_what_to_do(tmp_path, divisor):
    hub = HubProcess(tmp_path / "data", tmp_path / "log").start()
    try:
        assert hub.terminate() == 0
        tables = {table.name: bytearray(table.read_bytes()) for table in (hub.data / "state").glob("*.sst")}
        for name, table in tables.items():
            table[len(table) // divisor] ^= 0xFF
            (hub.data / "state" / name).write_bytes(table)
        hub.start(wait=False)
        until(lambda: "partition system has stopped on this node" in hub.admin("/health/ready")[1], hub.tail)
        assert hub.admin("/health/ready")[0] == 503 and hub.alive()
        status = subprocess.run(
            [os.environ["IRONHUB_BIN"], "cluster", "status", "--data-dir", hub.data],
            capture_output=True,
            text=True,
            check=False,
        )
        assert status.returncode == 1 and "restore the data directory from a backup" in status.stderr, status
        assert "restore the data directory from a backup" in hub.log.read_text()
        kept = hub.data / "state.damaged-1"
        assert all((kept / name).read_bytes() == table for name, table in tables.items()), "a damaged table was deleted"
    finally:
        hub.stop()


def test_a_damaged_index_of_the_events_is_rebuilt(single):
    device = single.device("sensor")
    routing.put(
        single, {**routing.event_log("copy"), "routes": [routing.route("all", "DeviceMessages", "events", "copy")]}
    )
    for _ in range(2):
        eventhub.send(device, 10)
        single.stop()
        single.start()
    eventhub.send(device, 10)
    single.kill()
    # Each table names its column family.
    tables = [table for table in (single.data / "state").glob("*.sst") if b"records" not in table.read_bytes()]
    for table in tables:
        table.write_bytes(bytes(16) + table.read_bytes()[16:])
    assert read_sequences(single.start()) == list(range(30))
    assert "rebuilding the index" in single.log.read_text()
    cli(single, "cluster", "verify")
    assert not list_losses(single)
