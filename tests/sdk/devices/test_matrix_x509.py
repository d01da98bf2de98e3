"""Tests X.509 authentication: by thumbprint, or with a certificate of a registered CA."""

import base64

import pytest

import eventhub
from certificates import Certificate
from each_client import each_client
from programs import KINDS, NODE
from python_program import PythonProgram

PYTHON = next(kind for kind in KINDS if kind.make is PythonProgram)


@pytest.fixture(scope="module")
def files(tmp_path_factory):
    return tmp_path_factory.mktemp("certificates")


@pytest.fixture(scope="module")
def authority(hub, files):
    """A registered CA and an unregistered CA."""
    registered, unregistered = Certificate(files, "known-ca", ca=True), Certificate(files, "unknown-ca", ca=True)
    register(hub, "known", registered)
    return registered, unregistered


def register(hub, name, certificate):
    answer = hub.registry.request(
        "PUT",
        f"/certificates/{name}",
        {"properties": {"certificate": base64.b64encode(certificate.pem.encode()).decode(), "isVerified": True}},
    )
    assert answer.status in (200, 201), answer


def create_thumbprint_device(hub, device_id, primary, secondary=None):
    return X509Device(
        hub,
        hub.registry.create(
            device_id,
            authentication={
                "type": "selfSigned",
                "x509Thumbprint": {"primaryThumbprint": primary, "secondaryThumbprint": secondary},
            },
        ),
    )


def create_ca_device(hub, device_id):
    return X509Device(hub, hub.registry.create(device_id, authentication={"type": "certificateAuthority"}))


class X509Device:
    module = None

    def __init__(self, hub, record):
        self.hub = hub
        self.record = record
        self.id = record["deviceId"]
        self.connection_string = f"HostName=localhost;DeviceId={self.id};x509=true"


def connect(start, kind, device, certificate):
    if kind.client == NODE:
        return start(kind, device, options={"cert": certificate.chain, "key": certificate.key_pem})
    return start(kind, device, certificate=certificate.files)


def check_connection(hub, service, program, kind, device, bodies=(b"signed",)):
    """Sends telemetry, and updates the twin if the transport supports it."""
    for body in bodies:
        program.send({"body": body, "app": []})
    if "twin" in kind.features:
        program.report({"by": "certificate"})
        assert service.twin(device).properties.reported["by"] == "certificate"


def expect_refusal(start, kind, device, certificate):
    # Over HTTPS, the client does not connect before the first request.
    with pytest.raises(Exception):  # noqa: B017 - each SDK has errors of its own
        connect(start, kind, device, certificate).send({"body": b"never", "app": []})


@each_client("X.509: thumbprint", "x509")
def test_either_thumbprint_is_accepted(hub, service, events, files, start, kind):
    first = Certificate(files, f"first-{kind.name}", "anything")
    second = Certificate(files, f"second-{kind.name}", "anything")
    stranger = Certificate(files, f"stranger-{kind.name}", "anything")
    device = create_thumbprint_device(hub, f"thumb-{kind.name}", first.thumbprint("sha1"), second.thumbprint("sha256"))
    for certificate in (first, second):
        program = connect(start, kind, device, certificate)
        check_connection(hub, service, program, kind, device)
        program.close()
    expect_refusal(start, kind, device, stranger)
    found = events.wait_for(device.id, 2)
    assert [eventhub.body(event) for event in found] == [b"signed"] * 2
    assert '"x509"' in found[0]["system"]["iothub-connection-auth-method"].replace(" ", "")


@each_client("X.509: CA", "x509")
def test_certificate_must_match_the_ca_and_the_device_id(hub, service, files, authority, start, kind):
    registered, unregistered = authority
    device = create_ca_device(hub, f"signed-{kind.name}")
    intermediate = Certificate(files, f"between-{kind.name}", issuer=registered, ca=True)
    for issuer in (registered, intermediate):
        certificate = Certificate(files, f"{device.id}-by-{issuer.files[0].split('/')[-1]}", device.id, issuer)
        program = connect(start, kind, device, certificate)
        check_connection(hub, service, program, kind, device)
        program.close()
    expect_refusal(start, kind, device, Certificate(files, f"other-{kind.name}", "somebody-else", registered))
    expect_refusal(start, kind, device, Certificate(files, f"forged-{kind.name}", device.id, unregistered))
    expect_refusal(start, kind, device, Certificate(files, f"expired-{kind.name}", device.id, registered, days=-1))


def test_authentication_type_must_match_the_device(hub, files, start):
    certificate = Certificate(files, "own", "own")
    keyed = hub.device("keyed")
    expect_refusal(start, PYTHON, keyed, certificate)
    thumb = create_thumbprint_device(hub, "thumb-only", certificate.thumbprint(), certificate.thumbprint())
    thumb.connection_string = f"HostName=localhost;DeviceId=thumb-only;SharedAccessKey={keyed.primary}"
    with pytest.raises(Exception):  # noqa: B017
        start(PYTHON, thumb)


def test_service_sdk_creates_x509_devices(hub, service, files, authority, start):
    own = Certificate(files, "by-python", "by-python")
    service.manager.create_device_with_x509("by-python", own.thumbprint(), own.thumbprint("sha256"), "enabled")
    service.manager.create_device_with_certificate_authority("by-python-ca", "enabled")
    assert service.manager.get_device("by-python").authentication.type == "selfSigned"
    signed = Certificate(files, "by-python-ca", "by-python-ca", authority[0])
    for device_id, certificate in (("by-python", own), ("by-python-ca", signed)):
        device = X509Device(hub, hub.registry.get(device_id).json)
        connect(start, PYTHON, device, certificate).close()


def test_ca_certificate_is_read_and_deleted(hub, files, start):
    ca = Certificate(files, "short-lived-ca", ca=True)
    register(hub, "short-lived", ca)
    device = create_ca_device(hub, "orphan")
    certificate = Certificate(files, "orphan", "orphan", ca)
    connect(start, PYTHON, device, certificate).close()
    answer = hub.registry.request("GET", "/certificates/short-lived")
    assert answer.status == 200 and answer.json["properties"]["isVerified"] is True, answer
    assert answer.json["properties"]["thumbprint"] == ca.thumbprint()
    assert hub.registry.request("GET", "/certificates/absent").status == 404
    # CA certificates require a token.
    assert hub.registry.request("GET", "/certificates/short-lived", authorization="").status == 401
    assert hub.registry.request("DELETE", "/certificates/short-lived", headers={"If-Match": '"*"'}).status in (200, 204)
    expect_refusal(start, PYTHON, device, certificate)
