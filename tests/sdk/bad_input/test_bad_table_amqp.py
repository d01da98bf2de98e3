"""Invalid AMQP input: token requests, links, messages, dispositions and frames."""

import asyncio
import struct

import pytest

import eventhub
import sas
from raw_amqp import AMQP, ATTACH, BEGIN, CLOSE, DETACH, DISPOSITION, END, FLOW, OPEN, SASL, TRANSFER, Amqp
from raw_bystander import bystander
from raw_codec import Described, Symbol, UInt, ULong, decode, encode, frame, performative
from raw_device import Cbs, RawDevice
from raw_link import ACCEPTED, REJECTED, outcome
from raw_message import BATCH, message

TOKEN = {"operation": "put-token", "type": "servicebus.windows.net:sastoken"}


async def test_invalid_token_request_gets_an_error_and_keeps_the_connection(hub, device):
    other = hub.device(device.id + "-x")
    name, token = f"localhost/devices/{device.id}", device.token()
    off = hub.registry.create(device.id + "-off", status="disabled")
    off_token = sas.token(f"localhost/devices/{off['deviceId']}", off["authentication"]["symmetricKey"]["primaryKey"])
    rows = [
        # label, application properties, value of the body, expected
        ("wrong key", {**TOKEN, "name": name}, device.token(key=other.primary), {401}),
        ("expired", {**TOKEN, "name": name}, device.token(expiry=1), {401}),
        ("another device's token", {**TOKEN, "name": name}, other.token(), {401}),
        (
            "another hub",
            {**TOKEN, "name": "elsewhere.example"},
            sas.token("elsewhere.example", device.primary),
            {401, 404},
        ),
        (
            "unknown device",
            {**TOKEN, "name": "localhost/devices/nobody"},
            sas.token("localhost/devices/nobody", device.primary),
            {401, 404},
        ),
        ("disabled device", {**TOKEN, "name": f"localhost/devices/{off['deviceId']}"}, off_token, {404}),
        ("no token", {**TOKEN, "name": name}, "", {400, 401}),
        ("not a token", {**TOKEN, "name": name}, "password", {400, 401}),
        ("bad encodings", {**TOKEN, "name": name}, "SharedAccessSignature sr=%zz&sig=%%%&se=x", {400, 401}),
        ("a number", {**TOKEN, "name": name}, ULong(1), {400, 401}),
        ("no name", TOKEN, token, {400}),
        ("no operation", {"type": TOKEN["type"], "name": name}, token, {400}),
        ("unknown operation", {**TOKEN, "operation": "steal-token", "name": name}, token, {400}),
        ("JSON web token", {**TOKEN, "type": "jwt", "name": name}, "a.b.c", {400, 401}),
        ("name that is not a string", {**TOKEN, "name": ULong(1)}, token, {400}),
        ("no properties", None, token, {400}),
    ]
    async with bystander(hub):
        connection = await Amqp.connect(hub)
        cbs = await Cbs.open(await connection.begin())
        for label, app, value, expected in rows:
            status, _ = await cbs.ask(value=value, app=app)
            assert status in expected, (label, status)
        # None of these requests has authenticated the connection, and a valid token still works.
        raw = RawDevice(await connection.begin(), device.id)
        _, error = await raw.session.sender(raw.telemetry_address, refused=True)
        assert error[0] == "amqp:unauthorized-access"
        assert await cbs.put(name, token) == 200
        # A later invalid token does not affect existing links.
        link = await raw.telemetry(name="telemetry")
        assert await cbs.put(name, device.token(key=other.primary)) == 401
        assert (await link.send(message(b"x"))).descriptor == ACCEPTED
        await connection.close()


def addresses(device, other):
    """Returns role, address and the allowed error conditions (device-protocols.md 3.5, 3.12)."""
    d, unauthorized = f"/devices/{device.id}", {"amqp:unauthorized-access"}
    # The hub may report a missing address as not found or as unauthorized.
    missing = {"amqp:not-found", "amqp:unauthorized-access"}
    wrong_role = {"amqp:not-allowed", "amqp:not-found", "amqp:unauthorized-access"}
    return [
        ("sender", f"/devices/{other.id}/messages/events", unauthorized),
        ("receiver", f"/devices/{other.id}/messages/devicebound", unauthorized),
        ("sender", f"/devices/{other.id}/twin", unauthorized),
        ("receiver", f"/devices/{other.id}/twin", unauthorized),
        ("sender", f"/devices/{other.id}/methods/devicebound", unauthorized),
        ("sender", f"/devices/{device.id}x/messages/events", unauthorized | missing),
        ("sender", f"/devices/{device.id.upper()}/messages/events", unauthorized | missing),
        ("sender", f"{d}/modules/none/messages/events", missing),
        ("receiver", f"{d}/modules/none/messages/devicebound", missing),
        ("sender", "/devices/nobody/messages/events", missing),
        ("sender", f"{d}/messages/nothing", missing),
        ("sender", f"{d}/twin/more", missing),
        ("sender", f"{d}//messages/events", missing),
        ("sender", f"{d}/../{other.id}/messages/events", missing),
        ("sender", f"{d}%2F..%2F{other.id}/messages/events", missing),
        ("sender", "/devices", missing),
        ("sender", "/", missing),
        ("sender", "", missing),
        ("receiver", "", missing),
        ("sender", "/devices//messages/events", missing),
        ("sender", "x" * 10_000, missing),
        ("sender", f"{d}/messages/devicebound", wrong_role),
        ("receiver", f"{d}/messages/events", wrong_role),
        ("sender", "/messages/devicebound", wrong_role),
        ("receiver", "/messages/serviceBound/feedback", wrong_role),
        ("receiver", "/messages/serviceBound/filenotifications", wrong_role),
        ("receiver", "messages/events/ConsumerGroups/$Default/Partitions/0", wrong_role),
    ]


async def test_link_to_invalid_address_is_refused_and_other_links_stay(hub, device):
    other = hub.device(device.id + "-x")
    async with bystander(hub):
        raw = await RawDevice.connect(device)
        stays = await raw.telemetry()
        wrong = {}
        for number, (role, address, expected) in enumerate(addresses(device, other)):
            closed, error = await getattr(raw.session, role)(address, name=f"wrong{number}", refused=True)
            if not closed or error is None or error[0] not in expected:
                wrong[f"{role} {address[:60]}"] = error
        assert not wrong
        assert (await stays.send(message(b"x"))).descriptor == ACCEPTED
        await raw.close()


async def test_model_id_has_the_same_limit_as_over_mqtt(hub, device):
    raw = await RawDevice.connect(device)
    _, error = await raw.telemetry(name="long", properties={"com.microsoft:model-id": "m" * 2049}, refused=True)
    assert error[0] == "com.microsoft:argument-error" and "2048" in error[1]
    link = await raw.telemetry(properties={"com.microsoft:model-id": "m" * 2048})
    assert (await link.send(message(b"x"))).descriptor == ACCEPTED
    await raw.close()


TRANSFERS = {
    "garbage": (b"\xff" * 40, {}),
    "cut short": (message(b"x" * 100, app={"k": "v"})[:-50], {}),
    "empty": (b"", {}),
    "no body": (encode(Described(0x74, {"k": "v"})), {}),
    "an unknown section": (encode(Described(0x7F, "x")) + message(b"x"), {}),
    "sections in the wrong order": (message(b"x") + encode(Described(0x74, {"k": "v"})), {}),
    "a property that is a map": (encode(Described(0x74, {"k": {"a": "b"}})) + message(b"x"), {}),
    "a property's name that is a number": (encode(Described(0x74, {UInt(1): "v"})) + message(b"x"), {}),
    "a batch of garbage": (message([b"\xff\xff"]), {"message_format": BATCH}),
    "a batch of nothing": (message([]), {"message_format": BATCH}),
    "a batch in a batch": (message([message([message(b"x")])[:-1]]), {"message_format": BATCH}),
    "a wrong count": (b"\x00\x53\x74\xd1\x00\x00\x00\x04\xff\xff\xff\xff", {}),
    "deeply nested lists": (b"\x00\x53\x77" + b"\xc0\xff\x01" * 2000, {}),
}


async def test_malformed_message_is_rejected_and_not_stored(hub, device):
    async with bystander(hub):
        raw = await RawDevice.connect(device)
        link = await raw.telemetry()
        wrong = {}
        for label, (data, options) in TRANSFERS.items():
            state = await link.send(data, **options)
            # The hub may store unusual messages that it can decode. It must reject the others with a reason.
            decodable = label in (
                "empty",
                "no body",
                "an unknown section",
                "sections in the wrong order",
                "a property that is a map",
                "a property's name that is a number",
                "a batch in a batch",
            )
            if state.descriptor == ACCEPTED and decodable:
                continue
            if state.descriptor != REJECTED or not state.value or state.value[0] is None:
                wrong[label] = state
        assert not wrong
        assert (await link.send(message(b"good"))).descriptor == ACCEPTED
        await raw.close()
        assert eventhub.body(eventhub.wait_for(hub, device.id, 1)[-1]) == b"good"


async def test_transfers_beyond_credit_wait_or_end_the_link(hub, device):
    async with bystander(hub):
        raw = await RawDevice.connect(device)
        link = await raw.telemetry()
        await link.until_credit()
        # Send much more than the credit in one write, before the hub can grant more. How many transfers exceed the
        # credit depends on the speed of the hub. It must store all of them, or refuse them with an error.
        first = raw.session.next_delivery
        raw.connection.send(
            b"".join(
                frame(
                    raw.session.channel,
                    performative(TRANSFER, link.handle, UInt(number), b"%d" % number, UInt(0), True) + message(b"x"),
                )
                for number in range(first, first + 20_000)
            )
        )
        raw.session.next_delivery += 20_000
        last = link.transfer(message(b"last"))
        ends = [asyncio.ensure_future(asyncio.shield(one)) for one in (link.detached, raw.session.ended, last)]
        done, _ = await asyncio.wait(ends, timeout=60, return_when=asyncio.FIRST_COMPLETED)
        assert done, "the hub does not react"
        if ends[2] in done and not ends[2].exception():
            assert ends[2].result().descriptor == ACCEPTED
            assert len(await asyncio.to_thread(eventhub.wait_for, hub, device.id, 20_001)) == 20_001
        else:
            error = raw.connection.error or (done.pop().result()[1] if ends[0] in done else done.pop().result())
            assert error[0] in ("amqp:link:transfer-limit-exceeded", "amqp:session:window-violation"), error
        raw.connection.abort()


async def test_dispositions_of_unknown_deliveries_are_ignored(hub, device):
    async with bystander(hub):
        raw = await RawDevice.connect(device)
        link = await raw.c2d()
        for first, last in [(0, None), (7, 900), (5, 2), (2**32 - 1, 3)]:
            raw.session.perform(
                DISPOSITION, True, UInt(first), None if last is None else UInt(last), True, outcome(ACCEPTED)
            )
        raw.session.perform(DISPOSITION, False, UInt(0), UInt(2**31), True, outcome(ACCEPTED))
        raw.session.perform(DISPOSITION, True, UInt(0), None, False, Described(0x29, []))
        telemetry = await raw.telemetry()
        assert (await telemetry.send(message(b"x"))).descriptor == ACCEPTED
        assert not link.detached.done()
        await raw.close()


def open_frame():
    return frame(0, performative(OPEN, "bad", "localhost"))


BEGIN_FRAME = frame(0, performative(BEGIN, None, UInt(0), UInt(100), UInt(100)))
CBS_ATTACH = performative(
    ATTACH, "l", UInt(0), False, None, None, Described(0x28, []), Described(0x29, ["$cbs"]), None, None, UInt(0)
)
OPENED = AMQP + open_frame()
BEGUN = OPENED + BEGIN_FRAME
ATTACHED = BEGUN + frame(0, CBS_ATTACH)
# Each input must end the connection or the session. After the end of its session, the client closes the connection.
FRAMES = {
    "a transfer before open": AMQP + frame(0, performative(TRANSFER, UInt(0), UInt(0), b"t")),
    "a begin before open": AMQP + BEGIN_FRAME,
    "open twice": OPENED + open_frame(),
    "open without a container": AMQP + frame(0, performative(OPEN)),
    "open with a number as its container": AMQP + frame(0, performative(OPEN, UInt(1))),
    # The hub may accept the next two, so the client sends a close.
    "open on another channel": AMQP + frame(9, performative(OPEN, "bad", "localhost")) + frame(0, performative(CLOSE)),
    "a maximum frame size below 512": AMQP
    + frame(0, performative(OPEN, "bad", "localhost", UInt(100)))
    + frame(0, performative(CLOSE)),
    "begin twice": BEGUN + BEGIN_FRAME,
    "an attach on a channel without a session": OPENED + frame(5, CBS_ATTACH),
    "an end on a channel without a session": OPENED + frame(5, performative(END)),
    "a channel beyond channel-max": OPENED + frame(65535, performative(BEGIN, None, UInt(0), UInt(1), UInt(1))),
    "a handle that is in use": ATTACHED + frame(0, CBS_ATTACH),
    "a transfer on an unknown handle": BEGUN + frame(0, performative(TRANSFER, UInt(3), UInt(0), b"t") + message(b"x")),
    "a flow on an unknown handle": BEGUN
    + frame(0, performative(FLOW, UInt(0), UInt(1), UInt(0), UInt(1), UInt(3), UInt(0), UInt(1))),
    "a detach of an unknown handle": BEGUN + frame(0, performative(DETACH, UInt(3), True)),
    "a transfer without a delivery id": ATTACHED + frame(0, performative(TRANSFER, UInt(0)) + message(b"x")),
    "a continuation of another delivery": ATTACHED
    + frame(0, performative(TRANSFER, UInt(0), UInt(0), b"t", UInt(0), False, True) + b"x")
    + frame(0, performative(TRANSFER, UInt(0), UInt(9), b"u", UInt(0), False, False) + b"x"),
    "a delivery tag of 33 bytes": ATTACHED
    + frame(0, performative(TRANSFER, UInt(0), UInt(0), b"t" * 33) + message(b"x")),
    "an unknown performative": OPENED + frame(0, performative(0x3F)),
    "a performative that is not a list": OPENED + frame(0, b"\x00\x53\x11\x41"),
    "a symbol as its descriptor": OPENED + frame(0, b"\x00" + encode(Symbol("nobody:begin:list")) + b"\x45"),
    "a body without a performative": OPENED + frame(0, encode("hello")),
    "a SASL frame": OPENED + frame(0, performative(0x41, Symbol("PLAIN"), b""), kind=1),
    "an unknown kind of frame": OPENED + frame(0, b"\x40", kind=9),
    "a size below eight": OPENED + struct.pack(">IBBH", 7, 2, 0, 0),
    "a data offset below two": OPENED + struct.pack(">IBBH", 8, 1, 0, 0),
    "a data offset beyond the frame": OPENED + struct.pack(">IBBH", 8, 200, 0, 0),
    "a frame of two gigabytes": OPENED + struct.pack(">IBBH", 2**31, 2, 0, 0) + b"x" * 1000,
    "a frame above the maximum": OPENED + frame(0, performative(CLOSE) + b"x" * 70_000),
    "a list with a wrong length": OPENED + frame(0, b"\x00\x53\x11\xd0\xff\xff\xff\xff\x00\x00\x00\x01"),
    "a list with a wrong count": OPENED + frame(0, b"\x00\x53\x11\xd0\x00\x00\x00\x04\xff\xff\xff\xff"),
    "an array of four billion nulls": OPENED
    + frame(0, b"\x00\x53\x11\xc0\x0b\x01\xf0\x00\x00\x00\x05\xff\xff\xff\xff\x40"),
    "nested descriptors": OPENED + frame(0, b"\x00" * 5000),
    "garbage": OPENED + bytes(range(256)) * 4,
    "a second protocol header": OPENED + AMQP,
}


LENIENT = ("open on another channel", "a maximum frame size below 512")


@pytest.mark.parametrize("websocket", [False, True], ids=["amqp", "amqp-ws"])
@pytest.mark.parametrize("label", FRAMES)
async def test_invalid_frame_ends_only_its_connection(hub, label, websocket):
    async with bystander(hub):
        connection = await Amqp.dial(hub, websocket)
        connection.send(FRAMES[label])
        closing = label in LENIENT
        try:
            assert await connection.within(connection.reader.readexactly(8), "a header") in (AMQP, SASL)
            while True:
                _, _, value, _ = await connection.within(connection.read_frame(), "an end")
                if value is None or value.descriptor not in (DETACH, END, CLOSE) or closing:
                    continue
                if value.descriptor == END and not value.value[-1]:
                    # Before its close the hub ends the session, because some clients ignore the close otherwise.
                    continue
                assert value.value[-1], f"no error in {value}"
                closing = True
                connection.send(frame(0, performative(CLOSE)))
        except (asyncio.IncompleteReadError, OSError):
            pass


SASLS = {
    "an unknown mechanism": SASL + frame(0, performative(0x41, Symbol("GUESS"), b""), kind=1),
    "no mechanism": SASL + frame(0, performative(0x41), kind=1),
    "an outcome by the client": SASL + frame(0, performative(0x44, b"\x00"), kind=1),
    "an AMQP frame": SASL + open_frame(),
    "a frame over 512 bytes": SASL + frame(0, performative(0x41, Symbol("PLAIN"), b"x" * 200_000), kind=1),
    "PLAIN without NUL bytes": SASL + frame(0, performative(0x41, Symbol("PLAIN"), b"nobody"), kind=1),
    "PLAIN without a response": SASL + frame(0, performative(0x41, Symbol("PLAIN"), None), kind=1),
    "garbage": SASL + b"\xff" * 100,
}


@pytest.mark.parametrize("label", SASLS)
async def test_failed_sasl_closes_the_connection(hub, label):
    async with bystander(hub):
        connection = await Amqp.dial(hub)
        connection.send(SASLS[label])
        answer = await connection.within(connection.reader.read(), "the end")
        # Either there is no outcome, or it has an error code (OASIS AMQP 1.0 part 5.3.3.6).
        outcome_at = answer.find(b"\x00\x53\x44")
        if outcome_at >= 0:
            assert decode(answer, outcome_at)[0].value[0] in (1, 2, 3, 4), answer
