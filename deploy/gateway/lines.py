"""An adapter for devices that send lines of text over TCP. docs/features/gateway.md explains it step by step."""

import asyncio
import os
import socket
import sys
from base64 import b64decode
from urllib.parse import parse_qsl, urlencode

from gateway import SYSTEM, Hub, Refused, proto, telemetry

LINE_BYTES_MAX = 512 * 1024
LOGIN_SECONDS = 30  # A client that has not attached a device after this time is disconnected.
STRANGERS_MAX = (
    100  # Clients without a device at a time: each can use the memory of two long lines. The oldest gives way.
)
# The devices behind lost connections are detached after 30 seconds.
KEEPALIVE = [
    (socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1),
    (socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, 15),
    (socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, 5),
    (socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, 30_000),
]
connections = {}  # The connection of each device, and whether the device has a key.
strangers = {}  # The connections that have not attached a device, in the order of their arrival.


def parse(text):
    """Splits `?name=value&name=value BODY`. The properties are optional."""
    bag, _, body = text[1:].partition(" ") if text.startswith("?") else ("", "", text)
    return parse_qsl(bag, keep_blank_values=True), body.encode()


async def execute(hub, device, verb, text):
    """Runs a command of a device, and returns the text after `ok`."""
    if verb in ("send", "send64"):
        properties, body = parse(text)
        await hub.call(device, telemetry=telemetry(properties, b64decode(body) if verb == "send64" else body))
    elif verb == "twin":
        twin = (await hub.call(device, get_twin=proto.GetTwin())).twin
        hub.tell(device, confirm_desired=proto.ConfirmDesired(version=twin.desired_version))
        return twin.json.decode()
    elif verb == "report":
        report = proto.UpdateReported(json=text.encode())
        return str((await hub.call(device, update_reported=report)).reported_version)
    elif verb == "listen":
        await hub.call(device, subscribe=proto.Subscribe(messages=10, methods=True, desired=True))
    elif verb in ("complete", "reject", "abandon"):
        settle = proto.SettleMessage(sequence=int(text), outcome=verb.upper())
        await hub.call(device, settle_message=settle)
    elif verb == "answer":
        call, status, body = (text + "  ").split(" ", 2)
        answer = proto.MethodResponse(id=int(call), status=int(status), json=body.strip().encode())
        await hub.call(device, method_response=answer)
    else:
        raise ValueError(f"unknown command {verb!r}")
    return ""


def on_event(hub, device, kind, event):
    """Writes an event of the hub to the connection of its device."""
    if kind == "lost":
        for name in list(connections):
            connections.pop(name)[0].close()
    elif device in connections:
        writer, _ = connections[device]
        if kind == "message":
            system = {key: getattr(event.system, name) for key, name in SYSTEM.items()}
            bag = [(key, value) for key, value in system.items() if value]
            bag = urlencode(bag + [(it.name, it.value) for it in event.properties])
            line = f"message {event.sequence} ?{bag} {event.body.decode(errors='replace')}"
        elif kind == "desired":
            line = f"desired {event.json.decode()}"
            hub.tell(device, confirm_desired=proto.ConfirmDesired(version=event.version))
        elif kind == "method":
            line = f"method {event.id} {event.name} {event.json.decode()}"
        else:
            line = f"detached {event.reason}"
        writer.write(line.replace("\n", " ").encode() + b"\n")
        if kind == "detached":
            del connections[device]
        if kind == "detached" or writer.transport.get_write_buffer_size() > LINE_BYTES_MAX:
            writer.close()


async def attach(hub, writer, name, key):
    """Connects a device. If it is connected already, it must prove its identity before it replaces its connection."""
    credentials = proto.Credentials(key=key) if key else None
    async with hub.login(name):
        if name in connections:
            older, has_key = connections[name]
            if key:
                await hub.call(name, renew=credentials)
            elif has_key:
                raise Refused(401003, "the key is missing")
            older.close()
            detach(hub, name, older)
        connections[name] = writer, bool(key)
        try:
            await hub.attach(name, credentials)
        except Refused:
            connections.pop(name, None)
            raise
    return name


def detach(hub, name, writer):
    """Detaches a device, unless another connection has replaced this one."""
    if name in connections and connections[name][0] is writer:
        del connections[name]
        hub.tell(name, detach=proto.Detach())


async def read_line(hub, device, reader, writer):
    try:
        return await reader.readline()
    except ValueError:
        detach(hub, device, writer)  # Events cannot be written after the end of the stream.
        writer.write(b"error 413001 a line must have at most 512 KB\n")
        writer.write_eof()
        while await reader.read(LINE_BYTES_MAX):
            pass  # If the connection ended before the client has sent everything, the error could be lost.
        return b""


def add_stranger(writer):
    """Notes a connection without a device. The oldest such connection ends if there are too many."""
    if writer not in strangers and len(strangers) >= STRANGERS_MAX:
        oldest = next(iter(strangers))
        del strangers[oldest]
        oldest.transport.abort()
    strangers[writer] = True


async def serve(hub, reader, writer):
    """Serves a device until it disconnects. The first command is `attach DEVICE KEY`."""
    device = None
    add_stranger(writer)
    asyncio.get_running_loop().call_later(LOGIN_SECONDS, lambda: device or writer.close())
    try:
        while line := await read_line(hub, device, reader, writer):
            verb, _, text = line.decode(errors="replace").rstrip("\r\n").partition(" ")
            try:
                if verb == "attach" and not device:
                    name, _, key = text.partition(" ")
                    strangers.pop(writer, None)
                    device, answer = await attach(hub, writer, name, key), ""
                else:
                    answer = await execute(hub, device or "", verb, text)
                writer.write(f"ok {answer}".strip().encode() + b"\n")
            except (Refused, ValueError) as error:
                if not device:
                    add_stranger(writer)
                writer.write(f"error {getattr(error, 'code', 400004)} {error}\n".encode())
            await writer.drain()
    except OSError:
        pass  # The connection was lost.
    finally:
        strangers.pop(writer, None)
        writer.close()
        detach(hub, device, writer)


async def main(address, port):
    account, ca_file = os.environ["IRONHUB_GATEWAY"], os.environ["IRONHUB_CA_FILE"]
    hub = Hub(address, account, ca_file, lambda *event: on_event(hub, *event))
    server = await asyncio.start_server(lambda *streams: serve(hub, *streams), None, int(port), limit=LINE_BYTES_MAX)
    for listener in server.sockets:
        for option in KEEPALIVE:  # The connections inherit them.
            listener.setsockopt(*option)
    async with server:
        await hub.run()


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
