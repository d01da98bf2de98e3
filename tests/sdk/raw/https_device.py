"""A device that uses HTTPS without an SDK."""

import http.client
import ssl
import urllib.parse


class HttpsDevice:
    """Sends all requests over one connection."""

    def __init__(self, identity):
        self.identity = identity
        path = "/devices/" + urllib.parse.quote(identity.id, safe="")
        self.path = path + (f"/modules/{identity.module}" if identity.module else "")
        self.connection = http.client.HTTPSConnection(
            identity.hub.hostname, 443, timeout=60, context=ssl.create_default_context(cafile=identity.hub.ca)
        )

    def request(self, method, path, body=None, query="", **headers):
        """Returns (status, headers, body) of the response."""
        headers = {"Authorization": self.identity.token(), **headers}
        self.connection.request(method, f"{self.path}{path}?api-version=2021-04-12{query}", body, headers)
        answer = self.connection.getresponse()
        return answer.status, answer.headers, answer.read()

    def send(self, body, **headers):
        status, _, answer = self.request("POST", "/messages/events", body, **headers)
        assert (status, answer) == (204, b""), (status, answer)

    def take(self):
        """Receives the next C2D message: (lock token, headers, body), or None if the queue is empty."""
        status, headers, body = self.request("GET", "/messages/devicebound")
        if status == 204:
            return None
        assert status == 200, body
        lock = headers["ETag"]
        assert lock[0] == lock[-1] == '"', lock
        return lock[1:-1], headers, body

    def settle(self, lock, outcome="complete"):
        path = f"/messages/devicebound/{lock}"
        if outcome == "abandon":
            answer = self.request("POST", path + "/abandon")
        else:
            answer = self.request("DELETE", path, query="&reject" if outcome == "reject" else "")
        assert (answer[0], answer[2]) == (204, b""), answer

    def close(self):
        self.connection.close()
