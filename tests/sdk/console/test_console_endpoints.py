"""People examine and repair endpoints, and change enrichments."""

import eventhub
import routing
from browser import chromium, expect, json_message, new_person, owner, sdk_device  # noqa: F401
from waiting import until


def put_routing(hub, document):
    """Also discards the messages of the previous test."""
    routing.put(hub, {})
    routing.put(hub, document)


def test_failing_webhook_is_repaired_with_its_backlog_and_its_secret(hub, owner, webhook):
    broken, repaired = webhook(lambda number, events: 503), webhook()
    broken.body = '{"error":"The database is down","page":"<img src=x onerror=alert(1)>\u202e"}'.encode()
    document = routing.webhook_routing(broken, retryDelayInSeconds=600, headers={"Authorization": "Bearer old-token"})
    put_routing(hub, document)
    with sdk_device(hub.device("cool-1")) as client:
        for number in range(3):
            client.send_message(json_message(f'{{"temperature":{number}}}'))
    owner.open("routes")
    owner.sees("The webhook hook is failing.", "h1")
    owner.sees("hook is failing", "[aria-label=Routes] .state.bad")
    owner.check("routes-failing")
    owner.click("Show endpoint", "link")
    owner.sees("hook is failing. 3 messages wait.", "h1")
    owner.sees("The next attempt is in", ".problems")
    owner.sees("Messages wait as long as the disks have room", ".problems")
    owner.sees("<img src=x onerror=alert(1)>\\u{202e}", "Last response")
    owner.check("endpoint")
    attempts = len(broken.requests)
    owner.click("Retry now")
    until(lambda: len(broken.requests) > attempts, "another attempt")
    owner.click("Test…")
    owner.click("Test")
    owner.sees("The test has failed: HTTP status 503", "dialog")
    assert broken.requests[-1][2] == []
    owner.click("Close")

    owner.expected_failures = {400}
    owner.click("Edit…")
    owner.fill("URL", repaired.url)
    owner.click("Save")
    owner.sees("set the header Authorization again", "dialog")
    owner.fill("Authorization header", "Bearer new-token")
    owner.scope.get_by_label("Undeliverable messages go to").select_option("+")
    for url, reason in (
        ("http://169.254.169.254/", "outbound"),
        (repaired.url.replace("source=hub", "****"), "masked"),
    ):
        owner.fill("URL", url)
        owner.click("Save")
        owner.sees(reason, "dialog [role=alert]")
    owner.fill("URL", repaired.url)
    owner.click("Test without saving")
    owner.sees("The test has succeeded", "dialog")
    owner.check("endpoint-form")
    stored = hub.registry.request("GET", "/routing").json["endpoints"]
    assert stored["eventHubs"] == [] and stored["webhooks"][0]["url"].startswith(broken.url.split("?")[0])
    owner.submit("Save")
    assert [it["Body"]["temperature"] for it in repaired.wait_for(3)] == [0, 1, 2]
    assert not repaired.unsigned and "Bearer new-token" in repaired.requests[-1][1].values()
    owner.sees("hook gets its messages.", "h1")


def test_paused_endpoint_keeps_its_messages(hub, owner, webhook, new_person):
    server = webhook()
    put_routing(hub, routing.webhook_routing(server))
    device = hub.device("cool-2")
    eventhub.send(device, 1)
    server.wait_for(1)
    owner.open("endpoint?id=hook")
    owner.click("Pause…")
    owner.submit("Pause")
    owner.sees("hook is paused.", "h1")
    eventhub.send(device, 2)
    owner.sees("Messages wait as long as the disks have room")
    owner.click("Waiting messages 2", "link")
    expect(owner.page.locator(".rows tbody tr")).to_have_count(2)
    owner.check("endpoint-paused")
    owner.press("j", "Enter")
    owner.sees("The webhook hook is paused.", "h1")
    owner.click("hook", "link")

    viewer = new_person()
    key = hub.registry.request("GET", "/policies/registryRead").json["primaryKey"]
    viewer.sign_in(f"HostName=localhost;SharedAccessKeyName=registryRead;SharedAccessKey={key}")
    for page, link, text, tabs in (
        ("Routes", "hook", "2 messages wait.", ["Delivery"]),
        ("Event logs", "events", "Connect a back end", ["Receivers", "Kafka clients"]),
    ):
        viewer.page.get_by_role("navigation", name="Main").get_by_text(page).click()
        viewer.click(link, "link")
        viewer.sees(text, "main")
        expect(viewer.page.locator("main .actions button")).to_have_count(0)
        expect(viewer.page.locator(".tabs a")).to_have_text(tabs)

    assert len(server.accepted) == 1
    owner.click("Resume")
    assert [routing.body(it) for it in server.wait_for(3)] == ["0", "0", "1"]


def test_dead_letters_are_kept_searched_and_sent_again_once(hub, owner, webhook):
    server, other = (webhook(lambda number, events: 500) for _ in range(2))
    put_routing(hub, routing.webhook_routing(server))
    owner.open("endpoint?id=hook&tab=dead-letters")
    owner.click("Edit…")
    owner.fill("Limit of attempts", "1")
    owner.submit("Save")
    device = hub.device("cool-3")
    eventhub.send(device, 1)
    owner.sees("Not yet sent again: 1.")
    owner.click("Edit…")
    owner.scope.get_by_label("Undeliverable messages go to").select_option("+")
    owner.submit("Save")
    owner.sees("They go to the event log hook-dead-letters.")
    owner.click("Discard…")
    owner.submit("Discard")
    owner.sees("The hub has discarded 1 dead letter.")

    document = hub.registry.request("GET", "/routing").json
    shared = routing.webhook_routing(
        other, name="audit", maxDeliveryCount=1, deadLetterEndpointName="hook-dead-letters"
    )
    document["endpoints"]["webhooks"] += shared["endpoints"]["webhooks"]
    routing.put(hub, {**document, "routes": [routing.route("r", "DeviceMessages", "hook", "audit")]})
    with sdk_device(device) as client:
        for alarm in ("door open", "overheat"):
            client.send_message(json_message(f'{{"alarm":"{alarm}"}}'))
    owner.sees("Not yet sent again: 4.")
    owner.click("Reload")
    rows = owner.page.locator(".rows tbody tr")
    expect(rows).to_contain_text(["Dead letter: HTTP status 500"] * 2)
    owner.check("dead-letters")
    owner.fill("Text in the body or a property", "overheat")
    owner.press("Enter")
    expect(rows).to_have_count(1)
    rows.locator("[data-row]").click()
    owner.sees("overheat", ".content")
    owner.open("endpoint?id=hook&tab=dead-letters")

    server.answers = other.answers = lambda number, events: 200
    for count in (4, 0):
        owner.click("Send again…")
        owner.sees(f"This sends {count} dead letters. That includes those of audit", "dialog")
        owner.submit("Send again")
        owner.sees(f"The hub sends {count} dead letters again.")
    for receiver in (server, other):
        assert [it["Body"]["alarm"] for it in receiver.wait_for(2)] == ["door open", "overheat"]


def test_a_route_for_all_telemetry_asks_before_it_cuts_off_the_event_log(hub, owner):
    put_routing(hub, routing.event_log("all"))
    owner.open("routes")
    owner.click("Create route…")
    owner.fill("Name", "all")
    owner.scope.get_by_label("all", exact=True).check()
    owner.sees("The fallback route skips the messages that this route selects", "dialog")
    owner.click("Save")
    owner.sees("sends nothing to the event log events", "dialog")
    assert hub.registry.request("GET", "/routing").json["routes"] == []
    owner.scope.get_by_label("events", exact=True).check()
    owner.submit("Save")
    owner.sees("The route all sends all telemetry to", "h1")


def test_storage_endpoint_is_edited_and_tested(hub, owner):
    put_routing(hub, {"endpoints": {"storageContainers": [{"name": "archive", "containerName": "archive"}]}})
    owner.open("endpoint?id=archive")
    owner.click("Edit…")
    owner.fill("Seconds between blobs", "120")
    owner.click("Test without saving")
    owner.sees("The test has succeeded", "dialog")
    owner.submit("Save")
    owner.sees("After 2 min", "Settings")


def test_enrichment_changes_only_for_its_endpoints(hub, owner, webhook):
    server = webhook()
    kept = {"key": "site", "value": "unknown", "endpointNames": ["events"]}
    put_routing(hub, {**routing.webhook_routing(server), "enrichments": [kept]})
    device = hub.device("cool-4")
    hub.registry.update_twin(device, {"tags": {"site": "lyon"}})
    owner.open("routes?tab=enrichments")
    owner.click("Create enrichment…")
    owner.fill("Property", "site")
    owner.fill("Value", "oslo")
    owner.scope.get_by_label("hook").check()
    owner.submit("Save")
    row = owner.page.get_by_role("row").filter(has_text="hook")
    row.get_by_text("Edit…").click()
    owner.fill("Value", "$twin.tags.site")
    owner.submit("Save")
    expect(row).to_contain_text("$twin.tags.site")
    owner.check("enrichments")
    eventhub.send(device, 1)
    row.get_by_text("Delete…").click()
    owner.submit("Delete")
    eventhub.send(device, 1)
    assert [it["Properties"].get("site") for it in server.wait_for(2)] == ["lyon", None]
    assert hub.registry.request("GET", "/routing").json["enrichments"] == [kept]
