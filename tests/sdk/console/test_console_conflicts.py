"""No form undoes what a colleague has done since it was opened."""

import json

from browser import chromium, new_person, owner  # noqa: F401
from commands import ironhub, ironhub_json

CONFLICT = "in the meantime. Nothing was saved."


def refuse(owner, button, text=CONFLICT):
    owner.click(button)
    owner.sees(text, "dialog")
    owner.click("Cancel")


def overtake(owner, path, theirs):
    """The colleague's change arrives after the form has checked for conflicts, just before its own."""
    changes = [theirs]

    def hold(route):
        if route.request.method != "GET" and changes:
            changes.pop()()
        route.continue_()

    owner.expected_failures = {412}
    owner.page.route(f"**{path}*", hold)


def test_twin_form_keeps_the_changes_of_others_and_asks_before_it_deletes_all_tags(hub, owner):
    device = hub.device("shared")
    hub.registry.update_twin(device, {"tags": {"site": "a"}, "properties": {"desired": {"allow": ["a"], "n": 1}}})

    def edit(theirs, **own):
        owner.open("device?id=shared")
        owner.sees("allow")
        owner.click("Edit the twin")
        shown = json.loads(owner.scope.get_by_label("Desired properties", exact=True).input_value())
        hub.registry.update_twin(device, {"properties": {"desired": theirs}})
        owner.fill("Desired properties", json.dumps({**shown, **own}))

    edit({"allow": ["a", "theirs"]}, allow=["a", "own"])
    refuse(owner, "Save", "Somebody has changed desired.allow in the meantime.")
    edit({"other": 1}, n=2)
    owner.fill("Tags", "")
    owner.click("Save")
    owner.sees("This deletes all tags.", "dialog")
    owner.fill("Tags", '{"site": "a"}')
    owner.submit("Save")
    twin = hub.registry.twin(device)
    desired = twin["properties"]["desired"]
    assert (desired["allow"], desired["other"], desired["n"], twin["tags"]) == (["a", "theirs"], 1, 2, {"site": "a"})


def test_enable_readmits_only_the_chosen_reasons(hub, owner):
    for number, reason in enumerate(["stolen", "maintenance", "maintenance", None]):
        hub.device(f"east-{number}")
        if reason:
            ironhub(hub, "device", "disable", f"east-{number}", "--reason", reason)
    owner.open("devices?q=east-")
    owner.click("Select east-0", "checkbox")
    owner.click("Select all 4")
    owner.click("Enable…")
    owner.sees("stolen: 1 device", "dialog")
    owner.check("enable-devices")
    owner.click("maintenance: 2 devices", "checkbox")
    ironhub(hub, "device", "disable", "east-3", "--reason", "stolen")
    owner.submit("Enable 2 devices")
    owner.sees("2 of 2 devices succeeded", "h1")
    statuses = [hub.registry.get(f"east-{number}").json["status"] for number in range(4)]
    assert statuses == ["disabled", "enabled", "enabled", "disabled"]

    owner.open("device?id=east-0")
    owner.click("Enable…")
    owner.sees('It is disabled with the reason "stolen".', "dialog")
    ironhub(hub, "device", "disable", "east-0", "--reason", "cloned")
    owner.expected_failures = {412}
    refuse(owner, "Enable 1 device")
    assert hub.registry.get("east-0").json["statusReason"] == "cloned"


def test_policy_forms_keep_the_permissions_of_others(hub, owner):
    def put(rights, headers=None):
        return hub.registry.request("PUT", "/policies/backend", {"rights": rights}, headers).status

    owner.open("access")
    owner.click("Create policy…")
    owner.fill("Name", "backend")
    owner.click("RegistryRead: read devices with their keys", "checkbox")
    assert [put("ServiceConnect", {"If-None-Match": "*"}) for _ in range(2)] == [201, 412]
    # No request may fail here: during an upgrade, the leader can ignore its condition.
    refuse(owner, "Save", "The policy backend exists already.")

    owner.open("access")
    owner.click("Edit backend")
    owner.click("RegistryRead: read devices with their keys", "checkbox")
    put("DeviceConnect")
    refuse(owner, "Save")
    assert hub.registry.request("GET", "/policies/backend").json["rights"] == "DeviceConnect"


def test_forms_of_policies_and_accounts_keep_a_change_that_overtakes_their_own(hub, owner):
    def put(rights):
        hub.registry.request("PUT", "/policies/raced", {"rights": rights})

    owner.open("access")
    owner.click("Create policy…")
    owner.fill("Name", "raced")
    owner.click("RegistryRead: read devices with their keys", "checkbox")
    overtake(owner, "/policies/raced", lambda: put("ServiceConnect"))
    refuse(owner, "Save", "The policy raced exists already.")

    owner.open("access")
    owner.click("Edit raced")
    owner.click("RegistryRead: read devices with their keys", "checkbox")
    overtake(owner, "/policies/raced", lambda: put("DeviceConnect"))
    refuse(owner, "Save", "Somebody has changed rights in the meantime.")
    assert hub.registry.request("GET", "/policies/raced").json["rights"] == "DeviceConnect"

    def update(*options, text=None):
        ironhub(hub, "account", "update", "raced", *options, text=text)

    ironhub(hub, "account", "create", "raced", "--password-stdin", text="correct horse battery")
    owner.open("account?id=raced")
    owner.click("Edit…")
    owner.fill("Groups", "own")
    overtake(owner, "/accounts/raced", lambda: update("--group", "theirs"))
    refuse(owner, "Save", "Somebody has changed groups in the meantime.")
    assert ironhub_json(hub, "account", "show", "raced")["groups"] == ["theirs"]

    owner.click("Change password…")
    owner.fill("Password", "the own password")
    overtake(owner, "/accounts/raced", lambda: update("--password-stdin", text="their password"))
    refuse(owner, "Change")


def test_forms_of_settings_accounts_and_endpoints_keep_the_changes_of_others(hub, owner):
    owner.open("settings?tab=provisioning")
    owner.click("Change provisioning.max_registrations")
    ironhub(hub, "hub", "set", "provisioning.max_registrations=7")
    owner.scope.get_by_role("textbox").fill("5")
    refuse(owner, "Save")

    ironhub(hub, "account", "create", "home", "--password-stdin", text="correct horse battery")
    owner.open("account?id=home")
    owner.click("Edit…")
    ironhub(hub, "account", "update", "home", "--group", "theirs")
    owner.scope.get_by_role("checkbox").check()
    owner.submit("Save")
    account = ironhub_json(hub, "account", "show", "home")
    assert (account["groups"], account["wideFilters"]) == (["theirs"], True)

    ironhub(hub, "endpoint", "create", "webhook", "hook", "--url", "http://127.0.0.1:9/a")
    owner.open("endpoint?id=hook")
    owner.click("Edit…")
    ironhub(hub, "endpoint", "update", "hook", "--url", "http://127.0.0.1:9/theirs")
    owner.fill("URL", "http://127.0.0.1:9/own")
    refuse(owner, "Save")
