"""Devices without an SDK: MQTT with several messages in flight, AMQP, AMQP over WebSocket, and HTTPS."""

import asyncio
import random
import ssl

from history import OK
from load import Load
from mqtt import Mqtt
from raw_device import RawDevice
from raw_http import API, Http, target
from raw_link import ACCEPTED
from raw_message import message

# The seconds between the messages of a device.
INTERVAL = 2.0
# asyncio raises AttributeError when a program writes to a TLS connection that has just ended.
FAILURES = (OSError, EOFError, ssl.SSLError, AssertionError, AttributeError, TimeoutError, asyncio.IncompleteReadError)


class Unsent(Exception):
    """The hub answered, but did not accept the message."""


def check_open(connection):
    """A message on a closed connection would wait for its whole timeout."""
    if connection.closed.is_set():
        raise ConnectionError("closed")


class MqttSender:
    burst = 4

    def __init__(self, client, device):
        self.client = client
        self.device = device

    @classmethod
    async def connect(cls, device):
        return cls(await Mqtt.connect(device), device)

    def send(self, numbers):
        check_open(self.client)
        return [self.client.publish(self.device.topic, str(number)) for number in numbers]

    def close(self):
        self.client.writer.close()


class AmqpSender:
    burst = 1
    websocket = False

    def __init__(self, client, link):
        self.client = client
        self.link = link

    @classmethod
    async def connect(cls, device):
        client = await RawDevice.connect(device, websocket=cls.websocket)
        return cls(client, await client.telemetry())

    def send(self, numbers):
        check_open(self.client.connection)
        return [self.transfer(number) for number in numbers]

    async def transfer(self, number):
        state = await self.link.send(message(str(number).encode()))
        if state.descriptor != ACCEPTED:
            raise Unsent(state)

    def close(self):
        self.client.connection.abort()


class AmqpWebSocketSender(AmqpSender):
    websocket = True


class HttpSender:
    burst = 1

    def __init__(self, client, device):
        self.client = client
        self.device = device

    @classmethod
    async def connect(cls, device):
        return cls(await Http.open(device.hub), device)

    def send(self, numbers):
        return [self.post(number) for number in numbers]

    async def post(self, number):
        body = str(number).encode()
        self.client.head(
            "POST",
            target(self.device, "messages/events", API),
            Content_Length=len(body),
            Authorization=self.device.token(),
        )
        self.client.send(body)
        answer = await self.client.answer()
        if answer is None or answer.status != 204:
            raise Unsent(answer)

    def close(self):
        self.client.close()


SENDERS = {"mqtt": MqttSender, "amqp": AmqpSender, "amqp-ws": AmqpWebSocketSender, "http": HttpSender}


async def run_device(load, name, device):
    """Sends numbered messages. Those without a response are sent again after the next connect, first and in order."""
    kind = SENDERS[name.split("_")[0]]
    next_number = load.first_number()
    waiting = []
    # The last messages are repeated until they are acknowledged, also after the end of the load.
    while waiting or not load.ended.is_set():
        await asyncio.sleep(random.uniform(0.1, 0.5))
        client = None
        try:
            client = await kind.connect(device)
            while waiting or not load.ended.is_set():
                if not waiting:
                    for _ in range(random.randint(1, kind.burst)):
                        waiting.append((next_number, load.history.begin("telemetry", device.id, next_number)))
                        next_number += 1
                answers = [asyncio.ensure_future(one) for one in client.send([number for number, _ in waiting])]
                try:
                    for answer in answers:
                        await asyncio.wait_for(answer, 15)
                        load.history.end(waiting.pop(0)[1], OK)
                finally:
                    for answer in answers:
                        answer.cancel()
                await load.pause(INTERVAL)
        except (*FAILURES, Unsent):
            pass
        finally:
            if client:
                client.close()


if __name__ == "__main__":
    settings = Load()
    settings.run_all([run_device(settings, name, device) for name, device in settings.devices.items()])
