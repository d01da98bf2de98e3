"""The CPU time of all nodes for each event that a reader gets, over Kafka and over AMQP. ./costs runs this file."""

import json
import os
import subprocess
import threading
import time
import uuid
from contextlib import closing, contextmanager
from statistics import median

import pytest

from member_programs import start_member
from monitoring import get
from test_loadtest import PROGRAM
from waiting import LIMIT, until

HUB_PARTITIONS = int(os.environ.get("COSTS_PARTITIONS", "4"))
CLIENT = os.environ.get("COSTS_CLIENT", "confluent-kafka")
ROUNDS = int(os.environ.get("COSTS_ROUNDS", "3"))
SECONDS = int(os.environ.get("COSTS_SECONDS", "3"))
BACKLOG = 150_000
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


def count_events(hub):
    return get(hub, "/eventLogs")["logs"][0]["events"]


def measure_cores(hub, seconds):
    start, before = time.monotonic(), read_cpu_seconds(hub)
    time.sleep(seconds)
    return (read_cpu_seconds(hub) - before) / (time.monotonic() - start)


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


def measure_following(hub, client, rate):
    """Returns the cores that the hub uses while a reader is at the end of the log."""
    with closing(Reader(hub, client)) as reader:
        reader.until_read(count_events(hub))
        until(lambda: count_events(hub) - reader.events < rate / 10, f"{client} is at the end of the log")
        before = reader.events
        cores = measure_cores(hub, SECONDS)
        assert reader.events - before == pytest.approx(rate * SECONDS, rel=0.15), f"{client} must keep up with the load"
    return cores


def measure_backlog(hub, client, events, idle_cores):
    """Returns the CPU seconds for each event. They include the login and the join."""
    start, before = time.monotonic(), read_cpu_seconds(hub)
    with closing(Reader(hub, client)) as reader:
        reader.until_read(events)
        return (read_cpu_seconds(hub) - before - idle_cores * (time.monotonic() - start)) / events


def compare(title, kafka, amqp):
    print(f"\n{title}: Kafka / AMQP = {median(kafka) / median(amqp):.2f}")
    for name, costs in ((CLIENT, kafka), ("AMQP", amqp)):
        rounds = ", ".join(f"{1e6 * cost:.1f}" for cost in costs)
        print(f"  {name:16}{1e6 * median(costs):7.1f} µs for each event (rounds: {rounds})")
    assert median(amqp) > 0, "the noise exceeds the cost; stop other programs, or raise --seconds"
    assert median(kafka) <= median(amqp)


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
