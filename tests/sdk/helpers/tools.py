"""Sends the HTTPS requests of Azure tools, which tools/*.json lists with their headers, bodies and expected responses.

`command` is the command or screen of the tool that sends the request. `{name}` in a text is replaced by a known value: `d` is
the id of the device, `token` a SAS token, and others were saved from earlier responses.

- `device`, `edge`: first register the device, as a normal device or as an IoT Edge device.
- `enqueue`: first send this C2D message to the device.
- `storage`: the request goes to a blob; its URL contains the signature.
- `expect`: expected values in the response, by path. PRESENT stands for any value, ABSENT for none.
- `wait_for`: repeat the request until the response has these values.
- `save`: save values of the response, as name and path. With `save_changed` they must differ from the saved values.
- `save_lock`: save the ETag of the response as `lock`.
"""

import http.client
import json
import re
import ssl
from pathlib import Path

import sas
from waiting import until

HERE = Path(__file__).parent / "tools"
TOOLS = {file.stem: json.loads(file.read_text()) for file in sorted(HERE.glob("*.json"))}
SCENARIOS = [(tool, name) for tool, facts in TOOLS.items() for name in facts["scenarios"]]
ABSENT = "ABSENT"


def fill(value, known):
    """Replaces `{name}` by the known values."""
    if isinstance(value, str):
        return re.sub(r"\{(\w+)\}", lambda match: known.get(match[1], match[0]), value)
    if isinstance(value, list):
        return [fill(item, known) for item in value]
    if isinstance(value, dict):
        return {fill(name, known): fill(item, known) for name, item in value.items()}
    return value


def value_at(document, path):
    """Returns the value at a path of member names and indexes. The empty path is the whole document."""
    for step in filter(None, path.split(".")):
        try:
            document = document[int(step)] if isinstance(document, list) else document[step]
        except (KeyError, IndexError, TypeError):
            return ABSENT
    return document


def parse(text):
    """Parses a body: JSON, or {"text": body} if it is not JSON."""
    try:
        return json.loads(text) if text else None
    except ValueError:
        return {"text": text}


class Replay:
    """Sends the requests of one tool to a hub, for one device."""

    def __init__(self, hub, tool, device_id):
        self.hub = hub
        self.facts = TOOLS[tool]
        self.context = ssl.create_default_context(cafile=hub.ca)
        parts = sas.parse(hub.service)
        self.known = {
            "d": device_id,
            "token": sas.token("localhost", parts["SharedAccessKey"], parts["SharedAccessKeyName"]),
        }

    def run(self, scenario):
        for request in self.facts["scenarios"][scenario]:
            for kind in ("device", "edge"):
                if request.get(kind):
                    self.hub.registry.create(self.known["d"], capabilities={"iotEdge": kind == "edge"})
            if "enqueue" in request:
                sent = self.hub.registry.request(
                    "POST", f"/devices/{self.known['d']}/messages/deviceBound", request["enqueue"]
                )
                assert sent.status == 204, sent
            wanted = fill(request.get("wait_for", {}), self.known)
            last = []

            def is_ready(request=request, wanted=wanted, last=last):
                last[:] = self.send(request)
                return all(value_at(last[2], path) == value for path, value in wanted.items())

            until(is_ready, lambda r=request, w=wanted, last=last: f"{w} of {r['command']}; the response is {last}")
            self.check(request, *last)

    def send(self, request):
        """Sends one request; returns (status, headers, body)."""
        method, path = fill(request["send"], self.known)
        body = request.get("raw", "")
        if "body" in request:
            body = json.dumps(fill(request["body"], self.known))
        headers = [*self.facts["headers"], *request.get("headers", []), ["Content-Length", str(len(body))]]
        connection = http.client.HTTPSConnection("localhost", 443, timeout=60, context=self.context)
        try:
            storage = request.get("storage")
            if not storage and "api-version=" not in path:
                path += f"{'&' if '?' in path else '?'}api-version={self.facts['api-version']}"
            connection.putrequest(method, path)
            if not storage:
                connection.putheader("Authorization", self.known["token"])
            for name, value in headers:
                connection.putheader(name, fill(value, self.known))
            connection.endheaders(body.encode())
            answer = connection.getresponse()
            return answer.status, answer.headers, parse(answer.read().decode())
        finally:
            connection.close()

    def check(self, request, status, headers, body):
        answer = f"{request['command']}: {status} {body}"
        allowed = request["status"]
        assert status in (allowed if isinstance(allowed, list) else [allowed]), answer
        for name, value in request.get("header", {}).items():
            assert headers[name] == value, answer
        if request.get("save_lock"):
            self.known["lock"] = headers["ETag"].strip('"')
        for path, expected in fill(request.get("expect", {}), self.known).items():
            value = value_at(body, path)
            assert value != ABSENT if expected == "PRESENT" else value == expected, f"{path} of {answer}"
        for name, path in {**request.get("save", {}), **request.get("save_changed", {})}.items():
            value = value_at(body, path)
            assert isinstance(value, str) and value != ABSENT, f"{path} of {answer}"
            assert name not in request.get("save_changed", {}) or value != self.known[name], answer
            self.known[name] = value
