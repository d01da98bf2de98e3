"""`scripts/costs topics`: compares the CPU time for each delivered message on free topics with that of mosquitto."""

import argparse
import json
import resource
import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager, nullcontext
from functools import partial

from rows import PAYLOAD_BYTES, Sample, add_cpu, wait_for_warmup
from servers import LOADTEST, MOSQUITTO, PORTS, WAIT_SECONDS_MAX, Hub, Server, start
from table import Results, describe, format_number, print_markdown, print_threads, show

# Publishers, subscribers, and the messages in flight of each publisher.
SHAPES = ((1, 1, 1024), (1000, 1, 16), (1, 10_000, 16))
CASES = {
    f"{publishers}to{subscribers}-qos{qos}": f"--publishers={publishers} --subscribers={subscribers} --window={window} --qos={qos}"
    for publishers, subscribers, window in SHAPES
    for qos in (1, 0)
}
RATIO_MAX = 2
# The generator has one thread. It may limit a run in which it uses more than this part of a core.
GENERATOR_PART_MAX = 0.9
# An account may use half of all connections, whose default depends on the limit of open files.
HUB_FLAG = "--limits-connections=30000"
# Nagle's algorithm stays on, because `set_tcp_nodelay` costs mosquitto CPU time.
# With a limit of messages in flight, mosquitto 2.0.11 can stop delivering to the subscriber of 1,000 publishers.
# `user root` only prevents a change to a user who does not exist in the namespace.
MOSQUITTO_SETTINGS = """\
user root
allow_anonymous true
persistence false
connection_messages false
max_queued_messages 100000
max_inflight_messages 0
"""
LEGEND = """
Medians of {runs} run(s) at saturation: one node, MQTT 3.1.1 over plain TCP, {sessions} sessions, {size} bytes.
CPU time and rates count deliveries. The hub syncs each message to disk, and {version} keeps it in memory.
* The generator limited at least one run."""


class TopicsMosquitto(Server):
    def start(self) -> None:
        configuration = self.directory / "mosquitto.conf"
        configuration.write_text(f"{MOSQUITTO_SETTINGS}listener {PORTS['mqtt']} {self.addresses[0]}\n")
        self.spawn([MOSQUITTO, "-c", configuration])
        self.wait_until(self.is_listening, "mosquitto did not start")

    def is_listening(self) -> bool:
        with socket.socket() as probe:
            return probe.connect_ex((self.addresses[0], PORTS["mqtt"])) == 0


def parse_cases(text: str) -> list[str]:
    names = text.split(",")
    if unknown := set(names) - {name for case in CASES for name in (case, *case.split("-"))}:
        raise argparse.ArgumentTypeError(f"{min(unknown)} is not a valid case; choose from {', '.join(CASES)}")
    return [case for case in CASES if {case, *case.split("-")}.intersection(names)]


def make_command(server: Server) -> list:
    return [LOADTEST, "topics", "--json", f"--host={server.addresses[0]}", *server.access_options(True)]


@contextmanager
def run_neighbor(server: Server) -> Iterator[None]:
    command = [*make_command(server), "--id-prefix=neighbor-", "--rate=20", "--duration=600s"]
    with subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True) as neighbor:
        try:
            wait_for_warmup(neighbor)
            yield
            if neighbor.poll() is not None:
                sys.exit(f"the neighbor has ended early:\n{neighbor.stderr.read()}")
        finally:
            neighbor.kill()


def measure_case(server: Server, case: str, options: argparse.Namespace) -> Sample:
    command = make_command(server)
    command += [*CASES[case].split(), f"--size={PAYLOAD_BYTES}", f"--duration={options.seconds}"]
    command += [f"--timeout={WAIT_SECONDS_MAX}"] + ["--persistent"] * options.persistent
    generator = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)
    wait_for_warmup(generator)
    before = server.read_usage()
    # The next line follows the last delivery.
    progress = generator.stderr.readline()
    after = server.read_usage()
    output, errors = generator.communicate()
    if generator.returncode:
        sys.exit(f"{case} failed on {server.processes[0].args[0]}:\n{progress}{errors}{output}")
    report = json.loads(output)
    sample = Sample(
        p50_ms=report["latency_ms"]["p50"],
        p99_ms=report["latency_ms"]["p99"],
        per_second=report["delivered_per_second"],
        is_generator_limited=report["generator_cpu_seconds"] > GENERATOR_PART_MAX * report["measured_seconds"],
    )
    return add_cpu(sample, before, after, report["delivered"])


def compute_ratio(results: Results, case: str, hub: str) -> float:
    return results.median(case, hub, "cpu_us") / results.median(case, "mosquitto", "cpu_us")


def print_cases(results: Results) -> None:
    programs = [*results.hubs, "mosquitto"]
    header = ["case", *(f"{name}, µs" for name in programs), *(f"{hub} / mosquitto" for hub in results.hubs)]
    lines = []
    for case, samples in results.samples.items():
        cells = [case, *(format_number(results.median(case, name, "cpu_us")) for name in programs)]
        cells += [f"{compute_ratio(results, case, hub):.2f}" for hub in results.hubs]
        for name in programs:
            mark = "*" * any(sample.is_generator_limited for sample in samples[name])
            cells.append(format_number(results.median(case, name, "per_second")) + mark)
        lines.append(cells)
    print_markdown(header + [f"{name}, per second" for name in programs], lines)


def compare_topics(options: argparse.Namespace, hubs: dict[str, list[str]]) -> None:
    """`hubs` has the name and the command of each hub. Only the last one must meet the limit."""
    if not MOSQUITTO:
        sys.exit("mosquitto not found; run: sudo apt-get install mosquitto")
    # mosquitto does not raise its own limit.
    _, files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files, files))
    programs = [
        ("mosquitto", TopicsMosquitto),
        *((name, partial(Hub, command=[*command, HUB_FLAG])) for name, command in hubs.items()),
    ]
    results = Results(list(hubs))
    for case in options.cases:
        for run in range(options.runs):
            # Every second run has the reverse order, so that a drift of the machine favors no program.
            for name, create in programs[:: (-1) ** run]:
                with start(create, 1) as server, run_neighbor(server) if options.neighbor else nullcontext():
                    sample = measure_case(server, case, options)
                results.samples.setdefault(case, {}).setdefault(name, []).append(sample)
                show(f"run {run + 1} of {options.runs}, {case}, {name}: {describe(sample)}")
    print_cases(results)
    version = subprocess.run([MOSQUITTO, "-h"], capture_output=True, text=True, check=False).stdout.splitlines()[0]
    sessions = "persistent" if options.persistent else "clean"
    print(LEGEND.format(runs=options.runs, sessions=sessions, size=PAYLOAD_BYTES, version=version))
    if options.threads:
        print_threads(results)
    if missed := [case for case in options.cases if compute_ratio(results, case, results.hubs[-1]) > RATIO_MAX]:
        sys.exit(f"limit missed: more than {RATIO_MAX} times the CPU time of mosquitto in {', '.join(missed)}")
