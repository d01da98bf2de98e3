"""Old releases of the SDKs send telemetry, use their twin, read events, and disable a device. See `run`."""

import base64
import os
import subprocess

import pytest

import eventhub
from java_client import JavaHub
from old_releases import HERE, JAVA, NODE, OLD_NODE, PYTHON, directory
from waiting import until


class HUB(JavaHub):
    """Node's SDK before 1.4 fails on desired properties that it has not asked for (docs/reference/compatibility.md)."""

    def __init__(self, data, log, *flags):
        super().__init__(data, log, "--twin-notify-at-reconnect", "false", *flags)


@pytest.fixture
def device(device, hub):
    hub.registry.update_twin(device, {"properties": {"desired": {"wanted": "yes"}}})
    return device


def installation(language, year):
    path = directory(language, year)
    assert (path / "complete").exists(), "the installation has failed"
    return path


def run(command, part, text, device, is_done=lambda: True, **variables):
    """Runs one part of a scenario. Closes its input when `is_done`."""
    arguments = [*command, part, text, device.id, device.hub.ca]
    with subprocess.Popen(arguments, env=os.environ | variables, stdin=subprocess.PIPE) as process:
        try:
            until(lambda: process.poll() is not None or is_done(), f"the part {part}", 120)
            process.stdin.close()
            assert process.wait(120) == 0, part
        finally:
            process.kill()


def use_device(command, device, transports, twins, **variables):
    def has_reported(transport):
        return (
            transport not in twins or device.hub.registry.twin(device)["properties"]["reported"].get(transport) == "yes"
        )

    for transport in transports:
        run(
            command,
            transport,
            device.connection_string,
            device,
            lambda: has_reported(transport),
            TWINS=twins,
            **variables,
        )
        assert has_reported(transport), transport
    events = eventhub.of_device(eventhub.read_all(device.hub), device.id)
    assert {base64.b64decode(event["body"]).decode().strip('"') for event in events} == set(transports)


def use_service(command, device, **variables):
    run(command, "service", device.hub.service, device, **variables)
    stored = device.hub.registry.get(device.id).json
    assert (stored["status"], stored["authentication"]["symmetricKey"]["primaryKey"]) == ("disabled", device.primary)


@pytest.mark.parametrize("year", PYTHON)
def test_python(hub, device, year):
    has_device, has_service, has_events = PYTHON[year]
    # Without site packages, the interpreter finds only the old release.
    command = [os.environ["IRONHUB_SDK"] + "/venv/bin/python", "-S", HERE / "scenario.py"]
    variables = {"PYTHONPATH": str(installation("python", year)), "SSL_CERT_FILE": hub.ca, "REQUESTS_CA_BUNDLE": hub.ca}
    if has_device:
        use_device(command, device, ["mqtt"], "mqtt", **variables)
    if has_events:
        eventhub.send(device, 1)
        run(command, "events", hub.events, device, **variables)
    if has_service:
        use_service(command, device, **variables)


@pytest.mark.parametrize("year", NODE)
def test_node(hub, device, year):
    node = OLD_NODE / "bin/node" if year < 2020 else os.environ["IRONHUB_SDK"] + "/node/node"
    command = [node, HERE / "scenario.js"]
    variables = {"NODE_PATH": str(installation("node", year) / "node_modules"), "NODE_EXTRA_CA_CERTS": hub.ca}
    use_device(command, device, ["mqtt", "amqp", "http"], "mqtt" if year < 2018 else "mqtt amqp", **variables)
    use_service(command, device, **variables)


@pytest.mark.parametrize("year", JAVA)
def test_java(device, year, tmp_path):
    name = f"Version{JAVA[year][0][0]}"
    jars = f"{installation('java', year)}/jars/*"
    subprocess.run(
        ["javac", "-cp", jars, "-d", tmp_path, HERE / f"{name}.java", HERE.parent / "java/src/Trust.java"], check=True
    )
    command = ["java", "-XX:TieredStopAtLevel=1", "-cp", f"{tmp_path}:{jars}", name]
    # Version 1 accepts a private certificate authority only for some transports.
    transports = ["amqp"] if year < 2018 else ["mqtt", "amqp"] if name == "Version1" else ["mqtt", "amqp", "http"]
    use_device(command, device, transports, "" if year < 2018 else "mqtt amqp")
    use_service(command, device)
