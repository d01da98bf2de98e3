"""Devices that send telemetry with real SDKs while a test disturbs the hub, and the check that nothing is missing."""

import json
import os
import pathlib
import subprocess
import threading
import time

from azure.eventhub import EventHubConsumerClient

TRANSPORTS = ("mqtt", "mqtt-ws", "amqp", "amqp-ws", "https")


class Load:
    def __init__(self, devices, ca, log):
        """`devices` contains a connection string for each transport."""
        environment = {**os.environ, "NODE_EXTRA_CA_CERTS": str(ca)}
        script = pathlib.Path(__file__).parent / "devices.mjs"
        self.process = subprocess.Popen(
            [os.environ["IRONHUB_SDK"] + "/node/node", script, json.dumps(devices)],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=log,
            env=environment,
            text=True,
        )
        self.acknowledged = []
        self.last = dict.fromkeys(devices, time.monotonic())
        self.gaps = dict.fromkeys(devices, 0.0)
        self.reader = threading.Thread(target=self.read, daemon=True)
        self.reader.start()

    def read(self):
        for line in self.process.stdout:
            transport, now = line.split()[0], time.monotonic()
            self.gaps[transport] = max(self.gaps[transport], now - self.last[transport])
            self.last[transport] = now
            self.acknowledged.append(line.strip())

    def flows(self, seconds):
        """Waits until each device has sent another message. Returns the longest interruption since the last call."""
        start = time.monotonic()
        while min(self.last.values()) < start:
            assert self.process.poll() is None, "the devices have stopped"
            silent = [name for name, last in self.last.items() if last < start]
            assert time.monotonic() - start < seconds, f"no message for {seconds} s: {', '.join(silent)}"
            time.sleep(0.1)
        gap = max(self.gaps.values())
        self.gaps = dict.fromkeys(self.gaps, 0.0)
        return gap

    def stop(self):
        self.process.stdin.close()
        self.process.wait(60)
        self.reader.join()


def missing(connection_string, ca, acknowledged, seconds=120):
    """Reads the events of all devices with the Event Hubs SDK. Returns the acknowledged messages that are not there."""
    remaining = set(acknowledged)

    def on_event(_, event):
        if event is not None:
            remaining.discard(event.body_as_str())

    def client():
        return EventHubConsumerClient.from_connection_string(
            connection_string, consumer_group="$Default", connection_verify=str(ca)
        )

    with client() as first:
        partitions = first.get_partition_ids()
    # One client for each partition: a client for all of them would first claim them one after the other.
    clients = [(client(), partition) for partition in partitions]
    readers = [
        threading.Thread(
            target=reader.receive,
            daemon=True,
            kwargs={"on_event": on_event, "partition_id": partition, "starting_position": "-1"},
        )
        for reader, partition in clients
    ]
    for reader in readers:
        reader.start()
    end = time.monotonic() + seconds
    while remaining and time.monotonic() < end:
        time.sleep(0.5)
    for reader, _ in clients:
        reader.close()
    for reader in readers:
        reader.join(30)
    return remaining
