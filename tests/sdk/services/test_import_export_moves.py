"""Import of the registry into another hub, also through an external storage account, and an import that resumes after
kills."""

import json
import os
import shutil

import pytest
from azure.storage.blob import BlobServiceClient, ContainerSasPermissions, generate_container_sas

from test_upload_places import ACCOUNT, azurite
from test_upload_places import KEY as ACCOUNT_KEY
from transfers import by_identity, cli, container, create, import_errors, import_lines, job, read_lines, wait_for_job
from waiting import until

__all__ = ["azurite"]


def test_exported_registry_is_equal_after_an_import(new_hub, azurite, tmp_path):
    account = BlobServiceClient(
        f"{azurite}/{ACCOUNT}", credential={"account_name": ACCOUNT, "account_key": ACCOUNT_KEY}
    )
    account_container = account.create_container("registry")
    token = generate_container_sas(
        ACCOUNT,
        "registry",
        account_key=ACCOUNT_KEY,
        permission=ContainerSasPermissions(read=True, write=True, delete=True, list=True),
        expiry="2099-01-01T00:00:00Z",
    )
    uri = f"{azurite}/{ACCOUNT}/registry?{token}"

    first = new_hub().start()
    thumbprint = {
        "type": "selfSigned",
        "x509Thumbprint": {"primaryThumbprint": "A" * 40, "secondaryThumbprint": "B" * 64},
    }
    lines = [
        {
            "id": f"d{n}",
            "tags": {"n": n, "ä": "☃\n"},
            "properties": {"desired": {"x": [1, {"y": 1.5}]}, "reported": {"r": n}},
        }
        for n in range(700)
    ]
    lines += [
        {"id": f"d{n}", "moduleId": f"m{m}", "properties": {"desired": {"m": m}}}
        for n in range(0, 700, 7)
        for m in range(3)
    ]
    lines += [
        {"id": "x509", "authentication": thumbprint, "status": "disabled", "statusReason": "lost"},
        {"id": "ca", "authentication": {"type": "certificateAuthority"}, "capabilities": {"iotEdge": True}},
    ]
    job, log = import_lines(first, lines)
    assert (job["failedCount"], log) == (0, [])
    cli(first, "export", str(tmp_path / "devices.txt"))
    assert os.stat(tmp_path / "devices.txt").st_mode & 0o777 == 0o600
    exported = [json.loads(line) for line in (tmp_path / "devices.txt").read_text().splitlines()]
    # An edge device has the two modules of its runtime.
    count = len(lines) + 2
    assert len(exported) == count
    cli(first, "export", "--container-uri", uri)
    assert by_identity(read_lines(account_container, "devices.txt")) == by_identity(exported)
    without = cli(first, "export", "--exclude-keys")
    assert len(without.stdout.splitlines()) == count and 'primaryKey":"' not in without.stdout
    first.stop()

    for source in [[str(tmp_path / "devices.txt")], ["--container-uri", uri]]:
        second = new_hub("--hub-partitions", "3").start()
        moved = json.loads(cli(second, "import", "--json", *source).stdout)
        assert (moved["processedCount"], moved["failedCount"]) == (count, 0)
        again = [json.loads(line) for line in cli(second, "export", "-").stdout.splitlines()]
        assert by_identity(again) == by_identity(exported)
        seen = set()
        for line in again:
            assert "moduleId" not in line or line["id"] in seen, "devices come before their modules"
            seen.add(line["id"])
        with BlobServiceClient.from_connection_string(second.storage, connection_verify=second.ca) as own:
            assert [one.name for one in own.list_containers()] == ["ironhub-uploads"], (
                "the temporary container is deleted"
            )
        second.stop()
    assert read_lines(account_container, "importErrors.log") == []


@pytest.mark.one_node("another node ends the import before the second kill")
def test_import_resumes_after_kills_and_handles_every_line_once(new_hub):
    hub = new_hub().start()
    client, uri = container(hub)
    lines, invalid = [], []
    for n in range(5000):
        if n % 10 == 9:
            invalid.append(n + 1)
            lines.append('{"id":"k-%d","importMode":"update"}' % n)
        else:
            mode = ["create", "createOrUpdate"][n % 2]
            lines.append('{"id":"k-%d","importMode":"%s","tags":{"n":%d}}' % (n, mode, n))
    client.upload_blob("devices.txt", "\n".join(lines).encode())
    job_id = create(hub, type="import", inputBlobContainerUri=uri, outputBlobContainerUri=uri)["jobId"]
    kills = 0
    for percent in [1, 20, 40, 60]:
        now = until(
            lambda: next(
                (j for j in [job(hub, job_id)] if j["progress"] >= percent or j["status"] == "completed"), None
            ),
            f"{percent} %",
        )
        if now["status"] == "completed":
            break
        hub.kill()
        kills += 1
        if kills == 2:
            # Another node would find the job, but not the errors that this node has stored.
            shutil.rmtree(hub.data / "transfers")
        hub.start()
    done = wait_for_job(hub, job_id)
    assert kills >= 2, "the import ended too early"
    assert (done["status"], done["processedCount"], done["failedCount"]) == ("completed", 5000, len(invalid)), done
    assert [line["line"] for line in import_errors(client)] == invalid
    export = create(hub, type="export", outputBlobContainerUri=uri, outputBlobName="after.txt")
    assert wait_for_job(hub, export["jobId"])["status"] == "completed"
    found = by_identity(read_lines(client, "after.txt"))
    assert found.keys() == {(f"k-{n}", None) for n in range(5000) if n % 10 != 9}
    assert all(line["tags"] == {"n": int(line["id"][2:])} for line in found.values())
