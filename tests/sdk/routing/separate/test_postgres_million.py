"""PostgreSQL gets each message once while nodes and the database are killed. `tests/sdk/routing/postgres-million` runs this."""

import asyncio
import itertools
import json
import os
import subprocess
import time
from collections import Counter

import eventhub
from commands import ironhub
from hub import Hub
from mqtt import Mqtt
from postgres import Postgres
from routing import health
from waiting import LIMIT, until

MESSAGES = int(os.environ.get("MILLION_MESSAGES", "1000000"))
KILLS = int(os.environ.get("MILLION_KILLS", "9"))
BACKLOG = int(os.environ.get("MILLION_BACKLOG", "300000"))
DEVICES = 100
# Messages of a device that wait for their PUBACK.
WINDOW = 16
STEP_LIMIT = 10 * LIMIT


class Fleet:
    """Each message has its own number, and devices never resend one."""

    def __init__(self, hub):
        self.devices = [hub.device(f"sensor-{number:03}") for number in range(DEVICES)]
        self.numbers = itertools.count()
        self.acknowledged = set()

    async def send(self, count):
        """Returns when the hub has acknowledged `count` further messages."""
        async with asyncio.timeout(STEP_LIMIT), asyncio.TaskGroup() as tasks:
            for index, device in enumerate(self.devices):
                tasks.create_task(self.send_share(device, len(range(index, count, DEVICES))))

    async def send_share(self, device, left):
        while left:
            try:
                client = await Mqtt.connect(device)
            except (OSError, AssertionError):
                await asyncio.sleep(0.5)
                continue
            while left and not client.closed.is_set():
                sent = {
                    number: client.publish(device.topic, f'{{"n":{number},"temperature":21.5,"humidity":40}}')
                    for number in itertools.islice(self.numbers, min(left, WINDOW))
                }
                await asyncio.wait(sent.values())
                numbers = [number for number, puback in sent.items() if not puback.exception()]
                self.acknowledged.update(numbers)
                left -= len(numbers)
            client.writer.close()
            await client.task


def until_delivered(hub):
    def is_delivered():
        # Frequent requests would slow the delivery down.
        time.sleep(0.5)
        state = health(hub, "db")
        return state["backlog"] == 0 and not state.get("missingNodes")

    until(is_delivered, lambda: f"an empty backlog: {health(hub, 'db')}", STEP_LIMIT)


async def send_with_kill(hub, database, fleet, turn):
    """Kills in the middle of a share of the messages, and restarts after its end."""
    node = hub.nodes[(turn + turn // 3) % 3]
    victims = ([node], [database], [node, database])[turn % 3]
    count = len(range(turn, MESSAGES, KILLS))
    middle = len(fleet.acknowledged) + count // 2
    sending = asyncio.create_task(fleet.send(count))
    await asyncio.to_thread(
        until, lambda: len(fleet.acknowledged) >= middle or sending.done(), "half of the messages", STEP_LIMIT
    )
    for victim in victims:
        victim.kill()
    await sending
    if database in victims:
        database.start()
    hub.start()
    # The next kill must hit a node that leads partitions, and deliveries that do not pause.
    hub.until_spread()
    until_delivered(hub)
    names = " and ".join("the database" if victim is database else f"node {node.number}" for victim in victims)
    print(f"killed {names}; {len(fleet.acknowledged)} messages are acknowledged", flush=True)


def read_events(hub):
    """Yields the events of the built-in log in the form of psql. The Python SDK is too slow for so many."""
    count = sum(last + 1 for last in eventhub.last_numbers(hub).values())
    options = ["--data-dir", hub.data, "--json", "--from", "earliest", "--count", str(count)]
    command = ["timeout", str(STEP_LIMIT), os.environ["IRONHUB_BIN"], "events", *options]
    with subprocess.Popen(command, stdout=subprocess.PIPE) as reader:
        for event in map(json.loads, reader.stdout):
            yield f"{json.loads(event['body'])['n']}|{event['deviceId']}"
    assert reader.returncode == 0


def check_rows(hub, database, fleet):
    # The log can repeat a message whose leader has died before the PUBACK. The table must not.
    events = Counter(read_events(hub))
    rows = Counter(database.run("SELECT body->'n', device_id FROM telemetry").split())
    numbers = Counter(int(row.partition("|")[0]) for row in rows.elements())
    faults = {
        "acknowledged messages without a row": fleet.acknowledged - numbers.keys(),
        "messages with several rows": [n for n, count in numbers.items() if count > 1],
        "events without a row": events.keys() - rows.keys(),
        "rows without an event": rows.keys() - events.keys(),
    }
    summary = [f"{len(found)} {name}, such as {list(found)[:5]}" for name, found in faults.items() if found]
    assert not summary, "\n".join(summary)
    assert len(fleet.acknowledged) == MESSAGES
    print(f"{len(rows)} messages have one row each: {MESSAGES} with a PUBACK, and {len(rows) - MESSAGES} without")
    print(f"the built-in log has the same messages, and {events.total() - len(events)} repeats")


def measure_rate(database, table, fill):
    """Returns the rows per second from the call of `fill` until the last commit."""
    database.run("CHECKPOINT", user="postgres")
    start = time.time()
    fill()
    until(lambda: database.count(table) == BACKLOG, f"{BACKLOG} rows in {table}")
    end = float(database.run(f"SELECT extract(epoch FROM max(pg_xact_commit_timestamp(xmin))) FROM {table}"))
    return BACKLOG / (end - start)


async def compare_with_copy(hub, database, fleet):
    def drain():
        assert hub.registry.request("POST", "/routing/endpoints/db/resume").status == 200
        until_delivered(hub)

    ironhub(hub, "endpoint", "pause", "db")
    database.run("TRUNCATE telemetry; CREATE TABLE copied (LIKE telemetry INCLUDING ALL)")
    await fleet.send(BACKLOG)
    assert database.count("telemetry") == 0
    endpoint = measure_rate(database, "telemetry", drain)
    file = database.directory / "rows"
    database.run(f"COPY telemetry TO '{file}'", user="postgres")
    copy = measure_rate(database, "copied", lambda: database.run(f"COPY copied FROM '{file}'", user="postgres"))
    print(f"PostgreSQL {database.run('SHOW server_version')}, {BACKLOG} rows of {file.stat().st_size // BACKLOG} bytes")
    print(f"the endpoint, over TLS: {endpoint:.0f} rows per second")
    print(f"one COPY from a file of the server: {copy:.0f} rows per second")


async def test_each_message_is_one_row(tmp_path, capsys):
    with Postgres(track_commit_timestamp="on") as database, capsys.disabled():
        hub = Hub(tmp_path / "data", tmp_path / "hub.log", "--outbound-ca-file", database.ca)
        try:
            fleet = Fleet(hub.start())
            place = ["--url", database.url(), "--table", "telemetry"]
            ironhub(hub, "endpoint", "create", "postgres", "db", *place, "--create-table", "--route")
            for turn in range(KILLS):
                await send_with_kill(hub, database, fleet, turn)
            if not KILLS:
                await fleet.send(MESSAGES)
                until_delivered(hub)
            check_rows(hub, database, fleet)
            await compare_with_copy(hub, database, fleet)
        finally:
            hub.stop()
