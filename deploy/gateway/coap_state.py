"""The state of a device of the CoAP adapter."""

import asyncio
import time

import aiocoap
from aiocoap import error

from gateway import proto

OBSERVABLE = ("desired", "message", "method")


class Device:
    """An attached device, with the messages and method calls that it has not settled."""

    def __init__(self, key):
        self.key, self.used = key, time.monotonic()
        self.open = {"message": {}, "method": {}}
        self.read = {"message": None, "method": None}  # The numbers that the device has received last.
        self.observers = {resource: set() for resource in OBSERVABLE}
        self.changed = {resource: asyncio.Event() for resource in OBSERVABLE}
        self.waiting, self.has_methods, self.subscribed = 0, False, proto.Subscribe()

    def newest(self, resource):
        """Returns the number of the newest open item, and the item. There is at most one message."""
        return next(reversed(self.open[resource].items()), (None, None))

    def chosen(self, resource, request):
        """Returns the number in If-Match, or that of the item that the device has received last."""
        tag = next(iter(request.opt.if_match), b"")
        number = int.from_bytes(tag, "big") if tag else self.read[resource]
        if number not in self.open[resource]:
            raise error.PreconditionFailed()
        return number

    def subscription(self):
        """Returns the subscription that the device needs now, or nothing if it has not changed.

        The hub locks messages for a subscribed device, and each expired lock counts as a delivery. The device therefore
        gets one message at a time, and only while it waits for one or can settle it.
        """
        message = self.waiting or self.observers["message"] or self.read["message"] in self.open["message"]
        if not message:
            self.open["message"].clear()
        before, self.subscribed = (
            self.subscribed,
            proto.Subscribe(
                messages=1 if message else 0, methods=self.has_methods, desired=bool(self.observers["desired"])
            ),
        )
        return self.subscribed if self.subscribed != before else None

    def notify(self, resource, error_code=None):
        """Sends the new state to all observers, or an error, which ends their observations."""
        self.changed[resource].set()
        for observer in list(self.observers[resource]):
            # aiocoap changes the message, so each observer needs its own.
            observer.trigger(error_code and aiocoap.Message(code=error_code, transport_tuning=aiocoap.Reliable()))
