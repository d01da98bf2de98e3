"""Starts the programs that scripts/costs measures, and reads their use of CPU and disk."""

import contextlib
import json
import os
import resource
import secrets
import shutil
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
TARGET = Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target"))
IRONHUB = os.environ.get("IRONHUB_BIN") or str(TARGET / "production/ironhub")
LOADTEST = os.environ.get("IRONHUB_LOADTEST") or (
    shutil.which(TARGET / "production/ironhub-loadtest") or TARGET / "release/ironhub-loadtest"
)
MOSQUITTO = shutil.which("mosquitto") or shutil.which("/usr/sbin/mosquitto")
PORTS = {"mqtt": 1883, "mqtts": 8883, "amqps": 5671, "https": 443, "admin": 9600}
PARTITIONS = 32
WAIT_SECONDS_MAX = 120
# A server has no flush or compaction left if it writes less than this in this time.
QUIET_BYTES = 1_000_000
QUIET_SECONDS = 2


@dataclass(frozen=True)
class ThreadUsage:
    name: str
    cpu_seconds: float
    # Voluntary context switches.
    wakeups: int


@dataclass(frozen=True)
class Usage:
    """The totals of all processes of a server at one moment."""

    time: float
    # Includes threads that have ended.
    cpu_seconds: float
    threads: dict[int, ThreadUsage]


def read_field(path: Path, name: str) -> int:
    return int(path.read_text().split(f"\n{name}:")[1].split()[0])


def read_cpu_seconds(pid: int) -> float:
    # The clock of clock_getcpuclockid(3), which Python lacks. /proc/PID/stat has a resolution of only 10 ms.
    return time.clock_gettime((~pid << 3) | 2)


def read_threads(pids: list[int]) -> dict[int, ThreadUsage]:
    threads = {}
    for task in (task for pid in pids for task in Path(f"/proc/{pid}/task").iterdir()):
        # The thread may have ended.
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            threads[int(task.name)] = ThreadUsage(
                name=(task / "comm").read_text().strip().rstrip("0123456789-:"),
                cpu_seconds=int((task / "schedstat").read_text().split()[0]) / 1e9,
                wakeups=read_field(task / "status", "voluntary_ctxt_switches"),
            )
    return threads


class Server:
    """The processes of an MQTT broker. Node k listens on 127.0.0.(10 + k)."""

    def __init__(self, directory: Path, nodes: int):
        self.directory = directory
        self.addresses = [f"127.0.0.{10 + number}" for number in range(1, nodes + 1)]
        self.processes: list[subprocess.Popen] = []
        self.pids: list[int] = []
        self.written_at_start = 0
        # Acknowledged messages since the start.
        self.messages = 0

    def start(self) -> None:
        raise NotImplementedError

    def access_options(self, registers_devices: bool) -> list[str]:
        """Returns the options with which the load generator logs in."""
        return ["--no-auth"]

    def spawn(self, command: list) -> None:
        with open(self.directory / f"{len(self.processes) + 1}.log", "w") as log:
            self.processes.append(subprocess.Popen(command, stdout=log, stderr=log))
        self.pids.append(self.processes[-1].pid)

    def wait_until(self, condition: Callable[[], bool], failure: str) -> None:
        deadline = time.monotonic() + WAIT_SECONDS_MAX
        while not condition():
            if time.monotonic() > deadline or any(process.poll() is not None for process in self.processes):
                logs = (f"{log.name}:\n{log.read_text()[-2000:]}" for log in sorted(self.directory.glob("*.log")))
                sys.exit("\n".join([failure, *logs]))
            time.sleep(0.1)

    def read_usage(self) -> Usage:
        return Usage(time.monotonic(), sum(map(read_cpu_seconds, self.pids)), read_threads(self.pids))

    def read_written_bytes(self) -> int:
        return sum(read_field(Path(f"/proc/{pid}/io"), "write_bytes") for pid in self.pids)

    def is_disk_quiet(self) -> bool:
        before = self.read_written_bytes()
        time.sleep(QUIET_SECONDS)
        return self.read_written_bytes() - before < QUIET_BYTES

    def stop_and_count_written_bytes(self) -> int:
        """Stops a single node. The result includes its remaining compactions and its last flush."""
        (process,) = self.processes
        self.wait_until(self.is_disk_quiet, "the server did not stop writing")
        # `ru_oublock` is the final `write_bytes` of /proc/PID/io, in blocks of 512 bytes.
        before = resource.getrusage(resource.RUSAGE_CHILDREN).ru_oublock
        process.terminate()
        process.wait(WAIT_SECONDS_MAX)
        return 512 * (resource.getrusage(resource.RUSAGE_CHILDREN).ru_oublock - before) - self.written_at_start


class Hub(Server):
    """A new hub with balanced leaders."""

    def __init__(self, directory: Path, nodes: int, command: Sequence[str] = (IRONHUB,), partitions: int = PARTITIONS):
        """`command` is the program, followed by further flags of `ironhub serve`."""
        super().__init__(directory, nodes)
        self.program, *self.flags = command
        self.partitions = partitions

    def start(self) -> None:
        token = self.directory / "join-token"
        token.write_text(secrets.token_hex(20))
        for number, address in enumerate(self.addresses, 1):
            command = [
                self.program,
                "serve",
                f"--data-dir={self.directory}/{number}",
                f"--hub-partitions={self.partitions}",
                *self.flags,
            ]
            command += [f"--{name}-listen={address}:{port}" for name, port in PORTS.items()]
            if len(self.addresses) > 1:
                command += [
                    f"--node-id={number}",
                    f"--advertise={address}",
                    f"--cluster-listen={address}:7400",
                    f"--join-token-file={token}",
                    "--join=" + ",".join(f"{other}:7400" for other in self.addresses),
                ]
            self.spawn(command)
        self.wait_until(self.is_ready, "the hub did not become ready with balanced leaders")

    def is_ready(self) -> bool:
        try:
            for address in self.addresses:
                urllib.request.urlopen(f"http://{address}:9600/health/ready", timeout=10).close()
            with urllib.request.urlopen(f"http://{self.addresses[0]}:9600/cluster", timeout=10) as response:
                leaders = [node["leaders"] for node in json.load(response)["nodes"]]
        except OSError:
            return False
        is_complete = len(leaders) == len(self.addresses) and sum(leaders) >= self.partitions
        return is_complete and max(leaders) - min(leaders) <= 1

    def access_options(self, registers_devices: bool) -> list[str]:
        return [f"--data-dir={self.directory}/1", *(["--create"] if registers_devices else [])]

    def call(self, arguments: str) -> dict:
        """Runs the load generator. Errors of single operations are part of its result."""
        command = [
            LOADTEST,
            *arguments.split(),
            "--json",
            f"--data-dir={self.directory}/1",
            "--pid=" + ",".join(map(str, self.pids)),
            "--host=" + ",".join(self.addresses),
        ]
        done = subprocess.run(command, capture_output=True, text=True, check=False)
        return json.loads(done.stdout or sys.exit(f"{arguments}: {done.stderr}"))

    def run(self, work: str, seconds: int) -> dict:
        warmup = "" if "--warmup" in work else "--warmup 1"
        return self.call(f"run {work} --create --duration {seconds} {warmup}")["runs"][0]


class Floor(Server):
    """floor.c with a log writer thread and spread leaders, like the hub."""

    def __init__(self, directory: Path, nodes: int, program: Path):
        super().__init__(directory, nodes)
        self.program = program

    def start(self) -> None:
        nodes = len(self.addresses)
        replication = ["-n", str(nodes), "-g", str(PARTITIONS)] if nodes > 1 else []
        process = subprocess.Popen([self.program, "-d", self.directory, "-t", *replication], stdout=subprocess.PIPE)
        self.processes.append(process)
        line = process.stdout.readline() or sys.exit("the floor did not start")
        self.pids = [int(pid) for pid in line.split(b",")]


def compile_floor(directory: Path) -> Path:
    if not shutil.which("cc"):
        sys.exit("cc not found; run: scripts/setup")
    program = directory / "floor"
    source = Path(__file__).with_name("floor.c")
    subprocess.run(["cc", "-O2", "-march=native", "-pthread", "-o", program, source], check=True)
    return program


class Mosquitto(Server):
    """Keeps each message in memory for an offline subscriber, as in `ironhub-loadtest compare`."""

    def start(self) -> None:
        configuration = self.directory / "mosquitto.conf"
        # `user root` only prevents a change to a user who does not exist in the namespace.
        configuration.write_text(
            "user root\nallow_anonymous true\npersistence false\nmax_queued_messages 0\nset_tcp_nodelay true\n"
            f"connection_messages false\nlistener {PORTS['mqtt']} {self.addresses[0]}\n"
        )
        self.spawn([MOSQUITTO, "-c", configuration])
        self.wait_until(self.subscribe, "mosquitto did not start")

    def subscribe(self) -> bool:
        command = f"mosquitto_sub -h {self.addresses[0]} -i keeper -c -q 1 -t devices/+/messages/events/# -E"
        return subprocess.run(command.split(), capture_output=True, timeout=10, check=False).returncode == 0


@contextlib.contextmanager
def start(create: Callable[[Path, int], Server], nodes: int, parent: Path | None = None) -> Iterator[Server]:
    """Runs a new server in a temporary directory, by default under TMPDIR."""
    # The disk may still be busy with the files of the previous server.
    os.sync()
    with tempfile.TemporaryDirectory(dir=parent) as directory:
        server = create(Path(directory), nodes)
        try:
            server.start()
            server.written_at_start = server.read_written_bytes()
            yield server
        finally:
            for process in server.processes:
                process.kill()
                # The other nodes of the floor share its pipe, so this also waits for them.
                process.communicate()
