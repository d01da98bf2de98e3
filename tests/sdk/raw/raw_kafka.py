"""A Kafka client that packs its requests by hand (kafka.apache.org/protocol).

A layout is a letter of `struct`, "s" for a string, "n" for a string that may be null, "y" for bytes, a list for an array, or a
longer text or tuple for several fields. A response with another null, or with further bytes, fails the test.
"""

import io
import socket
import ssl
import struct
from collections import namedtuple
from contextlib import suppress

from kafka.record import MemoryRecords

from kafka_settings import PORT, USER, topic
from waiting import LIMIT

Api = namedtuple("Api", "key version request response")
PRODUCE = Api(0, 3, ("n", "h", "i", [("s", ["iy"])]), ([("s", ["ihqq"])], "i"))
FETCH = Api(1, 7, ("iiiibii", [("s", ["iqqi"])], ["s"]), ("ihi", [("s", [("ihqqq", ["qq"], "y")])]))
LIST_OFFSETS = Api(2, 1, ("i", [("s", ["iq"])]), [("s", ["ihqq"])])
METADATA = Api(3, 0, (["s"],), (["isi"], [("h", "s", [("hii", ["i"], ["i"])])]))
OFFSET_COMMIT = Api(8, 2, ("sisq", [("s", ["iqn"])]), [("s", ["ih"])])
OFFSET_FETCH = Api(9, 1, ("s", [("s", ["i"])]), [("s", ["iqnh"])])
FIND_COORDINATOR = Api(10, 0, ("s",), "hisi")
JOIN_GROUP = Api(11, 5, ("siisns", ["sy"]), ("ihisss", ["sny"]))
HEARTBEAT = Api(12, 3, "sisn", "ih")
SYNC_GROUP = Api(14, 3, ("sisn", ["sy"]), "ihy")
SASL_HANDSHAKE = Api(17, 1, ("s",), ("h", ["s"]))
API_VERSIONS = Api(18, 0, (), ("h", ["hhh"]))
SASL_AUTHENTICATE = Api(36, 0, ("y",), "hny")

EARLIEST, LATEST = -2, -1
MB = 1024 * 1024
LENGTHS = {"s": "h", "n": "h", "y": "i"}


def pack(layout, value):
    if isinstance(layout, list):
        return pack("i", len(value)) + b"".join(pack(layout[0], item) for item in value)
    if isinstance(layout, tuple) or len(layout) > 1:
        return b"".join(pack(*field) for field in zip(layout, value, strict=True))
    if layout not in LENGTHS:
        return struct.pack(f">{layout}", value)
    if value is None:
        return pack(LENGTHS[layout], -1)
    data = value if layout == "y" else value.encode()
    return pack(LENGTHS[layout], len(data)) + data


def unpack(layout, stream):
    if isinstance(layout, list):
        count = unpack("i", stream)
        assert count >= 0, "a null array"
        return [unpack(layout[0], stream) for _ in range(count)]
    if isinstance(layout, tuple) or len(layout) > 1:
        return tuple(unpack(field, stream) for field in layout)
    if layout not in LENGTHS:
        return struct.unpack(f">{layout}", stream.read(struct.calcsize(layout)))[0]
    length = unpack(LENGTHS[layout], stream)
    if length < 0:
        assert layout == "n", "a null value"
        return None
    return stream.read(length) if layout == "y" else stream.read(length).decode()


class Fetched:
    """One partition in the response to a fetch. Its batches must be whole, and have the right checksum."""

    def __init__(self, head, aborted, data):
        self.partition, self.error, self.end, stable_end, self.start = head
        batches = MemoryRecords(data)
        assert (stable_end, aborted, batches.valid_bytes()) == (self.end, [], len(data))
        self.size = len(data)
        self.records = []
        while batch := batches.next_batch():
            assert batch.validate_crc()
            self.records += batch
        self.offsets = [record.offset for record in self.records]


class Kafka:
    """One connection. Its requests are about `topic`, by default the built-in event log."""

    def __init__(self, hub, server_name=None):
        context = ssl.create_default_context(cafile=hub.ca)
        context.check_hostname = server_name is None
        plain = socket.create_connection((hub.hostname, PORT), LIMIT)
        self.socket = context.wrap_socket(plain, server_hostname=server_name or hub.hostname)
        self.input = self.socket.makefile("rb")
        self.topic = topic(hub)
        self.sent = self.received = 0

    @classmethod
    def connect(cls, hub, password=None, user=USER, server_name=None):
        client = cls(hub, server_name)
        assert client.log_in(user, password or hub.events) == (0, None)
        return client

    def log_in(self, user, password):
        """Returns the error code and its text."""
        assert self.call(SASL_HANDSHAKE, "PLAIN") == (0, ["PLAIN"])
        return self.call(SASL_AUTHENTICATE, f"\0{user}\0{password}".encode())[:2]

    def send(self, api, *fields):
        self.sent += 1
        header = pack("hhin", (api.key, api.version, self.sent, "raw"))
        self.socket.sendall(pack("y", header + pack(api.request, fields)))

    def receive(self, api):
        assert self.input.peek(1), "the hub has closed the connection"
        self.received += 1
        frame = io.BytesIO(unpack("y", self.input))
        correlation, response = unpack(("i", api.response), frame)
        assert (correlation, frame.read()) == (self.received, b"")
        return response

    def call(self, api, *fields):
        self.send(api, *fields)
        return self.receive(api)

    def until_closed(self, limit=LIMIT):
        """Waits for the end of the connection, which must come without further data."""
        self.socket.settimeout(limit)
        with suppress(ConnectionResetError):
            assert self.input.read(1) == b""

    def list_topics(self, *names):
        """Returns the error code of each topic."""
        return {name: error for error, name, _ in self.call(METADATA, names)[1]}

    def send_fetch(self, offsets, wait_ms=0, total=MB, each=MB):
        """Requests the offset of each partition, and offers a fetch session."""
        partitions = [(partition, offset, -1, each) for partition, offset in offsets.items()]
        self.send(FETCH, (-1, wait_ms, 1, total, 1, 0, 0), [(self.topic, partitions)], [])

    def receive_fetch(self):
        (_, error, session), [(_, partitions)] = self.receive(FETCH)
        assert (error, session) == (0, 0)
        return [Fetched(*partition) for partition in partitions]

    def fetch_many(self, offsets, **limits):
        self.send_fetch(offsets, **limits)
        return self.receive_fetch()

    def fetch(self, offset, partition=0, **limits):
        return self.fetch_many({partition: offset}, **limits)[0]

    def find_offset(self, time, partition=0):
        """Returns an offset and its time."""
        [(_, [(_, error, found, offset)])] = self.call(LIST_OFFSETS, -1, [(self.topic, [(partition, time)])])
        assert error == 0
        return offset, found

    def commit(self, group, offset, metadata="", partition=0, generation=-1, member=""):
        """Returns the error code."""
        offsets = [(self.topic, [(partition, offset, metadata)])]
        [(_, [(_, error)])] = self.call(OFFSET_COMMIT, (group, generation, member, 0), offsets)
        return error

    def get_commit(self, group, partition=0):
        """Returns the offset and its metadata."""
        [(_, [(_, offset, metadata, error)])] = self.call(OFFSET_FETCH, group, [(self.topic, [partition])])
        assert error == 0
        return offset, metadata
