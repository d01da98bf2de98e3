"""The provisioning clients of Python, Node and Java register over each transport, and then send telemetry."""

import base64
import itertools
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from azure.iot.device import X509, IoTHubDeviceClient, ProvisioningDeviceClient
from azure.iot.device.exceptions import ClientError
from cryptography.hazmat.primitives import serialization

from enrollments import KINDS, SCOPE, Applicant, Enrollment, enroll, ironhub, new_id, new_key
from java_client import JavaError, JavaHub
from java_objects import Class
from node_client import node

HUB = JavaHub
NODE_TRANSPORTS = ["Mqtt", "MqttWs", "Amqp", "AmqpWs", "Http"]
JAVA_TRANSPORTS = ["MQTT", "MQTT_WS", "AMQPS", "AMQPS_WS", "HTTPS"]


def register_with_python(device, websockets=False):
    options = {"server_verification_cert": Path(device.hub.ca).read_text(), "websockets": websockets}
    place = (device.hub.hostname, device.id, SCOPE)
    if device.key:
        return ProvisioningDeviceClient.create_from_symmetric_key(*place, device.key, **options).register(), options
    certificate = X509(*device.certificate.files)
    return ProvisioningDeviceClient.create_from_x509_certificate(*place, certificate, **options).register(), options


@pytest.mark.parametrize("websockets", [False, True])
@pytest.mark.parametrize("kind", KINDS)
def test_python(hub, events, tmp_path, kind, websockets):
    device = enroll(hub, kind, tmp_path, initialTwin={"properties": {"desired": {"interval": 10}}})
    result, options = register_with_python(device, websockets)
    state = result.registration_state
    assert (result.status, state.assigned_hub, state.device_id) == ("assigned", hub.hostname, device.id)
    assert state.sub_status == "initialAssignment"
    if device.key:
        client = IoTHubDeviceClient.create_from_symmetric_key(
            device.key, state.assigned_hub, state.device_id, **options
        )
    else:
        certificate = X509(*device.certificate.files)
        client = IoTHubDeviceClient.create_from_x509_certificate(
            certificate, state.assigned_hub, state.device_id, **options
        )
    try:
        client.send_message("registered")
        assert client.get_twin()["desired"]["interval"] == 10
    finally:
        client.shutdown()
    events.wait_for(device.id, 1)
    assert hub.registry.get(device.id).json["authentication"]["type"] == ("sas" if device.key else "selfSigned")


def test_python_reports_a_refusal(hub):
    client = ProvisioningDeviceClient.create_from_symmetric_key(
        hub.hostname, new_id(), SCOPE, new_key(), server_verification_cert=Path(hub.ca).read_text()
    )
    with pytest.raises(ClientError) as raised:
        client.register()
    # After a failure the client reconnects forever, and has no public method that stops it.
    client._pipeline.shutdown(callback=lambda **_: None)
    assert "401" in str(raised.value.__cause__)


def register_with_node(hub, devices):
    """`devices` has pairs of a device and its transport."""

    def describe(device, transport):
        own = device.certificate
        credential = {"cert": own.chain, "certificateKey": own.key_pem} if own else {"key": device.key}
        return {"id": device.id, "transport": transport, **credential}

    return node(
        hub, "provisioning.mjs", {"host": hub.hostname, "scope": SCOPE, "devices": [describe(*one) for one in devices]}
    )


def test_node(hub, events, tmp_path):
    devices = [
        (enroll(hub, kind, tmp_path), transport) for kind, transport in itertools.product(KINDS, NODE_TRANSPORTS)
    ]
    strangers = [(Applicant(hub, new_id(), new_key()), transport) for transport in NODE_TRANSPORTS]
    results = register_with_node(hub, devices + strangers)
    for (device, transport), result in zip(devices, results, strict=False):
        assert result.get("state", {}).get("deviceId") == device.id, (transport, result, device.log())
        events.wait_for(device.id, 1)
    assert all("unauthorized" in result["error"].lower() for result in results[len(devices) :]), results[len(devices) :]


def create_java_provider(java, device):
    security = Class(java, "com.microsoft.azure.sdk.iot.provisioning.security")
    if device.key:
        return security.SecurityProviderSymmetricKey(device.key.encode(), device.id)
    own = device.certificate
    standard = Class(java, "java")
    factory = standard.security.cert.CertificateFactory.getInstance("X.509")
    leaf, *issuers = (
        factory.generateCertificate(standard.io.ByteArrayInputStream(one.pem.encode()))
        for one in (own, own.issuer)
        if one
    )
    der = own.key.private_bytes(
        serialization.Encoding.DER, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )
    key = standard.security.KeyFactory.getInstance("EC").generatePrivate(
        standard.security.spec.PKCS8EncodedKeySpec(der)
    )
    return security.hsm.SecurityProviderX509Cert(leaf, key, issuers)


def register_with_java(java, device, transport):
    sdk = Class(java, "com.microsoft.azure.sdk.iot")
    provider = create_java_provider(java, device)
    client = sdk.provisioning.device.ProvisioningDeviceClient.create(device.hub.hostname, SCOPE, transport, provider)
    try:
        result = client.registerDeviceSync()
    finally:
        client.close()
    sender = sdk.device.DeviceClient(result.getIothubUri(), result.getDeviceId(), provider, transport)
    sender.open(False)
    sender.sendEvent(sdk.device.Message("registered"))
    sender.close()


@pytest.mark.parametrize("kind", KINDS)
def test_java(hub, java, events, tmp_path, kind):
    devices = [enroll(hub, kind, tmp_path) for _ in JAVA_TRANSPORTS]
    with ThreadPoolExecutor(len(devices)) as pool:
        list(pool.map(register_with_java, itertools.repeat(java), devices, JAVA_TRANSPORTS))
    for device in devices:
        events.wait_for(device.id, 1)


def test_java_reports_a_refusal(hub, java):
    def fail(transport):
        device = Applicant(hub, new_id(), base64.b64encode(bytes(32)).decode())
        with pytest.raises(JavaError, match="(?i)fail|unauthorized"):
            register_with_java(java, device, transport)
        assert device.log()[0]["result"] == "not_enrolled"

    with ThreadPoolExecutor() as pool:
        list(pool.map(fail, ["MQTT", "AMQPS", "HTTPS"]))


@pytest.mark.one_node("each node has its own limit")
def test_python_and_node_retry_when_they_are_throttled(hub):
    group = Enrollment(hub, group=True)
    # Over HTTPS, the SDK for Node passes the status 429 on to its program.
    devices = [(group.device(), transport) for transport in NODE_TRANSPORTS * 2 if transport != "Http"]
    others = [group.device() for _ in range(5)]
    ironhub(hub, "hub", "set", "provisioning.registrations_per_second=2")
    with ThreadPoolExecutor(len(others) + 1) as pool:
        by_node = pool.submit(register_with_node, hub, devices)
        assert [result.status for result, _ in pool.map(register_with_python, others)] == ["assigned"] * len(others)
        failed = [
            (transport, result) for (_, transport), result in zip(devices, by_node.result()) if "state" not in result
        ]
        assert not failed, str(failed)
    ironhub(hub, "hub", "set", "provisioning.registrations_per_second=default")
