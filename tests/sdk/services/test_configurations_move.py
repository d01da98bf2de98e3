"""Export and import of configurations to another hub. Configurations with equal priority must keep their order."""

import json

from azure.iot.hub.protocol.models import JobProperties

from service import Service
from test_import_export_configurations import configuration, put
from transfers import cli, container, create, import_errors, job, read_lines, wait_for_job
from waiting import until


def by_name(lines):
    """Returns the fields that a service sets, by id."""
    chosen = ("schemaVersion", "labels", "content", "targetCondition", "priority")
    return {
        line["id"]: {**{name: line[name] for name in chosen}, "queries": line["metrics"]["queries"]} for line in lines
    }


def test_exported_configurations_apply_equally_on_another_hub(new_hub):
    first = new_hub().start()
    # If two configurations have the same priority, the newer one wins, regardless of the ids.
    put(first, "z-old", targetCondition="tags.x = 1", priority=5)
    put(
        first,
        "a-new",
        targetCondition="tags.x = 1",
        priority=5,
        labels={"ä": "b"},
        metrics={"queries": {"m": "SELECT deviceId FROM devices"}},
    )
    device = first.device("cfg-moved")
    first.registry.update_twin(device, {"tags": {"x": 1}})
    until(lambda: first.registry.twin(device)["properties"]["desired"].get("by") == "a-new", "the newer one applies")
    client, uri = container(first)
    jobs = Service(first).manager.protocol.jobs
    created = jobs.create_import_export_job(
        JobProperties(
            type="export",
            output_blob_container_uri=uri,
            include_configurations=True,
            configurations_blob_name="by/sdk.txt",
        )
    )
    done = wait_for_job(first, created.job_id)
    assert (done["status"], done["processedCount"], done["configurationsBlobName"]) == ("completed", 3, "by/sdk.txt"), (
        done
    )
    lines = read_lines(client, "by/sdk.txt")
    assert [line["id"] for line in lines] == ["z-old", "a-new"], "in the order of their creation"
    assert lines[1]["labels"] == {"ä": "b"} and lines[1]["etag"] == "MQ=="
    cli(first, "export", "--include-configurations", "--container-uri", uri)
    assert by_name(read_lines(client, "configurations.txt")) == by_name(lines)
    blobs = {name: client.download_blob(name).readall() for name in ("devices.txt", "configurations.txt")}
    first.stop()

    second = new_hub().start()
    client, uri = container(second)
    for name, content in blobs.items():
        client.upload_blob(name, content)
    moved = json.loads(cli(second, "import", "--json", "--include-configurations", "--container-uri", uri).stdout)
    assert (moved["processedCount"], moved["failedCount"]) == (3, 0), moved
    again = second.registry.request("GET", "/configurations").json
    assert by_name(again) == by_name(lines)
    until(
        lambda: second.registry.twin(device).get("configurations", {}).get("a-new", {}).get("status") == "Applied",
        "the configuration is applied",
    )
    found = second.registry.twin(device)
    assert found["configurations"]["z-old"]["status"] == "Targeted" and found["properties"]["desired"]["by"] == "a-new"
    second.stop()


def test_import_of_configurations_resumes_after_a_kill(new_hub):
    hub = new_hub().start()
    client, uri = container(hub)
    client.upload_blob("devices.txt", b'{"id":"k"}\n')
    content = {"deviceContent": {"properties.desired.a": 1}}
    # After the kill, some lines are imported again. They find the configurations that they created, which is not an
    # error.
    lines = [
        json.dumps(
            {"id": f"k-{n}", "content": content, "priority": n}
            if n % 10
            else {"id": f"k-{n}", "targetCondition": "tags.a ="}
        )
        for n in range(100)
    ]
    # The import handles groups of 1024 lines, and empty lines count.
    client.upload_blob("configurations.txt", "".join(line + "\n" * 300 for line in lines).encode())
    created = create(
        hub, type="import", inputBlobContainerUri=uri, outputBlobContainerUri=uri, includeConfigurations=True
    )["jobId"]
    until(lambda: configuration(hub, "k-1").status == 200, "the import has reached the configurations")
    hub.kill()
    hub.start()
    done = wait_for_job(hub, created)
    assert (done["status"], done["processedCount"], done["failedCount"]) == ("completed", 1 + 100 * 300, 10), done
    assert [error["configurationId"] for error in import_errors(client)] == [f"k-{n}" for n in range(0, 100, 10)]
    found = hub.registry.request("GET", "/configurations?top=100").json
    assert {one["id"]: (one["priority"], one["etag"]) for one in found} == {
        f"k-{n}": (n, "MQ==") for n in range(100) if n % 10
    }
    assert job(hub, created)["progress"] == 100
