"""A client for free topics that keeps its side of a session across connections (MQTT 5.0 §4.1, §4.3, §4.4)."""

import asyncio
import contextlib
import itertools
import random
import ssl
import struct

from load_plain import FAILURES
from mqtt import CONNACK, PUBACK, PUBLISH, SUBACK, Mqtt, packet, text
from streams import abort

ACCOUNT, PASSWORD = "campaign", "the password of the campaign"
PUBREC, PUBREL, PUBCOMP, UNSUBACK = 5, 6, 7, 11
V311, V5 = 4, 5
# The property Session Expiry Interval.
NEVER_EXPIRES = b"\x11\xff\xff\xff\xff"
PING_SECONDS, CONNECT_SECONDS, ROAM_SECONDS = 2, 30, 3
# Clients delay their acknowledgements, so that faults meet messages in each stage.
HOLD_SECONDS = 0.2


class Connection(Mqtt):
    """Puts all packets into a queue, and None at the end."""

    def __init__(self, reader, writer, level):
        super().__init__(reader, writer)
        self.level = level
        self.packets = asyncio.Queue()
        self.task.add_done_callback(lambda _: self.packets.put_nowait(None))

    def handle(self, first, body):
        if first >> 4 == CONNACK:
            self.session_present = bool(body[0])
            super().handle(first, body)
        else:
            self.packets.put_nowait((first, body))

    async def next_packet(self):
        """Pings while it waits, because a node may have closed the connection while its packets were dropped."""
        while True:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(PING_SECONDS):
                    return await self.packets.get()
            self.send(packet(0xC0, b""))

    def send(self, data):
        if not self.closed.is_set():
            with contextlib.suppress(*FAILURES):
                super().send(data)

    def send_later(self, data):
        asyncio.get_running_loop().call_later(HOLD_SECONDS, self.send, data)

    async def log_in(self, client_id, user=ACCOUNT, password=PASSWORD, clean=True, will=None):
        """Returns the code of the CONNACK, or None. `will` is a topic and a number, and has QoS 2."""
        flags = 0xC0 | (0x02 if clean else 0) | (0x14 if will else 0)
        body = text("MQTT") + struct.pack(">BBH", self.level, flags, 600)
        body += properties(self.level, b"" if clean else NEVER_EXPIRES) + text(client_id)
        if will:
            body += properties(self.level) + text(will[0]) + text(str(will[1]))
        self.send(packet(0x10, body + text(user) + text(password)))
        return await self.return_code()

    def parse_publish(self, first, body):
        """Returns the topic, the packet id and the number in the payload."""
        start = 2 + int.from_bytes(body[:2])
        end = start + (2 if first & 6 else 0)
        payload = body[end + 1 + body[end] :] if self.level == V5 else body[end:]
        return body[2:start].decode(), body[start:end], int(payload)


def properties(level, encoded=b""):
    return bytes([len(encoded)]) + encoded if level == V5 else b""


class Nodes:
    """Connects directly to the nodes, whose numbers begin with 1."""

    def __init__(self, hub, addresses):
        self.options = {"ssl": ssl.create_default_context(cafile=hub.ca), "server_hostname": hub.hostname}
        self.addresses = addresses

    async def open(self, node, level):
        return Connection(*await asyncio.open_connection(self.addresses[node - 1], 8883, **self.options), level)

    async def connect(self, client_id, level, node=None, seconds=None, **options):
        """Returns a connection to this node or a random one, or None after a pause."""
        connection = None
        with contextlib.suppress(*FAILURES):
            async with asyncio.timeout(seconds or (CONNECT_SECONDS if node else ROAM_SECONDS)):
                connection = await self.open(node or random.randint(1, len(self.addresses)), level)
                if await connection.log_in(client_id, **options) == 0:
                    return connection
        if connection:
            abort(connection.writer)
        await asyncio.sleep(0.3)
        return None


class Session:
    """A persistent session. With a `node`, it stays there and waits for every response. Otherwise it cuts its connection every
    few seconds, stays offline for up to `offline_seconds`, and continues on a random node. Members of a group share a `name`."""

    def __init__(self, nodes, history, client_id, level, node=None, offline_seconds=0):
        self.nodes = nodes
        self.history = history
        self.id = client_id
        self.name = client_id
        self.level = level
        self.node = node
        self.offline_seconds = offline_seconds
        self.on_message = lambda topic, number: None
        self.connection = None
        self.ids = itertools.cycle(range(1, 0x10000))
        # By packet id: the packets to repeat on the next connection, and the futures for their first responses.
        self.unanswered = {}
        self.answers = {}
        # The ids of received messages with QoS 2, until their PUBREL.
        self.unreleased = set()

    async def run(self):
        exists = False
        while True:
            connection = await self.nodes.connect(self.id, self.level, self.node, clean=False)
            if not connection:
                continue
            if exists and not connection.session_present:
                self.history.note("topic-error", self.id, "the hub has lost the session")
            exists, self.connection = True, connection
            for data in self.unanswered.values():
                connection.send(bytes([data[0] | 8]) + data[1:] if data[0] >> 4 == PUBLISH else data)
            try:
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(None if self.node else random.uniform(1, 8)):
                        while received := await connection.next_packet():
                            self.handle(*received)
            finally:
                self.connection = None
                abort(connection.writer)
            if self.node:
                self.history.note("topic-closed", self.id, self.node)
            await asyncio.sleep(random.uniform(0, self.offline_seconds))

    def handle(self, first, body):
        kind, packet_id = first >> 4, body[:2]
        if kind == PUBLISH:
            self.receive(first >> 1 & 3, *self.connection.parse_publish(first, body))
        elif kind == PUBREL:
            self.unreleased.discard(packet_id)
            self.connection.send_later(packet(PUBCOMP << 4, packet_id))
        elif kind == PUBCOMP:
            del self.unanswered[packet_id]
        elif kind in (PUBACK, PUBREC, SUBACK, UNSUBACK):
            code = int.from_bytes(body[2:][-1:] if kind in (SUBACK, UNSUBACK) else body[2:3])
            assert code < 0x80, f"{self.id}: the hub refused {self.unanswered[packet_id]} with {code:#x}"
            if kind == PUBREC:
                self.unanswered[packet_id] = packet(PUBREL << 4 | 2, packet_id)
                self.connection.send_later(self.unanswered[packet_id])
            else:
                del self.unanswered[packet_id]
            self.answers.pop(packet_id).set_result(None)

    def receive(self, qos, topic, packet_id, number):
        assert qos, f"{self.id}: {topic} arrived with QoS 0"
        # As in other clients, only the packet id identifies a repetition.
        if qos == 1 or packet_id not in self.unreleased:
            self.history.note("topic-message", self.name, [topic, number])
            self.on_message(topic, number)
        if qos == 2:
            self.unreleased.add(packet_id)
        self.connection.send_later(packet((PUBREC if qos == 2 else PUBACK) << 4, packet_id))

    async def request(self, first, payload, topic=b""):
        packet_id = next(self.ids).to_bytes(2)
        self.unanswered[packet_id] = packet(first, topic + packet_id + properties(self.level) + payload)
        self.answers[packet_id] = asyncio.get_running_loop().create_future()
        if self.connection:
            self.connection.send(self.unanswered[packet_id])
        await asyncio.shield(self.answers[packet_id])

    async def publish(self, topic, number, qos, retain):
        """Returns at the PUBACK or PUBREC."""
        await self.request(PUBLISH << 4 | qos << 1 | retain, str(number).encode(), text(topic))

    async def subscribe(self, topic_filter, qos):
        await self.request(0x82, text(topic_filter) + bytes([qos]))

    async def unsubscribe(self, topic_filter):
        await self.request(0xA2, text(topic_filter))
