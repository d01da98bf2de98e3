"""People learn that a back end has stopped reading, and look at the events of a log."""

import eventhub
import routing
from browser import chromium, expect, json_message, new_person, owner, sdk_device  # noqa: F401
from enrollments import ironhub


def test_stopped_back_end_is_a_problem_until_it_is_forgotten(hub, owner):
    ironhub(hub, "hub", "set", "events.max_lag_seconds=1")
    ironhub(hub, "consumer-group", "create", "billing")
    device = hub.device("meter-1")
    eventhub.send(device, 2)
    owner.open("event-log?id=events")
    key = hub.registry.request("GET", "/policies/service").json["primaryKey"]
    shown = owner.page.locator("main .snippet pre").inner_text()
    options = {"group": "billing", "connection_string": shown.replace("KEY", key)}
    receivers = [eventhub.Receiver(hub, str(number), options) for number in range(4)]
    try:
        owner.sees("Reading, 4 receivers", "Consumer groups")
        owner.check("event-log")
        owner.click("events / billing", "link")
        owner.sees("billing keeps up with events.", "h1")
        owner.sees("127.0.0.", "Partitions")
    finally:
        eventhub.close_all(receivers)
    eventhub.send(device, 5)
    owner.click("Ironhub", "link")
    owner.sees("Stopped", "[aria-label=Destinations] .state.warn")
    owner.click("Event logs", "link")
    owner.sees("billing has stopped reading events.", "h1")
    owner.check("event-logs")
    owner.click("Ironhub", "link")
    owner.click("Show consumer group", "link")
    owner.sees("Unread events5", ".figures")
    owner.sees("Retention of the first one endsin 24 h", ".figures")
    expect(owner.page.locator("[aria-label=Partitions] .state.warn")).to_have_count(1)
    owner.check("consumer-group")

    owner.click("Forget…")
    owner.submit("Forget")
    owner.sees("billing does not read events.", "h1")
    assert "ConsumerBehind" not in [it["name"] for it in hub.registry.request("GET", "/status").json["problems"]]
    assert hub.registry.request("GET", "/eventLogs").json["logs"][0]["events"] == 7
    with eventhub.receiving(hub, "0", options):
        owner.sees("1 receiver", ".head")


def test_one_log_is_browsed_searched_and_deleted(hub, owner):
    device = hub.device("meter-2")
    document = routing.event_log("alarms")
    with sdk_device(device) as client:
        client.send_message(json_message('{"alarm":"overheat in another log"}'))
        routing.put(hub, {**document, "routes": [routing.route("all", "DeviceMessages", "alarms")]})
        client.send_message(json_message('{"alarm":"overheat","temperature":71.5}', "m-17"))
    eventhub.send(device, 60)
    owner.open("event-log?id=alarms")
    owner.click("Events 61", "link")
    owner.click("Earlier messages", "link")
    owner.sees("71.5", ".rows")
    owner.check("events")
    owner.fill("Before", "")
    owner.fill("Text in the body or a property", "overheat")
    owner.press("Enter")
    expect(owner.page.locator(".rows tbody tr")).to_have_count(1)
    owner.sees("ironhub message list --log alarms --contains overheat", ".cli")
    owner.fill("Device id", "meter-1")
    owner.press("Enter")
    owner.sees("No message matches.")

    owner.click("Delete the event log alarms")
    owner.sees("It has 61 events. This disconnects 0 receivers. First remove it from the route all.", "dialog")
    routing.put(hub, document)
    owner.fill("Type alarms to confirm", "alarms")
    owner.submit("Delete")
    assert [it["name"] for it in hub.registry.request("GET", "/eventLogs").json["logs"]] == ["events"]


def test_each_problem_leads_to_its_page(hub, owner):
    places = {
        "ConsumerBehind": "kafka-group?id=a%2Fb",
        "EndpointPaused": "endpoint?id=x",
        "MessagesDropped": "endpoint?id=x",
        "LoginsRefused": "devices?tab=troubles",
        "TelemetryRefused": "devices?tab=troubles",
        "DevicesRateLimited": "devices?tab=senders",
        "RolloutHalted": "rollout?id=x",
        "BackupOld": "hub?tab=backups",
        "CertificateExpires": "hub?tab=keys",
        "AuthorityExpires": "hub?tab=keys",
        "OldKeyValid": "hub?tab=keys",
        "DiskSlow": "cluster",
    }
    problems = [{"name": name, "subject": "x", "summary": name, "advice": "", "nodes": []} for name in places]
    problems[0]["subject"] = "events/kafka/a/b"
    status = {**hub.registry.request("GET", "/status").json, "problems": problems}
    owner.page.route("**/status", lambda route: route.fulfill(json=status))
    owner.open("")
    for name, place in places.items():
        link = owner.page.locator(".problems li", has_text=name).get_by_role("link")
        expect(link).to_have_attribute("href", f"/console/{place}")
