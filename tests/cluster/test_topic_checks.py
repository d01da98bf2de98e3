"""The rules for free topics must find violations: each gets a short history with or without one."""

import pytest

from check_sessions import Sessions
from check_topics import MINIMUM, check_topics
from test_session_checks import fault, note, request

TOPIC = "folder/publisher"


def subscribe(kind="online", qos=2, time=0):
    return request(time, "topic-subscribe", value={"folder": "folder", "qos": qos, "kind": kind})


def publish(number, qos=2, outcome="ok", op="topic-publish", topic=TOPIC):
    return {**request(10 * number, op, value={"number": number, "qos": qos}, outcome=outcome), "key": topic}


def receive(*numbers, topic=TOPIC, time=50):
    return [note(time + place, "topic-message", [topic, number]) for place, number in enumerate(numbers)]


def read(time, number):
    return {**request(time, "topic-retained", number), "key": TOPIC}


END = note(99, "topic-end", None)
TWO = [publish(1), publish(2)]
SESSION = [subscribe(), *TWO, END]
GROUP = [subscribe("shared"), subscribe("shared"), *TWO, END]
WILL = [subscribe("wills"), publish(1, op="topic-will"), END]
UNSURE_WILL = [subscribe("wills"), publish(1, op="topic-will", outcome="unknown"), END]
CUT = [{**note(30, "topic-cut", 1), "key": TOPIC}]
CLOSED = [note(20, "topic-closed", 1)]

# The expected problem, the requests, and the faults.
CASES = {
    "all messages arrive": (None, SESSION + receive(1, 2)),
    "first message is missed": ("missed 1", SESSION + receive(2)),
    "last message is missed": ("missed 2", SESSION + receive(1)),
    "offline session misses a message": ("missed 2", [subscribe("offline", 1), *TWO, *receive(1), END]),
    "unacknowledged message is missed": (None, [subscribe(), publish(1, outcome="unknown"), END]),
    "killed load lacks the last message": (None, [subscribe(), *TWO, *receive(1)]),
    "killed load has a gap": ("missed 1", [subscribe(), *TWO, *receive(2)]),
    "message before the SUBACK is missed": (None, [subscribe("new", time=9.5), publish(1), END]),
    "message after the SUBACK is missed": ("missed 1", [subscribe("new", time=8.9), publish(1), END]),
    "messages are swapped": ("got 2 before 1", SESSION + receive(2, 1)),
    "publishers overtake each other": (
        None,
        [*SESSION, publish(3, topic="folder/b"), *receive(3, topic="folder/b", time=40), *receive(1, 2)],
    ),
    "QoS 2 delivers twice": ("2 copies of 1", SESSION + receive(1, 2, 1)),
    "subscriber with QoS 1 gets copies": (None, [subscribe(qos=1), *TWO, *receive(1, 2, 1, 2), END]),
    "publisher with QoS 1 causes copies": (None, [subscribe(), publish(1, qos=1), *receive(1, 1), END]),
    "message was never sent": ("never sent", SESSION + receive(1, 2, 3)),
    "message has no subscription": ("without a subscription", TWO + receive(1)),
    "members overtake each other": (None, GROUP + receive(2, 1)),
    "group misses a message": ("missed 1", GROUP + receive(2)),
    "group gets a message twice": ("2 copies of 2", GROUP + receive(1, 2, 2)),
    "will arrives once": (None, WILL + receive(1)),
    "will is lost": ("missed 1", WILL),
    "will arrives twice": ("2 copies", WILL + receive(1, 1)),
    "will arrives after the cut": (None, WILL + CUT + receive(1)),
    "will of a connected client": ("was connected", WILL + CUT + receive(1, time=20), fault(19, 25, stopped=[2])),
    "will of a client on a killed node": (None, WILL + CUT + receive(1, time=20), fault(19, 25, stopped=[1])),
    "will without a CONNACK is lost": (None, UNSURE_WILL),
    "will without a CONNACK arrives twice": ("2 copies", UNSURE_WILL + receive(1, 1)),
    "last message is retained": (None, [*TWO, read(15, 1), read(25, 2)]),
    "older message is retained": ("retained 1 instead of 2", [*TWO, read(25, 1)]),
    "retained message is lost": ("retained None instead of 2", [*TWO, read(25, None)]),
    "session is lost": ("lost", [note(5, "topic-error", "the hub has lost the session")]),
    "killed node disconnects": (None, CLOSED, fault(19, 25, stopped=[1])),
    "working node disconnects": ("disconnected by node 1", CLOSED, fault(19, 25, stopped=[2])),
}


@pytest.mark.parametrize("name", CASES)
def test_topics_are_checked(name):
    expected, requests, *faults = CASES[name]
    problems, _ = check_topics(Sessions([], faults), requests, minimum={})
    assert [expected in problem for problem in problems] == ([True] if expected else []), problems


def test_idle_clients_fail():
    assert len(check_topics(Sessions([], []), [subscribe(), END])[0]) == len(MINIMUM)


def test_more_faults_need_more_messages():
    requests = SESSION + receive(1, 2)
    assert not check_topics(Sessions([], [fault(1, 2)] * 10), requests, {"online": 2})[0]
    assert check_topics(Sessions([], [fault(1, 2)] * 20), requests, {"online": 2})[0]
