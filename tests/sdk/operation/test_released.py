"""This program opens the data and restores the backup of each release in tests/released."""

import json
import os
import subprocess
import tarfile
from pathlib import Path

import pytest

import eventhub
from free_topics import TopicClient
from test_backup import container
from transfers import cli
from uploads import CONTENT
from waiting import LIMIT, until

pytestmark = pytest.mark.one_node("the data belongs to a single node")
RELEASES = sorted(file.parent for file in (Path(__file__).parents[2] / "released").glob("*/data.tar.gz"))
BACKUPS = sorted(file.parent for file in (Path(__file__).parents[2] / "released").glob("*/hub.backup"))
PATHS = ["/devices", "/devices/sensor/modules", "/policies", "/consumerGroups", "/routing", "/jobs/v2/j"]
# These depend on the time of the test.
CHANGING = {"cloudToDeviceMessageCount", "lastActivityTime"}
# A restore raises these, so that no number is issued twice.
RAISED = {"etag", "version", "$version", "$lastUpdatedVersion"}


def read_answers(hub):
    answers = {path: hub.registry.request("GET", path).json for path in PATHS}
    answers["twins"] = hub.registry.request("POST", "/devices/query", {"query": "SELECT * FROM devices"}).json
    answers["events"] = {
        partition: [[event["sequence"], event["offset"], event["device"], event["body"]] for event in events]
        for partition, events in eventhub.read_all(hub).items()
    }
    return answers


def assert_contains(new, old, path="", ignored=CHANGING):
    """Later versions may add members."""
    if isinstance(old, dict):
        for name in old.keys() - ignored:
            assert_contains(new[name], old[name], f"{path}.{name}", ignored)
    elif isinstance(old, list):
        for pair in zip(new, old, strict=True):
            assert_contains(*pair, path, ignored)
    else:
        assert new == old, path


def check_topics(hub, release):
    if release.name not in ("format-2", "0.1.0"):
        with TopicClient(hub, "home") as client:
            client.subscribe("home/#")
            assert client.messages.get(timeout=LIMIT).payload == b"open"


def unpack(release, folder):
    with tarfile.open(release / "data.tar.gz") as archive:
        archive.extractall(folder)
    return folder


def read_versions(hub):
    """Returns the version of the hub, and the same part of the version of its program."""
    status = hub.registry.request("GET", "/cluster").json
    return status["version"], ".".join(status["nodes"][0]["version"].split(".")[:2])


@pytest.mark.parametrize("form", ["stopped", "only-log"])
@pytest.mark.parametrize("release", RELEASES, ids=lambda release: release.name)
def test_the_data_opens_and_the_node_finalizes_by_itself(new_hub, tmp_path, release, form):
    hub = new_hub(data=unpack(release, tmp_path) / form).start()
    assert_contains(read_answers(hub), json.loads((release / "answers.json").read_text()))
    assert container(hub, "firmware").download_blob("image").readall() == CONTENT
    until(lambda: len(set(read_versions(hub))) == 1, "the finalization")
    eventhub.send(hub.device("new"), 1)
    check_topics(hub, release)


@pytest.mark.parametrize("release", BACKUPS, ids=lambda release: release.name)
def test_the_backup_is_restored_whole(new_hub, tmp_path, release):
    restore = ["backup", "restore", release / "hub.backup", "--data-dir", tmp_path / "restored"]
    subprocess.run([os.environ["IRONHUB_BIN"], *restore], check=True)
    hub = new_hub(data=tmp_path / "restored").start()
    # The backup of 0.1.0 is that of another hub than its data.
    answers = json.loads(sorted(release.glob("*answers.json"))[-1].read_text())
    assert_contains(read_answers(hub), answers, ignored=CHANGING | RAISED)
    assert container(hub, "firmware").download_blob("image").readall() == CONTENT
    until(lambda: len(set(read_versions(hub))) == 1, "the finalization")
    eventhub.send(hub.device("new"), 1)
    check_topics(hub, release)


def test_the_refusal_of_format_2_names_the_way_through_a_backup(new_hub, tmp_path):
    (tmp_path / "old").mkdir()
    (tmp_path / "old" / "node.json").write_text('{"format": 2, "node_id": 1, "partitions": 4}')
    hub = new_hub(data=tmp_path / "old")
    assert hub.start(wait=False).process.wait(60) == 1
    assert "ironhub backup create" in hub.tail() and "ironhub backup restore" in hub.tail()


@pytest.mark.parametrize("release", RELEASES[:1], ids=lambda release: release.name)
def test_a_node_keeps_the_old_version_on_request(new_hub, tmp_path, release):
    hub = new_hub("--cluster-auto-finalize", "false", data=unpack(release, tmp_path) / "stopped").start()
    until(lambda: "cluster finalize" in str(hub.registry.request("GET", "/cluster").json["warnings"]), "the warning")
    read_answers(hub)
    old, new = read_versions(hub)
    assert release.name.startswith(f"{old}.")
    assert json.loads(cli(hub, "cluster", "finalize", "--json").stdout) == {"previous": old, "version": new}
    until(lambda: json.loads((hub.data / "node.json").read_text())["version"] == new, "the mark for older programs")


def test_the_data_of_a_newer_version_is_refused(new_hub):
    hub = new_hub().start()
    hub.stop()
    file = hub.data / "node.json"
    file.write_text(json.dumps({**json.loads(file.read_text()), "version": "60.0", "new": 1}))
    assert hub.start(wait=False).process.wait(60) == 1
    assert "Use version 60.0 or newer" in hub.tail()
