"""Accounts and rules for free topics, and a paho client that uses them."""

import queue
import urllib.parse

import paho.mqtt.client as paho
from paho.mqtt.packettypes import PacketTypes
from paho.mqtt.properties import Properties
from paho.mqtt.subscribeoptions import SubscribeOptions

from waiting import LIMIT

PASSWORD = "correct horse"


def call(hub, method, path, body=None, **query):
    """Sends a request that must succeed; returns its JSON."""
    path += "?" + urllib.parse.urlencode(query, quote_via=urllib.parse.quote) if query else ""
    answer = hub.registry.request(method, path, body)
    assert answer.status < 300, answer
    return answer.json if answer.body else None


def allow(hub, who, *topics, actions=("publish", "subscribe")):
    """Adds a rule. `who` is `devices`, `device:ID`, `accounts`, `account:NAME` or `group:NAME`."""
    rules = call(hub, "GET", "/topics/rules")["rules"]
    call(hub, "PUT", "/topics/rules", {"rules": [*rules, {"who": who, "allow": actions, "topics": topics}]})


def revoke(hub, who, topic=None):
    """Deletes the rules for `who`, or only those with this topic."""
    rules = call(hub, "GET", "/topics/rules")["rules"]
    kept = [rule for rule in rules if rule["who"] != who or (topic and topic not in rule["topics"])]
    call(hub, "PUT", "/topics/rules", {"rules": kept})


def create_account(hub, name, *topics, **fields):
    """Creates an account with PASSWORD that may publish and subscribe to `topics`; returns its name."""
    call(hub, "PUT", f"/accounts/{name}", {"password": PASSWORD, **fields})
    if topics:
        allow(hub, f"account:{name}", *topics)
    return name


def to_properties(packet_type, values):
    properties = Properties(packet_type)
    for name, value in values.items():
        setattr(properties, name, value)
    return properties if values else None


def to_number(code):
    return getattr(code, "value", code)


class TopicClient:
    """One connection of paho, with `version` 3 (MQTT 3.1.1) or 5. It does not reconnect. `will` is (topic, payload, QoS,
    retain). Properties have the names of paho, such as `SessionExpiryInterval`. `websocket` can be a path."""

    def __init__(
        self, hub, user, client_id="", version=5, clean=True, password=PASSWORD, will=None, websocket=False, **values
    ):
        self.messages, self.answers, self.ends = queue.Queue(), queue.Queue(), queue.Queue()
        self.client = client = paho.Client(
            client_id,
            clean_session=None if version == 5 else clean,
            protocol=paho.MQTTv5 if version == 5 else paho.MQTTv311,
            transport="websockets" if websocket else "tcp",
            reconnect_on_failure=False,
        )
        client.ws_set_options(path=websocket if isinstance(websocket, str) else "/$iothub/websocket")
        client.tls_set(hub.ca)
        client.username_pw_set(user, password)
        if will:
            client.will_set(*will)
        client.on_connect = lambda _c, _u, flags, code, *_: self.answers.put((flags, code))
        client.on_subscribe = lambda _c, _u, _mid, codes, *_: self.answers.put(codes)
        client.on_unsubscribe = lambda *_: self.answers.put(None)
        client.on_message = lambda _c, _u, message: self.messages.put(message)
        client.on_disconnect = lambda _c, _u, code, *_: self.ends.put(to_number(code))
        options = {"clean_start": clean, "properties": to_properties(PacketTypes.CONNECT, values)}
        client.connect(hub.hostname, 443 if websocket else 8883, **(options if version == 5 else {}))
        client.loop_start()
        flags, code = self.answers.get(timeout=LIMIT)
        assert to_number(code) == 0, f"CONNACK {code}"
        self.session_present = bool(flags["session present"])

    def subscribe(self, topic_filter, qos=1, **options):
        """Returns the code of the SUBACK. `options` are those of MQTT 5, such as `noLocal`."""
        self.client.subscribe(
            topic_filter, **({"options": SubscribeOptions(qos, **options)} if options else {"qos": qos})
        )
        return to_number(self.answers.get(timeout=LIMIT)[0])

    def unsubscribe(self, topic_filter):
        self.client.unsubscribe(topic_filter)
        self.answers.get(timeout=LIMIT)

    def publish(self, topic, payload="", qos=1, retain=False, **values):
        """Waits for the acknowledgement. paho does not report its reason code."""
        sent = self.client.publish(topic, payload, qos, retain, to_properties(PacketTypes.PUBLISH, values))
        sent.wait_for_publish(LIMIT)
        assert sent.is_published(), f"no acknowledgement for {topic}"

    def next(self):
        """Returns the next message, with `topic`, `payload`, `qos`, `retain` and, in MQTT 5, `properties`."""
        return self.messages.get(timeout=LIMIT)

    def until_closed(self):
        return self.ends.get(timeout=LIMIT)

    def close(self):
        self.client.disconnect()
        self.client.loop_stop()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.close()
