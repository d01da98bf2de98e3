"""A CoAP device for `ironhub gateway check`: `coap_device.py coap://HOST`. It reads the commands of the line protocol
(docs/features/gateway.md, section 4) and sends the corresponding CoAP requests."""

import asyncio
import base64
import json
import sys
from urllib.parse import parse_qsl, urlencode

import aiocoap
from aiocoap import DELETE, GET, PATCH, POST, Message

NAMES = {
    "message_id": "$.mid",
    "correlation_id": "$.cid",
    "user_id": "$.uid",
    "content_type": "$.ct",
    "content_encoding": "$.ce",
    "creation_time": "$.ctime",
    "expiry_time": "$.exp",
}


class Device:
    def __init__(self, context, server):
        self.context, self.server, self.name, self.key = context, server, None, None
        self.tags = {}

    async def request(self, code, resource, payload=b"", query=(), **options):
        """Sends a request, and repeats it with the Echo option of the adapter."""
        for _ in range(2):
            message = Message(code=code, uri=f"{self.server}/", payload=payload, **options)
            message.opt.uri_path = (self.name, resource)
            message.opt.uri_query = [f"key={self.key}", *query]
            response = await self.context.request(message).response
            if not response.opt.echo:
                break
            options["echo"] = response.opt.echo
        if not response.code.is_successful():
            raise ValueError(f"{response.code}")
        return response

    async def observe(self, resource):
        """Prints the states of a resource as events."""
        response = await self.request(GET, resource)
        message = Message(code=GET, uri=f"{self.server}/", observe=0, accept=50)
        message.opt.uri_path, message.opt.uri_query = (self.name, resource), [f"key={self.key}"]
        request = self.context.request(message)
        self.show(resource, await request.response)
        async for response in request.observation:
            self.show(resource, response)

    def show(self, resource, response):
        if not response.payload:
            return
        state = json.loads(response.payload)
        if resource == "desired":
            return print("desired", json.dumps(state), flush=True)
        number = int.from_bytes(response.opt.etag, "big")
        if self.tags.get(resource) == (number, response.payload):
            return
        self.tags[resource] = (number, response.payload)
        if resource == "method":
            print("method", number, state["name"], json.dumps(state["payload"]), flush=True)
        else:
            bag = {NAMES[name]: value for name, value in state["system"].items()} | state["properties"]
            body = base64.b64decode(state["body"]).decode(errors="replace")
            print("message", number, f"?{urlencode(bag)}", body, flush=True)

    async def execute(self, verb, text):
        if verb == "attach":
            self.name, _, self.key = text.partition(" ")
            await self.request(GET, "twin")
        elif verb in ("send", "send64"):
            bag, _, body = text[1:].partition(" ") if text.startswith("?") else ("", "", text)
            body = base64.b64decode(body) if verb == "send64" else body.encode()
            query = [f"{name}={value}" for name, value in parse_qsl(bag, keep_blank_values=True)]
            await self.request(POST, "telemetry", body, query)
        elif verb == "twin":
            return (await self.request(GET, "twin")).payload.decode()
        elif verb == "report":
            await self.request(PATCH, "reported", text.encode())
        elif verb == "listen":
            self.tasks = [asyncio.create_task(self.observe(it)) for it in ("desired", "message", "method")]
            await asyncio.sleep(1)
        elif verb in ("complete", "reject", "abandon"):
            await self.request(DELETE, "message", query=[verb], if_match=[etag(text)])
            self.tags.pop("message", None)
        elif verb == "answer":
            call, status, body = text.split(" ", 2)
            await self.request(POST, "method", body.encode(), [f"status={status}"], if_match=[etag(call)])
        else:
            raise ValueError(f"unknown command {verb!r}")
        return ""


def etag(number):
    return int(number).to_bytes(8, "big").lstrip(b"\0") or b"\0"


async def main(server):
    device = Device(await aiocoap.Context.create_client_context(), server.rstrip("/"))
    while line := await asyncio.to_thread(sys.stdin.readline):
        verb, _, text = line.rstrip("\n").partition(" ")
        try:
            print(f"ok {await device.execute(verb, text)}".strip(), flush=True)
        except (ValueError, aiocoap.error.Error) as error:
            print("error", str(error) or type(error).__name__, flush=True)


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
