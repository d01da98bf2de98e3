"""Only rules open free topics, none opens the hub's own ones, and a revocation applies to open connections."""

import pytest

from free_topics import allow, call, revoke
from monitoring import metric
from raw_mqtt5 import PUBLISH, PUBREC
from topic_site import HASH, PERSISTENT, Site, both_versions, topics_of
from waiting import until

# The codes of a refusal, by version.
CONNECT, SUBSCRIBE, MESSAGE, END = {3: 5, 5: 0x87}, {3: 0x80, 5: 0x87}, {3: 0, 5: 0x87}, {3: None, 5: 0x87}
REFUSED = 'ironhub_mqtt_refused_publishes_total{reason="not_allowed"'


@pytest.fixture
def other(site):
    """A client of another account that subscribes to everything."""
    return Site(site.hub).connect("other").subscribe("#")


def check_nothing_published(site, other):
    site.until_distributed()
    other.publish("end", "end")
    assert other.read_until() == []


@both_versions
def test_a_wrong_password_and_an_unknown_account_get_the_same_code(site, version):
    code = {3: 5, 5: 0x86}[version]
    site.connect(version=version, password="wrong", expect=code)
    site.open(version, None).login("client", "unknown", "wrong", expect=code)
    site.until_logged("connection_refused", "wrong_password")


@both_versions
def test_an_account_without_a_rule_can_use_no_topic(hub, site, other, version):
    revoke(hub, site.who)
    site.connect(version=version, will={"topic": "a"}, expect=CONNECT[version])
    client, before = site.connect(version=version), sum(metric(hub, REFUSED))
    client.subscribe("#", "a", "$share/g/a", expect=[SUBSCRIBE[version]] * 3)
    site.until_logged("request_refused", "topic_not_allowed")
    for qos in range(3):
        client.publish("home/lamp", "x", qos, retain=True, expect=MESSAGE[version])
    site.until_logged("message_refused", "topic_not_allowed", "home/lamp")
    assert sum(metric(hub, REFUSED)) == before + 3
    check_nothing_published(site, other.subscribe("#"))


def test_a_device_without_a_rule_is_treated_as_in_azure(hub, site, other, device):
    allow(hub, "accounts", "#")
    allow(hub, f"device:{device.id}x", "#")
    client = site.connect_device(device, 3, will={"topic": "a"}).subscribe("a", expect=[0x80])
    client.send_publish("a")
    assert client.until_closed() is None and client.unread == []
    device.until_logged("unknown_topic", "mqtt")
    check_nothing_published(site, other)


def test_no_rule_opens_the_topics_of_the_hub(hub, site, other, device):
    for topic in ("devices/#", device.topic, "$iothub/#", "$SYS/#", "ih/#"):
        rule = {"who": "accounts", "allow": ["subscribe"], "topics": [topic]}
        assert hub.registry.request("PUT", "/topics/rules", {"rules": [rule]}).status == 400, topic
    allow(hub, "devices", "#")
    c2d = f"devices/{device.id}/messages/devicebound/"
    victim = site.connect_device(device).subscribe(c2d + "#")
    spies = [site.connect(device.id), site.connect_device(hub.device("spy"))]
    for spy in spies:
        spy.subscribe(c2d + "#", device.topic + "#", "$share/g/devices/#", "$SYS/#", expect=[0x87] * 4)
        spy.subscribe("#", "+/+/messages/#").publish(device.topic, expect=0x87)
    spies[0].publish_all([(c2d, ""), ("$iothub/twin/GET/?$rid=1", "")], expect=0x87)
    victim.publish(device.topic, "secret")
    call(hub, "POST", f"/devices/{device.id}/messages/deviceBound", "secret")
    assert victim.next().payload == b"secret"
    check_nothing_published(site, other)
    assert [spy.read_until() for spy in spies] == [[], []]


def test_a_rule_must_cover_the_action_and_the_whole_filter(hub, site):
    site.restrict("in/+/state", actions=["subscribe"])
    allow(hub, "group:writers", "out/#", actions=["publish"])
    client = site.connect().subscribe("in/+/state", "in/a/state", "$share/g/in/+/state")
    client.subscribe("in/#", "in/+/+", "in/a/state/#", "+/a/state", "$share/in/a/state", "out/a", expect=[0x87] * 6)
    client.publish_all([("in/a/state", ""), ("out/a", "")], expect=0x87)
    call(hub, "PATCH", f"/accounts/{site.name}", {"groups": ["writers"]})
    client.publish("out/a")


def test_a_client_id_cannot_widen_a_rule_or_take_the_session_of_another_account(site, other):
    site.restrict("c/{clientId}", "u/{userName}")
    client = site.connect("other", **PERSISTENT).subscribe("c/other", f"u/{site.name}", "c/b", expect=[1, 1, 0x87])
    assert not client.connack.session_present and other.ping() == []
    for client_id in ("#", "+", "a/b"):
        site.connect(client_id).subscribe(f"c/{client_id}", "c/a", "c/{clientId}", expect=[0x87] * 3)


def test_a_device_cannot_publish_in_the_name_of_an_account(hub, site):
    allow(hub, "devices", "#")
    site.connect_device(hub.device(f"${site.who}")).publish("a", expect=0x87)


def test_wide_filters_deliver_only_allowed_topics(hub, site, other):
    site.restrict("open/#")
    call(hub, "PATCH", f"/accounts/{site.name}", {"wideFilters": True})
    other.publish_all([("secret", "x"), ("open/old", "x")], retain=True)
    site.until_distributed()
    client = site.connect().subscribe("#", "$share/g/#", expect=[1, 0x87])
    other.publish_all([("secret", "x"), ("open/new", "x"), ("open", "end")])
    assert topics_of(client.read_until()) == ["open/old", "open/new"]


@both_versions
def test_a_device_uses_both_kinds_of_topics_in_one_session(hub, site, device, version):
    allow(hub, "devices", "plant/{deviceId}/#")
    own, account = f"plant/{device.id}", site.connect().subscribe("plant/+/state")
    client = site.connect_device(device, version, will={"topic": f"{own}/state"}, **PERSISTENT)
    filters = [f"devices/{device.id}/messages/devicebound/#", "plant/+/set", f"{own}/set", "$SYS/#"]
    client.subscribe(*filters, qos=2, expect=[1, SUBSCRIBE[version], 2, SUBSCRIBE[version]])
    client.publish_all([(device.topic, ""), (f"{own}/state", "on"), (device.topic, ""), (f"{own}/state", "off")])
    client.close()
    assert [account.next().payload for _ in range(3)] == [b"on", b"off", b"gone"]

    account.publish(f"{own}/set", "free", qos=2)
    call(hub, "POST", f"/devices/{device.id}/messages/deviceBound", "c2d")
    client = site.connect_device(device, version, **PERSISTENT).subscribe(filters[0])
    one, two = client.take(PUBLISH), client.take(PUBLISH)
    assert {one.payload, two.payload} == {b"free", b"c2d"} and one.id != two.id
    assert client.unsubscribe(*filters) == {3: [], 5: [0, 0x11, 0, 0x11]}[version]
    if version == 5:
        client.publish("plant/other/state", expect=0x87)
    else:
        client.send_publish("plant/other/state")
        client.until_closed()
    device.until_logged("topic_not_allowed", "mqtt")


def test_both_kinds_of_topics_share_the_receive_maximum(hub, site, device):
    allow(hub, "devices", "a")
    client = site.connect_device(device, receive_maximum=1).subscribe(
        "a", f"devices/{device.id}/messages/devicebound/#"
    )
    for number in "12":
        client.publish("a", number)
        call(hub, "POST", f"/devices/{device.id}/messages/deviceBound", number)
    for _ in range(4):
        got = client.take(PUBLISH)
        assert client.ping() == []
        client.acknowledge(got)


def test_a_module_has_its_own_topics_and_session(hub, site, device):
    allow(hub, f"device:{device.id}", "{deviceId}/{moduleId}", "all")
    topic = f"{device.id}/filter"
    parent = site.connect_device(device).subscribe("all", topic, expect=[1, 0x87])
    site.connect_device(device.add_module("filter")).subscribe(topic).publish("all")
    assert parent.next().topic == "all"


def test_a_revoked_rule_ends_subscriptions_queued_messages_and_wills(hub, site, other):
    site.connect("offline", **PERSISTENT).subscribe("secret", "end").disconnect()
    other.publish("secret")
    site.until_session("offline", queuedMessages=1)
    online = site.connect(will={"topic": "secret"}).subscribe("secret", "$share/g/secret", "end")
    site.restrict("end")
    online.publish("secret", expect=0x87)
    other.publish_all([("secret", ""), ("end", "end")])
    assert online.read_until() == site.connect("offline", **PERSISTENT).read_until() == []
    site.until_logged("request_refused", "topic_not_allowed", "has ended")
    assert len(other.read_until()) == 2
    online.close()
    until(lambda: (site.count_drops() - site.earlier_drops)["not_allowed"] == 2, "the drops of a message and a will")
    check_nothing_published(site, other)


def test_a_device_keeps_its_connection_when_its_last_rule_is_revoked(hub, site, other, device):
    allow(hub, "devices", "a")
    client = site.connect_device(device, will={"topic": "a"}, **PERSISTENT).subscribe("a")
    revoke(hub, "devices")
    device.until_logged("topic_not_allowed", None)
    client.publish("a", expect=0x87)
    client.publish(device.topic)
    client.close()
    until(lambda: list(site.sessions()) == ["other"], lambda: f"the end of its session in {site.sessions()}")
    check_nothing_published(site, other)


def test_a_refused_repetition_with_qos_2_frees_its_packet_id(site, other):
    client = site.connect("writer", **PERSISTENT)
    number = client.send_publish("a", qos=2)
    assert client.take_ack(PUBREC, number) == 0
    client.close()
    site.restrict("b")
    client = site.connect("writer", **PERSISTENT)
    client.publish("a", qos=2, repeats=number, expect=0x87)
    client.publish("b", qos=2, repeats=number)
    assert topics_of([other.next(), other.next()]) == ["a", "b"]


@both_versions
def test_a_new_password_closes_connections_and_a_deletion_ends_sessions(hub, site, other, version):
    path, options = f"/accounts/{site.name}", {"will": {"topic": "a"}, **PERSISTENT}
    client = site.connect("lamp", version, **options)
    call(hub, "PATCH", path, {"password": "new"})
    assert client.until_closed() == END[version]
    site.until_logged("message_refused", "topic_not_allowed", "will for")
    site.until_dropped(not_allowed=1)
    site.connect(expect=0x86)
    client = site.connect("lamp", version, password="new", **options)
    assert client.connack.session_present
    call(hub, "DELETE", path)
    assert client.until_closed() == END[version]
    call(hub, "PUT", path, {"passwordHash": HASH})
    assert not site.connect("lamp", **PERSISTENT).subscribe("a", expect=[0x87]).connack.session_present
    check_nothing_published(site, other)


def test_a_deleted_device_leaves_no_will_and_no_session_for_its_successor(hub, site, other, device):
    allow(hub, "devices", "a")
    client = site.connect_device(device, will={"topic": "a"}, **PERSISTENT).subscribe("a")
    hub.registry.delete(device.id)
    assert client.until_closed() == 0x87
    assert not site.connect_device(hub.device(device.id), **PERSISTENT).connack.session_present
    check_nothing_published(site, other)


def test_an_operator_deletes_a_session(hub, site):
    client = site.connect("lamp", **PERSISTENT)
    call(hub, "DELETE", "/topics/session", owner=site.who, clientId="lamp")
    assert client.until_closed() == 0x98
    assert not site.connect("lamp", **PERSISTENT).connack.session_present
