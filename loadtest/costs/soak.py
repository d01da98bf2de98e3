"""`scripts/costs soak`: checks that memory, disk space and latency stay level while retention deletes old events."""

import argparse
import contextlib
import json
import statistics
import subprocess
import sys
from functools import partial
from pathlib import Path

from servers import IRONHUB, LOADTEST, Hub, start
from table import print_markdown, show

RATE = 20_000
# Of each partition: about 80 s of events.
RETENTION_BYTES = 16 << 20
SCENARIO = """\
warmup = 0
duration = {seconds}
[[load]]
scenario = "telemetry"
protocol = "mqtt-tcp"
rate = {rate}
[[load]]
scenario = "consumers"
devices = 2
"""
PERIODS = 6
DISK_SAMPLE_SECONDS = 2
# The most by which the last third of the run may exceed the second one. The first one fills the log and the caches.
GROWTH_MAX = {"memory, MB": 1.1, "disk, MB": 1.1, "p99 of acknowledgements, ms": 1.5, "p99 of events, ms": 1.5}


def read_disk_bytes(directory: Path) -> int:
    total = 0
    for file in directory.rglob("*"):
        # The hub may just have deleted it.
        with contextlib.suppress(FileNotFoundError):
            total += 512 * file.stat().st_blocks
    return total


def run_load(hub: Hub, seconds: int) -> tuple[dict, list[float]]:
    """Returns the report of the generator, and the used disk space in MB at even intervals."""
    scenario, report = hub.directory / "scenario.toml", hub.directory / "report.json"
    scenario.write_text(SCENARIO.format(seconds=seconds, rate=RATE))
    command = [LOADTEST, "run", scenario, f"--output={report}", f"--host={hub.addresses[0]}", f"--pid={hub.pids[0]}"]
    # One thread cannot decode the events of both consumers on a slow machine.
    command += ["--threads=2"]
    generator = subprocess.Popen([*command, *hub.access_options(registers_devices=True)], stdout=sys.stderr)
    disk = []
    while generator.poll() is None:
        disk.append(read_disk_bytes(hub.directory / "1") / 1e6)
        with contextlib.suppress(subprocess.TimeoutExpired):
            generator.wait(DISK_SAMPLE_SECONDS)
    if not report.exists():
        sys.exit("the load generator failed")
    return json.loads(report.read_text())["runs"][0], disk


def divide(values: list[float], parts: int) -> list[float]:
    """Returns the median of each part."""
    size = len(values) // parts
    return [statistics.median(values[part * size : (part + 1) * size]) for part in range(parts)]


def soak(options: argparse.Namespace) -> None:
    with start(partial(Hub, command=[IRONHUB, f"--events-retention-bytes={RETENTION_BYTES}"]), 1) as hub:
        run, disk = run_load(hub, 60 * options.minutes)
    memory = [point["rss_bytes"] / 1e6 for point in run["hub"]["timeline"]]
    p99s = [[point["latency_ms"]["p99"] for point in load["timeline"] if point["latency_ms"]] for load in run["loads"]]
    failures = [f"{load['load']['scenario']}: {load['errors']}" for load in run["loads"] if load["errors"]]
    lines = []
    for (title, limit), values in zip(GROWTH_MAX.items(), (memory, disk, *p99s)):
        _, middle, last = divide(values, 3)
        lines.append([title, *(f"{value:,.1f}" for value in divide(values, PERIODS)), f"{max(values):,.1f}"])
        if last > middle * limit:
            failures.append(f"{title} has grown from {middle:,.1f} to {last:,.1f}")
    ends = (f"until minute {options.minutes * (period + 1) / PERIODS:g}" for period in range(PERIODS))
    print_markdown(["median", *ends, "highest"], lines)
    show(", ".join(f"{load['succeeded']:,} {name}" for load, name in zip(run["loads"], ("messages", "events"))))
    if failures or run["interrupted"]:
        sys.exit("\n".join(failures) or f"the run ended early: {run['failure']}")
