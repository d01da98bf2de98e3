"""Services that share twins, registry entries and queues with each other, for the check of linearizability.

Each of these objects is a key of the history. After a request with an unknown outcome, its clients continue with a new key,
because the check takes exponential time in the number of unknown writes to one key.
"""

import asyncio
import itertools
import json
import random

import sas
from history import OK, REFUSED, UNKNOWN
from load import Load
from load_plain import FAILURES
from mqtt import Mqtt
from raw_http import API, Http

INTERVAL = 0.5
TWINS, ENTRIES, QUEUES = 6, 4, 4


class Caller:
    """Sends HTTPS requests over one connection, and records them."""

    def __init__(self, load, token=None):
        self.load = load
        parts = sas.parse(load.service)
        self.token = token or sas.token(
            load.hostname, parts["SharedAccessKey"], parts["SharedAccessKeyName"], expiry=2_000_000_000
        )
        self.http = None

    async def connect(self):
        """Connects if necessary. Without a connection, there is no request whose outcome could be unknown."""
        while self.http is None:
            try:
                self.http = await Http.open(self.load)
            except FAILURES:
                await self.load.pause(0.3)

    async def call(self, method, path, body=None, **headers):
        """Returns the response, or None if the outcome is unknown."""
        content = b"" if body is None else body if isinstance(body, bytes) else json.dumps(body).encode()
        await self.connect()
        try:
            self.http.head(method, f"{path}?{API}", Authorization=self.token, Content_Length=len(content), **headers)
            self.http.send(content)
            answer = await self.http.answer()
        except FAILURES:
            answer = None
        if answer is None or answer.status >= 500:
            self.http.close()
            self.http = None
            return None
        return answer

    async def record(self, key, name, op, value, result, method, path, body=None, **headers):
        """Sends a request about the object with this name. `result` computes the recorded result of a response."""
        await self.connect()
        number = self.load.history.begin(op, name, value)
        answer = await self.call(method, path, body, **headers)
        if answer is None:
            self.load.history.end(number, UNKNOWN)
            # A read without a response changes nothing.
            if op not in ("read", "count"):
                key.retire(name)
            await self.load.pause(0.3)
        elif answer.status < 300 or answer.status == 404:
            self.load.history.end(number, OK, result(answer))
        else:
            self.load.history.end(number, REFUSED, answer.status)
        return answer


class Key:
    """The name of an object that several clients use, until one of them retires it."""

    def __init__(self, load, kind, number):
        self.prefix = f"{kind}/{number}/{load.run}"
        self.numbers = itertools.count(0)
        self.name = None
        self.retire(None)

    def retire(self, name):
        """Replaces the name, unless another client has done so."""
        if name == self.name:
            self.name = f"{self.prefix}/{next(self.numbers)}"


async def use_twin(load, device, key, values):
    """Writes and reads one desired property."""
    caller = Caller(load)
    path = f"/twins/{device.id}"
    while not load.ended.is_set():
        await load.pause(INTERVAL)
        name = key.name
        if random.random() < 0.5:
            value = next(values)
            await caller.record(
                key,
                name,
                "write",
                value,
                lambda _: None,
                "PATCH",
                path,
                {"properties": {"desired": {property_of(name): value}}},
                If_Match='"*"',
            )
        else:
            await caller.record(
                key,
                name,
                "read",
                None,
                lambda answer, name=name: answer.json["properties"]["desired"].get(property_of(name)),
                "GET",
                path,
            )


def property_of(name):
    """Returns the twin property for the name of a key."""
    return name.replace("/", "-")


async def read_twin_as_device(load, device, key):
    """Reads the same desired property through MQTT."""
    while not load.ended.is_set():
        await load.pause(INTERVAL)
        try:
            client = await Mqtt.connect(device)
            answers = asyncio.Queue()
            client.on_publish = lambda topic, payload, *_, answers=answers: answers.put_nowait((topic, payload))
            await client.subscribe("$iothub/twin/res/#")
            while not load.ended.is_set():
                name = key.name
                number = load.history.begin("read", name)
                client.publish("$iothub/twin/GET/?$rid=1", b"", qos=0)
                topic, payload = await asyncio.wait_for(answers.get(), 15)
                if not topic.startswith("$iothub/twin/res/200/"):
                    load.history.end(number, REFUSED, topic)
                    break
                load.history.end(number, OK, json.loads(payload)["desired"].get(property_of(name)))
                await load.pause(INTERVAL)
        except FAILURES:
            pass


async def use_entry(load, key, values):
    """Creates, reads, changes and deletes one device of the registry."""
    caller = Caller(load)
    while not load.ended.is_set():
        await load.pause(INTERVAL)
        name = key.name
        device = name.replace("/", "-")
        path = f"/devices/{device}"
        value = str(next(values))
        body = {"deviceId": device, "status": "disabled", "statusReason": value}
        op = random.choice(["create", "update", "delete", "read", "read"])
        if op == "create":
            await caller.record(key, name, op, value, found, "PUT", path, body)
        elif op == "update":
            await caller.record(key, name, op, value, found, "PUT", path, body, If_Match='"*"')
        elif op == "delete":
            await caller.record(
                key, name, op, None, lambda answer: answer.status != 404, "DELETE", path, If_Match='"*"'
            )
        else:
            await caller.record(
                key, name, op, None, lambda answer: found(answer) and answer.json["statusReason"], "GET", path
            )


def found(answer):
    """Returns True for a device, and None if there is none."""
    return None if answer.status == 404 else True


async def use_queue(load, key, values):
    """Sends commands to a device, and receives and completes them as this device, until the key is retired."""
    service = Caller(load)
    while not load.ended.is_set():
        name = key.name
        path = f"/devices/{name.replace('/', '-')}"
        await service.call("PUT", path, {"deviceId": path.removeprefix("/devices/")})
        answer = await service.call("GET", path)
        if answer is None or answer.status != 200:
            await load.pause(INTERVAL)
            continue
        secret = answer.json["authentication"]["symmetricKey"]["primaryKey"]
        device = Caller(load, sas.token(f"{load.hostname}{path}", secret, expiry=2_000_000_000))

        def current(name=name):
            return key.name == name and not load.ended.is_set()

        await asyncio.gather(
            send_commands(load, service, key, name, path, values, current),
            receive_commands(load, device, key, name, path, current),
        )


async def send_commands(load, service, key, name, path, values, current):
    while current():
        value = str(next(values))
        await service.record(
            key, name, "send", value, lambda _: None, "POST", f"{path}/messages/deviceBound", value.encode()
        )
        await load.pause(INTERVAL)
        if current() and random.random() < 0.2:
            await service.record(
                key, name, "count", None, lambda answer: answer.json["cloudToDeviceMessageCount"], "GET", path
            )


async def receive_commands(load, device, key, name, path, current):
    path += "/messages/deviceBound"
    while current():
        await load.pause(INTERVAL)
        answer = await device.record(
            key, name, "receive", None, lambda one: one.body.decode() if one.status == 200 else None, "GET", path
        )
        if answer is not None and answer.status == 200:
            lock = answer.headers["etag"].strip('"')
            await device.record(key, name, "complete", answer.body.decode(), lambda _: None, "DELETE", f"{path}/{lock}")


def main():
    load = Load()
    values = itertools.count(load.first_number())
    tasks = []
    for number, device in enumerate(load.devices.values()):
        key = Key(load, "twin", number)
        tasks += [
            use_twin(load, device, key, values),
            use_twin(load, device, key, values),
            read_twin_as_device(load, device, key),
        ]
    for number in range(ENTRIES):
        key = Key(load, "registry", number)
        tasks += [use_entry(load, key, values), use_entry(load, key, values)]
    tasks += [use_queue(load, Key(load, "queue", number), values) for number in range(QUEUES)]
    load.run_all(tasks)


if __name__ == "__main__":
    main()
