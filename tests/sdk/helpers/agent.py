"""Runs node/agent.mjs: sends requests and receives responses and events as JSON lines."""

import itertools
import json
import queue
import subprocess
import threading
from collections import defaultdict

from node_client import command, environment
from waiting import LIMIT


class NodeError(Exception):
    """An error of an SDK; `name` is its class."""

    def __init__(self, name, message):
        super().__init__(f"{name}: {message}")
        self.name = name


class Inbox:
    """A queue of events of one kind. `take` waits for the next event."""

    def __init__(self, description):
        self.description = description
        self.items = queue.Queue()

    def put(self, item):
        self.items.put(item)

    def take(self, limit=LIMIT):
        try:
            return self.items.get(timeout=limit)
        except queue.Empty:
            raise AssertionError(f"no {self.description} within {limit:.0f} s") from None

    def empty(self):
        return self.items.empty()


class Agent:
    """One Node process for all Node clients of a test file. `inbox(client, event)` is the queue of one kind of
    event."""

    def __init__(self, hub):
        self.log = open(hub.data.parent / "agent.log", "ab")
        self.process = subprocess.Popen(
            command("agent.mjs"),
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=self.log,
            text=True,
            env=environment(hub),
        )
        self.numbers = itertools.count(1)
        self.answers = defaultdict(queue.Queue)
        self.inboxes = {}
        self.lock = threading.Lock()
        self.unhandled = []
        threading.Thread(target=self.read, daemon=True).start()

    def read(self):
        for line in self.process.stdout:
            message = json.loads(line)
            if "id" in message:
                self.answers[message["id"]].put(message)
            elif message["event"] == "unhandled":
                self.unhandled.append(message["message"])
            else:
                self.inbox(message["client"], message["event"]).put(message)

    def inbox(self, client, event):
        with self.lock:
            return self.inboxes.setdefault((client, event), Inbox(f"{event} of {client}"))

    def ask(self, op, limit=LIMIT, **request):
        """Runs an operation and returns its result. Raises NodeError if the SDK fails."""
        number = next(self.numbers)
        with self.lock:
            self.process.stdin.write(json.dumps({"id": number, "op": op, **request}) + "\n")
            self.process.stdin.flush()
        try:
            answer = self.answers[number].get(timeout=limit)
        except queue.Empty:
            raise AssertionError(f"Node did not answer {op} within {limit:.0f} s; {self.unhandled}") from None
        finally:
            self.answers.pop(number, None)
        if "error" in answer:
            raise NodeError(answer["error"], answer["message"])
        return answer["result"]

    def name(self, kind):
        return f"{kind}-{next(self.numbers)}"

    def close(self):
        self.process.stdin.close()
        try:
            self.process.wait(20)
        except subprocess.TimeoutExpired:
            self.process.kill()
            self.process.wait(20)
        self.log.close()
