"""The hub issues, renews and revokes the certificates of devices."""

import asyncio
import json
from pathlib import Path
from types import SimpleNamespace

import pytest
from azure.iot.device import X509, IoTHubDeviceClient
from cryptography import x509

from certificates import Certificate
from enrollments import Applicant, Enrollment, IssuedCertificate, Requester, fill_queue, ironhub, new_id
from hub import Device

RENEW = "$iothub/credentials/POST/issueCertificate/?$rid=7"


@pytest.fixture(scope="module")
def group(hub):
    return Enrollment(hub, group=True, credentialPolicyName="default")


def request_certificate(device, directory):
    issued = IssuedCertificate(directory, device.id)
    return issued.store(device.register(csr=issued.csr)["issuedCertificateChain"])


async def connect(device, issued, expect=0, password=None):
    """Connects to the hub, and subscribes to the responses to renewals."""
    client = await Requester.open_with(
        device.hub.hostname, Applicant(device.hub, device.id, certificate=issued).context
    )
    client.send_connect(device.id, f"{device.hub.hostname}/{device.id}/?api-version=2025-08-01-preview", password)
    assert await client.return_code() == expect
    if expect == 0:
        assert await client.subscribe("$iothub/credentials/res/#") == [1]
    return client


async def renew(client, device, directory):
    issued = IssuedCertificate(directory, device.id)
    topic, accepted = await client.ask(RENEW, {"id": device.id, "csr": issued.csr})
    assert topic == "$iothub/credentials/res/202/?$rid=7" and accepted["correlationId"], accepted
    topic, result = await client.next_response()
    assert topic == "$iothub/credentials/res/200/?$rid=7"
    return issued.store(result["certificates"])


def statuses(device):
    return [
        one["status"]
        for one in json.loads(ironhub(device.hub, "enrollment", "certificate", "list", device.id, "--json").stdout)
    ]


def test_device_connects_with_the_certificate_from_its_registration(hub, group, events, tmp_path):
    device = group.device()
    issued = IssuedCertificate(tmp_path, device.id)
    answer = device.try_to_register(csr=issued.csr).json
    assert device.request("GET", f"/operations/{answer['operationId']}").json == answer
    assert "issuedCertificateChain" not in device.request("POST", "", {}).json
    own, root = issued.store(answer["registrationState"]["issuedCertificateChain"]).chain
    own.verify_directly_issued_by(root)
    assert root == x509.load_pem_x509_certificate(
        ironhub(hub, "enrollment", "certificate", "authority").stdout.encode()
    )
    server_keys = [one.public_key() for one in x509.load_pem_x509_certificates(Path(hub.ca).read_bytes())]
    assert all(root.public_key() != key for key in server_keys)

    # A device that only looks up its hub keeps its certificate.
    device.register()
    client = IoTHubDeviceClient.create_from_x509_certificate(
        X509(*issued.files), hub.hostname, device.id, server_verification_cert=Path(hub.ca).read_text()
    )
    try:
        client.send_message("with an issued certificate")
    finally:
        client.shutdown()
    events.wait_for(device.id, 1)


async def test_certificate_in_use_stays_valid_until_the_device_has_used_a_newer_one(group, tmp_path):
    device = group.device()
    first = request_certificate(device, tmp_path)
    client = await connect(device, first)
    lost = await renew(client, device, tmp_path)
    second = await renew(client, device, tmp_path)
    await client.ping()
    assert statuses(device) == ["active", "replaced", "active"]
    await connect(device, lost, expect=5)
    client = await connect(device, second)
    await renew(client, device, tmp_path)
    await connect(device, first, expect=5)
    await client.disconnect()


async def test_revocation_closes_the_connection(hub, group, tmp_path):
    device = group.device()
    first = request_certificate(device, tmp_path)
    client = await connect(device, first)
    second = await renew(client, device, tmp_path)
    ironhub(hub, "enrollment", "certificate", "revoke", device.id, "--serial", first.serial)
    await client.until_closed()
    await connect(device, first, expect=5)
    client = await connect(device, second)
    ironhub(hub, "enrollment", "certificate", "revoke", device.id)
    await client.until_closed()
    device.register()
    await connect(device, second, expect=5)
    await (await connect(device, request_certificate(device, tmp_path))).disconnect()
    assert statuses(device) == ["active", "revoked", "revoked"]
    await connect(device, second, expect=5)


async def test_deletion_of_a_registration_revokes_its_certificates(hub, group, tmp_path):
    device = group.device()
    issued = request_certificate(device, tmp_path)
    client = await connect(device, issued)
    path = f"/registrations/{device.id}"
    assert hub.registry.request("DELETE", path, None, {"If-Match": '"outdated"'}).status == 412
    assert statuses(device) == ["active"]
    ironhub(hub, "enrollment", "registration", "delete", device.id)
    await connect(device, issued, expect=5)
    await client.until_closed()
    assert hub.registry.request("GET", path).status == 404


async def test_devices_keep_their_certificates_while_the_authority_is_renewed(hub, group, tmp_path):
    def authorities():
        return x509.load_pem_x509_certificates(ironhub(hub, "enrollment", "certificate", "authority").stdout.encode())

    device = group.device()
    first = request_certificate(device, tmp_path)
    ironhub(hub, "key", "renew", "device-ca")
    new, old = authorities()
    assert old == first.chain[1] and new.public_key() != old.public_key()
    assert "is still valid" in ironhub(hub, "key", "renew", "device-ca", status=1).stderr
    ironhub(hub, "key", "end", "device-ca")
    assert authorities() == [new]
    client = await connect(device, first)
    second = await renew(client, device, tmp_path)
    second.chain[0].verify_directly_issued_by(new)
    assert second.chain[1] == new
    await (await connect(device, second)).disconnect()


async def test_forged_certificate_takes_no_turn_of_its_victim(hub, group, tmp_path):
    victim = group.device()
    issued = request_certificate(victim, tmp_path)
    forger = SimpleNamespace(certificate=issued.chain[1], key=Certificate(tmp_path, "forger").key, issuer=None)
    forged = Certificate(tmp_path, "forged", victim.id, issuer=forger)
    thieves = [hub.device(new_id()) for _ in range(20)]
    clients = [await connect(thief, forged, password=thief.token()) for thief in thieves]
    ironhub(hub, "hub", "set", "provisioning.registrations_per_second=1")
    try:
        responses = await asyncio.gather(*(client.ask(RENEW, {"csr": issued.csr}) for client in clients))
    finally:
        ironhub(hub, "hub", "set", "provisioning.registrations_per_second=default")
    assert all("no registration with this certificate" in body["message"] for _, body in responses), responses
    await asyncio.gather(*(client.disconnect() for client in clients))


async def test_device_cannot_delay_its_revocation_with_requests(hub, group, tmp_path):
    device = group.device()
    client = await connect(device, request_certificate(device, tmp_path))
    async with fill_queue(device):
        assert hub.registry.request("POST", f"/registrations/{device.id}/revoke").status == 200
        await client.until_closed()
        # Most requests of the device are still waiting.
        assert [entry["result"] for entry in device.log()].count("assigned") < 12


async def test_device_gets_no_certificate_for_another_name(hub, group, tmp_path):
    device = group.device()
    other = IssuedCertificate(tmp_path, new_id())
    assert "common name" in device.expect_refusal(400210, "certificate_refused", csr=other.csr).json["message"]
    assert hub.registry.get(device.id).status == 404
    own = request_certificate(device, tmp_path)
    client = await connect(device, own)
    for body in ({"id": device.id, "csr": other.csr}, {"id": "other", "csr": own.csr}, {}):
        assert (await client.ask(RENEW, body))[0] == "$iothub/credentials/res/400/?$rid=7"
    await client.disconnect()

    # A device with a key shows the certificate of another one, or none.
    keyed = Device(hub, hub.registry.create(new_id()))
    for certificate in (own, None):
        client = await connect(keyed, certificate, password=keyed.token())
        assert (await client.ask(RENEW, {"id": keyed.id, "csr": own.csr}))[1]["errorCode"] == 400210
        await client.disconnect()


def test_device_that_asks_in_a_loop_is_throttled(group, tmp_path):
    device = group.device()
    csr = IssuedCertificate(tmp_path, device.id).csr
    assert [device.try_to_register(csr=csr).status for _ in range(6)] == [200] * 5 + [429]


def test_command_line_creates_requests_for_a_batch(hub, group, tmp_path):
    devices = [group.device() for _ in range(2)]
    command = ["enrollment", "certificate", "request", *(device.id for device in devices), "--out", tmp_path]
    ironhub(hub, *command)
    for device in devices:
        assert (tmp_path / f"{device.id}.key").stat().st_mode & 0o77 == 0
        assert len(device.register(csr=(tmp_path / f"{device.id}.csr").read_text())["issuedCertificateChain"]) == 2
    assert "exists" in ironhub(hub, *command, status=1).stderr
