"""Tests the requests that the hub sends: it follows no redirects, and connects only to public addresses unless a
setting allows others."""

import asyncio
import json
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from threading import Thread

import pytest

from routing import health, put, send, webhook_routing
from transfers import create, wait_for_job
from waiting import until

SECRET_LINE = b"AccessKeyId INTERNAL\n"
MODIFIED = {"Last-Modified": "Fri, 01 Jan 2021 00:00:00 GMT", "ETag": '"1"'}


class Server:
    """An HTTP server on this machine; `answers` maps methods to status, headers and body."""

    def __init__(self, answers):
        self.methods, self.received = [], b""
        server = self

        class Handler(BaseHTTPRequestHandler):
            def log_message(self, *_):
                pass

            def answer(self):
                server.methods.append(self.command)
                server.received += self.rfile.read(int(self.headers.get("Content-Length") or 0))
                status, headers, body = answers[self.command]
                self.send_response(status)
                for name, value in headers.items():
                    self.send_header(name, value)
                self.send_header("Content-Length", str(len(body)))
                self.end_headers()
                if self.command != "HEAD":
                    self.wfile.write(body)

            do_HEAD = do_GET = do_PUT = do_POST = answer

        self.http = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        Thread(target=self.http.serve_forever, daemon=True).start()

    @property
    def address(self):
        return f"http://127.0.0.1:{self.http.server_port}"

    @property
    def container(self):
        return f"{self.address}/account/container?sig=x"

    def close(self):
        self.http.shutdown()
        self.http.server_close()


@pytest.fixture
def server():
    servers = []

    def start(**answers):
        servers.append(Server(answers))
        return servers[-1]

    yield start
    for one in servers:
        one.close()


def test_import_follows_no_redirect_and_hides_response_bodies(new_hub, server):
    hub = new_hub().start()
    internal = server(GET=(200, MODIFIED, SECRET_LINE))
    redirect = {"Location": f"{internal.address}/latest/meta-data", "x-ms-error-code": "Moved"}
    for answer in [(302, redirect, b""), (400, {}, SECRET_LINE)]:
        storage = server(HEAD=(200, MODIFIED, SECRET_LINE), GET=answer, PUT=(201, MODIFIED, b""))
        created = create(
            hub, type="import", inputBlobContainerUri=storage.container, outputBlobContainerUri=storage.container
        )
        job = wait_for_job(hub, created["jobId"])
        assert job["status"] == "failed" and "GET" in storage.methods, job
        assert not internal.methods, "the hub must not follow the redirect"
        assert b"INTERNAL" not in json.dumps(job).encode() + storage.received


def test_internal_addresses_need_a_setting(new_hub, server, webhook):
    storage, hook = server(HEAD=(404, {}, b""), PUT=(201, MODIFIED, b"")), webhook()
    earlier = new_hub("--outbound-allow", "127.0.0.1").start()
    put(earlier, webhook_routing(hook))
    earlier.stop()
    hub = new_hub("--outbound-allow", "10.0.0.0/8", data=earlier.data).start()
    created = create(hub, type="export", outputBlobContainerUri=storage.container)
    job = wait_for_job(hub, created["jobId"])
    assert job["status"] == "failed" and "--outbound-allow 127.0.0.1" in job["failureReason"], job
    refused = hub.registry.request("PUT", "/routing", webhook_routing(hook, url=f"{hook.url}2"))
    assert refused.status == 400 and "--outbound-allow 127.0.0.1" in str(refused.json), refused
    # A webhook that has become forbidden must not block other changes.
    put(hub, webhook_routing(hook, timeoutInSeconds=20))
    asyncio.run(send(hub.device("caller"), "one"))
    until(lambda: health(hub, "hook")["healthStatus"] == "unhealthy", "the refusal of the webhook")
    assert "--outbound-allow 127.0.0.1" in health(hub, "hook")["lastKnownError"]
    assert not storage.methods and not hook.requests
    hub.stop()
    allowing = new_hub("--outbound-allow", "127.0.0.1", data=hub.data).start()
    assert hook.wait_for(1), "the event must be delivered after the restart"
    created = create(allowing, type="export", outputBlobContainerUri=storage.container)
    assert wait_for_job(allowing, created["jobId"])["status"] == "completed"
