"""`tests/cluster/measure files` and `firmware`: the cost of large files and checkpoints, and their effect on telemetry."""

import contextlib
import json
import os
import signal
import subprocess
import sys
import time
from pathlib import Path

from azure.eventhub.extensions.checkpointstoreblob import BlobCheckpointStore

from blobs import client_options, open_account, sign_url
from cluster import Cluster
from content import Stream, find_difference, generate
from launch import HERE
from measure_load import find_loadtest
from measurements import directory, limit_cpu, memory, show

MB = 1_000_000
PARTITIONS = 8
WARMUP_SECONDS = 2


def cpu_seconds(cluster):
    """Returns the CPU time of all nodes, in user and kernel mode."""
    lines = [
        Path(f"/proc/{machine.process.pid}/stat").read_text().rpartition(")")[2].split() for machine in cluster.machines
    ]
    return sum(int(fields[11]) + int(fields[12]) for fields in lines) / os.sysconf("SC_CLK_TCK")


@contextlib.contextmanager
def measure_cost(cluster, size=None):
    """Yields a dictionary that afterwards has the cost of the enclosed requests, which transfer `size` bytes."""
    for machine in cluster.machines:
        # Resets the peak of the resident memory; see proc(5).
        Path(f"/proc/{machine.process.pid}/clear_refs").write_text("5")
    cost = {"memory_mb_before": [memory(machine) // MB for machine in cluster.machines]}
    cpu, traffic, start = cpu_seconds(cluster), cluster.network.count_bytes(), time.monotonic()
    yield cost
    cost["seconds"] = round(time.monotonic() - start, 2)
    # The third copy may be completed after the response.
    cluster.until_whole("a measurement")
    cost["hub_cpu_seconds"] = round(cpu_seconds(cluster) - cpu, 2)
    cost["peak_memory_mb"] = [memory(machine, "VmHWM") // MB for machine in cluster.machines]
    if size:
        cost["mb_per_second"] = round(size / MB / max(cost["seconds"], 0.01), 1)
        cost["bytes_between_nodes_per_byte"] = round((cluster.network.count_bytes() - traffic) / size, 2)


def transfer_file(cluster, machine, size):
    """Uploads a file through a node in blocks of 4 MiB, four at a time, and downloads it in ranges, as the SDK does."""
    blob = open_account(cluster, machine.address).get_blob_client("files", "large")
    with measure_cost(cluster, size) as upload:
        blob.upload_blob(Stream("large", size), length=size, max_concurrency=4)
    with measure_cost(cluster, size) as download:
        wrong = find_difference("large", size, blob.download_blob().chunks())
    assert wrong is None, f"byte {wrong} of the download is wrong"
    blob.delete_blob()
    return {"upload": upload, "download": download}


def write_checkpoints(cluster, machine, count):
    """Writes checkpoints one after the other, as an event processor does."""
    scope = {"fully_qualified_namespace": "hub", "eventhub_name": "events", "consumer_group": "$Default"}
    store = BlobCheckpointStore.from_connection_string(
        cluster.storage, "files", **client_options(cluster, machine.address)
    )
    with measure_cost(cluster) as cost:
        for number in range(count):
            store.update_checkpoint(
                {**scope, "partition_id": str(number % PARTITIONS), "offset": number, "sequence_number": number}
            )
    stored = sorted(one["sequence_number"] for one in store.list_checkpoints(*scope.values()))
    assert stored == list(range(count))[-PARTITIONS:], f"the last checkpoints are {stored}"
    return cost


def files(options):
    size = int(options.size * MB)
    result = {"passed": True, "file_bytes": size, "checkpoints": options.checkpoints}
    for count in options.nodes:
        with directory() as place, Cluster(place, count=count, disk_bytes=3 * size + (4 << 30)) as cluster:
            open_account(cluster).create_container("files")
            paths = (
                {"1 node": cluster.leader()}
                if count == 1
                else {
                    "3 nodes, through the leader": cluster.leader(),
                    "3 nodes, through a follower": cluster.follower(),
                }
            )
            for name, machine in paths.items():
                result[name] = {
                    "node": machine.number,
                    "checkpoints": write_checkpoints(cluster, machine, options.checkpoints),
                    **transfer_file(cluster, machine, size),
                }
                show(f"{name}: {json.dumps(result[name])}")
    return result


def start_telemetry(cluster, rate, seconds):
    """Starts 100 devices that send at fixed times, so that the latency includes the time for which a message had to wait."""
    command = [
        find_loadtest(),
        "d2c",
        "--tls",
        "--json",
        "--create",
        "--data-dir",
        cluster.data,
        "--server-name",
        cluster.hostname,
        "--host",
        ",".join(machine.address for machine in cluster.machines),
        "--devices",
        100,
        "--rate",
        rate,
        "--warmup",
        WARMUP_SECONDS,
        "--duration",
        seconds,
    ]
    return subprocess.Popen(list(map(str, command)), stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)


def read_telemetry(process):
    output, errors = process.communicate()
    assert output, errors
    return json.loads(output)


def firmware(options):
    size = int(options.size * MB)
    with directory() as place, Cluster(place, count=options.nodes) as cluster, limit_cpu(options.cores) as group:
        open_account(cluster).create_container("firmware").upload_blob("image", generate("image", size))
        settings = {
            "url": sign_url(cluster, "firmware", "image"),
            "size": size,
            "devices": options.devices,
            "ca": cluster.ca,
            "addresses": [machine.address for machine in cluster.machines],
            "cgroup": group,
            "cores": options.cores,
        }
        show("telemetry without downloads")
        without = read_telemetry(start_telemetry(cluster, options.rate, options.seconds))
        show(f"telemetry while {options.devices} devices download {options.size:g} MB")
        with subprocess.Popen(
            [sys.executable, HERE / "firmware_devices.py", json.dumps(settings)],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
        ) as devices:
            assert devices.stdout.readline() == "ready\n", "the devices did not start"
            telemetry = start_telemetry(cluster, options.rate, 3600)
            # The first second of the downloads, with all their handshakes, must not fall into the warm-up.
            time.sleep(WARMUP_SECONDS + 1)
            with measure_cost(cluster, size * options.devices) as cost:
                downloads = json.loads(devices.communicate("start\n")[0])
                telemetry.send_signal(signal.SIGINT)
        during = read_telemetry(telemetry)
    ratio = during["latency_ms"]["p99"] / without["latency_ms"]["p99"]
    complete = downloads["complete"] == options.devices and not downloads["refused"] and not downloads["failed"]
    return {
        "passed": complete and ratio <= options.limit and not during["errors"],
        "nodes": options.nodes,
        "p99_ratio": round(ratio, 2),
        "limit": options.limit,
        "puback_ms_without": without["latency_ms"],
        "puback_ms_during": during["latency_ms"],
        "telemetry_errors": during["errors"],
        "downloads": downloads,
        **cost,
    }
