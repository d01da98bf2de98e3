"""Tests start and shutdown of the hub: its files, its exit codes and its errors for invalid settings."""

import asyncio
import json
import os
import signal
import socket
import stat
import subprocess
import threading

import pytest

import eventhub
import sas
from eventhub import receiving
from hub import admin
from mqtt import Mqtt
from waiting import LIMIT, until


def run(*arguments, expect, cwd):
    """Runs the program until it exits by itself. Returns its output."""
    process = subprocess.run(
        [os.environ["IRONHUB_BIN"], *arguments], capture_output=True, text=True, timeout=LIMIT, cwd=cwd, check=False
    )
    output = process.stdout + process.stderr
    assert (process.returncode == 0) == (expect == 0), f"{arguments} ended with {process.returncode}:\n{output}"
    if expect:
        assert process.returncode == expect, f"{arguments} ended with {process.returncode}:\n{output}"
    assert "panicked" not in output, output
    return output


def test_first_start_writes_connection_strings_and_certificates(new_hub):
    hub = new_hub().start()
    service, events = sas.parse(hub.service), sas.parse(hub.events)
    assert service["HostName"] == "127.0.0.1" and service["SharedAccessKeyName"] == "iothubowner"
    assert events["Endpoint"] == "sb://127.0.0.1/" and events["EntityPath"]
    assert events["SharedAccessKey"] == service["SharedAccessKey"]
    assert stat.S_IMODE(os.stat(hub.data / "hub.env").st_mode) == 0o600
    for file in hub.data.rglob("*"):
        if file.is_file() and "key" in file.name.lower():
            assert stat.S_IMODE(file.stat().st_mode) == 0o600, file
    assert "BEGIN CERTIFICATE" in (hub.data / "ca.pem").read_text()
    assert json.loads((hub.data / "listeners.json").read_text())
    for path in ("/health/live", "/health/ready"):
        assert admin(path)[0] == 200
    status, metrics = admin("/metrics")
    assert status == 200 and "ironhub" in metrics


@pytest.mark.one_node("it sends signals to a process")
def test_sighup_reloads_certificates(new_hub):
    hub = new_hub().start()
    hub.process.send_signal(signal.SIGUSR1)
    hub.process.send_signal(signal.SIGHUP)
    until(lambda: "server certificate reloaded" in hub.tail(), "the certificates are reloaded")
    hub.device("after-sighup")
    assert hub.terminate() == 0


def test_sigterm_processes_received_messages_and_exits_with_0(new_hub):
    hub = new_hub().start()
    hub.use_one_node()
    device = hub.device("drained")
    acked = []

    async def load():
        client = await Mqtt.connect(device)
        number = 0
        while not client.closed.is_set():
            future = client.publish(device.topic, f"{number}")
            done, _ = await asyncio.wait(
                {future, asyncio.create_task(client.closed.wait())}, return_when=asyncio.FIRST_COMPLETED
            )
            if future in done and future.exception() is None:
                acked.append(number)
            number += 1
            if number == 50:
                enough.set()

    enough = threading.Event()
    sender = threading.Thread(target=lambda: asyncio.run(asyncio.wait_for(load(), LIMIT)))
    with receiving(hub, "0"):
        sender.start()
        assert enough.wait(LIMIT)
        assert hub.terminate() == 0, hub.tail()
    sender.join(LIMIT)
    assert not sender.is_alive()
    before = hub.settings
    hub.start()
    assert hub.settings == before
    found = [int(eventhub.body(event)) for event in eventhub.of_device(eventhub.read_all(hub), device.id)]
    assert found[: len(acked)] == acked
    assert hub.terminate() == 0, hub.tail()


def test_sigint_exits_with_0(new_hub):
    hub = new_hub().start()
    process = hub.process
    process.send_signal(signal.SIGINT)
    assert process.wait(LIMIT) == 0, hub.tail()


def test_data_directory_in_use_is_refused(new_hub):
    hub = new_hub().start()
    off = [f"--{name}-listen=off" for name in ("mqtt", "mqtts", "amqps", "https", "kafka", "admin")]
    output = run("serve", "--data-dir", str(hub.data), *off, expect=1, cwd=hub.data.parent)
    assert str(hub.data) in output or "in use" in output or "lock" in output.lower(), output
    assert admin("/health/ready")[0] == 200


@pytest.mark.one_node("its hub has one node")
def test_data_of_another_hub_is_refused(new_hub, tmp_path):
    """As when a pod gets the volume of another hub. A changed token alone is only a warning."""
    (tmp_path / "own").write_text("own-" * 10)
    (tmp_path / "other").write_text("other" * 8)
    hub = new_hub("--join-token-file", tmp_path / "own").start()
    hub.kill()
    options = ("--data-dir", hub.data, "--join-token-file", tmp_path / "other")
    for difference in (("--node-id", "2"), ("--hostname", "another.example")):
        output = run("serve", *map(str, options), *difference, expect=1, cwd=tmp_path)
        assert "belongs to node 1 of another hub" in output, output
    hub.flags = ("--join-token-file", tmp_path / "other")
    hub.start()
    assert "this is not the current join token" in hub.log.read_text()


def test_port_in_use_is_named_in_the_error(new_hub, tmp_path):
    with socket.create_server(("127.0.0.1", 0)) as taken:
        address = f"127.0.0.1:{taken.getsockname()[1]}"
        output = run("serve", "--data-dir", str(tmp_path / "other"), "--mqtts-listen", address, expect=1, cwd=tmp_path)
    assert address in output, output


def test_invalid_settings_are_named_in_the_error(tmp_path):
    (tmp_path / "wrong.toml").write_text("[hub]\npartitions = 0\n")
    (tmp_path / "unknown.toml").write_text("colour = 'blue'\n")
    data = ["--data-dir", str(tmp_path / "data")]
    assert "partitions" in run("serve", *data, "--hub-partitions", "0", expect=1, cwd=tmp_path)
    assert "partitions" in run("serve", *data, "--config", "wrong.toml", expect=1, cwd=tmp_path)
    assert "colour" in run("serve", *data, "--config", "unknown.toml", expect=1, cwd=tmp_path)
    assert "absent.toml" in run("serve", *data, "--config", "absent.toml", expect=1, cwd=tmp_path)
    assert "--no-such-flag" in run("serve", "--no-such-flag", expect=2, cwd=tmp_path)
    assert not (tmp_path / "data" / "hub.env").exists()


@pytest.mark.one_node("the load balancer needs fixed ports")
def test_port_0_and_off_are_written_to_listeners_json(new_hub):
    hub = new_hub("--mqtt-listen", "127.0.0.1:0", "--https-listen", "off").start()
    output = (hub.data / "listeners.json").read_text()
    assert "127.0.0.1:0" not in output, output
    with socket.socket() as probe:
        assert probe.connect_ex(("127.0.0.1", 443)) != 0, "port 443 is open although its listener is off"


def test_version_and_help_are_printed(tmp_path):
    assert "ironhub" in run("--version", expect=0, cwd=tmp_path)
    output = run("serve", "--help", expect=0, cwd=tmp_path)
    for flag in (
        "--config",
        "--data-dir",
        "--hostname",
        "--mqtt-listen",
        "--mqtts-listen",
        "--amqps-listen",
        "--https-listen",
        "--kafka-listen",
        "--admin-listen",
    ):
        assert flag in output


def test_data_directory_of_another_format_is_refused_before_its_storage_is_opened(tmp_path):
    (tmp_path / "node.json").write_text('{"format": 3}')
    for command in (["serve"], ["cluster", "recover"]):
        output = run(*command, "--data-dir", str(tmp_path), expect=1, cwd=tmp_path)
        assert "has format 3" in output and "empty directory" in output
    (tmp_path / "node.json").write_text("{}")
    assert "names no format" in run("serve", "--data-dir", str(tmp_path), expect=1, cwd=tmp_path)
    assert not [path for path in tmp_path.iterdir() if path.is_dir()]
