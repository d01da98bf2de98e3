"""The page for settings."""

from browser import DESKTOP, chromium, expect, new_person, owner  # noqa: F401


def list_keys(settings, prefix=""):
    for name, value in settings.items():
        yield from list_keys(value, f"{prefix}{name}.") if isinstance(value, dict) else [prefix + name]


def value_of(person, key):
    return person.page.locator(".settings li", has_text=key).locator(".value")


def test_each_setting_is_in_one_tab_that_fits_the_screen(hub, owner):
    owner.open("settings")
    owner.sees("Keep events for")
    keys = []
    for tab in owner.page.locator(".tabs a").all():
        tab.click()
        expect(tab).to_have_attribute("aria-current", "page")
        expect(tab).to_be_focused()
        keys += owner.page.locator(".settings li code").all_inner_texts()
        assert owner.page.evaluate("document.documentElement.scrollHeight") <= DESKTOP["height"]
    assert sorted(keys) == sorted(list_keys(hub.registry.request("GET", "/settings").json))


def test_settings_are_searched_changed_and_reset(hub, owner):
    quota = "upload.device_quota_bytes"
    owner.open("settings")
    expect(value_of(owner, "events.retention_bytes")).to_have_text("Unlimited")
    owner.fill("Search settings", "Quota upload")
    expect(owner.page.locator(".settings .value")).to_have_text(["A tenth of the disk"])
    for typed, shown in (("0", "Unlimited"), ("1500000", "1,500 kB"), ("1048576", "1 MiB")):
        owner.click(f"Change {quota}")
        owner.scope.get_by_role("textbox").fill(typed)
        owner.submit("Save")
        expect(value_of(owner, quota)).to_have_text(f"{shown}Default: A tenth of the disk")
    owner.click("Events", "link")
    expect(owner.page.get_by_role("searchbox")).to_have_value("")
    owner.click("Changed")
    owner.page.reload()
    owner.sees("One setting differs from its default.", "h1")
    expect(owner.page.locator(".settings li code")).to_have_text([quota])
    owner.check("settings-changed")
    owner.click(f"Change {quota}")
    owner.check("setting-form")
    owner.scope.get_by_role("textbox").fill("")
    owner.submit("Save")
    owner.sees("All settings have their defaults.", "h1")


def test_new_setting_appears_without_a_text_in_the_console(hub, owner):
    document = hub.registry.request("GET", "/openapi.json").json
    limits = document["components"]["schemas"]["Settings"]["properties"]["limits"]["properties"]
    limits["test_bytes_per_minute"] = {"type": "integer", "description": "a future limit", "default": 2000}
    owner.page.route("**/openapi.json", lambda route: route.fulfill(json=document))
    owner.open("settings?tab=limits")
    expect(value_of(owner, "Test bytes per minute")).to_have_text("UnlimitedDefault: 2 kB per minute")
