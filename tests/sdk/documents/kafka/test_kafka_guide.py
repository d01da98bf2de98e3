"""The commands of docs/guides/kafka.md work as they are written. `run` in this folder installs the tools."""

import os
import re
import signal
from pathlib import Path

import pytest
from pages import PREPARE, Terminals, block
from waiting import until

PAGE = "docs/guides/kafka.md"
LIBS = Path(os.environ["IRONHUB_KAFKA_TOOLS"]) / "libs"
# Maven Central has the jars of Kafka, but not the scripts that start these classes.
SCRIPTS = {
    "kafka-get-offsets.sh": "tools.GetOffsetShell",
    "kafka-console-consumer.sh": "tools.consumer.ConsoleConsumer",
    "kafka-consumer-groups.sh": "tools.consumer.group.ConsumerGroupCommand",
    "connect-standalone.sh": "connect.cli.ConnectStandalone",
}
# The namespace has only the loopback address, and short runs of Java are faster without the optimizing compiler.
TOOLS = f"""
export KAFKA_HOME={LIBS.parent} PATH=$PWD/bin:$IRONHUB_SPARK/bin:$PATH
export SPARK_LOCAL_IP=127.0.0.1 JAVA_TOOL_OPTIONS=-XX:TieredStopAtLevel=1
"""
SHELL = PREPARE + TOOLS + block(PAGE, "export BROKER") + block(PAGE, "> client.properties")
# The device and the temperature of each message that the page sends.
MESSAGES = sorted((f"sim-{device}", str(number)) for device in (1, 2, 3) for number in range(1, 11))


def write_scripts(folder):
    # As in Kafka's own scripts, the file sink is not on the class path.
    jars = ":".join(str(jar) for jar in LIBS.iterdir() if not jar.name.startswith("connect-file"))
    java = f'java -Dorg.slf4j.simpleLogger.defaultLogLevel=warn -cp "{jars}"'
    folder.mkdir()
    for name, main in SCRIPTS.items():
        (folder / name).write_text(f'#!/bin/sh\nexec {java} org.apache.kafka.{main} "$@"\n')
        (folder / name).chmod(0o755)


@pytest.fixture
def terminals(new_hub, tmp_path):
    """Terminals beside the hub of the README, which has the messages of the page."""
    new_hub(data=tmp_path / "data").start().device("dev1")
    write_scripts(tmp_path / "bin")
    with Terminals(tmp_path) as terminals:
        run(terminals, "device simulate")
        yield terminals


def run(terminals, words):
    """Runs the block with these words, and returns its output."""
    return terminals.run(SHELL + block(PAGE, words))


def find(pattern, text):
    return sorted(re.findall(pattern, text, re.M))


def test_kcat_reads_alone_and_continues_in_a_group(terminals):
    message = r'(sim-\d)\t{"temperature":(\d+)}'
    assert "broker 0 at localhost:9093" in run(terminals, "> kcat.conf")
    assert find(message, run(terminals, "-o beginning")) == MESSAGES
    assert find(message, run(terminals, "-G audit")) == MESSAGES
    run(terminals, "device simulate")
    assert find(message, run(terminals, "-G audit")) == MESSAGES


def test_command_line_tools_read_and_manage_a_group(terminals):
    assert sum(map(int, find(r":\d+:(\d+)$", run(terminals, "kafka-get-offsets")))) == 30
    assert run(terminals, "kafka-console-consumer").count("temperature") == 20
    assert read_lag(terminals) == 10
    run(terminals, "--reset-offsets")
    assert read_lag(terminals) == 30
    assert "was successful" in run(terminals, "--delete")
    assert "billing" not in terminals.run("ironhub kafka-group list")


def read_lag(terminals):
    output = run(terminals, "--describe")
    assert "billing" in output.splitlines()
    return sum(map(int, find(r"^billing +\S+ +\d+ +\d+ +\d+ +(\d+)", output)))


def test_connect_continues_after_a_restart(terminals):
    run_sink(terminals, MESSAGES)
    assert "connect-telemetry" in terminals.run("ironhub kafka-group list")
    terminals.run("""ironhub device simulate sim-1 sim-2 sim-3 --messages 1 --body '{"temperature":99}'""")
    run_sink(terminals, MESSAGES + [(f"sim-{device}", "99") for device in (1, 2, 3)])


def run_sink(terminals, messages):
    """Runs Kafka Connect until its file has these messages."""
    file = terminals.folder / "telemetry.jsonl"
    # With the trap, the shell waits for the worker, which commits its offsets when it stops.
    worker = terminals.start(f"trap : TERM\n{SHELL}{block(PAGE, 'connect-standalone')}")
    until(
        lambda: worker.process.poll() is not None or file.exists() and file.read_text().count("\n") >= len(messages),
        lambda: f"the messages in the file:\n{worker.output}",
    )
    assert worker.process.poll() is None, worker.output
    os.killpg(worker.process.pid, signal.SIGTERM)
    worker.finish(128 + signal.SIGTERM)
    assert find(r'^{"temperature":(\d+)}$', file.read_text()) == sorted(temperature for _, temperature in messages)


def test_spark_writes_each_message(terminals):
    run(terminals, "spark-submit")
    rows = "".join(file.read_text() for file in terminals.folder.glob("temperatures/*.csv"))
    assert find(r",(sim-\d),(\d+)$", rows) == MESSAGES
