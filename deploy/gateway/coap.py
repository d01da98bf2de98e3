"""An adapter for CoAP devices: RFC 7252, Observe (RFC 7641), block-wise transfer (RFC 7959) and optionally DTLS.
docs/features/gateway.md describes its resources.
"""

import argparse
import asyncio
import functools
import hmac
import json
import logging
import os
import time
from base64 import b64decode, b64encode
from collections import Counter
from contextlib import contextmanager

import aiocoap
from aiocoap import error
from aiocoap.credentials import CredentialsMap
from aiocoap.resource import ObservableResource, PathCapable, hashing_etag
from aiocoap.util.asyncio.recvmsg import RecvmsgSelectorDatagramTransport

from coap_access import Access
from coap_state import OBSERVABLE, Device
from gateway import NOT_ATTACHED, Hub, Refused, proto, telemetry

BODY_BYTES_MAX = 256 * 1024
DATAGRAM_BYTES_MAX = 65_536
LOCK_SECONDS = 55  # A device can settle a message for this time. The hub locks messages for 60 seconds.
CALL_SECONDS = 300  # The longest response timeout of a direct method, for hubs that do not send the timeout.
PSK_BYTES_MAX = 16  # A limit of DTLSSocket.
RESOURCES = ("telemetry", "twin", "reported", "desired", "message", "method")
FORMATS = {0: "text/plain", 50: "application/json", 60: "application/cbor"}
CODES = {
    400: error.BadRequest,
    401: error.Unauthorized,
    409: error.Conflict,
    412: error.PreconditionFailed,
    413: error.RequestEntityTooLarge,
    429: error.TooManyRequests,
}


class Devices(ObservableResource, PathCapable):
    """The resources `/DEVICE/telemetry`, `twin`, `reported`, `desired`, `message` and `method`."""

    def __init__(self, keys):
        super().__init__()
        self.keys, self.devices, self.access = keys, {}, Access()
        self.hub, self.refused = None, Counter()

    async def render_to_pipe(self, pipe):
        """Counts refused requests by error."""
        try:
            await self.admit(pipe)
        except error.RenderableError as refused:
            response = refused.to_message()
            if not response.code.is_successful():  # 2.31 requests the next block.
                self.refused[type(refused).__name__] += 1
            pipe.add_response(self.access.protect(pipe.request, response), is_last=True)

    async def admit(self, pipe):
        """Authenticates each datagram before anything is stored for it."""
        request = pipe.request
        block = request.opt.block1
        if len(request.payload) + (block.start if block else 0) > BODY_BYTES_MAX:
            raise error.RequestEntityTooLarge()
        try:
            await self.enter(request)
            if request.opt.uri_path[1] not in OBSERVABLE or request.code != aiocoap.GET:
                request.opt.observe = None
            await super().render_to_pipe(pipe)
        except Refused as refused:
            raise CODES.get(refused.code // 1000, error.ServiceUnavailable)() from refused

    async def enter(self, request):
        """Checks the credentials of a request, and attaches its device if necessary."""
        if len(request.opt.uri_path) != 2:
            raise error.NotFound()
        name, key = request.opt.uri_path[0], dict(map(split, request.opt.uri_query)).get("key", "")
        if request.remote.scheme == "coaps":
            if request.remote.authenticated_claims != [name]:
                raise error.Forbidden()
            key = self.keys[name]
        elif not key:
            raise error.Unauthorized()
        device = self.devices.get(name)
        is_known = device and hmac.compare_digest(device.key.encode(), key.encode())
        if not is_known or request.code == aiocoap.GET:
            self.access.verify(request)
        if not is_known:
            # The hub attaches the device even if the client cancels its request.
            device = await asyncio.shield(self.log_in(name, key, request.remote))
        device.used = time.monotonic()

    async def log_in(self, name, key, remote):
        """Lets the hub check a key. Requests with the key of an attached device do not wait for this."""
        credentials = proto.Credentials(key=key)
        with self.access.login(remote):
            async with self.hub.login(name):
                device = self.devices.get(name)
                if not device:
                    await self.hub.attach(name, credentials)
                    device = self.devices[name] = Device(key)
                elif device.key != key:
                    with self.check_attached(name, device):
                        await self.hub.call(name, renew=credentials)
                    device.key = key
                return device

    @contextmanager
    def check_attached(self, name, device):
        """Forgets a device if the hub responds that it is not attached."""
        try:
            yield
        except Refused as refused:
            if refused.code == NOT_ATTACHED and self.devices.get(name) is device:
                self.forget(name)
            raise

    async def render(self, request):
        if request.opt.observe == 0:
            # aiocoap does not divide notifications into blocks.
            response = await self._block2.extract_or_insert(request, lambda: self.answer(request))
            response.transport_tuning = aiocoap.Reliable()  # Shows whether the client still exists.
            return response
        return self.access.protect(request, await self.answer(request))

    async def answer(self, request):
        (name, resource), query = request.opt.uri_path, list(map(split, request.opt.uri_query))
        method = str(request.code).lower()
        handler = getattr(self, f"{method}_{resource}".replace("ipatch", "patch"), None)
        if not handler:
            raise error.NotFound() if resource not in RESOURCES else error.MethodNotAllowed()
        query = [(key, value) for key, value in query if key not in ("", "key")]
        device = self.devices.get(name)
        if not device:
            raise error.ServiceUnavailable()  # It was detached while the request waited.
        with self.check_attached(name, device):
            return await handler(name, device, query, request)

    async def post_telemetry(self, name, _device, query, request):
        if content_type := FORMATS.get(request.opt.content_format):
            query.append(("$.ct", content_type))
        await self.hub.call(name, telemetry=telemetry(query, request.payload))
        return aiocoap.Message(code=aiocoap.CHANGED)

    async def get_twin(self, name, _device, _query, request):
        response = await self.hub.call(name, get_twin=proto.GetTwin())
        return state(request, response.twin.json)

    async def patch_reported(self, name, _device, _query, request):
        await self.hub.call(name, update_reported=proto.UpdateReported(json=request.payload))
        return aiocoap.Message(code=aiocoap.CHANGED)

    post_reported = patch_reported

    async def get_desired(self, name, device, _query, request):
        await self.subscribe(name, device)
        response = await self.hub.call(name, get_twin=proto.GetTwin())
        desired = json.loads(response.twin.json)["desired"]
        self.hub.tell(name, confirm_desired=proto.ConfirmDesired(version=desired["$version"]))
        return state(request, json.dumps(desired, separators=(",", ":")).encode())

    async def get_message(self, name, device, _query, request):
        device.waiting += 1
        try:
            number, message = await self.receive(name, device, "message")
        finally:
            device.waiting -= 1
            await self.subscribe(name, device)
        if message is None:
            return content(b"", None)
        if request.opt.accept != 50:
            return content(message.body, None, number)
        return content(
            json.dumps(
                {
                    "properties": {it.name: it.value for it in message.properties},
                    "system": {field.name: value for field, value in message.system.ListFields()},
                    "body": b64encode(message.body).decode(),
                }
            ).encode(),
            50,
            number,
        )

    async def delete_message(self, name, device, query, request):
        """Completes the message, or rejects or abandons it with `?reject` or `?abandon`."""
        number = device.chosen("message", request)
        outcome = (query[0][0] if query else "complete").upper()
        if outcome not in ("COMPLETE", "REJECT", "ABANDON"):
            raise error.BadRequest()
        settlement = proto.SettleMessage(sequence=number, outcome=outcome)
        await self.settle(name, device, "message", number, settle_message=settlement)
        return aiocoap.Message(code=aiocoap.DELETED)

    async def get_method(self, name, device, _query, _request):
        device.has_methods = True
        number, call = await self.receive(name, device, "method")
        if call is None:
            return content(b"", None)
        payload = call.json.decode() or "null"
        return content(f'{{"name":{json.dumps(call.name)},"payload":{payload}}}'.encode(), 50, number)

    async def post_method(self, name, device, query, request):
        """Answers the method call. `?status=404` sets the status."""
        status = dict(query).get("status", "200")
        if not status.isdecimal() or len(status) > 9:
            raise error.BadRequest()
        number = device.chosen("method", request)
        answer = proto.MethodResponse(id=number, status=int(status), json=request.payload)
        await self.settle(name, device, "method", number, method_response=answer)
        return aiocoap.Message(code=aiocoap.CHANGED)

    async def receive(self, name, device, resource):
        """Returns the newest open item and its number. After a new subscription, waits a moment for one."""
        device.changed[resource].clear()
        if await self.subscribe(name, device) and not device.open[resource]:
            try:
                await asyncio.wait_for(device.changed[resource].wait(), 0.5)
            except asyncio.TimeoutError:
                pass
        number, item = device.newest(resource)
        device.read[resource] = number
        return number, item

    async def settle(self, name, device, resource, number, **operation):
        """Forgets an item after the hub has confirmed it, or has returned the message to the queue."""
        lost, device.read[resource] = None, None
        settled = self.hub.call(name, **operation)
        # In the same batch, because the hub sends the next message at once. If nobody waits for it, its delivery is lost.
        self.update(name, device)
        try:
            await settled
        except Refused as refused:
            if refused.code // 1000 != 412:
                device.read[resource] = number
                raise
            lost = refused
        device.open[resource].pop(number, None)
        await self.subscribe(name, device)
        device.notify(resource)
        if lost:
            raise lost

    async def subscribe(self, name, device):
        """Tells the hub which events the device needs now. Returns whether this has changed."""
        subscription = device.subscription()
        if subscription:
            await self.hub.call(name, subscribe=subscription)
        return bool(subscription)

    async def add_observation(self, request, observation):
        name, resource = request.opt.uri_path

        def end():
            device.observers[resource].discard(observation)
            self.update(name, device)

        if device := self.devices.get(name):
            device.observers[resource].add(observation)
            observation.accept(end)

    def update(self, name, device):
        """Like `subscribe`, without waiting for the hub."""
        if self.devices.get(name) is device and (subscription := device.subscription()):
            self.hub.tell(name, subscribe=subscription)

    def abandon(self, name, device, message):
        """Returns a message to the queue before its lock expires, so that the hub delivers it again to observers."""
        if self.devices.get(name) is device and device.open["message"].get(message.sequence) is message:
            del device.open["message"][message.sequence]
            settlement = proto.SettleMessage(sequence=message.sequence, outcome="ABANDON")
            self.hub.tell(name, settle_message=settlement)
            self.update(name, device)

    def on_event(self, name, kind, event):
        if kind == "lost":
            for name in list(self.devices):
                self.forget(name)
        elif kind == "detached":
            self.forget(name)
        elif device := self.devices.get(name):
            loop = asyncio.get_running_loop()
            if kind == "message":
                if not device.subscribed.messages:
                    return  # It was on its way when the subscription ended. The hub has returned it to the queue.
                device.open[kind] = {event.sequence: event}
                loop.call_later(LOCK_SECONDS, self.abandon, name, device, event)
            elif kind == "method":
                device.open[kind][event.id] = event
                loop.call_later(event.timeout_ms / 1000 or CALL_SECONDS, device.open[kind].pop, event.id, None)
            device.notify(kind)

    async def serve_metrics(self, reader, writer):
        """Responds to a request of Prometheus."""
        try:
            await asyncio.wait_for(reader.readuntil(b"\r\n\r\n"), 5)
            lines = [f"ironhub_coap_devices {len(self.devices)}"]
            lines += [f'ironhub_coap_refused_total{{error="{name}"}} {count}' for name, count in self.refused.items()]
            body = "\n".join(lines) + "\n"
            head = f"HTTP/1.1 200 OK\r\nContent-Type: text/plain\r\nContent-Length: {len(body)}\r\nConnection: close"
            writer.write(f"{head}\r\n\r\n{body}".encode())
        except (asyncio.IncompleteReadError, asyncio.LimitOverrunError, asyncio.TimeoutError, OSError):
            pass
        finally:
            writer.close()

    def forget(self, name):
        """Ends the observations of a device that is not attached any more. Its next request attaches it again."""
        if device := self.devices.pop(name, None):
            for resource in device.observers:
                device.notify(resource, aiocoap.SERVICE_UNAVAILABLE)

    async def detach_idle(self, seconds):
        """Detaches devices without requests and observations. An observation ends if a notification is not confirmed."""
        while True:
            await asyncio.sleep(seconds / 10)
            for name, device in list(self.devices.items()):
                if device.used + seconds > time.monotonic():
                    continue
                if any(device.observers.values()):
                    device.used = time.monotonic()
                    for resource in OBSERVABLE:
                        device.notify(resource)
                else:
                    del self.devices[name]
                    self.hub.tell(name, detach=proto.Detach())


class LogLimit:
    """Anybody can send datagrams that cause a message in the log, so only some of them are written each minute."""

    MESSAGES_PER_MINUTE = 20

    def __init__(self):
        self.minute, self.messages = 0, 0

    def __call__(self, record):
        minute = record.created // 60
        if minute != self.minute:
            self.minute, self.messages = minute, 0
        self.messages += 1
        if self.messages == self.MESSAGES_PER_MINUTE:
            record.msg = f"{record.msg} (the last message of this minute)"
        return self.messages <= self.MESSAGES_PER_MINUTE


def split(option):
    """Splits `name=value`. Uri-Query options are not percent-encoded."""
    name, _, value = option.partition("=")
    return name, value


def content(payload, content_format=50, number=None):
    etag = None if number is None else number.to_bytes(8, "big").lstrip(b"\0") or b"\0"
    return aiocoap.Message(code=aiocoap.CONTENT, payload=payload, content_format=content_format, etag=etag)


def state(request, payload):
    """Returns JSON with an ETag, so that clients do not join blocks of different versions."""
    response = content(payload)
    hashing_etag(request, response)
    return response


async def main():
    parser = argparse.ArgumentParser(description=__doc__.partition("\n\n")[0])
    parser.add_argument("hub", help="address of the hub's gateway listener, HOST:PORT")
    parser.add_argument(
        "--bind", metavar="ADDRESS", help="address for CoAP without DTLS [default: all, unless DTLS is used]"
    )
    parser.add_argument(
        "--port", type=int, default=5683, help="UDP port; DTLS uses the next one [default: %(default)s]"
    )
    parser.add_argument("--dtls-bind", metavar="ADDRESS", help="address for DTLS; it must be one of this machine")
    parser.add_argument("--dtls-keys", metavar="FILE", help="JSON file with the devices that use DTLS: {id: key}")
    parser.add_argument(
        "--idle",
        metavar="SECONDS",
        type=float,
        default=600,
        help="time after which a device without requests and observations is disconnected [default: 600]",
    )
    parser.add_argument("--metrics", metavar="ADDRESS:PORT", help="listen for Prometheus [default: off]")
    options = parser.parse_args()
    if bool(options.dtls_bind) != bool(options.dtls_keys):
        parser.error("--dtls-bind and --dtls-keys must be used together")
    keys, credentials = {}, CredentialsMap()
    if options.dtls_keys:
        with open(options.dtls_keys, encoding="utf-8") as file:
            keys = json.load(file)
        for name, key in keys.items():
            if len(b64decode(key)) > PSK_BYTES_MAX:
                parser.error(f"the key of {name} is too long for DTLS: it must have {PSK_BYTES_MAX} bytes")
        psk = {
            name: {"dtls": {"psk": {"hex": b64decode(key).hex()}, "client-identity": {"ascii": name}}}
            for name, key in keys.items()
        }
        credentials.load_from_dict(psk)
    # Longer datagrams than the buffer of aiocoap would lose their end without an error.
    RecvmsgSelectorDatagramTransport.max_size = DATAGRAM_BYTES_MAX
    devices = Devices(keys)
    account, ca_file = os.environ["IRONHUB_GATEWAY"], os.environ["IRONHUB_CA_FILE"]
    devices.hub = Hub(options.hub, account, ca_file, devices.on_event)
    listen = functools.partial(aiocoap.Context.create_server_context, devices)
    contexts = []  # Python closes the socket of a context that nothing refers to.
    if options.dtls_bind:
        address = options.dtls_bind, options.port
        contexts.append(await listen(address, server_credentials=credentials, transports=["tinydtls_server"]))
    if options.bind or not options.dtls_bind:
        try:
            contexts.append(await listen((options.bind or "::", options.port), transports=["udp6"]))
        except error.ResolutionError:
            if options.bind:
                raise
            # aiocoap refuses `::` on a machine that has only IPv4 addresses.
            contexts.append(await listen(("0.0.0.0", options.port), transports=["udp6"]))
    if options.metrics:
        address, _, port = options.metrics.rpartition(":")
        await asyncio.start_server(devices.serve_metrics, address or None, int(port))
    await asyncio.gather(devices.hub.run(), devices.detach_idle(options.idle))


if __name__ == "__main__":
    logging.basicConfig()
    logging.getLogger().handlers[0].addFilter(LogLimit())
    asyncio.run(main())
