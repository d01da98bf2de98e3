"""Members and offsets of Kafka groups, and `ironhub kafka-group`."""

from contextlib import closing

import pytest
from confluent_kafka import Consumer, KafkaError

import eventhub
from commands import first_column, ironhub, ironhub_json
from kafka_settings import confluent, topic
from raw_kafka import HEARTBEAT, JOIN_GROUP, LATEST, SYNC_GROUP, Kafka, pack
from waiting import until

HUB_PARTITIONS = 2
ODD_NAMES = ["case", "CASE", "$Default", "a/reset", "..", "50%2F +?#", 'it\'s "x"\\', " ", "-x", "😀" * 256]


class Member:
    """A member whose requests the test sends one by one."""

    def __init__(self, hub, group, instance=None):
        self.client = Kafka.connect(hub)
        self.group, self.instance, self.id = group, instance, ""

    def send_join(self):
        self.client.send(JOIN_GROUP, (self.group, 60_000, 60_000, self.id, self.instance, "consumer"), [("range", b"")])

    def receive_join(self):
        (_, error, self.generation, _, self.leader, self.id), _ = self.client.receive(JOIN_GROUP)
        return error

    def join(self):
        self.send_join()
        return self.receive_join()

    def sync(self, *assignments):
        """Returns the error code and the assignment."""
        return self.client.call(SYNC_GROUP, (self.group, self.generation, self.id, self.instance), assignments)[1:]

    def heartbeat(self):
        return self.client.call(HEARTBEAT, self.group, self.generation, self.id, self.instance)[1]


def assign(hub, *partitions):
    return pack(("h", [("s", ["i"])], "y"), (0, [(topic(hub), partitions)], None))


def test_partition_has_one_owner_and_a_static_member_returns_without_a_rebalance(hub):
    leader, static = Member(hub, "steps"), Member(hub, "steps", "pod-1")
    assert leader.join() == KafkaError.MEMBER_ID_REQUIRED
    assert leader.join() == 0
    static.send_join()
    until(lambda: leader.heartbeat() == KafkaError.REBALANCE_IN_PROGRESS, "the rebalance")
    assert (leader.join(), static.receive_join(), static.leader) == (0, 0, leader.id)
    assert leader.sync((leader.id, assign(hub, 0, 1)), (static.id, assign(hub, 1))) == (KafkaError.INVALID_REQUEST, b"")
    assert static.sync() == (KafkaError.REBALANCE_IN_PROGRESS, b"")
    static.send_join()
    assert (leader.join(), static.receive_join(), static.generation) == (0, 0, 3)
    assert leader.sync((leader.id, assign(hub, 0)), (static.id, assign(hub, 1))) == (0, assign(hub, 0))

    restarted = Member(hub, "steps", "pod-1")
    assert (restarted.join(), restarted.generation, restarted.sync()) == (0, 3, (0, assign(hub, 1)))
    assert (leader.heartbeat(), static.heartbeat()) == (0, KafkaError.FENCED_INSTANCE_ID)
    assert leader.client.commit("steps", 0, generation=2, member=leader.id) == KafkaError.ILLEGAL_GENERATION
    assert leader.client.commit("steps", 0) == KafkaError.UNKNOWN_MEMBER_ID
    assert leader.client.commit("steps", 0, generation=3, member=leader.id) == 0

    assert "steps\tStable\t2\tevents\t" in ironhub(hub, "kafka-group", "list")
    shown = ironhub(hub, "kafka-group", "show", "steps")
    assert all(text in shown for text in (f"{restarted.id}\tpod-1", "events: 1", "assigned a partition twice")), shown
    for command in (["delete"], ["reset", "--to", "latest"]):
        assert "members" in ironhub(hub, "kafka-group", *command, "steps", expect=1)


def test_cooperative_member_gives_up_only_the_partition_that_moves(hub):
    settings = {
        **confluent(hub),
        "group.id": "cooperative",
        "partition.assignment.strategy": "cooperative-sticky",
        "heartbeat.interval.ms": 100,
    }
    revoked = []

    def until_each_has(count, *consumers):
        def is_assigned():
            assert not any([consumer.poll(0) for consumer in consumers])
            return all(len(consumer.assignment()) == count for consumer in consumers)

        until(is_assigned, f"{count} partitions for each member")

    with closing(Consumer(settings)) as first:
        first.subscribe([topic(hub)], on_revoke=lambda _, partitions: revoked.extend(partitions))
        until_each_has(2, first)
        with closing(Consumer(settings)) as second:
            second.subscribe([topic(hub)])
            until_each_has(1, first, second)
            moved = second.assignment()
        until_each_has(2, first)
        assert revoked == moved
        rebalances = ironhub_json(hub, "kafka-group", "show", "cooperative")["rebalances"]
        assert [rebalance["cause"] for rebalance in rebalances] == ["left", "rejoined", "joined", "joined"]


def test_invalid_commits_change_nothing(hub):
    client = Kafka.connect(hub)
    assert client.get_commit("notes") == (-1, "")
    assert client.commit("notes", 1, "ä" * 2048) == 0
    assert client.commit("notes", 2, "x" * 4097) == KafkaError.OFFSET_METADATA_TOO_LARGE
    assert client.commit("notes", 2, partition=2) == KafkaError.UNKNOWN_TOPIC_OR_PART
    assert (client.get_commit("notes"), client.get_commit("notes", 1)) == ((1, "ä" * 2048), (-1, ""))
    for name in ("", "x" * 257, "a\nb"):
        assert client.commit(name, 0) == KafkaError.INVALID_GROUP_ID


def test_reset_sets_the_offsets_that_clients_get(hub, device):
    eventhub.send(device, 5)
    client = Kafka.connect(hub)
    [partition] = [number for number in (0, 1) if client.find_offset(LATEST, number)[0] == 5]
    reset = ("kafka-group", "reset", "audit", "--to")
    assert "not found" in ironhub(hub, *reset, "latest", expect=1)
    for options, skipped, repeated, offset in [
        ("latest --log events", 5, 0, 5),
        ("earliest --dry-run", 0, 5, 5),
        ("earliest", 0, 5, 0),
        ("time:2200-01-01T00:00:00Z", 5, 0, 5),
        ("time:2020-01-01T00:00:00Z", 0, 5, 0),
        (f"sequence:2 --partition {partition}", 2, 0, 2),
    ]:
        [change] = [one for one in ironhub_json(hub, *reset, *options.split()) if one["partition"] == partition]
        assert (change["skippedEvents"], change["repeatedEvents"]) == (skipped, repeated), options
        assert client.get_commit("audit", partition) == (offset, ""), options
    for options, reason in [
        ("sequence:1", "partition"),
        ("sequence:6 --partition 0", "invalid"),
        ("latest --partition 2", "from 0 to 1"),
        ("latest --log nothing", "not found"),
        ("yesterday", "earliest"),
    ]:
        assert reason in ironhub(hub, *reset, *options.split(), expect=1)
    assert "audit\tEmpty\t0\tevents\t3\t" in ironhub(hub, "kafka-group", "list")
    ironhub(hub, "kafka-group", "delete", "audit")
    assert "audit" not in first_column(hub, "kafka-group", "list")


@pytest.mark.parametrize("name", ODD_NAMES, ids=lambda name: name[:8])
def test_commands_accept_all_names_of_groups(hub, name):
    client = Kafka.connect(hub)
    assert client.commit(name, 7) == 0
    assert name in [group["name"] for group in ironhub_json(hub, "kafka-group", "list")]
    assert "events\t0\t7\t" in ironhub(hub, "kafka-group", "show", "--", name)
    ironhub(hub, "kafka-group", "reset", "--to", "earliest", "--", name)
    assert client.get_commit(name) == (0, "")
    ironhub(hub, "kafka-group", "delete", "--", name)
    assert client.get_commit(name) == (-1, "")
