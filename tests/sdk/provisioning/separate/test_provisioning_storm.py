"""A whole series registers through one group, while the leading node is killed. `tests/sdk/provisioning/storm` runs this."""

import asyncio
import multiprocessing
import os
import re
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from enrollments import Enrollment, ironhub
from hub import Hub
from mqtt import Mqtt

DEVICES = int(os.environ.get("STORM_DEVICES", "100000"))
KILLS = int(os.environ.get("STORM_KILLS", "3"))
RATE = int(os.environ.get("STORM_RATE", "200"))
CONNECTIONS = int(os.environ.get("STORM_CONNECTIONS", "500"))


class Storm:
    """Each device opens its own TLS connection, and comes back when the hub has told it to."""

    def __init__(self, group):
        self.group = group
        self.context = group.device().context
        # The curve of most devices. The default depends on the machine, and P-384 would cost more than the registration.
        self.context.set_ecdh_curve("prime256v1")
        self.connections = asyncio.Semaphore(CONNECTIONS)
        self.states = {}
        self.retries = Counter()

    async def attempt(self, device):
        """Returns the seconds until the next attempt, or None if the device is assigned."""
        client = None
        try:
            client = await device.connect(self.context)
            topic, body = await client.ask_to_register()
            if body.get("status") == "assigning":
                topic, body = await client.poll(body)
        except (OSError, AssertionError):
            self.retries["connection lost"] += 1
            return 1
        finally:
            if client:
                client.writer.close()
        if body.get("status") == "assigned":
            self.states[device.id] = body["registrationState"]["deviceId"]
            return None
        seconds = re.search(r"&retry-after=(\d+)$", topic)
        assert seconds, f"{device.id} was refused without a time to retry: {topic} {body}"
        self.retries[body["errorCode"]] += 1
        return int(seconds[1])

    async def register(self, device):
        """The caller has acquired a connection."""
        while True:
            seconds = await self.attempt(device)
            self.connections.release()
            if seconds is None:
                return
            await asyncio.sleep(seconds)
            await self.connections.acquire()

    async def run(self, names):
        # Real devices have their own processors, so this thread must not take one from the hub.
        os.sched_setscheduler(0, os.SCHED_IDLE, os.sched_param(0))
        async with asyncio.TaskGroup() as tasks:
            for name in names:
                await self.connections.acquire()
                tasks.create_task(self.register(self.group.device(name)))


def measure_telemetry(device, samples):
    """Runs in its own process, so that the storm does not delay the measurement. Records the start and the duration of messages."""

    async def run():
        while True:
            try:
                client = await Mqtt.connect(device)
                while True:
                    start = time.monotonic()
                    await client.send_acked(device.topic, "telemetry")
                    samples.put((start, time.monotonic() - start))
                    await asyncio.sleep(0.02)
            except (OSError, AssertionError):
                await asyncio.sleep(0.2)

    asyncio.run(run())


def describe_times(times):
    times = sorted(times)
    return ", ".join(
        f"{name} {1000 * times[int(part * (len(times) - 1))]:.1f} ms" for name, part in (("median", 0.5), ("p99", 0.99))
    )


def cpu_seconds(node):
    fields = Path(f"/proc/{node.process.pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def list_devices(hub):
    return Counter(line.split("\t")[0] for line in ironhub(hub, "device", "list").stdout.splitlines())


async def test_each_device_has_one_identity(tmp_path, capsys):
    hub = Hub(tmp_path / "data", tmp_path / "hub.log", "--provisioning-registrations-per-second", str(RATE))
    samples = multiprocessing.Queue()
    sender = None
    try:
        hub.start()
        sender = multiprocessing.Process(target=measure_telemetry, args=(hub.device("bystander"), samples), daemon=True)
        sender.start()
        storm = Storm(Enrollment(hub, group=True, initialTwin={"tags": {"series": "a"}}))
        names = [f"sn-{number:06}" for number in range(DEVICES)]
        await asyncio.sleep(15)

        cpu = -sum(map(cpu_seconds, hub.nodes))
        start = time.monotonic()
        running = asyncio.get_running_loop().run_in_executor(ThreadPoolExecutor(1), asyncio.run, storm.run(names))
        first_kill = None
        for kill in range(1, KILLS + 1):
            while len(storm.states) < DEVICES * kill // (KILLS + 1) and not running.done():
                await asyncio.sleep(0.1)
            first_kill = first_kill or time.monotonic()
            cpu += sum(map(cpu_seconds, hub.nodes))
            await asyncio.to_thread(hub.kill)
            cpu -= sum(cpu_seconds(node) for node in hub.nodes if node.alive())
            await asyncio.to_thread(hub.start)
        await running
        end = time.monotonic()
        cpu += sum(map(cpu_seconds, hub.nodes))

        assert storm.states == {name: name for name in names}
        assert list_devices(hub) == Counter([*names, "bystander"])
        registrations = ironhub(hub, "enrollment", "registration", "list").stdout.splitlines()
        assert sorted(line.split("\t")[2] for line in registrations) == names
        times = [samples.get() for _ in range(samples.qsize())]
        with capsys.disabled():
            print(
                f"\n{DEVICES} devices, {len(hub.nodes)} nodes, {KILLS} kills: {DEVICES / (end - start):.0f} registrations per second"
                f" with a limit of {RATE} on each node, {1000 * cpu / DEVICES:.2f} ms of the hub's CPU for each, including TLS"
            )
            print(f"retries: {dict(storm.retries)}")
            print(f"telemetry before the storm: {describe_times(took for at, took in times if at < start)}")
            print(
                f"telemetry until the first kill: {describe_times(took for at, took in times if start <= at < (first_kill or end))}"
            )
    finally:
        if sender:
            sender.kill()
        hub.stop()
