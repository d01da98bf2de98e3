"""The older event readers of Logstash (Java), Filebeat and Telegraf (Go). The first two share partitions with blob leases."""

import collections
import json
import subprocess

import pytest
from azure.storage.blob import ContainerClient
from cryptography import x509
from cryptography.hazmat.primitives.serialization import BestAvailableEncryption, pkcs12

import eventhub
from named_hub import TOOLS, NamedHub
from waiting import LIMIT, until

CONTAINER = "leases"
PARTITIONS = 4
# The Go host looks for partitions every 10 s, and its leases last 60 s.
SLOW = 4 * LIMIT


def java_command(hub, storage):
    with open(hub.ca, "rb") as file:
        authorities = [
            pkcs12.PKCS12Certificate(one, b"hub %d" % number)
            for number, one in enumerate(x509.load_pem_x509_certificates(file.read()))
        ]
    store = hub.data.parent / "trust.p12"
    if not store.exists():
        store.write_bytes(pkcs12.serialize_java_truststore(authorities, BestAvailableEncryption(b"changeit")))
    return [
        "java",
        "-Xmx128m",
        "-XX:+UseSerialGC",
        "-XX:TieredStopAtLevel=1",
        f"-Djavax.net.ssl.trustStore={store}",
        "-Djavax.net.ssl.trustStorePassword=changeit",
        "-cp",
        f"{TOOLS}/classes:{TOOLS}/jars/*",
        "LeaseHost",
        hub.events,
        storage,
        CONTAINER,
    ]


COMMANDS = {
    "logstash-key": lambda hub: java_command(hub, hub.settings["IRONHUB_STORAGE_ACCOUNT_CONNECTION_STRING"]),
    "logstash-sas": lambda hub: java_command(hub, hub.storage),
    "logstash-address": lambda hub: java_command(
        hub, hub.settings["IRONHUB_STORAGE_ACCOUNT_CONNECTION_STRING"].replace(hub.hostname, "127.0.0.1")
    ),
    "filebeat": lambda hub: [
        TOOLS / "readers",
        "filebeat",
        hub.events,
        hub.account["AccountName"],
        hub.account["AccountKey"],
        CONTAINER,
    ],
    "telegraf": lambda hub: [TOOLS / "readers", "telegraf", hub.events, hub.data.parent / "offsets"],
}


class Reader:
    """A program that prints "DEVICE BODY" for each event, and stops when its input ends."""

    def __init__(self, hub, kind, path):
        self.output = path.with_suffix(".out")
        self.log = path.with_suffix(".log")
        with open(self.output, "wb") as output, open(self.log, "wb") as log:
            self.process = subprocess.Popen(
                COMMANDS[kind](hub), stdin=subprocess.PIPE, stdout=output, stderr=log, env=hub.environment
            )

    @property
    def events(self):
        assert not self.process.poll(), self.log.read_text()
        return self.output.read_text().splitlines()

    def stop(self):
        self.process.stdin.close()
        assert self.process.wait(SLOW) == 0, self.log.read_text()


@pytest.fixture
def hub(tmp_path):
    running = NamedHub(tmp_path / "data", tmp_path / "hub.log", "--hub-partitions", str(PARTITIONS))
    yield running.start()
    running.stop()


@pytest.fixture
def start_reader(hub, tmp_path):
    readers = []

    def start(kind):
        readers.append(Reader(hub, kind, tmp_path / f"reader{len(readers)}"))
        return readers[-1]

    yield start
    for reader in readers:
        reader.process.kill()
        reader.process.wait(LIMIT)


def send(hub, prefix):
    """Sends events from new devices, and returns the lines that readers print for them."""
    devices = [hub.device(f"{prefix}-{number}") for number in range(12)]
    for device in devices:
        eventhub.send(device, 2)
    return {f"{device.id} {number}" for device in devices for number in range(2)}


def wait_for_events(sent, *readers):
    until(
        lambda: sent <= {event for reader in readers for event in reader.events},
        lambda: f"{len(sent)} events: {[(reader.events, reader.log.read_text()[-3000:]) for reader in readers]}",
        SLOW,
    )


def read_leases(hub):
    """Returns the owner, if its lease is active, and the checkpoint of each partition."""
    leases = {}
    with ContainerClient.from_connection_string(hub.storage, CONTAINER, connection_verify=hub.ca) as blobs:
        for name in blobs.list_blob_names():
            download = blobs.download_blob(name)
            lease = json.loads(download.readall())
            owner = lease["owner"] if download.properties.lease.state == "leased" else None
            leases[name.rpartition("/")[2]] = (owner, (lease.get("checkpoint") or lease).get("sequenceNumber"))
    return leases


def wait_for_shares(hub, shares):
    def count_shares():
        return list(collections.Counter(owner for owner, _ in read_leases(hub).values() if owner).values())

    until(lambda: count_shares() == shares, lambda: f"hosts with {shares} partitions: {read_leases(hub)}", SLOW)


def wait_for_checkpoints(hub):
    last = {partition: number for partition, number in eventhub.last_numbers(hub).items() if number >= 0}
    until(
        lambda: last.items() <= {partition: number for partition, (_, number) in read_leases(hub).items()}.items(),
        lambda: f"checkpoints at {last}: {read_leases(hub)}",
        SLOW,
    )


@pytest.mark.parametrize("kind", ["logstash-key", "logstash-sas", "logstash-address", "filebeat"])
def test_hosts_share_partitions_and_resume_at_checkpoints_after_a_kill(hub, start_reader, kind):
    first = start_reader(kind)
    wait_for_events(send(hub, "alone"), first)
    wait_for_shares(hub, [PARTITIONS])
    second = start_reader(kind)
    wait_for_shares(hub, [PARTITIONS // 2] * 2)
    wait_for_events(send(hub, "shared"), first, second)
    wait_for_checkpoints(hub)
    first.stop()
    second.stop()
    assert second.events

    hub.kill()
    hub.start()
    sent = send(hub, "later")
    third = start_reader(kind)
    wait_for_events(sent, third)
    third.stop()
    assert sorted(third.events) == sorted(sent)


@pytest.mark.parametrize("kind", ["logstash-key", "filebeat"])
def test_running_host_continues_after_a_kill(hub, start_reader, kind):
    host = start_reader(kind)
    before = send(hub, "before")
    wait_for_events(before, host)
    wait_for_checkpoints(hub)
    hub.kill()
    hub.start()
    wait_for_events(send(hub, "after"), host)
    wait_for_checkpoints(hub)
    assert sorted(event for event in host.events if event in before) == sorted(before)


def test_telegraf_resumes_at_its_offsets(hub, start_reader):
    for prefix in ["first", "second"]:
        sent = send(hub, prefix)
        reader = start_reader("telegraf")
        wait_for_events(sent, reader)
        reader.stop()
        assert sorted(reader.events) == sorted(sent)
