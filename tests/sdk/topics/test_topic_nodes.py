"""Free topics on three nodes, while leaders move, nodes die and partitions split. Only the clients of a killed node reconnect."""

import itertools
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import pytest

from chosen_nodes import NUMBERS, ChosenNodesHub
from three_nodes import leader
from topic_site import PERSISTENT, numbers_of, topics_of
from transfers import cli
from waiting import until

HUB = ChosenNodesHub
HUB_PARTITIONS = 2
BURST = 4


def stream(done, writer, readers, topic, qos):
    """Each reader must get each message once and in order. Returns the number of messages."""
    for first in itertools.count(0, BURST):
        is_last, numbers = done.wait(0.01), list(range(first, first + BURST))
        writer.publish_all([(topic, number) for number in numbers], qos)
        for index, reader in enumerate(readers):
            assert numbers_of(reader.next() for _ in numbers) == numbers, (topic, index)
        if is_last:
            writer.publish(topic, "end")
            assert not any(reader.read_until() for reader in readers)
            return first + BURST


def publish_after_suback(writer, reader, topic):
    reader.subscribe(topic)
    writer.publish(topic.removeprefix("$share/g/"), topic)
    assert reader.next().payload == topic.encode()
    reader.unsubscribe(topic)


def subscribe_repeatedly(done, writer, reader):
    for number in itertools.count():
        publish_after_suback(writer, reader, f"{'$share/g/' * (number % 2)}new-{number}")
        if done.wait(0.01):
            return


@contextmanager
def traffic(site, nodes):
    """Sends messages with each QoS between these nodes during the block. An offline session must get them afterwards."""
    turns, done = itertools.cycle(nodes), threading.Event()
    site.connect("offline", node=next(turns), **PERSISTENT).subscribe("load/1").disconnect()
    jobs = []
    for qos in range(3):
        topic = f"load/{qos}"
        readers = [
            site.connect(version=version, node=next(turns)).subscribe(prefix + topic, qos=qos)
            for version, prefix in ((3, ""), (5, ""), (5, "$share/g/"))
        ]
        jobs.append((stream, done, site.connect(node=nodes[qos % len(nodes)]), readers, topic, qos))
    jobs.append((subscribe_repeatedly, done, site.connect(node=next(turns)), site.connect(node=next(turns))))
    with ThreadPoolExecutor(len(jobs)) as pool:
        running = [pool.submit(*job) for job in jobs]
        try:
            yield
        finally:
            done.set()
    counts = [job.result() for job in running]
    assert numbers_of(site.connect("offline", node=next(turns), **PERSISTENT).read_until()) == list(range(counts[1]))


def test_a_suback_and_a_retained_puback_hold_on_all_nodes(site):
    clients = [site.connect(node=node) for node in NUMBERS * 2]
    for number, (writer, reader) in enumerate(itertools.permutations(clients, 2)):
        publish_after_suback(writer, reader, f"{'$share/g/' * (number % 2)}new-{number}")
    for number, (writer, reader) in enumerate(itertools.pairwise(clients)):
        writer.publish("state", number, retain=True)
        assert int(reader.subscribe("state").next().payload) == number
        site.until_distributed()


def test_takeovers_and_revocations_reach_all_nodes(site):
    *replaced, _ = [site.connect("lamp", node=node) for node in NUMBERS]
    assert [client.until_closed() for client in replaced] == [0x8E, 0x8E]
    clients = [site.connect(node=node) for node in NUMBERS]
    site.restrict("open")
    for client in clients:
        client.publish("secret", expect=0x87)


def test_connections_continue_while_leaders_move(hub, site):
    with traffic(site, NUMBERS):
        for partition in [*range(HUB_PARTITIONS + 1)] * 2:
            hub.transfer(partition, leader(hub.nodes, partition).number % 3 + 1)
    site.until_dropped()


@pytest.mark.parametrize("node", NUMBERS)
def test_sessions_survive_the_kill_of_a_node(hub, site, node):
    partition, others = node - 1, [number for number in NUMBERS if number != node]
    hub.transfer(partition, node)
    watcher = site.connect(node=others[0]).subscribe("will")
    site.connect("victim", node=node, will={"topic": "will"}, **PERSISTENT).subscribe("load/2")
    try:
        with traffic(site, others):
            hub.nodes[node - 1].kill()
            hub.until_led(partition, others)
        victim = site.connect("victim", node=others[1], **PERSISTENT)
        numbers = numbers_of(victim.read_until())
        assert numbers and numbers == list(range(len(numbers)))
        victim.publish("will", "end")
        assert topics_of(watcher.read_until()) == ["will"]
    finally:
        hub.start()


def test_connections_continue_while_the_partitions_double(hub, site):
    with traffic(site, NUMBERS):
        cli(hub, "partition", "double", "--force")
    assert len({session["partition"] for session in site.sessions().values()}) > HUB_PARTITIONS
    site.until_dropped()


def test_connections_of_accounts_are_listed_and_spread_and_a_missing_node_is_named(hub, site):
    clients = [site.connect(f"spread-{number}", node=1) for number in range(60)]
    assert cli(hub, "connection", "list").stdout.count("account:") == len(clients)
    until(lambda: "node 1 closes" in cli(hub, "connection", "rebalance").stderr, "a surplus on node 1")
    until(lambda: cli(hub, "connection", "list").stdout.count("account:") < len(clients), "closed connections")
    hub.nodes[2].kill()
    until(lambda: "node 3 did not answer" in hub.at(1).run("connection", "list").stderr, "the missing node")
    hub.start()
