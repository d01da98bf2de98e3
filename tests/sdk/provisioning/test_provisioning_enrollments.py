"""Changes of enrollments do what they say, and no more. Their credentials accept the right devices."""

import json
import subprocess
from pathlib import Path

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric.utils import decode_dss_signature, encode_dss_signature

from certificates import Certificate
from enrollments import Applicant, Enrollment, by_certificate, by_key, ironhub, new_id
from test_provisioning_services import export_certificate

P256_ORDER = 0xFFFFFFFF00000000FFFFFFFFFFFFFFFFBCE6FAADA7179E84F3B9CAC2FC632551


@pytest.mark.parametrize("group", [False, True])
def test_creation_does_not_enable_a_disabled_enrollment(hub, group):
    enrollment = Enrollment(hub, group=group, provisioningStatus="disabled", initialTwin={"tags": {"a": 1}})
    before = hub.registry.request("GET", enrollment.path).json
    answer = hub.registry.request("PUT", enrollment.path, {"attestation": by_key()})
    assert (answer.status, answer.json.get("errorCode")) == (409, 409201)
    assert hub.registry.request("GET", enrollment.path).json == before
    enrollment.update(provisioningStatus="enabled")
    enrollment.device().register()


def test_creation_does_not_replace_an_authority(hub, tmp_path):
    first, second = (Certificate(tmp_path, new_id("ca"), ca=True) for _ in range(2))
    for _ in range(2):
        ironhub(hub, "ca", "create", "plant", first.files[0])
    assert "--replace" in ironhub(hub, "ca", "create", "plant", second.files[0], status=1).stderr
    assert first.thumbprint() in ironhub(hub, "ca", "list").stdout
    ironhub(hub, "ca", "create", "plant", second.files[0], "--replace")
    assert second.thumbprint() in ironhub(hub, "ca", "list").stdout
    ironhub(hub, "ca", "delete", "plant")


def test_missing_records_have_the_codes_of_azure(hub):
    paths = ("/enrollments/missing", "/enrollmentGroups/missing")
    for method in ("GET", "DELETE"):
        assert [hub.registry.request(method, path).json["errorCode"] for path in paths] == [404201, 404204]


def test_wrong_inputs_are_refused(hub, tmp_path):
    def refuse(*arguments):
        return ironhub(hub, "enrollment", *arguments, status=1).stderr

    group, single = Enrollment(hub, group=True), Enrollment(hub)
    assert f"ironhub enrollment group delete {group.id}" in refuse("delete", group.id)
    assert f"ironhub enrollment delete {single.id}" in refuse("group", "delete", single.id)
    assert "nowhere.example.org" in refuse("group", "update", group.id, "--hub", "nowhere.example.org")
    group.device().register()
    assert "not the certificate of an authority" in refuse(
        "group", "create", "g", "--certificate", Certificate(tmp_path, "device").files[0]
    )


def test_enrollment_takes_over_the_devices_of_its_sources(hub, tmp_path):
    old = Enrollment(hub, group=True)
    issuer = Certificate(tmp_path, new_id("issuer"), ca=True)
    new = Enrollment(hub, group=True, attestation=by_certificate("signingCertificates", issuer))
    registered = old.device()
    registered.register()
    sources = {registered.id: old.id, hub.device(new_id()).id: "imported"}
    for name, source in sources.items():
        device = Applicant(hub, name, certificate=Certificate(tmp_path, name, issuer=issuer))
        generation = hub.registry.get(name).json["generationId"]
        device.expect_refusal(409202, "device_conflict")
        assert f"--take-over {source}" in device.log()[0]["message"]
        ironhub(hub, "enrollment", "group", "update", new.id, "--take-over", "other", "--take-over", source)
        device.register()
        identity = hub.registry.get(name).json
        assert identity["generationId"] == generation
        assert identity["authentication"]["x509Thumbprint"]["primaryThumbprint"] == device.certificate.thumbprint(
            "sha256"
        )
    registered.expect_refusal(409202, "device_conflict")
    ironhub(hub, "enrollment", "group", "update", new.id, "--take-over", "")
    assert "takeOver" not in json.loads(ironhub(hub, "enrollment", "group", "show", new.id).stdout)


def alter(certificate):
    """Returns the same certificate in PEM with another valid signature, and so another thumbprint. This needs no key."""

    def element(tag, content):
        length = bytes([len(content)]) if len(content) < 128 else b"\x82" + len(content).to_bytes(2, "big")
        return bytes([tag]) + length + content

    r, s = decode_dss_signature(certificate.signature)
    signature = element(3, b"\0" + encode_dss_signature(r, P256_ORDER - s))
    ecdsa_sha256 = bytes.fromhex("300a06082a8648ce3d040302")
    der = element(0x30, certificate.tbs_certificate_bytes + ecdsa_sha256 + signature)
    return x509.load_der_x509_certificate(der).public_bytes(serialization.Encoding.PEM).decode()


@pytest.mark.parametrize("imported", [False, True, "without a serial number"])
def test_altered_intermediate_does_not_escape_its_disabled_group(hub, tmp_path, imported):
    root = Certificate(tmp_path, new_id("root-of-two-lines"), ca=True)
    line, other = (Certificate(tmp_path, new_id("line"), issuer=root, ca=True) for _ in range(2))
    Enrollment(hub, group=True, attestation=by_certificate("signingCertificates", root))
    attestation = by_certificate("signingCertificates", line)
    if imported:
        attestation["x509"]["signingCertificates"] = export_certificate(line)
    if imported == "without a serial number":
        del attestation["x509"]["signingCertificates"]["primary"]["info"]["serialNumber"]
    group = Enrollment(hub, group=True, attestation=attestation, provisioningStatus="disabled")

    def send_altered(issuer):
        name = new_id()
        own = Certificate(tmp_path, name, issuer=issuer)
        Path(own.files[0]).write_text(own.pem + alter(issuer.certificate))
        return Applicant(hub, name, certificate=own)

    device = send_altered(line)
    device.try_to_register()
    assert device.log()[0]["result"] == "enrollment_disabled"
    send_altered(other).register()
    if imported:
        group.update(provisioningStatus="enabled")
        device.expect_refusal(401002, "invalid_credentials")


def test_certificate_of_version_1_below_an_intermediate(hub, tmp_path):
    name = new_id()
    root = Certificate(tmp_path, new_id("root"), ca=True)
    line = Certificate(tmp_path, new_id("line"), issuer=root, ca=True)
    Enrollment(hub, group=True, attestation=by_certificate("signingCertificates", root))
    own = Certificate(tmp_path, name)
    request = subprocess.check_output(["openssl", "req", "-new", "-key", own.files[1], "-subj", f"/CN={name}"])
    pem = subprocess.check_output(
        ["openssl", "x509", "-req", "-CA", line.files[0], "-CAkey", line.files[1]], input=request
    )
    Path(own.files[0]).write_text(pem.decode() + line.pem)
    # OpenSSL 3.2 and later make version 3. The tests of ironhub-net do not depend on this.
    Applicant(hub, name, certificate=own).register()
