"""A disk that becomes full: first the hub slows down devices that send much, then it refuses telemetry, then changes of
the registry. It loses nothing that it has accepted."""

import asyncio
import http.client
import os
import random
import subprocess

import pytest

import eventhub
import uploads
from https_device import HttpsDevice
from hub import admin
from mqtt import Mqtt
from raw_kafka import Kafka
from waiting import LIMIT, until

MIB = 1024 * 1024
SIZE = 512 * MIB
BODY = 64 * 1024


@pytest.fixture
def small_disk(tmp_path):
    """A separate file system of SIZE bytes."""
    place = tmp_path / "disk"
    place.mkdir()
    mounted = subprocess.run(
        ["mount", "-t", "tmpfs", "-o", f"size={SIZE}", "ironhub-test", place],
        capture_output=True,
        text=True,
        check=False,
    )
    if mounted.returncode != 0:
        pytest.skip(f"no permission to mount a file system: {mounted.stderr.strip()}")
    yield place
    subprocess.run(["umount", "-l", place], check=True)


def fill(place, leave):
    """Writes a file that leaves `leave` bytes free."""
    (place / "filler").unlink(missing_ok=True)
    free = os.statvfs(place)
    size = free.f_bavail * free.f_frsize - leave
    with open(place / "filler", "wb") as file:
        os.posix_fallocate(file.fileno(), 0, max(size, 1))


def body(number, size=BODY):
    """Returns random bytes, because compressed events would not fill the disk."""
    return random.Random(number).randbytes(size)


async def sends(device, number):
    """Returns whether the hub accepts a message within some seconds. Otherwise, it must keep the connection."""
    client = await Mqtt.open(device.hub)
    client.send_connect(device.id, device.user, device.token())
    code = await client.return_code()
    if code != 0:
        assert code in (3, None), f"CONNACK {code} while the disk is full"
        return False
    future = client.publish(device.topic + f"n={number}", b"small")
    try:
        await asyncio.wait_for(future, 8)
    except TimeoutError:
        assert not client.closed.is_set(), "a full disk ends connections"
        client.writer.close()
        return False
    await client.disconnect()
    return True


def numbers(hub, device):
    return [int(event["app"]["n"]) for event in eventhub.of_device(eventhub.read_all(hub), device.id)]


async def check_slowdown(flooder, bystander, disk):
    """`flooder` sends much more than its share, and `bystander` a few messages. Then this frees space on the disk."""
    client = await Mqtt.connect(flooder)
    waiting = [client.publish(flooder.topic + f"n={n}", body(n, 250_000)) for n in range(24)]
    await asyncio.wait_for(waiting[0], LIMIT)
    other = await Mqtt.connect(bystander)
    for number in range(10):
        await other.send_acked(bystander.topic + f"n={number}", b"small")
    await other.disconnect()
    assert not waiting[-1].done(), "the flooder is not slowed down"
    status, headers, _ = await asyncio.to_thread(HttpsDevice(flooder).request, "POST", "/messages/events", b"x")
    assert (status, "Retry-After" in headers) == (429, True), "the limit also applies to HTTPS"
    assert not client.closed.is_set()
    (disk / "filler").unlink()
    await asyncio.wait_for(asyncio.gather(*waiting), LIMIT)
    await client.disconnect()


def test_only_the_heavy_sender_is_slowed_down(new_hub, small_disk):
    hub = new_hub("--hub-partitions", "4", data=small_disk / "data").start()
    flooder, bystander = hub.device("flooder"), hub.device("bystander")
    asyncio.run(sends(flooder, 999))
    # The hub slows down devices when less than a quarter of a small disk is free.
    fill(small_disk, leave=80 * MIB)
    probe_device = hub.device("probe")
    probe = HttpsDevice(probe_device)
    until(
        lambda: probe.request("POST", "/messages/events", body(0))[0] == 429,
        "the hub notices that little space is left",
    )
    probe_device.until_logged("throttled", "https")
    asyncio.run(check_slowdown(flooder, bystander, small_disk))
    assert numbers(hub, flooder) == [999, *range(24)]
    assert numbers(hub, bystander) == [*range(10)]


def upload(device):
    """Returns a function that uploads a byte, and returns whether the storage is full."""
    path = "/" + uploads.url(uploads.storage_info(device, "file")).split("/", 3)[3]

    def refused():
        answer = device.hub.registry.request("PUT", path, b"x", {"x-ms-blob-type": "BlockBlob"}, authorization="")
        assert answer.status in (201, 507), answer
        return answer.status == 507

    return refused


@pytest.mark.one_node("the sizes are those of one copy")
def test_devices_that_upload_much_leave_room_for_others(new_hub, small_disk):
    hub = new_hub("--hub-partitions", "1", data=small_disk / "data").start()
    fill(small_disk, leave=200 * MIB)

    def store(device, name):
        path = "/" + uploads.url(uploads.storage_info(device, name)).split("/", 3)[3]
        headers = {"x-ms-blob-type": "BlockBlob"}
        return hub.registry.request("PUT", path, bytes(MIB), headers, authorization="").status

    for greedy in [hub.device(f"greedy-{number}") for number in range(4)]:
        statuses = (store(greedy, f"file-{number}") for number in range(100))
        assert next(status for status in statuses if status != 201) == 403
    assert store(hub.device("modest"), "file") == 201


def status_of(hub, *request):
    """Returns the status of a request, or None if the connection ends: in a hub of three nodes, another one tries to take
    over first."""
    try:
        return hub.registry.request(*request).status
    except (OSError, http.client.HTTPException):
        return None


def test_full_disk_refuses_telemetry_before_registry_changes(new_hub, small_disk):
    # The hub refuses telemetry below 128 MiB, and registry changes below 64 MiB.
    flags = ("--hub-partitions", "4", "--limits-disk-reserve-bytes", str(128 * MIB))
    hub = new_hub(*flags, data=small_disk / "data").start()
    device = hub.device("writer")
    assert asyncio.run(sends(device, 0))
    refused = upload(device)
    assert not refused()

    fill(small_disk, leave=100 * MIB)
    until(lambda: not asyncio.run(sends(device, 1)), "telemetry is refused")
    status, _, _ = HttpsDevice(device).request("POST", "/messages/events", b"x")
    assert status == 503, status
    device.until_logged("disk_full", "https")
    assert refused()
    hub.device("another")
    answer = hub.registry.request("PATCH", "/twins/another", {"tags": {"floor": 1}})
    assert answer.status == 200, answer

    fill(small_disk, leave=40 * MIB)
    create = ("PUT", "/devices/never", {"deviceId": "never"})
    until(lambda: status_of(hub, *create) in (429, 500, 503), "changes are refused")
    until(lambda: status_of(hub, "GET", "/devices/writer") == 200, "devices can be read")
    assert hub.registry.delete("another").status == 204, "devices can be deleted"
    assert hub.alive(), hub.tail()
    assert admin("/health/live")[0] == 200
    accepted = numbers(hub, device)
    assert accepted[0] == 0, "events can be read"
    consumer = Kafka.connect(hub)
    until(lambda: consumer.commit("billing", 1) == 0, "Kafka groups can commit")
    assert consumer.get_commit("billing") == (1, "")
    assert hub.registry.request("DELETE", "/kafkaGroups/billing").status == 204, "Kafka groups can be deleted"

    (small_disk / "filler").unlink()
    until(lambda: asyncio.run(sends(device, 1_000_000)), "the hub accepts messages again")
    read = numbers(hub, device)
    # The last messages with number 1 waited in the hub, and may be stored now.
    assert [n for n in read if n != 1] == [n for n in accepted if n != 1] + [1_000_000]
    hub.kill()
    hub.start()
    assert numbers(hub, device) == read
