"""The dialog "Find anything"."""

import routing
from browser import chromium, expect, new_person, owner, sdk_device  # noqa: F401
from enrollments import Enrollment, ironhub


def find(person, text):
    expect(person.page.locator("dialog")).to_have_count(0)
    person.press("/")
    person.page.get_by_role("combobox", name="Find anything").fill(text)


def test_things_are_found_by_a_part_of_their_name(hub, owner):
    routing.put(
        hub,
        {
            "endpoints": {"eventHubs": [{"name": "lyon-log"}]},
            "routes": [routing.route("lyon-alarms", "DeviceMessages", "lyon-log")],
        },
    )
    ironhub(hub, "consumer-group", "create", "lyon-billing")
    Enrollment(hub, "lyon-pumps", group=True)
    rollout = {"id": "lyon-firmware", "targetCondition": "*", "content": {"deviceContent": {"properties.desired.a": 1}}}
    job = {
        "jobId": "lyon-tags",
        "type": "scheduleUpdateTwin",
        "queryCondition": "tags.a = 1",
        "updateTwin": {"etag": "*", "tags": {"a": 2}},
    }
    for path, body in (("/configurations/lyon-firmware", rollout), ("/jobs/v2/lyon-tags", job)):
        assert hub.registry.request("PUT", path, body).status == 200
    owner.open("")
    expect(owner.page.locator("h1")).to_be_visible()
    for text, label, note in (
        ("n-log", "lyon-log", "endpoint"),
        ("ALARMS", "lyon-alarms", "route"),
        ("billing", "events / lyon-billing", "consumer group"),
        ("firmware", "lyon-firmware", "rollout"),
        ("lyon tags", "lyon-tags", "job"),
        ("pumps", "lyon-pumps", "enrollment group"),
        ("device_quota", "Space for each device", "setting"),
    ):
        find(owner, text)
        expect(owner.scope.get_by_role("option", selected=True)).to_have_text(label + note)
        owner.press("Enter")
        owner.sees(label, "main")
    find(owner, "lyon")
    # Five names, three consumer groups in the two event logs, and two searches.
    expect(owner.scope.get_by_role("option")).to_have_count(10)
    owner.press("ArrowUp")
    expect(owner.scope.get_by_role("option").last).to_have_attribute("aria-selected", "true")
    owner.check("finder-names")


def test_search_for_a_device_does_not_count_the_targets_of_rollouts(hub, owner):
    hub.device("cool-7")
    urls = []
    owner.page.on("request", lambda request: urls.append(request.url))
    find(owner, "cool-7")
    owner.press("Enter")
    owner.sees("cool-7", "h1")
    assert not [url for url in urls if "/configurations" in url or url == f"{owner.origin}/rollouts"]


def test_ip_address_leads_to_its_devices(hub, owner):
    with sdk_device(hub.device("cool-8")):
        [connection] = hub.registry.request("GET", "/devices/cool-8/connections").json["connections"]
        find(owner, f"{connection['address']}:50123")
        owner.press("Enter")
        owner.sees(f"1 device recently used {connection['address']}.", "h1")
        owner.sees("cool-8", "Device log")
        owner.sees("cool-8", "Open connections")
        owner.check("address")
    find(owner, "[2001:db8::1]:443")
    owner.press("Enter")
    owner.sees("No known device recently used 2001:db8::1.", "h1")
