"""The audit log has a line for each administrative request, with its sender and result, and without secrets."""

import http.client
import json
import pathlib
import re
import ssl
import sys

from hub import Hub

sys.path.append(str(pathlib.Path(__file__).parent.parent.parent / "tests" / "sdk" / "helpers"))
import sas  # noqa: E402

SECRET = "c2VjcmV0LWtleS1vZi1hLXJlcXVlc3Q="
# Operations that only return data, or that are the normal work of devices and services.
UNAUDITED = {
    "query",
    "query_jobs",
    "test_routes",
    "test_route",
    "test_configuration_queries",
    "verify_partition",
    "verify_files",
    "send_c2d",
    "receive_c2d",
    "complete_c2d",
    "abandon_c2d",
    "receive_feedback",
    "complete_feedback",
    "abandon_feedback",
    "send_d2c",
    "announce_upload",
    "finish_upload",
    "not_built",
    "list_scope",
    "get_scope_identity",
    "put_module_below",
    "get_module_below",
    "list_modules_below",
    "delete_module_below",
    "explain_routes",
    "query_enrollments",
    "query_enrollment_groups",
    "query_registrations",
    "register",
    "look_up_registration",
}
# These are in the log only for an id that exists.
KEY_READS = {"get_policy": "reader", "get_enrollment_group_keys": "sensors", "get_enrollment_keys": "meter"}


def call(hub, method, path, token=None, body=({"primaryKey": SECRET},)):
    """Sends a request, by default with a body that is not valid for any operation. Returns the status and the body of the response."""
    connection = http.client.HTTPSConnection(hub.https, context=ssl._create_unverified_context(), timeout=30)
    headers = {"Content-Type": "application/json"} | ({"Authorization": token} if token else {})
    connection.request(method, path, json.dumps(body), headers)
    response = connection.getresponse()
    body = response.read()
    connection.close()
    return response.status, body


def test_each_administrative_request_is_logged(tmp_path):
    hub = Hub(tmp_path, IRONHUB_LOG="info,ironhub::audit=debug", IRONHUB_LOG_FORMAT="json")
    try:
        environment = (hub.data / "hub.env").read_text()
        key = re.search(r"SharedAccessKeyName=iothubowner;SharedAccessKey=([^;\s]+)", environment)[1]
        token = sas.token("localhost", key, "iothubowner")
        paths = json.loads(call(hub, "GET", "/openapi.json")[1])["paths"]
        expected = {}
        for path, methods in paths.items():
            for method, description in methods.items():
                operation = re.sub(r"_\d+$", "", description["operationId"])
                if method != "get" and operation not in UNAUDITED | set(KEY_READS):
                    status, _ = call(hub, method.upper(), re.sub(r"{\w+}", "x", path), token)
                    expected.setdefault(operation, set()).add(status)
        assert len(expected) > 25
        hub.run("policy", "create", "reader", "--rights", "RegistryRead")
        hub.run("device", "create", "pump-17")
        hub.run("policy", "show", "reader")
        hub.run("enrollment", "group", "create", "sensors")
        groups = [{"enrollmentGroupId": name, "attestation": {"type": "symmetricKey"}} for name in ("sensors", "pumps")]
        assert call(hub, "POST", "/enrollmentGroups", token, {"mode": "create", "enrollmentGroups": groups})[0] == 200
        hub.run("enrollment", "create", "meter")
        for path in ("/enrollmentGroups/sensors", "/enrollments/meter"):
            assert call(hub, "POST", f"{path}/attestationmechanism", token)[0] == 200
        devices = [{"id": name, "importMode": "create"} for name in ("valve-1", "valve-2", "no id")]
        assert call(hub, "POST", "/devices", token, devices)[0] == 400
        assert call(hub, "DELETE", "/devices/pump-17")[0] == 401
    finally:
        hub.stop()
    text = (tmp_path / "hub.log").read_text()
    lines = [json.loads(line) for line in text.splitlines()]
    audit = [line["fields"] for line in lines if line["target"] == "ironhub::audit"]
    logged = {}
    for line in audit:
        assert line["policy"] == "iothubowner" and line["client"].startswith("127.0.0.1:"), line
        logged.setdefault(line["operation"], set()).add(line["status"])
    missing = {name: statuses for name, statuses in expected.items() if not statuses <= logged.get(name, set())}
    assert not missing, missing
    assert [line["status"] for line in audit if (line["operation"], line["ids"]) == ("put_policy", "reader")] == [201]
    assert [line["operation"] for line in audit if line["ids"] == "pump-17"] == ["put_device"]
    assert {(line["operation"], line["ids"]) for line in audit if line["message"] == "keys read"} >= set(
        KEY_READS.items()
    )
    results = [
        (line["ids"], line["message"])
        for line in audit
        if line["ids"].startswith(("sensors", "pumps", "valve", "no id", "reader"))
    ]
    assert results == [
        ("reader", "hub changed"),
        ("reader", "keys read"),
        ("sensors", "hub changed"),
        ("pumps", "hub changed"),
        ("sensors", "change refused"),
        ("sensors", "keys read"),
        ("valve-1,valve-2", "device changed"),
        ("no id", "change refused"),
    ]
    assert SECRET not in text and key not in text and "sig=" not in text
