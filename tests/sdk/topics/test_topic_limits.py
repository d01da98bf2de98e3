"""Each limit of free topics has a reason code or counts its drops, and appears in the device log."""

import re

import pytest

from free_topics import allow, call
from monitoring import problems
from mqtt import packet, text
from raw_mqtt5 import NO_LOCAL, PUBACK, PUBCOMP, PUBLISH
from topic_site import PERSISTENT, Site, both_versions, numbers_of
from transfers import cli
from waiting import until

# Some limits apply to each partition.
HUB_PARTITIONS = 1


def numbered(prefix, count):
    return [f"{prefix}/{number}" for number in range(count)]


@both_versions
def test_sessions_of_an_account(hub, site, version):
    site.configure("topics", max_sessions=2)
    site.connect("offline", **PERSISTENT).disconnect()
    site.connect("online")
    site.connect("third", version, expect={3: 3, 5: 0x97}[version])
    site.until_logged("connection_refused", "limit_exceeded")
    Site(hub).connect("third")
    assert site.connect("offline", version, **PERSISTENT).connack.session_present
    site.connect("online", version)


@both_versions
def test_subscriptions_of_a_session(hub, site, device, version):
    code = {3: 0x80, 5: 0x97}[version]
    allow(hub, "devices", "#")
    site.connect_device(device, version).subscribe(*numbered("a", 101), expect=[1] * 100 + [code])
    site.connect(version=version).subscribe(*numbered("$share/g", 51), expect=[1] * 50 + [code])
    site.configure("topics", max_subscriptions=2)
    client = site.connect(version=version).subscribe("a", "b", "c", "a", expect=[1, 1, code, 1])
    site.until_logged("request_refused", "limit_exceeded")
    client.unsubscribe("a")
    client.subscribe("c")


def test_lengths_of_names(site):
    site.connect("x" * 257, expect=0x85)
    client = site.connect("x" * 256)
    for longest in ("x" * 1024, "/" * 31):
        client.subscribe(longest, longest + "/", expect=[1, 0x8F])
        client.publish(longest + "/", expect=0x90)
        client.publish(longest)
        assert client.next().topic == longest


def test_a_payload_must_have_its_format(site):
    site.connect().publish("a", b"\xff", payload_format=1, expect=0x99)
    site.connect(will={"topic": "a", "payload": b"\xff", "payload_format": 1}, expect=0x99)


VIOLATIONS = {
    "filters in a packet": (0x97, lambda client: client.send_subscribe(*numbered("a", 1025))),
    "packet size": (0x95, lambda client: client.send_publish("a", bytes(10_000))),
    "Receive Maximum": (0x93, lambda client: [client.send_publish("a", qos=2) for _ in range(3)]),
    "wildcard in a topic": (0x81, lambda client: client.send_publish("a/+")),
    "misplaced wildcard": (0x81, lambda client: client.send_subscribe("a/#/b")),
    "control character": (0x81, lambda client: client.send_publish("a", user_properties=[("a", "\x01")])),
    "No Local in a group": (0x82, lambda client: client.send_subscribe("$share/g/a", options=NO_LOCAL)),
}


def test_connack_names_the_settings_and_violations_close_the_connection(site):
    site.configure(
        "mqtt", receive_maximum=2, max_packet_bytes=10_000, max_keep_alive_seconds=90, max_session_expiry_seconds=60
    )
    assert site.connect(**PERSISTENT).connack.properties == {
        "receive_maximum": 2,
        "maximum_packet_size": 10_000,
        "server_keep_alive": 90,
        "session_expiry": 60,
        "alias_maximum": 10,
    }
    for label, (code, violate) in VIOLATIONS.items():
        client = site.connect()
        violate(client)
        assert client.until_closed() == code, label


@pytest.mark.parametrize(
    "setting, value, code_of_others",
    [("max_retained_messages", 2, 0x97), ("max_retained_per_account", 2, 0), ("max_retained_bytes", 5000, 0)],
)
@pytest.mark.one_node("each node checks its own replica, which can be behind")
def test_retained_messages(hub, site, setting, value, code_of_others):
    site.configure("topics", **{setting: value})
    client, payload = site.connect(), bytes(1000)
    for topic, code in ("a", 0), ("b", 0), ("c", 0x97), ("a", 0):
        client.publish(topic, payload, retain=True, expect=code)
    site.until_logged("message_refused", "limit_exceeded", '"c"')
    until(lambda: problems(hub, "RetainedLimit"), "the problem")
    site.connect(will={"topic": "c", "payload": payload, "retain": True}, expect=0x97)
    Site(hub).connect().publish("d", payload, retain=True, expect=code_of_others)
    client.publish("c", payload)
    client.publish("a", "", retain=True)
    client.publish("c", payload, retain=True)


def test_retained_messages_of_a_device(hub, site, device):
    allow(hub, "devices", "#")
    # A message that an operator has deleted must not reduce the room of others.
    site.connect_device(hub.device("neighbor")).publish("deleted", "x", retain=True)
    call(hub, "DELETE", "/topics/retained", filter="deleted")
    client = site.connect_device(device)
    for prefix in "ab":
        client.publish_all([(topic, "x") for topic in numbered(prefix, 50)], retain=True)
    client.publish("c", "x", retain=True, expect=0x97)
    client.publish("a/0", bytes(1_045_000), retain=True, expect=0x97)
    device.until_logged("limit_exceeded", "mqtt")


def test_the_rate_limit_of_devices_delays_their_messages(hub, site, device):
    allow(hub, "devices", "#")
    site.configure("limits", device_messages_per_minute=2)
    client, account = site.connect_device(device), site.connect().subscribe("a")
    client.publish_all([("a", number) for number in (*range(9), "end")], qos=0)
    device.until_logged("rate_limited", None)
    account.publish_all([("b", "")] * 10 + [("a", "end")])
    early = account.read_until()
    site.configure("limits", device_messages_per_minute=0)
    assert len(early) < 9 and numbers_of(early + account.read_until()) == list(range(9))


def test_the_rate_limit_of_an_account_delays_only_its_messages(hub, site):
    other = Site(hub).connect().subscribe("a")
    site.configure("topics", max_messages_per_minute=4)
    site.connect().publish_all([("a", number) for number in (*range(9), "end")], qos=0)
    site.until_logged("message_delayed", "rate_limited")
    other.publish("a", "end")
    early = other.read_until()
    site.configure("topics", max_messages_per_minute=0)
    assert len(early) < 9 and numbers_of(early + other.read_until()) == list(range(9))


def test_a_message_within_the_rate_limit_is_acknowledged_while_later_ones_wait(site):
    site.configure("topics", max_messages_per_minute=2)
    client = site.connect()
    # In one write, so that the hub reads them together.
    client.socket.sendall(b"".join(packet(0x32, text("a") + number.to_bytes(2) + b"\0") for number in range(1, 51)))
    assert client.take_ack(PUBACK, 1) == 0


def test_retained_messages_count_for_the_rate_limit(site):
    site.connect().publish_all([(topic, "x") for topic in numbered("a", 200)], retain=True)
    site.until_distributed()
    site.configure("topics", max_messages_per_minute=10)
    client = site.connect().subscribe("a/#", "+/+", "a/+", qos=0)
    assert 0 < len(client.ping()) < 50
    site.configure("topics", max_messages_per_minute=0)
    assert all(client.next().retain for _ in range(600))


def test_the_waiting_messages_of_a_disabled_device_are_not_published(hub, site, device):
    allow(hub, "devices", "#")
    site.configure("limits", device_messages_per_minute=2)
    client, account = site.connect_device(device), site.connect().subscribe("a")
    client.publish_all([("a", number) for number in range(50)], qos=0)
    device.until_logged("rate_limited", None)
    cli(hub, "device", "disable", device.id, "--yes")
    client.until_closed()
    site.configure("limits", device_messages_per_minute=0)
    until(lambda: device.id not in site.sessions(), "the end of its session")
    account.publish("a", "end")
    assert len(account.read_until()) < 50


def test_wills_do_not_evade_the_rate_limit_of_a_device(hub, site, device):
    allow(hub, "devices", "#")
    site.configure("limits", device_messages_per_minute=1)
    reader, will = site.connect().subscribe("a"), {"topic": "a", "payload": b"gone"}
    for _ in range(2):
        site.connect_device(device, will=will).close()
        assert reader.next().payload == b"gone"
    site.connect_device(device, will=will, expect=0x97)
    site.connect_device(device)


def test_a_pubcomp_before_its_pubrec_closes_the_connection(site):
    reader = site.connect().subscribe("a", qos=2)
    site.connect().publish("a", qos=2)
    reader.send_ack(PUBCOMP, reader.take(PUBLISH).id)
    assert reader.until_closed() == 0x82


def test_a_message_that_exceeds_the_maximum_of_a_subscriber_is_dropped_only_for_it(site):
    small = site.connect(maximum_packet_size=100, receive_maximum=1).subscribe("a")
    large, payload = site.connect().subscribe("a"), bytes(1_000_000)
    site.connect().publish_all([("a", payload), ("a", "end")])
    assert small.read_until() == [] and large.next().payload == payload
    site.until_dropped(too_large=1)
    site.until_logged("message_dropped", "limit_exceeded", "Maximum Packet Size")


def test_an_offline_session_keeps_its_newest_messages(site):
    site.configure("topics", max_offline_messages=3)
    site.connect("reader", **PERSISTENT).subscribe("a").disconnect()
    site.until_session("reader", connected=False)
    site.connect().publish_all([("a", number) for number in (*range(9), "end")])
    site.until_dropped(queue_full=7)
    site.until_session("reader", queuedMessages=3, droppedMessages=7)
    site.until_logged("message_dropped", "queue_full", "reader")
    assert numbers_of(site.connect("reader", **PERSISTENT).read_until()) == [7, 8]


def test_a_full_partition_drops_messages_of_its_largest_session(site):
    site.configure("topics", max_queued_bytes=4 << 20)
    for name in ("small", "large"):
        site.connect(name, **PERSISTENT).subscribe(name, "end").disconnect()
    site.connect().publish_all([("small", 1), *(("large", f"{n:<500000}") for n in range(9)), ("end", "end")])
    dropped = until(lambda: site.sessions()["large"]["droppedMessages"], "a dropped message")
    site.until_dropped(partition_full=dropped)
    site.until_logged("message_dropped", "queue_full", "partition")
    assert numbers_of(site.connect("small", **PERSISTENT).read_until()) == [1]
    assert numbers_of(site.connect("large", **PERSISTENT).read_until()) == list(range(dropped, 9))


def test_slow_subscribers_delay_nobody_and_keep_the_newest_messages(site):
    """Two clients read nothing while more data arrives than the buffers of a socket hold."""
    site.configure("topics", max_online_messages=10)
    slow = [site.connect().subscribe("a", qos=qos) for qos in (0, 1)]
    fast, publisher = site.connect().subscribe("a"), site.connect()
    for number in range(50):
        publisher.publish("a", f"{number:<250000}")
        assert int(fast.next().payload) == number
    publisher.publish("a", "end")
    received = [numbers_of(client.read_until()) for client in slow]
    assert all(numbers == sorted(set(numbers)) and numbers[-1] == 49 for numbers in received), received
    site.until_dropped(queue_full=100 - sum(map(len, received)))


def test_members_that_hang_one_after_the_other_do_not_stop_their_group(site):
    """Each takes its whole share before the next one joins, so that they hold about 9,000 messages together."""
    healthy, publisher = site.connect().subscribe("$share/g/a"), site.connect()
    for _ in range(55):
        site.connect().subscribe("$share/g/a")
        publisher.publish_all([("a", "")] * 600 + [("a", "end")])
        assert len(healthy.read_until()) >= 600 - 256


def test_a_slow_member_gets_only_its_receive_maximum(site):
    slow, fast = (site.connect(receive_maximum=2).subscribe("$share/g/a") for _ in range(2))
    site.connect().publish_all([("a", number) for number in (*range(10), "end")])
    assert sorted(numbers_of([*fast.read_until(), slow.take(PUBLISH), slow.take(PUBLISH)])) == list(range(10))


def test_a_busy_account_waits_for_time_slices_and_loses_nothing(hub, site):
    for _ in range(200):
        site.connect(**PERSISTENT).subscribe("a").disconnect()
    reader, other = site.connect().subscribe("a"), Site(hub).connect().subscribe("b")
    publisher = site.connect()

    def count_waits():
        metrics = "".join(node.admin("/metrics")[1] for node in hub.nodes)
        return sum(map(int, re.findall(r"ironhub_topics_slice_wait_seconds_count (\d+)", metrics)))

    before = count_waits()
    for start in range(0, 2000, 500):
        publisher.publish_all([("a", number) for number in range(start, start + 500)])
        other.publish("b", start)
        assert int(other.next().payload) == start
    publisher.publish("a", "end")
    assert numbers_of(reader.read_until()) == list(range(2000))
    assert count_waits() > before
