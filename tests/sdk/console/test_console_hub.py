"""The overview, the path of a message, and the pages that manage the hub."""

import json
import os
import re
import subprocess

import routing
from browser import chromium, expect, json_message, new_person, owner, sdk_device  # noqa: F401
from waiting import LIMIT, until
from webhook import SECRET


def run(hub, *arguments):
    return subprocess.run(
        [os.environ["IRONHUB_BIN"], *arguments, "--data-dir", hub.data],
        capture_output=True,
        text=True,
        timeout=LIMIT,
        check=False,
    )


def test_overview_and_trace_explain_a_failing_webhook(hub, owner, webhook):
    server = webhook(lambda number, events: 503)
    alerts = {
        "name": "alerts",
        "url": server.url,
        "secret": SECRET,
        "maxDeliveryCount": 100,
        "maxRetryDelayInSeconds": 4,
    }
    routing.put(
        hub,
        {
            "endpoints": {"webhooks": [alerts], "eventHubs": [{"name": "lab"}]},
            "routes": [
                routing.route(
                    "alarms", "DeviceMessages", "alerts", "events", condition="level = 'high' AND $body.t > -12"
                ),
                routing.route("lab", "DeviceMessages", "lab", condition="$twin.tags.ring = 'lab'"),
            ],
            "fallbackRoute": {"isEnabled": False},
        },
    )
    device = hub.device("cool-2")
    hub.registry.update_twin(device, {"tags": {"ring": "stable"}})
    reader = routing.Reader(hub, hub.events.split("EntityPath=")[1])
    with sdk_device(device) as client:
        client.send_message(json_message('{"t":-11.4}', "m-1", level="high"))
        reader.wait_for(1)
        owner.open("")
        owner.sees("The endpoint alerts is failing", ".problems")
        owner.sees("HTTP status 503", "Where messages go")
        owner.sees("Reading", "Where messages go")
        owner.sees("Replaced all routes, endpoints and enrichments", "Changes")
        until(
            lambda: any(
                figures[0] == 1 for _, figures in hub.registry.request("GET", "/status/history").json["points"]
            ),
            "a history",
        )
        owner.click("24 hours")
        expect(owner.page.locator(".pulse .stroke").first).to_have_attribute("d", re.compile("^M"))
        owner.check("overview")
        status = run(hub, "status")
        assert status.returncode == 1 and "alerts\twebhook\t-\t1\t" in status.stdout, status

        owner.click("Messages", "link")
        owner.fill("Message id", "m-1")
        owner.press("Enter")
        owner.sees("As of")
        owner.check("messages")
        owner.press("j", "Enter")
        owner.sees("Delivered to one of two destinations. The webhook alerts is failing: HTTP status 503.", "h1")
        owner.sees('$twin.tags.ring is "stable"')
        owner.sees("The consumer group $default has read it.")
        partition = json.loads(run(hub, "message", "trace", device.id, "m-1", "--json").stdout)["partition"]
        owner.sees(f"in partition {partition}.")
        owner.check("why")
        assert "alerts\twaiting\tHTTP status 503" in run(hub, "message", "trace", device.id, "m-1").stdout
        server.answers = lambda number, events: 200
        owner.sees("Delivered to both destinations.", "h1")

        # No log has a message without a route, but the recording of a watched device does.
        owner.click(device.id, "link")
        owner.sees("Live", ".stream .status")
        client.send_message('{"t":30}')
        owner.page.get_by_role("button", name='{"t":30}').click()
        owner.click("Where did it go?", "link")
        owner.sees("No route has matched", "h1")
        owner.sees("routes read the body only if it is JSON")
    reader.close()


def test_trace_tells_a_lost_message_from_a_delivered_one(hub, webhook):
    server = webhook(lambda number, events: 500 if events[0]["Body"] == "bad" else 200)
    routing.put(hub, {**routing.webhook_routing(server, maxDeliveryCount=1), "fallbackRoute": {"isEnabled": True}})
    device = hub.device("picky")
    hub.registry.request("GET", "/devices/picky/activity")

    def states(word):
        trace = json.loads(run(hub, "message", "trace", device.id, word, "--json").stdout)
        return [destination["state"] for destination in trace["destinations"] if destination["type"] == "webhook"]

    with sdk_device(device) as client:
        for word, state in (("bad", "deadLettered"), ("good", "delivered")):
            client.send_message(json_message(f'"{word}"', word))
            until(lambda: states(word) == [state], lambda: f"{state}: {states(word)}")
    # Nobody has watched this device, so only the receipt remains.
    with sdk_device(hub.device("unwatched")) as client:

        def find_receipt():
            # The log is trimmed only after a later delivery.
            client.send_message(json_message('"good"'))
            [message] = hub.registry.request("GET", "/messages?messageId=gone").json["messages"]
            return "body" not in message

        client.send_message(json_message('"good"', "gone"))
        until(find_receipt, "the receipt")
    assert "\tdelivered" in run(hub, "message", "trace", "unwatched", "gone").stdout
    assert "matched no route" in run(hub, "message", "trace", device.id, "never-sent").stderr
    assert [line.split("\t")[3] for line in run(hub, "message", "list", "--device", device.id).stdout.splitlines()] == [
        "good",
        "bad",
    ]
    until(lambda: "has unsent dead letters" in run(hub, "status").stdout, "a problem")
    run(hub, "c2d", "send", device.id, "hello", "--message-id", "c-1")
    assert run(hub, "c2d", "list", device.id).stdout.startswith("c-1\twaiting\t0\t")


def test_routes_are_created_and_tested(hub, owner, webhook):
    routing.put(hub, {})
    owner.open("routes")
    owner.sees("All messages go to the event log events.", "h1")
    owner.click("Create endpoint…")
    owner.fill("Name", "notify")
    owner.fill("URL", webhook().url)
    owner.check_commands()
    owner.click("Create")
    owner.sees("It is shown only now.")
    owner.click("Close")
    owner.sees("notify", "Endpoints")

    owner.expected_failures = {400}
    owner.click("Create route…")
    owner.fill("Name", "hot")
    owner.fill("Condition", "$body.temperature >")
    owner.page.get_by_label("notify", exact=True).check()
    owner.click("Save")
    owner.sees("condition", "dialog [role=alert]")
    owner.check("route-form")
    owner.fill("Condition", "$body.temperature > 30")
    owner.submit("Save")
    owner.sees("One route selects messages.", "h1")
    owner.click("Test a message", "link")
    owner.click("Test")
    owner.sees("This message would go to notify.")
    owner.check("routes")

    owner.open("route?id=$fallback")
    owner.click("Disable the fallback route")
    owner.submit("Disable")
    owner.press("g", "r")
    owner.sees("All others are dropped.", "h1")
    owner.click("hot", "link")
    owner.sees("hot sends messages to notify.", "h1")
    owner.check("route")
    owner.click("Delete the route hot")
    owner.submit("Delete")
    owner.click("Event logs", "link")
    owner.click("Create consumer group…")
    owner.fill("Name", "billing")
    owner.submit("Create")
    owner.sees("events / billing")
    assert hub.registry.request("GET", "/routing").json["routes"] == []


def test_jobs_show_their_targets_before_they_start(hub, owner):
    device = hub.device("lamp")
    hub.registry.update_twin(device, {"tags": {"kind": "lamp"}})
    owner.open("jobs")
    owner.click("Call method…")
    owner.fill("Devices", "tags.kind = 'lamp'")
    owner.fill("Method name", "blink")
    owner.click("Start job")
    owner.sees("This applies to 1 device now.")
    owner.submit("Start job")
    owner.sees("0 of 1 device succeeded, 1 failed.", "h1")
    owner.click("Failed")
    owner.sees("lamp", "Results")
    owner.press("g", "j")
    owner.sees("Call blink", "Jobs")
    owner.check("jobs")


def test_policies_and_settings_are_managed_without_keys(hub, owner):
    responses = []
    owner.page.on("response", responses.append)
    owner.open("access")
    owner.click("Create policy…")
    owner.fill("Name", "backend")
    owner.page.get_by_label("ServiceConnect").check()
    owner.click("Save")
    owner.sees("ironhub policy show backend")
    owner.click("Close")
    before = hub.registry.request("GET", "/policies/backend").json
    owner.click("Renew key of backend")
    owner.submit("Renew")
    policies = hub.registry.request("GET", "/policies").json["value"]
    assert before["rights"] == "ServiceConnect" and before not in policies
    owner.check("access")
    received = " ".join(response.text() for response in responses if "/policies" in response.url)
    assert "backend" in received and not [
        it for it in policies if it["primaryKey"] in received or it["secondaryKey"] in received
    ]

    owner.click("Settings", "link")
    owner.click("Change events.retention_hours")
    owner.page.get_by_role("textbox").fill("3d")
    owner.submit("Save")
    owner.sees("3 daysDefault: 1 day")
    owner.check("settings")
    owner.press("?")
    owner.check("keys")
