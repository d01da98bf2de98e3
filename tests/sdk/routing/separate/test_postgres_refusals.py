"""Measures how much a device with refused rows delays another one in its partition.

tests/sdk/run -qs routing/separate/test_postgres_refusals.py
"""

import asyncio
import json
import time
from statistics import median

import pytest

from commands import ironhub
from mqtt import Mqtt
from postgres import Postgres
from waiting import LIMIT, until

SECONDS = 8
# Messages per second of the measured device. Its interval must not divide the pause between two inserts.
RATE = 23
DELAYS = """SELECT extract(epoch FROM pg_xact_commit_timestamp(xmin)) - (body->'sent')::numeric
    FROM telemetry WHERE device_id = 'measured'"""


async def send(device, rate, is_valid):
    client = await Mqtt.connect(device)
    start, pubacks = time.monotonic(), []
    for number in range(rate * SECONDS):
        await asyncio.sleep(start + number / rate - time.monotonic())
        pubacks.append(client.publish(device.topic, json.dumps({"sent": time.time(), "valid": is_valid})))
    await asyncio.wait_for(asyncio.gather(*pubacks), LIMIT)
    assert time.monotonic() - start < 1.15 * SECONDS, f"the hub must accept {rate} messages/s"
    await client.disconnect()


# By default, devices have no rate limit.
@pytest.mark.parametrize(("rate", "is_valid"), [(0, True), (1000, True), (100, False), (1000, False)])
async def test_rows_of_another_device_arrive(new_hub, rate, is_valid):
    with Postgres(track_commit_timestamp="on") as database:
        hub = new_hub("--hub-partitions", "1", "--outbound-ca-file", database.ca).start()
        place = ["--url", database.url(), "--table", "telemetry"]
        ironhub(hub, "endpoint", "create", "postgres", "db", *place, "--create-table", "--route")
        database.run("ALTER TABLE telemetry ADD CHECK (body->'valid' = 'true')")
        await asyncio.gather(send(hub.device("measured"), RATE, True), send(hub.device("busy"), rate, is_valid))
        rows = SECONDS * (RATE + (rate if is_valid else 0))

        def is_delivered():
            # Frequent queries would slow the delivery down.
            time.sleep(1)
            return database.count("telemetry") == rows

        until(is_delivered, f"{rows} rows", 5 * LIMIT)
        delays = [1000 * float(delay) for delay in database.run(DELAYS).split()]
    load = f"{rate} {'accepted' if is_valid else 'refused'} rows/s"
    print(f"\nbeside {load}, from PUBLISH to commit: p50 {median(delays):.0f} ms, max {max(delays):.0f} ms")
