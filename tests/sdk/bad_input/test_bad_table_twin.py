"""Invalid twin patches get status 400 on every protocol, and change nothing."""

import asyncio
import json

import pytest

from raw_bystander import bystander
from raw_codec import Long
from raw_device import RawDevice
from raw_message import message
from raw_mqtt import MqttDevice
from raw_service import request


def nested(levels, leaf=b"1"):
    return b'{"k":' * levels + leaf + b"}" * levels


def pretty(value):
    return json.dumps(value, ensure_ascii=False).encode()


# Invalid patches (device-protocols.md 6.2, 7.3).
PATCHES = {
    "empty": b"",
    "cut short": b'{"a": 1',
    "two documents": b'{"a": 1}{"b": 2}',
    "text behind": b'{"a": 1} x',
    "a word without quotes": b'{"a": yes}',
    "null in an array": b'{"a": [1, null]}',
    "not UTF-8": b'{"a": "\xff\xfe"}',
    "half a surrogate pair": b'{"a": "\\ud800"}',
    "NaN": b'{"a": NaN}',
    "a number beyond doubles": b'{"a": 1e400}',
    "array": b"[1]",
    "string": b'"a"',
    "number": b"1",
    "null": b"null",
    "boolean": b"true",
    "key with a dot": b'{"a.b": 1}',
    "key with a dollar": b'{"$a": 1}',
    "nested key with a dollar": b'{"a": {"$b": 1}}',
    "key with a blank": b'{"a b": 1}',
    "key with a control character": b'{"a\\u0001b": 1}',
    "key with a C1 control character": pretty({"a\x85b": 1}),
    "key in an array's object": b'{"a": [{"b.c": 1}]}',
    "key over 1 KB": pretty({"k" * 1025: 1}),
    "string over 4 KB": pretty({"a": "x" * 4097}),
    "depth of eleven": nested(12),
    "depth of twenty thousand": nested(20_000),
    "arrays fifty thousand deep": b'{"a": ' + b"[" * 50_000 + b"]" * 50_000 + b"}",
    "integer too large": b'{"a": 4503599627370496}',
    "integer too small": b'{"a": -4503599627370497}',
    "integer of a hundred digits": b'{"a": ' + b"9" * 100 + b"}",
}
# It is not known whether Azure IoT Hub returns 400 or 413.
OVERSIZE = {"over 32 KB": pretty({f"k{number}": "x" * 4000 for number in range(9)})}
# Valid patches at the limits.
EDGES = {
    # The section itself does not count as a level.
    "depth of ten": nested(11),
    "key of 1 KB": pretty({"k" * 1024: 1}),
    "string of 4 KB": pretty({"a": "x" * 4096}),
    "largest integers": b'{"a": 4503599627370495, "b": -4503599627370496}',
    "empty object": b"{}",
    "null of an absent member": b'{"absent": null}',
    "every JSON type": pretty({"s": "ä€😀", "n": -1.5e-3, "b": [True, {"x": []}], "o": {}}),
    "lenient JSON": b"{'a': 1, b: 'x\x01',}\0",
    "almost 32 KB": pretty({f"k{number}": "x" * 4000 for number in range(8)}),
}


class MqttClient:
    websocket = False

    async def open(self, device):
        self.client = await MqttDevice.login(device, websocket=self.websocket)
        assert await self.client.subscribe("$iothub/twin/res/#") in ([0], [1])

    async def patch(self, body):
        status, rest, answer = await self.client.patch(body)
        assert (status == 204) == rest.startswith("&$version="), rest
        return status, answer

    async def reported(self):
        return (await self.client.get())["reported"]

    async def close(self):
        await self.client.disconnect()


class MqttWebSocketClient(MqttClient):
    websocket = True


class AmqpClient:
    websocket = False

    async def open(self, device):
        self.raw = await RawDevice.connect(device, websocket=self.websocket)
        self.twin = await self.raw.twin()

    async def patch(self, body):
        status, _, answer = await self.twin.patch(body)
        return status, answer

    async def reported(self):
        return (await self.twin.get())["reported"]

    async def close(self):
        await self.raw.close()


class AmqpWebSocketClient(AmqpClient):
    websocket = True


CLIENTS = {"mqtt": MqttClient, "mqtt-ws": MqttWebSocketClient, "amqp": AmqpClient, "amqp-ws": AmqpWebSocketClient}


@pytest.mark.parametrize("frontend", CLIENTS)
async def test_invalid_reported_patch_is_refused_and_changes_nothing(hub, device, frontend):
    async with bystander(hub):
        client = CLIENTS[frontend]()
        await client.open(device)
        before = await client.reported()
        wrong = {}
        for label, body in (PATCHES | OVERSIZE).items():
            status, answer = await asyncio.wait_for(client.patch(body), 60)
            allowed = (400, 413) if label in OVERSIZE else (400,)
            # Node detects errors only by `errorCode` in the body (device-protocols.md 2.11).
            if status not in allowed or json.loads(answer).get("errorCode", 0) // 1000 != status:
                wrong[label] = (status, answer)
        assert not wrong
        assert await client.reported() == before
        for label, body in EDGES.items():
            status, answer = await client.patch(body)
            assert status == 204, (label, answer)
            members = await client.reported()
            await client.patch({name: None for name in members if name != "$version"})
        await client.close()


@pytest.mark.parametrize("section", ["desired", "tags"])
async def test_invalid_service_patch_is_refused_and_changes_nothing(hub, device, section):
    start, end = (b'{"properties": {"desired": ', b"}}") if section == "desired" else (b'{"tags": ', b"}")
    path = f"/twins/{device.id}"
    async with bystander(hub):
        before = (await request(hub, "GET", path)).json
        wrong = {}
        for label, body in (PATCHES | OVERSIZE).items():
            if label in ("null",):
                continue
            answer = await request(hub, "PATCH", path, start + body + end, headers={"If-Match": '"*"'})
            allowed = (400, 413) if label in OVERSIZE else (400,)
            if answer.status not in allowed or "iothub-errorcode" not in answer.headers:
                wrong[label] = answer
        assert not wrong
        assert (await request(hub, "GET", path)).json == before


async def test_invalid_twin_request_over_amqp_gets_an_error(hub, device):
    """Each request has an invalid operation or resource."""
    async with bystander(hub):
        raw = await RawDevice.connect(device)
        twin = await raw.twin()
        for annotations in (
            {"operation": "POST"},
            {},
            {"operation": "PATCH"},
            {"operation": "PATCH", "resource": "/tags"},
            {"operation": "PATCH", "resource": "/properties/desired"},
            {"operation": "PUT", "resource": "/properties/reported"},
            {"operation": Long(1)},
            {"operation": "get it"},
        ):
            status, _, body = await twin.ask(b"{}", **annotations)
            assert status in (400, 404, 405), (annotations, status)
            assert "errorCode" in json.loads(body)
        # A request without a correlation id, or an empty message, does not detach the link.
        await twin.sender.send(message(b" ", annotations={"operation": "GET"}), settled=True)
        await twin.sender.send(b"", settled=True)
        assert (await twin.get())["reported"] == {"$version": 1}
        await raw.close()


async def test_stale_and_invalid_versions_are_refused(hub, device):
    async with bystander(hub):
        client = await MqttDevice.login(device)
        await client.subscribe("$iothub/twin/res/#")
        for query, expected in [
            ("&$version=7", 412),
            ("&$version=1", 204),
            ("&$version=1", 412),
            ("&$version=x", 400),
            ("&$version=-1", 400),
            ("&$version=99999999999999999999", 400),
            ("&$version=2", 204),
        ]:
            status, _, body = await client.patch({"a": 1}, query)
            assert status == expected, (query, status, body)
        await client.disconnect()
        for etag, expected in [("AAAAAAAAAA8=", 412), ("nonsense", 412), ("*", 200)]:
            answer = await request(
                hub, "PATCH", f"/twins/{device.id}", {"tags": {"a": 1}}, headers={"If-Match": f'"{etag}"'}
            )
            assert answer.status == expected, answer
        stale = answer.json["etag"]
        assert (
            await request(hub, "PATCH", f"/twins/{device.id}", {"tags": {"a": 2}}, headers={"If-Match": f'"{stale}"'})
        ).status == 200
        answer = await request(
            hub, "PATCH", f"/twins/{device.id}", {"tags": {"a": 3}}, headers={"If-Match": f'"{stale}"'}
        )
        assert (answer.status, answer.headers["iothub-errorcode"]) == (412, "PreconditionFailed"), answer


async def test_invalid_twin_requests_of_services_are_refused(hub, device):
    path = f"/twins/{device.id}"
    async with bystander(hub):
        for method, where, body, expected in [
            ("GET", "/twins/nobody", None, 404),
            ("PATCH", "/twins/nobody", {"tags": {}}, 404),
            ("GET", f"{path}/modules/none", None, 404),
            ("PATCH", path, b"[]", 400),
            ("PATCH", path, b"", 400),
            ("PATCH", path, {"tags": 1}, 400),
            ("PATCH", path, {"properties": 1}, 400),
            ("PATCH", path, {"properties": {"desired": "x"}}, 400),
            ("PUT", path, {"tags": []}, 400),
            ("DELETE", path, None, 405),
            ("POST", path, b"{}", 405),
        ]:
            answer = await request(hub, method, where, body)
            allowed = (404, 405) if expected == 405 else (expected,)
            assert answer.status in allowed, (method, where, body, answer)
            assert "iothub-errorcode" in answer.headers, answer
