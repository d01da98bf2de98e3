"""Calls of the service API over HTTPS, in the form that service SDKs use."""

import http.client
import json
import ssl
import threading
import urllib.parse

import sas

API = "api-version=2021-04-12"


class Response:
    """An HTTP response. `json` parses its body."""

    def __init__(self, response):
        self.status = response.status
        self.headers = response.headers
        self.body = response.read()
        self.text = self.body.decode(errors="replace")

    @property
    def json(self):
        return json.loads(self.text)

    def __repr__(self):
        return f"{self.status} {dict(self.headers)} {self.text}"


class Registry:
    """Sends requests with a token of a shared access policy. Each uses a new connection, as in the Python service
    SDK."""

    def __init__(self, ca, policy, key, hostname="localhost"):
        self.context = ssl.create_default_context(cafile=ca)
        self.reused = None
        self.policy = policy
        self.key = key
        self.hostname = hostname
        # Single nodes have loopback addresses. Other names of a hub do not resolve.
        self.address = hostname if hostname.startswith("127.") else "localhost"

    def reuse_connections(self):
        """Lets each thread keep its connection, which saves time in tests with thousands of requests."""
        self.reused = threading.local()
        return self

    def token(self):
        return sas.token(self.hostname, self.key, self.policy)

    def request(self, method, path, body=None, headers=None, authorization=None):
        """Sends one request. `authorization` replaces the policy's token; "" omits the header."""
        if authorization is None:
            authorization = self.token()
        headers = {"Accept": "application/json", **(headers or {})}
        if authorization:
            headers["Authorization"] = authorization
        if body is not None:
            body = body if isinstance(body, (bytes, str)) else json.dumps(body)
            headers.setdefault("Content-Type", "application/json; charset=utf-8")
        separator = "&" if "?" in path else "?"
        connection = getattr(self.reused, "connection", None)
        connection = connection or http.client.HTTPSConnection(self.address, 443, timeout=60, context=self.context)
        if self.reused:
            self.reused.connection = connection
        try:
            connection.request(method, f"{path}{separator}{API}", body, headers)
            return Response(connection.getresponse())
        finally:
            if not self.reused:
                connection.close()

    def path(self, device_id):
        return "/devices/" + urllib.parse.quote(device_id, safe="")

    def create(self, device_id, **fields):
        answer = self.request("PUT", self.path(device_id), {"deviceId": device_id, **fields})
        assert answer.status == 200, f"creating {device_id}: {answer}"
        return answer.json

    def get(self, device_id):
        return self.request("GET", self.path(device_id))

    def update(self, record, etag="*", **changes):
        body = {**record, **changes}
        return self.request("PUT", self.path(record["deviceId"]), body, {"If-Match": f'"{etag}"'})

    def delete(self, device_id, etag="*"):
        return self.request("DELETE", self.path(device_id), headers={"If-Match": f'"{etag}"'})

    def create_module(self, device_id, module_id, **fields):
        body = {"deviceId": device_id, "moduleId": module_id, **fields}
        answer = self.request("PUT", f"{self.path(device_id)}/modules/{module_id}", body)
        assert answer.status in (200, 201), f"creating {device_id}/{module_id}: {answer}"
        return answer.json

    def twin(self, identity):
        answer = self.request("GET", twin_path(identity))
        assert answer.status == 200, answer
        return answer.json

    def update_twin(self, identity, patch, etag="*"):
        """Patches tags and desired properties; returns the whole twin."""
        answer = self.request("PATCH", twin_path(identity), patch, {"If-Match": f'"{etag}"'})
        assert answer.status == 200, answer
        return answer.json

    def invoke(self, identity, name, payload=None, response=30, connect=0):
        """Calls a direct method; returns the response, also if it is an error."""
        body = {
            "methodName": name,
            "payload": payload,
            "responseTimeoutInSeconds": response,
            "connectTimeoutInSeconds": connect,
        }
        return self.request("POST", twin_path(identity) + "/methods", body)

    def queued(self, device_id):
        """Returns the number of C2D messages in a device's queue, including locked ones."""
        return self.get(device_id).json["cloudToDeviceMessageCount"]


def twin_path(identity):
    path = "/twins/" + urllib.parse.quote(identity.id, safe="")
    return path + (f"/modules/{identity.module}" if identity.module else "")
