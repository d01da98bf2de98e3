"""Tests the storage of file uploads: the hub's disk, Azure Blob Storage (Azurite) and S3."""

import contextlib
import hashlib
import hmac
import os
import socket
import subprocess
import sys
import urllib.parse

import boto3
import pytest
import requests
from azure.storage.blob import BlobBlock, BlobClient, ContainerClient

from uploads import CONTENT, call, client, request, storage_info, url
from waiting import until

# The default account and key of Azurite.
ACCOUNT = "devstoreaccount1"
KEY = "Eby8vdM02xNOcqFlqUwJPLlmEtlCDXJ1OUzFT50uSRZ6IFsuFq2UVErCz4I6tq/K1SZFPTOtr/KBHBeksoGMGw=="


def test_upload_survives_a_crash(new_hub):
    hub = new_hub().start()
    device = hub.device("survivor")
    info = storage_info(device, "waiting")
    blob = BlobClient.from_blob_url(url(info), connection_verify=hub.ca)
    blob.stage_block("000000", b"before, ")
    client(device, "stored").upload_blob(CONTENT)
    hub.kill()
    hub.start()
    assert client(device, "stored").download_blob().readall() == CONTENT
    blob.stage_block("000001", b"after")
    blob.commit_block_list([BlobBlock("000000"), BlobBlock("000001")])
    assert blob.download_blob().readall() == b"before, after"
    request(
        device,
        "/notifications",
        {"correlationId": info["correlationId"], "isSuccess": True, "statusCode": 200, "statusDescription": ""},
    )


def test_upload_starts_with_the_deprecated_get(new_hub):
    hub = new_hub().start()
    device = hub.device("of-2016")
    answer = hub.registry.request("GET", f"/devices/{device.id}/files/logs/day%201.txt", authorization=device.token())
    assert (answer.status, answer.json["blobName"]) == (200, f"{device.id}/logs/day 1.txt"), answer
    BlobClient.from_blob_url(url(answer.json), connection_verify=hub.ca).upload_blob(CONTENT)
    request(device, "/notifications", {"correlationId": answer.json["correlationId"], "isSuccess": True})


@contextlib.contextmanager
def storage(log_path, program):
    """Starts a storage server on a free local port, which is appended to the program's arguments. Returns its URL."""
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    with open(log_path, "wb") as log:
        process = subprocess.Popen(
            [*program, str(port)], stdin=subprocess.DEVNULL, stdout=log, stderr=subprocess.STDOUT
        )

    def is_listening():
        assert process.poll() is None, log_path.read_text()
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", port)) == 0

    try:
        until(is_listening, "the storage server")
        yield f"http://127.0.0.1:{port}"
    finally:
        process.terminate()
        process.wait(60)


@pytest.fixture
def azurite(tmp_path):
    sdk = os.environ["IRONHUB_SDK"] + "/node/"
    program = [
        sdk + "node",
        sdk + "node_modules/azurite/dist/src/blob/main.js",
        "--blobHost",
        "127.0.0.1",
        "--location",
        str(tmp_path),
        "--silent",
        "--disableTelemetry",
        "--skipApiVersionCheck",
        "--blobPort",
    ]
    with storage(tmp_path / "azurite.log", program) as address:
        yield address


@pytest.fixture
def s3(tmp_path):
    with storage(tmp_path / "s3.log", [sys.executable, "-m", "moto.server", "-H", "127.0.0.1", "-p"]) as address:
        yield address


def start(hub):
    """Starts the hub, or skips the test if the program was built without cloud storage."""
    try:
        return hub.start()
    except AssertionError:
        if "--features cloud-storage" in hub.tail():
            pytest.skip("the program was built without cloud-storage")
        raise


def list_own_uploads(hub):
    with ContainerClient.from_connection_string(hub.storage, "ironhub-uploads", connection_verify=hub.ca) as uploads:
        return list(uploads.list_blob_names())


def test_uploads_to_azure_blob_storage(new_hub, azurite):
    account = {"account_name": ACCOUNT, "account_key": KEY}
    ContainerClient(f"{azurite}/{ACCOUNT}", "uploads", credential=account).create_container()
    hub = new_hub("--upload-storage", f"azure://{ACCOUNT}/uploads?endpoint={azurite}", env={"IRONHUB_UPLOAD_KEY": KEY})
    device = start(hub).device("remote")
    for name, stored in [("plain", "plain"), ("/tmp//a.txt", "tmp/a.txt"), ("a folder/content ä#1%2F.bin",) * 2]:
        info = storage_info(device, name)
        assert (info["containerName"], info["blobName"]) == (f"{ACCOUNT}/uploads", f"remote/{stored}")
        assert f"http://{info['hostName']}" == azurite
        completed = {
            "correlationId": info["correlationId"],
            "isSuccess": True,
            "statusCode": 200,
            "statusDescription": "",
        }
        assert call(device, "/notifications", completed).status == 400, "the blob does not exist yet"
        blob = BlobClient.from_blob_url(url(info, "http"), max_single_put_size=1 << 20, max_block_size=1 << 19)
        blob.upload_blob(CONTENT)
        assert blob.download_blob().readall() == CONTENT
        request(device, "/notifications", completed)
    assert list_own_uploads(hub) == []


def signature_v4(method, address, secret):
    """Calculates the signature of a URL (AWS Signature Version 4, query parameters), independently of the hub's
    library."""
    parts = urllib.parse.urlsplit(address)
    query = [pair for pair in parts.query.split("&") if not pair.startswith("X-Amz-Signature=")]
    parameters = dict(urllib.parse.parse_qsl(parts.query))
    host = f"host:{parts.netloc}\n"
    canonical = "\n".join([method, parts.path, "&".join(sorted(query)), host, "host", "UNSIGNED-PAYLOAD"])
    scope = parameters["X-Amz-Credential"].partition("/")[2]
    digest = hashlib.sha256(canonical.encode()).hexdigest()
    signed = "\n".join(["AWS4-HMAC-SHA256", parameters["X-Amz-Date"], scope, digest])
    key = b"AWS4" + secret.encode()
    for word in [*scope.split("/"), signed]:
        key = hmac.new(key, word.encode(), hashlib.sha256).digest()
    return key.hex()


def test_uploads_to_an_s3_bucket(new_hub, s3):
    """Uploads with one PUT request to a pre-signed URL, because Azure's storage clients do not support S3."""
    secret = "wJalrXUtnFEMI"
    account = {"aws_access_key_id": "AKID", "aws_secret_access_key": secret, "region_name": "eu-central-1"}
    bucket = boto3.resource("s3", endpoint_url=s3, **account).create_bucket(
        Bucket="uploads", CreateBucketConfiguration={"LocationConstraint": "eu-central-1"}
    )
    hub = new_hub(
        "--upload-storage",
        f"s3://uploads?region=eu-central-1&endpoint={s3}",
        "--upload-key-id",
        "AKID",
        env={"IRONHUB_UPLOAD_KEY": secret},
    )
    device = start(hub).device("remote")
    for name in ["plain", "a folder/content ä#1%2F.bin"]:
        info = storage_info(device, name)
        assert (info["containerName"], info["blobName"]) == ("uploads", f"remote/{name}")
        assert f"http://{info['hostName']}" == s3
        address = url(info, "http")
        assert f"X-Amz-Signature={signature_v4('PUT', address, secret)}" in address
        completed = {
            "correlationId": info["correlationId"],
            "isSuccess": True,
            "statusCode": 200,
            "statusDescription": "",
        }
        assert call(device, "/notifications", completed).status == 400, "the blob does not exist yet"
        assert requests.put(address, data=CONTENT, timeout=60).status_code == 200
        assert bucket.Object(f"remote/{name}").get()["Body"].read() == CONTENT
        request(device, "/notifications", completed)
        assert call(device, "/notifications", completed).status == 400, "the upload was already completed"
    assert list_own_uploads(hub) == []


@pytest.mark.one_node("none of three nodes leads if all refuse to start")
def test_storage_without_a_key_is_refused_at_start(new_hub):
    hub = new_hub("--upload-storage", f"azure://{ACCOUNT}/uploads")
    hub.start(wait=False)
    assert hub.process.wait(60) != 0
    assert "upload.key" in hub.tail()
