"""A node stays within a memory limit of the kernel, with the settings of its allocator that users get (docs/reference/limits.md)."""

import asyncio
import os
import struct
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

import pytest

from hub import OneNodeHub
from mqtt import Mqtt
from raw_kafka import FETCH, Kafka

pytestmark = pytest.mark.one_node("the limit is that of one process")

MIB = 1024 * 1024
CONTAINER_BYTES = 512 * MIB
# Four fifths, which the hub derives from the limit of the kernel.
NODE_BYTES = CONTAINER_BYTES // 5 * 4
PARTITIONS = 4


def create_control_group():
    """Returns a new group below that of this process, which limits the memory of its members."""
    groups = dict(line.split(":", 2)[1:] for line in Path("/proc/self/cgroup").read_text().splitlines())
    root, own, file = ("/memory", "memory", "memory.limit_in_bytes") if "memory" in groups else ("", "", "memory.max")
    group = Path(f"/sys/fs/cgroup{root}{groups[own]}/ironhub-test-{os.getpid()}")
    group.mkdir()
    try:
        (group / file).write_text(str(CONTAINER_BYTES))
    except OSError:
        group.rmdir()
        raise
    return group


@pytest.fixture
def limited_hub(tmp_path):
    try:
        group = create_control_group()
    except OSError as error:
        pytest.skip(f"no permission to create a control group: {error}")
    hub = OneNodeHub(tmp_path / "data", tmp_path / "hub.log", "--hub-partitions", str(PARTITIONS))
    hub.prefix = ("sh", "-c", 'echo $$ >"$0" && exec "$@"', group / "cgroup.procs")
    try:
        yield hub.start()
    finally:
        hub.stop()
        group.rmdir()


def read_peak(hub):
    """Returns the largest resident memory that the process has had, in bytes."""
    assert hub.alive(), f"the kernel has killed the hub:\n{hub.tail()}"
    lines = Path(f"/proc/{hub.process.pid}/status").read_text().splitlines()
    return next(int(line.split()[1]) * 1024 for line in lines if line.startswith("VmHWM"))


async def send_megabytes(device, count):
    client = await Mqtt.connect(device)
    for _ in range(10 * count):
        await asyncio.gather(*(client.publish(device.topic, b"x" * 1024) for _ in range(100)))
    await client.disconnect()


def read_backlog(hub, number, end):
    """Fetches old events until the time `end`; returns the number of responses. The hub may close a reader, which then connects again."""
    responses = 0
    while time.monotonic() < end and hub.alive():
        with suppress(OSError, AssertionError, struct.error):
            reader = Kafka.connect(hub)
            while time.monotonic() < end:
                reader.send_fetch(dict.fromkeys(range(PARTITIONS), (number + responses) * 70 % 2000))
                reader.receive(FETCH)
                responses += 1
    return responses


async def test_readers_of_a_backlog_leave_room_for_devices(limited_hub):
    hub = limited_hub
    devices = [hub.device(f"filler-{number}") for number in range(24)]
    await asyncio.gather(*(send_megabytes(device, 3) for device in devices))
    stalled = [Kafka.connect(hub) for _ in range(100)]
    for reader in stalled:
        for _ in range(8):
            reader.send_fetch(dict.fromkeys(range(PARTITIONS), 0))
    with ThreadPoolExecutor(60) as pool:
        end = time.monotonic() + 12
        readers = [pool.submit(read_backlog, hub, number, end) for number in range(60)]
        while time.monotonic() < end:
            await (await Mqtt.connect(devices[0])).disconnect()
            await asyncio.sleep(0.25)
    assert read_peak(hub) < NODE_BYTES
    assert all(reader.result() for reader in readers), "a reader has got nothing"
