"""A client for the gateway API of Ironhub. Adapters import it (docs/features/gateway.md)."""

import asyncio
import base64
import hashlib
import hmac
import logging
import time
import urllib.parse
import weakref

import grpc

proto, service = grpc.protos_and_services("ironhub/gateway/v1/gateway.proto")
TOKEN_SECONDS = 3600
RETRY_SECONDS = 5  # Pause after the hub has refused a new token, for example during a failover.
# Without pings, an adapter notices only after minutes that the machine of its hub is gone.
PING = [("grpc.keepalive_time_ms", 10_000), ("grpc.http2.ping_timeout_ms", 10_000)]
BATCH_SECONDS = 0.002  # Shortest time between two batches. Each one costs as much CPU time as tens of messages.
BATCH_BYTES = 128 * 1024  # The hub accepts 512 KiB, and one message can have 256 KiB.
NOT_ATTACHED, ALREADY_ATTACHED = 404103, 409000  # Codes of `Refused`.


SYSTEM = {
    "$.mid": "message_id",
    "$.cid": "correlation_id",
    "$.uid": "user_id",
    "$.ct": "content_type",
    "$.ce": "content_encoding",
    "$.ctime": "creation_time",
    "$.exp": "expiry_time",
}


def telemetry(properties, body):
    """Creates a message. The system properties have the same names as over MQTT."""
    message = proto.TelemetryMessage(body=body)
    for name, value in properties:
        if name in SYSTEM:
            setattr(message.system, SYSTEM[name], value)
        else:
            message.properties.add(name=name, value=value)
    return proto.Telemetry(messages=[message])


class Refused(Exception):
    """The hub refused a request. `code` has six digits; the first three are an HTTP status."""

    def __init__(self, code, message):
        super().__init__(message)
        self.code = code


class Hub:
    """A stream to the hub, which it opens again after a failure.

    `connection_string` is that of a shared access policy with GatewayConnect, or of an edge device. `on_event(device,
    kind, event)` receives the events of all devices. `on_event(None, "lost", None)` means that the stream has ended: no
    device is attached any more.
    """

    def __init__(self, address, connection_string, ca_file, on_event):
        self.address, self.on_event = address, on_event
        self.account = dict(part.split("=", 1) for part in connection_string.split(";") if part)
        with open(ca_file, "rb") as file:
            self.trust = grpc.ssl_channel_credentials(file.read())
        self.requests, self.waiting, self.last = asyncio.Queue(), {}, 0
        self.logins = weakref.WeakValueDictionary()

    def token(self):
        """Signs a token for the policy or the edge device."""
        device, expiry = self.account.get("DeviceId"), int(time.time()) + TOKEN_SECONDS
        resource = self.account["HostName"] + (f"/devices/{device}" if device else "")
        resource = urllib.parse.quote(resource, safe="")
        key = base64.b64decode(self.account["SharedAccessKey"])
        signature = hmac.digest(key, f"{resource}\n{expiry}".encode(), hashlib.sha256)
        signature = urllib.parse.quote(base64.b64encode(signature), safe="")
        policy = "" if device else f"&skn={self.account['SharedAccessKeyName']}"
        return f"SharedAccessSignature sr={resource}&sig={signature}&se={expiry}{policy}"

    async def run(self):
        """Keeps the stream open, for ever."""
        while True:
            renewal = asyncio.create_task(self.renew())
            try:
                async with grpc.aio.secure_channel(self.address, self.trust, PING) as channel:
                    metadata = [("authorization", self.token())]
                    if device := self.account.get("DeviceId"):
                        metadata.append(("ironhub-gateway", device))
                    stream = service.GatewayStub(channel).Connect(self.batches(), metadata=metadata)
                    async for batch in stream:
                        for event in batch.events:
                            self.dispatch(event)
            except grpc.aio.AioRpcError as error:
                logging.warning("the stream ended: %s", error.details())
            renewal.cancel()
            self.requests = asyncio.Queue()
            for future in self.waiting.values():
                if not future.done():  # The caller may have been cancelled.
                    future.set_exception(Refused(503001, "the connection to the hub was lost"))
            self.waiting.clear()
            self.on_event(None, "lost", None)
            await asyncio.sleep(1)

    async def renew(self):
        """Replaces the token before it expires, because the stream would end with it."""
        pause = TOKEN_SECONDS / 2
        while True:
            await asyncio.sleep(pause)
            try:
                await self.call("", renew=proto.Credentials(token=self.token()))
                pause = TOKEN_SECONDS / 2
            except Refused as error:
                logging.warning("the hub refused a new token: %s", error)
                pause = RETRY_SECONDS

    async def batches(self):
        """Sends all requests that are waiting as one batch."""
        requests, sent = self.requests, 0
        while True:
            batch = [await requests.get()]
            if (pause := sent + BATCH_SECONDS - time.monotonic()) > 0:
                await asyncio.sleep(pause)
            sent = time.monotonic()
            size = batch[0].ByteSize()
            while size < BATCH_BYTES and not requests.empty():
                batch.append(requests.get_nowait())
                size += batch[-1].ByteSize()
            yield proto.AdapterBatch(requests=batch)

    def dispatch(self, event):
        kind = event.WhichOneof("event")
        if kind != "response":
            try:
                self.on_event(event.device, kind, getattr(event, kind))
            except Exception:  # noqa: BLE001 - the stream serves other devices too
                logging.exception("failed to process an event for %s", event.device)
            return
        response = event.response
        future = self.waiting.pop(response.id, None)
        if future and not future.done():
            if response.HasField("error"):
                future.set_exception(Refused(response.error.code, response.error.message))
            else:
                future.set_result(response)

    def login(self, device):
        """Returns a lock for `attach`. The hub refuses to attach a device that is being attached."""
        return self.logins.setdefault(device, asyncio.Lock())

    async def attach(self, device, credentials):
        """Attaches a device that the adapter has not attached, even if the hub has an old attachment."""
        try:
            await self.call(device, attach=proto.Attach(credentials=credentials))
        except Refused as refused:
            if refused.code != ALREADY_ATTACHED:
                raise
            self.tell(device, detach=proto.Detach())
            await self.call(device, attach=proto.Attach(credentials=credentials))

    def call(self, device, **operation):
        """Sends a request, such as `get_twin=proto.GetTwin()`. `await` returns the response, or raises `Refused`."""
        self.last += 1
        future = self.waiting[self.last] = asyncio.get_running_loop().create_future()
        self.tell(device, id=self.last, **operation)
        return future

    def tell(self, device, **operation):
        """Sends a request without waiting for a response."""
        self.requests.put_nowait(proto.Request(device=device, **operation))
