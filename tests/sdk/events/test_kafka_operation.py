"""Kafka groups after a crash, a restore and a doubling; their lag; and the port of the listener."""

import socket
from contextlib import closing

import pytest
from confluent_kafka import Consumer, TopicPartition

import eventhub
from commands import ironhub
from kafka_settings import PORT, confluent, topic
from monitoring import get, metric, problems
from raw_kafka import LATEST, Kafka
from test_kafka_groups import ODD_NAMES, Member, assign
from routing import event_log, put, route
from waiting import LIMIT, until


def read(hub, group, count, partitions=1):
    """Continues at the offsets of a group. Without a valid one, this client would skip to the end."""
    with closing(Consumer({**confluent(hub), "group.id": group, "check.crcs": True})) as consumer:
        consumer.assign([TopicPartition(topic(hub), partition) for partition in range(partitions)])
        records = consumer.consume(count, LIMIT)
    assert [record.error() for record in records] == [None] * count
    return records


def test_members_offsets_and_lag_survive_a_crash(new_hub):
    hub = new_hub("--hub-partitions", "1", "--events-max-lag-seconds", "1").start()
    eventhub.send(hub.device("meter"), 5)
    member = Member(hub, "running", "pod-1")
    assert member.join() == member.sync((member.id, assign(hub, 0)))[0] == 0
    commits = {"billing": (2, "batch 7"), **{name: (5, name) for name in ODD_NAMES}}
    for name, commit in commits.items():
        assert member.client.commit(name, *commit) == 0
    hub.kill()
    hub.start()

    member.client = Kafka.connect(hub)
    assert {name: member.client.get_commit(name) for name in commits} == commits
    assert (member.heartbeat(), member.sync()) == (0, (0, assign(hub, 0)))
    lag = 'ironhub_consumer_lag_events{log="events",group="billing",protocol="kafka"'
    until(lambda: metric(hub, lag) == [3], "the metric, on one node")
    assert [problem["subject"] for problem in problems(hub, "ConsumerBehind")] == ["events/kafka/billing"]
    assert "ironhub kafka-group delete" in ironhub(hub, "status")
    assert [record.offset() for record in read(hub, "billing", 3)] == [2, 3, 4]
    until(lambda: not problems(hub, "ConsumerBehind"), "the end of the problem")


@pytest.mark.one_node("it prepares a data directory")
def test_groups_continue_after_a_restore_and_a_doubling(new_hub, tmp_path):
    hub = new_hub("--hub-partitions", "1").start()
    device = hub.device("meter")
    eventhub.send(device, 3)
    assert Kafka.connect(hub).commit("billing", 1, "batch 7") == 0
    ironhub(hub, "backup", "create", tmp_path / "hub.backup")
    eventhub.send(device, 2)
    hub.kill()
    ironhub(hub, "backup", "restore", tmp_path / "hub.backup", "--replace")
    hub.start()

    # This client has read the two events that the backup lacks.
    client = Kafka.connect(hub)
    assert client.get_commit("billing") == (1, "batch 7")
    ahead = client.fetch(5)
    assert (ahead.error, ahead.offsets) == (0, [])
    eventhub.send(device, 1)
    [new] = client.fetch(5, wait_ms=30_000).records
    assert new.offset == eventhub.last_numbers(hub)["0"] > 5
    assert client.find_offset(new.timestamp) == (new.offset, new.timestamp)
    assert client.commit("ahead", 5) == 0
    assert "billing\tEmpty\t0\tevents\t3\t" in ironhub(hub, "kafka-group", "list")
    assert [record.offset() for record in read(hub, "ahead", 1)] == [new.offset]
    assert [record.offset() for record in read(hub, "billing", 3)] == [1, 2, new.offset]

    # A stopped group does not delay the doubling, and misses no event of the new partition.
    ironhub(hub, "partition", "double")
    for name in "abcdef":
        eventhub.send(hub.device(name), 1)
    assert client.find_offset(LATEST, 1)[0] > 0
    assert sorted(record.key().decode() for record in read(hub, "billing", 6, partitions=2)) == list("abcdef")


def test_a_partition_without_an_offset_has_the_events_since_the_group_began(new_hub):
    hub = new_hub("--hub-partitions", "2").start()
    devices = [hub.device(name) for name in "abcdef"]
    for device in devices:
        eventhub.send(device, 1)
    client = Kafka.connect(hub)
    before = client.find_offset(LATEST, 1)[0]
    assert before > 0 and client.commit("billing", 0) == 0
    for device in devices:
        eventhub.send(device, 2)
    partition = get(hub, "/kafkaGroups/billing")["logs"]["events"]["partitions"][1]
    assert (partition["sequenceNumber"], partition["lagEvents"]) == (None, 2 * before)


def test_a_consumer_of_a_deleted_log_skips_no_event_of_its_successor(new_hub):
    hub = new_hub("--hub-partitions", "1").start()
    device, position = hub.device("meter"), 0
    for count in (2, 5, 9):
        put(hub, {})
        put(hub, {**event_log("alarms"), "routes": [route("r", "DeviceMessages", "alarms")]})
        eventhub.send(device, count)
        client = Kafka.connect(hub, hub.service)
        client.topic = "alarms"
        fetched = client.fetch(position, wait_ms=30_000)
        assert (fetched.error, len(fetched.offsets)) == (0, count)
        position = fetched.offsets[-1] + 1


@pytest.mark.one_node("the load balancer needs the port")
def test_busy_port_is_an_error_only_if_the_operator_has_chosen_it(new_hub):
    with socket.create_server(("0.0.0.0", PORT)):
        chosen = new_hub("--kafka-listen", f"0.0.0.0:{PORT}").start(wait=False)
        assert chosen.process.wait(LIMIT) == 1 and "--kafka-listen" in chosen.tail()
        default = new_hub().start()
        assert "Kafka clients cannot connect" in default.log.read_text()
        assert "kafka" not in (default.data / "listeners.json").read_text()
