"""Compares the recorded requests with the contents of the hub."""

import json
import os
import subprocess
import threading
from collections import Counter, defaultdict
from itertools import pairwise

from azure.core.exceptions import AzureError

import eventhub
import processor
from blobs import CONTAINER, WrongBytes, open_account, read_version
from check_readers import check_endpoint, check_kafka
from check_sessions import (
    Sessions,
    check_connections,
    check_deliveries,
    check_desired,
    check_methods,
    check_presence,
    check_reported,
    measure_waits,
)
from check_storage import SHOWN, check_checkpoints, check_files, check_leases
from check_topics import check_topics
from endpoint import deliver_rest
from history import OK, REFUSED, RESTORE_JUMP_MIN, UNKNOWN, read
from load_leases import read_checkpoint
from waiting import until


def stored_events(hub):
    """Returns (sequence number, device, body) of all stored events, by partition."""
    ends = {partition: number for partition, number in eventhub.last_numbers(hub).items() if number >= 0}
    found = defaultdict(list)
    failures = []

    def on_batch(context, events):
        found[context.partition_id] += [
            (
                event.sequence_number,
                event.system_properties[b"iothub-connection-device-id"].decode(),
                event.body_as_str(),
            )
            for event in events
        ]

    client = eventhub.client(hub, retry_total=5)
    thread = threading.Thread(
        target=lambda: client.receive_batch(
            on_batch,
            max_batch_size=1000,
            max_wait_time=1,
            starting_position="-1",
            prefetch=3000,
            on_error=lambda _, error: failures.append(error),
        ),
        daemon=True,
    )
    thread.start()
    until(
        lambda: all(found[partition] and found[partition][-1][0] >= end for partition, end in ends.items()),
        lambda: f"all events; there are { ({p: len(e) for p, e in found.items()}) } of {ends}; {failures[:3]}",
        limit=900,
    )
    client.close()
    thread.join(30)
    # After a lost connection, the SDK reads some events again.
    return {partition: sorted(set(events)) for partition, events in found.items()}


def close_gaps(requests, events, restores):
    """Each restore lets the sequence numbers jump by millions. Renumbers the events and the requests of processors, as if it had
    not. Any other gap remains."""
    for partition, found in events.items():
        numbers = [-1, *(number for number, _, _ in found)]
        jumps = [(last, first) for last, first in pairwise(numbers) if first - last > RESTORE_JUMP_MIN][:restores]

        def renumber(number, jumps=jumps):
            return number and number - sum(first - last - 1 for last, first in jumps if number >= first - 1)

        found[:] = [(renumber(number), *rest) for number, *rest in found]
        for request in requests:
            if request["key"] == partition and request["op"] in ("processed", "checkpoint"):
                request["value"] = renumber(request["value"])
            elif request["key"] == partition and request["op"] in ("resume", "last-checkpoint"):
                request["result"] = renumber(request["result"])


def check_telemetry(requests, events):
    """Acknowledged messages are stored, and the first copies of a device's messages are in order."""
    problems = []
    sent, acknowledged, stored = defaultdict(set), defaultdict(set), defaultdict(list)
    for request in requests:
        if request["op"] == "telemetry":
            sent[request["key"]].add(request["value"])
            if request["outcome"] == OK:
                acknowledged[request["key"]].add(request["value"])
    # After a doubling, the later messages of a device are in a partition with a higher number.
    for partition, found in sorted(events.items(), key=lambda item: int(item[0])):
        numbers = [number for number, _, _ in found]
        if numbers != list(range(len(numbers))):
            problems.append(f"partition {partition} has gaps or repeated sequence numbers")
        for _, device, body in found:
            # The other events say that a device has disconnected.
            if body.isdigit():
                stored[device].append(int(body))
    for device, numbers in acknowledged.items():
        lost = numbers - set(stored[device])
        if lost:
            problems.append(f"{device}: {len(lost)} acknowledged messages are lost: {sorted(lost)[:SHOWN]}")
    for device, numbers in stored.items():
        first = list(dict.fromkeys(numbers))
        early = [(one, other) for one, other in zip(first, first[1:], strict=False) if one > other]
        if early:
            problems.append(f"{device}: first copies are out of order: {early[:SHOWN]}")
        if not set(numbers) <= sent[device]:
            problems.append(
                f"{device}: stored messages that were never sent: {sorted(set(numbers) - sent[device])[:SHOWN]}"
            )
    return problems, {
        "acknowledged": sum(map(len, acknowledged.values())),
        "stored": sum(map(len, stored.values())),
        "distinct": sum(len(set(numbers)) for numbers in stored.values()),
    }


def check_commands(hub, requests):
    """Acknowledged commands were received, or are still in the queue of their device."""
    accepted, received = defaultdict(set), defaultdict(set)
    for request in requests:
        if request["op"] == "command" and request["outcome"] == OK:
            accepted[request["key"]].add(request["value"])
        elif request["op"] == "received":
            received[request["key"]].add(request["value"])
    problems = []
    for device, values in accepted.items():
        missing = values - received[device]
        if missing and len(missing) > hub.registry.queued(device):
            problems.append(f"{device}: {len(missing)} acknowledged commands are lost: {sorted(missing)[:SHOWN]}")
    return problems, {"accepted": sum(map(len, accepted.values()))}


def check_consumers(requests):
    """The processors have processed every event before their last checkpoint, and got no event before its predecessor."""
    processed, checkpoints, problems = defaultdict(set), {}, []
    for request in requests:
        if request["op"] == "processed":
            processed[request["key"]].add(request["value"])
        elif request["op"] == "checkpoint":
            checkpoints[request["key"]] = max(request["value"], checkpoints.get(request["key"], -1))
        elif request["op"] == "jumped":
            last, number = request["value"]
            problems.append(f"partition {request['key']}: a processor got event {number} directly after {last}")
    for partition, end in checkpoints.items():
        skipped = set(range(end + 1)) - processed[partition]
        if skipped:
            problems.append(f"partition {partition}: {len(skipped)} events were skipped: {sorted(skipped)[:SHOWN]}")
    return problems, {"processed": sum(map(len, processed.values())), "partitions": len(checkpoints)}


def read_storage(cluster, requests):
    """Reads all files and checkpoints. Returns the problems, and the reads as requests that follow all others."""
    end = max(request.get("end") or request["t"] for request in requests)
    account = open_account(cluster, retry_total=3)
    problems, results = [], []
    for op, key in sorted(
        {(one["op"], one["key"]) for one in requests if one["op"] in ("upload", "leased-checkpoint")}
    ):
        try:
            if op == "upload":
                results.append(("download", key, read_version(account.get_blob_client(*key.split("/", 2)[1:]))))
            else:
                results.append(("read-checkpoint", key, read_checkpoint(account.get_blob_client(CONTAINER, key))))
        except (AzureError, WrongBytes) as error:
            problems.append(f"{key} cannot be read at the end: {error}")
    _, checkpoints = processor.state(cluster, CONTAINER)
    results += [
        ("last-checkpoint", partition, checkpoints.get(partition)) for partition in eventhub.last_numbers(cluster)
    ]
    return problems, [
        {"op": op, "key": key, "value": None, "t": end + 1, "end": end + 2, "outcome": OK, "result": result}
        for op, key, result in results
    ]


def check_order(directory):
    """Twins, registry entries and queues are linearizable."""
    done = subprocess.run([os.environ["IRONHUB_CHECKER"], str(directory)], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    result = json.loads(done.stdout)
    return [
        f"{key} is not linearizable; see {directory}/{key.replace('/', '-')}.html" for key in result["violations"]
    ], result


def count(requests):
    """Returns the number of requests by operation and outcome, and the share with a definite outcome."""
    counts = defaultdict(Counter)
    for request in requests:
        if "outcome" in request:
            counts[request["op"]][request["outcome"]] += 1
    total = sum(counts.values(), Counter())
    definite = total[OK] + total[REFUSED]
    return {op: dict(count) for op, count in counts.items()}, definite / max(1, definite + total[UNKNOWN])


def check_all(cluster, faults):
    """Returns (problems, details) for all rules."""
    histories = cluster.directory / "history"
    deliver_rest(cluster)
    requests = list(read(histories))
    counts, definite = count(requests)
    sessions, events = Sessions(requests, faults), stored_events(cluster)
    problems, details = (
        [],
        {"requests": counts, "definite": round(definite, 4), "waits": measure_waits(sessions, requests)},
    )
    if definite < 0.95:
        problems.append(f"only {definite:.1%} of the requests have a definite outcome")
    unreadable, last_reads = read_storage(cluster, requests)
    problems += unreadable
    requests += last_reads
    # Before the events get other numbers.
    kafka = check_kafka(requests, events)
    close_gaps(requests, events, sum(fault["kind"] == "restore" for fault in faults))
    for name, (found, detail) in {
        "telemetry": check_telemetry(requests, events),
        "commands": check_commands(cluster, requests),
        "consumers": check_consumers(requests),
        "kafka": kafka,
        "endpoint": check_endpoint(requests),
        "linearizable": check_order(histories),
        "connections": check_connections(sessions),
        "presence": check_presence(sessions, requests, events),
        "reported": check_reported(sessions, requests),
        "desired": check_desired(sessions, requests),
        "deliveries": check_deliveries(sessions, requests),
        "methods": check_methods(sessions, requests),
        "files": check_files(requests),
        "checkpoints": check_checkpoints(requests),
        "leases": check_leases(requests),
        "topics": check_topics(sessions, requests),
    }.items():
        problems += found
        details[name] = detail
    verified = cluster.verify(check=False)
    details["verify"] = verified.returncode == 0
    if verified.returncode != 0:
        problems.append(f"ironhub cluster verify: {verified.stdout}{verified.stderr}")
    return problems, details
