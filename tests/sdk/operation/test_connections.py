"""Limits for connections: before login, for each device, and behind load balancers. Each test has its own hub with
small limits."""

import asyncio
import ssl
import struct

import pytest

from hub import admin
from mqtt import Mqtt
from raw_http import Http, target
from waiting import LIMIT, until

PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
SETTINGS, PING = 4, 6
ACK = 1


def frame(kind, flags=0, payload=b""):
    """Returns an HTTP/2 frame for stream 0."""
    return len(payload).to_bytes(3, "big") + bytes([kind, flags]) + bytes(4) + payload


async def hold_connection(hub, held):
    """Keeps an HTTP/2 connection open as long as the hub permits: answers pings, but sends no request."""
    context = ssl.create_default_context(cafile=hub.ca)
    context.set_alpn_protocols(["h2"])
    try:
        reader, writer = await asyncio.open_connection("localhost", 443, ssl=context)
    except OSError:
        return
    held.append(writer)
    try:
        writer.write(PREFACE + frame(SETTINGS))
        while True:
            head = await reader.readexactly(9)
            payload = await reader.readexactly(int.from_bytes(head[:3], "big"))
            if head[3] in (SETTINGS, PING) and not head[4] & ACK:
                writer.write(frame(head[3], ACK, payload if head[3] == PING else b""))
    except (asyncio.IncompleteReadError, OSError):
        pass
    finally:
        held.remove(writer)
        writer.close()


async def test_connections_without_login_make_room_for_devices(new_hub):
    hub = new_hub("--limits-connections", "60", "--limits-handshake-seconds", "10").start()
    hub.use_one_node()
    device = hub.device("latecomer")
    held = []
    anonymous = [asyncio.create_task(hold_connection(hub, held)) for _ in range(80)]
    async with asyncio.timeout(60):
        while not held:
            await asyncio.sleep(0.1)
    client = None
    while client is None:
        try:
            client = await Mqtt.connect(device)
        except (OSError, AssertionError):
            # The newest anonymous connections still have time for their login.
            await asyncio.sleep(0.2)
    assert held, "the device can connect while anonymous connections are open"
    assert admin("/health/live")[0] == 200
    # The hub closes all anonymous connections in the end.
    await asyncio.wait_for(asyncio.gather(*anonymous), LIMIT)
    await client.send_acked(device.topic, "still here")
    await client.disconnect()


async def test_connections_per_device_are_limited_across_protocols(new_hub):
    hub = new_hub("--limits-connections-per-device", "2").start()
    hub.use_one_node()
    device, other = hub.device("greedy"), hub.device("modest")

    async def begin(sender):
        """Starts a telemetry request without its body, so that the connection stays open."""
        http = await Http.open(hub)
        http.head("POST", target(sender, "messages/events"), Authorization=sender.token(), Content_Length=1)
        return http

    async def send(sender):
        http = await begin(sender)
        http.send(b"x")
        return (await http.answer()).status

    # If a device has almost reached its limit, the hub closes connections after each response. So it can use any number
    # of connections one after the other.
    assert [await send(device) for _ in range(5)] == [204] * 5
    first, _second = await begin(device), await begin(device)
    async with asyncio.timeout(LIMIT):
        while await send(device) != 429:
            await asyncio.sleep(0.1)
    assert await send(other) == 204
    # Return code 3: server unavailable.
    await Mqtt.connect(device, expect=3)
    for protocol in ("https", "mqtt"):
        device.until_logged("too_many_connections", protocol)
    first.close()
    client = None
    while client is None:
        try:
            client = await Mqtt.connect(device)
        except AssertionError:
            await asyncio.sleep(0.1)
    await client.send_acked(device.topic, "x")


V2 = b"\r\n\r\n\0\r\nQUIT\n"
HEADERS = {
    "version 1": (b"PROXY TCP4 203.0.113.7 192.0.2.1 52953 8883\r\n", "203.0.113.7:52953"),
    "version 1, IPv6": (b"PROXY TCP6 2001:db8::7 2001:db8::1 52953 8883\r\n", "[2001:db8::7]:52953"),
    "version 2": (
        V2 + bytes([0x21, 0x11, 0, 12, 203, 0, 113, 8, 192, 0, 2, 1]) + struct.pack(">HH", 52953, 8883),
        "203.0.113.8:52953",
    ),
    "version 2, LOCAL": (V2 + bytes([0x20, 0, 0, 0]), "127.0.0.2:"),
}


async def behind_balancer(hub, header, port=8883, source="127.0.0.2"):
    """Opens a connection from `source` that sends `header` before the TLS handshake."""
    reader, writer = await asyncio.open_connection("127.0.0.1", port, local_addr=(source, 0))
    writer.write(header)
    context = ssl.create_default_context(cafile=hub.ca)
    await asyncio.wait_for(writer.start_tls(context, server_hostname="localhost"), LIMIT)
    return reader, writer


@pytest.mark.one_node("the load balancer hides the addresses of clients")
async def test_proxy_protocol_gives_the_address_of_the_client(new_hub):
    hub = new_hub("--proxy-protocol", "127.0.0.2,10.0.0.0/8", env={"IRONHUB_LOG": "info,ironhub=debug"}).start()
    device = hub.device("behind")
    for header, address in HEADERS.values():
        client = Mqtt(*await behind_balancer(hub, header))
        client.send_connect(device.id, device.user, device.token())
        assert await client.return_code() == 0, header
        await client.send_acked(device.topic, "x")
        await client.disconnect()
        until(lambda: f"peer={address}" in hub.log.read_text(), lambda: f"{address} in the log:\n{hub.tail()}")
        entry = hub.registry.request("GET", f"/devices/{device.id}/log").json["entries"][-1]
        assert entry["address"] in address, entry
    # Connections of the load balancer need a header. Other connections come directly from clients.
    with pytest.raises((OSError, ssl.SSLError, asyncio.IncompleteReadError)):
        await behind_balancer(hub, b"")
    await (await Mqtt.connect(device)).send_acked(device.topic, "x")


@pytest.mark.one_node("the load balancer hides the addresses of clients")
async def test_clients_beside_a_proxy_on_the_same_machine_need_no_header(new_hub):
    hub = new_hub("--proxy-protocol", "127.0.0.0/8,::1").start()
    device = hub.device("beside")
    await (await Mqtt.connect(device)).send_acked(device.topic, "x")
    header, address = next(iter(HEADERS.values()))
    client = Mqtt(*await behind_balancer(hub, header, source="127.0.0.1"))
    client.send_connect(device.id, device.user, device.token())
    assert await client.return_code() == 0
    until(
        lambda: any(
            entry["address"] in address
            for entry in hub.registry.request("GET", f"/devices/{device.id}/log").json["entries"]
        ),
        f"{address} in the device log",
    )
