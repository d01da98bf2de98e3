"""The hub never ignores a member of a request if that would change its meaning."""

import pytest

from routing import put, route
from webhook import SECRET

ROUTE = route("r", "DeviceMessages", "events")
HOOK = {"type": "webhook", "url": "https://example.test/", "secret": SECRET}
SETTINGS = {"properties.desired.a": 1}
KEYS = {"attestation": {"type": "symmetricKey"}}
JOB = {"type": "scheduleUpdateTwin", "updateTwin": {"tags": {"a": 1}}}

# A request with its body, and the text that the error must contain.
REFUSED = [
    ("PUT /routing", {"route": [ROUTE]}, "route"),
    ("PUT /routing", {"routes": [ROUTE], "Routes": []}, "two different values"),
    ("PUT /routing", {"endpoints": {"webhook": [HOOK]}}, "webhook"),
    ("PUT /routing/routes/r", ROUTE | {"conditions": "false"}, "conditions"),
    ("PUT /routing/routes/$fallback", {"isEnabled": True, "endpoints": ["other"]}, "endpoints"),
    ("PUT /routing/endpoints/e", HOOK | {"timeout": 5}, "timeout"),
    ("PUT /routing/endpoints/e", {"type": "eventHub", "url": "https://example.test/"}, "url"),
    ("PUT /routing/endpoints/e", {"type": "storageContainer", "containerName": "abc", "format": "JSON"}, "format"),
    ("PUT /routing/enrichments/k", {"value": "v", "endpointNames": ["events"], "condition": "false"}, "condition"),
    ("POST /routing/testall", {"message": {"properties": {"a": "b"}}}, "properties"),
    ("POST /routing/testnew", {"route": ROUTE, "twins": {}}, "twins"),
    ("PUT /policies/p", {"rights": "RegistryRead", "key": "A" * 44}, "key"),
    ("POST /policies/service/regenerate", {"key": "secondary", "value": "A" * 44}, "value"),
    ("PUT /certificates/c", {"properties": {"certificate": "", "verified": True}}, "verified"),
    ("PUT /logLevel", {"filter": "info", "duration": 5}, "duration"),
    ("PUT /provisioning/linkedHubs/other.test", {"connectionString": "", "allocationWeight": 5}, "allocationWeight"),
    ("PUT /configurations/c", {"content": {"devicesContent": SETTINGS}}, "only one of"),
    ("PUT /configurations/c", {"deviceContent": SETTINGS}, "member of content"),
    ("PUT /configurations/c", {"content": {"deviceContent": SETTINGS}, "targetConditions": "*"}, "use targetCondition"),
    ("PUT /enrollmentGroups/g", KEYS | {"provisioningState": "disabled"}, "use provisioningStatus"),
    ("PUT /enrollmentGroups/g", KEYS | {"maxDevice": 10}, "use maxDevices"),
    ("PUT /enrollments/e", KEYS | {"status": "disabled"}, "use provisioningStatus"),
    ("PUT /devices/new", {"deviceId": "new", "state": "disabled"}, "use status"),
    (
        "PUT /devices/new",
        {"deviceId": "new", "authentification": {"type": "certificateAuthority"}},
        "use authentication",
    ),
    ("PUT /devices/{}/modules/m", {"authentification": {"type": "certificateAuthority"}}, "use authentication"),
    ("PUT /devices/new", {"authentication": {"typ": "certificateAuthority"}}, "use type"),
    ("PUT /devices/new", {"capabilities": {"iot_edge": True}}, "use iotEdge"),
    ("PUT /devices/{}/modules/m", {"authentication": {"symetricKey": {"primaryKey": "A" * 44}}}, "use symmetricKey"),
    ("POST /devices", [{"id": "new", "importMod": "create"}], "use importMode"),
    ("POST /devices", [{"id": "new", "importMode": "delete", "module": "m"}], "use moduleId"),
    (
        "POST /devices",
        [{"id": "new", "importMode": "create", "authentication": {"symmetricKey": {"primary_key": "A" * 44}}}],
        "use primaryKey",
    ),
    ("PUT /enrollmentGroups/g", KEYS | {"reprovisionPolicy": {"updateHubAsignment": False}}, "use updateHubAssignment"),
    ("PUT /enrollmentGroups/g", KEYS | {"initialTwin": {"properties": {"desire": {"a": 1}}}}, "use desired"),
    ("PUT /jobs/v2/later", JOB | {"queryCondition": "tags.b = 1", "startTim": "2099-01-01T00:00:00Z"}, "use startTime"),
    ("PUT /jobs/v2/some", JOB | {"queryConditions": "tags.b = 1"}, "use queryCondition"),
    ("PUT /jobs/v2/routed", JOB | {"condition": "tags.b = 1"}, "use queryCondition"),
    ("PUT /jobs/v2/targeted", JOB | {"targetCondition": "tags.b = 1"}, "use queryCondition"),
    (
        "POST /jobs/create",
        {"type": "export", "outputBlobContainerUri": "https://example.test/c?sig=a", "excludeKeyInExport": True},
        "use excludeKeysInExport",
    ),
    ("POST /twins/{}/methods", {"methodName": "erase", "paylod": {"only": "logs"}}, "use payload"),
    ("PATCH /twins/{}", {"tag": {"a": 1}}, "use tags"),
    ("PATCH /twins/{}", {"desired": {"a": 1}}, "member of properties"),
    ("PATCH /twins/{}", {"properties": {"mode": 1}}, "mode"),
]


@pytest.mark.parametrize(("line", "body", "text"), REFUSED, ids=[f"{line} {text}" for line, _, text in REFUSED])
def test_unknown_member_is_refused(hub, device, line, body, text):
    answer = hub.registry.request(*line.format(device.id).split(), body)
    assert answer.status == 400 and text in answer.text, answer


def test_names_can_have_any_letter_case(hub, device):
    stored = put(
        hub,
        {
            "Routes": [
                {
                    "Name": "r",
                    "Source": "DeviceMessages",
                    "Condition": "a = 'b'",
                    "EndpointNames": ["events"],
                    "IsEnabled": True,
                }
            ]
        },
    ).json
    assert stored["routes"] == [ROUTE | {"condition": "a = 'b'"}]
    body = {"Content": {"DeviceContent": SETTINGS}, "TargetCondition": "tags.a = 1", "Priority": 3}
    stored = hub.registry.request("PUT", "/configurations/capitals", body).json
    assert (stored["content"], stored["targetCondition"], stored["priority"]) == (
        {"deviceContent": SETTINGS},
        "tags.a = 1",
        3,
    )
    module = device.add_module("m")
    body = {"policyKey": "primaryKey", "devices": [{"id": device.id, "ModuleId": "m"}]}
    assert (
        hub.registry.request("POST", "/devices/keys/regenerate", body).json["rotatedKeys"][0]["moduleId"]
        == module.module
    )
