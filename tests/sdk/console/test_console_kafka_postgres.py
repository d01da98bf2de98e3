"""People manage a Kafka group and a PostgreSQL endpoint."""

from contextlib import closing
from urllib.parse import quote

import pytest
from confluent_kafka import Consumer

import eventhub
import routing
from browser import chromium, expect, new_person, owner  # noqa: F401
from postgres import PASSWORD, PASSWORD_START, Postgres
from waiting import LIMIT, until

GROUP = "-a/b <i>'%41\u202e"
SHOWN = "-a/b <i>'%41\\u{202e}"


@pytest.fixture
def database():
    with Postgres() as server:
        yield server


def test_kafka_group_is_examined_reset_and_deleted(hub, owner):
    path = f"/kafkaGroups/{quote(GROUP, safe='')}"
    eventhub.send(hub.device("meter-1"), 5)
    owner.open("event-log?id=events&tab=kafka")
    key = hub.registry.request("GET", "/policies/service").json["primaryKey"]
    shown = owner.page.locator("main .snippet pre").first.inner_text().replace("ca.pem", hub.ca).replace("KEY", key)
    settings = dict(line.split("=", 1) for line in shown.splitlines())
    settings |= {"group.id": GROUP, "client.id": "<b>worker", "auto.offset.reset": "earliest"}
    with closing(Consumer(settings)) as consumer:
        consumer.subscribe([owner.page.locator(".pairs code").last.inner_text()])
        # An AMQP group has the same name.
        hub.registry.request("POST", "/kafkaGroups/$Default/reset", {"to": "latest", "log": "events"})
        owner.click("Receivers", "link")
        owner.click("events / $Default (Kafka)", "link")
        owner.sees("The Kafka group $Default has stopped reading events.", "h1")
        assert len(consumer.consume(5, LIMIT)) == 5
        owner.press("g", "e")
        owner.click(SHOWN, "link")
        owner.sees("<b>workerevents: 0, 1, 2, 3", "Members")
        owner.sees("A member joined", "Rebalances")
        expect(owner.page.get_by_role("button", name="Reset offsets…")).to_be_disabled()
        owner.check("kafka-group")
    owner.click("Reset offsets…")
    owner.click("Reset")
    owner.sees("skips 0 unread events, and reads 5 events again", "dialog")
    assert hub.registry.request("GET", path).json["logs"]["events"]["lagEvents"] == 0
    owner.submit("Reset")
    owner.sees("Unread events5", ".figures")
    owner.click("Delete…")
    owner.sees("This deletes 4 committed offsets.", "dialog")
    # The page may reload the group during the deletion.
    owner.expected_failures = {404}
    owner.submit("Delete")
    assert hub.registry.request("GET", path).status == 404


def test_postgres_endpoint_is_created_and_repaired(hub, database, owner):
    owner.open("routes")
    owner.click("Create endpoint…")
    owner.fill("Name", "db")
    owner.scope.get_by_label("Type").select_option("postgres")
    owner.fill("Database URL", database.url("?sslmode=disable", password=f"{PASSWORD_START}-wrong"))
    owner.fill("Table", "telemetry")
    assert PASSWORD_START not in owner.page.content()
    owner.check_commands()
    owner.click("Create")
    owner.sees("password authentication failed", "dialog")
    owner.click("Close")
    owner.click("db", "link")
    owner.click("Edit…")
    owner.fill("Password", PASSWORD)
    owner.click("Test without saving")
    owner.sees("The test has succeeded", "dialog")
    owner.submit("Save")

    database.run("ALTER TABLE telemetry ADD CONSTRAINT not_one CHECK (body_bytes <> '1')")
    document = hub.registry.request("GET", "/routing").json
    routing.put(hub, {**document, "routes": [routing.route("all", "DeviceMessages", "db")]})
    eventhub.send(hub.device("meter-2"), 3)
    owner.click("Dead letters 1", "link")
    owner.sees("not_one", "Dead letters")
    database.run("ALTER TABLE telemetry DROP CONSTRAINT not_one")
    owner.click("Send again…")
    owner.submit("Send again")
    until(lambda: database.count("telemetry") == 3, "all rows")
    owner.click("Pause…")
    owner.submit("Pause")
    owner.sees("db is paused.", "h1")
    owner.click("Delivery", "link")
    owner.sees("Refused messagesGo to db-dead-letters", "Settings")
    owner.check("postgres-endpoint")
