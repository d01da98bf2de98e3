"""Routes messages into Debian's PostgreSQL (docs/features/postgres.md). Each test names its endpoint after its table."""

import asyncio
import json
import os
import re
import signal
import subprocess
import time
from datetime import datetime
from pathlib import Path

import pytest

import eventhub
from commands import ironhub, ironhub_json
from hub import Hub
from monitoring import get
from mqtt import Mqtt
from postgres import PASSWORD, PASSWORD_START, Postgres
from routing import health, put, send
from waiting import LIMIT, until

GUIDE = Path(__file__).parents[3] / "docs/features/postgres.md"
KEY = "time, id, device_id, endpoint"


@pytest.fixture(scope="module")
def database():
    # Only the WAL writer and synchronous commits flush the WAL. A killed process loses nothing without fsync.
    with Postgres(synchronous_commit="off", autovacuum="off", bgwriter_lru_maxpages=0, fsync="off") as server:
        yield server


@pytest.fixture(scope="module")
def hub(database, tmp_path_factory):
    root = tmp_path_factory.mktemp("hub")
    running = Hub(root / "data", root / "hub.log", "--hub-partitions", "4", "--outbound-ca-file", database.ca)
    yield running.start()
    running.stop()


@pytest.fixture(autouse=True)
def no_routes(hub):
    put(hub, {})


def create(hub, database, name, *options, table=None, user="iot"):
    place = ["--url", database.url(user=user), "--table", table or name]
    ironhub(hub, "endpoint", "create", "postgres", name, *place, "--route", *options)


def find_statements(word):
    """Returns the first block of SQL in the guide that contains a word."""
    return next(block for block in re.findall(r"```sql\n(.*?)```", GUIDE.read_text(), re.DOTALL) if word in block)


async def send_numbers(device, numbers):
    client = await Mqtt.connect(device)
    acknowledgements = [client.publish(device.topic, json.dumps({"n": number})) for number in numbers]
    await asyncio.wait_for(asyncio.gather(*acknowledgements), LIMIT)
    await client.disconnect()


def expect_numbers(database, table, numbers):
    """Waits until all numbers are in the table, and checks that it has no further row."""

    def read():
        return sorted(map(int, database.run(f"SELECT body->'n' FROM {table}").split()))

    until(lambda: set(numbers) <= set(read()), lambda: f"{numbers} in {table}; it has {read()}")
    assert read() == sorted(numbers)


def until_error(hub, name, text):
    until(lambda: text in (health(hub, name).get("lastKnownError") or ""), lambda: f"{text} in {health(hub, name)}")


def until_dead_letters(hub, name, count):
    until(lambda: health(hub, name).get("waitingDeadLetters") == count, lambda: f"{count} in {health(hub, name)}")


def add_trigger(database, table, code, at_commit=False):
    kind = f"TRIGGER early BEFORE INSERT ON {table}"
    if at_commit:
        kind = f"CONSTRAINT TRIGGER late AFTER INSERT ON {table} INITIALLY DEFERRED"
    function = f"{table}_{at_commit}()"
    database.run(
        f"CREATE FUNCTION {function} RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN {code}; RETURN NEW; END $$;"
        f"CREATE {kind} FOR EACH ROW EXECUTE FUNCTION {function}"
    )


async def test_one_command_creates_the_table_and_fills_all_columns(hub, database, device):
    create(hub, database, "db", "--create-table", table="public.Readings")
    assert database.count('"Readings"') == 0
    start = int(1000 * time.time())
    await send(device, '{"t": 21.5}', properties="level=it%27s%20%22%C3%BC%22&%24.mid=m1&%24.ct=application%2Fjson")
    module = device.add_module("sensor")
    client = await Mqtt.connect(module, client_id=f"{device.id}/sensor")
    await client.send_acked(module.topic, b"\x00\xff")
    await client.disconnect()

    until(lambda: database.count('"Readings"') == 2, "two rows")
    rows = database.rows('SELECT * FROM "Readings" ORDER BY time, id')
    # The readers of the built-in endpoint still get the messages.
    events = eventhub.wait_for(hub, device.id, 2)
    times = [round(1000 * datetime.fromisoformat(row.pop("time")).timestamp()) for row in rows]
    assert start <= times[0] <= events[0]["enqueued"] <= times[1] <= events[1]["enqueued"]
    system, _ = (row.pop("system_properties") for row in rows)
    assert system == {
        "messageId": "m1",
        "contentType": "application/json",
        "connectionDeviceGenerationId": device.record["generationId"],
        "connectionAuthMethod": events[0]["system"]["iothub-connection-auth-method"],
        "iothub-message-source": "Telemetry",
    }
    same = {"device_id": device.id, "endpoint": "db"}
    assert rows[0].pop("id") != rows[1].pop("id")
    assert rows == [
        {**same, "module_id": None, "properties": {"level": 'it\'s "ü"'}, "body": {"t": 21.5}, "body_bytes": None},
        {**same, "module_id": "sensor", "properties": {}, "body": None, "body_bytes": r"\x00ff"},
    ]


async def test_two_endpoints_share_a_table_and_store_bodies_as_json_or_bytes(hub, database, device):
    declared = "%24.ct=application%2Fjson"
    cases = [
        ("", b"[0.12345678901234567890123]", "[0.12345678901234567890123]"),
        ("", b"{}\0", "{}"),
        (declared, b"7", "7"),
        (f"{declared}&%24.ce=utf-16", "[7]".encode("utf-16"), "[7]"),
        ("%24.ct=text%2Fplain", b"{}", None),
        ("", b"7", None),
        ("", b"", None),
        ("", bytes(range(256)) * 1000, None),
        *((declared, body, None) for body in (b"{", rb'["\u0000"]', rb'["\ud800"]', b'["\xff"]', b"[1e-99999]")),
    ]
    for name in ("auto", "bytes"):
        create(hub, database, name, "--create-table", "--body-format", name, table="bodies")
    for properties, body, _ in cases:
        await send(device, body, properties=properties)
    until(lambda: database.count("bodies") == 2 * len(cases), lambda: f"all rows: {health(hub, 'auto')}")
    rows = database.rows("SELECT endpoint, body::text, encode(body_bytes, 'hex') FROM bodies ORDER BY 1, time, id")
    assert [tuple(row.values()) for row in rows] == [
        *(("auto", text, None if text else body.hex()) for _, body, text in cases),
        *(("bytes", None, body.hex()) for _, body, _ in cases),
    ]


async def test_connections_need_a_trusted_certificate_and_a_permitted_address(hub, database, device):
    def try_url(query="", expect=0, **parts):
        return ironhub(hub, "endpoint", "test", "tls", "--url", database.url(query, **parts), expect=expect)

    create(hub, database, "tls", "--create-table")
    # Channel binding needs both TLS and SCRAM.
    try_url("?channel_binding=require")
    assert "not valid for name" in try_url(host="127.0.0.2", expect=1)
    for command in ("test", "update"):
        refusal = ironhub(hub, "endpoint", command, "tls", "--url", database.url(host="10.1.2.3"), expect=1)
        assert "--outbound-allow 10.1.2.3" in refusal
    try:
        database.stop()
        database.start(certificate="untrusted")
        for query in ("", "?sslmode=require", "?sslmode=prefer"):
            assert "--outbound-ca-file" in try_url(query, expect=1)
        database.stop()
        database.start(ssl="off")
        try_url("?sslmode=prefer")
        await send_numbers(device, [1])
        until_error(hub, "tls", "?sslmode=disable")
        assert database.count("tls") == 0
        ironhub(hub, "endpoint", "update", "tls", "--url", database.url("?sslmode=disable"))
        expect_numbers(database, "tls", [1])
    finally:
        database.stop()
        database.start()


async def test_the_password_is_never_shown(hub, database, device):
    def run(command, expect=0):
        arguments = [os.environ["IRONHUB_BIN"], *command.split(), "--data-dir", hub.data]
        result = subprocess.run(arguments, capture_output=True, text=True, check=False, timeout=LIMIT)
        output = result.stdout + result.stderr
        assert result.returncode == expect and PASSWORD_START not in output, f"{command}: {output}"
        return output

    path = "/routing/endpoints/hidden"
    run("log-level trace")
    run(f"endpoint create postgres hidden --url {database.url()} --table hidden --create-table --route --json")
    add_trigger(database, "hidden", f"RAISE 'echo %', '{PASSWORD}'")
    await send_numbers(device, [1])
    until_dead_letters(hub, "hidden", 1)
    run(f"endpoint update hidden --url {database.url(password=f'{PASSWORD}-wrong')} --json")
    await send_numbers(device, [2])
    until_error(hub, "hidden", "password authentication failed")
    run("endpoint test hidden", expect=1)
    run("log-level --reset")
    for patch in (
        {"url": database.url(f"?password={PASSWORD_START}", password=None)},
        {"url": f"host=127.0.0.1 password={PASSWORD_START}"},
        {"url": f"postgres://iot:{PASSWORD_START}/iot"},
        {"url": database.url(host="10.1.2.3")},
        {"url": database.url(), "table": 'a"; DROP TABLE b'},
        {"password": [PASSWORD]},
    ):
        answer = hub.registry.request("PATCH", path, patch)
        assert answer.status == 400 and PASSWORD_START not in repr(answer), answer

    for command in ("endpoint list", "endpoint status hidden", "changes"):
        run(command)
        run(f"{command} --json")
    assert "echo ****" in run("endpoint dead-letters hidden")
    until(lambda: "Changed the endpoint hidden" in run("changes"), "the entry of the change")
    run("endpoint show hidden")
    run("debug bundle")
    for source in ("/routing", "/status", path, f"{path}/health", f"{path}/deadLetters"):
        assert PASSWORD_START not in str(get(hub, source)), source
    logs = "".join(node.log.read_text() + node.admin("/metrics")[1] for node in hub.nodes)
    assert re.search("ironhub::audit.*patch_endpoint", logs) and "failed to deliver events" in logs
    assert not [line for line in logs.splitlines() if PASSWORD_START in line]


def test_the_password_does_not_follow_a_changed_url(hub, database):
    create(hub, database, "moved", "--create-table")
    path, document = "/routing/endpoints/moved", get(hub, "/routing")
    put(hub, document)
    ironhub(hub, "endpoint", "test", "moved")
    for url in (database.url(password=None, host="127.0.0.2"), database.url("?sslmode=disable", password=None)):
        document["endpoints"]["postgresTables"][0]["url"] = url
        for request in (
            ("PUT", "/routing", document),
            ("PUT", path, {**get(hub, path), "url": url}),
            ("PATCH", path, {"url": url}),
            ("PATCH", path, {"URL": url}),
            ("POST", f"{path}/test", {"url": url}),
        ):
            answer = hub.registry.request(*request)
            assert answer.status == 400 and "send the password" in answer.text, (request, answer)
    ironhub(hub, "endpoint", "update", "moved", "--url", url, "--password-stdin", text=f"{PASSWORD}\n")
    ironhub(hub, "endpoint", "test", "moved")


async def test_refused_rows_become_dead_letters_and_can_be_redelivered(hub, database, device):
    create(hub, database, "picky", "--create-table")
    database.run("ALTER TABLE picky ADD CONSTRAINT positive CHECK (body->'n' > '0')")
    add_trigger(database, "picky", "IF NEW.body->'n' = '7' THEN RAISE 'no seven'; END IF")
    add_trigger(database, "picky", "IF NEW.body->'n' = '8' THEN RAISE 'no eight'; END IF", at_commit=True)
    # The pause puts all messages into one batch.
    ironhub(hub, "endpoint", "pause", "picky")
    await send_numbers(device, range(20))
    ironhub(hub, "endpoint", "resume", "picky")
    expect_numbers(database, "picky", set(range(20)) - {0, 7, 8})
    until_dead_letters(hub, "picky", 3)
    assert sorted(letter["deadLetterReason"] for letter in ironhub_json(hub, "endpoint", "dead-letters", "picky")) == [
        'new row for relation "picky" violates check constraint "positive" (SQLSTATE 23514)',
        "no eight (SQLSTATE P0001)",
        "no seven (SQLSTATE P0001)",
    ]

    database.run("ALTER TABLE picky DISABLE TRIGGER USER")
    ironhub(hub, "endpoint", "redeliver", "picky")
    expect_numbers(database, "picky", range(1, 20))
    until_dead_letters(hub, "picky", 1)
    database.run("ALTER TABLE picky DROP CONSTRAINT positive")
    ironhub(hub, "endpoint", "redeliver", "picky")
    expect_numbers(database, "picky", range(20))
    rows = database.rows("SELECT body, properties FROM picky ORDER BY time, id")
    assert rows == [{"body": {"n": number}, "properties": {}} for number in range(20)]


async def test_a_table_that_refuses_all_rows_is_a_failing_endpoint(hub, database, device):
    create(hub, database, "closed", "--create-table")
    database.run("ALTER TABLE closed ADD CONSTRAINT nothing_fits CHECK (false)")
    await send_numbers(device, [1])
    until_error(hub, "closed", "refused all rows")
    assert health(hub, "closed")["healthStatus"] == "unhealthy"
    until_dead_letters(hub, "closed", 1)
    # An error can quote a message, so only those who may read messages see it.
    assert "nothing_fits" in str(get(hub, "/routing/endpoints/closed/deadLetters"))
    assert "nothing_fits" not in str(get(hub, "/status")) + hub.tail(1000)


async def test_a_row_can_cause_an_error_code_that_usually_concerns_the_table(hub, database, device):
    create(hub, database, "parsed", "--create-table")
    add_trigger(database, "parsed", "IF NEW.body->'n' = '2' THEN RAISE syntax_error; END IF")
    await send_numbers(device, [1, 2, 3])
    expect_numbers(database, "parsed", [1, 3])
    until_dead_letters(hub, "parsed", 1)


async def test_faults_of_the_schema_make_messages_wait(hub, database, device):
    database.run(f"CREATE USER narrow PASSWORD '{PASSWORD}'", user="postgres")
    database.run(
        find_statements("CREATE TABLE").replace("telemetry", "template")
        + "CREATE TABLE faulty (LIKE template INCLUDING ALL, number bigserial, site text NOT NULL)"
        " PARTITION BY RANGE (time); CREATE TABLE audit ();"
        + find_statements("GRANT").replace("telemetry", "faulty").replace("writer", "narrow")
    )
    add_trigger(database, "faulty", "INSERT INTO audit DEFAULT VALUES")
    create(hub, database, "faulty", user="narrow")
    assert "grant USAGE" in ironhub(hub, "endpoint", "test", "faulty", expect=1)
    await send_numbers(device, range(5))
    for error, repair in (
        ("for sequence", "GRANT USAGE ON faulty_number_seq TO narrow"),
        ("no partition", "CREATE TABLE faulty_all PARTITION OF faulty DEFAULT"),
        ("for table audit", "GRANT INSERT ON audit TO narrow"),
        ('column "site"', "ALTER TABLE faulty ALTER site SET DEFAULT ''"),
    ):
        until_error(hub, "faulty", error)
        database.run(repair)
        ironhub(hub, "endpoint", "retry", "faulty")
    expect_numbers(database, "faulty", range(5))
    assert health(hub, "faulty")["deadLettered"] == 0


async def test_a_body_that_the_encoding_cannot_store_goes_to_body_bytes(hub, database, device):
    database.run("CREATE DATABASE latin OWNER iot ENCODING 'LATIN1' TEMPLATE template0", "postgres", "postgres")
    url = database.url().removesuffix("iot") + "latin"
    ironhub(hub, "endpoint", "create", "postgres", "latin", "--url", url, "--table", "t", "--create-table", "--route")
    await send(device, '["€"]', "[1]")
    query = "SELECT body, encode(body_bytes, 'hex') FROM t ORDER BY time, id"
    expected = f"""|{'["€"]'.encode().hex()}\n[1]|"""
    until(lambda: database.run(query, database="latin") == expected, lambda: str(health(hub, "latin")))


async def test_a_row_counts_as_delivered_only_when_the_standby_has_it(hub, database, device):
    def require_standby(name):
        database.run(f"ALTER SYSTEM SET synchronous_standby_names = '{name}'; SELECT pg_reload_conf()", user="postgres")

    def find_waiting():
        return database.run("SELECT pid FROM pg_stat_activity WHERE wait_event = 'SyncRep'", user="postgres")

    create(hub, database, "standby", "--create-table")
    require_standby("absent")
    try:
        until(lambda: database.run("SHOW synchronous_standby_names") == "absent", "the setting")
        database.run("CHECKPOINT", user="postgres")
        await send_numbers(device, [1])
        first = until(find_waiting, "a commit that waits")
        # The hub cancels the commit after its timeout. The row stays on the primary.
        until(lambda: find_waiting() not in (first, ""), "the next attempt")
        assert len(find_waiting().split()) == 1, "the first backend must have ended"
        assert (database.count("standby"), health(hub, "standby")["delivered"]) == (1, 0)
    finally:
        require_standby("")
    until(lambda: health(hub, "standby")["delivered"] == 1, "the delivery")


async def test_a_unique_index_refuses_the_resend_of_a_device(hub, database, device):
    create(hub, database, "resent", "--create-table")
    database.run(find_statements("UNIQUE INDEX").replace("telemetry", "resent"))
    for number in (1, 1, 2):
        await send(device, json.dumps({"n": number}), properties=f"%24.mid={number}")
    await send_numbers(device, [3, 4])
    expect_numbers(database, "resent", [1, 2, 3, 4])
    until_dead_letters(hub, "resent", 1)


async def test_messages_wait_for_the_table_its_key_and_privileges(hub, database, device):
    database.run(f"CREATE USER writer PASSWORD '{PASSWORD}'", user="postgres")
    create(hub, database, "telemetry", user="writer")
    await send_numbers(device, range(5))
    without_key = (
        f"BEGIN; {find_statements('CREATE TABLE')} ALTER TABLE telemetry DROP CONSTRAINT telemetry_pkey; COMMIT"
    )
    for error, repair in (
        ("--create-table", without_key),
        (f"a unique index on ({KEY})", f"CREATE UNIQUE INDEX ON telemetry ({KEY})"),
        ("permission denied", find_statements("GRANT")),
    ):
        until_error(hub, "telemetry", error)
        database.run(repair)
        ironhub(hub, "endpoint", "retry", "telemetry")
    expect_numbers(database, "telemetry", range(5))
    assert ironhub_json(hub, "endpoint", "dead-letters", "telemetry") == []


async def test_a_table_can_be_partitioned_by_time(hub, database, device):
    create(hub, database, "plain", "--create-table")
    database.run(find_statements("PARTITION BY").replace("telemetry", "plain"))
    ironhub(hub, "endpoint", "update", "plain", "--table", "history")
    await send_numbers(device, range(5))
    expect_numbers(database, "history", range(5))


async def test_a_commit_that_a_killed_hub_has_missed_is_not_doubled(hub, database, device):
    create(hub, database, "killed", "--create-table")
    database.run("CREATE TABLE gate (); CREATE TABLE attempts ()")
    add_trigger(database, "killed", "INSERT INTO attempts DEFAULT VALUES")
    wait = "WHILE NOT EXISTS (TABLE gate) LOOP PERFORM pg_sleep(0.05); END LOOP"
    add_trigger(database, "killed", wait, at_commit=True)
    await send_numbers(device, range(50))
    until(lambda: database.count("pg_stat_activity WHERE wait_event = 'PgSleep'"), "a commit that waits")
    for node in hub.nodes:
        node.kill()
    database.run("INSERT INTO gate DEFAULT VALUES")
    committed = until(lambda: database.count("killed"), "the end of the commit")
    hub.start()
    await send_numbers(device, [50])
    expect_numbers(database, "killed", range(51))
    assert database.count("attempts") >= 51 + committed


async def test_a_killed_database_without_synchronous_commit_loses_no_row(hub, database, device):
    create(hub, database, "durable", "--create-table")
    database.run("CREATE TABLE control (); CHECKPOINT", user="postgres")
    writer = int(database.run("SELECT pid FROM pg_stat_activity WHERE backend_type = 'walwriter'", user="postgres"))
    os.kill(writer, signal.SIGSTOP)
    try:
        await send_numbers(device, range(20))
        until(lambda: health(hub, "durable")["delivered"] == 20, "the delivery")
        database.run("INSERT INTO control DEFAULT VALUES", user="postgres")
    finally:
        database.kill()
    await send_numbers(device, range(20, 40))
    database.start()
    assert database.run("SELECT count(*) FROM control", user="postgres") == "0", "the kill must lose other commits"
    expect_numbers(database, "durable", range(40))


@pytest.mark.one_node("it replaces the data directory")
async def test_a_restored_hub_doubles_no_row_and_skips_no_new_message(hub, database, device, tmp_path):
    create(hub, database, "restored", "--create-table")
    database.run("ALTER TABLE restored ADD CONSTRAINT large CHECK (body->'n' >= '3')")
    await send_numbers(device, range(10))
    until_dead_letters(hub, "restored", 3)
    ironhub(hub, "endpoint", "pause", "restored")
    await send_numbers(device, range(10, 20))
    ironhub(hub, "backup", "create", tmp_path / "hub.backup")
    database.run("ALTER TABLE restored DROP CONSTRAINT large")

    async def deliver(numbers):
        """Delivers the backlog and the dead letters of the backup, and then new messages."""
        until_dead_letters(hub, "restored", 3)
        ironhub(hub, "endpoint", "resume", "restored")
        ironhub(hub, "endpoint", "redeliver", "restored")
        await send_numbers(device, numbers)
        expect_numbers(database, "restored", range(numbers.stop))

    await deliver(range(20, 30))
    hub.stop()
    ironhub(hub, "backup", "restore", tmp_path / "hub.backup", "--replace")
    hub.start()
    await deliver(range(30, 40))
    until(lambda: health(hub, "restored")["delivered"] >= 23, "13 repeated messages and 10 new ones")
