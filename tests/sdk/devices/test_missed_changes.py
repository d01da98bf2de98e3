"""A device gets the desired change that it missed, also if a load balancer has acknowledged it in its place."""

import asyncio
import json
import socket
import socketserver
import threading
from contextlib import suppress

import pytest

from raw_device import RawDevice
from raw_mqtt import MqttDevice
from streams import abort

DESIRED = "$iothub/twin/PATCH/properties/desired/"
# More than the time between two inputs that prove an arrival.
PROOF_SECONDS = 3.5
# The first pause before missed changes are repeated.
PAUSE_SECONDS = 30


class Relay(socketserver.BaseRequestHandler):
    def handle(self):
        with socket.create_connection(self.server.target) as hub, suppress(OSError):
            threading.Thread(target=self.pass_down, args=[hub], daemon=True).start()
            while data := self.request.recv(65536):
                hub.sendall(data)
            hub.shutdown(socket.SHUT_RDWR)

    def pass_down(self, hub):
        with suppress(OSError):
            while data := hub.recv(65536):
                if self.server.loses_output:
                    self.server.has_lost.set()
                else:
                    self.request.sendall(data)
            self.request.shutdown(socket.SHUT_RDWR)


@pytest.fixture
def balancer(hub, monkeypatch):
    """All connections of asyncio pass through it. With `loses_output`, it takes the hub's data and does not pass it on."""
    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Relay) as server:
        server.daemon_threads, server.loses_output, server.has_lost = True, False, threading.Event()
        connect = asyncio.open_connection

        def connect_through(host, port, **options):
            server.target = (host, port)
            return connect(*server.server_address, **{"server_hostname": host, **options})

        monkeypatch.setattr(asyncio, "open_connection", connect_through)
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield server
        server.shutdown()


class Firmware:
    async def next_valve(self):
        return (await self.next_notice())["valve"]


class OverMqtt(Firmware):
    async def subscribe(self, device):
        self.client = await MqttDevice.login(device)
        await self.client.subscribe(DESIRED + "#", qos=0)

    async def read_twin(self, device):
        self.client = await MqttDevice.login(device)
        await self.client.subscribe("$iothub/twin/res/#", qos=0)
        await self.client.twin("$iothub/twin/GET/?$rid=1a", b"")

    async def next_notice(self):
        return json.loads((await self.client.message(DESIRED))[1])

    def send_something(self):
        self.client.send(b"\xc0\x00")

    def vanish(self):
        abort(self.client.writer)

    async def leave(self):
        await self.client.disconnect()


class OverAmqp(Firmware):
    async def subscribe(self, device):
        self.client = await RawDevice.connect(device)
        self.twin = await self.client.twin()
        await self.twin.subscribe()

    async def read_twin(self, device):
        self.client = await RawDevice.connect(device)
        await (await self.client.twin()).get()

    async def next_notice(self):
        return (await self.twin.notification())[1]

    def send_something(self):
        self.client.connection.send_frame(0, b"")

    def vanish(self):
        self.client.connection.abort()

    async def leave(self):
        await self.client.close()


async def set_valve(device, position):
    await asyncio.to_thread(device.hub.registry.update_twin, device, {"properties": {"desired": {"valve": position}}})


@pytest.mark.parametrize("can_send", [False, True], ids=["silent", "sending"])
@pytest.mark.parametrize("protocol", [OverMqtt, OverAmqp])
async def test_a_change_that_only_the_balancer_got_arrives_in_the_next_session(hub, balancer, protocol, can_send):
    device, client = hub.device(f"lost-{protocol.__name__}-{can_send}"), protocol()
    await client.subscribe(device)
    balancer.loses_output = True
    await set_valve(device, "closed")
    assert await asyncio.to_thread(balancer.has_lost.wait, 30)
    await asyncio.sleep(0.5)
    if can_send:
        client.send_something()
        await asyncio.sleep(0.5)
    client.vanish()
    balancer.loses_output = False
    await client.subscribe(device)
    assert await client.next_valve() == "closed"


@pytest.mark.parametrize("protocol", [OverMqtt, OverAmqp])
async def test_a_change_that_crosses_the_goodbye_arrives_in_the_next_session(hub, balancer, protocol):
    device, client = hub.device(f"crossed-{protocol.__name__}"), protocol()
    await client.subscribe(device)
    # The subscription is complete when a change arrives.
    await set_valve(device, "open")
    assert await client.next_valve() == "open"
    balancer.has_lost.clear()
    balancer.loses_output = True
    await set_valve(device, "closed")
    assert await asyncio.to_thread(balancer.has_lost.wait, 30)
    await asyncio.sleep(0.5)
    await client.leave()
    balancer.loses_output = False
    await client.subscribe(device)
    assert await client.next_valve() == "closed"


async def test_a_goodbye_confirms_no_answer_to_a_request(hub):
    """The hub cannot see whether the client has read an answer. All cases run at once, because each waits for the pause."""

    async def check(protocol, request):
        device, client = await asyncio.to_thread(hub.device, f"unread-{protocol.__name__}-{request}"), protocol()
        await set_valve(device, "closed")
        await getattr(client, request)(device)
        await asyncio.sleep(0.5)
        await client.leave()
        await client.subscribe(device)
        if request == "subscribe":
            await asyncio.sleep(PAUSE_SECONDS - 5)
        assert await client.next_valve() == "closed"

    requests = ("subscribe", "read_twin")
    await asyncio.gather(*(check(protocol, request) for protocol in (OverMqtt, OverAmqp) for request in requests))


@pytest.mark.parametrize("protocol", [OverMqtt, OverAmqp])
async def test_firmware_that_ignores_known_versions_gets_a_postponed_change_with_the_next_one(hub, protocol):
    device, client = hub.device(f"postponed-{protocol.__name__}"), protocol()

    async def patch(**desired):
        await asyncio.to_thread(hub.registry.update_twin, device, {"properties": {"desired": desired}})

    await patch(valve="closed", fan="on")
    await client.subscribe(device)
    await asyncio.sleep(0.5)
    await client.leave()
    await client.subscribe(device)
    await patch(lamp="on", fan=None)
    await patch(lamp="off")
    assert await client.next_notice() == {"valve": "closed", "lamp": "on", "fan": None, "$version": 3}
    assert await client.next_notice() == {"lamp": "off", "$version": 4}


@pytest.mark.parametrize("protocol", [OverMqtt, OverAmqp])
async def test_missed_deletions_arrive_as_null_also_after_a_pause(hub, balancer, protocol):
    device, client = hub.device(f"deleted-{protocol.__name__}"), protocol()

    async def patch(**desired):
        await asyncio.to_thread(hub.registry.update_twin, device, {"properties": {"desired": desired}})

    await patch(valve="open", fan="on", jobs={"old": 1})
    await client.subscribe(device)
    assert await client.next_valve() == "open"
    balancer.loses_output = True
    await patch(fan=None, jobs=None)
    await patch(jobs={"new": 1})
    assert await asyncio.to_thread(balancer.has_lost.wait, 30)
    client.vanish()
    balancer.loses_output = False
    expected = {"valve": "open", "fan": None, "jobs": {"old": None, "new": 1}}
    await client.subscribe(device)
    assert await client.next_notice() == {**expected, "$version": 4}
    await client.leave()
    await client.subscribe(device)
    await patch(lamp="on")
    assert await client.next_notice() == {**expected, "lamp": "on", "$version": 5}


@pytest.mark.parametrize("proof", ["goodbye", "later input"])
@pytest.mark.parametrize("protocol", [OverMqtt, OverAmqp])
async def test_a_change_that_has_arrived_is_not_repeated_at_the_next_subscription(hub, balancer, protocol, proof):
    device, client = hub.device(f"got-{protocol.__name__}-{proof[0]}"), protocol()
    if proof == "goodbye":
        await set_valve(device, "closed")
        await client.subscribe(device)
        assert await client.next_valve() == "closed"
        await client.leave()
    else:
        await client.subscribe(device)
        await set_valve(device, "closed")
        assert await client.next_valve() == "closed"
        for pause in (PROOF_SECONDS, 0.5):
            client.send_something()
            await asyncio.sleep(pause)
        client.vanish()
    await client.subscribe(device)
    await set_valve(device, "open")
    assert await client.next_valve() == "open"
