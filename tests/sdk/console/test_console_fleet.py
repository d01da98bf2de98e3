"""Troubles, the device list, queries, jobs, senders, charts and keys."""

import csv
import json
import math
import re
from pathlib import Path
from types import SimpleNamespace
from urllib.parse import quote

import pytest
from azure.iot.device import IoTHubDeviceClient, MethodResponse, exceptions

from browser import chromium, expect, json_message, new_person, owner, sdk_device  # noqa: F401
from waiting import until

FORMULA = '=HYPERLINK("x", "<b>é")'


def be_refused(hub, device_id, key="d3Jvbmc="):
    client = IoTHubDeviceClient.create_from_symmetric_key(
        key, hub.hostname, device_id, server_verification_cert=Path(hub.ca).read_text(), connection_retry=False
    )
    with pytest.raises(exceptions.ClientError):
        client.connect()
    client.shutdown()


def create_devices(hub, items):
    for start in range(0, len(items), 100):
        batch = [{"importMode": "create", **it} for it in items[start : start + 100]]
        assert hub.registry.request("POST", "/devices", batch).json["isSuccessful"]


def search(person, text):
    person.fill("Search devices", text)
    person.press("Enter")


def sees_devices(person, *ids):
    links = person.page.locator("tbody [data-row]")
    until(lambda: sorted(links.all_inner_texts()) == list(ids), lambda: f"{ids}, not {links.all_inner_texts()}")


def export(person):
    person.click("Export…")
    with person.page.expect_download() as download:
        person.submit("Export")
    with open(download.value.path(), encoding="utf-8-sig", newline="") as file:
        return list(csv.DictReader(file))


def test_refused_devices_are_counted_by_cause_and_listed(hub, owner):
    repaired, _, silent, _ = (hub.device(f"door-{n}") for n in range(4))
    with sdk_device(silent) as client:
        client.send_message("hello")
    for name in ("door-0", "door-1", "Door-9"):
        be_refused(hub, name)
    until(
        lambda: sum(it["count"] for it in hub.registry.request("GET", "/statistics/troubles").json["devices"]) == 2,
        "both troubles",
    )
    owner.open("?figures=1")
    owner.sees("2 devices Refused, wrong key", "Recent problems of clients")
    owner.check("overview-troubles")
    owner.click("Causes and fixes", "link")
    owner.sees("0 of 4 devices are connected. 2 are refused.", "h1")
    owner.sees("Give the device the connection string", "Registered devices")
    owner.sees("Door-9", "Unregistered clients")
    owner.check("troubles")
    owner.click("Show 2 devices", "link")
    sees_devices(owner, "door-0", "door-1")
    owner.sees("Refused, wrong key", "tbody")
    owner.check("refused")

    owner.click("Silent for a day")
    owner.sees("No device matches.")
    search(owner, "door silent:0s")
    sees_devices(owner, "door-2")
    search(owner, "silent:long")
    owner.sees("comes a time such as 30m")
    search(owner, "trouble.cause = 'wrong_key'")
    owner.click("door-0", "link")
    owner.sees("Refused, wrong key", ".head")
    with sdk_device(repaired):
        owner.sees("Connected over MQTT", ".head")
        expect(owner.page.locator(".head")).not_to_contain_text("Refused")

    viewer_key = hub.registry.request("GET", "/policies/registryRead").json["primaryKey"]
    owner.sign_in(f"HostName=localhost;SharedAccessKeyName=registryRead;SharedAccessKey={viewer_key}")
    owner.open("devices?tab=troubles&sort=deviceId")
    owner.sees("need the role operator", "Registered devices")
    owner.click("Senders", "link")
    owner.sees("An owner can set it.")
    owner.click("List", "link")
    owner.sees("door-3", "tbody")


def test_devices_are_sorted_queried_and_exported(hub, owner):
    # An export reads pages of 1,000 rows.
    items = [
        {"id": f"meter-{n:04}", "tags": {"site": f"site-{n % 60}"}, "properties": {"reported": {"level": 5 - n}}}
        for n in range(1010)
    ]
    items[-1]["properties"]["reported"]["last-error"] = FORMULA
    create_devices(hub, items)
    owner.open("devices?q=meter")
    owner.sees("meter-0000", "tbody")
    owner.click("Columns…")
    owner.click("reported.level", "checkbox")
    owner.click("Tags", "checkbox")
    owner.fill("Other tags or properties", "site, last-error")
    owner.check("columns")
    owner.submit("Show")
    owner.click("Sort by reported.level")
    owner.sees(FORMULA, "tbody tr:first-child")
    owner.page.reload()
    owner.sees("1,010", ".search .box")
    owner.click("Next")
    owner.sees("meter-0959", "tbody tr:first-child")
    owner.click("reported.level, ascending")
    owner.sees("meter-0000", "tbody tr:first-child")
    owner.check_commands()
    rows = export(owner)
    assert [it["deviceId"] for it in rows] == [it["id"] for it in items]
    assert [it["properties.reported.last-error"] for it in rows] == [""] * 1009 + ["'" + FORMULA]
    assert (rows[-1]["properties.reported.level"], rows[-1]["tags.site"]) == ("-1004", "site-49")

    for condition in ("rollouts.[[fw-4]].state = 'failed'", "properties.reported.level * 2 = 10"):
        owner.open(f"devices?q={quote(condition)}")
        owner.sees(f"WHERE {condition}", ".search")
        owner.sees(" ms", ".search")
    sees_devices(owner, "meter-0000")
    search(owner, "SELECT tags.site, COUNT() AS n FROM devices WHERE IS_DEFINED(tags.site) GROUP BY tags.site")
    owner.click("Next")
    owner.sees("51 to 60")
    expect(owner.page.locator("th")).to_have_text(["site", "n"])
    owner.check("query")
    assert sum(int(it["n"]) for it in export(owner)) == 1010
    for example in owner.page.locator(".editor button.small").all():
        with owner.page.expect_response("**/devices/query") as response:
            example.click()
        assert response.value.ok, response.value.text()
    owner.expected_failures = {400}
    owner.fill("Query", "SELECT * FORM devices")
    owner.click("Run")
    owner.sees("at character 10", ".failure")
    owner.fill("Query", "SELECT * FROM devices")
    owner.press("Control+Enter")
    owner.click("Next")
    owner.sees("51 to 100")

    owner.page.route("**/devices/query", lambda route: None)
    owner.click("Export…")
    with owner.page.expect_request("**/devices/query"):
        owner.click("Export")
    with owner.page.expect_event("requestfailed", lambda request: request.url.endswith("/query")):
        owner.click("Stop")


def test_jobs_disable_enable_and_delete_only_the_selected_devices(hub, owner):
    create_devices(hub, [{"id": name} for name in ("old-1", "old-2", "older")])

    def begin(action):
        owner.open("devices?q=old-")
        owner.click("Select old-1", "checkbox")
        owner.click("Select all 2")
        owner.click(f"{action}…")

    def finish(action):
        owner.submit(f"{action} 2 devices")
        owner.sees("The job is completed: 2 of 2 devices succeeded.", "h1")
        sees_devices(owner, "old-1", "old-2")
        return [(it["status"], it["statusReason"]) for it in hub.registry.request("GET", "/devices?prefix=old").json]

    begin("Disable")
    owner.fill("Start", "2020-01-01T03:00")
    owner.click("Disable 2 devices")
    owner.sees("The start must be in the future.", "dialog")
    owner.fill("Start", "2099-01-01T03:00")
    owner.submit("Disable 2 devices")
    owner.sees("The job waits until 1 Jan 03:00.", "h1")
    owner.click("Cancel job…")
    owner.submit("Cancel job")
    owner.sees("The job is cancelled", "h1")

    begin("Disable")
    owner.fill("Reason", "sold")
    assert finish("Disable") == [("disabled", "sold")] * 2 + [("enabled", None)]
    begin("Enable")
    assert finish("Enable") == [("enabled", None)] * 3
    begin("Delete")
    owner.sees("This applies to 2 devices now.", "dialog")
    owner.fill("Type delete to confirm", "yes")
    owner.click("Delete 2 devices")
    owner.sees("The word must be delete.", "dialog")
    owner.check("delete-devices")
    owner.fill("Type delete to confirm", "delete")
    assert finish("Delete") == [("enabled", None)]
    owner.press("g", "j")
    owner.sees("Delete devices", "Jobs")


def test_retry_calls_only_the_failed_devices(hub, owner):
    first, second = (hub.device(f"lamp-{n}") for n in (1, 2))
    calls = []

    def answer(client):
        def handle(request):
            calls.append((request.name, request.payload))
            client.send_method_response(MethodResponse.create_from_method_request(request, 200, {}))

        client.on_method_request_received = handle

    with sdk_device(first) as client:
        answer(client)
        owner.open("jobs")
        owner.click("Call method…")
        owner.fill("Devices", "STARTSWITH(deviceId, 'lamp-')")
        owner.fill("Method name", "blink")
        owner.fill("Payload", '{"times": 3}')
        owner.click("Start job")
        owner.sees("This applies to 2 devices now.")
        owner.submit("Start job")
        owner.sees("completed: 1 of 2 devices succeeded, 1 failed.", "h1")
    sees_devices(owner, "lamp-2")
    owner.check("job-failed")
    owner.click("All")
    sees_devices(owner, "lamp-1", "lamp-2")
    with sdk_device(second) as client:
        answer(client)
        owner.click("Retry the failed devices…")
        owner.submit("Start job")
        owner.sees("completed: 1 of 1 device succeeded.", "h1")
    assert calls == [("blink", {"times": 3})] * 2
    owner.press("g", "j")
    owner.sees("Call blink", "Jobs")
    owner.sees("Failures of method-", "Jobs")
    owner.check("jobs")


def test_numbers_become_charts_and_one_key_is_renewed(hub, owner):
    device = hub.device("cool-7")
    owner.open("device?id=cool-7")
    owner.sees("No stored message", "Charts")
    owner.sees("Live", ".stream .status")
    with sdk_device(device) as client:
        client.send_message(json_message('{"air": -30.25}'))
        owner.sees("always -30.25", "Charts")
        for n in range(300):
            body = {"air": round(math.sin(n / 20) - 18, 2), "door": n // 70 % 2, "motor": {"rpm": 1400 + n % 90}}
            client.send_message(json_message(json.dumps({**body, "z<img>": (-1) ** n * 1e308})))
        owner.click("Newest values")
        owner.sees("-19 to -17", "Charts")
        owner.check("device-charts")
        owner.click("Earlier values")
        owner.sees("-30.25 to -17", "Charts")
        owner.click("Show 1 more")
        owner.sees("z<img>", "Charts")

        connections = hub.registry.request("GET", "/devices/cool-7/connections").json
        owner.click("Renew keys…")
        owner.page.get_by_label("Keys to renew").select_option("secondary")
        owner.check_commands()
        owner.click("Renew")
        owner.sees("SharedAccessKey=", "dialog")
        be_refused(hub, device.id, device.secondary)
        client.send_message("still connected")
        assert hub.registry.request("GET", "/devices/cool-7/connections").json == connections
    shown = owner.page.locator("dialog pre").inner_text()
    assert device.primary not in shown and device.primary in str(hub.registry.get(device.id).json)
    with sdk_device(SimpleNamespace(hub=hub, connection_string=shown)) as client:
        assert client.connected


def test_noisy_device_is_found_and_limited(hub, owner):
    with sdk_device(hub.device("camera-3")) as client:
        owner.open("devices?tab=senders")
        owner.click("Set limit…")
        owner.fill("Bytes per minute", "200000")
        owner.submit("Save")
        owner.sees("200 kB per minute", "Limit of each device")

        def is_limited():
            client.send_message("x" * 5000)
            return any(it["isLimited"] for it in hub.registry.request("GET", "/statistics/senders").json["senders"])

        client.send_message("x" * 195_000)
        until(is_limited, "the limit")
        owner.click("By size")
        owner.sees("camera-3Limited", "tbody tr:first-child")
        owner.check("senders")
        owner.click("Set limit…")
        owner.fill("Bytes per minute", "")
        owner.submit("Save")
        owner.sees("Without a limit", "Limit of each device")
        until(lambda: "rate_limited" in str(hub.registry.request("GET", "/statistics/troubles").json), "the trouble")
        owner.click("List", "link")
        owner.click("Failing")
        sees_devices(owner, "camera-3")
        owner.sees("Failing, rate limited", "tbody")


def test_list_works_before_an_upgrade_is_finalized(hub, owner):
    hub.device("early")
    owner.expected_failures = {400}
    refusal = {"Message": "ErrorCode:ArgumentInvalid;this requires version 0.2"}
    owner.page.route(re.compile("/statistics/|orderBy"), lambda route: route.fulfill(status=400, json=refusal))
    owner.open("devices?tab=troubles&q=early&sort=deviceId")
    owner.sees("available when the upgrade of the hub is finalized")
    owner.click("List", "link")
    owner.click("Stop sorting")
    sees_devices(owner, "early")
