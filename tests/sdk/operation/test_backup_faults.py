"""Backups on a disk that is almost full, during a power cut, and from files that somebody else has written."""

import hashlib
import os
import signal
import subprocess
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer

import pytest

import eventhub
from chosen_nodes import ChosenNodesHub
from hub import OneNodeHub
from test_backup import backup, container, hubs  # noqa: F401 - fixture
from test_disk import MIB, fill, small_disk  # noqa: F401 - fixture
from processor import new_container
from waiting import LIMIT, freeze, until

pytestmark = pytest.mark.one_node("the tests start hubs of one and of three nodes themselves")
ONE_PARTITION = ("--hub-partitions", "1")


@pytest.mark.parametrize(
    ("place", "flags", "level"),
    [("hub", (), 160), ("disk", ("--limits-disk-reserve-bytes", str(100 * MIB)), 228)],
    ids=["other disk", "disk of the hub"],
)
def test_a_backup_leaves_the_space_that_a_hub_needs(small_disk, hubs, place, flags, level):  # noqa: F811
    hub = hubs(OneNodeHub, place, *ONE_PARTITION, *flags).start()
    container(hub, new_container(hub, "files")).upload_blob("noise", os.urandom(8 * MIB))
    target = f"{small_disk}/backups/"
    backup(hub, "create", target)
    kept = os.listdir(target)
    fill(small_disk, (level + 4) * MIB)
    assert f"{level}.00 MiB must remain free" in backup(hub, "create", target, "--keep", "1", expect=1).stderr
    assert os.listdir(target) == kept
    eventhub.send(hub.device("sensor"), 1)


def test_a_backup_starts_again_when_the_leader_loses_power(hubs, tmp_path):  # noqa: F811
    """The command is connected to another node, whose request to the leader gets no reply."""
    hub = hubs(ChosenNodesHub, "hub", *ONE_PARTITION).start()
    container(hub, new_container(hub, "files")).upload_blob("large", bytes(60 << 20))
    leader = hub.leading()
    command = [
        os.environ["IRONHUB_BIN"],
        "backup",
        "create",
        tmp_path / "hub.backup",
        "--connection-string",
        hub.at(leader.number % 3 + 1).service,
        "--ca-file",
        hub.ca,
    ]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as process:
        until((tmp_path / "hub.backup.partial").exists, "the backup begins")
        freeze(process)
        with hub.pause(leader.number):
            process.send_signal(signal.SIGCONT)
            errors = process.communicate(timeout=2 * LIMIT)[1]
    assert process.returncode == 0 and "starting again" in errors, errors


def test_a_backup_outlasts_a_busy_bucket_with_object_lock(hubs, monkeypatch):  # noqa: F811
    statuses = []

    class Bucket(BaseHTTPRequestHandler):
        def do_PUT(self):
            self.rfile.read(int(self.headers["content-length"]))
            statuses.append(400 if "x-amz-checksum-sha256" not in self.headers else 503 if len(statuses) < 6 else 200)
            self.send_response(statuses[-1])
            self.send_header("etag", '"1"')
            self.send_header("content-length", "0")
            self.end_headers()

    hub = hubs(OneNodeHub, "hub", *ONE_PARTITION).start()
    with HTTPServer(("127.0.0.1", 0), Bucket) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        monkeypatch.setenv("AWS_ENDPOINT", f"http://127.0.0.1:{server.server_port}")
        for name in ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_REGION"):
            monkeypatch.setenv(name, "test")
        try:
            backup(hub, "create", "s3://backups/hub.backup")
        finally:
            server.shutdown()
    assert statuses == [503] * 6 + [200]


def replace_in_backup(content, old, new):
    """Changes a backup without compression, and computes its checksums again."""
    checksum, rest = content[:17], content[17:]
    result = checksum
    while rest:
        end = 4 + int.from_bytes(rest[:4], "big")
        entry = rest[4:end].replace(old, new)
        checksum = hashlib.sha256(checksum + entry).digest()
        result += rest[:4] + entry + checksum
        rest = rest[end + 32 :]
    return result


def test_backups_of_others_are_not_trusted(hubs, tmp_path, monkeypatch):  # noqa: F811
    hub = hubs(OneNodeHub, "hub", *ONE_PARTITION).start()
    folder = tmp_path / "backups"
    backup(hub, "create", folder / "ironhub-empty-20260102T000000Z.backup")
    hub.device("sensor")
    own = folder / "ironhub-own-20260101T000000Z.backup"
    backup(hub, "create", own)

    subprocess.run(["age-keygen", "-o", tmp_path / "key"], check=True, capture_output=True)
    for command in (["verify"], ["restore", "--data-dir", tmp_path / "new"]):
        assert "not encrypted" in backup(hub, *command, own, "--identity", tmp_path / "key", expect=1).stderr

    forged = folder / "ironhub-\x1b[2J-20260101T000000Z.backup"
    forged.write_bytes(replace_in_backup(subprocess.check_output(["lz4", "-dc", own]), b"localhost", b"\x1b[2Jhello"))
    shown = backup(hub, "verify", forged).stdout
    listed = backup(hub, "verify", folder, expect=1).stderr
    assert all("[2Jhello" in text and "\x1b" not in text for text in (shown, listed)), (shown, listed)
    lines = {line.split("-")[1]: line for line in listed.splitlines() if line.startswith("ironhub-")}
    assert "0 devices" in lines["empty"] and "1 device," in lines["own"], listed

    for name in [name for name in os.environ if name.startswith("AWS_")]:
        monkeypatch.delenv(name)
    # Without credentials, the command asks the metadata service of EC2. Nothing listens on this port.
    monkeypatch.setenv("AWS_METADATA_ENDPOINT", "http://127.0.0.1:1")
    refused = backup(hub, "create", "s3://backups/", expect=1).stderr
    assert "AWS_ACCESS_KEY_ID" in refused and "api/token" not in refused, refused
