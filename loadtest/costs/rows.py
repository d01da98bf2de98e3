"""The rows of `scripts/costs table`: their loads, their measurements and their limits."""

import json
import statistics
import subprocess
import sys
import time
from collections import defaultdict
from collections.abc import Callable
from dataclasses import asdict, dataclass, field, replace
from enum import Enum, auto
from functools import partial

from servers import LOADTEST, Hub, Mosquitto, Server, ThreadUsage, Usage

PAYLOAD_BYTES = 256
# Flushes and compactions start late, so a shorter run would omit their cost.
BURST_MESSAGES = 4_000_000
BURST_SECONDS_MAX = 600
AFTER_BURST_SECONDS = 10
# The CPU time is read this long before the end of a run, when the devices are still connected.
END_MARGIN_SECONDS = 0.2
# Time for the work that follows the start of a hub.
SETTLE_SECONDS = 3


@dataclass(frozen=True)
class Load:
    """A `[[load]]` of a scenario file (docs/operations/loadtest.md)."""

    scenario: str = "telemetry"
    protocol: str = "mqtt-tcp"
    devices: int = 100
    size: int | None = PAYLOAD_BYTES
    rate: int | None = None
    window: int | None = None
    count: int | None = None
    # Otherwise the generator would continue after the end of a server.
    reconnect: bool = False


@dataclass
class ThreadCost:
    cpu_us: float = 0
    wakeups: float = 0


@dataclass
class Sample:
    """The result of one run. CPU time and wakeups are per message, or per second on an idle hub."""

    cpu_us: float | None = None
    p50_ms: float | None = None
    p99_ms: float | None = None
    per_second: float | None = None
    core_percent: float | None = None
    written_per_byte: float | None = None
    device_kb: float | None = None
    threads: dict[str, ThreadCost] = field(default_factory=dict)
    is_generator_limited: bool = False
    errors: dict[str, int] = field(default_factory=dict)


def start_generator(
    server: Server, load: Load, hosts: list[str], warmup: int, seconds: int, registers_devices: bool = True
) -> subprocess.Popen:
    keys = [f"{key} = {json.dumps(value)}" for key, value in asdict(load).items() if value is not None]
    scenario = server.directory / "scenario.toml"
    scenario.write_text("\n".join([f"warmup = {warmup}", f"duration = {seconds}", "timeout = 60", "[[load]]", *keys]))
    command = [LOADTEST, "run", scenario, "--json", "--host=" + ",".join(hosts)]
    command += server.access_options(registers_devices)
    return subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)


def wait_for_warmup(generator: subprocess.Popen) -> None:
    """The generator prints a line of progress at the end of each second."""
    output = ""
    for line in generator.stderr:
        if line.startswith("warm-up"):
            return
        output += line
    sys.exit(f"the load generator failed:\n{output}")


def finish_generator(server: Server, generator: subprocess.Popen) -> tuple[Sample, int]:
    """Returns the result without CPU time, and the number of messages that were acknowledged after the warm-up."""
    report, progress = generator.communicate()
    if not report:
        sys.exit(f"the load generator failed:\n{progress}")
    run = json.loads(report)["runs"][0]
    result = run["loads"][0]
    if run["interrupted"] or not result["succeeded"]:
        sys.exit(f"the run failed: {run['failure'] or result['errors']}")
    server.messages += sum(point["completed"] for point in result["timeline"])
    sample = Sample(
        p50_ms=result["latency_ms"]["p50"],
        p99_ms=result["latency_ms"]["p99"],
        per_second=result["per_second"],
        is_generator_limited=run["generator"]["limited"],
        errors=result["errors"],
    )
    return sample, sum(point["completed"] for point in result["timeline"] if point["second"] > 0)


def add_cpu(sample: Sample, before: Usage, after: Usage, divisor: float) -> Sample:
    threads = defaultdict(ThreadCost)
    for thread_id, end in after.threads.items():
        begin = before.threads.get(thread_id, ThreadUsage(end.name, 0, 0))
        threads[end.name].cpu_us += 1e6 * (end.cpu_seconds - begin.cpu_seconds) / divisor
        threads[end.name].wakeups += (end.wakeups - begin.wakeups) / divisor
    return replace(sample, cpu_us=1e6 * (after.cpu_seconds - before.cpu_seconds) / divisor, threads=dict(threads))


def measure_load(load: Load, server: Server, seconds: int) -> Sample:
    generator = start_generator(server, load, server.addresses, warmup=1, seconds=seconds)
    wait_for_warmup(generator)
    before = server.read_usage()
    time.sleep(max(0, before.time + seconds - END_MARGIN_SECONDS - time.monotonic()))
    after = server.read_usage()
    sample, _ = finish_generator(server, generator)
    return add_cpu(sample, before, after, sample.per_second * (after.time - before.time))


def measure_burst(server: Server, seconds: int) -> Sample:
    # mosquitto defers no work, and would need minutes and gigabytes of memory.
    if isinstance(server, Mosquitto):
        return measure_load(Load(), server, seconds)
    load = Load(count=BURST_MESSAGES)
    generator = start_generator(server, load, server.addresses, warmup=1, seconds=BURST_SECONDS_MAX)
    wait_for_warmup(generator)
    before = server.read_usage()
    sample, messages = finish_generator(server, generator)
    after = server.read_usage()
    return add_cpu(replace(sample, per_second=messages / (after.time - before.time)), before, after, messages)


def measure_after_burst(server: Server, _seconds: int) -> Sample:
    generator = start_generator(
        server, Load(rate=5000), server.addresses, warmup=0, seconds=AFTER_BURST_SECONDS, registers_devices=False
    )
    return finish_generator(server, generator)[0]


def measure_written(server: Server, _seconds: int) -> Sample:
    return Sample(written_per_byte=server.stop_and_count_written_bytes() / (server.messages * PAYLOAD_BYTES))


def measure_waiting_client(server: Server, seconds: int) -> Sample:
    """Returns the mean of all nodes, because the node that leads the device's partition differs between runs."""
    samples = []
    for address in server.addresses:
        share = max(1, seconds // len(server.addresses))
        generator = start_generator(server, Load(devices=1, window=1), [address], warmup=0, seconds=share)
        samples.append(finish_generator(server, generator)[0])
    return Sample(
        per_second=statistics.mean(sample.per_second for sample in samples),
        errors={kind: count for sample in samples for kind, count in sample.errors.items()},
    )


def measure_idle(server: Server, seconds: int) -> Sample:
    time.sleep(SETTLE_SECONDS)
    before = server.read_usage()
    time.sleep(seconds)
    after = server.read_usage()
    sample = add_cpu(Sample(), before, after, after.time - before.time)
    return replace(sample, core_percent=sample.cpu_us / 1e4)


def measure_memory(hub: Hub, _seconds: int) -> Sample:
    report = hub.call("connect --create --tls --connections 2000 --hold 1")
    return Sample(device_kb=report["bytes_per_connection"] / 1000)


@dataclass(frozen=True)
class Row:
    """One measurement. It can yield several figures."""

    name: str
    measure: Callable[[Server, int], Sample]
    # The programs that are measured besides the hubs.
    references: tuple[str, ...] = ()
    # The row that must run before it on the same server.
    requires: str | None = None


@dataclass(frozen=True)
class Series:
    """Rows that run in this order on one new server."""

    nodes: int
    rows: tuple[Row, ...]
    is_default: bool = True


FLOOR = ("floor",)
BOTH = ("mosquitto", "floor")
# The series at saturation come last, because a virtual disk can stay slow after them.
SERIES = (
    Series(
        1,
        (
            Row("1x500", partial(measure_load, Load(rate=500)), BOTH),
            Row("1x5000", partial(measure_load, Load(rate=5000)), BOTH),
            Row("1xwait", measure_waiting_client, BOTH),
        ),
    ),
    Series(
        3,
        (
            Row("idle", measure_idle),
            Row("3x500", partial(measure_load, Load(rate=500)), FLOOR),
            Row("3x5000", partial(measure_load, Load(rate=5000)), FLOOR),
            Row("3xwait", measure_waiting_client, FLOOR),
        ),
    ),
    Series(
        1,
        (
            Row("memory", measure_memory),
            Row("amqp5000", partial(measure_load, Load(protocol="amqp", rate=5000))),
            Row("reported1", partial(measure_load, Load("twin-reported", size=None, window=1))),
            Row("reported4", partial(measure_load, Load("twin-reported", size=None, window=4))),
            Row("amqpmax", partial(measure_load, Load(protocol="amqp"))),
            Row("connections", partial(measure_load, Load(devices=1000))),
        ),
        is_default=False,
    ),
    Series(
        1,
        (
            Row("1xmax", measure_burst, BOTH),
            Row("burst", measure_after_burst, FLOOR, requires="1xmax"),
            Row("written", measure_written, FLOOR, requires="1xmax"),
        ),
    ),
    Series(3, (Row("3xmax", measure_burst, FLOOR),)),
)


class Basis(Enum):
    """The quantity to which the limits of a figure apply."""

    VALUE = auto()
    TIMES_FLOOR = auto()
    ABOVE_FLOOR = auto()
    # The figure has no limits, but must not be lower than that of the first hub.
    FIRST_HUB = auto()


@dataclass(frozen=True)
class Figure:
    """A line of the table. `must` and `aim` are upper limits."""

    row: str
    title: str
    # A field of `Sample`.
    quantity: str
    basis: Basis = Basis.VALUE
    must: float | None = None
    aim: float | None = None
    # A slow hub makes larger batches and looks cheaper. So a limit of CPU time counts only with that of this figure.
    latency: "Figure | None" = None


P50_ONE = Figure("1x5000", "one node, p50 at 5,000/s, ms", "p50_ms", Basis.ABOVE_FLOOR, 4, 3)
P50_THREE = Figure("3x5000", "three nodes, p50 at 5,000/s, ms", "p50_ms", Basis.ABOVE_FLOOR, 6, 4)
FIGURES = (
    Figure("1x500", "one node, 500/s, µs of CPU", "cpu_us", Basis.TIMES_FLOOR, 1.7, 1.5, P50_ONE),
    Figure("1x5000", "one node, 5,000/s, µs of CPU", "cpu_us", Basis.TIMES_FLOOR, 1.6, 1.4, P50_ONE),
    Figure("1xmax", "one node, saturation, µs of CPU", "cpu_us", Basis.TIMES_FLOOR, 3.8, 3),
    Figure("3x500", "three nodes, 500/s, µs of CPU", "cpu_us", Basis.TIMES_FLOOR, 2.4, 2, P50_THREE),
    Figure("3x5000", "three nodes, 5,000/s, µs of CPU", "cpu_us", Basis.TIMES_FLOOR, 1.7, 1.5, P50_THREE),
    Figure("3xmax", "three nodes, saturation, µs of CPU", "cpu_us", Basis.TIMES_FLOOR, 5.5, 4),
    P50_ONE,
    P50_THREE,
    Figure("burst", "p99 at 5,000/s after a burst, ms", "p99_ms", aim=10),
    Figure("written", "bytes written per payload byte", "written_per_byte", must=3, aim=2.6),
    Figure("idle", "three idle nodes, % of a core", "core_percent", must=5, aim=3),
    Figure("1xwait", "one node, a client that waits for each reply, messages/s", "per_second", Basis.FIRST_HUB),
    Figure("3xwait", "three nodes, a client that waits for each reply, messages/s", "per_second", Basis.FIRST_HUB),
    Figure("1xmax", "one node, saturation, messages/s", "per_second"),
    Figure("3xmax", "three nodes, saturation, messages/s", "per_second"),
    Figure("memory", "idle device with TLS, KB", "device_kb"),
    Figure("amqp5000", "AMQP, 5,000/s, µs of CPU", "cpu_us"),
    Figure("amqpmax", "AMQP, saturation, µs of CPU", "cpu_us"),
    Figure("amqpmax", "AMQP, saturation, messages/s", "per_second"),
    Figure("reported1", "reported patches, window 1, µs of CPU", "cpu_us"),
    Figure("reported1", "reported patches, window 1, patches/s", "per_second"),
    Figure("reported4", "reported patches, window 4, µs of CPU", "cpu_us"),
    Figure("reported4", "reported patches, window 4, patches/s", "per_second"),
    Figure("connections", "1,000 connections, saturation, µs of CPU", "cpu_us"),
    Figure("connections", "1,000 connections, saturation, messages/s", "per_second"),
)
