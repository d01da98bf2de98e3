"""Import and export of the registry: jobs of the service SDKs, the nine import modes, invalid lines and the command
line."""

import json

from azure.iot.hub.protocol.models import JobProperties

from node_client import node
from service import Service
from transfers import KEY, by_identity, cli, container, create, import_lines, job, read_lines, wait_for_job
from waiting import until


def twin(hub, device):
    answer = hub.registry.request("GET", f"/twins/{device}")
    assert answer.status == 200, answer
    return answer.json


def test_import_modes_work_and_are_case_insensitive(hub):
    keys = {"symmetricKey": {"primaryKey": KEY, "secondaryKey": KEY}}
    job, log = import_lines(
        hub,
        [
            {"id": "m-1", "importMode": "create", "authentication": keys},
            {"id": "m-2", "tags": {"a": 1}, "properties": {"desired": {"b": {"c": 2}}, "reported": {"d": 3}}},
            {"id": "m-2", "moduleId": "one", "importMode": "CreateOrUpdate", "authentication": keys},
            {"id": "m-3", "importMode": "CREATE"},
            {"id": "m-4", "importMode": "create"},
            {"id": "m-5", "importMode": "create", "tags": {"z": 0}},
        ],
    )
    assert (job["status"], job["progress"], job["processedCount"], job["failedCount"]) == ("completed", 100, 6, 0)
    assert log == []
    assert hub.registry.get("m-1").json["authentication"]["symmetricKey"] == keys["symmetricKey"]
    made = twin(hub, "m-2")
    assert (made["tags"], made["properties"]["desired"]["b"], made["properties"]["reported"]["d"]) == (
        {"a": 1},
        {"c": 2},
        3,
    )
    etag = {name: hub.registry.get(name).json["etag"] for name in ("m-1", "m-3", "m-4")}
    job, log = import_lines(
        hub,
        [
            {"id": "m-1", "importMode": "create"},
            {"id": "m-1", "importMode": "Update", "status": "disabled", "authentication": keys},
            {"id": "m-none", "importMode": "update"},
            {"id": "m-3", "importMode": "updateIfMatchETag", "eTag": "AAAA"},
            {"id": "m-3", "importMode": "UPDATEIFMATCHETAG", "eTag": etag["m-3"], "statusReason": "why"},
            {"id": "m-4", "importMode": "createOrUpdateIfMatchETag", "eTag": "AAAA"},
            {"id": "m-6", "importMode": "createOrUpdateIfMatchETag", "eTag": "AAAA"},
            {"id": "m-2", "importMode": "updateTwin", "tags": {"a": None, "x": 1}},
            {"id": "m-2", "moduleId": "one", "importMode": "UpdateTwin", "properties": {"desired": {"y": 1}}},
            {"id": "m-5", "importMode": "updateTwinIfMatchETag", "twinETag": "AAAA", "tags": {"z": 1}},
            {
                "id": "m-5",
                "importMode": "updateTwinIfMatchETag",
                "twinETag": twin(hub, "m-5")["etag"],
                "tags": {"z": 2},
            },
            {"id": "m-4", "importMode": "deleteIfMatchETag", "eTag": "AAAA"},
            {"id": "m-4", "importMode": "deleteIfMatchETag", "eTag": etag["m-4"]},
            {"id": "m-2", "moduleId": "one", "importMode": "Delete"},
            {"id": "m-none", "importMode": "delete"},
        ],
    )
    assert (job["status"], job["processedCount"], job["failedCount"]) == ("completed", 15, 7)
    assert [(line["line"], line["deviceId"], line["errorCode"] // 1000) for line in log] == [
        (1, "m-1", 409),
        (3, "m-none", 404),
        (4, "m-3", 412),
        (6, "m-4", 412),
        (10, "m-5", 412),
        (12, "m-4", 412),
        (15, "m-none", 404),
    ]
    assert hub.registry.get("m-1").json["status"] == "disabled"
    assert hub.registry.get("m-3").json["statusReason"] == "why"
    assert hub.registry.get("m-4").status == 404
    assert hub.registry.get("m-6").status == 200
    assert (twin(hub, "m-2")["tags"], twin(hub, "m-5")["tags"]) == ({"x": 1}, {"z": 2})
    assert hub.registry.request("GET", "/devices/m-2/modules").json == []


def test_invalid_lines_are_reported_and_others_imported(hub):
    job, log = import_lines(
        hub,
        [
            "\ufeff" + json.dumps({"id": "bad-1"}),
            "",
            "no json",
            '{"id":"bad id"}',
            '{"id":"bad-2","importMode":"never"}',
            json.dumps({"id": "bad-3", "tags": {"$x": 1}}),
            json.dumps({"id": "bad-no", "moduleId": "m"}),
            "   ",
            json.dumps({"id": "bad-4"}) + "\r",
        ],
    )
    assert (job["status"], job["processedCount"], job["failedCount"]) == ("completed", 9, 5)
    assert [line["line"] for line in log] == [3, 4, 5, 6, 7]
    assert all(line["errorStatus"] and 400_000 <= line["errorCode"] < 500_000 for line in log), log
    assert [hub.registry.get(name).status for name in ("bad-1", "bad-2", "bad-3", "bad-4")] == [200, 404, 404, 200]

    client, uri = container(hub)
    client.upload_blob("devices.txt", b'{"id":"bad-5"}\n' + b"x" * (2 << 20))
    created = create(hub, type="import", inputBlobContainerUri=uri, outputBlobContainerUri=uri)
    failed = wait_for_job(hub, created["jobId"])
    assert failed["status"] == "failed" and "line 2" in failed["failureReason"], failed


def test_invalid_jobs_are_refused_or_fail(hub):
    client, uri = container(hub)
    for body in [
        {},
        {"type": "export"},
        {"type": "both", "outputBlobContainerUri": uri},
        {"type": "export", "outputBlobContainerUri": uri.replace("sig=", "sig=A")},
        {"type": "export", "outputBlobContainerUri": uri.partition("?")[0]},
        {"type": "import", "outputBlobContainerUri": uri},
    ]:
        assert hub.registry.request("POST", "/jobs/create", body).status == 400, body
    missing = create(
        hub, type="import", inputBlobContainerUri=uri, outputBlobContainerUri=uri, inputBlobName="none.txt"
    )
    failed = wait_for_job(hub, missing["jobId"])
    assert failed["status"] == "failed" and "none.txt" in failed["failureReason"], failed
    assert "sig=" not in json.dumps(failed), "the signature is masked"
    assert hub.registry.request("DELETE", f"/jobs/{missing['jobId']}").status == 400, "the job has ended"
    assert hub.registry.request("GET", "/jobs/never").status == 404
    assert hub.registry.request("DELETE", "/jobs/never").status == 404
    read_only = hub.settings["IRONHUB_POLICY_REGISTRYREAD_CONNECTION_STRING"]
    output = cli(hub, "export", "--connection-string", read_only, "--container-uri", uri, expect=1)
    assert "IotHubUnauthorizedAccess" in output.stderr, output.stderr
    assert [job["jobId"] for job in hub.registry.request("GET", "/jobs").json].count(missing["jobId"]) == 1
    assert [blob.name for blob in client.list_blobs()] == ["importConfigErrors.log", "importErrors.log"]


def test_service_sdks_import_and_export(hub):
    client, uri = container(hub)
    hub.registry.create("sdk-1")
    output = node(hub, "transfers.mjs", {"hub": hub.service, "call": "exportDevicesToBlob", "args": [uri, False]})
    assert (output["job"]["status"], output["job"]["type"]) == ("completed", "export")
    assert output["listed"] and output["cancelled"] == 400
    line = by_identity(read_lines(client, "devices.txt"))["sdk-1", None]
    assert line["authentication"]["symmetricKey"]["primaryKey"]
    hub.registry.delete("sdk-1")
    output = node(hub, "transfers.mjs", {"hub": hub.service, "call": "importDevicesFromBlob", "args": [uri, uri]})
    assert (output["job"]["status"], output["job"]["type"]) == ("completed", "import")
    assert hub.registry.get("sdk-1").json["authentication"]["symmetricKey"] == line["authentication"]["symmetricKey"]

    jobs = Service(hub).manager.protocol.jobs
    created = jobs.create_import_export_job(
        JobProperties(
            type="export", output_blob_container_uri=uri, output_blob_name="by/python.txt", exclude_keys_in_export=True
        )
    )
    done = until(
        lambda: next((j for j in [jobs.get_import_export_job(created.job_id)] if j.status == "completed"), None),
        "completed",
    )
    assert (done.progress, done.end_time_utc is not None, done.failure_reason) == (100, True, None)
    assert created.job_id in [job.job_id for job in jobs.get_import_export_jobs()]
    line = by_identity(read_lines(client, "by/python.txt"))["sdk-1", None]
    assert line["authentication"]["symmetricKey"] == {"primaryKey": None, "secondaryKey": None}


def merge(hub, lines, *flags, expect=0):
    """Runs `ironhub import`, and returns its messages."""
    return cli(
        hub, "import", *flags, "-", text="".join(json.dumps(line) + "\n" for line in lines), expect=expect
    ).stderr


def test_command_line_shows_import_errors(hub):
    text = '{"id":"cli-1"}\n{"id":"cli-1","importMode":"create"}\n{"id":"cli-2"}\n'
    output = cli(hub, "import", "-", text=text, expect=1)
    assert "line 2: cli-1: " in output.stderr and "(409001)" in output.stderr, output.stderr
    assert "created 2, " in output.stderr and "1 of 3 lines failed" in output.stderr, output.stderr
    output = cli(hub, "import", "--json", "-", text=text, expect=1)
    assert [error["line"] for error in json.loads(output.stdout)["errors"]] == [2]
    assert "cannot read" in cli(hub, "import", "no-such-file", expect=2).stderr


def test_command_line_imports_nothing_if_a_late_line_is_invalid(hub):
    lines = [{"id": f"checked-{n}"} for n in range(1500)]
    lines += [{"id": "flat", "site": "north"}, {"id": "large", "tags": {f"t{n}": "x" * 1000 for n in range(200)}}]
    report = merge(hub, lines, expect=1)
    assert "line 1501: flat: " in report and '"site"' in report and "line 1502: large: " in report, report
    assert "2 lines are invalid; nothing was imported" in report
    assert hub.registry.get("checked-0").status == 404


def test_second_import_keeps_existing_devices_unless_told_otherwise(hub):
    certificate = {"type": "selfSigned", "x509Thumbprint": {"primaryThumbprint": "A" * 40}}
    desired = {"setpoint": 21, "$version": 57}
    keys = {"type": "sas", "symmetricKey": {"primaryKey": KEY, "secondaryKey": KEY}}
    wave = [
        {"id": "wave-1", "status": "enabled", "authentication": certificate, "properties": {"desired": desired}},
        {"id": "wave-gw", "capabilities": {"iotEdge": True}},
        {"id": "wave-gw", "moduleId": "$edgeAgent", "authentication": keys},
    ]
    assert "created 3, updated 0, deleted 0, skipped 0" in merge(hub, wave)
    agent = hub.registry.request("GET", "/devices/wave-gw/modules/$edgeAgent").json
    assert agent["authentication"]["symmetricKey"] == keys["symmetricKey"]

    def state():
        device, twin = hub.registry.get("wave-1").json, hub.registry.request("GET", "/twins/wave-1").json
        values = twin["properties"]["desired"]
        return device["statusReason"], device["authentication"]["type"], values["setpoint"], values["$version"]

    assert state() == (None, "selfSigned", 21, 57)
    cli(hub, "device", "disable", "wave-1", "--reason", "stolen")
    hub.registry.request("PATCH", "/twins/wave-1", {"properties": {"desired": {"setpoint": 18}}})
    changed = ("stolen", "selfSigned", 18, 58)

    wave.append({"id": "wave-2"})
    assert "dry run: created 1, updated 3, " in merge(hub, wave, "--replace", "--dry-run")
    assert "created 1, updated 0, deleted 0, skipped 3" in merge(hub, wave)
    assert state() == changed
    assert "updated 1" in merge(hub, [{"id": "wave-1", "tags": {"site": "a"}}], "--replace")
    assert "updated 1" in merge(hub, [{"id": "wave-1", "importMode": "createOrUpdate", "tags": {"site": "b"}}])
    assert state() == changed
    assert "updated 4" in merge(hub, wave, "--replace")
    assert state() == (None, "selfSigned", 21, 59)

    # A job of Azure's API replaces the identity.
    import_lines(hub, [{"id": "wave-1"}])
    assert state() == (None, "sas", 21, 59)


def test_only_one_transfer_job_runs_and_it_can_be_cancelled(hub):
    client, uri = container(hub)
    client.upload_blob("devices.txt", b"".join(b'{"id":"many-%d"}\n' % n for n in range(20_000)))
    created = create(hub, type="import", inputBlobContainerUri=uri, outputBlobContainerUri=uri)
    refused = create(hub, expect=403, type="export", outputBlobContainerUri=uri)
    assert refused["errorCode"] == 403003 and "JobQuotaExceeded" in json.dumps(refused), refused
    assert hub.registry.request("DELETE", f"/jobs/{created['jobId']}").status in (200, 204)
    assert job(hub, created["jobId"])["status"] == "cancelled"
    export = create(hub, type="export", outputBlobContainerUri=uri, outputBlobName="after.txt")
    assert wait_for_job(hub, export["jobId"])["status"] == "completed"
