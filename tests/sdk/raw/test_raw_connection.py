"""Tests how a device opens an AMQP connection: SASL mechanisms, CBS, certificates, and the fields of the hub's
frames."""

import asyncio
import hashlib
import subprocess
import time
import uuid

import pytest

import eventhub
from raw_amqp import AMQP, SASL, Amqp
from raw_codec import ULong
from raw_device import Cbs, RawDevice
from raw_link import ACCEPTED
from raw_message import message

TRANSPORTS = pytest.mark.parametrize("websocket", [False, True], ids=["amqp", "amqp-ws"])


@TRANSPORTS
@pytest.mark.parametrize("sasl", [None, "ANONYMOUS", "MSSBCBS"])
async def test_device_connects_with_each_sasl_mechanism(hub, device, sasl, websocket):
    raw = await RawDevice.connect(device, sasl=sasl, websocket=websocket)
    if sasl:
        assert {"MSSBCBS", "ANONYMOUS", "PLAIN", "EXTERNAL"} <= set(raw.connection.offered)
    link = await raw.telemetry()
    assert (await link.send(message(b"hello", app={"k": "v"}))).descriptor == ACCEPTED
    await raw.close()
    (event,) = eventhub.wait_for(hub, device.id, 1)
    assert (eventhub.body(event), event["app"]) == (b"hello", {"k": "v"})


@TRANSPORTS
async def test_sasl_plain_needs_no_cbs_token(hub, device, websocket):
    for name in ("localhost", "127.0.0.1", "127"):
        login = f"\0{device.id}@sas.{name}\0{device.token()}".encode()
        connection = await Amqp.connect(hub, "PLAIN", login, websocket=websocket)
        raw = RawDevice(await connection.begin(), device.id)
        link = await raw.telemetry()
        assert (await link.send(message(b"plain"))).descriptor == ACCEPTED
        await connection.close()


async def test_takeover_detaches_all_links(hub, device):
    """The Node SDK waits up to 45 s for the detach of its `$cbs` links, and sends nothing meanwhile."""
    first = await RawDevice.connect(device)
    link = await first.telemetry()
    second = await RawDevice.connect(device)
    await second.telemetry()
    assert (await link.until_detached())[0] == "amqp:link:stolen"
    for link in (first.cbs.sender, first.cbs.receiver):
        assert (await link.until_detached())[0] == "amqp:link:detach-forced"
    await first.connection.until_closed()
    await second.close()


async def test_sasl_plain_with_an_invalid_token_is_refused(hub, device):
    other = hub.device(device.id + "-x")
    for login in (
        f"\0{device.id}@sas.localhost\0{other.token()}",
        f"\0{device.id}@sas.localhost\0nonsense",
        f"\0nobody@sas.localhost\0{device.token()}",
        "no zeros",
    ):
        connection = await Amqp.dial(hub)
        assert await connection.authenticate("PLAIN", login.encode()) in (1, None), login
        assert await connection.within(connection.reader.read(), "the end") == b""


def self_signed(directory, name):
    """Creates a self-signed certificate. Returns (certificate file, key file, SHA-256 thumbprint)."""
    cert, key = directory / f"{name}.pem", directory / f"{name}.key"
    subprocess.run(
        [
            "openssl",
            "req",
            "-x509",
            "-newkey",
            "ec",
            "-pkeyopt",
            "ec_paramgen_curve:prime256v1",
            "-nodes",
            "-subj",
            f"/CN={name}",
            "-days",
            "2",
            "-keyout",
            key,
            "-out",
            cert,
        ],
        check=True,
        capture_output=True,
    )
    der = subprocess.run(["openssl", "x509", "-in", cert, "-outform", "DER"], check=True, capture_output=True).stdout
    return str(cert), str(key), hashlib.sha256(der).hexdigest().upper()


@TRANSPORTS
@pytest.mark.parametrize("sasl", [None, "EXTERNAL"])
async def test_device_connects_with_its_certificate(hub, tmp_path, sasl, websocket):
    name = f"x509-{sasl}-{websocket}"
    cert, key, thumbprint = self_signed(tmp_path, name)
    hub.registry.create(
        name,
        authentication={
            "type": "selfSigned",
            "x509Thumbprint": {"primaryThumbprint": thumbprint, "secondaryThumbprint": ""},
        },
    )
    connection = await Amqp.connect(hub, sasl, certificate=(cert, key), websocket=websocket)
    raw = RawDevice(await connection.begin(), name)
    assert (await (await raw.telemetry()).send(message(b"by certificate"))).descriptor == ACCEPTED
    await connection.close()
    assert [eventhub.body(event) for event in eventhub.wait_for(hub, name, 1)] == [b"by certificate"]


async def test_certificate_with_another_thumbprint_is_refused(hub, tmp_path):
    _, _, thumbprint = self_signed(tmp_path, "right")
    hub.registry.create(
        "x509-wrong",
        authentication={
            "type": "selfSigned",
            "x509Thumbprint": {"primaryThumbprint": thumbprint, "secondaryThumbprint": ""},
        },
    )
    cert, key, _ = self_signed(tmp_path, "x509-wrong")
    connection = await Amqp.connect(hub, None, certificate=(cert, key))
    session = await connection.begin()
    _, error = await session.sender("/devices/x509-wrong/messages/events", refused=True)
    assert error[0] == "amqp:unauthorized-access"
    await connection.close()


async def test_cbs_reply_returns_the_message_id_with_its_type(hub, device):
    connection = await Amqp.connect(hub)
    cbs = await Cbs.open(await connection.begin())
    for message_id in (ULong(0), ULong(2**40), uuid.uuid4(), "text", "ümläut"):
        # `Cbs.put` checks the type and value of the correlation id.
        assert await cbs.put(f"localhost/devices/{device.id}", device.token(), message_id=message_id) == 200
    await connection.close()


async def test_token_audiences_of_all_sdks_are_accepted(hub, device):
    connection = await Amqp.connect(hub)
    cbs = await Cbs.open(await connection.begin())
    for audience in (
        f"localhost/devices/{device.id}",
        f"localhost%2Fdevices%2F{device.id}",
        f"LOCALHOST/devices/{device.id}",
    ):
        assert await cbs.put(audience, device.token()) == 200, audience
    await connection.close()


async def test_links_except_cbs_require_a_token(hub, device):
    connection = await Amqp.connect(hub)
    session = await connection.begin()
    await Cbs.open(session)
    for kind, address in [
        ("sender", f"/devices/{device.id}/messages/events"),
        ("receiver", f"/devices/{device.id}/messages/devicebound"),
        ("sender", f"/devices/{device.id}/twin"),
    ]:
        _, error = await getattr(session, kind)(address, refused=True)
        assert error[0] == "amqp:unauthorized-access", (address, error)
    assert not connection.closed.is_set()
    await connection.close()


async def test_limits_in_open_and_attach_frames(hub, device):
    connection = await Amqp.connect(hub)
    fields = await connection.opened
    assert fields[2] >= 512, "max-frame-size"
    assert fields[3] >= 999, "channel-max: at least a thousand sessions"
    assert fields[4] >= 10_000, "idle-time-out"
    raw = RawDevice(await connection.begin(), device.id)
    cbs = await Cbs.open(raw.session)
    assert await cbs.put(f"localhost/devices/{device.id}", device.token()) == 200
    link = await raw.telemetry()
    assert link.fields[10] == 262_144, "max-message-size"
    assert link.fields[6].value[0] == raw.telemetry_address, "the hub must return the client's address"
    await link.until_credit()
    assert link.credit >= 100
    await connection.close()


async def test_unsupported_protocol_header_is_answered_with_the_supported_one(hub):
    for header in (b"AMQP\0\2\0\0", b"AMQP\2\1\0\0", b"AMQP\0\0\x09\1", b"GET / HT", b"\0" * 8):
        connection = await Amqp.dial(hub)
        connection.send(header)
        answer = await connection.within(connection.reader.read(), "the end")
        assert answer in (b"", AMQP, SASL), answer


async def test_hub_sends_empty_frames_to_an_idle_client(hub):
    """The hub must send a frame at least every half of the client's idle timeout."""
    connection = await Amqp.connect(hub, idle=1000)
    start = time.monotonic()
    while connection.empty_frames < 3:
        assert time.monotonic() - start < 60, "no empty frames"
        assert not connection.closed.is_set()
        await asyncio.sleep(0.02)
    await connection.close()
