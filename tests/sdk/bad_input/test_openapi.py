"""Tests the OpenAPI document of the hub, and checks the hub against it with a fuzzer for a limited time."""

import json
import os
import time

import hypothesis
import requests
import schemathesis
from hypothesis import strategies

import sas

# The time for all operations together in seconds, and the maximum number of requests for one operation.
BUDGET = float(os.environ.get("IRONHUB_FUZZ_SECONDS", "60"))
EXAMPLES = 8


def openapi(hub):
    """Reads the OpenAPI document. It needs no token."""
    answer = hub.registry.request("GET", "/openapi.json", authorization="")
    assert answer.status == 200 and answer.headers["Content-Type"].startswith("application/json"), answer
    return answer.json


def test_openapi_document_contains_the_operations_of_the_sdks(hub):
    paths = openapi(hub)["paths"]
    for path, methods in {
        "/devices": {"get", "post"},
        "/devices/{deviceId}": {"get", "put", "delete"},
        "/devices/{deviceId}/modules/{moduleId}": {"get", "put", "delete"},
        "/devices/query": {"post"},
        "/twins/{deviceId}": {"get", "put", "patch"},
        "/twins/{deviceId}/methods": {"post"},
        "/devices/{deviceId}/commands": {"get", "delete"},
        "/digitaltwins/{deviceId}": {"get", "patch"},
        "/jobs/v2/{jobId}": {"get", "put"},
        "/configurations/{configurationId}": {"get", "put", "delete"},
        "/policies/{keyName}": {"get", "put", "delete"},
    }.items():
        assert set(paths[path]) == methods, path


def test_responses_match_the_openapi_document(hub):
    document = openapi(hub)
    device = hub.device("fuzzed")
    device.add_module("m")
    session = requests.Session()
    parts = sas.parse(hub.service)
    owner = sas.token("localhost", parts["SharedAccessKey"], parts["SharedAccessKeyName"])
    operations = [found.ok() for found in schemathesis.openapi.from_dict(document).get_all_operations()]
    supported = [operation for operation in operations if is_supported(document, operation)]
    assert len(supported) > 50, "too few operations"
    sent, statuses = 0, set()

    def run(operation):
        end, first = time.monotonic() + BUDGET / len(supported), True

        @hypothesis.settings(
            max_examples=EXAMPLES,
            deadline=None,
            database=None,
            derandomize=True,
            suppress_health_check=list(hypothesis.HealthCheck),
            phases=[hypothesis.Phase.generate],
        )
        @hypothesis.given(case=operation.as_strategy(), existing=strategies.booleans())
        def send(case, existing):
            nonlocal sent, first
            if time.monotonic() > end and not first:
                return
            first = False
            if existing:
                use_existing(case, device.id)
            answer = case.call(
                base_url="https://localhost",
                session=session,
                verify=hub.ca,
                timeout=60,
                headers={"Authorization": owner},
            )
            sent += 1
            statuses.add(answer.status_code)
            message = (
                f"{operation.label} answered {answer.status_code} {answer.text[:300]}\n{case.as_curl_command()[:2000]}"
            )
            assert answer.status_code < 500, message
            assert str(answer.status_code) in documented(document, operation), message
            if answer.status_code >= 400 and answer.content:
                body = json.loads(answer.text)
                # Provisioning has the errors of Azure's provisioning service.
                assert body.keys() & {"Message", "isSuccessful", "trackingId"}, message

        send()

    for operation in supported:
        run(operation)
    assert sent >= len(supported), f"only {sent} requests"
    assert {200, 400, 404} <= statuses, statuses
    assert hub.alive() and hub.registry.get(device.id).status in (200, 404)


def entry(document, operation):
    return document["paths"][operation.path][operation.method.lower()]


def is_supported(document, operation):
    return any(status.startswith("2") for status in entry(document, operation)["responses"])


def documented(document, operation):
    return entry(document, operation)["responses"]


def use_existing(case, device):
    """Uses existing identities, so that the hub does more than reject the id. Method calls do not wait for the
    device."""
    case.path_parameters = case.path_parameters or {}
    for name, value in {"deviceId": device, "moduleId": "m"}.items():
        if name in case.path_parameters:
            case.path_parameters[name] = value
    if isinstance(case.body, dict) and "connectTimeoutInSeconds" in case.body:
        case.body["connectTimeoutInSeconds"] = 0
    if isinstance(case.query, dict) and "connectTimeoutInSeconds" in case.query:
        case.query["connectTimeoutInSeconds"] = 0
