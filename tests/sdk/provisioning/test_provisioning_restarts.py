"""Enrollments, registrations and certificates after a restore, and after a restart at a later time."""

from enrollments import Enrollment, IssuedCertificate, ironhub
from hub import OneNodeHub
from shifted_clock import shift_clock
from test_provisioning_certificates import connect, request_certificate


def test_restored_hub_continues(tmp_path):
    first, second = (OneNodeHub(tmp_path / name, tmp_path / f"{name}.log") for name in ("first", "second"))
    try:
        first.start()
        devices = [Enrollment(first, group=group, credentialPolicyName="default").device() for group in (False, True)]
        requests = [IssuedCertificate(tmp_path, device.id).csr for device in devices]
        before = [device.register(csr=csr) for device, csr in zip(devices, requests, strict=True)]
        status = first.registry.request("GET", "/provisioning").json
        ironhub(first, "backup", "create", tmp_path / "backup")
        first.stop()

        ironhub(second, "backup", "restore", tmp_path / "backup")
        second.start()
        assert second.registry.request("GET", "/provisioning").json == status
        for device, csr, state in zip(devices, requests, before, strict=True):
            after = device.at(second).register(csr=csr)
            assert after["createdDateTimeUtc"] == state["createdDateTimeUtc"]
            assert after["issuedCertificateChain"][1] == state["issuedCertificateChain"][1]
    finally:
        first.stop()
        second.stop()


async def test_expired_certificate_is_refused(tmp_path):
    hub = OneNodeHub(tmp_path / "data", tmp_path / "hub.log")
    try:
        group = Enrollment(hub.start(), group=True, credentialPolicyName="default")
        devices = [group.device(), group.device()]
        valid = request_certificate(devices[0], tmp_path)
        ironhub(hub, "hub", "set", "provisioning.certificate_hours=1")
        expired = request_certificate(devices[1], tmp_path)
        hub.stop()
        hub.env = shift_clock(tmp_path, 2 * 3600)
        hub.start()
        await connect(devices[0], valid)
        await connect(devices[1], expired, expect=5)
    finally:
        hub.stop()
