"""Tests that a device manages its own modules over HTTPS, with its key or its certificate, as IoT Edge does."""

import http.client
import json
import ssl

import pytest

import sas
from certificates import Certificate
from hub import Module
from test_matrix_x509 import create_thumbprint_device


@pytest.fixture(params=["key", "certificate"])
def gateway(request, hub, tmp_path):
    """Returns (device id, function). The function sends a request with the credentials of the device."""
    name = f"GW-{request.param}"
    context = ssl.create_default_context(cafile=hub.ca)
    headers = {}
    if request.param == "key":
        # IoT Edge signs the resource URI in lower case.
        headers["Authorization"] = sas.token(f"localhost/devices/{name}".lower(), hub.device(name).primary)
    else:
        certificate = Certificate(tmp_path, name)
        create_thumbprint_device(hub, name, certificate.thumbprint())
        context.load_cert_chain(*certificate.files)

    def send(method, path, body=None, condition=None):
        connection = http.client.HTTPSConnection("localhost", 443, timeout=30, context=context)
        more = {"If-Match": condition} if condition else {}
        text = body and json.dumps(body)
        connection.request(method, f"{path}?api-version=2017-11-08-preview", text, {**headers, **more})
        answer = connection.getresponse()
        text = answer.read()
        connection.close()
        return answer.status, json.loads(text) if text else None

    return name, send


def test_device_manages_only_its_own_modules(hub, gateway):
    name, send = gateway
    modules = f"/devices/{name}/modules"
    path, body = f"{modules}/temp", {"moduleId": "temp", "deviceId": name}
    assert send("GET", modules) == (200, [])
    assert send("GET", path)[0] == 404
    status, created = send("PUT", path, {**body, "managedBy": "iotEdge"})
    assert (status, created["managedBy"]) == (200, "iotEdge")
    keys = {"type": "sas", "symmetricKey": {"primaryKey": "A" * 43 + "=", "secondaryKey": "A" * 43 + "="}}
    for condition in ("*", '"*"'):
        status, changed = send("PUT", path, {**body, "authentication": keys}, condition)
        assert status == 200 and changed["authentication"]["symmetricKey"] == keys["symmetricKey"]
        assert (changed["generationId"], changed["managedBy"]) == (created["generationId"], "iotEdge")
    assert [module["moduleId"] for module in send("GET", modules)[1]] == ["temp"]
    assert send("DELETE", path, condition="*") == (204, None)
    other = hub.device(f"{name}-other").id
    for method, forbidden in [
        ("GET", f"/devices/{other}/modules"),
        ("PUT", f"/devices/{other}/modules/temp"),
        ("GET", f"/devices/{name}"),
        ("DELETE", f"/devices/{name}"),
        ("GET", "/devices"),
        ("GET", "/devices/nobody/modules"),
    ]:
        assert send(method, forbidden, {} if method == "PUT" else None)[0] == 401, (method, forbidden)


def test_device_connect_policy_cannot_read_the_registry(hub):
    hub.device("by-policy")
    parts = sas.parse(hub.settings["IRONHUB_POLICY_DEVICE_CONNECTION_STRING"])
    token = sas.token("localhost/devices/by-policy", parts["SharedAccessKey"], parts["SharedAccessKeyName"])
    assert hub.registry.request("GET", "/devices/by-policy/modules", authorization=token).status == 401


def test_wrong_key_of_a_device_is_named_as_the_cause(hub, device):
    answer = hub.registry.request("GET", f"/devices/{device.id}/modules", authorization=device.token("A" * 44))
    assert answer.status == 401 and f"not valid for {device.id}" in answer.text, answer


def test_module_that_is_created_without_credentials_gets_keys(hub, device):
    module = Module(hub, hub.registry.create_module(device.id, "default", authentication={"type": "none"}))
    assert module.record["authentication"]["type"] == "sas"
    assert hub.registry.request("POST", f"/{module.topic}", b"x", authorization=module.token()).status == 204
