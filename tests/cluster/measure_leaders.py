"""`tests/cluster/measure failover` and `transfer`: what devices notice when leaders move."""

import asyncio
import contextlib
import http.client
import itertools
import json
import random
import ssl
import statistics
import time
from concurrent.futures import ThreadPoolExecutor

import sas
from cluster import Cluster
from measure_load import (
    FLAGS,
    PARTITIONS,
    Load,
    count_connections,
    find_devices,
    read_leaders,
    read_shares,
    summarize_shares,
    until_balanced,
)
from measurements import directory, show
from mqtt import Mqtt
from waiting import LIMIT, until
from streams import abort

PAYLOAD = bytes(256)
# The speed of a machine varies, so a measurement fails only at this multiple of its limit.
TOLERANCE = 3


def judge(values, limits, is_correct):
    """Compares each value with its limit."""
    ratio = max(value / limit for value, limit in zip(values, limits, strict=True))
    return {"passed": is_correct and ratio <= TOLERANCE, "within_limits": is_correct and ratio <= 1}


def create_context(cluster):
    context = ssl.create_default_context(cafile=cluster.ca)
    # The certificate is valid for the name of the hub, not for the address of a node.
    context.check_hostname = False
    return context


class Session:
    """A device that uses MQTT over TLS on the node with this address, and reconnects if the hub closes the connection."""

    def __init__(self, device, context, address):
        self.device = device
        self.context = context
        self.address = address
        self.client = None
        self.connects = 0

    def is_connected(self):
        return self.client is not None and not self.client.writer.is_closing()

    async def connect(self):
        self.client = Mqtt(*await asyncio.open_connection(self.address, 8883, ssl=self.context))
        self.client.send_connect(self.device.id, self.device.user, self.device.token())
        if await self.client.return_code() != 0:
            raise ConnectionRefusedError
        self.connects += 1

    async def send(self):
        """Sends a message until the hub acknowledges it, and returns this time."""
        while True:
            try:
                if not self.is_connected():
                    await self.connect()
                await self.client.publish(self.device.topic, PAYLOAD)
                return time.monotonic()
            except OSError:
                self.close()
                await asyncio.sleep(0.05)

    def close(self):
        if self.client:
            abort(self.client.writer)


async def send_all(sessions):
    """Sends a message in all sessions at once, and returns the time of each PUBACK."""
    return await asyncio.wait_for(asyncio.gather(*(session.send() for session in sessions)), LIMIT)


async def send_regularly(sessions):
    """Keeps messages in flight when a node is lost: 200 per second in all."""
    for session in itertools.cycle(sessions):
        if session.is_connected():
            session.client.publish(session.device.topic, PAYLOAD)
        await asyncio.sleep(0.005)


def change_setting(cluster, context, address):
    """Writes to the system partition. Returns the time of the acknowledgement, or None."""
    policy = sas.parse(cluster.service)
    headers = {"Authorization": sas.token(cluster.hostname, policy["SharedAccessKey"], policy["SharedAccessKeyName"])}
    change = {"c2d": {"default_ttl_seconds": random.randrange(3600, 172800)}}
    with contextlib.closing(http.client.HTTPSConnection(address, 443, timeout=10, context=context)) as connection:
        with contextlib.suppress(OSError, http.client.HTTPException):
            connection.request("PATCH", "/settings?api-version=2021-04-12", json.dumps(change), headers)
            if connection.getresponse().status == 200:
                return time.monotonic()
    return None


async def until_system_writable(cluster, context, addresses):
    """Returns the time of the first acknowledgement. Attempts overlap, because one may wait for the lost leader."""
    attempts = []
    async with asyncio.timeout(LIMIT):
        for address in itertools.cycle(addresses):
            attempts.append(asyncio.create_task(asyncio.to_thread(change_setting, cluster, context, address)))
            await asyncio.sleep(0.1)
            if times := [attempt.result() for attempt in attempts if attempt.done() and attempt.result()]:
                return min(times)


async def lose_node(cluster, context, sessions, number):
    """Drops the packets of a node until the sessions on the other nodes have written to all partitions."""
    lost = cluster.network.addresses[number]
    others = [address for address in cluster.network.addresses.values() if address != lost]
    remaining = [session for session in sessions if session.address != lost]
    connects = sum(session.connects for session in remaining)
    result = {"node": number, "led_system_partition": read_leaders(cluster)[0] == number}
    # At a random moment between two heartbeats.
    await asyncio.sleep(random.uniform(0.3, 0.6))
    start = time.monotonic()
    cluster.network.black_hole(number)
    system = result["led_system_partition"] and asyncio.create_task(until_system_writable(cluster, context, others))
    result["devices"] = round(max(await send_all(remaining)) - start, 3)
    result["system"] = round(await system - start, 3) if system else None
    # A connection that the hub closes after its PUBACK counts, too.
    await send_all(remaining)
    return result | {"reconnects": sum(session.connects for session in remaining) - connects}


async def lose_nodes(cluster, devices, count):
    """Returns the result of each run. Each node has a session for each partition."""
    asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(100))
    context = create_context(cluster)
    sessions = [
        Session(device, context, cluster.machines[turn // PARTITIONS].address)
        for turn, (_, device) in enumerate(devices)
    ]
    background = asyncio.create_task(send_regularly(sessions))
    runs = []
    for number in range(count):
        await asyncio.to_thread(until_balanced, cluster, transfer=number > 0)
        await send_all(sessions)
        await asyncio.to_thread(
            until, lambda: count_connections(cluster) >= len(sessions), "all connections in the status"
        )
        shares = read_shares(cluster)
        leading = sorted(set(read_leaders(cluster)))
        runs.append(await lose_node(cluster, context, sessions, leading[number % len(leading)]))
        cluster.heal()
        whole = await asyncio.to_thread(cluster.until_whole, f"run {number + 1}")
        show(f"{number + 1}/{count}: {json.dumps(runs[-1])}; whole again after {whole:.1f} s")
        runs[-1]["shares"] = shares
    background.cancel()
    for session in sessions:
        session.close()
    return runs


def failover(options):
    with directory() as place, Cluster(place, *FLAGS) as cluster:
        runs = asyncio.run(lose_nodes(cluster, find_devices(cluster, 3 * PARTITIONS), options.runs))
    seconds = [max(one["devices"], one["system"] or 0) for one in runs]
    reconnects = sum(one["reconnects"] for one in runs)
    return {
        **judge([max(seconds)], [options.limit], not reconnects),
        "runs": len(runs),
        "limit": options.limit,
        "median": round(statistics.median(seconds), 3),
        "maximum": max(seconds),
        "reconnects_on_other_nodes": reconnects,
        "node_shares": summarize_shares([one["shares"] for one in runs]),
        "seconds_of_device_partitions": [one["devices"] for one in runs],
        "seconds_of_system_partition": [one["system"] for one in runs if one["system"]],
    }


def transfer_partition(cluster, number):
    # The first run moves the system partition.
    partition = number % (PARTITIONS + 1)
    cluster.command("partition", "transfer", partition, "--to", read_leaders(cluster)[partition] % 3 + 1)


def drain_node(cluster, number):
    leading = sorted(set(read_leaders(cluster)))
    node = leading[number % len(leading)]
    cluster.command("node", "drain", node, "--wait")
    cluster.command("node", "undrain", node)


def transfer(options):
    # The latencies without transfers show how much of a delay is due to the machine.
    phases = {
        "no_transfers": (lambda *_: None, options.runs),
        "drains": (drain_node, options.drains),
        "transfers": (transfer_partition, options.runs),
    }
    result = {}
    with directory() as place, Cluster(place, *FLAGS) as cluster:
        clients = [
            (device, cluster.machines[turn % 3].address) for turn, (_, device) in enumerate(find_devices(cluster, 100))
        ]
        until_balanced(cluster)
        for name, (move, count) in phases.items():
            load = Load(cluster, clients, "--tls", "--reconnect", "--rate", options.rate)
            load.until_measuring()
            shares = []
            for number in range(count):
                shares.append(read_shares(cluster))
                move(cluster, number)
                time.sleep(1)
                until_balanced(cluster)
            result[name] = {"runs": count, **load.stop(), "node_shares": summarize_shares(shares)}
            show(f"{name}: {json.dumps(result[name])}")
    longest = max(result[name]["puback_ms"]["max"] for name in ("transfers", "drains"))
    is_correct = not any(phase["errors"] for phase in result.values())
    return {
        **judge([longest], [options.limit * 1000], is_correct),
        "rate": options.rate,
        "limit": options.limit,
        "longest_puback_ms": longest,
        **result,
    }
