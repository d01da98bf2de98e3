"""Records each request of the load with its outcome.

A history file has one JSON line when a request starts, `{"i", "t", "op", "key", "value"}`, and one when it ends,
`{"i", "t", "outcome", "result"}`. A request without a second line was interrupted, so its outcome is unknown.
"""

import itertools
import json
import threading
import time
from pathlib import Path

# Acknowledged; refused, so that nothing changed; neither of both is known.
OK, REFUSED, UNKNOWN = "ok", "refused", "unknown"
# The duration of each lease in a history: the shortest that Azure Blob Storage permits.
LEASE_SECONDS = 15
# A restore lets the sequence numbers jump by more than this.
RESTORE_JUMP_MIN = 1_000_000


class History:
    """Appends to `file`. Each line is written at once, so that a request is recorded before it is sent. `base` is added to
    the time, so that a campaign can continue after a restart of the machine."""

    def __init__(self, file, base=0):
        self.file = open(file, "a", buffering=1, encoding="utf-8")
        self.base = base
        self.numbers = itertools.count(1)
        self.lock = threading.Lock()

    def write(self, **line):
        with self.lock:
            self.file.write(json.dumps(line, separators=(",", ":")) + "\n")

    def now(self):
        return time.monotonic_ns() + self.base

    def begin(self, op, key, value=None, time=None):
        """Records the start of a request, now or at an earlier `time`; returns its number."""
        number = next(self.numbers)
        self.write(i=number, t=self.now() if time is None else time, op=op, key=key, value=value)
        return number

    def end(self, number, outcome, result=None):
        self.write(i=number, t=self.now(), outcome=outcome, result=result)

    def note(self, op, key, value):
        """Records an event that is no request, such as a received message."""
        self.write(t=self.now(), op=op, key=key, value=value)


def read(directory):
    """Yields the requests and notes of all files: the first line, with `outcome`, `result` and `end` of the second."""
    for file in sorted(Path(directory).glob("*.jsonl")):
        started = {}
        with open(file, encoding="utf-8") as lines:
            for text in lines:
                try:
                    line = json.loads(text)
                except ValueError:
                    continue  # the process was killed while it wrote this line
                if "outcome" in line:
                    request = started.pop(line["i"])
                    yield {**request, "outcome": line["outcome"], "result": line["result"], "end": line["t"]}
                elif "i" in line:
                    started[line["i"]] = line
                else:
                    yield line
        for request in started.values():
            yield {**request, "outcome": UNKNOWN, "result": None, "end": None}


def last_time(directory):
    """Returns the latest time in the history files, or 0."""
    return max((request.get("end") or request["t"] for request in read(directory)), default=0)
