"""The page for provisioning."""

import json

from browser import chromium, expect, new_person, owner  # noqa: F401
from enrollments import Applicant, Enrollment, IssuedCertificate, by_key, derive_key, new_key


def test_devices_are_enrolled_and_their_attempts_explained(hub, owner, tmp_path):
    owner.expected_failures = {404}
    owner.press("g", "p")
    owner.sees("0ne00000000")
    owner.click("Create group…")
    owner.fill("Name", "pumps")
    owner.fill("Tags of a new device", '{"site": "lyon"}')
    owner.scope.get_by_label("The hub signs their certificate requests").check()
    owner.check("enrollment-form")
    with owner.page.expect_response(lambda it: it.request.method == "PUT") as response:
        owner.click("Save")
    owner.sees("ironhub enrollment derive-keys pumps")
    owner.click("Close")
    key = hub.registry.request("POST", "/enrollmentGroups/pumps/attestationmechanism").json["symmetricKey"][
        "primaryKey"
    ]
    assert key not in response.value.text()

    pump = Applicant(hub, "pump-1", derive_key(key, "pump-1"))
    issued = IssuedCertificate(tmp_path, pump.id)
    issued.store(pump.register(csr=issued.csr)["issuedCertificateChain"])
    assert hub.registry.request("GET", "/twins/pump-1").json["tags"] == {"site": "lyon"}
    owner.click("Disable pumps")
    owner.submit("Disable")
    owner.sees("Disabled", "Enrollment groups")
    pump.try_to_register()
    owner.sees("disabled", "Last attempts")
    owner.sees("pump-1", "Registrations")
    owner.check("provisioning")

    owner.click("Edit pumps")
    owner.fill("Desired properties of a new device", '{"interval": 5}')
    owner.submit("Save")
    owner.page.reload()
    owner.click("Enable pumps")
    owner.sees("Enabled", "Enrollment groups")
    Applicant(hub, "pump-2", derive_key(key, "pump-2")).register()
    twin = hub.registry.request("GET", "/twins/pump-2").json
    assert (twin["tags"], twin["properties"]["desired"]["interval"]) == ({"site": "lyon"}, 5)

    owner.click("Certificates of pump-1")
    owner.scope.get_by_role("button", name="Revoke").click()
    owner.sees("Revoke a certificate of pump-1")
    owner.submit("Revoke")
    assert '"revoked"' in json.dumps(hub.registry.request("GET", "/registrations/pump-1").json)

    owner.click("Create enrollment…")
    owner.fill("Registration id", "valve")
    owner.click("Save")
    owner.sees("The device registers with this key")
    Applicant(hub, "valve", owner.scope.locator("pre").inner_text()).register()
    owner.click("Close")
    owner.fill("Registration id or group", "valve")
    owner.press("Enter")
    owner.sees("None has this id.", "Enrollment groups")
    owner.click("Delete valve")
    owner.fill("Type valve to confirm", "valve")
    owner.submit("Delete")
    owner.sees("None has this id.", "Individual enrollments")

    owner.expected_failures = {400, 404}
    owner.click("Link hub…")
    owner.fill("Connection string", f"HostName=nowhere.invalid;SharedAccessKeyName=a;SharedAccessKey={key}")
    owner.check_commands()
    owner.click("Link")
    expect(owner.scope.get_by_role("alert")).to_contain_text("nowhere.invalid")


def test_owner_neither_chooses_the_keys_of_a_group_nor_reads_the_secret_of_a_webhook(hub, owner):
    owner.expected_failures = {403}
    assert owner.request("PUT", "/enrollmentGroups/backdoor", {"attestation": by_key(new_key())})[0] == 403
    url = "https://example.org/allocate?code=secret"
    for is_group in (True, False):
        enrollment = Enrollment(hub, group=is_group, customAllocationDefinition={"webhookUrl": url})
        record = hub.registry.request("GET", enrollment.path).json
        status, text = owner.request("PUT", f"{enrollment.path}?keys=true", record, {"If-Match": "*"})
        assert status == 200 and "secret" not in text
        stored = hub.registry.request("PUT", enrollment.path, record, {"If-Match": "*"}).json
        assert stored["customAllocationDefinition"]["webhookUrl"] == url
