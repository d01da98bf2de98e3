"""Compares what the Kafka consumers and the webhook of the campaign got with what the hub has acknowledged and stored."""

import zlib
from collections import defaultdict

from check_storage import SHOWN
from history import OK

Result = tuple[list[str], dict[str, int]]


def check_kafka(requests: list[dict], events: dict[str, list[tuple[int, str, str]]]) -> Result:
    """Each offset has the same event for every reader at every time, and the group skips none."""
    fetched = defaultdict(set)
    for request in requests:
        if request["op"] == "fetched":
            fetched[request["key"]].add(tuple(request["value"]))
    problems = []
    for partition, records in fetched.items():
        stored = {(number, zlib.crc32(body.encode())) for number, _, body in events.get(partition, [])}
        offsets = {offset for offset, _ in records}
        last = max(offsets)
        other = sorted(offset for offset, _ in records - stored)
        skipped = sorted(number for number, _ in stored if number < last and number not in offsets)
        if other:
            problems.append(f"partition {partition}: Kafka consumers got other events at the offsets {other[:SHOWN]}")
        if skipped:
            problems.append(f"partition {partition}: the Kafka group skipped {len(skipped)} events: {skipped[:SHOWN]}")
    return problems, {"fetched": sum(map(len, fetched.values()))}


def check_endpoint(requests: list[dict]) -> Result:
    """The webhook has got each acknowledged message."""
    acknowledged = {(one["key"], one["value"]) for one in requests if one["op"] == "telemetry" and one["outcome"] == OK}
    posted = {(one["key"], one["value"]) for one in requests if one["op"] == "posted"}
    missing = sorted(acknowledged - posted)
    problems = [f"the webhook lacks {len(missing)} acknowledged messages: {missing[:SHOWN]}"] if missing else []
    return problems, {"posted": len(posted)}
