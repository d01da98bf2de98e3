"""Troubles, stages, positions and changes go wherever the rest of a hub goes."""

import pytest

import eventhub
from commands import first_column, ironhub
from monitoring import get, metric
from test_lag import LAG, group
from test_released import RELEASES, unpack
from test_rollouts import Fleet
from test_troubles import counts, fail_to_log_in
from waiting import until

pytestmark = pytest.mark.one_node("it prepares data directories")


def test_the_state_survives_a_restore_and_a_doubling(new_hub, tmp_path):
    hub = new_hub("--hub-partitions", "1").start()
    ironhub(hub, "consumer-group", "create", "billing")
    sender = hub.device("sender")
    eventhub.send(sender, 1)
    ironhub(hub, "events", "--consumer-group", "billing", "--from", "earliest", "--count", "1")
    eventhub.send(sender, 2)
    pumps = Fleet(hub, None, "pumps", 6)
    pumps.roll_out("--stages", "50,100")
    first = pumps.until("running", 1, 3, pending=3, waiting=3)
    for device_id in pumps.devices:
        fail_to_log_in(hub, device_id)
    until(lambda: metric(hub, LAG) == [2] and counts(hub) == {("refused", "wrong_key"): 6}, "the stored state")
    ironhub(hub, "backup", "create", tmp_path / "hub.backup")
    hub.stop()

    ironhub(hub, "backup", "restore", tmp_path / "hub.backup", "--data-dir", tmp_path / "restored")
    hub = pumps.hub = new_hub("--hub-partitions", "1", data=tmp_path / "restored").start()
    ironhub(hub, "partition", "double", "--force")
    assert counts(hub) == {("refused", "wrong_key"): 6}
    assert sorted(first_column(hub, "device", "list", "--refused")) == list(pumps.devices)
    assert pumps.until("running", 1, 3, pending=3, waiting=3) == first
    assert (group(hub, "billing")["lagEvents"], group(hub, "billing")["expiredEvents"]) == (2, 0)
    assert "Created the rollout pumps" in ironhub(hub, "changes")


def test_an_imported_rollout_continues_in_its_stage(new_hub, tmp_path):
    hub = new_hub().start()
    pumps = Fleet(hub, None, "pumps", 4)
    pumps.roll_out("--stages", "25,50,100")
    pumps.until("running", 1, 1, pending=1, waiting=3)
    pumps.command("advance")
    second = pumps.until("running", 2, 2, pending=2, waiting=2)
    ironhub(hub, "export", tmp_path / "export", "--include-configurations")
    pumps.command("rollback")
    pumps.command("resume")
    pumps.until("running", 1, 1, pending=1, waiting=3)
    hub.stop()

    pumps.hub = new_hub(data=tmp_path / "other").start()
    ironhub(pumps.hub, "import", tmp_path / "export", "--include-configurations")
    assert pumps.until("running", 2, 2, pending=2, waiting=2) == second


def test_new_state_waits_for_the_end_of_the_upgrade_from_0_1(new_hub, tmp_path):
    hub = new_hub("--cluster-auto-finalize", "false", data=unpack(RELEASES[0], tmp_path) / "stopped").start()
    commands = [
        'rollout create new --where * --desired {"a":1}',
        "hub set limits.device_messages_per_minute=60",
        "job create enable --where *",
        "consumer-group forget $Default",
    ]
    for command in commands:
        assert "requires version 0.2" in ironhub(hub, *command.split(), expect=1)
    assert get(hub, "/status")["changes"] == [] and get(hub, "/eventLogs")["logs"]
    ironhub(hub, "cluster", "finalize")
    for command in commands:
        ironhub(hub, *command.split())
