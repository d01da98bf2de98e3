"""The rules for devices that stay connected while leaders move. They use the records of load_fleet.py."""

import math
from bisect import bisect_right
from collections import Counter, defaultdict
from dataclasses import dataclass
from itertools import accumulate, pairwise
from statistics import median

from check_storage import SECOND, SHOWN
from history import OK, REFUSED, UNKNOWN
from load_fleet import METHOD_SECONDS

# A node closes its clients after 10 s without the majority. It may have lost the contact a moment before the fault was recorded.
ISOLATION_SECONDS = 9


@dataclass
class Connection:
    """From the CONNACK until the device noticed the end. `closer` is "hub" or "device"."""

    node: int
    start: int
    end: int
    closer: str


def select(requests, *ops):
    """Returns the requests with these operations by their keys, in the order of their starts."""
    found = defaultdict(list)
    for request in sorted((one for one in requests if one["op"] in ops), key=lambda one: one["t"]):
        found[request["key"]].append(request)
    return found


def shorten(problems):
    """One fault can hit hundreds of devices."""
    return problems[:SHOWN] + ([f"{len(problems) - SHOWN} more problems of this kind"] if len(problems) > SHOWN else [])


class Sessions:
    """The connections of all devices, and the times in which their nodes did not have to keep them."""

    def __init__(self, requests, faults):
        self.faults = faults
        self.connections = {
            device: [
                Connection(first["value"], first["t"], second["t"], second["value"])
                for first, second in pairwise(notes)
                if (first["op"], second["op"]) == ("connected", "disconnected")
            ]
            for device, notes in select(requests, "connected", "disconnected").items()
        }
        self.outages = defaultdict(list)
        for fault in faults:
            is_long = fault["whole"] - fault["start"] >= ISOLATION_SECONDS * SECOND
            for node in fault["stopped"] + fault.get("rebuilt", []) + (fault["isolated"] if is_long else []):
                self.outages[node].append((fault["start"], fault["end"]))

    def is_out(self, node, start, end):
        outages = self.outages[node]
        last = bisect_right(outages, (end, math.inf)) - 1
        return last >= 0 and outages[last][1] >= start

    def find(self, device, start, end):
        """Returns the connection that a device had during all this time, or None."""
        connections = self.connections.get(device, [])
        last = bisect_right(connections, start, key=lambda one: one.start) - 1
        return connections[last] if last >= 0 and end < connections[last].end else None

    def is_live(self, device, start, end):
        """Returns whether a device was connected during all this time, to a node that ran and had contact with the majority."""
        connection = self.find(device, start, end)
        return connection is not None and not self.is_out(connection.node, start, end)

    def describe(self, time):
        """Names the last fault before this time."""
        number = bisect_right(self.faults, time, key=lambda fault: fault["start"])
        if not number:
            return "before the first fault"
        fault = self.faults[number - 1]
        return f"{(time - fault['start']) / SECOND:.1f} s after fault {number} ({fault['description']})"


def check_connections(sessions):
    """A node that runs and has contact with the majority disconnects no device."""
    closed = [
        (device, one)
        for device, connections in sessions.connections.items()
        for one in connections
        if one.closer == "hub"
    ]
    problems = [
        f"{device} was disconnected by node {one.node}, {sessions.describe(one.end)}"
        for device, one in closed
        if not sessions.is_out(one.node, one.end, one.end)
    ]
    return shorten(problems), {
        "devices": len(sessions.connections),
        "closed_by_lost_nodes": len(closed) - len(problems),
        "closed_by_working_nodes": len(problems),
    }


def time_disconnects(requests, events):
    """Yields the device of each "disconnected" event, with the earliest and latest time at which it was stored. The clocks of the
    nodes may be wrong, so the telemetry around it tells the time: an event was stored after all earlier messages of its
    partition were sent, and before any later one was acknowledged."""
    sent = {(one["key"], str(one["value"])): one for one in requests if one["op"] == "telemetry"}
    for partition in events.values():
        # A second copy may be stored after the acknowledgement of the first.
        messages = [sent.pop((device, body), {}) for _, device, body in partition]
        earliest = accumulate((one.get("t", 0) for one in messages), max)
        latest = accumulate((one["end"] if one.get("outcome") == OK else math.inf for one in reversed(messages)), min)
        for (_, device, body), start, end in zip(partition, earliest, reversed(list(latest)), strict=True):
            if not body.isdigit():
                yield device, start, end


def check_presence(sessions, requests, events):
    """Events, twins, method calls and queries never show a device with a live connection as disconnected."""
    disconnects = list(time_disconnects(requests, events))
    claims = [("an event", *one) for one in disconnects]
    claims += [
        ("its twin", one["key"], one["t"], one["end"])
        for one in requests
        if one["op"] == "presence" and one["outcome"] == OK and one["result"] != "Connected"
    ]
    claims += [
        ("a method call", one["key"], one["t"], one["end"])
        for one in requests
        if one["op"] == "method" and one["outcome"] == REFUSED and one["result"] == 404
    ]
    problems = [
        f"{device} is connected, but {source} says that it is not, {sessions.describe(start)}"
        for source, device, start, end in claims
        if sessions.is_live(device, start, end)
    ]
    queries = [one for one in requests if one["op"] == "query" and one["outcome"] == OK]
    for query in queries:
        total, connected = sum(query["result"].values()), query["result"].get("Connected", 0)
        live = sum(sessions.is_live(device, query["t"], query["end"]) for device in sessions.connections)
        if total < query["value"]:
            problems.append(f"a query omits {query['value'] - total} devices, {sessions.describe(query['t'])}")
        elif connected < live:
            problems.append(f"a query counts {connected} of {live} connected devices, {sessions.describe(query['t'])}")
    return shorten(problems), {"events": len(disconnects), "queries": len(queries)}


def check_reported(sessions, requests):
    """Each acknowledged patch raises the version by one, and a patch with an unknown outcome by at most one. A restore
    raises it by any number."""
    problems, acknowledged = [], 0
    restores = [fault["whole"] for fault in sessions.faults if fault["kind"] == "restore"]
    for device, patches in select(requests, "report").items():
        version, unknown, since = 1, 0, -math.inf
        for patch in patches:
            unknown += patch["outcome"] == UNKNOWN
            if patch["outcome"] == OK:
                is_restored = any(since < time < patch["t"] for time in restores)
                if not version < patch["result"] <= (math.inf if is_restored else version + 1 + unknown):
                    cause = "applied twice" if patch["result"] > version else "lost or out of order"
                    problems.append(
                        f"{device}: a reported patch was {cause}: version {patch['result']} follows {version} and "
                        f"{unknown} unknown outcomes, {sessions.describe(patch['end'])}"
                    )
                version, unknown, since = patch["result"], 0, patch["t"]
                acknowledged += 1
    return shorten(problems), {"acknowledged": acknowledged}


def check_desired(sessions, requests):
    """A connection gets the versions of desired properties in order. Only the complete section may skip versions."""
    problems = []
    notified = select(requests, "notified")
    for device, notes in notified.items():
        for first, second in pairwise(notes):
            old, new = first["value"]["version"], second["value"]["version"]
            is_next = new == old + 1 or new > old and second["value"]["complete"]
            if not is_next and sessions.find(device, first["t"], second["t"]):
                problems.append(f"{device}: desired version {new} follows {old}, {sessions.describe(second['t'])}")
    return shorten(problems), {"notifications": sum(map(len, notified.values()))}


def check_deliveries(sessions, requests):
    """A live connection gets no cloud-to-device message twice. Devices complete each long before its lock expires."""
    problems, last = [], {}
    for device, notes in select(requests, "received").items():
        for note in notes:
            message = device, note["value"]
            if message in last and sessions.is_live(device, last[message], note["t"]):
                problems.append(
                    f"{device}: message {note['value']} was delivered again, {sessions.describe(note['t'])}"
                )
            last[message] = note["t"]
    return shorten(problems), {"messages": len(last)}


def check_methods(sessions, requests):
    """No call runs twice. No call arrives after its caller has given up, if the hub stood still when the call began. After a
    cut, TCP may deliver old data."""
    pauses = [(fault["start"], fault["end"]) for fault in sessions.faults if fault["kind"] == "pause"]
    begun = {(one["key"], one["value"]): one["t"] for one in requests if one["op"] == "method"}
    problems, runs = [], Counter()
    for note in (one for one in requests if one["op"] == "called"):
        call = note["key"], note["value"]
        runs[call] += 1
        if runs[call] > 1:
            problems.append(f"{call[0]}: method call {call[1]} ran twice, {sessions.describe(note['t'])}")
        elif note["t"] - begun[call] > (METHOD_SECONDS + 1) * SECOND and any(
            start < begun[call] < end for start, end in pauses
        ):
            problems.append(f"{call[0]}: method call {call[1]} arrived late, {sessions.describe(note['t'])}")
    return shorten(problems), {"arrived": len(runs)}


def measure_waits(sessions, requests):
    """Returns for each kind of fault how many seconds the devices on the other nodes waited for an acknowledgement: the median
    and the maximum of the longest wait in each fault."""
    longest = Counter()
    for request in requests:
        if request["op"] in ("telemetry", "report") and request["outcome"] == OK:
            connection = sessions.find(request["key"], request["t"], request["end"])
            number = bisect_right(sessions.faults, request["t"], key=lambda fault: fault["start"]) - 1
            if connection and number >= 0:
                fault = sessions.faults[number]
                if request["end"] < fault["end"] and connection.node not in fault["stopped"] + fault["isolated"]:
                    longest[number] = max(longest[number], (request["end"] - request["t"]) / SECOND)
    kinds = defaultdict(list)
    for number, seconds in longest.items():
        kinds[sessions.faults[number]["kind"]].append(seconds)
    return {
        kind: {"median": round(median(seconds), 2), "maximum": round(max(seconds), 2)}
        for kind, seconds in sorted(kinds.items())
    }
