"""The attacks with which one account once harmed others. Start them with `run`: pytest does not collect a file of this name."""

import itertools
import re
import selectors
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

import pytest
from victim import Victim

from chosen_nodes import ChosenNodesHub
from free_topics import PASSWORD, call
from mqtt import packet, text
from raw_mqtt5 import CONNACK, PUBACK, SUBACK
from topic_site import PERSISTENT, Site, numbers_of
from transfers import cli
from waiting import until

MEMORY_BYTES = 1 << 30
# The number of partitions, and the rate limit of accounts.
HUBS = {"default": (4, 0), "partitioned": (32, 0), "limited": (4, 6000)}
BUSY_CLIENTS = 32
# The messages that can be in flight to one session.
WINDOW = 4096

also_limited = pytest.mark.parametrize("attacker", HUBS, indirect=True)


def encode_publish(topic, payload=bytes(100)):
    return packet(0x32, text(topic) + b"\0\1\0" + payload)


def encode_subscribe(filters, qos=1):
    return packet(0x82, b"\0\1\0" + b"".join(text(one) + bytes([qos]) for one in filters))


def encode_unsubscribe(filters):
    return packet(0xA2, b"\0\1\0" + b"".join(map(text, filters)))


def repeat(clients, packets, is_done):
    """Sends the same packets on all connections as fast as the hub reads them, and discards its answers."""
    data = memoryview(packets * (1 + 32_000 // len(packets)))
    positions = dict.fromkeys((client.socket for client in clients), 0)
    with selectors.DefaultSelector() as selector:
        for socket in positions:
            socket.setblocking(False)
            selector.register(socket, selectors.EVENT_READ | selectors.EVENT_WRITE)
        while not is_done():
            for key, events in selector.select(0.1):
                socket = key.fileobj
                if events & selectors.EVENT_READ:
                    assert socket.recv(1 << 20), "the hub has closed the connection, so this attack tests nothing"
                if events & selectors.EVENT_WRITE:
                    positions[socket] = (positions[socket] + socket.send(data[positions[socket] :])) % len(data)


def build_backlog(publishers, topic):
    """Fills the outboxes of their partitions with empty messages, of which the most fit."""
    end = time.monotonic() + 2
    repeat(publishers, encode_publish(topic, b""), lambda: time.monotonic() > end)


class Attacker(Site):
    """An account that may use `a/#`. It saves the time for TLS."""

    def __init__(self, hub, messages_per_minute):
        super().__init__(hub, tls=False)
        self.restrict("a/#")
        self.victim = Victim(hub)
        self.messages_per_minute = messages_per_minute

    def connect_many(self, count=BUSY_CLIENTS, **options):
        return [self.connect(**options) for _ in range(count)]

    def publish_many(self, topics, **options):
        client = self.connect()
        for start in range(0, len(topics), 1000):
            client.publish_all([(topic, bytes(100)) for topic in topics[start : start + 1000]], **options)

    def add_overlapping_filters(self):
        """Returns a topic that up to 102,400 subscriptions of a second account match. It uses all the memory that it gets."""
        second = Site(self.hub, tls=False)
        filters = ["/".join(["a", *levels]) for levels in itertools.product("x+", repeat=8)]
        for _ in range(400):
            client = second.connect(expect=None, **PERSISTENT)
            if client.connack.code == 0:
                client.send_subscribe(*filters, qos=0, identifiers=[1])
                client.take(SUBACK)
            client.close()
        return filters[0]

    @contextmanager
    def attacking(self):
        """Yields like `Victim.working`. The rate limit begins only here, so that the preparation is quick."""
        self.configure("topics", max_messages_per_minute=self.messages_per_minute)
        with self.victim.working() as is_done:
            yield is_done
        statuses = [Path(f"/proc/{node.process.pid}/status").read_text() for node in self.hub.nodes]
        peak = max(int(re.search(r"VmHWM:\s*(\d+) kB", status)[1]) for status in statuses) << 10
        print(f"    peak memory: {peak >> 20} MiB")
        assert peak < MEMORY_BYTES

    def flood(self, packets, clients=None, is_allowed=True):
        clients = clients or self.connect_many()
        with self.attacking() as is_done:
            repeat(clients, packets, is_done)
        log = call(self.hub, "GET", f"/devices/${self.who}/log")["entries"]
        assert is_allowed == all(entry["cause"] != "topic_not_allowed" for entry in log)

    def check_backlog(self):
        assert call(self.hub, "GET", "/topics")["undistributedMessages"] > 1000


@pytest.fixture(params=["default", "partitioned"])
def attacker(new_hub, request):
    partitions, messages_per_minute = HUBS[request.param]
    limits = "--limits-memory-bytes", str(MEMORY_BYTES), "--limits-connections", "19000"
    hub = new_hub("--hub-partitions", str(partitions), *limits).start()
    created = Attacker(hub, messages_per_minute)
    yield created
    hub.kill()
    for client in created.clients:
        client.close()


def test_no_attack(attacker):
    with attacker.attacking():
        pass


@also_limited
def test_flood(attacker):
    attacker.flood(encode_publish("a/x"))


@also_limited
def test_flood_for_offline_sessions(attacker):
    for _ in range(4000):
        attacker.connect(**PERSISTENT).subscribe("a/x").disconnect()
    attacker.flood(encode_publish("a/x"))


def test_flood_for_clients_that_do_not_read(attacker):
    for client in attacker.connect_many(4000):
        client.subscribe("a/x", qos=0)
    attacker.flood(encode_publish("a/x"))


def test_large_message_for_clients_that_do_not_read(attacker):
    for client in attacker.connect_many(3000):
        client.subscribe("a/x")
    with attacker.attacking():
        attacker.connect().publish("a/x", bytes(1_000_000))


def test_flood_for_overlapping_filters(attacker):
    attacker.flood(encode_publish(attacker.add_overlapping_filters()))


def test_backlog_in_a_backup_and_a_doubling(attacker, tmp_path):
    topic = attacker.add_overlapping_filters()
    build_backlog(attacker.connect_many(), topic)
    with attacker.attacking():
        attacker.check_backlog()
        cli(attacker.hub, "backup", "create", f"{tmp_path}/backups/")
        cli(attacker.hub, "partition", "double", "--force")
        attacker.check_backlog()


def test_large_wills_in_a_backlog_and_a_restart(attacker):
    topic = attacker.add_overlapping_filters()
    clients = attacker.connect_many(400, will={"topic": topic, "payload": bytes(60_000)}, expect=None)
    publishers = [client for client in clients if client.connack.code == 0][:BUSY_CLIENTS]
    build_backlog(publishers, topic)
    for client in clients:
        client.close()
    until(
        lambda: call(attacker.hub, "GET", "/topics")["connections"] <= len(publishers), "the wills of the idle clients"
    )
    attacker.check_backlog()
    attacker.hub.kill()
    attacker.hub.start()
    with attacker.attacking():
        attacker.check_backlog()


def test_simultaneous_wills(attacker):
    reader = attacker.connect().subscribe("a/x")
    clients = attacker.connect_many(9000, will={"topic": "a/x"})
    with attacker.attacking():
        for client in clients:
            client.close()
        assert all(reader.next().payload == b"gone" for _ in clients)


def test_wide_filters(attacker):
    call(attacker.hub, "PATCH", f"/accounts/{attacker.name}", {"wideFilters": True})
    clients = [client.subscribe("#") for client in attacker.connect_many(4000)]
    with attacker.attacking():
        pass
    attacker.connect().publish("a/x", "end")
    assert not any(client.read_until() for client in clients)


@also_limited
def test_churn_of_subscriptions(attacker):
    filters = [f"a/{number}/+" for number in range(1000)]
    attacker.flood(encode_subscribe(filters) + encode_unsubscribe(filters))


def test_churn_of_shared_subscriptions_with_a_long_queue(attacker):
    clients = [client.subscribe("a/x") for client in attacker.connect_many(4, receive_maximum=1)]
    attacker.publish_many(["a/x"] * 90_000)
    filters = [f"$share/g/a/{number}" for number in range(50)]
    attacker.flood(encode_subscribe(filters) + encode_unsubscribe(filters), clients)


@also_limited
@pytest.mark.parametrize("topic_filter", ["a/1/#", "a/+/+/none"], ids=["reads", "scans"])
def test_retained(attacker, topic_filter):
    attacker.publish_many([f"a/{number % 25}/{number}/x" for number in range(50_000)], retain=True)
    attacker.flood(encode_subscribe([topic_filter], qos=0))


@pytest.mark.parametrize(
    "packets", [encode_publish("a/x/x/none"), encode_subscribe(["a/x/x/none"] * 1000)], ids=["publish", "subscribe"]
)
def test_refusals_with_many_rules(attacker, packets):
    rules = call(attacker.hub, "GET", "/topics/rules")["rules"]
    for rule in rules:
        if rule["who"] == attacker.who:
            rule["topics"] = [f"a/+/+/{number}" for number in range(1000)]
    call(attacker.hub, "PUT", "/topics/rules", {"rules": rules})
    attacker.flood(packets, is_allowed=False)


def test_acknowledgements_with_unknown_ids(attacker):
    clients = [client.subscribe("a/x") for client in attacker.connect_many()]
    attacker.publish_many(["a/x"] * WINDOW)
    attacker.flood(packet(0x40, (60_000).to_bytes(2)), clients)


def test_reconnects_with_full_windows(attacker):
    for number in range(60):
        attacker.connect(f"s{number}", **PERSISTENT).subscribe("a/x")
    attacker.publish_many(["a/x"] * WINDOW)
    with attacker.attacking() as is_done:
        for number in itertools.takewhile(lambda _: not is_done(), itertools.count()):
            client, fields = attacker.open(3, None), map(text, (f"s{number % 60}", attacker.name, PASSWORD))
            client.send(0x10, text("MQTT") + b"\4\xc0\0\0" + b"".join(fields))
            time.sleep(1 / 300)
            assert number % 100 or client.take(CONNACK).session_present
            client.close()


def test_members_that_hang(attacker):
    for client in attacker.connect_many(3000):
        client.subscribe("$share/g/a/x")
    attacker.flood(encode_publish("a/x"))


def test_members_that_hang_in_a_small_partition(new_hub):
    """The healthy member gets their messages when they have left."""
    hub = new_hub("--topics-max-queued-bytes", str(4 << 20)).start()
    site, other, received = Site(hub), Site(hub), []
    healthy, *hanging = [owner.connect().subscribe("$share/g/a") for owner in [site] + [other] * 10]
    publisher = site.connect()
    for number in range(200):
        publisher.publish("a", f"{number:<65536}")
        time.sleep(0.02)
        while healthy.ping():
            received.append(healthy.next())
    for client in hanging:
        client.close()
    received += [healthy.next() for _ in range(200 - len(received))]
    assert sorted(numbers_of(received)) == list(range(200))


@pytest.mark.parametrize("size", [100, 1_000_000])
def test_flood_from_all_partitions_to_all_on_three_nodes(tmp_path, size):
    """Between nodes, each call has its own copy of a message."""
    flags = "--hub-partitions", "32", "--limits-memory-bytes", str(MEMORY_BYTES)
    hub = ChosenNodesHub(tmp_path / "data", tmp_path / "hub.log", *flags)
    try:
        attacker = Attacker(hub.start(), 0)
        for _ in range(200):
            attacker.connect(**PERSISTENT).subscribe("a/x", qos=0).disconnect()
        attacker.flood(encode_publish("a/x", bytes(size)), attacker.connect_many(100))
    finally:
        hub.stop()


def test_retained_messages_through_three_nodes_at_once(tmp_path):
    """One account may use half of the room. The other one must still find a quarter of it."""
    room, payload = 40, bytes(1_000_000)
    hub = ChosenNodesHub(tmp_path / "data", tmp_path / "hub.log", "--hub-partitions", "4")
    try:
        attacker = Site(hub.start())
        attacker.configure("topics", max_retained_bytes=room * len(payload))

        def fill(node):
            client = attacker.connect(f"node-{node}", node=node)
            for number in [client.send_publish(f"a/{node}/{it}", payload, retain=True) for it in range(room)]:
                client.take_ack(PUBACK, number)

        with ThreadPoolExecutor() as threads:
            list(threads.map(fill, (1, 2, 3)))
        attacker.until_distributed()
        assert call(hub, "GET", "/topics")["retainedMessages"] >= room // 4
        victim = Site(hub).connect()
        for number in range(room // 4):
            victim.publish(f"victim/{number}", payload, retain=True)
    finally:
        hub.stop()
