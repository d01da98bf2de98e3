"""`tests/cluster/measure scaling` and `join`: what further nodes gain, and what it costs to add one."""

import contextlib
import json
import math
import os
import signal
import statistics
import subprocess
import time
from collections import defaultdict
from pathlib import Path

from measure_load import find_loadtest
from measurements import directory, limit_cpu, memory, show
from network import Network
from three_nodes import Node, write_token
from waiting import until

PARTITIONS = 36
CONNECTIONS_PER_NODE = 100
IDLE_SECONDS = 4
# The rate of a hub by that of three nodes.
SPEED_UPS_MIN = {6: 1.6, 9: 2.2}
CONTROL = "three hubs of 3"


class Hub:
    """Nodes in three zones. They use plain directories, because the CPU time of a loop device counts for no quota."""

    def __init__(self, stack, network, numbers, *flags):
        self.stack, self.network, self.flags = stack, network, flags
        self.folder = Path(stack.enter_context(directory()))
        self.addresses = {number: network.addresses[number] for number in numbers}
        self.nodes = []
        for number in numbers:
            self.add(number, zone=f"zone{number % 3}")

    def add(self, number, zone):
        addresses = {**self.addresses, number: self.network.addresses[number]}
        flags = (*self.flags, "--hub-partitions", str(PARTITIONS), "--zone", zone)
        data = self.folder / str(number)
        node = Node(number, addresses, data, f"{data}.log", *flags, token=write_token(self.folder))
        node.prefix = self.network.prefix(number)
        node.start(wait=False)
        self.stack.callback(node.kill)
        self.nodes.append(node)

    def is_settled(self):
        time.sleep(0.3)
        status = all(node.ready() for node in self.nodes) and self.nodes[0].status()
        if not status or len(status["nodes"]) < len(self.nodes) or status["moves"]["replicas"]:
            return False
        leaders = [node["leaders"] for node in status["nodes"]]
        return all(node["state"] == "up" for node in status["nodes"]) and min(leaders) >= max(1, max(leaders) - 1)

    def settle(self, limit=180):
        until(self.is_settled, lambda: f"balanced replicas and leaders: {self.nodes[0].status()}", limit)

    def start_loadtest(self, *arguments):
        command = [find_loadtest(), *arguments, "--json", "--data-dir", self.nodes[0].data]
        command += ["--host", ",".join(self.addresses.values())]
        return subprocess.Popen(list(map(str, command)), stdout=subprocess.PIPE, stderr=subprocess.PIPE)

    def start_telemetry(self, seconds, *arguments):
        pids = ",".join(str(node.process.pid) for node in self.nodes)
        load = ("telemetry", "--protocol", "mqtt-tcp", "--devices", CONNECTIONS_PER_NODE * len(self.addresses))
        return self.start_loadtest("run", *load, "--create", "--duration", seconds, "--pid", pids, *arguments)


def read_report(process):
    output, errors = process.communicate()
    assert process.returncode == 0, (errors, output[-3000:])
    return json.loads(output)


def read_cpu_seconds(node):
    total = 0
    for thread in Path(f"/proc/{node.process.pid}/task").iterdir():
        with contextlib.suppress(OSError):
            total += int((thread / "schedstat").read_text().split()[0])
    return total / 1e9


def measure_events(node):
    return sum(file.stat().st_size for file in (node.data / "events").rglob("*") if file.is_file())


def measure_idle(network, nodes):
    """The median leaves out the system leader."""
    before, traffic = [read_cpu_seconds(node) for node in nodes], network.count_bytes()
    time.sleep(IDLE_SECONDS)
    shares = [100 * (read_cpu_seconds(node) - start) / IDLE_SECONDS for node, start in zip(nodes, before)]
    return {
        "idle_cpu_percent": statistics.median(shares),
        "idle_cpu_percent_max": max(shares),
        "idle_memory_mb": statistics.median(map(memory, nodes)) / 1e6,
        "idle_traffic_kb_per_second": (network.count_bytes() - traffic) / len(nodes) / IDLE_SECONDS / 1e3,
    }


def run_round(network, layout, options):
    """Saturates one or more new hubs at the same time. Returns the figures, and the report of the first hub's load."""
    with contextlib.ExitStack() as stack:
        groups = [stack.enter_context(limit_cpu(options.cores, options.period)) for numbers in layout for _ in numbers]
        assert all(groups), "this machine permits no control group with a CPU quota"
        # A node that starts with the quota chooses this number of workers. It gets the quota later, to start faster.
        hubs = [Hub(stack, network, numbers, "--workers", str(math.ceil(options.cores))) for numbers in layout]
        nodes = [node for hub in hubs for node in hub.nodes]
        for hub in hubs:
            hub.settle()
            read_report(hub.start_telemetry(1, "--rate", 10, "--warmup", 0))
        time.sleep(2)
        figures = measure_idle(network, nodes)
        for node, group in zip(nodes, groups, strict=True):
            Path(group, "cgroup.procs").write_text(str(node.process.pid))
        traffic, cpu = network.count_bytes(), sum(map(read_cpu_seconds, nodes))
        runs = [read_report(load)["runs"][0] for load in [hub.start_telemetry(options.seconds) for hub in hubs]]
        messages = sum(point["completed"] for run in runs for point in run["loads"][0]["timeline"])
        figures |= {
            "messages_per_second": sum(run["loads"][0]["per_second"] for run in runs),
            "cpu_us_per_message": (sum(map(read_cpu_seconds, nodes)) - cpu) / messages * 1e6,
            "memory_mb": statistics.median(map(memory, nodes)) / 1e6,
            "traffic_bytes_per_message": (network.count_bytes() - traffic) / messages,
        }
        stored = list(map(measure_events, nodes))
        figures["share_of_events_max"] = min(3, len(nodes)) * max(stored) / max(1, sum(stored))
        return figures, runs[0]


def scaling(options):
    layouts = {count: [range(1, count + 1)] for count in sorted({3, *options.nodes})}
    if 9 in layouts:
        # Shows which speed-up the machine permits.
        layouts[CONTROL] = [range(1, 4), range(4, 7), range(7, 10)]
    rounds = defaultdict(list)
    with contextlib.closing(Network(max(3, *options.nodes))) as network:
        for _ in range(options.rounds):
            for name, layout in layouts.items():
                figures, run = run_round(network, layout, options)
                rounds[name].append((figures, run))
                show(f"{name}: " + ", ".join(f"{figure} {value:.2f}" for figure, value in figures.items()))
    result = {
        name: {figure: round(statistics.median(one[figure] for one, _ in runs), 2) for figure in runs[0][0]}
        for name, runs in rounds.items()
    }
    for figures in result.values():
        figures["speed_up"] = round(figures["messages_per_second"] / result[3]["messages_per_second"], 2)
    if options.svg:
        plot(rounds, options.svg)
    passed = all(figures["speed_up"] >= SPEED_UPS_MIN.get(name, 0) for name, figures in result.items())
    return {"passed": passed, "cores": options.cores, "period_ms": options.period, "nodes": result}


def plot(rounds, path):
    """Plots the median run of each number of nodes."""
    runs = [
        sorted(runs, key=lambda run: run[0]["messages_per_second"])[len(runs) // 2][1] | {"sweep": ["nodes", str(name)]}
        for name, runs in rounds.items()
        if name != CONTROL
    ]
    command = [find_loadtest(), "report", "/dev/stdin", "--svg", path]
    subprocess.run(command, input=json.dumps({"runs": runs}), text=True, stdout=subprocess.DEVNULL, check=True)


def fill(hub, options):
    show(f"registering {options.devices} devices")
    lines = (json.dumps({"id": f"load-{number}", "importMode": "create"}) for number in range(options.devices))
    command = [os.environ["IRONHUB_BIN"], "import", "-", "--data-dir", hub.nodes[0].data]
    subprocess.run(command, input="\n".join(lines), text=True, stdout=subprocess.DEVNULL, check=True)
    show(f"storing {options.stored} GB of events")
    size = 4000
    amount = ("--messages", int(options.stored * 1e9 / size), "--size", size, "--duration", 3600)
    read_report(hub.start_loadtest("d2c", "--devices", 2000, "--create", "--window", 1, *amount))


def join(options):
    with contextlib.ExitStack() as stack:
        network = stack.enter_context(contextlib.closing(Network(4)))
        hub = Hub(stack, network, range(1, 4))
        hub.settle()
        fill(hub, options)
        hub.settle()

        def start_load(seconds):
            return hub.start_loadtest(
                "d2c", "--devices", 500, "--rate", options.rate, "--warmup", 2, "--duration", seconds
            )

        # The first run lets the compactions of the import end.
        read_report(start_load(options.seconds))
        traffic = network.count_bytes()
        before = read_report(start_load(options.seconds))
        usual_traffic = (network.count_bytes() - traffic) / (options.seconds + 2)
        stored = sum(map(measure_events, hub.nodes))
        show("adding node 4")
        start = time.monotonic()
        hub.add(4, zone="zone4")
        until(
            lambda: time.sleep(0.3) or any(one["learners"] for one in hub.nodes[0].status()["partitions"][1:]),
            "a move",
            120,
        )
        load, moving, traffic = start_load(3600), time.monotonic(), network.count_bytes()
        hub.settle(limit=3500)
        end, traffic = time.monotonic(), network.count_bytes() - traffic
        load.send_signal(signal.SIGINT)
        output, errors = load.communicate()
        assert output, (load.returncode, errors)
        during = json.loads(output)
        until(
            lambda: (
                time.sleep(1) or sum(map(measure_events, hub.nodes[:3])) < stored - 0.5 * measure_events(hub.nodes[3])
            ),
            "free space on the old nodes",
            300,
        )
        return {
            "passed": not during["errors"],
            "seconds": round(end - start),
            "seconds_of_moves": round(end - moving),
            "traffic_of_moves_gb": round((traffic - usual_traffic * (end - moving)) / 1e9, 2),
            "replicas": [node["replicas"] for node in hub.nodes[0].status()["nodes"]],
            "events_gb": [round(measure_events(node) / 1e9, 2) for node in hub.nodes],
            "puback_ms_before": before["latency_ms"],
            "puback_ms_during_moves": during["latency_ms"],
            "errors": during["errors"],
        }
