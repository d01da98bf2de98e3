"""`tests/cluster/measure backup`: backs up a large hub under load, and restores it to one node and to three."""

import contextlib
import json
import os
import shutil
import subprocess
import time
from pathlib import Path

from azure.eventhub.extensions.checkpointstoreblob import BlobCheckpointStore
from azure.iot.device import IoTHubDeviceClient
from azure.storage.blob import ContainerClient

import eventhub
from hub import OneNodeHub, ThreeNodeHub
from measure_load import find_loadtest
from measurements import directory, show
from processor import GROUP, Processor, new_container
from service import Service
from waiting import until

KINDS = {1: OneNodeHub, 3: ThreeNodeHub}
EVENT_BYTES = 4000


def ironhub(hub, *arguments, text=None):
    command = [os.environ["IRONHUB_BIN"], *map(str, arguments), "--data-dir", hub.data]
    return subprocess.run(command, input=text, stdout=subprocess.PIPE, text=True, check=True).stdout


def start_load(hub, *arguments):
    command = [
        find_loadtest(),
        "d2c",
        "--tls",
        "--json",
        "--data-dir",
        hub.data,
        "--devices",
        "500",
        *map(str, arguments),
    ]
    return subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True)


def read_latency(load):
    report = json.loads(load.communicate()[0])
    assert load.returncode == 0, report
    return report["latency_ms"]


def files(hub):
    return ContainerClient.from_connection_string(hub.storage, "files", connection_verify=hub.ca)


def fill(hub, options, content):
    """Returns the checkpoints of a consumer that has read all events."""
    lines = (
        json.dumps(
            {
                "id": f"load-{number}",
                "importMode": "create",
                "tags": {"site": f"site-{number % 100}"},
                "properties": {"desired": {"interval": 60}},
            }
        )
        for number in range(options.devices)
    )
    ironhub(hub, "import", "-", text="\n".join(lines))
    new_container(hub, "files")
    with files(hub) as container:
        for number in range(options.files):
            container.upload_blob(str(number), content + bytes(number))
    # The payloads are random, so the backup cannot compress them.
    count = int(options.stored * 1e9 / EVENT_BYTES)
    read_latency(start_load(hub, "--messages", count, "--size", EVENT_BYTES, "--window", 2, "--duration", 3600))
    new_container(hub, "checkpoints")
    store = BlobCheckpointStore.from_connection_string(hub.storage, "checkpoints", connection_verify=hub.ca)
    with store, eventhub.client(hub) as client:
        ends = {partition: client.get_partition_properties(partition) for partition in client.get_partition_ids()}
        for partition, end in ends.items():
            store.update_checkpoint(
                {
                    "fully_qualified_namespace": "127.0.0.1",
                    "eventhub_name": eventhub.entity(hub),
                    "consumer_group": GROUP,
                    "partition_id": partition,
                    "offset": end["last_enqueued_offset"],
                    "sequence_number": end["last_enqueued_sequence_number"],
                }
            )
    return {partition: end["last_enqueued_sequence_number"] for partition, end in ends.items()}


def check_clients(old, options, content, acknowledged, checkpoints, connection_string):
    """Uses the restored hub with the certificate authority and the connection strings of the old one."""
    ends = eventhub.last_numbers(old)
    assert all(ends[partition] >= number for partition, number in acknowledged.items()), (ends, acknowledged)
    assert old.registry.request("GET", "/statistics/devices").json["totalDeviceCount"] == options.devices
    with files(old) as container:
        for number in range(options.files):
            assert container.download_blob(str(number)).readall() == content + bytes(number)
    device = IoTHubDeviceClient.create_from_connection_string(
        connection_string, server_verification_cert=Path(old.ca).read_text()
    )
    received = []
    try:
        device.on_message_received = received.append
        device.send_message("after the restore")
        assert device.get_twin()["desired"]["interval"] == 60
        with contextlib.closing(Service(old)) as service:
            service.send(f"load-{options.devices - 1}", "hello")
        until(lambda: received, "a message for the device")
    finally:
        device.shutdown()
    with contextlib.closing(Processor(old, "checkpoints", GROUP)) as processor:
        until(lambda: len(processor.first_numbers) == len(checkpoints), "events of all partitions", 300)
    assert processor.first_numbers == {partition: number + 1 for partition, number in checkpoints.items()}


def backup(options):
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    content = os.urandom(1_000_000)
    with directory() as place, contextlib.ExitStack() as stack:
        place = Path(place)
        old = KINDS[options.nodes](place / "data", place / "hub.log")
        stack.callback(old.stop)
        show("filling the hub")
        checkpoints = fill(old.start(), options, content)
        key = old.registry.get(f"load-{options.devices - 1}").json["authentication"]["symmetricKey"]["primaryKey"]
        connection_string = f"HostName=localhost;DeviceId=load-{options.devices - 1};SharedAccessKey={key}"
        subprocess.run(["age-keygen", "-o", place / "key"], check=True, capture_output=True)
        recipient = subprocess.check_output(["age-keygen", "-y", place / "key"], text=True).strip()
        rate = ("--rate", options.rate, "--duration", options.seconds, "--warmup", 2)
        # Compactions after the filling would count as the latency without a backup.
        read_latency(start_load(old, *rate))
        result = {"passed": True, "latency_ms_before": read_latency(start_load(old, *rate)), "backup_seconds": []}
        show("backing up, one backup after the other until the load ends")
        acknowledged = eventhub.last_numbers(old)
        load = start_load(old, *rate)
        time.sleep(2)
        while load.poll() is None:
            created = json.loads(
                ironhub(old, "backup", "create", place / "hub.backup", "--recipient", recipient, "--json")
            )
            result["backup_seconds"].append(created["seconds"])
        result |= {"latency_ms_during": read_latency(load), "latency_ms_after": read_latency(start_load(old, *rate))}
        result |= {name: created[name] for name in ("devices", "events", "files", "bytes")}
        result["file_bytes"] = (place / "hub.backup").stat().st_size
        old.stop()
        for count, kind in KINDS.items():
            show(f"restoring to {count} nodes")
            (place / "new").mkdir()
            new = kind(place / "new" / "data", place / "new" / "hub.log")
            stack.callback(new.stop)
            start = time.monotonic()
            ironhub(new, "backup", "restore", place / "hub.backup", "--identity", place / "key")
            restored = time.monotonic()
            new.start(wait=False)
            until(new.ready, "the restored hub is ready", 600)
            if count == 3:
                new.until_replicated()
            result[f"restore to {count}"] = {
                "restore_seconds": round(restored - start, 1),
                "start_seconds": round(time.monotonic() - restored, 1),
            }
            check_clients(old, options, content, acknowledged, checkpoints, connection_string)
            if count == 3:
                ironhub(new, "cluster", "verify")
            new.stop()
            shutil.rmtree(place / "new")
    return result
