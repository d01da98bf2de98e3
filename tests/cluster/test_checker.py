"""The checker must find violations: it gets recorded histories with one changed response."""

import json
import os
import subprocess
import zlib
from types import SimpleNamespace

import pytest

import history
from check import check_consumers
from check_readers import check_endpoint, check_kafka
from check_storage import SECOND, check_checkpoints, check_files, check_leases
from content import Stream, find_difference, generate
from load_consumers import Processor


def write_history(directory, requests):
    """Writes a history of (start, end, op, key, value, outcome, result), with times in seconds."""
    lines = []
    for number, (start, end, op, key, value, outcome, result) in enumerate(requests, 1):
        lines += [{"i": number, "t": start * SECOND, "op": op, "key": key, "value": value}]
        if end is not None:
            lines += [{"i": number, "t": end * SECOND, "outcome": outcome, "result": result}]
    (directory / "requests.jsonl").write_text("\n".join(map(json.dumps, lines)))


def check(directory, *requests):
    """Returns the keys that are not linearizable."""
    write_history(directory, requests)
    done = subprocess.run([os.environ["IRONHUB_CHECKER"], str(directory)], capture_output=True, text=True, check=True)
    result = json.loads(done.stdout)
    assert result["undecided"] == []
    return result["violations"]


def write(start, end, value, outcome="ok"):
    return start, end, "write", "twin/1/1/0", value, outcome, None


def read(start, end, value):
    return start, end, "read", "twin/1/1/0", None, "ok", value


CORRECT = {
    "a read returns the last write": [write(1, 2, 5), read(3, 4, 5)],
    "a read may return a write at the same time": [write(1, 2, 5), write(3, 9, 6), read(4, 5, 5), read(6, 7, 6)],
    "an unknown write may take effect later": [write(1, 2, 5), write(3, 4, 6, "unknown"), read(5, 6, 5), read(7, 8, 6)],
    "an unknown write may never take effect": [write(1, 2, 5), write(3, None, 6), read(5, 6, 5)],
}
WRONG = {
    "stale read": [write(1, 2, 5), write(3, 4, 6), read(5, 6, 5)],
    "lost write": [write(1, 2, 5), read(3, 4, None)],
    "read that goes back": [write(1, 2, 5), write(3, 4, 6, "unknown"), read(5, 6, 6), read(7, 8, 5)],
}


@pytest.mark.parametrize("name", CORRECT)
def test_correct_histories_pass(tmp_path, name):
    assert check(tmp_path, *CORRECT[name]) == []


@pytest.mark.parametrize("name", WRONG)
def test_violations_are_found(tmp_path, name):
    assert check(tmp_path, *WRONG[name]) == ["twin/1/1/0"]


def test_registry_and_queues_are_checked(tmp_path):
    entry, queue = "registry/1/1/0", "queue/1/1/0"
    correct = [
        (1, 2, "create", entry, "7", "ok", True),
        (3, 4, "create", entry, "8", "refused", 409),
        (5, 6, "delete", entry, None, "ok", True),
        (7, 8, "read", entry, None, "ok", None),
        (1, 2, "send", queue, "a", "ok", None),
        (3, 4, "send", queue, "b", "ok", None),
        (5, 6, "receive", queue, None, "ok", "a"),
        (7, 8, "complete", queue, "a", "ok", None),
        (9, 10, "receive", queue, None, "ok", "b"),
        (11, 12, "count", queue, None, "ok", 1),
    ]
    assert check(tmp_path, *correct) == []
    deleted_device_returns = [*correct, (9, 10, "read", entry, None, "ok", "7")]
    assert check(tmp_path, *deleted_device_returns) == [entry]
    completed_command_returns = [*correct, (13, 14, "receive", queue, None, "ok", "a")]
    assert check(tmp_path, *completed_command_returns) == [queue]


def change(op, start, value, outcome="ok", result=None):
    """Returns a request that takes one second."""
    return start, start + 1, op, "key", value, outcome, result


def see(op, start, result):
    return change(op, start, None, result=result)


UPLOADED = [change("upload", 0, "1-5"), see("download", 2, "1-5")]
CHECKPOINTS = [change("checkpoint", 0, 25), change("checkpoint", 2, 50)]
LEASED = [change("acquire", 0, "a"), change("leased-checkpoint", 2, "a/1")]
# Each history with a part of the problem that the checker must report, or with None.
STORAGE = {
    "replaced and deleted file": (
        None,
        [
            *UPLOADED,
            change("upload", 4, "2-5"),
            see("download", 6, "2-5"),
            change("upload", 8, None),
            see("download", 10, None),
        ],
    ),
    "download during an upload": (
        None,
        [*UPLOADED, (4, 9, "upload", "key", "2-5", "ok", None), see("download", 5, "1-5")],
    ),
    "late upload": (
        None,
        [*UPLOADED, change("upload", 4, "2-5", "unknown"), change("upload", 6, "3-5"), see("download", 8, "2-5")],
    ),
    "late deletion": (
        None,
        [change("upload", 0, None, "unknown"), change("upload", 2, "1-5"), see("download", 4, None)],
    ),
    "upload without effect": (None, [*UPLOADED, change("upload", 4, "2-5", "unknown"), see("download", 6, "1-5")]),
    "lost file": ("1-5 is lost", [*UPLOADED, see("download", 4, None)]),
    "lost file after an earlier deletion": (
        "2-5 is lost",
        [*UPLOADED, change("upload", 4, None), change("upload", 6, "2-5"), see("download", 8, None)],
    ),
    "replaced file returns": ("replaced by 2-5", [*UPLOADED, change("upload", 4, "2-5"), see("download", 6, "1-5")]),
    "file goes back": (
        "replaced by 2-5",
        [*UPLOADED, change("upload", 4, "2-5", "unknown"), see("download", 6, "2-5"), see("download", 8, "1-5")],
    ),
    "deleted file returns": ("was deleted", [*UPLOADED, change("upload", 4, None), see("download", 6, "1-5")]),
    "refused file is visible": ("refused", [change("upload", 0, "1-5", "refused"), see("download", 2, "1-5")]),
    "wrong byte": ("byte 3", [*UPLOADED, change("wrong-bytes", 4, "byte 3 is wrong")]),
    "lost block": (
        "blocks of version 1-5",
        [change("block", 0, "1-5"), change("upload", 2, "1-5", "refused", "InvalidBlockList")],
    ),
    "block that a late upload discards": (
        None,
        [
            change("upload", 0, "1-5", "unknown"),
            change("block", 2, "2-5"),
            change("upload", 4, "2-5", "refused", "InvalidBlockList"),
        ],
    ),
    "processor continues": (
        None,
        [see("resume", -2, None), *CHECKPOINTS, see("resume", 4, 50), see("last-checkpoint", 6, 50)],
    ),
    "former owner sets a checkpoint back": (None, [*CHECKPOINTS, change("checkpoint", 4, 25), see("resume", 6, 25)]),
    "processor repeats work": ("repeats work", [*CHECKPOINTS, see("resume", 4, 25)]),
    "processor starts again": ("repeats work", [*CHECKPOINTS, see("resume", 4, None)]),
    "processor repeats one event": ("49 was never written", [*CHECKPOINTS, see("resume", 4, 49)]),
    "lost checkpoint": ("50 is lost", [*CHECKPOINTS, see("last-checkpoint", 4, 25)]),
    "lost checkpoint of a lease": ("a/1 is lost", [*LEASED, see("read-checkpoint", 4, None)]),
    "released lease": (
        None,
        [*LEASED, change("release", 4, "a", "unknown"), change("acquire", 6, "b"), see("read-checkpoint", 8, "a/1")],
    ),
    "expired lease": (None, [*LEASED, change("acquire", 15, "b"), change("leased-checkpoint", 18, "a/2", "refused")]),
    "lease with two owners": ("two owners", [*LEASED, change("acquire", 6, "b")]),
    "lost renewal": ("two owners", [*LEASED, change("renew", 10, "a"), change("acquire", 16, "b")]),
    "former owner renews": ("two owners", [*LEASED, change("acquire", 16, "b"), change("renew", 18, "a")]),
    "former owner writes": (
        "two owners",
        [*LEASED, change("acquire", 16, "b"), change("leased-checkpoint", 18, "a/2")],
    ),
}


@pytest.mark.parametrize("name", STORAGE)
def test_files_checkpoints_and_leases_are_checked(tmp_path, name):
    expected, requests = STORAGE[name]
    write_history(tmp_path, requests)
    recorded = list(history.read(tmp_path))
    problems = [problem for rule in (check_files, check_checkpoints, check_leases) for problem in rule(recorded)[0]]
    assert [expected in problem for problem in problems] == [True] if expected else problems == [], problems


# The sequence numbers that a processor gets, with the problems that the checker must report.
STREAMS = {
    "in order": ([0, 1, 2, 3], []),
    "repeated after a reconnect": ([0, 1, 2, 1, 2, 3], []),
    "out of order": ([0, 2, 1], ["a processor got event 2 directly after 0"]),
    "skipped before a checkpoint": ([*range(1, 26)], ["1 events were skipped: [0]"]),
}


@pytest.mark.parametrize("name", STREAMS)
def test_the_events_of_a_processor_are_checked(tmp_path, name):
    numbers, expected = STREAMS[name]
    recorder = history.History(tmp_path / "requests.jsonl")
    load = SimpleNamespace(history=recorder, record=lambda op, key, value, *_: recorder.note(op, key, value))
    processor = Processor(load, store=None)
    context = SimpleNamespace(partition_id="0", update_checkpoint=None)
    for number in numbers:
        processor.on_event(context, SimpleNamespace(sequence_number=number))
    assert check_consumers(history.read(tmp_path))[0] == [f"partition 0: {problem}" for problem in expected]


def test_each_wrong_byte_of_a_download_is_found():
    content = generate("seed", 100)
    stream = Stream("seed", 100)
    assert find_difference("seed", 100, [stream.read(33), stream.read()]) is None
    assert find_difference("seed", 100, [content[:33], content[33:70] + bytes([content[70] ^ 1]) + content[71:]]) == 70
    assert find_difference("seed", 100, [content[:32], content[:68]]) == 32
    assert find_difference("seed", 100, [content[:99]]) == 99
    assert find_difference("seed", 100, [content, b"x"]) == 100
    assert find_difference("seed", 100, [generate("other", 100)]) == 0


@pytest.mark.parametrize(
    ("fetched", "problem"),
    [
        ([(0, "a"), (1, "b"), (1, "b")], None),
        ([(0, "a"), (2, "c")], "skipped 1 events: [1]"),
        ([(0, "a"), (1, "b"), (1, "x")], "other events at the offsets [1]"),
    ],
)
def test_kafka_consumers_must_get_the_stored_events(fetched, problem):
    events = {"0": [(number, "device", body) for number, body in enumerate("abc")]}
    notes = [{"op": "fetched", "key": "0", "value": [offset, zlib.crc32(body.encode())]} for offset, body in fetched]
    assert [problem in found for found in check_kafka(notes, events)[0]] == ([True] if problem else [])


def test_the_webhook_must_get_each_acknowledged_message():
    sent = [
        {"op": "telemetry", "key": "d", "value": n, "outcome": end} for n, end in enumerate(["ok", "ok", "unknown"])
    ]
    posted = [{"op": "posted", "key": "d", "value": number} for number in (0, 1)]
    assert check_endpoint(sent + posted)[0] == []
    assert check_endpoint(sent + posted[1:])[0] == ["the webhook lacks 1 acknowledged messages: [('d', 0)]"]
