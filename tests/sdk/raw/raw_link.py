"""Links of the AMQP client: credit, transfers, settlement and detach."""

import asyncio
import itertools
import uuid

from raw_codec import Described, UInt, performative
from raw_message import Message

FLOW, TRANSFER, DISPOSITION, DETACH = 0x13, 0x14, 0x15, 0x16
ACCEPTED, REJECTED, RELEASED, MODIFIED = 0x24, 0x25, 0x26, 0x27
numbers = itertools.count(1)


def outcome(code, *fields):
    return Described(code, list(fields))


class Delivery:
    """A message from the hub, with its delivery number and tag."""

    def __init__(self, number, tag, data, settled, message_format):
        self.number = number
        self.tag = tag
        self.settled = settled
        self.format = message_format
        self.message = Message(data)

    @property
    def lock(self):
        """The lock token: the delivery tag as text."""
        return str(uuid.UUID(bytes=self.tag))


class Link:
    """A link. `detached` is a future for the hub's detach: (closed, error)."""

    def __init__(self, session, name, receives):
        loop = asyncio.get_running_loop()
        self.session = session
        self.name = name
        self.receives = receives
        self.handle = UInt(next(session.handles))
        self.remote = None
        self.attached = loop.create_future()
        self.detached = loop.create_future()
        self.accepted = False
        self.detaching = False
        self.credit = 0
        self.count = 0
        self.deliveries = asyncio.Queue()
        self.parts = b""
        self.first = None
        self.changed = asyncio.Event()
        self.drained = False

    @property
    def connection(self):
        return self.session.connection

    def on_attach(self, fields):
        self.remote = fields[1]
        self.fields = fields
        # If the terminus or its address is missing, the hub refuses the link and is about to detach it.
        terminus = fields[5] if self.receives else fields[6]
        self.accepted = terminus is not None and bool(terminus.value) and terminus.value[0] is not None
        self.attached.set_result(fields)

    def on_flow(self, fields):
        if self.receives:
            self.drained = bool(fields[8])
            # `count` includes only deliveries that `receive` has returned.
            self.count = max(self.count, (fields[5] or 0) - self.deliveries.qsize())
        else:
            self.credit = (fields[5] or 0) + fields[6] - self.count
        self.changed.set()

    def on_transfer(self, fields, payload):
        if self.first is None:
            self.first = fields
        self.parts += payload
        if not fields[5]:
            first, data = self.first, self.parts
            self.first, self.parts = None, b""
            self.deliveries.put_nowait(Delivery(first[1], first[2], data, bool(first[4] or fields[4]), first[3]))

    def on_detach(self, closed, error):
        self.session.links.remove(self)
        self.detached.set_result((bool(closed), error))
        if not self.detaching:
            self.session.perform(DETACH, self.handle, True)

    # Actions of the client.

    def flow(self, credit, drain=None):
        session = self.session
        session.perform(
            FLOW,
            UInt(session.received),
            UInt(100_000),
            UInt(session.next_delivery),
            UInt(100_000),
            self.handle,
            UInt(self.count),
            UInt(credit),
            None,
            drain,
        )

    async def receive(self):
        """Waits for the next delivery."""
        delivery = await self.connection.within(self.next_delivery(), f"a message from {self.name}")
        self.count += 1
        return delivery

    async def next_delivery(self):
        got = asyncio.ensure_future(self.deliveries.get())
        end = asyncio.ensure_future(asyncio.shield(self.detached))
        try:
            await asyncio.wait([got, end], return_when=asyncio.FIRST_COMPLETED)
            if got.done():
                return got.result()
        finally:
            # Cancel both tasks, also after a timeout. An old task would take the delivery that the next call waits for.
            end.cancel()
            got.cancel()
        raise AssertionError(f"the hub detached {self.name}: {self.detached.result()}")

    def settle(self, delivery, code=ACCEPTED, *fields, settled=True):
        self.session.perform(DISPOSITION, True, UInt(delivery.number), None, settled, outcome(code, *fields))

    async def until_credit(self):
        async def wait():
            while self.credit <= 0:
                self.changed.clear()
                await self.changed.wait()

        await self.connection.within(wait(), f"credit for {self.name}")

    def transfer(self, data, settled=False, message_format=0, chunk=None, tag=None):
        """Sends one delivery, even without credit. Returns a future for its outcome."""
        session = self.session
        number = session.next_delivery
        session.next_delivery += 1
        self.count += 1
        self.credit -= 1
        future = asyncio.get_running_loop().create_future()
        if settled:
            future.set_result(None)
        else:
            session.unsettled[number] = future
        tag = tag or b"%d" % next(numbers)
        chunk = chunk or max(min(self.connection.max_frame_size, 65536) - 64, 1)
        parts = [data[at : at + chunk] for at in range(0, len(data), chunk)] or [b""]
        for at, part in enumerate(parts):
            more = at < len(parts) - 1
            body = performative(TRANSFER, self.handle, UInt(number), tag, UInt(message_format), settled, more)
            session.connection.send_frame(session.channel, body + part)
        return future

    async def send(self, data, **options):
        """Waits for credit, then sends a delivery; returns its outcome."""
        await self.until_credit()
        return await self.connection.within(self.transfer(data, **options), f"an outcome on {self.name}")

    async def until_detached(self):
        """Waits until the hub detaches the link; returns (condition, description) of the error."""
        return (await self.connection.within(asyncio.shield(self.detached), f"the detach of {self.name}"))[1]

    async def detach(self, closed=True):
        self.detaching = True
        self.session.perform(DETACH, self.handle, closed)
        await self.connection.within(asyncio.shield(self.detached), f"the detach of {self.name}")
