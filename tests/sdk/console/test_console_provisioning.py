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
    owner.sees("Enabled", "Enrollment groups")
    owner.click("pumps", "link")
    owner.click("Disable pumps")
    owner.submit("Disable")
    owner.sees("pumps is disabled.", "h1")
    pump.try_to_register()
    owner.sees("disabled", "Last attempts")
    owner.sees("pump-1", "Registrations")
    owner.check("enrollment-group")
    owner.press("Escape")
    owner.sees("Disabled", "Enrollment groups")
    owner.sees("pump-1 was refused", ".problems")
    owner.check("provisioning")
    owner.click("Show attempts", "link")
    owner.sees("Enable the enrollment or its group.", "Last attempts")
    owner.check("attempts")

    owner.fill("Registration id or group", "pumps")
    owner.press("Enter")
    owner.click("Edit pumps")
    owner.fill("Desired properties of a new device", '{"interval": 5}')
    owner.submit("Save")
    owner.page.reload()
    owner.click("Enable pumps")
    owner.sees("Enrollment group, enabled", ".head")
    owner.sees("interval: 5", "Rules")
    Applicant(hub, "pump-2", derive_key(key, "pump-2")).register()
    twin = hub.registry.request("GET", "/twins/pump-2").json
    assert (twin["tags"], twin["properties"]["desired"]["interval"]) == ({"site": "lyon"}, 5)

    owner.open("enrollment?id=pump-1")
    owner.sees("pump-1 is registered.", "h1")
    owner.check("enrollment")
    owner.scope.get_by_role("button", name="Revoke").click()
    owner.sees("Revoke a certificate of pump-1")
    owner.submit("Revoke")
    assert '"revoked"' in json.dumps(hub.registry.request("GET", "/registrations/pump-1").json)

    owner.press("g", "p")
    owner.click("Individual enrollments", "link")
    owner.click("Create enrollment…")
    owner.fill("Registration id", "valve")
    owner.click("Save")
    owner.sees("The device registers with this key")
    Applicant(hub, "valve", owner.scope.locator("pre").inner_text()).register()
    owner.click("Close")
    owner.fill("Registration id or group", "valve")
    owner.press("Enter")
    owner.sees("Individual enrollment, enabled", ".head")
    owner.click("Delete valve")
    owner.fill("Type valve to confirm", "valve")
    owner.submit("Delete")
    owner.sees("An individual enrollment admits one device.", "Individual enrollments")
    assert hub.registry.request("GET", "/enrollments/valve").status == 404

    owner.expected_failures = {400, 404}
    owner.click("Linked hubs", "link")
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


def test_group_lists_all_its_devices_in_pages(hub, owner):
    group = Enrollment(hub, "coolers", group=True)
    ids = [f"cool-{number:02}" for number in range(30)]
    for name in ids:
        group.device(name).register()
    owner.open("provisioning")
    owner.page.get_by_role("row", name="coolers").get_by_text("Enabled").click()
    owner.sees("coolers has registered 30 devices.", "h1")
    links = owner.page.locator(".records a[href*='/device?']")
    owner.sees("1 to 25", ".pager")
    first = links.all_inner_texts()
    owner.click("Next")
    owner.sees("26 to 30", ".pager")
    assert sorted(first + links.all_inner_texts()) == ids
    owner.check("enrollment-group-page")
    owner.click("Previous")
    expect(links).to_have_text(first)
    links.first.click()
    expect(owner.page.locator("h1")).to_have_text(first[0])
    owner.open("provisioning?tab=registrations")
    owner.sees("coolers", "Registrations")
    owner.check("registrations")


def test_unknown_ids_are_explained_until_the_device_has_registered(hub, owner):
    owner.expected_failures = {404}
    owner.open("enrollment-group?id=stray")
    owner.sees("The group stray does not exist.", "h1")
    Applicant(hub, "stray", new_key()).try_to_register()
    owner.open("enrollment?id=stray")
    owner.sees("stray has no individual enrollment and no registration.", "h1")
    owner.sees("Create an enrollment.", ".problems")
    Enrollment(hub, "stray").device().register()
    owner.sees("stray is registered.", "h1")
    expect(owner.page.locator(".problems")).to_have_count(0)
