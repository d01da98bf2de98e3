"""The use of space: charts, long texts, JSON, and the navigation on a phone."""

import json
from datetime import datetime

from browser import chromium, expect, json_message, new_person, owner, sdk_device  # noqa: F401

IS_CUT = "it => it.scrollHeight > it.clientHeight || it.scrollWidth > it.clientWidth"


def test_chart_starts_with_five_minutes_and_grows(hub, owner):
    history = hub.registry.request("GET", "/status/history").json
    end = datetime.fromisoformat(history["time"]).timestamp()
    owner.page.route("**/status/history*", lambda route: route.fulfill(json=history))
    for minutes, span in ((1, 5), (4, 5), (7, 10), (45, 60)):
        history["points"] = [[end - age, [1] * len(history["figures"])] for age in range(minutes * 60, -1, -10)]
        owner.open("?figures=true")
        share = owner.page.locator(".stroke").first.evaluate(
            "it => it.getBBox().width / it.ownerSVGElement.viewBox.baseVal.width"
        )
        assert abs(share - minutes / span) < 0.01


def test_texts_are_cut_only_without_free_space(hub, owner):
    tags = {"location": {"building": "north", "floor": 3, "site": "lyon"}}
    desired = {"compressor": {"defrostIntervalHours": 6}, "notes": "x" * 2000}
    hub.registry.update_twin(hub.device("cool-1"), {"tags": tags, "properties": {"desired": desired}})
    for path, text, is_cut in (
        ("devices", "location.floor", False),
        ("device?id=cool-1", "defrost", False),
        ("device?id=cool-1", "xxx", True),
    ):
        owner.open(path)
        cell = owner.page.locator("td .cut", has_text=text)
        assert cell.evaluate(IS_CUT) == is_cut, text
        assert not owner.page.locator(".scroll", has=cell).evaluate(IS_CUT), text


def test_json_bodies_are_indented_and_keep_their_numbers(hub, owner):
    value = {"id": 12345678901234567891, "text": 'a, "b":  {c}\\', "empty": {}, "list": [1.0, {"a": []}]}
    with sdk_device(hub.device("cool-2")) as client:
        for body, shown in ((json.dumps(value), json.dumps(value, indent=2)), ("{no, json}", "{no, json}")):
            owner.open("device?id=cool-2")
            owner.sees("Live", ".stream")
            client.send_message(json_message(body))
            owner.page.locator("button.entry", has_text=body[:8]).click()
            assert owner.page.locator(".open .body").text_content() == shown
            owner.page.locator(".open a").click()
            assert owner.page.get_by_role("group", name="Body").text_content() == shown


def test_navigation_takes_one_row_on_a_phone(hub, owner):
    owner.page.set_viewport_size({"width": 390, "height": 800})
    menu = owner.page.get_by_role("button", name="Menu")
    pages = owner.page.get_by_role("navigation", name="Main")
    assert owner.page.get_by_role("banner").bounding_box()["height"] < 60
    menu.click()
    expect(pages).to_be_visible()
    owner.press("Escape")
    expect(pages).to_be_hidden()
    menu.click()
    owner.click("Settings", "link")
    owner.sees("Keep events for")
    expect(pages).to_be_hidden()
    owner.open("settings?tab=hub")
    expect(owner.page.locator(".tabs [aria-current]")).to_be_in_viewport()
    menu.click()
    expect(owner.page.get_by_role("button", name="Sign out")).to_be_in_viewport()
    for link in pages.get_by_role("link").all():
        expect(link).to_be_in_viewport(ratio=1)
    owner.check("menu")
