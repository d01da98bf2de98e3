"""The rules for files, checkpoints and leases. They need only the history, which ends with a read of everything."""

import math
from bisect import bisect_left
from collections import defaultdict
from itertools import accumulate

from history import LEASE_SECONDS, OK, REFUSED, UNKNOWN

SHOWN = 20
SECOND = 10**9
# A request whose client gave up can still arrive, for example when a node continues after a pause.
LATE = 120 * SECOND


def select(requests, *ops):
    """Returns the requests with these operations by key, in the order of their start."""
    found = defaultdict(list)
    for request in sorted((one for one in requests if one["op"] in ops), key=lambda one: one["t"]):
        found[request["key"]].append(request)
    return found


def find_stale_reads(writes, reads):
    """Yields (read, newer) for each read with a value that was not current at any moment of the read. `newer` is a write that
    had replaced the value before, or None if nobody wrote the value. The value None stands for a missing blob.

    A write with an unknown outcome may take effect at any later time, or never. Porcupine would try all combinations of them,
    and a file has many."""
    reads = [read for read in reads if read["outcome"] == OK]
    # Each write has `by`, the time at which it had certainly taken effect.
    writes = [{"t": -math.inf, "by": -math.inf, "value": None}] + [
        {**write, "by": write["end"] if write["outcome"] == OK else math.inf}
        for write in writes
        if write["outcome"] != REFUSED
    ]
    by_value = defaultdict(list)
    for write in writes:
        by_value[write["value"]].append(write)
    for read in reads:
        match [write for write in by_value[read["result"]] if write["t"] < read["end"]]:
            case [only]:
                only["by"] = min(only["by"], read["end"])
    writes.sort(key=lambda write: write["by"])
    ends = [write["by"] for write in writes]
    latest = list(accumulate(writes, lambda one, other: max(one, other, key=lambda write: write["t"])))
    for read in reads:
        sources = [write for write in by_value[read["result"]] if write["t"] < read["end"]]
        newer = latest[bisect_left(ends, read["t"]) - 1]
        if not sources:
            yield read, None
        elif all(source["by"] < newer["t"] for source in sources):
            yield read, newer


def compare(requests, write_op, *read_ops):
    """Yields (key, read, newer) for the stale reads of all keys."""
    writes = select(requests, write_op)
    for key, reads in select(requests, *read_ops).items():
        for read, newer in find_stale_reads(writes[key], reads):
            yield key, read, newer


def count_acknowledged(requests, *ops):
    return {op: sum(one["op"] == op and one["outcome"] == OK for one in requests) for op in ops}


def check_files(requests):
    """Downloads have the current version of a file with the right bytes, and acknowledged blocks can be committed."""
    problems = [f"{one['key']}: {one['value']}" for one in requests if one["op"] == "wrong-bytes"]
    for key, read, newer in compare(requests, "upload", "download"):
        if newer is None:
            problems.append(f"{key}: version {read['result']} was delivered, but its upload was refused or never sent")
        elif read["result"] is None:
            problems.append(f"{key}: version {newer['value']} is lost")
        elif newer["value"] is None:
            problems.append(f"{key}: version {read['result']} returned after it was deleted")
        else:
            problems.append(f"{key}: version {read['result']} returned after it was replaced by {newer['value']}")
    with_blocks = {one["value"] for one in requests if one["op"] == "block"}
    sizes = [0]
    for key, uploads in select(requests, "upload").items():
        doubt_until = -math.inf
        for upload in uploads:
            if upload["outcome"] == UNKNOWN:
                # A late write discards the blocks of the next one.
                doubt_until = (upload["end"] or upload["t"]) + LATE
            elif upload["outcome"] == OK and upload["value"]:
                sizes.append(int(upload["value"].split("-")[1]))
            elif (
                upload["result"] == "InvalidBlockList" and upload["value"] in with_blocks and upload["t"] > doubt_until
            ):
                problems.append(f"{key}: acknowledged blocks of version {upload['value']} are lost")
    return problems[:SHOWN], {
        **count_acknowledged(requests, "upload", "block", "download"),
        "bytes": sum(sizes),
        "largest": max(sizes),
    }


def check_checkpoints(requests):
    """Acknowledged checkpoints stay, and a processor that claims a partition continues right after the current one."""
    problems = []
    for partition, read, newer in compare(requests, "checkpoint", "resume", "last-checkpoint"):
        if newer is None:
            problems.append(f"partition {partition}: checkpoint {read['result']} was never written")
        elif read["op"] == "resume":
            problems.append(
                f"partition {partition}: a processor repeats work: it continued after event {read['result']}, "
                f"but the checkpoint was {newer['value']}"
            )
        else:
            problems.append(f"partition {partition}: checkpoint {newer['value']} is lost; the hub has {read['result']}")
    for key, read, newer in compare(requests, "leased-checkpoint", "read-checkpoint"):
        problems.append(
            f"{key}: checkpoint {newer['value']} is lost; the hub has {read['result']}"
            if newer
            else f"{key}: checkpoint {read['result']} was refused or never written"
        )
    return problems[:SHOWN], count_acknowledged(
        requests, "checkpoint", "resume", "leased-checkpoint", "read-checkpoint"
    )


def find_tenures(requests):
    """Returns (start, end, lease id) of the times in which a worker certainly owned the lease of a blob."""
    by_lease = defaultdict(list)
    for request in requests:
        by_lease[request["value"].split("/")[0]].append(request)
    tenures = []
    for lease, own in by_lease.items():
        accepted = [one for one in own if one["outcome"] == OK and one["op"] != "release"]
        if accepted and accepted[0]["op"] == "acquire":
            # A second less, because the hub's clock for leases advances in steps.
            promised = (
                max(one["t"] for one in accepted if one["op"] != "leased-checkpoint") + (LEASE_SECONDS - 1) * SECOND
            )
            released = min((one["t"] for one in own if one["op"] == "release"), default=math.inf)
            # The hub must refuse the id of a lease as soon as another worker has acquired one.
            start = accepted[0]["end"]
            tenures.append((start, max(start, min(promised, released), accepted[-1]["t"]), lease))
    return sorted(tenures)


def check_leases(requests):
    """No lease has two owners."""
    problems = []
    for key, found in select(requests, "acquire", "renew", "release", "leased-checkpoint").items():
        tenures = find_tenures(found)
        problems += [
            f"{key} had two owners: {first} and {second}"
            for (_, end, first), (start, _, second) in zip(tenures, tenures[1:], strict=False)
            if start < end
        ]
    return problems[:SHOWN], count_acknowledged(requests, "acquire", "renew", "release")
