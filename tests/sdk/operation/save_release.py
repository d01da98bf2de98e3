"""Fills the hub whose data tests/released/save stores. It must end within a minute, before the hub shortens its log."""

import json
import os
from pathlib import Path

from enrollments import Enrollment
from free_topics import TopicClient, create_account
from hub import OneNodeHub
from test_backup import fill
from test_loadtest import access, measure
from test_released import read_answers
from transfers import cli


def test_fill_a_hub(tmp_path):
    folder = Path(os.environ["IRONHUB_RELEASE_DIR"])
    hub = OneNodeHub(folder / "data", folder / "hub.log", "--hub-partitions", "2").start()
    try:
        fill(hub, tmp_path).add_module("filter")
        Enrollment(hub, "line", group=True).device().register()
        with TopicClient(hub, create_account(hub, "home", "home/#"), "panel", clean=False, version=3) as client:
            client.subscribe("home/#")
            client.publish("home/door", "open", retain=True)
        hub.registry.delete(hub.device("deleted").id)
        cli(hub, "configuration", "create", "all", "--where", "*", "--desired", '{"rate": 1}')
        job = {"jobId": "j", "type": "scheduleUpdateTwin", "queryCondition": "*", "updateTwin": {"tags": {"job": 1}}}
        assert hub.registry.request("PUT", "/jobs/v2/j", job).status == 200
        load = (
            "telemetry",
            "twin-reported",
            "twin-desired",
            "c2d",
            "uploads",
            "--devices",
            4,
            "--rate",
            8,
            "--size",
            40,
        )
        measure("run", *load, *access(hub, "load-"), "--create", "--duration", 1)
        (folder / "answers.json").write_text(json.dumps(read_answers(hub)) + "\n")
        cli(hub, "backup", "create", str(folder / "hub.backup"))
    finally:
        hub.kill()
