"""Messages, subscriptions, sessions and wills on free topics. A last message with the payload "end" shows that no other one comes."""

import subprocess
import time

import pytest

from free_topics import PASSWORD, TopicClient, call, create_account
from raw_mqtt5 import NO_LOCAL, NO_RETAINED, PUBCOMP, PUBLISH, PUBREC, PUBREL, RETAIN_AS_PUBLISHED, RETAINED_IF_NEW
from routing import put, route
from topic_site import PERSISTENT, both_versions, numbers_of, topics_of
from waiting import LIMIT

TOPICS = ["a", "a/", "/a", "a/b", "a/b/c", "a//c", "ab", "A/b", "ä ö/$b"]
MATCHES = {
    "#": TOPICS,
    "a": ["a"],
    "+": ["a", "ab"],
    "/#": ["/a"],
    "a/#": ["a", "a/", "a/b", "a/b/c", "a//c"],
    "a/+": ["a/", "a/b"],
    "a//#": ["a/", "a//c"],
    "a/+/c": ["a/b/c", "a//c"],
    "+/b/#": ["a/b", "a/b/c", "A/b"],
    "ä ö/+": ["ä ö/$b"],
}
FORWARDED = {
    "payload_format": 1,
    "content_type": "text/plain",
    "response_topic": "reply/1",
    "correlation_data": b"\x00\xff",
    "user_properties": [("b", "1"), ("a", "2"), ("b", "3")],
}


@both_versions
def test_paho_exchanges_messages_between_tls_and_websocket(hub, site, version):
    user = create_account(hub, "paho", "home/#")
    with (
        TopicClient(hub, user, version=version) as one,
        TopicClient(hub, user, version=version, websocket="/ws") as two,
    ):
        for sender, receiver in (one, two), (two, one):
            assert receiver.subscribe("home/+", 2) == 2
            for qos in range(3):
                sender.publish("home/lamp", bytes(range(256)), qos)
                got = receiver.next()
                assert (got.topic, got.payload, got.qos) == ("home/lamp", bytes(range(256)), qos)
            large = bytes(range(256)) * 1000
            sender.publish("home/camera", large)
            assert receiver.next().payload == large
            receiver.unsubscribe("home/+")


@pytest.mark.parametrize("version", ["mqttv311", "mqttv5"])
def test_mosquitto_gets_queued_and_retained_messages_without_tls(hub, site, version):
    def run(program, arguments):
        login = ["-h", hub.nodes[-1].address, "-V", version, "-u", site.name, "-P", PASSWORD]
        return subprocess.check_output([program, *login, *arguments.split()], text=True, timeout=LIMIT).split()

    run("mosquitto_sub", "-i reader -c -q 2 -t home/# -E")
    run("mosquitto_pub", "-q 2 -t home/door -m open --repeat 2")
    assert run("mosquitto_sub", "-i reader -c -t other -C 2 -F %t,%p,%q") == ["home/door,open,2"] * 2
    run("mosquitto_pub", "-q 1 -t home/lamp -m on -r")
    assert run("mosquitto_sub", "-t home/+ -C 1 -F %t,%p,%r") == ["home/lamp,on,1"]


@both_versions
def test_filters_match_live_and_retained_messages(site, version):
    early = {one: site.connect(version=version).subscribe(one, "end") for one in MATCHES}
    publisher = site.connect(version=version)
    publisher.publish_all([(topic, "x") for topic in TOPICS], retain=True)
    publisher.publish("end", "end")
    for one, client in early.items():
        assert [(got.topic, got.retain) for got in client.read_until()] == [(it, False) for it in MATCHES[one]], one
    for one, client in early.items():
        client.subscribe(one)
    publisher.publish("end", "end")
    for one, client in early.items():
        assert sorted((got.topic, got.retain) for got in client.read_until()) == [
            (it, True) for it in sorted(MATCHES[one])
        ]


@both_versions
def test_the_lower_qos_applies(site, version):
    clients = [site.connect(version=version).subscribe("a", qos=qos) for qos in range(3)]
    publisher = site.connect(version=version)
    for qos in range(3):
        publisher.publish("a", qos=qos)
    assert [[client.next().qos for _ in range(3)] for client in clients] == [[0, 0, 0], [0, 1, 1], [0, 1, 2]]


def test_properties_reach_only_mqtt_5_and_are_retained(site):
    clients = [site.connect(version=version).subscribe("a") for version in (3, 5)]
    site.connect().publish("a", "x", retain=True, **FORWARDED)
    messages = [client.next() for client in (*clients, site.connect().subscribe("a"))]
    assert [(got.payload, got.properties) for got in messages] == [(b"x", {}), (b"x", FORWARDED), (b"x", FORWARDED)]


def test_overlapping_subscriptions_get_one_copy_with_all_identifiers(site):
    client = site.connect().subscribe("a/#", qos=0, identifiers=[1]).subscribe("+/b", qos=2, identifiers=[0xFFFFFFF])
    client.publish("a/b", qos=2)
    got = client.next()
    assert (got.qos, sorted(got.properties["identifiers"])) == (2, [1, 0xFFFFFFF])
    assert client.unsubscribe("+/b", "a/b") == [0, 0x11]
    client.subscribe("a/#").publish("a/b", qos=2)
    got = client.next()
    assert (got.qos, got.properties) == (1, {})


def test_aliases_work_in_both_directions(site):
    client, publisher = site.connect(alias_maximum=1).subscribe("+"), site.connect()
    for topic in ("a", "", "b", ""):
        publisher.publish(topic, alias=3)
    messages = [client.next() for _ in range(4)]
    assert [(got.topic, got.properties.get("alias")) for got in messages] == [
        ("a", 1),
        ("", 1),
        ("b", None),
        ("b", None),
    ]


def test_subscription_options(site):
    client = site.connect().subscribe("own", "end", options=NO_LOCAL | RETAIN_AS_PUBLISHED)
    client.publish_all([(topic, "x") for topic in ("own", "always", "new", "never")], retain=True)
    client.subscribe("mark").publish("mark", "end")
    assert client.read_until() == []
    for _ in range(2):
        client.subscribe("always").subscribe("new", options=RETAINED_IF_NEW).subscribe("never", options=NO_RETAINED)
    site.connect().publish_all([("own", "y"), ("end", "end")], retain=True)
    messages = client.read_until()
    assert topics_of(messages) == ["always", "new", "always", "own"] and all(got.retain for got in messages)


@both_versions
def test_retained_messages_are_replaced_and_deleted(hub, site, version):
    client = site.connect(version=version).subscribe("end")
    client.publish_all([("r/a", 1), ("r/a", 2), ("r/b", 3), ("r/b", ""), ("r/c", 4)], qos=0, retain=True)
    client.publish_all([("r/a", 5), ("end", "end")])
    client.read_until()
    assert call(hub, "DELETE", "/topics/retained", filter="+/c") == {"deleted": 1}
    [listed] = call(hub, "GET", "/topics/retained", filter="#")["value"]
    assert (listed["topic"], listed["payload"], listed["owner"]) == ("r/a", "2", site.who)
    client.subscribe("r/#").publish("end", "end")
    assert numbers_of(client.read_until()) == [2]


def test_a_subscriber_gets_more_retained_messages_than_its_queue_holds(site):
    site.configure("topics", max_online_messages=20)
    site.connect().publish_all([(f"r/{number}", number) for number in range(100)], retain=True)
    site.until_distributed()
    client = site.connect().subscribe("r/#")
    assert sorted(numbers_of(client.next() for _ in range(100))) == list(range(100))


def test_messages_and_sessions_expire(site):
    site.connect("reader", **PERSISTENT).subscribe("#").disconnect()
    publisher = site.connect("short", session_expiry=2).subscribe("long")
    publisher.publish("short", "x", retain=True, message_expiry=1)
    publisher.publish("long", "x", retain=True, message_expiry=1000)
    publisher.take(PUBLISH)
    publisher.disconnect()
    site.until_dropped(session_ended=1)
    late = site.connect("short", **PERSISTENT).subscribe("#")
    assert not late.connack.session_present
    late.publish("end", "end")
    for client in late, site.connect("reader", **PERSISTENT):
        [got] = client.read_until()
        assert got.topic == "long" and 900 < got.properties["message_expiry"] < 1000
    site.until_dropped(session_ended=1, expired=1)


@both_versions
def test_a_persistent_session_gets_unacknowledged_and_queued_messages(site, version):
    client, publisher = site.connect("reader", version, **PERSISTENT).subscribe("a"), site.connect()
    publisher.publish_all([("a", 1), ("a", 2)])
    client.next()
    unacknowledged = client.take(PUBLISH)
    client.disconnect()
    site.until_session("reader", connected=False)
    publisher.publish("a", 3, qos=0)
    publisher.publish_all([("a", 4), ("a", "end")])
    site.until_dropped(offline=1)
    client = site.connect("reader", version, **PERSISTENT)
    messages = client.read_until()
    assert [(got.payload, got.dup) for got in messages] == [(b"2", True), (b"4", False)]
    assert client.connack.session_present and messages[0].id == unacknowledged.id

    clean = site.connect("reader", version).subscribe("end")
    assert client.until_closed() == {3: None, 5: 0x8E}[version]
    publisher.publish_all([("a", 5), ("end", "end")])
    assert not clean.connack.session_present and clean.read_until() == []


@both_versions
def test_qos_2_delivers_once_across_reconnects(site, version):
    reader, number = site.connect("reader", version, **PERSISTENT).subscribe("a", qos=2), None
    for _ in range(2):
        writer = site.connect("writer", version, **PERSISTENT)
        number = writer.send_publish("a", "once", qos=2, repeats=number)
        assert writer.take_ack(PUBREC, number) == 0
    writer.send_ack(PUBREL, number)
    assert writer.take_ack(PUBCOMP, number) == 0
    got = reader.take(PUBLISH)
    reader.send_ack(PUBREC, got.id)
    reader.take(PUBREL)
    reader = site.connect("reader", version, **PERSISTENT)
    assert reader.take_ack(PUBREL, got.id) == 0
    reader.send_ack(PUBCOMP, got.id)
    writer.publish("a", "end", qos=2, repeats=number)
    assert reader.read_until() == []


def test_an_assigned_client_id_resumes_its_session(site):
    client_id = site.connect("", **PERSISTENT).connack.properties["assigned_client_id"]
    assert site.connect(client_id, **PERSISTENT).connack.session_present
    site.connect("", 3, expect=2, **PERSISTENT)


@both_versions
def test_a_will_is_published_unless_the_client_disconnects(site, version):
    reader = site.connect().subscribe("#", qos=2)
    site.connect("lamp", version, will={"topic": "regular"}).disconnect()
    site.connect("lamp", version, will={"topic": "replaced"})
    site.connect("lamp", version, will={"topic": "lost", "qos": 2, "retain": True, **FORWARDED}).close()
    site.connect("lamp", version).publish("end", "end")
    replaced, lost = reader.read_until()
    assert (replaced.topic, lost.topic, lost.qos) == ("replaced", "lost", 2)
    assert lost.properties == (FORWARDED if version == 5 else {})
    assert reader.subscribe("lost").next().retain


def test_a_will_waits_for_its_delay_or_the_end_of_its_session(site):
    reader = site.connect().subscribe("#")
    site.connect("lamp", will={"topic": "returned", "will_delay": 600}, **PERSISTENT).close()
    site.connect("lamp", will={"topic": "ended", "will_delay": 600}, clean=False).disconnect(0x04)
    assert reader.next().topic == "ended"
    start = time.monotonic()
    silent = site.connect("lamp", will={"topic": "delayed", "will_delay": 1}, keep_alive=1, **PERSISTENT)
    assert reader.next().topic == "delayed" and time.monotonic() - start > 2.4
    assert silent.until_closed() == 0x8D


@both_versions
def test_each_group_gets_each_message_once(site, version):
    publisher = site.connect()
    publisher.publish("jobs/old", -1, retain=True)
    site.until_distributed()
    members = [site.connect(version=version).subscribe("$share/workers/jobs/#") for _ in range(3)]
    alone = site.connect(version=version).subscribe("$share/audit/jobs/#")
    publisher.publish_all([("jobs/new", number) for number in range(12)])
    assert sorted(numbers_of(member.next() for member in members for _ in range(4))) == list(range(12))
    assert numbers_of(alone.next() for _ in range(12)) == list(range(12))


def test_a_group_keeps_the_messages_of_a_lost_member(site):
    site.connect("spare", **PERSISTENT).subscribe("$share/g/jobs").disconnect()
    site.until_session("$share/g/jobs", connected=False)
    lost, publisher = site.connect().subscribe("$share/g/jobs"), site.connect()
    publisher.publish("jobs", 1)
    lost.take(PUBLISH)
    lost.close()
    site.until_session("$share/g/jobs", members=1)
    publisher.publish_all([("jobs", 2), ("jobs", "end")])
    assert numbers_of(site.connect("spare", **PERSISTENT).read_until()) == [1, 2]
    site.until_dropped()


@both_versions
def test_a_group_gets_back_what_a_member_had_when_it_unsubscribed(site, version):
    leaving = site.connect(version=version).subscribe("$share/g/jobs")
    site.connect().publish_all([("jobs", 1), ("jobs", "end")])
    leaving.take(PUBLISH), leaving.take(PUBLISH)
    other = site.connect(version=version).subscribe("$share/g/jobs")
    leaving.unsubscribe("$share/g/jobs")
    leaving.disconnect()
    assert numbers_of(other.read_until()) == [1]
    site.until_dropped()


def test_routed_messages_of_all_clients_of_an_account_can_be_traced(hub, site):
    put(hub, {"routes": [route("r", "MqttBrokerMessages", "events")]})
    for number in range(8):
        site.connect(f"client-{number}").publish("a", number)
    messages = call(hub, "GET", "/messages", deviceId=f"${site.who}")["messages"]
    traces = [call(hub, "GET", f"/devices/${site.who}/traces/{message['key']}") for message in messages]
    put(hub, {"routes": []})
    assert len(traces) == 8 and all(trace["destinations"] for trace in traces)
