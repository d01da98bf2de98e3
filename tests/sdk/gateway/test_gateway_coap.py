"""Rules of the CoAP adapter: which items requests settle, and protection from forged addresses and wrong keys."""

import asyncio
import os
import re
import select
import signal
import socket
import subprocess
import threading
import time
import urllib.request
from types import SimpleNamespace

import pytest

import eventhub
from adapters import ADDRESS, PROGRAMS, GatewayHub, Program, metric, policy
from https_device import HttpsDevice
from test_gateway_adapters import COAP, METRICS, client, coap  # noqa: F401 - a fixture
from waiting import LIMIT, freeze, until

HUB = GatewayHub
POST, CHANGED, CONTENT, UNAUTHORIZED, UNAVAILABLE = 2, 0x44, 0x45, 0x81, 0xA3
ECHO = 252
EMPTY_ACKNOWLEDGEMENT = b"\x60\x00"
CONFIRMABLE, NON_CONFIRMABLE = 0x44, 0x54  # With a token of four bytes.


def coap_request(path, query=(), code=1, payload=b"", echo=None, number=258, kind=CONFIRMABLE, observe=False):
    """Encodes a request with a token of four bytes. `number` is its message id."""
    message, last = bytes([kind, code]) + number.to_bytes(2, "big") + number.to_bytes(4, "big"), 0
    options = [(6, b"")] if observe else []
    options += [(11, part.encode()) for part in path] + [(15, part.encode()) for part in query]
    for option, value in options + ([(ECHO, echo)] if echo else []):
        header, extended = 0, b""
        for part in (option - last, len(value)):
            header = header << 4 | min(part, 13)
            extended += bytes([part - 13]) if part >= 13 else b""
        message += bytes([header]) + extended + value
        last = option
    return message + (b"\xff" + payload if payload else b"")


def receive_code(sender):
    """Returns the code of the next response. A slow one follows an empty acknowledgement (RFC 7252 5.2.2)."""
    while True:
        response, adapter = sender.recvfrom(100)
        if response[0] == CONFIRMABLE:
            sender.sendto(EMPTY_ACKNOWLEDGEMENT + response[2:4], adapter)
        if not response.startswith(EMPTY_ACKNOWLEDGEMENT):
            return response[1]


def coap_refusals():
    """Returns the number of refused requests by error."""
    with urllib.request.urlopen(f"http://{METRICS}/metrics", timeout=LIMIT) as response:
        return dict(re.findall(r'refused_total{error="(\w+)"} (\d+)', response.read().decode()))


@pytest.mark.one_node("stops the process of the hub")
def test_coap_responses_to_forged_addresses_are_small(hub, device, coap):  # noqa: F811
    """Anyone can send requests with the address of a victim. Responses must not be a larger burden than requests, also
    if the hub is slow."""
    hub.registry.update_twin(device, {"properties": {"desired": {"text": "y" * 3000}}})
    assert client(device, "post", "telemetry", "-e", "x") == ""
    key, other = f"key={device.primary}", "unknown-device"
    requests = [
        coap_request([".well-known", "core"]),
        coap_request([device.id, "twin"]),
        coap_request([device.id, "twin"], ["key=wrong"]),
        coap_request([device.id, "twin"], [key]),
        coap_request([device.id, "telemetry"], [key], POST, b"x"),
        coap_request([]),
        coap_request([device.id, "message"], [key], 4),
        coap_request([device.id, "reported"], [key], POST, b"{}"),
        coap_request([device.id, "twin"], ["key=wrong"], POST),
        b"\x40\x01",
        b"\xff" * 1000,
        b"",
        coap_request([other, "telemetry"], ["key=wrong"], POST, b"x"),
        coap_request([device.id, "telemetry"], ["key=wrong"], POST, b"x" * 60_000),
    ]
    victims = {socket.socket(socket.AF_INET, socket.SOCK_DGRAM): request for request in requests}
    received = {victim: [] for victim in victims}
    freeze(hub.process)
    try:
        for victim, request in victims.items():
            victim.sendto(request, ("127.0.0.1", 5683))
        time.sleep(0.5)
    finally:
        hub.process.send_signal(signal.SIGCONT)
    # aiocoap repeats a confirmable response for the first time after two to three seconds.
    end = time.monotonic() + 4
    while (left := end - time.monotonic()) > 0:
        for victim in select.select(list(victims), [], [], left)[0]:
            received[victim].append(victim.recv(65536))
    for victim, request in victims.items():
        victim.close()
        assert len(received[victim]) <= 2, (request[:80], received[victim])
        assert len(b"".join(received[victim])) <= max(len(request), 16), (request[:80], received[victim])
    assert {"Challenge", "NotFound", "Unauthorized"} <= coap_refusals().keys()


def test_wrong_keys_do_not_delay_the_device(hub, device, coap):  # noqa: F811
    def guess(number, **options):
        request = coap_request([device.id, "telemetry"], ["key=d3Jvbmc="], POST, number=number, **options)
        attacker.sendto(request, ("127.0.0.1", 5683))

    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as attacker:
        attacker.bind(("127.0.0.2", 0))
        attacker.settimeout(LIMIT)
        guess(0)
        response = attacker.recv(100)
        assert response[1] == UNAUTHORIZED
        guess(1, echo=response[-8:])
        for number in range(2, 4000):
            guess(number)
            if number % 20 == 0:
                time.sleep(0.01)
        start = time.monotonic()
        assert client(device, "post", "telemetry", "-e", "x") == ""
        duration = time.monotonic() - start
    eventhub.wait_for(hub, device.id, 1)
    assert duration < 8, f"the device waited for {duration:.1f} s"


def test_large_coap_datagrams_are_stored_completely(hub, device, coap):  # noqa: F811
    assert client(device, "post", "telemetry", "-e", "x") == ""
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sender:
        sender.settimeout(LIMIT)
        for size in (6000, 60_000):
            sender.sendto(
                coap_request([device.id, "telemetry"], [f"key={device.primary}"], POST, b"x" * size, number=size),
                ("127.0.0.1", 5683),
            )
            assert receive_code(sender) == CHANGED
    events = eventhub.wait_for(hub, device.id, 3)
    assert [len(eventhub.body(event)) for event in events] == [1, 6000, 60_000]


def test_datagrams_of_strangers_do_not_fill_the_log(hub, device, coap):  # noqa: F811
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sender:
        for _ in range(1000):
            # An option that ends before its length.
            sender.sendto(coap_request(["x"]) + b"\xff", ("127.0.0.1", 5683))
        sender.settimeout(LIMIT)
        sender.sendto(coap_request(["a", "b", "c"]), ("127.0.0.1", 5683))
        sender.recv(100)
    assert coap.log.stat().st_size < 50_000


def test_too_large_coap_requests_are_refused(hub, device, coap, tmp_path):  # noqa: F811
    """An endless block-wise transfer ends at the maximum size of a message."""
    (tmp_path / "large").write_bytes(b"x" * 300_000)
    assert "4.13" in client(device, "post", "telemetry", "-f", str(tmp_path / "large"), "-b", "1024")
    assert int(coap_refusals()["RequestEntityTooLarge"]) >= 1
    assert client(device, "post", "telemetry", "-e", "x") == ""


def test_a_device_settles_only_messages_that_it_has_read(hub, device, service, coap):  # noqa: F811
    service.send(device.id, "purged")
    until(lambda: client(device, "get", "message") == "purged", "the first message")
    assert service.purge(device.id) == 1
    service.send(device.id, "unseen")
    for _ in range(3):
        assert "4.12" in client(device, "delete", "message")
    until(lambda: client(device, "get", "message") == "unseen", "the second message")
    assert client(device, "delete", "message") == ""
    assert hub.registry.queued(device.id) == 0


def test_a_polling_device_locks_only_the_message_that_it_reads(hub, device, service, coap):  # noqa: F811
    """Each expired lock counts as a delivery, and the hub removes messages after ten."""
    other = HttpsDevice(device)
    for body in ("1", "2", "3"):
        service.send(device.id, body)
    until(lambda: client(device, "get", "message", server="coap://[::1]") == "1", "the first message")
    assert until(other.take, "a message for another client")[2] == b"2"
    assert client(device, "delete", "message") == ""
    assert until(other.take, "a message for another client")[2] == b"3"
    assert client(device, "get", "message") == ""
    service.send(device.id, "4")
    assert until(other.take, "a message for another client")[2] == b"4"


def test_settling_a_message_does_not_use_a_delivery_of_the_next(hub, device, service, coap):  # noqa: F811
    other = HttpsDevice(device)
    for outcome in ("complete", "reject", "complete", "reject"):
        service.send(device.id, "first")
        service.send(device.id, "second")
        until(lambda: client(device, "get", "message") == "first", "the first message")
        assert client(device, "delete", "message", query=outcome) == ""
        lock, headers, body = until(other.take, "the second message")
        assert (body, headers["iothub-deliverycount"]) == (b"second", "0")
        other.settle(lock)


def test_observers_get_confirmable_notifications(hub, device, service, coap):  # noqa: F811
    """Only a confirmable notification shows that an observer has gone."""

    def take(observer, code):
        """Receives a message, and checks that it is confirmable and has the token of this observer."""
        message = observer.recv(2000)
        assert (message[0], message[1], message[4:8]) == (CONFIRMABLE, code, tokens[observer]), message
        return message

    def acknowledge(observer, message):
        observer.sendto(b"\x60\0" + message[2:4], ("127.0.0.1", 5683))

    tokens = {socket.socket(socket.AF_INET, socket.SOCK_DGRAM): number.to_bytes(4, "big") for number in (7, 9)}
    for observer, token in tokens.items():
        observer.settimeout(LIMIT)
        options = {"kind": NON_CONFIRMABLE, "observe": True}
        for number in (0, int.from_bytes(token, "big")):
            request = coap_request([device.id, "desired"], [f"key={device.primary}"], number=number, **options)
            observer.sendto(request, ("127.0.0.1", 5683))
            if not number:
                options["echo"] = observer.recv(100)[-8:]
        acknowledge(observer, take(observer, CONTENT))
    service.patch_desired(device, {"level": 1})
    for observer in tokens:
        acknowledge(observer, take(observer, CONTENT))
    hub.registry.update(hub.registry.get(device.id).json, status="disabled")
    for _ in range(2):  # The adapter repeats the notification, because it is not acknowledged.
        for observer in tokens:
            take(observer, UNAVAILABLE)
    for observer in tokens:
        observer.close()


async def test_the_coap_adapter_attaches_devices_again_after_an_error(hub, device, monkeypatch):
    """Either the hub or the adapter has lost the attachment."""
    monkeypatch.syspath_prepend(str(PROGRAMS))
    import aiocoap
    import gateway
    from coap import Devices

    async def send(code, resource, key=device.primary, **fields):
        request = aiocoap.Message(code=code, uri_path=[device.id, resource], uri_query=[f"key={key}"], **fields)
        request.remote = SimpleNamespace(scheme="coap", hostinfo="127.0.0.1:5683")
        await devices.enter(request)
        return await devices.answer(request)

    devices = Devices({})
    devices.access.verified["127.0.0.1:5683"] = True
    devices.hub = gateway.Hub(ADDRESS, await asyncio.to_thread(policy, hub), hub.ca, devices.on_event)
    running = asyncio.create_task(devices.hub.run())
    credentials = gateway.proto.Credentials(key=device.primary)
    await devices.hub.call(device.id, attach=gateway.proto.Attach(credentials=credentials))
    assert (await send(aiocoap.POST, "telemetry", payload=b"x")).code == aiocoap.CHANGED
    for key in (device.primary, device.secondary):
        devices.hub.tell(device.id, detach=gateway.proto.Detach())
        with pytest.raises(gateway.Refused, match="not attached"):
            await send(aiocoap.POST, "telemetry", key, payload=b"x")
        assert (await send(aiocoap.POST, "telemetry", key, payload=b"x")).code == aiocoap.CHANGED
    # Clients recognize blocks of different versions by their ETags.
    before = [(await send(aiocoap.GET, "twin")).opt.etag for _ in range(2)]
    await send(aiocoap.PATCH, "reported", payload=b'{"on":true}')
    after = (await send(aiocoap.GET, "twin")).opt.etag
    assert before[0] and before[0] == before[1] != after
    running.cancel()


def test_calls_without_a_response_do_not_hide_newer_ones(hub, device, service, coap):  # noqa: F811
    answers = {}

    def call(name, seconds):
        try:
            answers[name] = service.invoke(device, name, response=seconds)
        except Exception as error:  # noqa: BLE001 - depends on the version of the SDK
            answers[name] = error

    def start(name, seconds=30):
        caller = threading.Thread(target=call, args=(name, seconds))
        caller.start()
        until(lambda: f'"{name}"' in client(device, "get", "method"), f"the call of {name}")
        return caller

    assert client(device, "get", "method") == ""
    start("ignored", seconds=5)
    # The adapter disconnects devices that send no requests.
    until(lambda: client(device, "get", "method") == "" and "ignored" in answers, "the call ends")
    assert isinstance(answers["ignored"], Exception)
    caller = start("newer")
    assert client(device, "post", "method", "-e", "true") == ""
    caller.join(LIMIT)
    assert answers["newer"] == (200, True)


@pytest.mark.skipif("IRONHUB_SDK_NAMESPACE" not in os.environ, reason="changes the addresses of the machine")
def test_the_coap_adapter_runs_without_ipv6_addresses(hub, device, tmp_path):
    address = "198.51.100.8/32"
    subprocess.run(["ip", "address", "add", address, "dev", "lo"], check=True)
    try:
        adapter = Program(hub, tmp_path / "log", "coap.py", "--port", "5701")
    finally:
        subprocess.run(["ip", "address", "del", address, "dev", "lo"], check=True)
    try:
        assert client(device, "post", "telemetry", "-e", "x", server=f"{COAP}:5701") == ""
        eventhub.wait_for(hub, device.id, 1)
    finally:
        adapter.kill()


def test_messages_are_delivered_again_before_their_lock_expires(hub, device, service, tmp_path):
    """With a shorter time than the 55 seconds of the adapter."""
    script = tmp_path / "short.py"
    script.write_text(
        f"import asyncio, sys\nsys.path.insert(0, {str(PROGRAMS)!r})\nimport coap\n"
        "coap.LOCK_SECONDS = 2\nasyncio.run(coap.main())\n"
    )
    adapter = Program(hub, tmp_path / "log", script, "--port", "5700")
    server = f"{COAP}:5700"
    service.send(device.id, "again")
    until(lambda: client(device, "get", "message", server=server) == "again", "the message")
    other = HttpsDevice(device)
    lock, _, _ = until(other.take, "the message is in the queue again")
    other.settle(lock, "abandon")
    assert "4.12" in client(device, "delete", "message", server=server)
    observer = subprocess.Popen(
        [
            "coap-client-notls",
            "-s",
            "7",
            "-w",
            f"{server}/{device.id}/message?key={device.primary.replace('+', '%2B')}",
        ],
        stdout=subprocess.PIPE,
        text=True,
    )
    abandoned = metric("ironhub.c2d.settled.total")
    seen = [line for line in iter(observer.stdout.readline, "") if line.strip() == "again"]
    abandoned = metric("ironhub.c2d.settled.total") - abandoned
    adapter.kill()
    observer.wait(60)
    assert len(seen) > 2 and abandoned > 1, (seen, abandoned)
