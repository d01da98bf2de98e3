"""The CPU time of all nodes for each event that a reader gets, over Kafka and over AMQP. ./costs runs this file."""

import json
import os
import subprocess
import threading
import time
import uuid
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from statistics import median

import pytest

from member_programs import start_member
from monitoring import get
from raw_kafka import API_VERSIONS, Kafka
from test_loadtest import PROGRAM
from waiting import LIMIT, until

HUB_PARTITIONS = int(os.environ.get("COSTS_PARTITIONS", "4"))
CLIENT = os.environ.get("COSTS_CLIENT", "confluent-kafka")
ROUNDS = int(os.environ.get("COSTS_ROUNDS", "3"))
SECONDS = int(os.environ.get("COSTS_SECONDS", "3"))
BACKLOG = 150_000
LOW_RATE = 10
# Small costs need a longer measurement.
LOW_RATE_SECONDS = 2 * SECONDS
# The default of auto.commit.interval.ms.
COMMIT_SECONDS = 5
# About 256 bytes.
BODY = json.dumps({f"sensor{number}": "${100000..999999}" for number in range(12)})

# A node reads its own replicas at a lower cost than others, so both readers must use the same node.
pytestmark = pytest.mark.usefixtures("one_process")


class Reader:
    """Reads all partitions from their beginning, and counts the events."""

    def __init__(self, hub, client):
        self.events = 0
        self.log = hub.data.parent / "reader.log"
        with open(self.log, "wb") as log:
            self.process = start_member(hub, client, str(uuid.uuid4()), stdout=subprocess.PIPE, stderr=log)
        threading.Thread(target=self.count, daemon=True).start()

    def count(self):
        with self.process.stdout as lines:
            for line in lines:
                self.events += b" read " in line

    def until_read(self, events):
        until(lambda: self.events >= events, lambda: f"{events} events, not {self.events}:\n{self.log.read_text()}")

    def close(self):
        self.process.terminate()
        self.process.wait(LIMIT)


def read_cpu_seconds(hub):
    # The clock of clock_getcpuclockid(3), which Python lacks. /proc/PID/stat has a resolution of only 10 ms.
    return sum(time.clock_gettime((~node.process.pid << 3) | 2) for node in hub.nodes)


def read_worker_seconds(hub):
    """Counts only the threads that serve connections. At low rates, the others vary by more than a reader costs.

    This omits the storage of commits, so it favors Kafka.
    """
    threads = (thread for node in hub.nodes for thread in Path(f"/proc/{node.process.pid}/task").iterdir())
    nanoseconds = 0
    for thread in threads:
        with suppress(FileNotFoundError, ProcessLookupError):
            if (thread / "comm").read_text().startswith("actix-rt"):
                nanoseconds += int((thread / "schedstat").read_text().split()[0])
    assert nanoseconds, "worker threads not found"
    return nanoseconds / 1e9


def count_events(hub):
    return get(hub, "/eventLogs")["logs"][0]["events"]


def measure_cores(hub, seconds, clock=read_cpu_seconds):
    start, before = time.monotonic(), clock(hub)
    time.sleep(seconds)
    return (clock(hub) - before) / (time.monotonic() - start)


@contextmanager
def sending(hub, rate):
    """Lets 100 devices send this number of events per second together."""
    before = count_events(hub)
    options = ["--data-dir", hub.data, "--create", "--rate", str(rate), "--body", BODY, "--duration", "1h"]
    log = hub.data.parent / "load.log"
    with open(log, "wb") as output:
        load = subprocess.Popen([PROGRAM, "run", "telemetry", *options], stdout=output, stderr=output)
    try:
        until(lambda: count_events(hub) > before + rate, lambda: f"the load has started:\n{log.read_text()}")
        yield
    finally:
        load.kill()
        load.wait(LIMIT)


def measure_following(hub, client, rate, seconds=SECONDS, clock=read_cpu_seconds):
    """Returns the cores that the hub uses while a reader is at the end of the log."""
    with closing(Reader(hub, client)) as reader:
        reader.until_read(count_events(hub))
        until(lambda: count_events(hub) - reader.events < rate / 10, f"{client} is at the end of the log")
        before = reader.events
        cores = measure_cores(hub, seconds, clock)
        assert reader.events - before == pytest.approx(rate * seconds, rel=0.15), f"{client} must keep up with the load"
    return cores


def measure_waiting(hub, client):
    """Returns the cores that the hub uses while a reader gets no events."""
    with closing(Reader(hub, client)) as reader:
        reader.until_read(count_events(hub))
        if client != "amqp":
            time.sleep(COMMIT_SECONDS)
        return measure_cores(hub, LOW_RATE_SECONDS, read_worker_seconds)


def measure_requests(hub):
    """Returns the cores that the hub uses while it answers Kafka's cheapest request at the low rate."""
    client = Kafka.connect(hub)
    with client.socket, client.input:
        start, before = time.monotonic(), read_worker_seconds(hub)
        for _ in range(LOW_RATE * LOW_RATE_SECONDS):
            assert client.call(API_VERSIONS)[0] == 0
            time.sleep(1 / LOW_RATE)
        return (read_worker_seconds(hub) - before) / (time.monotonic() - start)


def measure_backlog(hub, client, events, idle_cores):
    """Returns the CPU seconds for each event. They include the login and the join."""
    start, before = time.monotonic(), read_cpu_seconds(hub)
    with closing(Reader(hub, client)) as reader:
        reader.until_read(events)
        return (read_cpu_seconds(hub) - before - idle_cores * (time.monotonic() - start)) / events


def report(name, costs, unit="for each event"):
    rounds = ", ".join(f"{1e6 * cost:.1f}" for cost in costs)
    print(f"  {name:16}{1e6 * median(costs):7.1f} µs {unit} (rounds: {rounds})")


def compare(title, kafka, amqp):
    print(f"\n{title}: Kafka / AMQP = {median(kafka) / median(amqp):.2f}")
    report(CLIENT, kafka)
    report("AMQP", amqp)
    assert median(amqp) > 0, "the noise exceeds the cost; stop other programs, or raise --seconds"
    assert median(kafka) <= median(amqp)


def test_readers_keep_up_with_rare_events(hub):
    """Only reports the costs, because Kafka needs more work than AMQP here.

    With its default of fetch.min.bytes=1, a client asks to get each event at once. Both protocols then need one write for each
    event, but Kafka also needs a request, besides heartbeats and commits. With batching, the hub still reads each event when
    it arrives, so the design does not guarantee a lower cost either.
    """
    clients = {CLIENT: CLIENT, "AMQP": "amqp", "fetch.min.bytes": "confluent-kafka-batching"}
    costs, alone = {name: [] for name in clients}, []
    with sending(hub, LOW_RATE):
        for _ in range(ROUNDS):
            alone.append(measure_cores(hub, LOW_RATE_SECONDS, read_worker_seconds) / LOW_RATE)
            for name, client in clients.items():
                cores = measure_following(hub, client, LOW_RATE, LOW_RATE_SECONDS, read_worker_seconds)
                costs[name].append(cores / LOW_RATE - alone[-1])
    print(f"\n{LOW_RATE} events/s, worker threads only, minus the cost without a reader:")
    for name, rounds in {"no reader": alone, **costs}.items():
        report(name, rounds)


def test_kafka_has_a_cost_without_events(hub):
    """Kafka clients poll and send heartbeats. An AMQP receiver does not poll."""
    # A reader shows that it is connected by reading these events.
    with sending(hub, LOW_RATE):
        pass
    kafka, amqp, requests, alone = [], [], [], []
    for _ in range(ROUNDS):
        with_kafka = measure_waiting(hub, CLIENT)
        alone.append(measure_cores(hub, LOW_RATE_SECONDS, read_worker_seconds))
        kafka.append(with_kafka - alone[-1])
        amqp.append(measure_waiting(hub, "amqp") - alone[-1])
        requests.append((measure_requests(hub) - alone[-1]) / LOW_RATE)
    print("\nno events, worker threads only, minus the cost without a reader:")
    for name, rounds in (("no reader", alone), (CLIENT, kafka), ("AMQP", amqp)):
        report(name, rounds, "per second")
    report("ApiVersions", requests, "for each request")
    assert min(median(kafka), median(requests)) > 0, (
        "the noise exceeds the cost; stop other programs, or raise --seconds"
    )


@pytest.mark.parametrize("rate", [100, 2000])
def test_following_the_log_costs_no_more_than_over_amqp(hub, rate):
    kafka, amqp, alone = [], [], []
    with sending(hub, rate):
        for _ in range(ROUNDS):
            # The load alone is measured between the readers, because the speed of a machine drifts.
            with_kafka = measure_following(hub, CLIENT, rate) / rate
            alone.append(measure_cores(hub, SECONDS) / rate)
            kafka.append(with_kafka - alone[-1])
            amqp.append(measure_following(hub, "amqp", rate) / rate - alone[-1])
    compare(f"{rate} events/s, minus {1e6 * median(alone):.0f} µs without a reader", kafka, amqp)


def test_backlog_costs_no_more_than_over_amqp(hub):
    with sending(hub, 10_000):
        until(lambda: count_events(hub) >= BACKLOG, f"{BACKLOG} events")
    # Work that remains from the load can only raise this figure.
    idle_cores = min(measure_cores(hub, 1) for _ in range(3))
    events = count_events(hub)
    kafka, amqp = [], []
    for _ in range(ROUNDS):
        kafka.append(measure_backlog(hub, CLIENT, events, idle_cores))
        amqp.append(measure_backlog(hub, "amqp", events, idle_cores))
    compare(f"backlog of {events} events", kafka, amqp)
