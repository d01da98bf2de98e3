"""Runs node/agent.mjs: sends requests and receives responses and events as JSON lines."""

import itertools
import json
import queue
import subprocess
import threading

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
        self.answers = {}
        self.inboxes = {}
        self.lock = threading.Lock()
        self.unhandled = []
        threading.Thread(target=self.read, daemon=True).start()

    def read(self):
        for line in self.process.stdout:
            message = json.loads(line)
            if "id" in message:
                # Nobody waits for an answer that comes after the limit.
                if waiting := self.answers.get(message["id"]):
                    waiting.put(message)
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
        # The queue must exist before the request leaves, because the answer can arrive at once.
        waiting = self.answers[number] = queue.Queue()
        with self.lock:
            self.process.stdin.write(json.dumps({"id": number, "op": op, **request}) + "\n")
            self.process.stdin.flush()
        try:
            answer = waiting.get(timeout=limit)
        except queue.Empty:
            raise AssertionError(f"Node did not answer {op} within {limit:.0f} s; {self.unhandled}") from None
        finally:
            del self.answers[number]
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
