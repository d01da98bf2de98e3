"""The measurements of tests/cluster/measure. Each returns its result, with `passed`."""

import json
import os
import random
import statistics
import subprocess
import sys
import tempfile
import threading
import time
from pathlib import Path

from cluster import Cluster
from prober import Prober
from waiting import until


def directory():
    return tempfile.TemporaryDirectory(prefix="ironhub-", ignore_cleanup_errors=True)


def show(text):
    print(time.strftime("%H:%M:%S"), text, file=sys.stderr, flush=True)


def summarize(seconds, limit):
    return {"runs": len(seconds), "limit": limit, "median": round(statistics.median(seconds), 3),
            "maximum": round(max(seconds), 3), "seconds": [round(one, 3) for one in seconds], "passed": max(seconds) <= limit}


def failover(options):
    seconds = []
    with directory() as place, Cluster(place) as cluster:
        prober = Prober(cluster)
        for run in range(1, options.runs + 1):
            # At a random moment between two heartbeats.
            time.sleep(random.uniform(1, 1.5))
            leader = cluster.leader()
            start = time.monotonic()
            cluster.network.black_hole(leader.number)
            others = [machine for machine in cluster.machines if machine is not leader]
            seconds.append(prober.until_writable(others, start))
            cluster.heal()
            whole = cluster.until_whole(f"run {run}")
            show(f"{run}/{options.runs} node {leader.number}: {seconds[-1]:.2f} s; whole again after {whole:.1f} s")
    return summarize(seconds, options.limit)


def transfer(options):
    seconds = []
    with directory() as place, Cluster(place) as cluster:
        prober = Prober(cluster)
        for run in range(1, options.runs + 1):
            target = cluster.follower(run % 2)
            start = time.monotonic()
            moving = threading.Thread(
                target=cluster.command, args=("partition", "transfer", 0, "--to", target.number), daemon=True)
            moving.start()
            until(lambda target=target: all(one["leader"] == target.number for one in (target.status() or {}).get(
                "partitions", [{"leader": None}])), f"node {target.number} leads all partitions")
            seconds.append(prober.until_writable(cluster.machines, start))
            moving.join()
            cluster.until_whole(f"run {run}")
            show(f"{run}/{options.runs} to node {target.number}: {seconds[-1]:.2f} s")
    return summarize(seconds, options.limit)


def loadtest(cluster, machines, *options, size=256, window=16):
    """Runs ironhub-loadtest against these nodes: 100 devices, each with `window` unacknowledged messages of `size` bytes.
    Returns its report."""
    program = Path(os.environ["IRONHUB_BIN"]).parent / "ironhub-loadtest"
    done = subprocess.run(
        [program, "d2c", "--data-dir", cluster.data, "--create", "--json",
         "--reconnect", "--host", ",".join(machine.address for machine in machines),
         "--pid", ",".join(str(machine.process.pid) for machine in machines), "--devices", "100", "--window", str(window), "--size", str(size), *map(str, options)],
        capture_output=True, text=True, check=False)
    assert done.stdout, done.stderr
    return json.loads(done.stdout)


def memory(machine, field="VmRSS"):
    """Returns the resident memory of a node in bytes, or with `VmHWM` its peak."""
    status = Path(f"/proc/{machine.process.pid}/status").read_text()
    return int(status.split(f"{field}:")[1].split()[0]) * 1024


def behind(cluster):
    """Returns the partitions of which a replica lacks more than a few entries."""
    return [one["id"] for one in cluster.leader().status()["partitions"] if one["behind"]]


def absence(options):
    disk = int((2.5 * options.stored + 4) * 1e9)
    with directory() as place, Cluster(place, disk_bytes=disk) as cluster:
        away = cluster.follower()
        others = [machine for machine in cluster.machines if machine is not away]
        if options.stored:
            show(f"storing {options.stored} GB of events")
            size = 32 << 10
            count = int(options.stored * 1e9 / size)
            loadtest(cluster, others, "--messages", count, "--duration", 3600, size=size, window=1)
        before = {machine.number: memory(machine) for machine in cluster.machines}
        largest = dict(before)
        assert away.terminate() == 0, away.tail()
        show(f"node {away.number} is away for {options.minutes} minutes")
        duration = int(options.minutes * 60 + options.limit)
        load = threading.Thread(target=loadtest, daemon=True, args=(
            cluster, others, "--rate", options.rate, "--duration", duration))
        load.start()

        def watch():
            for machine in cluster.machines:
                if machine.alive():
                    largest[machine.number] = max(largest[machine.number], memory(machine))
            time.sleep(0.5)

        end = time.monotonic() + options.minutes * 60
        while time.monotonic() < end:
            watch()
        away.start(wait=False)
        start = time.monotonic()
        until(lambda: watch() or not (cluster.problems() or behind(cluster)),
              lambda: f"node {away.number} has caught up: {cluster.problems()}", limit=options.limit * 2)
        seconds = time.monotonic() - start
        show(f"node {away.number} has caught up after {seconds:.0f} s")
        # Reads all events on each node.
        equal = cluster.verify(check=False, limit=1200)
        assert equal.returncode == 0, f"{equal.stderr}{cluster.tail()}"
        growth = max(largest[number] - before[number] for number in before)
        return {"minutes": options.minutes, "rate": options.rate, "caught_up_after": round(seconds, 1),
                "memory_growth": growth, "passed": seconds <= options.limit and growth < 512 << 20}


def cpu(options):
    """CPU seconds per million messages, at saturation and at 5,000 messages/s."""
    result = {"passed": True}
    for count in options.nodes:
        with directory() as place, Cluster(place, "--hub-partitions", "32", count=count) as cluster:
            for name, rate in (("saturation", ()), ("5000/s", ("--rate", "5000"))):
                report = loadtest(cluster, cluster.machines, "--duration", options.seconds, *rate)
                show(f"{count} nodes, {name}: {json.dumps(report)}")
                result[f"{count} nodes, {name}"] = {
                    "cpu_seconds_per_million": round(report["processes"]["cpu_seconds_per_million"], 1),
                    "messages_per_second": round(report["acked_per_second"]), "latency_ms": report["latency_ms"]}
    return result
