"""Connections of the line adapter: logins, broken links and limits."""

import asyncio
import json
import os
import socket
import subprocess

import pytest

from adapters import ADDRESS, PROGRAMS, GatewayHub, metric, policy
from test_gateway_adapters import Netcat, lines  # noqa: F401 - a fixture
from waiting import LIMIT, until

HUB = GatewayHub
WRONG = "d3Jvbmcga2V5IG9mIHRoZSBkZXZpY2U="


def netcat(*text):
    """Sends lines; returns the responses."""
    text = "".join(f"{line}\n" for line in text)
    process = subprocess.run(
        ["nc", "-N", "127.0.0.1", "7000"], input=text, capture_output=True, text=True, timeout=LIMIT, check=False
    )
    return process.stdout.splitlines()


def test_only_the_device_itself_can_replace_its_connection(hub, device, lines):  # noqa: F811
    person = Netcat(device)
    for login in (f"attach {device.id}", f"attach {device.id} {WRONG}"):
        (refusal,) = netcat(login)
        assert refusal.startswith("error 401003"), refusal
        assert person.ask("send x") == "ok"
    again = Netcat(device)
    assert again.first == "ok"
    until(person.is_disconnected, "the older connection ends")
    assert again.ask("send y") == "ok"
    again.close()


def test_a_device_can_log_in_while_others_try_wrong_keys(hub, device, lines):  # noqa: F811
    guesses = "".join(f"attach {device.id} {WRONG}\n" for _ in range(3000))
    attacker = subprocess.Popen(
        ["nc", "127.0.0.1", "7000"], stdin=subprocess.PIPE, stdout=subprocess.DEVNULL, text=True
    )
    attacker.stdin.write(guesses)
    attacker.stdin.flush()
    for _ in range(10):
        person = Netcat(device)
        assert person.first == "ok"
        person.close()
        until(
            lambda: hub.registry.get(device.id).json["connectionState"] == "Disconnected", "the device is disconnected"
        )
    attacker.kill()
    attacker.wait(60)


def test_clients_that_do_not_log_in_have_a_limit(hub, device, lines):  # noqa: F811
    strangers = [socket.create_connection(("127.0.0.1", 7000), LIMIT) for _ in range(120)]
    person = Netcat(device)
    assert person.first == "ok"
    assert strangers[0].recv(1) == b"", "the oldest stranger is disconnected"
    strangers[-1].sendall(b"attach\n")
    assert strangers[-1].recv(5) == b"error"
    person.close()
    for stranger in strangers:
        stranger.close()


def test_a_line_that_is_too_long_gets_an_error(hub, device, lines):  # noqa: F811
    first, refusal = netcat(f"attach {device.id} {device.primary}", "send " + "x" * 2_000_000)
    assert first == "ok" and refusal.startswith("error 413001"), refusal


def test_a_device_is_detached_after_a_line_that_is_too_long(hub, device, service, lines):  # noqa: F811
    with socket.create_connection(("127.0.0.1", 7000), LIMIT) as client, client.makefile("r") as responses:
        client.sendall(f"attach {device.id} {device.primary}\nlisten\n".encode())
        assert [responses.readline(), responses.readline()] == ["ok\n", "ok\n"]
        client.sendall(b"x" * 1_000_000)
        assert responses.readline().startswith("error 413001")
        service.send(device.id, "later")
        until(lambda: hub.registry.get(device.id).json["connectionState"] == "Disconnected", "the device is detached")
        again = Netcat(device)
        assert (again.first, again.ask("listen")) == ("ok", "ok")
        assert again.events.take().endswith(" later")
        again.close()


def test_an_event_that_cannot_be_processed_does_not_end_the_stream(hub, monkeypatch, caplog):
    def fail(*_event):
        raise RuntimeError("the connection has ended")

    monkeypatch.syspath_prepend(str(PROGRAMS))
    import gateway

    adapter = gateway.Hub(ADDRESS, "", hub.ca, fail)
    adapter.dispatch(gateway.proto.Event(device="lamp", detached=gateway.proto.Detached()))
    assert "lamp" in caplog.text and "the connection has ended" in caplog.text


def test_a_device_gets_each_change_of_desired_properties_once(hub, device, service, lines):  # noqa: F811
    def listen(*commands):
        """Connects and subscribes, then makes a change. Returns the names in the first event."""
        person = Netcat(device)
        for command in commands:
            assert person.ask(command).startswith("ok")
        assert person.ask("listen") == "ok"
        service.patch_desired(device, {"next": len(commands)})
        first = last = person.events.take()
        # A change that the device has not received before it leaves is sent again.
        while '"next"' not in last:
            last = person.events.take()
        person.close()
        kind, _, event = first.partition(" ")
        assert kind == "desired"
        return json.loads(event).keys() - {"$version"}

    service.patch_desired(device, {"first": 1})
    assert listen() == {"first"}
    assert listen() == {"next"}
    service.patch_desired(device, {"second": 1})
    assert listen("twin") == {"next"}


@pytest.mark.skipif("IRONHUB_SDK_NAMESPACE" not in os.environ, reason="changes the addresses of the machine")
def test_silent_clients_and_devices_with_broken_links_are_disconnected(hub, device, lines):  # noqa: F811
    address = "198.51.100.7"
    subprocess.run(["ip", "address", "add", f"{address}/32", "dev", "lo"], check=True)
    with socket.create_connection(("127.0.0.1", 7000), LIMIT) as silent:
        link = socket.create_connection(("127.0.0.1", 7000), LIMIT, source_address=(address, 0))
        link.sendall(f"attach {device.id} {device.primary}\n".encode())
        assert link.recv(100) == b"ok\n"
        # No packet reaches the device any more, and none from it arrives.
        subprocess.run(["ip", "address", "del", f"{address}/32", "dev", "lo"], check=True)
        until(
            lambda: hub.registry.get(device.id).json["connectionState"] == "Disconnected", "the device is disconnected"
        )
        link.close()
        assert silent.recv(100) == b""


async def test_an_adapter_renews_its_token_again_after_a_refusal(hub, monkeypatch):
    monkeypatch.syspath_prepend(str(PROGRAMS))
    import gateway

    monkeypatch.setattr(gateway, "TOKEN_SECONDS", 2)
    monkeypatch.setattr(gateway, "RETRY_SECONDS", 0.1, raising=False)

    class Adapter(gateway.Hub):
        tokens = 0

        def token(self):
            """The second token is not valid."""
            self.tokens += 1
            return "invalid" if self.tokens == 2 else super().token()

    account = await asyncio.to_thread(policy, hub)
    adapter = Adapter(ADDRESS, account, hub.ca, lambda *event: None)
    before = metric("ironhub.gateway.requests.total", operation="renew")
    running = asyncio.create_task(adapter.run())
    await asyncio.to_thread(
        until, lambda: metric("ironhub.gateway.requests.total", operation="renew") >= before + 2, "a second attempt"
    )
    running.cancel()
