"""Tests routing to external endpoints: webhooks and storage with a private CA, and messages that exceed the retention
limit."""

import asyncio
import json
import os
import urllib.parse

import pytest
from azure.storage.blob import BlobServiceClient, ContainerSasPermissions, generate_container_sas

import eventhub
from certificates import Certificate
from commands import ironhub
from monitoring import get
from routing import body, health, put, route, send, webhook_routing
from test_upload_places import ACCOUNT, azurite, storage
from test_upload_places import KEY as ACCOUNT_KEY
from waiting import until

# pytest finds this fixture only if it is imported.
__all__ = ["azurite"]

RETENTION_BYTES = 256 * 1024


@pytest.fixture
def authority(tmp_path):
    return Certificate(tmp_path, "authority", ca=True)


@pytest.fixture
def server_certificate(tmp_path, authority):
    return Certificate(tmp_path, "server", issuer=authority, address="127.0.0.1")


def test_webhook_with_a_private_ca_needs_the_ca_file(new_hub, webhook, authority, server_certificate):
    server = webhook(lambda number, events: 200, server_certificate)
    hub = new_hub().start()
    put(hub, webhook_routing(server))
    asyncio.run(send(hub.device("caller"), "one", "two"))
    until(lambda: health(hub, "hook")["healthStatus"] == "unhealthy", "an error about the unknown CA")
    state = health(hub, "hook")
    assert "authority" in state["lastKnownError"] and not server.requests
    hub.stop()
    trusting = new_hub("--outbound-ca-file", authority.files[0], data=hub.data).start()
    assert [body(event) for event in server.wait_for(2)] == ["one", "two"], "waiting messages must be delivered"
    until(lambda: health(trusting, "hook")["backlog"] == 0, "an empty backlog")
    after = health(trusting, "hook")
    assert (after["delivered"], after["failedAttempts"]) == (2, 0), "the counters start again with the hub"
    assert after["countingSince"] > state["countingSince"]


@pytest.mark.one_node("none of three nodes leads if all refuse to start")
def test_invalid_ca_file_is_refused_at_start(new_hub, tmp_path):
    empty = tmp_path / "empty.pem"
    empty.write_text("nothing")
    for path in (empty, tmp_path / "none.pem"):
        hub = new_hub("--outbound-ca-file", path)
        hub.start(wait=False)
        assert hub.process.wait(60) != 0
        assert "outbound.ca_file" in hub.tail()


def create_container(address, **options):
    """Creates a container in Azurite. Returns it and its URL with a signature."""
    account = {"account_name": ACCOUNT, "account_key": ACCOUNT_KEY}
    container = BlobServiceClient(f"{address}/{ACCOUNT}", credential=account, **options).create_container("routed")
    token = generate_container_sas(
        ACCOUNT,
        "routed",
        account_key=ACCOUNT_KEY,
        expiry="2099-01-01T00:00:00Z",
        permission=ContainerSasPermissions(read=True, create=True, write=True),
    )
    return container, f"{address}/{ACCOUNT}/routed?{token}"


def check_delivery(hub, container, uri):
    endpoint = {
        "name": "store",
        "containerUri": uri,
        "encoding": "JSON",
        "batchFrequencyInSeconds": 1,
        "fileNameFormat": "{iothub}/{partition}/{YYYY}/{MM}/{DD}/{HH}/{mm}.json",
    }
    put(hub, {"endpoints": {"storageContainers": [endpoint]}, "routes": [route("r", "DeviceMessages", "store")]})
    device = hub.device("far")
    asyncio.run(send(device, *[f"{number}" for number in range(20)]))

    def lines():
        names = sorted(blob.name for blob in container.list_blobs())
        return [json.loads(line) for name in names for line in container.download_blob(name).readall().splitlines()]

    until(lambda: len(lines()) == 20, lambda: f"20 lines; {health(hub, 'store')}; {hub.tail()}")
    assert sorted(int(body(line)) for line in lines()) == list(range(20))
    assert {line["SystemProperties"]["connectionDeviceId"] for line in lines()} == {device.id}
    assert all(blob.name.startswith("localhost/") and blob.name.endswith(".json") for blob in container.list_blobs())
    shown = hub.registry.request("GET", "/routing").json
    assert urllib.parse.urlsplit(shown["endpoints"]["storageContainers"][0]["containerUri"]).query == "****"


def test_batches_are_sent_to_an_external_container(new_hub, azurite):
    container, uri = create_container(azurite)
    check_delivery(new_hub().start(), container, uri)


def test_batches_are_sent_to_a_container_with_a_private_ca(new_hub, tmp_path, authority, server_certificate):
    sdk = os.environ["IRONHUB_SDK"] + "/node/"
    certificate, key = server_certificate.files
    program = [
        sdk + "node",
        sdk + "node_modules/azurite/dist/src/blob/main.js",
        "--blobHost",
        "127.0.0.1",
        "--cert",
        certificate,
        "--key",
        key,
        "--location",
        str(tmp_path),
        "--silent",
        "--disableTelemetry",
        "--skipApiVersionCheck",
        "--blobPort",
    ]
    with storage(tmp_path / "azurite.log", program) as address:
        address = address.replace("http:", "https:")
        container, uri = create_container(address, connection_verify=authority.files[0])
        check_delivery(new_hub("--outbound-ca-file", authority.files[0]).start(), container, uri)


def test_the_size_limit_deletes_no_message_that_waits_for_an_endpoint(new_hub, webhook):
    server = webhook(lambda number, events: 503)
    hub = new_hub("--hub-partitions", "1").start()
    document = webhook_routing(server, maxRetryDelayInSeconds=1)
    put(hub, {**document, "routes": [route("r", "DeviceMessages", "hook", "events")]})
    asyncio.run(send(hub.device("waits"), *[f"{number} ".ljust(32 * 1024) for number in range(32)]))
    ironhub(hub, "hub", "set", f"events.retention_bytes={RETENTION_BYTES}")
    until(lambda: get(hub, "/eventLogs")["logs"][0]["events"] < 32, "the deletion in the event log")
    server.answers = lambda number, events: 200
    assert [int(body(event)) for event in server.wait_for(32)] == list(range(32))


def test_two_hubs_send_different_ids(new_hub, webhook):
    servers = [webhook(), webhook()]
    for server in servers:
        hub = new_hub("--hub-partitions", "1").start()
        put(hub, webhook_routing(server))
        eventhub.send(hub.device("meter"), 1)
        server.wait_for(1)
        hub.stop()
    # A move of the leader can repeat a request, with the same id.
    (first,), (second,) = ({headers["webhook-id"] for _, headers, _ in server.requests} for server in servers)
    assert first != second
