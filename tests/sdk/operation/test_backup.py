"""Backups of a running hub, and hubs that are restored from them. Clients keep their keys, certificates and checkpoints."""

import contextlib
import json
import os
import signal
import stat
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime, timedelta, timezone
from types import SimpleNamespace

import boto3
import pytest
from azure.iot.device import IoTHubDeviceClient, X509
from azure.storage.blob import ContainerClient, generate_container_sas

import eventhub
import routing
from certificates import Certificate
from hub import FiveNodeHub, OneNodeHub, ThreeNodeHub
from processor import Processor, caught_up, new_container
from service import Service
from test_matrix_x509 import create_ca_device, register
from test_upload_places import ACCOUNT, KEY, azurite, s3  # noqa: F401 - fixtures
from transfers import cli
from uploads import CONTENT, storage_info, url
from uploads import client as upload_client
from waiting import LIMIT, until
from webhook import Webhook

pytestmark = pytest.mark.one_node("the tests start hubs of one and of three nodes themselves")
PARTITIONS = ("--hub-partitions", "4")


@pytest.fixture
def hubs(tmp_path):
    """Creates a hub in the folder with this name, and stops it after the test."""
    with contextlib.ExitStack() as stack:

        def create(kind, name, *flags):
            (tmp_path / name).mkdir(exist_ok=True)
            hub = kind(tmp_path / name / "data", tmp_path / name / "hub.log", *flags)
            stack.callback(hub.stop)
            return hub

        yield create


def backup(hub, *arguments, expect=0):
    return cli(hub, "backup", *map(str, arguments), expect=expect)


def container(hub, name):
    return ContainerClient.from_connection_string(hub.storage, name, connection_verify=hub.ca)


def old_name(hub):
    """Returns the name of an earlier backup of this hub."""
    begun = hub.registry.request("POST", "/backups").json
    hub.registry.request("DELETE", f"/backups/{begun['id']}")
    return f"ironhub-127.0.0.1-{begun['hub']}-20200101T000000Z.backup"


def read_settings(hub):
    paths = ["/policies", "/certificates", "/consumerGroups", "/routing", "/settings", "/configurations", "/devices"]
    found = {path: hub.registry.request("GET", path).json for path in paths}
    found["/devices"] = {device["deviceId"]: (device["etag"], device["authentication"]) for device in found["/devices"]}
    return found


def fill(hub, folder):
    """Gives a hub some of everything."""
    routing.put(
        hub, {**routing.event_log("alarms"), "routes": [routing.route("all", "DeviceMessages", "events", "alarms")]}
    )
    cli(hub, "consumer-group", "create", "billing")
    cli(hub, "hub", "set", "events.retention_hours=72")
    authority = Certificate(folder, "factory", ca=True)
    register(hub, "factory", authority)
    create_ca_device(hub, "certified")
    Certificate(folder, "certified", issuer=authority)
    device = hub.device("sensor")
    hub.registry.update_twin(device, {"tags": {"room": "7"}, "properties": {"desired": {"interval": 10}}})
    assert hub.registry.request("POST", "/devices/sensor/messages/deviceBound", "waiting").status == 204
    upload_client(device, "photo").upload_blob(CONTENT)
    container(hub, new_container(hub, "firmware")).upload_blob("image", CONTENT, max_concurrency=1)
    eventhub.send(device, 20)
    with contextlib.closing(Processor(hub, new_container(hub, "checkpoints"), "billing")):
        caught_up(hub, "checkpoints", "billing")
    eventhub.send(device, 3)
    return device


@pytest.mark.parametrize(
    ("old_kind", "new_kind"),
    [(OneNodeHub, ThreeNodeHub), (ThreeNodeHub, OneNodeHub), (FiveNodeHub, OneNodeHub)],
    ids=["1-to-3", "3-to-1", "5-to-1"],
)
def test_clients_continue_with_the_restored_hub(hubs, tmp_path, old_kind, new_kind):
    old = hubs(old_kind, "old", *PARTITIONS).start()
    device = fill(old, tmp_path)
    signed_url = url(storage_info(device, "photo"))
    before = SimpleNamespace(settings=read_settings(old), events=eventhub.read_all(old), twin=old.registry.twin(device))
    subprocess.run(["age-keygen", "-o", tmp_path / "key"], check=True, capture_output=True)
    recipient = subprocess.check_output(["age-keygen", "-y", tmp_path / "key"], text=True).strip()
    created = json.loads(backup(old, "create", f"{tmp_path}/backups/", "--recipient", recipient, "--json").stdout)
    assert (created["devices"], created["events"], created["files"], created["missing"]) == (2, 46, 2, [])
    assert old.registry.request("GET", "/backups").json == {"latest": created["created"], "running": []}
    old.stop()

    new = hubs(new_kind, "new")
    assert "--identity" in backup(new, "restore", tmp_path / "backups", expect=1).stderr
    backup(new, "restore", tmp_path / "backups", "--identity", tmp_path / "key")
    new.start()
    if new_kind is ThreeNodeHub:
        # The other nodes have everything but the large files.
        cli(new, "cluster", "verify")

    # All clients use the files of the old hub.
    assert read_settings(old) == before.settings
    assert eventhub.read_all(old) == before.events
    for name, section in old.registry.twin(device)["properties"].items():
        assert section.pop("$version") > before.twin["properties"][name].pop("$version")
        assert section == before.twin["properties"][name]
    assert container(old, "firmware").download_blob("image").readall() == CONTENT
    assert subprocess.check_output(["curl", "-sf", "--cacert", old.ca, signed_url]) == CONTENT
    with open(old.ca) as ca:
        trust = {"server_verification_cert": ca.read()}
    sensor = IoTHubDeviceClient.create_from_connection_string(device.connection_string, **trust)
    certified = IoTHubDeviceClient.create_from_x509_certificate(
        X509(str(tmp_path / "certified.pem"), str(tmp_path / "certified.key")), "localhost", "certified", **trust
    )
    received = []
    try:
        sensor.on_message_received = lambda message: received.append(message.data)
        sensor.send_message("after")
        certified.send_message("certified")
        with contextlib.closing(Service(old)) as service:
            service.send("sensor", "new")
            assert [
                row.device_id
                for row in service.manager.query_iot_hub({"query": "SELECT * FROM devices WHERE tags.room = '7'"}).items
            ] == ["sensor"]
        until(lambda: received == [b"waiting", b"new"], lambda: f"both C2D messages, not {received}")
    finally:
        sensor.shutdown()
        certified.shutdown()
    with contextlib.closing(Processor(old, "checkpoints", "billing")) as processor:
        caught_up(old, "checkpoints", "billing")
    assert sorted(processor.bodies) == ["0", "1", "2", "after", "certified"]


def test_a_consumer_of_lost_events_misses_no_new_one(hubs, tmp_path):
    old = hubs(OneNodeHub, "old", "--hub-partitions", "1").start()
    device = old.device("sensor")
    eventhub.send(device, 2)
    backup(old, "create", tmp_path / "hub.backup")
    eventhub.send(device, 6)
    lost = eventhub.read_all(old)["0"]
    old.stop()
    backup(old, "restore", tmp_path / "hub.backup", "--replace")
    old.start()
    assert eventhub.last_numbers(old) == {"0": 1}
    with eventhub.receiving(old, "0", starting_position=lost[-1]["sequence"]) as by_number:
        until(by_number.started.is_set, lambda: f"the receiver starts: {by_number.errors}")
        # These events have the same sizes as the lost ones.
        eventhub.send(device, 8)
        new = [event["sequence"] for event in by_number.wait_for(8)]
    assert new == list(range(new[0], new[0] + 8)) and lost[-1]["sequence"] < new[0] < 2**53
    for position in (lost[1]["offset"], lost[2]["offset"], lost[-1]["offset"], lost[-1]["sequence"]):
        with eventhub.receiving(old, "0", starting_position=position) as late:
            assert [event["sequence"] for event in late.wait_for(8)] == new
    with eventhub.receiving(old, "0", starting_position="3") as foreign:
        assert "invalid" in str(foreign.wait_for_error())
    assert len(cli(old, "message", "list", "--json").stdout.split('"sensor"')) == 1 + 10


def test_no_number_is_issued_twice_when_a_backup_is_restored_twice(hubs, tmp_path):
    hub = hubs(OneNodeHub, "hub", "--hub-partitions", "1").start()
    device = hub.device("sensor")
    module = device.add_module("filter")
    configuration = {
        "id": "c",
        "content": {"deviceContent": {"properties.desired.a": 1}},
        "targetCondition": "tags.x = 1",
    }
    assert hub.registry.request("PUT", "/configurations/c", configuration).status == 200
    backup(hub, "create", tmp_path / "hub.backup")

    def use(server):
        """Returns numbers that must increase, and texts that must differ."""
        # The backup does not have this endpoint.
        routing.put(
            hub, {**routing.webhook_routing(server), "routes": [routing.route("r", "DeviceMessages", "hook", "events")]}
        )
        eventhub.send(device, 1)
        [posted] = server.wait_for(1)
        [event] = eventhub.read_all(hub)["0"]
        assert hub.registry.request("POST", "/devices/sensor/messages/deviceBound", "hello").status == 204
        message = hub.registry.request("GET", "/devices/sensor/messages/deviceBound", authorization=device.token())
        numbers = [
            posted["SequenceNumber"],
            event["sequence"],
            int(event["offset"]),
            int(message.headers["iothub-sequencenumber"]),
        ]
        changed = hub.registry.request("PUT", "/configurations/c", configuration, {"If-Match": "*"}).json
        texts = [server.requests[0][1]["webhook-id"], changed["etag"]]
        for identity in (device, module):
            hub.registry.update_twin(identity, {"properties": {"desired": {"a": 2}}})
            twin = hub.registry.twin(identity)
            numbers += [twin["version"], twin["properties"]["desired"]["$version"]]
            texts.append(twin["etag"])
            assert twin["version"] < 2**31
        return numbers, texts

    rounds = []
    for is_restored in (False, True, True):
        if is_restored:
            hub.kill()
            # The versions of twins jump by two for each second.
            until(lambda: time.time() > started + 1, "the next second")
            backup(hub, "restore", tmp_path / "hub.backup", "--replace")
            hub.start()
        started = time.time()
        with contextlib.closing(Webhook()) as server:
            rounds.append(use(server))
    numbers, texts = zip(*rounds)
    assert all(first < second < third for first, second, third in zip(*numbers)), numbers
    assert all(len(set(same)) == 3 for same in zip(*texts)), texts


def test_files_of_a_stopped_node_are_included_and_lost_files_are_listed(hubs, tmp_path):
    hub = hubs(ThreeNodeHub, "old", *PARTITIONS).start()
    files = container(hub, new_container(hub, "files"))
    files.upload_blob("lost", CONTENT)
    until(lambda: all(any(node.data.glob("blobs/files/*/*")) for node in hub.nodes), "all nodes have a copy")
    for node in hub.nodes:
        next(node.data.glob("blobs/files/*/*")).write_bytes(b"")
    (tmp_path / "backups").mkdir()
    (tmp_path / "backups" / old_name(hub)).touch()
    partial = backup(hub.leading(), "create", tmp_path / "backups", "--keep", "1", "--json", expect=1)
    assert [it["file"] for it in json.loads(partial.stdout)["missing"]] == ["files/lost"]
    assert "files/lost" in partial.stderr and len(os.listdir(tmp_path / "backups")) == 2
    assert hub.registry.request("GET", "/backups").json["latest"] is None

    files.delete_blob("lost")
    for name in ("first", "both"):
        files.upload_blob(name, CONTENT)
    hub.terminate()
    container(hub, "files").upload_blob("both", CONTENT[::-1], overwrite=True)
    backup(hub.leading(), "create", tmp_path / "backups", "--keep", "1")
    assert len(os.listdir(tmp_path / "backups")) == 1
    hub.start()

    # The restored node has the id, the address and the flags of an old node, whose two peers keep running.
    node = hub.nodes[0]
    node.stop()
    backup(node, "restore", tmp_path / "backups", "--replace")
    node.start(wait=False)
    until(lambda: "is in the join list, but" in node.admin("/health/ready")[1], "the restored node notices the old hub")
    until(lambda: hub.nodes[1].admin("/health/ready")[0] == 200, "the old hub works")
    until(lambda: hub.nodes[1].status()["nodes"][0]["state"] == "down", "the old hub misses its first node")
    for other in hub.nodes[1:]:
        other.kill()
    until(node.ready, "the restored node is ready")
    assert [it["id"] for it in node.status()["nodes"]] == [1]
    assert container(hub, "files").download_blob("first").readall() == CONTENT
    assert container(hub, "files").download_blob("both").readall() == CONTENT[::-1]

    backup(hub.nodes[1], "restore", tmp_path / "backups", "--replace")
    with pytest.raises(AssertionError, match="Restore the backup only on node 1"):
        hub.nodes[1].start()


def test_files_that_change_during_a_backup_have_the_version_of_its_start(hubs, tmp_path):
    hub = hubs(OneNodeHub, "hub", *PARTITIONS).start()
    files = container(hub, new_container(hub, "files"))
    names = [f"file-{number}" for number in range(12)]
    for name in names:
        files.upload_blob(name, CONTENT)
    # The backup waits for its reader after the first file or two.
    path = "/backups/" + hub.registry.request("POST", "/backups").json["id"]
    changes = {name: b"small" if number % 2 else CONTENT[::-1] for number, name in enumerate(names)}
    for name, content in changes.items():
        files.upload_blob(name, content, overwrite=True)
    with open(tmp_path / "parts", "wb") as parts:
        for number in range(1000):
            answer = hub.registry.request("GET", f"{path}/parts/{number}")
            if answer.status != 200:
                break
            parts.write(answer.body)
    assert answer.status == 204
    hub.stop()
    backup(hub, "restore", tmp_path / "parts", "--replace")
    hub.start()
    for name in changes:
        assert files.download_blob(name).readall() == CONTENT, name


def test_other_replicas_supply_the_damaged_events_of_all_partitions(hubs, tmp_path):
    hub = hubs(ThreeNodeHub, "old", "--hub-partitions", "6").start()
    for number in range(24):
        eventhub.send(hub.device(f"sensor-{number}"), 3)
    expected = eventhub.last_numbers(hub)
    # Afterwards, the nodes read the events from their files.
    hub.stop()
    node = hub.start().leading()
    for file in node.data.glob("events/*.events"):
        content = bytearray(file.read_bytes())
        content[len(content) // 2] ^= 1
        file.write_bytes(content)
    assert "starting again" not in backup(node, "create", tmp_path / "hub.backup").stderr
    hub.stop()
    new = hubs(OneNodeHub, "new")
    backup(new, "restore", tmp_path / "hub.backup")
    for partition, events in eventhub.read_all(new.start()).items():
        assert [event["sequence"] for event in events] == list(range(expected[partition] + 1))


def test_a_backup_under_load_has_everything_that_was_acknowledged_before(hubs, tmp_path):
    hub = hubs(ThreeNodeHub, "old", *PARTITIONS).start()
    devices = [hub.device(f"load-{number}") for number in range(4)]
    acknowledged = {device.id: 0 for device in devices}
    done = threading.Event()

    def send(device):
        while not done.is_set():
            eventhub.send(device, 20)
            acknowledged[device.id] += 20

    with ThreadPoolExecutor() as pool:
        senders = pool.map(send, devices)
        try:
            until(lambda: all(acknowledged.values()), "all devices send")
            before = dict(acknowledged)
            backup(hub, "create", tmp_path / "hub.backup")
        finally:
            done.set()
        list(senders)
    hub.stop()
    new = hubs(OneNodeHub, "new")
    backup(new, "restore", tmp_path / "hub.backup")
    restored = eventhub.read_all(new.start())
    for device, count in before.items():
        bodies = [int(eventhub.body(event)) for event in eventhub.of_device(restored, device)]
        assert len(bodies) >= count and bodies == [number % 20 for number in range(len(bodies))]


def test_a_backup_starts_again_when_the_leader_fails(hubs, tmp_path):
    hub = hubs(ThreeNodeHub, "hub", *PARTITIONS).start()
    container(hub, new_container(hub, "files")).upload_blob("large", bytes(60 << 20))
    command = [
        os.environ["IRONHUB_BIN"],
        "backup",
        "create",
        tmp_path / "hub.backup",
        "--json",
        "--connection-string",
        hub.service,
        "--ca-file",
        hub.ca,
    ]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as process:
        until((tmp_path / "hub.backup.partial").exists, "the backup begins")
        process.send_signal(signal.SIGSTOP)
        try:
            hub.kill()
            hub.leading()
        finally:
            process.send_signal(signal.SIGCONT)
        output, errors = process.communicate(timeout=LIMIT)
    assert process.returncode == 0 and "starting again" in errors, errors
    assert json.loads(output)["missing"] == []


def test_only_an_intact_backup_replaces_a_stopped_hub(hubs, tmp_path):
    hub = hubs(OneNodeHub, "hub", *PARTITIONS).start()
    upload_client(hub.device("sensor"), "noise").upload_blob(os.urandom(300_000))
    file = tmp_path / "hub.backup"
    backup(hub, "create", file)
    assert stat.S_IMODE(file.stat().st_mode) == 0o600
    content = subprocess.check_output(["lz4", "-dc", file])
    for secret in ("join-token", "node-ca.pem"):
        assert (hub.data / secret).read_bytes() not in content, "a backup admits no node to the old hub"
    assert (hub.data / "ca.key").read_bytes() in content
    hub.device("newer")
    assert "not a backup" in backup(hub, "create", hub.ca, expect=1).stderr
    assert "another ironhub process" in backup(hub, "restore", file, "--replace", expect=1).stderr
    hub.stop()
    assert "--replace" in backup(hub, "restore", file, expect=1).stderr
    intact = file.read_bytes()
    middle = len(intact) // 2
    entries = sorted(os.listdir(hub.data))
    for damaged, error in [
        (intact[:middle], "not complete"),
        (intact[:middle] + bytes([intact[middle] ^ 1]) + intact[middle + 1 :], "damaged"),
        (b'{"id":"dev1","importMode":"create"}\n', "not a backup"),
    ]:
        (tmp_path / "damaged").write_bytes(damaged)
        for command in (["verify"], ["restore", "--replace"]):
            assert error in backup(hub, *command, tmp_path / "damaged", expect=1).stderr
    assert sorted(os.listdir(hub.data)) == entries
    assert hub.start().registry.get("newer").status == 200


def test_backups_in_azure_blob_storage_in_s3_and_in_a_hub(hubs, azurite, s3, monkeypatch):  # noqa: F811
    hub = hubs(OneNodeHub, "hub", *PARTITIONS).start()
    # Uploads and downloads of this backup have several parts.
    upload_client(hub.device("sensor"), "noise").upload_blob(os.urandom(34 << 20))
    old = f"daily/{old_name(hub)}"
    blobs = ContainerClient(f"{azurite}/{ACCOUNT}", "backups", credential={"account_name": ACCOUNT, "account_key": KEY})
    blobs.create_container()
    blobs.upload_blob(old, b"")
    token = generate_container_sas(
        ACCOUNT, "backups", account_key=KEY, permission="rwdl", expiry=datetime.now(timezone.utc) + timedelta(hours=1)
    )
    for name, value in {
        "ACCESS_KEY_ID": "a",
        "SECRET_ACCESS_KEY": "b",
        "DEFAULT_REGION": "us-east-1",
        "ENDPOINT": s3,
    }.items():
        monkeypatch.setenv(f"AWS_{name}", value)
    bucket = boto3.resource("s3", endpoint_url=s3).create_bucket(Bucket="backups")
    bucket.put_object(Key=old, Body=b"")
    own = container(hub, new_container(hub, "backups"))
    own.upload_blob(old, b"")
    own_url = cli(hub, "storage", "sas", "--container", "backups").stdout.strip().replace("?", "/daily?")
    monkeypatch.delenv("SSL_CERT_FILE", raising=False)
    assert "--outbound-ca-file" in backup(hub, "verify", own_url, expect=1).stderr
    monkeypatch.setenv("IRONHUB_OUTBOUND_CA_FILE", hub.ca)
    for place, list_names in [
        (f"{azurite}/{ACCOUNT}/backups/daily/?{token}", blobs.list_blob_names),
        ("s3://backups/daily", lambda: [it.key for it in bucket.objects.all()]),
        (own_url, own.list_blob_names),
    ]:
        created = backup(hub, "create", place, "--keep", "1")
        [name] = list_names()
        assert name != old and name in created.stdout and "sig=" not in created.stdout + created.stderr
        assert json.loads(backup(hub, "verify", place, "--json").stdout)["devices"] == 1
    refused = backup(hub, "verify", f"{azurite}/{ACCOUNT}/other?{token}", expect=1)
    assert "sig=" not in refused.stderr and "<" not in refused.stderr, refused.stderr


def test_a_hub_can_be_restored_without_its_events(hubs, tmp_path):
    old = hubs(OneNodeHub, "old", *PARTITIONS).start()
    device = fill(old, tmp_path)
    settings = read_settings(old)
    backup(old, "create", f"{tmp_path}/backups/")
    old.stop()
    new = hubs(OneNodeHub, "new")
    backup(new, "restore", tmp_path / "backups", "--without-events")
    new.start()
    assert read_settings(new) == settings
    assert container(new, "firmware").download_blob("image").readall() == CONTENT
    eventhub.send(device, 2)
    assert len(eventhub.of_device(eventhub.read_all(new), "sensor")) == 2
    with contextlib.closing(Processor(new, "checkpoints", "billing")):
        caught_up(new, "checkpoints", "billing")
    cli(new, "cluster", "verify")
