"""The rules for devices that stay connected must find violations: each gets a short history with or without one."""

import pytest

from check_sessions import (
    Sessions,
    check_connections,
    check_deliveries,
    check_desired,
    check_methods,
    check_presence,
    check_reported,
)
from check_storage import SECOND
from shares import check_balance, check_shares


def note(time, op, value):
    return {"t": time * SECOND, "op": op, "key": "device", "value": value}


def request(time, op, result=None, value=None, outcome="ok"):
    return {**note(time, op, value), "end": (time + 1) * SECOND, "outcome": outcome, "result": result}


def fault(start, end, kind="kill", stopped=(), isolated=()):
    return {
        "kind": kind,
        "description": kind,
        "start": start * SECOND,
        "whole": end * SECOND,
        "end": end * SECOND,
        "stopped": list(stopped),
        "isolated": list(isolated),
    }


def connection(start, end, closer="device"):
    """Returns the notes of a connection to node 1."""
    return [note(start, "connected", 1), note(end, "disconnected", closer)]


def notify(time, version, complete=False):
    return note(time, "notified", {"version": version, "complete": complete})


def find_problems(requests, faults=(), bodies=()):
    """`bodies` are the events of the device in their order."""
    sessions = Sessions(requests, faults)
    events = {"0": [(number, "device", body) for number, body in enumerate(bodies)]}
    results = [check_connections(sessions), check_presence(sessions, requests, events)]
    results += [rule(sessions, requests) for rule in (check_reported, check_desired, check_deliveries, check_methods)]
    return [problem for problems, _ in results for problem in problems]


LIVE = connection(0, 99)
CLOSED = connection(0, 20, "hub")
RECONNECTED = [*connection(0, 20), *connection(21, 99)]
TELEMETRY = [request(10, "telemetry", value=1), request(30, "telemetry", value=2)]
DISCONNECT = '{"reason": "closed"}'
RECEIVED = [note(10, "received", "a"), note(30, "received", "a")]
CALL = request(10, "method", value=7)
# Each case with a part of the problem that the checker must report, or with None.
CASES = {
    "device leaves": (None, RECONNECTED),
    "stopped node disconnects": (None, CLOSED, [fault(19, 22, stopped=[1])]),
    "isolated node disconnects": (None, CLOSED, [fault(10, 22, isolated=[1])]),
    "isolated node disconnects too early": ("disconnected by node 1", CLOSED, [fault(19, 22, isolated=[1])]),
    "disconnect when another node stops": ("disconnected by node 1", CLOSED, [fault(19, 22, stopped=[2])]),
    "disconnect after the fault": ("disconnected by node 1", CLOSED, [fault(10, 15, stopped=[1])]),
    "rebuilding node disconnects": (None, CLOSED, [{**fault(19, 22), "rebuilt": [1]}]),
    "event of a real disconnect": (None, [*RECONNECTED, *TELEMETRY], [], ["1", DISCONNECT, "2"]),
    "event during an isolation": (None, [*LIVE, *TELEMETRY], [fault(12, 25, isolated=[1])], ["1", DISCONNECT, "2"]),
    "event before a late second copy": (None, [*connection(0, 40), *TELEMETRY], [], ["1", "2", DISCONNECT, "2"]),
    "event of a live connection": (
        "an event says",
        [*LIVE, *TELEMETRY],
        [fault(12, 25, stopped=[2])],
        ["1", DISCONNECT, "2"],
    ),
    "twin during a reconnect": (
        None,
        [*RECONNECTED, request(20, "presence", "Disconnected"), request(30, "presence", "Connected")],
    ),
    "twin of a live connection": ("its twin says", [*LIVE, request(20, "presence", "Disconnected")]),
    "method finds no device": ("a method call says", [*LIVE, request(20, "method", 404, outcome="refused")]),
    "method gives up on a session": (
        "a method call says",
        [*LIVE, {**request(20, "method", 404, outcome="refused"), "end": 23 * SECOND}],
    ),
    "query counts all": (None, [*LIVE, request(20, "query", {"Connected": 1, "Disconnected": 1}, value=2)]),
    "query omits a device": ("omits 1", [*LIVE, request(20, "query", {"Connected": 1}, value=2)]),
    "query misses a connection": ("counts 0 of 1", [*LIVE, request(20, "query", {"Disconnected": 2}, value=2)]),
    "unknown patch is applied": (
        None,
        [request(1, "report", 2), request(3, "report", outcome="unknown"), request(5, "report", 4)],
    ),
    "patch is applied twice": ("applied twice", [request(1, "report", 2), request(3, "report", 4)]),
    "refused patch is applied": ("applied twice", [request(1, "report", outcome="refused"), request(3, "report", 3)]),
    "patch is lost": ("lost", [request(1, "report", 2), request(3, "report", 2)]),
    "complete section skips versions": (None, [*LIVE, notify(1, 2), notify(2, 3), notify(3, 6, complete=True)]),
    "new connection repeats a version": (None, [*RECONNECTED, notify(10, 2), notify(30, 2, complete=True)]),
    "version is repeated": ("version 2 follows 2", [*LIVE, notify(10, 2), notify(30, 2, complete=True)]),
    "version is skipped": ("version 4 follows 2", [*LIVE, notify(10, 2), notify(30, 4)]),
    "new connection gets a message again": (None, [*RECONNECTED, *RECEIVED]),
    "live connection gets a message again": ("delivered again", [*LIVE, *RECEIVED]),
    "method runs once": (None, [CALL, note(11, "called", 7)], [fault(5, 30, "pause")]),
    "method runs twice": ("ran twice", [CALL, note(11, "called", 7), note(12, "called", 7)]),
    "method runs after its timeout": ("arrived late", [CALL, note(25, "called", 7)], [fault(5, 30, "pause")]),
}


@pytest.mark.parametrize("name", CASES)
def test_sessions_are_checked(name):
    expected, *history = CASES[name]
    problems = find_problems(*history)
    assert [expected in problem for problem in problems] == [True] if expected else problems == [], problems


def test_each_node_needs_a_quarter_on_average():
    even = {"leaders": [3, 3, 3], "connections": [400, 400, 400]}
    assert check_shares([even, even, even, even, {**even, "leaders": [0, 4, 5]}])[0] == []
    assert check_shares([even, {**even, "leaders": [0, 4, 5]}])[0] == ["node 1 had only 16.7% of the leaders"]
    assert check_shares([{**even, "connections": [400, 200, 400]}])[0] == ["node 2 had only 20.0% of the connections"]


def test_leaders_differ_by_at_most_one():
    assert not check_balance([2, 1, 2])
    assert check_balance([4, 3, 2])
