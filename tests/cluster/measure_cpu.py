"""`tests/cluster/measure cpu`: the cost of telemetry on three nodes and on one."""

import contextlib
import re
import shutil
import statistics
import subprocess
import time
from collections import Counter, defaultdict
from pathlib import Path

from cluster import Cluster
from measure_load import (
    FLAGS,
    WARMUP_SECONDS,
    Load,
    find_devices,
    read_leaders,
    read_shares,
    summarize_shares,
    until_balanced,
)
from measurements import directory, show

DEVICES = 100
DISK_BYTES = 16 << 30
# The distances from the leader of a device to the node of its connection, and the options of the load. A load balancer
# gives a third of the devices a local leader.
ONE_NODE = {"1 node": ((0,), ())}
THREE_NODES = {"3 nodes": ((0, 1, 2), ())}
VARIANTS = {
    "3 nodes, local leaders": ((0,), ()),
    "3 nodes, remote leaders": ((1, 2), ()),
    "3 nodes, TLS": ((0, 1, 2), ("--tls",)),
}
TLS_SYMBOLS = re.compile(r"rustls|ring_core|\bring::|aes|gcm|ghash|chacha|poly1305", re.IGNORECASE)


def place(cluster, devices, distances):
    """Returns each device with the address of a node."""
    leaders = read_leaders(cluster)
    ordered = sorted(devices, key=lambda pair: leaders[pair[0]])
    return [
        (
            device,
            cluster.machines[
                (leaders[partition] - 1 + distances[turn % len(distances)]) % len(cluster.machines)
            ].address,
        )
        for turn, (partition, device) in enumerate(ordered)
    ]


def list_pids(cluster):
    return ",".join(str(machine.process.pid) for machine in cluster.machines)


def read_threads(cluster):
    """Returns the CPU time of all nodes in nanoseconds, by the names of their threads without numbers."""
    times = Counter()
    for machine in cluster.machines:
        for thread in Path(f"/proc/{machine.process.pid}/task").iterdir():
            with contextlib.suppress(OSError):
                name = (thread / "comm").read_text().rstrip("\n0123456789-")
                times[name] += int((thread / "schedstat").read_text().split()[0])
    return times


def run_load(cluster, devices, variant, options):
    """Returns the figures of one run."""
    distances, arguments = variant
    pace = ("--rate", options.rate) if options.rate else ("--window", 16)
    before = read_threads(cluster)
    load = Load(
        cluster,
        place(cluster, devices, distances),
        "--pid",
        list_pids(cluster),
        *pace,
        *arguments,
        seconds=options.seconds,
    )
    time.sleep(WARMUP_SECONDS + options.seconds / 2)
    shares = read_shares(cluster)
    report = load.read_report()
    assert report["acked"], f"no message was acknowledged: {report}"
    return {
        "shares": shares,
        "threads": read_threads(cluster) - before,
        "errors": report["errors"],
        "figures": {
            "cpu_seconds_per_million": report["processes"]["cpu_seconds_per_million"],
            "messages_per_second": report["acked_per_second"],
            "cores_per_node": report["processes"]["cpu_seconds"] / report["measured_seconds"] / len(cluster.machines),
            "puback_p50_ms": report["latency_ms"]["p50"],
            "puback_p99_ms": report["latency_ms"]["p99"],
        },
    }


def summarize(runs):
    """Returns the average of each figure, and its value in each round."""
    threads = sum((run["threads"] for run in runs), Counter())
    rounds = {name: [round(run["figures"][name], 2) for run in runs] for name in runs[0]["figures"]}
    # The median of the CPU time would omit flushes and compactions, which not every run has.
    averages = {
        name: round((statistics.median if name.startswith("puback") else statistics.mean)(values), 2)
        for name, values in rounds.items()
    }
    return {
        **averages,
        "rounds": rounds,
        "cpu_share_of_threads": {
            name: round(used / threads.total(), 2)
            for name, used in threads.most_common()
            if used > threads.total() / 100
        },
        "node_shares": summarize_shares([run["shares"] for run in runs]),
        "errors": sum((Counter(run["errors"]) for run in runs), Counter()),
    }


def profile_tls(cluster, devices, options):
    """Returns the share of the CPU time in TLS code while clients do not use TLS, or None without perf or symbols."""
    if not shutil.which("perf"):
        return None
    file = cluster.directory / "perf.data"
    record = ["perf", "record", "--no-buildid", "-e", "cpu-clock", "-F", "999", "-o", file, "-p", list_pids(cluster)]
    with subprocess.Popen(record, stderr=subprocess.DEVNULL) as perf:
        run_load(cluster, devices, THREE_NODES["3 nodes"], options)
        perf.terminate()
    samples = subprocess.run(
        ["perf", "script", "-i", file, "-F", "ip,sym"], capture_output=True, text=True, check=False
    ).stdout.splitlines()
    matches = sum(1 for sample in samples if TLS_SYMBOLS.search(sample))
    return round(matches / len(samples), 3) if matches else None


@contextlib.contextmanager
def start_hub(count):
    """Yields a new hub with balanced leaders, and its devices."""
    with directory() as folder, Cluster(folder, *FLAGS, count=count, disk_bytes=DISK_BYTES) as cluster:
        devices = find_devices(cluster, DEVICES)
        until_balanced(cluster)
        yield cluster, devices


def record(runs, name, run):
    runs[name].append(run)
    show(f"{name}: " + ", ".join(f"{figure} {value:.2f}" for figure, value in run["figures"].items()))


def cpu(options):
    runs = defaultdict(list)
    # One node and three take turns, so that a change of the machine's speed affects both.
    for number in range(options.rounds):
        for count, variants in ((1, ONE_NODE), (3, THREE_NODES | VARIANTS)):
            with start_hub(count) as (cluster, devices):
                # A run also pays for the compactions that earlier runs have caused, so the order changes.
                names = list(variants)
                for name in names[number % len(names) :] + names[: number % len(names)]:
                    record(runs, name, run_load(cluster, devices, variants[name], options))
                if count == 3 and number == options.rounds - 1:
                    tls_between_nodes = profile_tls(cluster, devices, options)
    result = {name: summarize(runs[name]) for name in ONE_NODE | THREE_NODES | VARIANTS}
    one, three, local, _, tls = (summary["cpu_seconds_per_million"] for summary in result.values())
    parts = {
        "work_of_one_node": one,
        "replication": local - one,
        "forwarding": three - local,
        "tls_of_clients": tls - three,
    }
    return {
        "passed": not any(summary["errors"] for summary in result.values()),
        "rate": options.rate or "saturation",
        **result,
        "parts_of_3_nodes_with_tls": {
            name: {"cpu_seconds_per_million": round(part, 2), "share": round(part / tls, 2)}
            for name, part in parts.items()
        },
        "share_of_tls_between_nodes_in_3_nodes": tls_between_nodes,
    }
