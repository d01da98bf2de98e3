"""A blocking client for MQTT 5 and 3.1.1 that shows each reason code, flag and property. It reads only when a test asks for a packet."""

import io
import itertools
import socket
import ssl
from dataclasses import dataclass, field

from mqtt import packet, text
from waiting import LIMIT

CONNACK, PUBLISH, PUBACK, PUBREC, PUBREL, PUBCOMP, SUBACK, UNSUBACK, PINGRESP, DISCONNECT = (
    2,
    3,
    4,
    5,
    6,
    7,
    9,
    11,
    13,
    14,
)
# Subscription options (MQTT 5.0 §3.8.3.1).
NO_LOCAL, RETAIN_AS_PUBLISHED, RETAINED_IF_NEW, NO_RETAINED = 0x04, 0x08, 0x10, 0x20
# The identifier and the type, or the size of an integer (§2.2.2.2). The values of "pairs" and "varints" are lists.
PROPERTIES = {
    "payload_format": (0x01, 1),
    "message_expiry": (0x02, 4),
    "content_type": (0x03, "text"),
    "response_topic": (0x08, "text"),
    "correlation_data": (0x09, "bytes"),
    "identifiers": (0x0B, "varints"),
    "session_expiry": (0x11, 4),
    "assigned_client_id": (0x12, "text"),
    "server_keep_alive": (0x13, 2),
    "authentication_method": (0x15, "text"),
    "will_delay": (0x18, 4),
    "reason_string": (0x1F, "text"),
    "receive_maximum": (0x21, 2),
    "alias_maximum": (0x22, 2),
    "alias": (0x23, 2),
    "maximum_qos": (0x24, 1),
    "user_properties": (0x26, "pairs"),
    "maximum_packet_size": (0x27, 4),
}
BY_IDENTIFIER = {identifier: (name, kind) for name, (identifier, kind) in PROPERTIES.items()}


def varint(number):
    return bytes([number]) if number < 0x80 else bytes([number & 0x7F | 0x80]) + varint(number >> 7)


def encode_properties(properties):
    out = b""
    for name, value in properties.items():
        identifier, kind = PROPERTIES[name]
        if kind == "pairs":
            values = [text(key) + text(item) for key, item in value]
        elif kind == "varints":
            values = map(varint, value)
        else:
            values = [value.to_bytes(kind) if isinstance(kind, int) else text(value)]
        out += b"".join(bytes([identifier]) + encoded for encoded in values)
    return varint(len(out)) + out


def read_exactly(stream, count):
    data = stream.read(count)
    if len(data) < count:
        raise EOFError
    return data


def read_value(stream, kind):
    if isinstance(kind, int):
        return int.from_bytes(read_exactly(stream, kind))
    if kind == "pairs":
        return read_value(stream, "text"), read_value(stream, "text")
    if kind == "varints":
        digit = read_value(stream, 1)
        return digit if digit < 0x80 else digit & 0x7F | read_value(stream, kind) << 7
    data = read_exactly(stream, read_value(stream, 2))
    return data.decode() if kind == "text" else data


def read_properties(stream):
    stream, properties = io.BytesIO(read_exactly(stream, read_value(stream, "varints"))), {}
    while identifier := stream.read(1):
        name, kind = BY_IDENTIFIER[identifier[0]]
        if kind in ("pairs", "varints"):
            properties.setdefault(name, []).append(read_value(stream, kind))
        else:
            assert name not in properties, f"{name} is repeated"
            properties[name] = read_value(stream, kind)
    return properties


@dataclass
class Packet:
    kind: int
    qos: int
    retain: bool
    dup: bool
    id: int = 0
    code: int = 0
    session_present: bool = False
    topic: str = ""
    properties: dict = field(default_factory=dict)
    payload: bytes = b""


def decode(first, body, version):
    stream, got = io.BytesIO(body), Packet(first >> 4, first >> 1 & 3, bool(first & 1), bool(first & 8))
    has_payload = got.kind in (PUBLISH, SUBACK, UNSUBACK)
    if got.kind == CONNACK:
        got.session_present = bool(read_value(stream, 1))
    if got.kind == PUBLISH:
        got.topic = read_value(stream, "text")
    if got.qos or PUBACK <= got.kind <= UNSUBACK:
        got.id = read_value(stream, 2)
    if got.kind == CONNACK or (version == 5 and not has_payload):
        got.code = int.from_bytes(stream.read(1))
    if version == 5 and (has_payload or got.kind == CONNACK or stream.tell() < len(body)):
        got.properties = read_properties(stream)
    got.payload = stream.read()
    assert has_payload or not got.payload, f"surplus bytes in {got}"
    return got


class Client:
    """One connection with `version` 3 (MQTT 3.1.1) or 5. Further keyword arguments are properties, which version 3 omits."""

    def __init__(self, hub, version=5, tls=True):
        self.version = version
        self.unread = []
        self.ids = itertools.cycle(range(1, 65536))
        self.socket = socket.create_connection((hub.hostname, 8883 if tls else 1883), LIMIT)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if tls:
            context = ssl.create_default_context(cafile=hub.ca)
            self.socket = context.wrap_socket(self.socket, server_hostname=hub.hostname)
        self.stream = self.socket.makefile("rb")

    def encode(self, properties):
        return encode_properties(properties) if self.version == 5 else b""

    def send(self, first, body=b""):
        self.socket.sendall(packet(first, body))

    def read(self):
        """Returns the next packet, or None at the end of the connection."""
        try:
            first = read_value(self.stream, 1)
            body = read_exactly(self.stream, read_value(self.stream, "varints"))
        except (EOFError, ConnectionError, ssl.SSLError):
            return None
        return decode(first, body, self.version)

    def take(self, kind):
        """Returns the next packet of this kind, and keeps the others."""
        for index in itertools.count():
            if index == len(self.unread):
                if not (got := self.read()):
                    raise ConnectionError(f"closed before a packet of type {kind}, after {self.unread[-1:]}")
                self.unread.append(got)
            if self.unread[index].kind == kind:
                return self.unread.pop(index)

    def login(self, client_id, user, password, clean=True, keep_alive=600, will=None, expect=0, **properties):
        """`will` has a topic, and can have payload, qos, retain and properties. `expect` is the code of the CONNACK."""
        flags, body = 0xC0 | clean << 1, self.encode(properties) + text(client_id)
        if will := dict(will or {}):
            flags |= 4 | will.pop("qos", 1) << 3 | will.pop("retain", False) << 5
            message = text(will.pop("topic")) + text(will.pop("payload", "gone"))
            body += self.encode(will) + message
        head = text("MQTT") + bytes([max(self.version, 4), flags]) + keep_alive.to_bytes(2)
        self.send(0x10, head + body + text(user) + text(password))
        self.connack = self.take(CONNACK)
        assert expect in (None, self.connack.code), self.connack
        return self

    def send_publish(self, topic, payload="", qos=1, retain=False, repeats=None, **properties):
        """Returns the packet id. `repeats` is the id of an earlier packet."""
        number = repeats or next(self.ids)
        head = text(topic) + (number.to_bytes(2) if qos else b"") + self.encode(properties)
        payload = payload if isinstance(payload, bytes) else str(payload).encode()
        self.send(0x30 | bool(repeats) << 3 | qos << 1 | retain, head + payload)
        return number

    def send_ack(self, kind, number, code=0):
        self.send(kind << 4 | (2 if kind == PUBREL else 0), number.to_bytes(2) + (bytes([code]) if code else b""))

    def take_ack(self, kind, number):
        got = self.take(kind)
        assert got.id == number, got
        return got.code

    def publish(self, topic, payload="", qos=1, expect=0, **options):
        """Completes the exchange. `expect` is the code of the PUBACK or PUBREC."""
        self.publish_all([(topic, payload)], qos, expect, **options)

    def publish_all(self, messages, qos=1, expect=0, **options):
        """Sends each (topic, payload) before it waits for the first acknowledgement."""
        numbers = [self.send_publish(topic, payload, qos, **options) for topic, payload in messages]
        for number in numbers if qos else []:
            code = self.take_ack(PUBACK if qos == 1 else PUBREC, number)
            assert code == expect, f"code {code:#x}, expected {expect:#x}"
        if qos == 2 and not expect:
            for number in numbers:
                self.send_ack(PUBREL, number)
            assert not any(self.take_ack(PUBCOMP, number) for number in numbers)

    def send_subscribe(self, *filters, qos=1, options=0, **properties):
        body = b"".join(text(one) + bytes([qos | options]) for one in filters)
        self.send(0x82, next(self.ids).to_bytes(2) + self.encode(properties) + body)

    def subscribe(self, *filters, qos=1, expect=None, **options):
        """`expect` has the codes of the SUBACK. By default all filters must be granted."""
        self.send_subscribe(*filters, qos=qos, **options)
        codes = list(self.take(SUBACK).payload)
        assert codes == (expect or [qos] * len(filters)), f"SUBACK {bytes(codes).hex(' ')}"
        return self

    def unsubscribe(self, *filters):
        """Returns the codes of the UNSUBACK."""
        self.send(0xA2, next(self.ids).to_bytes(2) + self.encode({}) + b"".join(map(text, filters)))
        return list(self.take(UNSUBACK).payload)

    def acknowledge(self, message):
        if message.qos == 1:
            self.send_ack(PUBACK, message.id)
        elif message.qos == 2:
            self.send_ack(PUBREC, message.id)
            assert self.take_ack(PUBREL, message.id) == 0
            self.send_ack(PUBCOMP, message.id)
        return message

    def next(self):
        """Acknowledges and returns the next message."""
        return self.acknowledge(self.take(PUBLISH))

    def read_until(self, payload=b"end"):
        """Returns the messages before the one with this payload."""
        return list(itertools.takewhile(lambda message: message.payload != payload, iter(self.next, None)))

    def ping(self):
        """Returns the unread packets before the PINGRESP."""
        self.send(0xC0)
        self.take(PINGRESP)
        return self.unread

    def until_closed(self):
        """Returns the code of the hub's DISCONNECT, or None."""
        self.unread.extend(iter(self.read, None))
        self.close()
        return next((got.code for got in self.unread if got.kind == DISCONNECT), None)

    def disconnect(self, code=0, **properties):
        self.send(0xE0, bytes([code]) + self.encode(properties) if code or properties else b"")
        return self.until_closed()

    def close(self):
        """Closes the connection without DISCONNECT."""
        self.stream.close()
        self.socket.close()
