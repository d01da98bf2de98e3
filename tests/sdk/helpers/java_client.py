"""Runs the Java SDKs in one JVM: sends requests and receives responses and events as JSON lines
(java/src/Driver.java)."""

import itertools
import json
import os
import queue
import subprocess
import threading

import pytest

from hub import Hub
from java_objects import Class, Object, from_java
from waiting import LIMIT, until


def java_directory():
    """The directory with the jars of the SDKs and the compiled driver."""
    path = os.environ.get("IRONHUB_SDK_JAVA")
    assert path, "the Java driver was not compiled; tests/sdk/run says why at its start"
    return path


# The Java SDKs refuse host names without a dot.
HOSTNAME = "127.0.0.1"


class JavaHub(Hub):
    """A hub with a host name that the Java SDKs accept."""

    hostname = HOSTNAME


def connection_string(device):
    """Returns the connection string of a device with that host name."""
    return device.connection_string.replace("HostName=localhost;", f"HostName={HOSTNAME};")


class JavaError(Exception):
    """An exception of a Java SDK; `type` is its class."""

    def __init__(self, answer, java):
        super().__init__(f"{answer['type']}: {answer['error']}")
        self.type = answer["type"]
        self.exception = Object(java, answer["exception"]) if "exception" in answer else None


def expect_error(kind, code, call, *arguments):
    """Checks that a call throws this exception of the service SDK, with this error code of the hub."""
    with pytest.raises(JavaError) as raised:
        call(*arguments)
    assert raised.value.type == f"IotHub{kind}Exception", raised.value
    assert f"ErrorCode:{code};" in str(raised.value), raised.value


class Java:
    """A JVM with all Java clients of one test file."""

    def __init__(self, hub, directory):
        self.hub = hub
        self.log = directory / "java.log"
        root = java_directory()
        with open(self.log, "wb") as errors:
            self.process = subprocess.Popen(
                # A small heap, because the hub and the tests need memory too. With the policy "batch", a thread that wakes up
                # does not interrupt the one that woke it, so the SDK loses fewer twin responses (test_java.py).
                [
                    "chrt",
                    "--batch",
                    "0",
                    "java",
                    "-Xmx256m",
                    "-XX:+UseSerialGC",
                    "-XX:TieredStopAtLevel=1",
                    "-cp",
                    f"{root}/classes:{root}/jars/*",
                    "Driver",
                    hub.ca,
                ],
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=errors,
                text=True,
                encoding="utf-8",
            )
        self.numbers = itertools.count(1)
        self.answers = {}
        self.events = []
        threading.Thread(target=self.read, daemon=True).start()

    def read(self):
        for line in self.process.stdout:
            message = json.loads(line)
            if "event" in message:
                self.events.append(message)
            else:
                self.answers[message["id"]].put(message)
        for answer in self.answers.values():
            answer.put({"type": "Ended", "error": f"the JVM ended; its log: {self.log}"})

    def begin(self, op, **fields):
        """Sends a request. Returns a function that waits for the result."""
        number = next(self.numbers)
        answers = self.answers[number] = queue.Queue()
        self.process.stdin.write(json.dumps({"id": number, "op": op, **fields}) + "\n")
        self.process.stdin.flush()

        def wait(limit=2 * LIMIT):
            try:
                answer = answers.get(timeout=limit)
            except queue.Empty:
                raise AssertionError(f"no answer to {op} within {limit:.0f} s; the JVM's log: {self.log}") from None
            if "error" in answer:
                raise JavaError(answer, self)
            return answer["result"]

        return wait

    def ask(self, op, **fields):
        return self.begin(op, **fields)()

    @property
    def sdk(self):
        """The package of the service SDK."""
        return Class(self, "com.microsoft.azure.sdk.iot.service")

    @property
    def azure(self):
        """The package of the newer Azure SDKs."""
        return Class(self, "com.azure")

    def calls(self, name, count=1, method=None):
        """Waits for `count` calls of a callback; returns their arguments."""

        def found():
            return [
                event["args"]
                for event in list(self.events)
                if event["event"] == "callback" and event["name"] == name and method in (None, event["method"])
            ]

        until(lambda: len(found()) >= count, lambda: f"{count} calls of {name}; there were {len(found())}")
        return [from_java(self, arguments) for arguments in found()]

    def event(self, kind, count=1, **fields):
        """Waits for `count` events of this kind with these fields; returns the last of them."""

        def found():
            return [
                event
                for event in list(self.events)
                if event["event"] == kind and all(event[name] == value for name, value in fields.items())
            ]

        until(
            lambda: len(found()) >= count,
            lambda: f"{count} events {kind} {fields}; there are {[e for e in self.events if e['event'] == kind]}",
        )
        return found()[count - 1]

    def close(self):
        self.process.stdin.close()
        try:
            self.process.wait(20)
        except subprocess.TimeoutExpired:
            self.process.kill()
            self.process.wait(20)
