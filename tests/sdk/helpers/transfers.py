"""Import and export jobs, and the containers that they read and write."""

import itertools
import json
import os
import subprocess

from azure.storage.blob import BlobServiceClient

from waiting import until

KEY = "MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY="
ENDED = ("completed", "failed", "cancelled")
names = itertools.count(1)


def container(hub):
    """Creates a container in the hub's storage. Returns the client of the storage SDK, and the URL of the container
    with a SAS."""
    account = BlobServiceClient.from_connection_string(hub.storage, connection_verify=hub.ca)
    client = account.create_container(f"transfer-{next(names)}")
    return client, cli(hub, "storage", "sas", "--container", client.container_name).stdout.strip()


def cli(hub, *arguments, text=None, expect=0):
    """Runs a command of `ironhub` and checks its exit code."""
    result = subprocess.run(
        [os.environ["IRONHUB_BIN"], *arguments],
        input=text,
        capture_output=True,
        text=True,
        check=False,
        timeout=240,
        cwd=hub.data.parent,
        env={**os.environ, "IRONHUB_DATA_DIR": str(hub.data)},
    )
    assert result.returncode == expect, (arguments, result.returncode, result.stdout[-2000:], result.stderr[-2000:])
    return result


def create(hub, expect=200, **job):
    answer = hub.registry.request("POST", "/jobs/create", job)
    assert answer.status == expect, answer
    return answer.json


def job(hub, job_id):
    answer = hub.registry.request("GET", f"/jobs/{job_id}")
    assert answer.status == 200, answer
    return answer.json


def wait_for_job(hub, job_id, limit=120):
    """Waits until a job has ended, and returns it."""

    def ended_job():
        current = job(hub, job_id)
        return current if current["status"] in ENDED else None

    return until(ended_job, lambda: f"the end of {job(hub, job_id)}", limit)


def import_lines(hub, lines):
    """Imports these lines; returns the ended job and its import errors."""
    client, uri = container(hub)
    text = "\n".join(line if isinstance(line, str) else json.dumps(line) for line in lines)
    client.upload_blob("devices.txt", text.encode())
    created = create(hub, type="import", inputBlobContainerUri=uri, outputBlobContainerUri=uri)
    return wait_for_job(hub, created["jobId"]), import_errors(client)


def import_errors(client):
    return read_lines(client, "importErrors.log") + read_lines(client, "importConfigErrors.log")


def read_lines(client, blob):
    return [json.loads(line) for line in client.download_blob(blob).readall().decode().splitlines()]


def by_identity(lines):
    """Returns exported lines by identity, without ETags, versions and times, which differ between hubs."""

    def plain(line):
        line = {name: value for name, value in line.items() if name not in ("eTag", "twinETag")}
        sections = line.get("properties", {}).items()
        values = {
            name: {key: value for key, value in section.items() if key not in ("$metadata", "$version")}
            for name, section in sections
        }
        return {**line, "properties": values}

    return {(line["id"], line.get("moduleId")): plain(line) for line in lines}
