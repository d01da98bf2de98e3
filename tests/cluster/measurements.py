"""`tests/cluster/measure absence`, and functions for all measurements. Each returns its result, with `passed`."""

import contextlib
import json
import os
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from cluster import Cluster
from measure_load import Load, find_loadtest, register
from waiting import until


def directory():
    return tempfile.TemporaryDirectory(prefix="ironhub-", ignore_cleanup_errors=True)


def show(text):
    print(time.strftime("%H:%M:%S"), text, file=sys.stderr, flush=True)


@contextlib.contextmanager
def limit_cpu(cores, period_ms=100):
    """Yields a control group with a quota of CPU time, or None if this machine permits none."""
    period = period_ms * 1000
    quota = int(cores * period)
    versions = (
        ("/sys/fs/cgroup/cpu", {"cpu.cfs_period_us": period, "cpu.cfs_quota_us": quota}),
        ("/sys/fs/cgroup", {"cpu.max": f"{quota} {period}"}),
    )
    with contextlib.ExitStack() as stack:
        found = None
        for root, settings in versions:
            if not found and Path(root, "cgroup.procs").exists():
                group = Path(root, f"ironhub-{os.urandom(4).hex()}")
                with contextlib.suppress(OSError):
                    group.mkdir()
                    stack.callback(group.rmdir)
                    for name, value in settings.items():
                        (group / name).write_text(str(value))
                    found = str(group)
        yield found


def loadtest(cluster, machines, *options, size=256, window=16):
    """Runs ironhub-loadtest against these nodes: 100 devices, each with `window` unacknowledged messages of `size` bytes.
    Returns its report."""
    done = subprocess.run(
        [
            find_loadtest(),
            "d2c",
            "--data-dir",
            cluster.data,
            "--create",
            "--json",
            "--reconnect",
            "--host",
            ",".join(machine.address for machine in machines),
            "--pid",
            ",".join(str(machine.process.pid) for machine in machines),
            "--devices",
            "100",
            "--window",
            str(window),
            "--size",
            str(size),
            *map(str, options),
        ],
        capture_output=True,
        text=True,
        check=False,
    )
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
    with directory() as place, Cluster(place, "--hub-partitions", str(options.partitions), disk_bytes=disk) as cluster:
        away = cluster.follower()
        others = [machine for machine in cluster.machines if machine is not away]
        if options.stored:
            show(f"storing {options.stored} GB of events")
            size = 32 << 10
            count = int(options.stored * 1e9 / size)
            loadtest(cluster, others, "--messages", count, "--duration", 3600, size=size, window=1)
        devices = register(cluster, [f"sender-{number}" for number in range(200)])
        clients = [(device, others[turn % 2].address) for turn, device in enumerate(devices)]
        before = {machine.number: memory(machine) for machine in cluster.machines}
        largest = dict(before)
        assert away.terminate() == 0, away.tail()
        show(f"node {away.number} is away for {options.minutes} minutes")
        duration = int(options.minutes * 60 + options.limit * 3)
        load = Load(cluster, clients, "--tls", "--reconnect", "--rate", options.rate, seconds=duration)

        def watch():
            for machine in cluster.machines:
                if machine.alive():
                    largest[machine.number] = max(largest[machine.number], memory(machine))
            time.sleep(0.5)

        end = time.monotonic() + options.minutes * 60
        while time.monotonic() < end:
            watch()
        for machine in others:
            machine.disk.drop_cache((machine.data / "log").glob("*.log"))
        away.start(wait=False)
        start = time.monotonic()
        until(
            lambda: watch() or not (cluster.problems() or behind(cluster)),
            lambda: f"node {away.number} has caught up: {cluster.problems()}",
            limit=options.limit * 2,
        )
        seconds = time.monotonic() - start
        show(f"node {away.number} has caught up after {seconds:.0f} s")
        sent = load.stop()
        # Reads all events on each node.
        equal = cluster.verify(check=False, limit=1200)
        assert equal.returncode == 0, f"{equal.stderr}{cluster.tail()}"
        growth = max(largest[number] - before[number] for number in before)
        return {
            "minutes": options.minutes,
            "rate": options.rate,
            "caught_up_after": round(seconds, 1),
            "memory_growth": growth,
            **sent,
            "passed": seconds <= options.limit and growth < 512 << 20 and not sent["errors"],
        }
