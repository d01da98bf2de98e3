"""Accounts, rules, sessions and messages of free topics survive a kill, a stop and a restore."""

import itertools
import time

import pytest

from free_topics import call
from raw_mqtt5 import PUBREC
from shifted_clock import shift_clock
from topic_site import PERSISTENT, Site, numbers_of, topics_of
from transfers import cli
from waiting import LIMIT

FILTERS = {"reader": "a/#", "member": "$share/g/a/#"}


def fill(hub):
    """Returns the site and a publisher whose message with QoS 2 and the packet id 1 waits for its PUBREL."""
    site = Site(hub)
    for name, one in FILTERS.items():
        site.connect(name, **PERSISTENT).subscribe(one, identifiers=[7]).disconnect()
    writer = site.connect("writer", **PERSISTENT)
    assert writer.take_ack(PUBREC, writer.send_publish("a/once", 0, qos=2)) == 0
    writer.publish("a/state", 1, retain=True)
    writer.publish_all([("a/b", number) for number in range(2, 50)])
    return site, writer


def check(site):
    writer = site.connect("writer", **PERSISTENT)
    writer.publish("a/once", 0, qos=2, repeats=1)
    writer.publish("a", "end")
    for name in FILTERS:
        messages = site.connect(name, **PERSISTENT).read_until()
        assert numbers_of(messages) == list(range(50)), name
        assert messages[0].properties == {"identifiers": [7]}
    got = writer.subscribe("+/state").next()
    assert (got.payload, got.retain) == (b"1", True)


def test_acknowledged_messages_survive_a_kill(new_hub):
    hub = new_hub("--hub-partitions", "4").start()
    site, _ = fill(hub)
    site.connect("watcher", **PERSISTENT).subscribe("will")
    site.connect(will={"topic": "will"})
    hub.kill()
    hub.start()
    check(site)
    assert site.connect("watcher", **PERSISTENT).next().topic == "will"


def test_the_time_after_a_kill_counts_for_the_expiry_of_messages(new_hub):
    hub = new_hub("--hub-partitions", "4").start()
    site = Site(hub)
    site.connect("reader", **PERSISTENT).subscribe("#").disconnect()
    writer = site.connect()
    writer.publish("long", "x", retain=True, message_expiry=1000)
    site.connect("mortal", will={"topic": "will", "message_expiry": 1000}).close()
    site.until_session("reader", queuedMessages=2)
    writer.publish("short", "x", retain=True, message_expiry=3)
    hub.kill()
    time.sleep(4)
    hub.start()
    assert [one["topic"] for one in call(hub, "GET", "/topics/retained", filter="#")["value"]] == ["long"]
    site.until_distributed()
    late = site.connect().subscribe("#")
    late.publish("end", "end")
    for client, topics in (late, ["long"]), (site.connect("reader", **PERSISTENT), ["long", "will"]):
        messages = client.read_until()
        assert sorted(topics_of(messages)) == topics
        assert all(500 < message.properties["message_expiry"] <= 997 for message in messages)


@pytest.mark.one_node("it shifts the clock of one process")
def test_a_clock_that_is_ahead_holds_messages_back_but_deletes_none(new_hub, tmp_path):
    data = tmp_path / "shifted"
    hub = new_hub(data=data).start()
    site = Site(hub)
    site.connect("reader", **PERSISTENT).subscribe("a/#").disconnect()
    for topic, seconds in ("a/minutes", 300), ("a/hour", 3600):
        site.connect().publish(topic, "x", retain=True, message_expiry=seconds)
    site.until_session("reader", queuedMessages=2)
    site.until_distributed()
    hub.stop()

    hub = new_hub(data=data, env=shift_clock(tmp_path, 7200)).start()
    reader, late = site.connect("reader", **PERSISTENT), site.connect().subscribe("#")
    late.publish("end", "end")
    assert late.read_until() == []
    reader.disconnect()
    hub.stop()

    new_hub(data=data).start()
    site.connect().publish("a/end", "end")
    assert topics_of(site.connect("reader", **PERSISTENT).read_until()) == ["a/minutes", "a/hour"]


@pytest.mark.one_node("the client must be on the node that stops")
def test_clients_continue_after_a_stop_and_after_a_restore(new_hub, tmp_path):
    hub = new_hub("--hub-partitions", "4").start()
    site, writer = fill(hub)
    # A backup reads the partitions at different times.
    site.until_distributed()
    cli(hub, "backup", "create", f"{tmp_path}/backups/")
    hub.process.terminate()
    assert writer.until_closed() == 0x8B and hub.process.wait(LIMIT) == 0
    hub.start()
    check(site)
    hub.kill()

    restored = new_hub()
    cli(restored, "backup", "restore", f"{tmp_path}/backups")
    restored.start()
    check(site)


@pytest.mark.one_node("it restores the backup into a single node")
def test_the_backlog_of_an_account_delays_no_backup_and_no_new_partition(new_hub, tmp_path):
    hub = new_hub("--hub-partitions", "1").start()
    slow, other, count = Site(hub), Site(hub), 4000
    # Each message then matches 76,800 subscriptions.
    filters = ["/".join(["a", *levels]) for levels in itertools.product("x+", repeat=8)]
    ballast = Site(hub)
    for number in range(300):
        ballast.connect(f"ballast-{number}", **PERSISTENT).subscribe(*filters, qos=0, identifiers=[1]).disconnect()
    slow.connect("reader", **PERSISTENT).subscribe("a/#").disconnect()
    slow.connect().publish_all([(filters[0], number) for number in range(count)])

    cli(hub, "backup", "create", f"{tmp_path}/backups/")
    cli(hub, "partition", "double", "--force")
    reader = other.connect().subscribe("b")
    for _ in range(8):
        other.connect().publish("b")
        assert reader.next().topic == "b"

    def read_backlog():
        call(hub, "DELETE", f"/accounts/{ballast.name}")
        client = slow.connect("reader", **PERSISTENT)
        assert numbers_of(client.next() for _ in range(count)) == list(range(count))

    assert call(hub, "GET", "/topics")["undistributedMessages"] > 8
    read_backlog()
    hub.kill()
    restored = new_hub()
    cli(restored, "backup", "restore", f"{tmp_path}/backups")
    restored.start()
    read_backlog()
