"""The course of `tests/cluster/million`. Its processes end with their namespace."""

import json
import os
import re
import secrets
import statistics
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from hub import HubFiles
from measure_load import find_loadtest
from measurements import memory, show
from network import Network
from three_nodes import Node, write_token
from waiting import until

NODES, AGENTS, KILLED = 5, 4, 2
DEVICE_BYTES_MAX = 8000
# The memory of an idle TLS connection without its device (docs/reference/measurements.md).
TLS_BYTES = 6000
# By protocol: the share of the devices, the devices of a connection, and the share of --connect-rate.
FLEETS = {"mqtt": (0.06, 1, 0.25), "amqp": (0.02, 200, 0.1), "gateway": (0.92, 2000, 1)}
# Commands, and their times as parts of the duration. A file asks this program to do something.
KILL = 0.05
STEPS = [
    (0.005, "touch steady"),
    (0.03, "touch before-changes && ironhub policy create reader --rights RegistryRead >/dev/null"),
    (0.034, "ironhub policy renew-key iothubowner --key secondary >/dev/null"),
    (0.038, "touch open-console"),
    (KILL, f"touch kill-{KILLED}"),
    (0.25, f"touch start-{KILLED}"),
    (0.29, f"touch start-{NODES + 1}"),
    (0.35, "touch doubling && ironhub partition double --to 64 && touch doubled"),
    (0.52, """ironhub rollout create all --where '*' --desired '{"interval":300}' >/dev/null"""),
    (0.99, "touch end"),
]
# The requests of the console's pages whose work could grow with the number of devices.
PAGES = [
    "/status",
    "/status/history",
    "/devices?top=50",
    "/deviceLog",
    "/messages",
    "/statistics/devices",
    "/statistics/service",
]
QUERIES = [
    "SELECT * FROM devices",
    "SELECT COUNT() AS devices FROM devices WHERE connectionState = 'Connected'",
    "SELECT * FROM devices WHERE properties.reported.missing = 1",
]


def describe_scenario(options):
    seconds = round(60 * options.minutes)
    loads = []
    for protocol, (share, multiplex, speed) in FLEETS.items():
        devices = round(share * options.devices)
        fleet = {
            "name": protocol,
            "scenario": "telemetry",
            "protocol": protocol,
            "devices": devices,
            "multiplex": multiplex,
        }
        rates = {"rate": round(devices / options.interval, 2), "connect_rate": speed * options.connect_rate}
        rates["reconnect_rate"] = share * options.reconnect_rate
        loads.append({**fleet, **rates, "subscribe": True, "offline": "skip"})
    loads += [
        {"scenario": name, "target": fleet, "rate": 5}
        for name in ("twin-desired", "methods", "c2d")
        for fleet in FLEETS
    ]
    loads.append({"scenario": "consumers"})
    # `check` permits errors only around the kill.
    head = {
        "name": f"{options.devices:,} devices",
        "duration": seconds,
        "timeout": 30,
        "thresholds": ["max<5s", "errors<20%"],
    }
    tables = [("", head), *(("[[load]]", load) for load in loads)]
    tables += [("[[command]]", {"at": round(part * seconds), "run": command}) for part, command in STEPS]
    return "\n".join(
        f"{name}\n" + "".join(f"{key} = {json.dumps(value)}\n" for key, value in keys.items()) for name, keys in tables
    )


class Million(HubFiles):
    def __init__(self, options):
        self.options, self.folder = options, options.dir.resolve()
        (self.folder / "requests").mkdir(parents=True)
        self.network = Network(NODES + 1)
        self.nodes = [self.create_node(number) for number in self.network.addresses]
        self.data = self.nodes[0].data
        self.samples = {}
        self.console = self.unfinished_doubling = None
        os.environ["IRONHUB_DATA_DIR"] = str(self.data)
        os.environ["IRONHUB_LOADTEST_SECRET"] = secrets.token_hex(16)
        # A backtrace for each of 200,000 lost connections would stop the agents for seconds.
        os.environ["RUST_LIB_BACKTRACE"] = "0"
        os.environ["PATH"] = f"{Path(os.environ['IRONHUB_BIN']).parent}:{os.environ['PATH']}"

    def create_node(self, number):
        data, token = self.folder / f"node{number}", write_token(self.folder)
        node = Node(
            number, self.network.addresses, data, f"{data}.log", "--hub-partitions", "32", token=token, founders=NODES
        )
        node.prefix = self.network.prefix(number)
        return node

    def is_settled(self):
        time.sleep(1)
        return subprocess.run(["ironhub", "cluster", "status"], capture_output=True, check=False).returncode == 0

    def play(self):
        """Returns the problems."""
        show("starting the nodes")
        for node in self.nodes[:NODES]:
            node.start(wait=False)
        until(lambda: all(node.ready() for node in self.nodes[:NODES]) and self.is_settled(), "the hub starts", 300)
        self.sample("empty")
        coordinator = self.start_load()
        while coordinator.poll() is None:
            time.sleep(0.1)
            for request in (self.folder / "requests").iterdir():
                request.unlink()
                self.carry_out(request.name)
        (run,) = json.loads((self.folder / "report.json").read_text())["runs"]
        problems = list(self.check(run))
        (self.folder / "summary.json").write_text(json.dumps({"problems": problems, "samples": self.samples}, indent=1))
        return problems

    def start_load(self):
        policy = subprocess.check_output(
            ["ironhub", "policy", "create", "adapters", "--rights", "GatewayConnect"], text=True
        )
        os.environ["IRONHUB_GATEWAY"] = re.search(r"HostName=\S+", policy)[0]
        hosts = ",".join(node.address for node in self.nodes[:NODES])
        agents = [f"127.0.0.1:{7600 + number}" for number in range(AGENTS)]
        for address in agents:
            subprocess.Popen([find_loadtest(), "agent", "--listen", address, "--data-dir", self.data, "--host", hosts])
        (self.folder / "scenario.toml").write_text(describe_scenario(self.options))
        command = [
            find_loadtest(),
            "run",
            "../scenario.toml",
            "--create",
            "--agents",
            ",".join(agents),
            "--agent-wait",
            "60",
        ]
        command += ["--metrics", hosts, "--html", "../report.html", "--output", "../report.json"]
        return subprocess.Popen(command, cwd=self.folder / "requests")

    def carry_out(self, request):
        match request.split("-"):
            case ["kill", number]:
                self.nodes[int(number) - 1].kill()
            case ["start", number]:
                self.nodes[int(number) - 1].start(wait=False)
            case ["doubled"]:
                self.unfinished_doubling = self.request("GET", "/cluster").json["doubling"]
            case ["open", "console"]:
                self.console = ThreadPoolExecutor().submit(self.open_console)
        self.sample(request)

    def request(self, *request):
        registry = self.registry
        registry.address, registry.context.check_hostname = self.nodes[0].address, False
        return registry.request(*request)

    def count_connected(self):
        time.sleep(1)
        return self.request("GET", "/statistics/service").json.get("connectedDeviceCount")

    def open_console(self):
        """Returns the requests that have failed."""
        failed = []
        for request in [("GET", page) for page in PAGES] + [
            ("POST", "/devices/query", {"query": query}) for query in QUERIES
        ]:
            start = time.monotonic()
            answer = self.request(*request)
            show(f"{request}: {answer.status} after {time.monotonic() - start:.1f} s")
            failed += [f"{request}: {answer.text}"] * (answer.status != 200)
        return failed

    def sample(self, name):
        nodes = [node for node in self.nodes if node.alive()]
        metrics = "\n".join(node.admin("/metrics")[1] for node in nodes)
        sample = self.samples[name] = {
            "seconds": round(time.monotonic(), 1),
            "connected": sum_metric(metrics, "ironhub_devices_connected"),
            "configured": sum_metric(metrics, 'ironhub_configurations_twins_total{result="done"}'),
            "memory": [memory(node) for node in nodes],
            "cpu_seconds": [round(read_cpu_seconds(node), 1) for node in nodes],
            "traffic": self.network.count_bytes(),
            "disk": {part: measure_folders(node.data / part for node in nodes) for part in ("state", "events", "log")},
        }
        growth = sum(sample["memory"]) - len(nodes) * statistics.mean(self.samples["empty"]["memory"])
        sample["device_bytes"] = max(0, round(growth / self.options.devices - FLEETS["mqtt"][0] * TLS_BYTES))
        show(f"{name}: {sample}")

    def check(self, run):
        yield from (
            f"{one['subject']}: {one['rule']}, found {one['found']}"
            for one in run["verdict"]["checks"]
            if not one["passed"]
        )
        yield from self.console.result()
        if self.unfinished_doubling:
            yield f"the command has ended before the doubling: {self.unfinished_doubling}"
        # One of five attempts goes to the killed node.
        returning = self.options.devices / (NODES - 1) / self.options.reconnect_rate + 45
        killed_at = round(KILL * 60 * self.options.minutes)
        for load in run["loads"]:
            name = load["load"]["name"]
            for address, count in load["disconnects"].items():
                if not address.startswith(f"{self.nodes[KILLED - 1].address}:"):
                    yield f"{name}: {address} has disconnected {count} devices"
            failing = [point["second"] for point in load["timeline"] if point["errors"]]
            if seconds := [second for second in failing if not 0 <= second - killed_at <= returning]:
                yield f"{name}: errors in the seconds {seconds[:10]}"
        for name in ("steady", "end"):
            if (connected := self.samples[name]["connected"]) != self.options.devices:
                yield f"{name}: {connected} devices are connected"
            if (size := self.samples[name]["device_bytes"]) > DEVICE_BYTES_MAX:
                yield f"{name}: a device needs {size} bytes"
        # All devices have left at once.
        until(lambda: self.count_connected() == 0 and self.is_settled(), "all disconnects are stored", 600)
        status = until(self.nodes[0].status, "the status")
        if status["doubling"] or len(status["partitions"]) != 65 or not status["nodes"][NODES]["leaders"]:
            yield "the doubling or the join has not ended"
        if subprocess.run(["ironhub", "cluster", "verify"], stdout=subprocess.DEVNULL, check=False).returncode:
            yield "the replicas differ"


def sum_metric(metrics, name):
    return round(sum(map(float, re.findall(rf"^{re.escape(name)} (\S+)", metrics, re.MULTILINE))))


def read_cpu_seconds(node):
    """Includes the threads that have ended."""
    fields = Path(f"/proc/{node.process.pid}/stat").read_text().split()
    return (int(fields[13]) + int(fields[14])) / os.sysconf("SC_CLK_TCK")


def measure_folders(folders):
    return int(subprocess.run(["du", "-scB1", *folders], capture_output=True, check=False).stdout.split()[-2])
