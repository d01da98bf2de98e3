"""The account and the raw clients of one test."""

import base64
import hashlib
import itertools
import re
from collections import Counter

import pytest

from free_topics import PASSWORD, allow, call, revoke
from raw_mqtt5 import Client
from waiting import until

both_versions = pytest.mark.parametrize("version", [3, 5])
# The options of a persistent session in both versions.
PERSISTENT = {"clean": False, "session_expiry": 3600}
# The oldest format of mosquitto, which takes no time to verify.
SALT = b"twelve bytes"
HASH = b"$".join([b"$6", *map(base64.b64encode, (SALT, hashlib.sha512(PASSWORD.encode() + SALT).digest()))]).decode()
names = itertools.count(1)


def topics_of(messages):
    return [message.topic for message in messages]


def numbers_of(messages):
    return [int(message.payload) for message in messages]


class Site:
    """Creates an account that may use all free topics."""

    def __init__(self, hub, tls=True):
        self.hub = hub
        self.tls = tls
        self.name = f"site-{next(names)}"
        self.who = f"account:{self.name}"
        self.clients = []
        self.settings = None
        self.earlier_drops = self.count_drops()
        call(hub, "PUT", f"/accounts/{self.name}", {"passwordHash": HASH})
        allow(hub, self.who, "#")

    def open(self, version, node):
        self.clients.append(Client(self.hub.at(node) if node else self.hub, version, self.tls))
        return self.clients[-1]

    def connect(self, client_id=None, version=5, node=None, password=PASSWORD, **options):
        client_id = f"client-{len(self.clients)}" if client_id is None else client_id
        return self.open(version, node).login(client_id, self.name, password, **options)

    def connect_device(self, device, version=5, node=None, **options):
        client_id = f"{device.id}/{device.module}" if device.module else device.id
        return self.open(version, node).login(client_id, device.user, device.token(), **options)

    def restrict(self, *topics, **options):
        """Replaces the rule for all topics."""
        allow(self.hub, self.who, *topics, **options)
        revoke(self.hub, self.who, "#")

    def configure(self, section, **values):
        self.settings = self.settings or call(self.hub, "GET", "/settings")
        call(self.hub, "PATCH", "/settings", {section: values})

    def sessions(self):
        return {one["clientId"]: one for one in call(self.hub, "GET", "/topics/sessions")["value"]}

    def until_session(self, client_id, **fields):
        until(
            lambda: fields.items() <= self.sessions().get(client_id, {}).items(),
            lambda: f"{client_id} with {fields} in {self.sessions()}",
        )

    def until_distributed(self):
        """Waits until new subscriptions no longer get the acknowledged messages."""
        until(lambda: not call(self.hub, "GET", "/topics")["undistributedMessages"], "the end of the distribution")

    def until_logged(self, event, cause, words=""):
        def read():
            entries = call(self.hub, "GET", f"/devices/${self.who}/log")["entries"]
            return [(entry["event"], entry["cause"], entry["message"]) for entry in entries]

        until(
            lambda: any(entry[:2] == (event, cause) and words in entry[2] for entry in read()),
            lambda: f"{event}, {cause}, {words!r} in {read()}",
        )

    def count_drops(self):
        counts, text = Counter(), "".join(node.admin("/metrics")[1] for node in self.hub.nodes)
        for reason, count in re.findall(r'ironhub_topics_dropped_total\{reason="(\w+)"\} (\d+)', text):
            counts[reason] += int(count)
        return counts

    def until_dropped(self, **counts):
        """Waits until the metrics have exactly these drops since the start of the test."""
        until(
            lambda: self.count_drops() - self.earlier_drops == counts,
            lambda: f"the drops {counts}; there are {self.count_drops() - self.earlier_drops}",
        )

    def clear(self):
        """Deletes all accounts, rules and retained messages, and checks that nothing else remains."""
        for client in self.clients:
            client.close()
        if self.settings:
            call(self.hub, "PATCH", "/settings", self.settings)
        call(self.hub, "PUT", "/topics/rules", {"rules": []})
        for account in call(self.hub, "GET", "/accounts")["value"]:
            call(self.hub, "DELETE", f"/accounts/{account['name']}")

        def is_empty():
            # A retained will may still be on its way.
            call(self.hub, "DELETE", "/topics/retained", filter="#")
            return not any(call(self.hub, "GET", "/topics").values())

        until(is_empty, lambda: f"only zeros in {call(self.hub, 'GET', '/topics')}")
