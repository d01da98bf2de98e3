"""`scripts/costs instructions`: counts what telemetry, reading, twins, cloud-to-device messages and direct methods cost a whole hub.

Unlike `scripts/instructions`, it includes sockets and storage, and can compare programs of different commits.
"""

import argparse
import re
import shutil
import statistics
import subprocess
import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from functools import partial
from pathlib import Path

from servers import PARTITIONS, Hub, start
from table import print_markdown, show

# The most that a hub may need, as a multiple of the first one.
RATIO_MAX = 1.1
# A session costs more if its actor is on another worker. With many devices, that chance evens out.
DEVICES = 50
# A periodic task that falls into one of two runs must be small against their difference, so cheap operations need more.
OPERATIONS = {"twin-read": 5000, "twin-reported": 2500, "twin-desired": 1000, "c2d": 1000, "methods": 6000}
TELEMETRY = {"scenario": "telemetry", "protocol": "mqtt-tcp"}
CONSUMERS = {"scenario": "consumers"}
# Slow enough for a hub under valgrind.
RATE = 200
# For each kind: its load, and the number of its operations.
LOADS = {
    name: ({"scenario": name, "devices": DEVICES, "window": 1, "rate": RATE}, count)
    for name, count in OPERATIONS.items()
}
# A run must include the flush that a hub makes each minute, because reads cost more after it. Each takes about 80 s on a fast machine.
ONE_DEVICE_LOADS = {
    "one device: telemetry": {"scenario": "telemetry", "count": 90_000},
    "one device: telemetry in batches": {"scenario": "telemetry", "window": 50, "count": 900_000},
    "one device: twin-read": {"scenario": "twin-read", "count": 120_000},
    "one device: twin-reported": {"scenario": "twin-reported", "count": 45_000},
    "one device: twin-desired": {"scenario": "twin-desired", "count": 15_000},
    "one device: c2d": {"scenario": "c2d", "count": 18_000},
    "one device: methods": {"scenario": "methods", "count": 36_000},
}
# Free topics may add at most 2 % for a device that does not use them.
ONE_DEVICE_RATIO_MAX = 1.02
KINDS = [*LOADS, "events", "one-device"]
BACKLOG_EVENTS = 60_000
READ_SECONDS = 15
IDLE_SECONDS = 5
# The tail is a difference of two runs. Several receivers of each partition make it large against their variation.
TAIL_RECEIVERS = 5
# Messages per second. At this low rate, each event has its own batch, also on a slow machine.
TAIL_RATE = 50
# The hub scans its files every 30 s, so each run has one scan.
TAIL_SECONDS = 30
# Operations share batches, so single counts vary by more than the limit.
RUNS = 3


class CountedHub(Hub):
    """A hub under callgrind."""

    def __init__(self, directory: Path, nodes: int, command: list[str], partitions: int = PARTITIONS, number: int = 0):
        """Hubs that run at the same time need different values of `number`."""
        super().__init__(directory, nodes, command, partitions)
        self.addresses = [f"127.0.{number}.11"]
        self.idle_per_second = 0.0

    def spawn(self, command: list) -> None:
        counts = f"--callgrind-out-file={self.directory}/counts"
        super().spawn(["valgrind", "--tool=callgrind", "--fair-sched=yes", counts, *command])

    def take_count(self) -> tuple[int, float]:
        """Returns the instructions since the last call, and the time."""
        subprocess.run(["callgrind_control", "--dump", str(self.pids[0])], capture_output=True, check=True)
        total = 0
        for dump in self.directory.glob("counts.*"):
            total += int(re.search(r"^(?:totals|summary): (\d+)", dump.read_text(), re.MULTILINE)[1])
            dump.unlink()
        return total, time.monotonic()

    def measure_idle(self) -> None:
        time.sleep(IDLE_SECONDS)
        _, started = self.take_count()
        time.sleep(IDLE_SECONDS)
        total, ended = self.take_count()
        self.idle_per_second = total / (ended - started)

    def count(self, *loads: dict, seconds: int = 120) -> tuple[float, int]:
        """Returns the instructions of a run beyond those of an idle hub, and the operations of its last load."""
        lines = ["warmup = 0", f"duration = {seconds}", "timeout = 60"]
        for load in loads:
            lines += ["[[load]]", *(f"{key} = {value!r}" for key, value in load.items())]
        scenario = self.directory / "scenario.toml"
        scenario.write_text("\n".join(lines))
        _, started = self.take_count()
        results = self.call(f"run {scenario} --create")["runs"][0]["loads"]
        total, ended = self.take_count()
        if errors := [load["errors"] for load in results if load["errors"]]:
            sys.exit(f"{loads}: {errors}")
        return total - self.idle_per_second * (ended - started), results[-1]["succeeded"]


def count_all(hub: CountedHub, kinds: list[str]) -> dict[str, float]:
    """Returns the instructions for one operation of each kind."""
    hub.measure_idle()
    counts = {}

    def repeat(kind: str, count: Callable[[], float]) -> None:
        runs = [count() for _ in range(RUNS)]
        print(f"runs for {kind}:", *(f"{run:,.0f}" for run in runs), file=sys.stderr)
        counts[kind] = statistics.median(runs)

    # First, because the backlog must have no other telemetry.
    if "events" in kinds:
        hub.count(TELEMETRY | {"count": BACKLOG_EVENTS})
        time.sleep(IDLE_SECONDS)
        total, events = hub.count(CONSUMERS, seconds=READ_SECONDS)
        counts["event of a backlog"] = total / events
        repeat("event of the tail", partial(count_tail, hub))
    for kind, (load, operations) in LOADS.items():
        if kind in kinds:
            # This run creates the devices and their actors.
            hub.count(load | {"count": DEVICES})
            repeat(kind, partial(count_operation, hub, load, operations))
    return counts


def count_operation(hub: CountedHub, load: dict, operations: int) -> float:
    """Returns the instructions for one operation. The difference of two runs leaves out the logins."""
    short, long = (hub.count(load | {"count": count}) for count in (DEVICES, DEVICES + operations))
    return (long[0] - short[0]) / (long[1] - short[1])


def count_tail(hub: CountedHub) -> float:
    """Returns what consumers add to a run with telemetry, for each event that they receive."""
    telemetry = TELEMETRY | {"rate": TAIL_RATE, "devices": DEVICES}
    without, _ = hub.count(telemetry, seconds=TAIL_SECONDS)
    total, events = hub.count(telemetry, CONSUMERS | {"devices": TAIL_RECEIVERS}, seconds=TAIL_SECONDS)
    return (total - without) / events


def count_one_device(commands: list[list[str]]) -> list[dict[str, float]]:
    """Returns all instructions of each hub for one operation of one device, including its periodic work.

    The share of that work depends on the speed of the machine, which varies. So the hubs run at the same time.
    """
    counts = [{} for _ in commands]
    for kind, settings in ONE_DEVICE_LOADS.items():
        load = {"protocol": "mqtt-tcp", "devices": 1, "window": 1} | settings
        for it, result in zip(counts, count_long_run(load, commands), strict=True):
            it[kind] = result
        print(f"{kind}:", *(f"{it[kind]:,.0f}" for it in counts), file=sys.stderr)
    return counts


def count_long_run(load: dict, commands: list[list[str]]) -> list[float]:
    """Uses new hubs, because the last checkpoint of another load would fall into the run."""
    with ExitStack() as stack, ThreadPoolExecutor(len(commands)) as pool:

        def start_hub(number: int) -> CountedHub:
            # With several workers, chance would decide whether the connection is on that of its actor. One partition and a
            # directory in memory make periodic work small against the operations, also on a slow disk.
            create = partial(CountedHub, command=[*commands[number], "--workers=1"], partitions=1, number=number)
            hub = stack.enter_context(start(create, 1, parent=Path("/dev/shm")))
            # This run creates the device and its actor.
            hub.count(load | {"count": 200})
            return hub

        hubs = list(pool.map(start_hub, range(len(commands))))
        runs = list(pool.map(lambda hub: hub.count(load, seconds=900), hubs))
        # All counts end together. Otherwise a flush, which costs up to 3 % of a run, could fall only into the longest one.
        rests = pool.map(CountedHub.take_count, hubs)
        return [(total + rest) / operations for (total, operations), (rest, _) in zip(runs, rests, strict=True)]


def compare_instructions(options: argparse.Namespace, hubs: dict[str, list[str]]) -> None:
    if not shutil.which("valgrind"):
        sys.exit("valgrind not found; run: sudo apt-get install valgrind")
    counts = [{} for _ in hubs]
    if "one-device" in options.kinds:
        show("counting the instructions for one device")
        counts = count_one_device(list(hubs.values()))
    if set(options.kinds) - {"one-device"}:
        for it, (name, command) in zip(counts, hubs.items(), strict=True):
            show(f"counting the instructions of {name}")
            with start(partial(CountedHub, command=command), 1) as hub:
                it |= count_all(hub, options.kinds)
    first = counts[0]
    lines = [[kind, *(f"{it[kind]:,.0f} = {it[kind] / first[kind]:.1%}" for it in counts)] for kind in first]
    print_markdown(["instructions", *hubs], lines)
    limits = {kind: ONE_DEVICE_RATIO_MAX if kind in ONE_DEVICE_LOADS else RATIO_MAX for kind in first}
    if higher := [kind for kind in first if any(it[kind] > limits[kind] * first[kind] for it in counts)]:
        sys.exit("\n".join(f"{kind}: more than {limits[kind]:.0%} of the first hub" for kind in higher))
