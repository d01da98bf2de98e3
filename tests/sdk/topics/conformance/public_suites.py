"""Runs the suites of Paho and mosquitto. Start it with `run`: pytest does not collect a file of this name."""

import os
import re
import subprocess
import sys
import tomllib
from contextlib import redirect_stdout, suppress
from fnmatch import fnmatchcase
from pathlib import Path

import pytest

EXPECTED = tomllib.loads(Path(__file__).with_name("expected-failures.toml").read_text())
# The sequences compare each CONNACK with that of mosquitto, which has these limits.
MOSQUITTO_FLAGS = ["--mqtt-receive-maximum", "20", "--mqtt-max-packet-bytes", "2000000"]
# Paho expects this keep alive, and tests the packet size only below 65,535 bytes. It answers a whole window of PUBRECs
# before it reads a DISCONNECT, and the hub waits only 2 seconds for that.
PAHO_FLAGS = ["--mqtt-max-keep-alive-seconds", "60", "--mqtt-max-packet-bytes", "60000", "--mqtt-receive-maximum", "20"]


def start(new_hub, flags):
    hub = new_hub("--mqtt-anonymous-account", "suite", *flags).start()
    assert hub.registry.request("PUT", "/accounts/suite", {"password": "not used by the suites"}).status == 201
    allow(hub, "#")
    return hub


def allow(hub, topics):
    rules = [{"who": "account:suite", "allow": ["publish", "subscribe"], "topics": [topics]}]
    assert hub.registry.request("PUT", "/topics/rules", {"rules": rules}, {"If-Match": "*"}).status == 200


def compare(suite, total, failures):
    """Checks that `failures`, which have the form `case: symptom`, are exactly the expected ones."""
    print(f"\n{suite}: {total - len(failures)} of {total} cases passed")
    problems = []
    for group in EXPECTED.get(suite, []):
        others = [it for it in failures if not any(fnmatchcase(it, pattern) for pattern in group["cases"])]
        count, failures = len(failures) - len(others), others
        print(f"{count:5} {group['reason']}")
        if count != group.get("count", count):
            problems.append(f"{count} failures instead of {group['count']}: {group['reason']}")
    if problems or failures:
        pytest.fail("\n".join(problems + failures), pytrace=False)
    assert total > 0


def check_closed(_sequence, connection):
    """As strict as the check of the suite, but shows whether the hub has closed after its unexpected bytes."""
    rest = b""
    with suppress(ConnectionResetError):
        while more := connection.recv(1024):
            rest += more
    if rest:
        raise ValueError(f"closed after {rest.hex()}")


def test_mosquitto(new_hub, monkeypatch):
    hub = start(new_hub, MOSQUITTO_FLAGS)
    monkeypatch.syspath_prepend(os.environ["MOSQUITTO_SUITE"])
    import msg_sequence_test as suite

    process_all = suite.MsgSequence.process_all
    names, failures = [], []

    def record(sequence, connection):
        """The suite itself only prints failures, and exits at the first timeout."""
        names.append(sequence.name)
        connection.settimeout(5)
        try:
            process_all(sequence, connection)
        except (ValueError, OSError, suite.mosq_test.TestError) as error:
            symptom = re.sub(r"Receive message.*|diff:.*", "", str(error))
            failures.append(" ".join(f"{sequence.name}: {symptom}".split()))
            if "retain" in sequence.name:
                # Its message would break the following sequences.
                assert hub.registry.request("DELETE", "/topics/retained?filter=%23").status == 200

    monkeypatch.setattr(suite.MsgSequence, "process_all", record)
    monkeypatch.setattr(suite.MsgSequence, "_disconnected_check", check_closed)
    with redirect_stdout(None):
        suite.do_test(hub.address, 1883, "mqtt")
    compare("mosquitto", len(names), failures)


@pytest.mark.parametrize("suite", ["client_test", "client_test5"])
def test_paho(new_hub, suite):
    hub = start(new_hub, PAHO_FLAGS)
    script = Path(os.environ["PAHO_SUITE"], f"{suite}.py")
    names, failures = re.findall(r"def (test\w+|\w+_test)\(self", script.read_text()), []
    # Each case has its own process, because a failed one leaves its clients connected.
    for name in names:
        # Rules cannot exclude one topic from `#`.
        allow(hub, "other" if name == "test_subscribe_failure" else "#")
        command = [sys.executable, script, f"Test.{name}"]
        result = subprocess.run(command, capture_output=True, text=True, timeout=120, check=False)
        if result.returncode != 0:
            failures.append(f"{name}: {result.stderr}")
    compare(suite, len(names), failures)
