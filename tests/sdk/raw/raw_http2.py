"""An HTTP/2 client that can also violate the protocol (RFC 9113)."""

import asyncio
import ssl
import struct

from waiting import LIMIT
from streams import abort

DATA, HEADERS, RST_STREAM, SETTINGS, PING, WINDOW_UPDATE, CONTINUATION = 0, 1, 3, 4, 6, 8, 9
END_STREAM = ACK = 1
END_HEADERS = 4
INITIAL_WINDOW_SIZE = 4


def field(name, value):
    """Encodes a header without the tables of HPACK (RFC 7541 6.2.2)."""
    return b"\0" + b"".join(length(len(text)) + text for text in (name.encode(), value.encode()))


def length(number):
    """Encodes an integer with a prefix of 7 bits (RFC 7541 5.1)."""
    if number < 127:
        return bytes([number])
    encoded, number = [127], number - 127
    while number >= 128:
        encoded.append(number % 128 + 128)
        number //= 128
    return bytes([*encoded, number])


def frame(kind, flags, stream, payload=b""):
    return struct.pack(">I", len(payload))[1:] + struct.pack(">BBI", kind, flags, stream) + payload


class Http2:
    """A connection. `closed` is set when the hub has closed it."""

    def __init__(self, reader, writer):
        self.reader = reader
        self.writer = writer
        self.stream = -1
        self.closed = asyncio.Event()
        self.can_send = asyncio.Event()
        self.has_response = asyncio.Event()
        self.sent = 0

    @classmethod
    async def open(cls, hub, reads=True, window=65535):
        """`reads` is False for a client that reads no responses. `window` is the size of the responses that it accepts."""
        context = ssl.create_default_context(cafile=hub.ca)
        context.set_alpn_protocols(["h2"])
        made = cls(*await asyncio.wait_for(asyncio.open_connection(hub.hostname, 443, ssl=context), LIMIT))
        made.writer.write(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n")
        made.frame(SETTINGS, 0, 0, struct.pack(">HI", INITIAL_WINDOW_SIZE, window))
        made.reading = asyncio.create_task(made.read())
        # Before that, the connection accepts only 64 KB.
        await asyncio.wait_for(made.can_send.wait(), LIMIT)
        if not reads:
            made.reading.cancel()
        return made

    def frame(self, kind, flags, stream, payload=b""):
        self.write(frame(kind, flags, stream, payload))

    def write(self, data):
        self.sent += len(data)
        self.writer.write(data)

    def request(self, method, path, *, ends=True, flags=END_HEADERS, **headers):
        """Sends the head of a request; `_` in a name stands for `-`. Returns the number of its stream."""
        self.stream += 2
        head = [(":method", method), (":scheme", "https"), (":authority", "localhost"), (":path", path)]
        head += [(name.lower().replace("_", "-"), str(value)) for name, value in headers.items()]
        encoded = b"".join(field(*one) for one in head)
        self.frame(HEADERS, flags | (END_STREAM if ends else 0), self.stream, encoded)
        return self.stream

    async def read(self):
        """Answers SETTINGS and PING until the hub closes the connection."""
        try:
            while True:
                head = await self.reader.readexactly(9)
                kind, flags = head[3:5]
                payload = await self.reader.readexactly(int.from_bytes(head[:3], "big"))
                if kind in (SETTINGS, PING) and not flags & ACK:
                    self.frame(kind, ACK, 0, payload if kind == PING else b"")
                elif kind == WINDOW_UPDATE:
                    self.can_send.set()
                elif kind == HEADERS:
                    self.has_response.set()
        except (asyncio.IncompleteReadError, OSError):
            self.closed.set()

    def abort(self):
        """Closes the connection at once."""
        abort(self.writer)
