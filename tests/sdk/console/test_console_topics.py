"""People manage free topics, whose names and payloads come from strangers."""

import re

from browser import chromium, expect, new_person, owner  # noqa: F401
from free_topics import PASSWORD, TopicClient, call, create_account

ATTACK = "-<img src=x onerror=alert(1)>'%41&\u202e"
SHOWN = ATTACK.replace("\u202e", "\\u{202e}")


def open_tab(person, label):
    person.page.locator(".tabs a", has_text=label).click()


def test_first_account_is_created_watched_and_deleted(hub, owner):
    owner.press("g", "t")
    owner.click("Create the first account…")
    owner.fill("User name", "home")
    owner.fill("Password", PASSWORD)
    owner.fill("Topics to publish and subscribe to", "home#")
    owner.expected_failures = {400}
    owner.click("Create")
    owner.sees("The account home is created, but its rule is not", "dialog")
    assert PASSWORD not in owner.page.content()
    owner.fill("Topics to publish and subscribe to", "home/#")
    owner.submit("Create")
    owner.sees("The account home may use 1 topic filter.", "h1")

    owner.press("g", "t")
    open_tab(owner, "Live messages")
    owner.sees("Live", ".status")
    with TopicClient(hub, "home", ATTACK, SessionExpiryInterval=600) as client:
        for number in range(26):
            client.publish(f"home/{number:02}", b"\xff", qos=0, retain=True)
        client.publish(f"home/z{ATTACK}", ATTACK, retain=True)
        client.subscribe(f"home/+/{ATTACK}")
        client.publish(f"garden/{ATTACK}")
    owner.sees(f"home/z{SHOWN}{SHOWN}", "Live messages")
    owner.press("j")
    owner.sees("Paused.", ".status")

    open_tab(owner, "Retained messages")
    owner.click("Next")
    expect(owner.page.locator(".entry")).to_have_text(["home/25base64 /w==", f"home/z{SHOWN}{SHOWN}"])
    owner.page.locator(".entry").last.click()
    owner.check("topics-retained")
    owner.click("Delete…")
    owner.sees("This deletes 1 retained message.", "dialog")
    owner.submit("Delete")
    assert len(call(hub, "GET", "/topics/retained", filter="#")["value"]) == 26

    open_tab(owner, "Sessions")
    owner.click(SHOWN, "link")
    owner.sees(f"home/+/{SHOWN}", "Subscriptions")
    owner.click("Delete…")
    owner.sees("This deletes 1 subscription and 0 waiting messages.", "dialog")
    # A page may reload during its deletion.
    owner.expected_failures = {404}
    owner.submit("Delete")
    owner.sees("No client has a session.")

    open_tab(owner, "Refusals")
    owner.fill("Client", "account:home")
    owner.fill("Topic or filter", "garden/pump")
    owner.press("Enter")
    owner.click("Allow it…")
    owner.submit("Save")
    owner.sees("Allowed: a rule for account:home allows it.")
    owner.sees("garden/-<img", "Recent refusals and drops")
    owner.page.get_by_role("link", name="$account:home").first.click()

    owner.page.get_by_role("row", name="home/#").get_by_text("Edit…").click()
    owner.click("Publish", "checkbox")
    owner.click("Save")
    owner.sees("The rule applies to 0 sessions", "dialog")
    owner.submit("Save")
    assert [rule["allow"] for rule in call(hub, "GET", "/topics/rules")["rules"]] == [["subscribe"], ["publish"]]
    owner.sees("homeSubscribe", "Rules")
    owner.click("Delete…")
    owner.sees("This deletes 2 rules, and 0 sessions", "dialog")
    owner.fill("Type home to confirm", "home")
    owner.submit("Delete")
    assert call(hub, "GET", "/accounts")["value"] == []


def test_viewer_sees_no_messages_and_no_actions(hub, new_person):
    create_account(hub, "plant", "plant/#")
    key = call(hub, "GET", "/policies/registryRead")["primaryKey"]
    viewer = new_person()
    viewer.sign_in(
        f"HostName={hub.hostname};SharedAccessKeyName=registryRead;SharedAccessKey={key}",
        "https://localhost/console/account?id=plant",
    )
    viewer.sees("plant/#", "Rules")
    expect(viewer.page.locator("main button", has_text="…")).to_have_count(0)
    viewer.press("g", "t")
    expect(viewer.page.locator(".tabs a")).to_have_text(
        [*map(re.compile, ["Sessions", "Accounts", "Rules", "Refusals"])]
    )
