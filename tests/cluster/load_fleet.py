"""Many plain MQTT devices that connect directly to the nodes, and record when each connection begins and ends.

Idle devices only send a message now and then. Busy devices also use twins, cloud-to-device messages and methods, each with a
service of its own. Both stay with their node and wait for every response, so that only the hub ends their connections.
Roaming devices are busy devices that move to the next node if theirs does not respond.

Each line on the standard input starts a roll call. The answer is a line with the devices that the hub does not serve.
"""

import asyncio
import itertools
import json
import os
import random
import resource
import ssl

from history import OK, REFUSED, UNKNOWN
from load import Load
from load_plain import FAILURES
from load_services import Caller
from mqtt import PUBACK, Mqtt
from streams import abort

# The seconds between the requests of an idle device, a busy device, and its service.
IDLE_INTERVAL, BUSY_INTERVAL, SERVICE_INTERVAL = 40, 0.5, 0.7
# Devices hold messages and method calls for a while, so that leaders move while these are open.
HOLD_SECONDS = 0.8
METHOD_SECONDS = 5
CONNECT_SECONDS, ROAM_SECONDS, ROLL_CALL_SECONDS = 30, 3, 90
# The devices that try to connect to one node at the same time. On a busy machine, more would slow each other down until
# all of them time out.
HANDSHAKES = 5
# The clock of a node may be days ahead.
EXPIRY = 2_000_000_000
COUNT = "SELECT connectionState, COUNT() AS devices FROM devices WHERE STARTSWITH(deviceId, 'fleet_') GROUP BY connectionState"


async def rest(seconds):
    await asyncio.sleep(seconds * random.uniform(0.5, 1.5))


class Connection(Mqtt):
    """Matches twin responses with their requests, and delays its own PUBACKs."""

    def send(self, data):
        if data[0] >> 4 == PUBACK:
            self.send_later(HOLD_SECONDS, super().send, data)
        else:
            super().send(data)

    def send_later(self, seconds, send, *arguments):
        asyncio.get_running_loop().call_later(seconds, lambda: self.writer.is_closing() or send(*arguments))

    def request(self, path, body=""):
        """Returns a future for the topic and payload of the response. It fails if the connection closes."""
        if self.closed.is_set():
            raise ConnectionError("closed")
        number, response = self.register()
        self.publish(f"$iothub/twin/{path}/?$rid={number}", body, qos=0)
        return response

    def resolve(self, topic, payload):
        response = self.waiting.pop(int(topic.split("$rid=")[1].split("&")[0]))
        if not response.done():
            response.set_result((topic, payload))


class Node:
    def __init__(self, load, number, address):
        self.number = number
        self.address = address
        self.context = ssl.create_default_context(cafile=load.ca)
        self.handshakes = asyncio.Semaphore(HANDSHAKES)

    async def connect(self, device, on_publish, seconds):
        """Returns a connection, or None after a pause."""
        client = None
        try:
            async with asyncio.timeout(seconds):
                client = Connection(
                    *await asyncio.open_connection(
                        self.address, 8883, ssl=self.context, server_hostname=device.hub.hostname
                    )
                )
                client.on_publish = lambda topic, payload, *_: on_publish(client, topic, payload)
                client.send_connect(device.id, device.user, device.token(expiry=EXPIRY), clean=False, keep_alive=1200)
                if await client.return_code() == 0:
                    return client
        except FAILURES:
            pass
        if client:
            abort(client.writer)
        await rest(0.3)
        return None


class IdleDevice:
    interval = IDLE_INTERVAL
    topics = ("$iothub/twin/res/#",)
    patience = None

    def __init__(self, load, device, node):
        self.history = load.history
        self.device = device
        self.id = device.id
        self.node = node
        self.numbers = itertools.count(load.first_number())
        self.unacknowledged = None
        self.client = None
        self.subscribed = asyncio.Event()

    async def connect(self):
        async with self.node.handshakes:
            return await self.node.connect(self.device, self.on_publish, CONNECT_SECONDS)

    async def run(self):
        while True:
            self.client = await self.connect()
            if self.client:
                self.history.note("connected", self.id, self.node.number)
                work = asyncio.create_task(self.work())
                await asyncio.wait([work, self.client.task], return_when=asyncio.FIRST_COMPLETED)
                if work.done() and not isinstance(work.exception(), FAILURES):
                    work.result()
                work.cancel()
                self.leave()

    def leave(self):
        if self.client:
            self.history.note("disconnected", self.id, "hub" if self.client.writer.is_closing() else "device")
            self.subscribed.clear()
            abort(self.client.writer)
            self.client = None

    async def work(self):
        await self.subscribe()
        self.subscribed.set()
        if self.unacknowledged:
            await self.send()
        while True:
            await asyncio.sleep(random.uniform(0, 2 * self.interval))
            await self.step()

    async def subscribe(self):
        await self.client.subscribe(*self.topics, qos=0)

    async def step(self):
        await self.send()

    async def send(self):
        """Sends the message of the previous connection again, or the next one."""
        if not self.unacknowledged:
            number = next(self.numbers)
            self.unacknowledged = number, self.history.begin("telemetry", self.id, number)
        number, request = self.unacknowledged
        # Before Python 3.12, `wait_for` can swallow a cancellation, and the work of two connections would run together.
        async with asyncio.timeout(self.patience):
            await self.client.publish(self.device.topic, str(number))
        self.history.end(request, OK)
        self.unacknowledged = None

    def on_publish(self, client, topic, payload):
        client.resolve(topic, payload)

    async def read_twin(self):
        """Returns the twin, with as many attempts and connections as this takes."""
        while True:
            await self.subscribed.wait()
            try:
                if self.client:
                    topic, payload = await self.client.request("GET")
                    if "/res/200/" in topic:
                        return json.loads(payload)
            except FAILURES:
                pass
            await rest(0.1)

    async def answer_roll_call(self):
        await self.read_twin()


class BusyDevice(IdleDevice):
    interval = BUSY_INTERVAL
    topics = (*IdleDevice.topics, "$iothub/twin/PATCH/properties/desired/#", "$iothub/methods/POST/#")

    def __init__(self, load, device, node):
        super().__init__(load, device, node)
        self.service = Service(load, self)
        self.desired_version = 0
        self.commands = set()

    async def run(self):
        await asyncio.gather(super().run(), self.service.run())

    async def subscribe(self):
        await super().subscribe()
        await self.client.subscribe(f"devices/{self.id}/messages/devicebound/#")
        topic, payload = await self.client.request("GET")
        assert "/res/200/" in topic
        self.desired_version = max(self.desired_version, json.loads(payload)["desired"]["$version"])

    async def step(self):
        await random.choice([self.send, self.report])()

    async def report(self):
        """Sends some reported patches without waiting in between. None is sent again."""
        requests = [self.history.begin("report", self.id) for _ in range(random.randint(1, 2))]
        responses = [self.client.request("PATCH/properties/reported", json.dumps({"request": one})) for one in requests]
        for request, response in zip(requests, responses, strict=True):
            async with asyncio.timeout(self.patience):
                topic, _ = await response
            if "/res/204/" in topic:
                self.history.end(request, OK, int(topic.split("$version=")[1].split("&")[0]))
            else:
                self.history.end(request, REFUSED if "/res/4" in topic else UNKNOWN, topic)

    def on_publish(self, client, topic, payload):
        if topic.startswith("$iothub/twin/res/"):
            client.resolve(topic, payload)
        elif topic.startswith("$iothub/twin/PATCH/"):
            desired = json.loads(payload)
            self.desired_version = max(self.desired_version, desired["$version"])
            self.history.note("notified", self.id, {"version": desired["$version"], "complete": "complete" in desired})
        elif topic.startswith("$iothub/methods/"):
            self.history.note("called", self.id, json.loads(payload))
            response = f"$iothub/methods/res/200/?$rid={topic.split('$rid=')[1]}"
            client.send_later(random.uniform(0, HOLD_SECONDS), client.publish, response, b"{}", 0)
        else:
            self.commands.add(payload.decode())
            self.history.note("received", self.id, payload.decode())

    async def answer_roll_call(self):
        """Also waits for all that the hub has accepted for this device: a session must keep its subscriptions."""
        version, commands = self.service.desired_version, set(self.service.commands)
        await self.read_twin()
        while self.desired_version < version or not commands <= self.commands:
            await asyncio.sleep(0.05)


class RoamingDevice(BusyDevice):
    patience = ROAM_SECONDS

    def __init__(self, load, device, node, nodes):
        super().__init__(load, device, node)
        self.nodes = itertools.cycle(nodes[node.number :] + nodes[: node.number])

    async def connect(self):
        self.node = next(self.nodes)
        return await self.node.connect(self.device, self.on_publish, ROAM_SECONDS)


async def record(caller, op, key, value, result, *request, **headers):
    """Sends a request of a service; returns its result if it succeeded. `result` computes it from the response."""
    number = caller.load.history.begin(op, key, value)
    answer = await caller.call(*request, **headers)
    if answer is not None and answer.status < 300:
        found = result(answer)
        caller.load.history.end(number, OK, found)
        return found
    caller.load.history.end(number, UNKNOWN if answer is None else REFUSED, answer and answer.status)
    return None


class Service:
    """Works with one device while it is connected, through the load balancer."""

    def __init__(self, load, device):
        self.caller = Caller(load)
        self.device = device
        self.twin = f"/twins/{device.id}"
        self.values = itertools.count(load.first_number())
        self.desired_version = 0
        self.commands = set()

    async def run(self):
        while True:
            await rest(SERVICE_INTERVAL)
            await self.caller.connect()
            if self.device.subscribed.is_set():
                await random.choice([self.desire, self.command, self.call, self.read_presence])(next(self.values))

    async def request(self, op, value, *arguments, **headers):
        return await record(self.caller, op, self.device.id, value, *arguments, **headers)

    async def desire(self, value):
        # Only the first patch has this property, so that a device can tell a patch from the complete section.
        patch = {"value": value} if self.desired_version else {"complete": True}
        version = await self.request(
            "desire",
            value,
            lambda answer: answer.json["properties"]["desired"]["$version"],
            "PATCH",
            self.twin,
            {"properties": {"desired": patch}},
            If_Match='"*"',
        )
        self.desired_version = version or self.desired_version

    async def command(self, value):
        path = f"/devices/{self.device.id}/messages/deviceBound"
        if await self.request("command", str(value), lambda _: True, "POST", path, str(value).encode()):
            self.commands.add(str(value))

    async def call(self, value):
        body = {"methodName": "reboot", "payload": value, "responseTimeoutInSeconds": METHOD_SECONDS}
        await self.request("method", value, lambda _: None, "POST", f"{self.twin}/methods", body)

    async def read_presence(self, _value):
        await self.request("presence", None, lambda answer: answer.json["connectionState"], "GET", self.twin)


async def count_devices(load):
    """Counts the devices of the fleet by their presence, which needs all partitions."""
    caller = Caller(load)
    while True:
        await rest(2)
        await caller.connect()
        await record(
            caller,
            "query",
            "fleet",
            len(load.devices),
            lambda answer: {row["connectionState"]: row["devices"] for row in answer.json},
            "POST",
            "/devices/query",
            {"query": COUNT},
        )


async def call_rolls(load, devices):
    while await asyncio.to_thread(load.lines.get):
        answers = {asyncio.create_task(device.answer_roll_call()): device for device in devices}
        done, missing = await asyncio.wait(answers, timeout=ROLL_CALL_SECONDS)
        await asyncio.gather(*done)
        for answer in missing:
            answer.cancel()
        print(
            json.dumps(sorted(f"{answers[one].id} on node {answers[one].node.number}" for one in missing)), flush=True
        )
    for device in devices:
        device.leave()
    os._exit(0)


async def main():
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    load = Load()
    nodes = [Node(load, number, address) for number, address in enumerate(load.addresses, 1)]
    kinds = {"idle": IdleDevice, "busy": BusyDevice, "roaming": lambda *arguments: RoamingDevice(*arguments, nodes)}
    devices = [
        kinds[name.split("_")[1]](load, device, node)
        for (name, device), node in zip(load.devices.items(), itertools.cycle(nodes))
    ]
    await asyncio.gather(call_rolls(load, devices), count_devices(load), *(device.run() for device in devices))


if __name__ == "__main__":
    asyncio.run(main())
