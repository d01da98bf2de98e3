"""Import of configurations: conditions of a line, and invalid lines."""

import json

from transfers import container, create, import_errors, wait_for_job


def put(hub, name, etag=None, **members):
    content = {"deviceContent": {"properties.desired.by": name}}
    headers = {"If-Match": f'"{etag}"'} if etag else {}
    answer = hub.registry.request(
        "PUT", f"/configurations/{name}", {"id": name, "content": content, **members}, headers=headers
    )
    assert answer.status in (200, 201), answer
    return answer.json


def configuration(hub, name):
    return hub.registry.request("GET", f"/configurations/{name}")


def run_import(hub, client, uri, **members):
    created = create(
        hub, type="import", inputBlobContainerUri=uri, outputBlobContainerUri=uri, includeConfigurations=True, **members
    )
    return wait_for_job(hub, created["jobId"]), import_errors(client)


def test_line_replaces_the_configuration_with_its_etag(hub):
    for name in ("i-same", "i-other", "i-none", "i-any"):
        put(hub, name)

    def line(name, **more):
        return json.dumps({"id": name, "content": {"deviceContent": {"properties.desired.a": 1}}, **more})

    client, uri = container(hub)
    client.upload_blob("devices.txt", b'{"id":"i-device"}\n{"id":"i-nobody","importMode":"update"}\n')
    client.upload_blob(
        "configs",
        "\n".join(
            [
                "\ufeff" + line("i-same", etag="MQ==", importMode="CreateOrUpdateIfMatchETag", priority=7),
                "",
                "no json",
                line("i-other", etag="Mg==", priority=7),
                line("i-none", priority=7),
                line("i-any", importMode="createOrUpdate", priority=7),
                line("i-new", etag="Mjg=", priority=7),
                line("i-mode", importMode="delete"),
                line("BAD"),
                line("i-query", targetCondition="tags. ="),
            ]
        ).encode(),
    )
    done, log = run_import(hub, client, uri, configurationsBlobName="configs")
    assert (done["status"], done["processedCount"], done["failedCount"]) == ("completed", 12, 7), done
    assert [
        (error.get("deviceId"), error.get("configurationId"), error["line"], error["errorCode"] // 1000)
        for error in log
    ] == [
        ("i-nobody", None, 2, 404),
        (None, "", 3, 400),
        (None, "i-other", 4, 412),
        (None, "i-none", 5, 412),
        (None, "i-mode", 8, 400),
        (None, "BAD", 9, 400),
        (None, "i-query", 10, 400),
    ]
    found = {name: configuration(hub, name).json for name in ("i-same", "i-other", "i-none", "i-any", "i-new")}
    assert {name: one["priority"] for name, one in found.items()} == {
        "i-same": 7,
        "i-other": 0,
        "i-none": 0,
        "i-any": 7,
        "i-new": 7,
    }
    assert {name: one["etag"] for name, one in found.items() if one["etag"] != "MQ=="} == {
        "i-same": "Mg==",
        "i-any": "Mg==",
    }
    assert configuration(hub, "i-query").status == 404


def test_missing_blob_fails_the_job_before_the_import(hub):
    client, uri = container(hub)
    client.upload_blob("devices.txt", b'{"id":"never-created"}\n')
    done, log = run_import(hub, client, uri)
    assert done["status"] == "failed" and "configurations.txt" in done["failureReason"], done
    assert (hub.registry.get("never-created").status, log) == (404, [])
    same = {
        "type": "export",
        "outputBlobContainerUri": uri,
        "includeConfigurations": True,
        "configurationsBlobName": "devices.txt",
    }
    assert hub.registry.request("POST", "/jobs/create", same).status == 400
