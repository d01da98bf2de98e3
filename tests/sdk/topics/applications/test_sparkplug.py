"""The rules for MQTT servers in chapter 10 of Sparkplug 3.0: QoS 0 and 1, retained messages, and wills with QoS 1 and retain."""

from contextlib import ExitStack

import pytest
from applications import HERE, NODE, Application, Observer, create_accounts, read_retained
from chosen_nodes import NUMBERS, ChosenNodesHub
from free_topics import TopicClient
from waiting import until

HUB = ChosenNodesHub
BIRTH = ["NBIRTH", "DBIRTH"]
DATA = ["NDATA", "DDATA"]
ONLINE, OFFLINE = '{"online":true,"timestamp":1}', '{"online":false,"timestamp":1}'
# A payload in Protocol Buffers with one metric: the Int32 `speed` is 200.
SPEED = b"\x12\x0c\x0a\x05speed\x20\x03\x50\xc8\x01"


@pytest.fixture(scope="module")
def password(hub):
    return create_accounts(hub)["sparkplug"]


@pytest.fixture
def start_edge(password, tmp_path_factory):
    with ExitStack() as stack:
        yield lambda name, host: stack.enter_context(
            Application(tmp_path_factory.mktemp(name), NODE, HERE / "sparkplug_edge.mjs", name, host, password)
        )


def expect_history(observer, edge, expected):
    """Compares the types of all messages from an edge node."""

    def list_types():
        topics = [message.topic.split("/") for message in observer.seen]
        return [levels[2] for levels in topics if levels[3:4] == [edge] and "CMD" not in levels[2]]

    until(lambda: len(list_types()) >= len(expected), lambda: f"{expected} of {edge} after {list_types()}")
    assert list_types() == expected


def send_commands(observer, edge):
    observer.publish(f"spBv1.0/plant/NCMD/{edge}", SPEED, qos=0)
    observer.publish(f"spBv1.0/plant/DCMD/{edge}/pump", SPEED, qos=0)


@pytest.mark.parametrize("end", ["stop", "kill"])
def test_edge_node_that_ends_has_one_death(hub, start_edge, end):
    with Observer(hub, "spBv1.0/#") as observer:
        edge = start_edge(end, "localhost")
        expect_history(observer, end, BIRTH)
        send_commands(observer, end)
        expect_history(observer, end, BIRTH + DATA)
        assert SPEED in observer.seen[-1].payload
        getattr(edge, end)()
        expect_history(observer, end, [*BIRTH, *DATA, "NDEATH"])
        start_edge(end, "localhost")
        expect_history(observer, end, [*BIRTH, *DATA, "NDEATH", *BIRTH])
        assert {(message.qos, message.retain) for message in observer.seen} == {(0, False)}


@pytest.mark.parametrize("number", NUMBERS)
def test_only_clients_of_a_killed_node_have_one_death(hub, password, start_edge, number):
    victim, survivor = hub.start().at(number), hub.at(number % 3 + 1)
    moving, waiting, staying, strict = (f"{name}{number}" for name in ("moving", "waiting", "staying", "strict"))
    state, death = f"spBv1.0/STATE/host{number}", f"spBv1.0/plant/NDEATH/{strict}"
    with (
        Observer(survivor, "spBv1.0/#") as observer,
        TopicClient(victim, "sparkplug", f"host{number}", 3, password=password, will=(state, OFFLINE, 1, True)) as host,
        # Sparkplug demands QoS 1 for NDEATH, but sparkplug-client uses 0.
        TopicClient(victim, "sparkplug", strict, 3, password=password, will=(death, SPEED, 1, False)),
    ):
        host.publish(state, ONLINE, retain=True)
        assert read_retained(survivor, state) == ONLINE
        hub.balancer.run(*(f"set weight port1883/node{one} {int(one == number)}" for one in NUMBERS))
        edges = {moving: "localhost", waiting: victim.hostname, staying: survivor.hostname}
        for name, address in edges.items():
            start_edge(name, address)
            expect_history(observer, name, BIRTH)
        hub.balancer.run(*(f"set weight port1883/node{one} 1" for one in NUMBERS))

        hub.nodes[number - 1].kill()
        send_commands(observer, staying)
        reborn = [*BIRTH, "NDEATH", *BIRTH]
        expect_history(observer, moving, reborn)
        expect_history(observer, waiting, [*BIRTH, "NDEATH"])
        expect_history(observer, strict, ["NDEATH"])
        observer.expect(state, OFFLINE)
        assert read_retained(survivor, state) == OFFLINE

        hub.start()
        for name in (moving, waiting):
            expect_history(observer, name, reborn)
            send_commands(observer, name)
            expect_history(observer, name, reborn + DATA)
        expect_history(observer, staying, BIRTH + DATA)
        assert observer.texts(state) == [ONLINE, OFFLINE]
        assert [message.qos for message in observer.seen if message.topic in (state, death)] == [1, 1, 1]
