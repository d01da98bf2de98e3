"""Tests the delivery of routed messages to webhooks and storage containers: signatures, retries and order."""

import base64
import io
import json
import os
import subprocess

import pytest
from azure.storage.blob import ContainerClient

import eventhub
from mqtt import Mqtt
from routing import Reader, body, event_log, health, put, route, send, webhook_routing
from waiting import until
from webhook import SECRET


@pytest.fixture(autouse=True)
def no_routes(hub):
    """Removes all routes before and after each test."""
    put(hub, {})
    yield
    put(hub, {})


async def test_failed_webhook_requests_are_retried_in_order(hub, device, webhook):
    server = webhook(lambda number, events: 503 if number < 2 else 200)
    put(hub, webhook_routing(server))
    await send(device, *[f"{number}" for number in range(50)], properties="level=high")
    events = server.wait_for(50)
    assert [body(event) for event in events] == [f"{number}" for number in range(50)]
    assert events[0]["Properties"] == {"level": "high"}
    assert events[0]["SystemProperties"]["connectionDeviceId"] == device.id
    assert events[0]["SystemProperties"]["iothub-message-source"] == "Telemetry"
    path, headers, _ = server.requests[0]
    assert path == "/events?source=hub" and headers["content-type"].startswith("application/json")
    until(lambda: health(hub, "hook")["backlog"] == 0, "an empty backlog")
    state = health(hub, "hook")
    assert (state["healthStatus"], state["delivered"], state["failedAttempts"]) == ("healthy", 50, 2)
    assert "503" in state["lastKnownError"]


async def test_undeliverable_messages_are_dead_lettered(hub, device, webhook):
    server = webhook(lambda number, events: 400 if any(body(event) == "bad" for event in events) else 200)
    document = webhook_routing(server, maxDeliveryCount=8, maxRetryDelayInSeconds=1, deadLetterEndpointName="dead")
    document["endpoints"].update(event_log("dead")["endpoints"])
    put(hub, document)
    await send(device, "1", "2", "bad", "3")
    assert [body(event) for event in server.wait_for(3)] == ["1", "2", "3"]
    reader = Reader(hub, "dead")
    try:
        dead_letter = reader.wait_for(1)[0]
    finally:
        reader.close()
    assert eventhub.body(dead_letter) == b"bad" and dead_letter["device"] == device.id
    app = dead_letter["app"]
    assert app["iothub-deadletter-endpoint"] == "hook" and "400" in app["iothub-deadletter-reason"]
    assert health(hub, "hook")["deadLettered"] == 1


async def test_unresponsive_webhook_does_not_delay_other_endpoints(hub, device, webhook):
    silent, good = webhook(lambda number, events: None), webhook()
    hooks = [
        {"name": name, "url": server.url, "secret": SECRET, "timeoutInSeconds": 30}
        for name, server in [("silent", silent), ("good", good)]
    ]
    put(hub, {"endpoints": {"webhooks": hooks}, "routes": [route("r", "DeviceMessages", "silent", "good")]})
    await send(device, *[f"{number}" for number in range(200)])
    assert [body(event) for event in good.wait_for(200)] == [f"{number}" for number in range(200)]
    until(lambda: silent.requests, "a request to the unresponsive webhook")
    assert not silent.accepted
    until(lambda: health(hub, "silent")["backlog"] == 200, "a backlog of all messages")
    assert health(hub, "silent")["delivered"] == 0


async def test_backlog_counts_each_acknowledged_message_at_once(hub, device, webhook):
    put(hub, webhook_routing(webhook(lambda number, events: 503), maxDeliveryCount=100))
    for count in range(1, 11):
        await send(device, "waits")
        assert health(hub, "hook")["backlog"] == count


def storage(encoding, container, **settings):
    endpoint = {
        "name": "store",
        "containerName": container,
        "encoding": encoding,
        "batchFrequencyInSeconds": 5,
        "maxChunkSizeInBytes": 10485760,
        **settings,
    }
    return {"endpoints": {"storageContainers": [endpoint]}, "routes": [route("r", "DeviceMessages", "store")]}


def blobs(hub, container):
    """Returns names and contents of all blobs, sorted by name."""
    with ContainerClient.from_connection_string(hub.storage, container, connection_verify=hub.ca) as client:
        if not client.exists():
            return []
        return [(blob.name, client.download_blob(blob.name).readall()) for blob in client.list_blobs()]


def wait_for_blobs(hub, container):
    until(lambda: blobs(hub, container), "a blob")
    return blobs(hub, container)


async def test_batches_are_stored_as_json_lines(hub, device):
    put(hub, storage("JSON", "routed-json"))
    client = await Mqtt.connect(device)
    topic = device.topic + "%24.ct=application%2Fjson&%24.ce=utf-8&level=high"
    for number in range(20):
        await client.send_acked(topic, json.dumps({"number": number}))
    await client.send_acked(device.topic, b"\x00\xff")
    await client.disconnect()
    [(name, content)] = wait_for_blobs(hub, "routed-json")
    parts = name.split("/")
    assert (parts[0], len(parts)) == ("localhost", 7) and parts[1] in ("00", "01", "02", "03"), name
    lines = [json.loads(line) for line in content.splitlines()]
    assert [line["Body"] for line in lines[:20]] == [{"number": number} for number in range(20)]
    assert base64.b64decode(lines[20]["Body"]) == b"\x00\xff"
    assert set(lines[0]) == {"EnqueuedTimeUtc", "Properties", "SystemProperties", "Body"}
    assert lines[0]["Properties"] == {"level": "high"}
    assert lines[0]["SystemProperties"]["connectionDeviceId"] == device.id
    assert lines[0]["SystemProperties"]["contentType"] == "application/json"


def read_avro(content):
    """Reads the schema and the records of an Avro object container file (Apache Avro specification, Object Container
    Files)."""
    data = io.BytesIO(content)

    def long():
        shift = value = 0
        while True:
            byte = data.read(1)[0]
            value |= (byte & 0x7F) << shift
            shift += 7
            if not byte & 0x80:
                return (value >> 1) ^ -(value & 1)

    def chunk():
        return data.read(long())

    def entries():
        found = {}
        while count := long():
            for _ in range(count):
                key = chunk().decode()
                found[key] = chunk()
        return found

    assert data.read(4) == b"Obj\x01"
    meta = entries()
    sync = data.read(16)
    records = []
    while data.tell() < len(content):
        count, size = long(), long()
        end = data.tell() + size
        for _ in range(count):
            record = {"EnqueuedTimeUtc": chunk().decode(), "Properties": entries(), "SystemProperties": entries()}
            record["Body"] = chunk() if long() else None
            records.append(record)
        assert data.tell() == end and data.read(16) == sync
    return json.loads(meta["avro.schema"]), records


async def test_batches_are_stored_as_avro_files(hub, device):
    put(hub, storage("Avro", "routed-avro"))
    await send(device, "one", "two", properties="level=high")
    [(_, content)] = wait_for_blobs(hub, "routed-avro")
    schema, records = read_avro(content)
    assert [field["name"] for field in schema["fields"]] == list(records[0])
    assert [record["Body"] for record in records] == [b"one", b"two"]
    assert records[0]["Properties"] == {"level": b"high"}
    assert records[1]["SystemProperties"]["connectionDeviceId"] == device.id.encode()


async def test_webhook_gets_its_headers_and_nobody_reads_them(hub, webhook):
    server = webhook()
    created = subprocess.run(
        [
            os.environ["IRONHUB_BIN"],
            "endpoint",
            "create",
            "webhook",
            "hook",
            "--url",
            server.url,
            "--secret",
            SECRET,
            "--json",
            "--header",
            "Authorization=Bearer hidden==",
            "--connection-string",
            hub.service,
            "--ca-file",
            hub.ca,
        ],
        capture_output=True,
        text=True,
        check=True,
    )
    document = hub.registry.request("GET", "/routing").json
    hook = document["endpoints"]["webhooks"][0]
    assert hook["headers"] == {"Authorization": "****"}
    stored = put(hub, document | {"routes": [route("r", "DeviceMessages", "hook")]})
    await send(hub.device("with-headers"), "x", properties="%24.ctime=2021-04-21T11%3A30%3A16Z")
    assert server.wait_for(1)[0]["Properties"] == {"iothub-creation-time-utc": "2021-04-21T11:30:16Z"}
    assert {name.lower(): value for name, value in server.requests[0][1].items()}["authorization"] == "Bearer hidden=="
    for change in [
        {"url": "http://127.0.0.1:1/elsewhere", "secret": SECRET},
        {"headers": {"Host": "hidden"}},
        {"headers": {"A": "hidden\r\nB: c"}},
        {"headers": {"A B": "hidden"}},
        {"headers": {"A": "hidden" * 2000}},
    ]:
        refused = hub.registry.request("PUT", "/routing/endpoints/hook", hook | {"type": "webhook"} | change)
        assert refused.status == 400 and "header" in refused.text and "hidden" not in refused.text, refused
    assert "hidden" not in created.stdout + stored.text + hub.tail(1000)
