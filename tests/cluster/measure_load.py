"""The devices and the load of the measurements, and how nodes share leaders and connections."""

import asyncio
import base64
import json
import os
import signal
import subprocess
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from hub import Device
from raw_events import Consumer
from waiting import until

PARTITIONS = 32
FLAGS = ("--hub-partitions", str(PARTITIONS))
WARMUP_SECONDS = 1
BULK_SIZE = 100
# Enough to find several devices in each partition.
CANDIDATES = 16 * PARTITIONS


def find_loadtest():
    return os.environ.get("IRONHUB_LOADTEST") or Path(os.environ["IRONHUB_BIN"]).with_name("ironhub-loadtest")


def register(cluster, names):
    """Creates devices with bulk requests, and returns them."""
    key = base64.b64encode(os.urandom(32)).decode()
    authentication = {"type": "sas", "symmetricKey": {"primaryKey": key, "secondaryKey": key}}
    registry = cluster.registry
    for start in range(0, len(names), BULK_SIZE):
        items = [
            {"id": name, "importMode": "create", "authentication": authentication}
            for name in names[start : start + BULK_SIZE]
        ]
        response = registry.request("POST", "/devices", items)
        assert response.status == 200, response
    return [Device(cluster, {"deviceId": name, "authentication": authentication}) for name in names]


def find_devices(cluster, count):
    """Returns pairs of a partition id and a new device of this partition. The partitions take turns."""
    devices = register(cluster, [f"device-{number}" for number in range(CANDIDATES)])
    registry = cluster.registry.reuse_connections()
    for number, device in enumerate(devices):
        response = registry.request(
            "POST", f"/devices/{device.id}/messages/events", str(number), authorization=device.token()
        )
        assert response.status == 204, response
    registry.reused.connection.close()
    found = asyncio.run(read_senders(cluster))
    # The first partition with events has the id 1 in the status of the cluster.
    return [(turn % PARTITIONS + 1, devices[found[turn % PARTITIONS][turn // PARTITIONS]]) for turn in range(count)]


async def read_senders(cluster):
    """Returns the numbers in the events of each partition."""
    consumer = await Consumer.connect(cluster)
    links = [await consumer.receiver(partition, credit=CANDIDATES) for partition in range(PARTITIONS)]
    async with asyncio.timeout(60):
        while sum(link.deliveries.qsize() for link in links) < CANDIDATES:
            await asyncio.sleep(0.02)
    await consumer.close()
    return [[int(link.deliveries.get_nowait().message.body) for _ in range(link.deliveries.qsize())] for link in links]


def read_status(cluster):
    return until(lambda: cluster.leader().status(), "the status of the cluster")


def read_leaders(cluster):
    """Returns the id of the node that leads each partition."""
    return [partition["leader"] for partition in read_status(cluster)["partitions"]]


def read_shares(cluster):
    """Returns the share of each node in the led partitions and in the connections."""
    status = read_status(cluster)
    leaders = [partition["leader"] for partition in status["partitions"]]
    connections = [node["connections"] for node in status["nodes"]]
    return {
        "leaders": [round(leaders.count(node["id"]) / len(leaders), 3) for node in status["nodes"]],
        "connections": [round(count / max(1, sum(connections)), 3) for count in connections],
    }


def summarize_shares(samples):
    """Returns the smallest shares of each node in several results of `read_shares`."""
    return {
        kind: [min(shares) for shares in zip(*(sample[kind] for sample in samples), strict=True)] for kind in samples[0]
    }


def count_connections(cluster):
    return sum(node["connections"] for node in read_status(cluster)["nodes"])


def until_balanced(cluster, transfer=False):
    """Waits until the numbers of leaders differ by at most one, if the hub spreads them. With `transfer`, moves leaders by
    command, because the hub waits some time before a node that was away gets any."""

    def check():
        leaders = read_leaders(cluster)
        counts = Counter({machine.number: leaders.count(machine.number) for machine in cluster.machines})
        moves = []
        while max(counts.values()) - min(counts.values()) > 1:
            (source, _), *_, (target, _) = counts.most_common()
            partition = max(partition for partition, leader in enumerate(leaders) if leader == source)
            leaders[partition] = target
            counts.update({source: -1, target: 1})
            moves.append(("partition", "transfer", partition, "--to", target))
        if transfer and moves:
            with ThreadPoolExecutor(len(moves)) as pool:
                list(pool.map(lambda move: cluster.command(*move, check=False), moves))
        elif moves:
            time.sleep(0.2)
        return not moves and None not in leaders

    until(check, lambda: f"balanced leaders: {read_leaders(cluster)}", limit=120)


class Load:
    """Runs `ironhub-loadtest d2c` with messages of 256 bytes. `clients` are pairs of a device and the address of its node."""

    def __init__(self, cluster, clients, *options, seconds=3600):
        self.cluster = cluster
        self.count = len(clients)
        file = cluster.directory / f"{clients[0][0].id}.txt"
        file.write_text("".join(f"{device.connection_string}\n" for device, _ in clients))
        addresses = [address for _, address in clients]
        # The program repeats the list, and an argument cannot have thousands of addresses.
        period = next(size for size in range(1, self.count + 1) if addresses[size:] == addresses[:-size])
        command = [
            find_loadtest(),
            "d2c",
            "--json",
            "--devices-file",
            file,
            "--devices",
            self.count,
            "--ca",
            cluster.ca,
            "--host",
            ",".join(addresses[:period]),
            "--size",
            256,
            "--warmup",
            WARMUP_SECONDS,
            "--duration",
            seconds,
            *options,
        ]
        self.process = subprocess.Popen(
            list(map(str, command)), stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True
        )

    def until_measuring(self, others=0):
        """Waits until the warm-up has ended. `others` is the number of connections that do not belong to this load."""

        def is_connected():
            assert self.process.poll() is None, self.process.communicate()
            time.sleep(0.2)
            return count_connections(self.cluster) >= self.count + others

        until(
            is_connected,
            lambda: f"{self.count + others} connections; there are {count_connections(self.cluster)}",
            limit=180,
        )
        time.sleep(WARMUP_SECONDS + 0.5)

    def read_report(self):
        output, errors = self.process.communicate()
        assert output, errors
        return json.loads(output)

    def stop(self):
        """Ends the load, and returns the latencies and errors."""
        self.process.send_signal(signal.SIGINT)
        report = self.read_report()
        assert report["latency_ms"], f"no message was acknowledged: {report}"
        return {"puback_ms": report["latency_ms"], "unsent": report["unsent"], "errors": report["errors"]}
