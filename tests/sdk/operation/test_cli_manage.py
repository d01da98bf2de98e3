"""Devices, modules and storage that `ironhub` manages, checked with the SDKs."""

import json
import os
import subprocess
from concurrent.futures import ThreadPoolExecutor

from azure.iot.device import X509, IoTHubDeviceClient, IoTHubModuleClient, exceptions
from azure.storage.blob import BlobClient, BlobServiceClient

from certificates import Certificate
from transfers import cli

REFUSED = (exceptions.CredentialError, exceptions.ConnectionFailedError, exceptions.ConnectionDroppedError)


def run(hub, line, *more, expect=0):
    return cli(hub, *line.split(), *map(str, more), expect=expect).stdout.strip()


def connects(hub, string, certificate=None):
    """Whether the Python SDK can connect with this connection string and read its twin."""
    parts = dict(part.split("=", 1) for part in string.split(";"))
    Client = IoTHubModuleClient if "ModuleId" in parts else IoTHubDeviceClient
    options = {"server_verification_cert": (hub.data / "ca.pem").read_text(), "connection_retry": False}
    if certificate:
        assert parts["x509"] == "true"
        ids = [parts[name] for name in ("DeviceId", "ModuleId") if name in parts]
        client = Client.create_from_x509_certificate(X509(*certificate.files), parts["HostName"], *ids, **options)
    else:
        client = Client.create_from_connection_string(string, **options)
    try:
        client.connect()
        return "desired" in client.get_twin()
    except REFUSED:
        return False
    finally:
        client.shutdown()


def test_a_disabled_device_and_its_modules_are_refused(hub):
    strings = [run(hub, "device create stolen"), run(hub, "module create stolen camera")]
    failed = cli(hub, "device", "disable", "unknown", "stolen", "--reason", "lost in a train", expect=1)
    assert "unknown" in failed.stderr and "1 of 2" in failed.stderr
    assert "lost in a train" in run(hub, "device show stolen")
    assert not any(connects(hub, string) for string in strings)
    run(hub, "device enable stolen")
    assert all(connects(hub, string) for string in strings)
    assert "--print-connection-string" in cli(hub, "device", "create", "stolen", expect=1).stderr
    assert run(hub, "device show stolen --print-connection-string") == strings[0]


def test_only_renewed_keys_are_accepted(hub):
    first = run(hub, "device create keys")
    second = run(hub, "device renew-key keys --key secondary")
    assert run(hub, "device renew-key keys --key swap") == second
    assert connects(hub, first)
    run(hub, "device renew-key keys --key secondary")
    assert connects(hub, second) and not connects(hub, first)
    old = run(hub, "module create keys camera")
    assert connects(hub, run(hub, "module renew-key keys camera")) and not connects(hub, old)
    assert run(hub, "module list keys").startswith("camera\t")
    for _ in range(2):
        run(hub, "module delete keys camera")
    assert run(hub, "module list keys --json") == "[]"


def test_certificates_are_accepted_by_thumbprint_or_authority(hub, tmp_path):
    authority = Certificate(tmp_path, "factory", ca=True)
    old = Certificate(tmp_path, "old", "x509")
    new = Certificate(tmp_path, "new", "x509", issuer=authority)
    string = run(hub, "device create x509 --primary-thumbprint", old.files[0])
    run(hub, "device update x509 --secondary-thumbprint", new.thumbprint())
    assert connects(hub, string, old) and connects(hub, string, new)
    run(hub, "ca create factory", authority.files[0])
    run(hub, "device update x509 --auth ca")
    assert connects(hub, string, new) and not connects(hub, string, old)
    run(hub, "device renew-key x509", expect=1)
    assert connects(hub, run(hub, "device update x509 --auth key"))


def test_updates_keep_everything_that_they_do_not_name(hub):
    run(hub, "device create top --edge")
    for name in ("gateway", "leaf"):
        run(hub, f"device create {name} --parent top")
    before = hub.registry.get("leaf").json
    run(hub, "device update leaf --parent gateway", expect=2)
    run(hub, "device update gateway --edge")
    run(hub, "device update top --parent gateway", expect=2)
    key = "MDEyMzQ1Njc4OWFiY2RlZg=="
    lines = ["device update leaf --parent gateway", "device disable leaf", f"device update leaf --secondary-key {key}"]
    with ThreadPoolExecutor() as pool:
        list(pool.map(lambda line: run(hub, line), lines))
    after = hub.registry.get("leaf").json
    assert after["status"] == "disabled"
    assert after["authentication"]["symmetricKey"] == {**before["authentication"]["symmetricKey"], "secondaryKey": key}
    assert [run(hub, f"device list --parent {name}").split("\t")[0] for name in ("top", "gateway")] == [
        "gateway",
        "leaf",
    ]
    run(hub, "device update leaf --no-parent --if-match", before["etag"], expect=1)
    run(hub, "device update leaf --no-parent --if-match", after["etag"])
    assert run(hub, "device list --parent gateway") == ""


def test_a_list_in_a_pipe_is_complete(hub):
    ids = [f"many#%+{number:04}" for number in range(1100)]
    cli(hub, "import", "-", text="".join(json.dumps({"id": name}) + "\n" for name in ids))
    listed = [line.split("\t")[0] for line in run(hub, "device list").splitlines()]
    assert listed == sorted(set(listed)) and set(ids) <= set(listed)
    for limit in (300, 1001):
        assert [device["deviceId"] for device in json.loads(run(hub, "device list --json --limit", limit))] == listed[
            :limit
        ]
    pipeline = f"set -o pipefail; {os.environ['IRONHUB_BIN']} device list --json --data-dir {hub.data} | head -1"
    assert subprocess.run(["bash", "-c", pipeline], capture_output=True, check=True).stderr == b""


def test_storage_clients_find_containers_and_blobs(hub, tmp_path):
    image = tmp_path / "image.bin"
    image.write_bytes(os.urandom(100_000))
    name = "v2/a&b <\u00e4>.bin"
    for _ in range(2):
        run(hub, "storage container create firmware")
    run(hub, "storage blob upload firmware", image, "--name", name)
    url = run(hub, "storage sas --container firmware --permissions r --ttl 7d --blob", name)
    assert BlobClient.from_blob_url(url, connection_verify=hub.ca).download_blob().readall() == image.read_bytes()
    account = BlobServiceClient.from_connection_string(hub.storage, connection_verify=hub.ca)
    account.get_container_client("firmware").upload_blob("notes", b"text")
    assert run(hub, "storage blob download firmware notes") == "text"
    listed = json.loads(run(hub, "storage blob list firmware --json"))
    assert [(blob["name"], blob["bytes"]) for blob in listed] == [("notes", 4), (name, 100_000)]
    run(hub, "storage blob delete firmware notes")
    assert run(hub, "storage blob list firmware --prefix notes") == ""
    assert "firmware\t" in run(hub, "storage container list")
    for _ in range(2):
        run(hub, "storage container delete firmware")
    assert "firmware" not in [container.name for container in account.list_containers()]


def test_a_failed_job_names_its_reason(hub):
    run(hub, "device create offline")
    output = run(hub, "job create method reboot --wait --timeout 5s --where deviceId='offline'", expect=1)
    assert "1 DeviceNotOnline (offline)" in output, output
