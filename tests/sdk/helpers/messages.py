"""Telemetry for tests: the messages that clients send, and the events that consumers must receive."""

import base64
import datetime
import urllib.parse

EXPIRY = datetime.datetime(2031, 2, 3, 4, 5, 6)
EXPIRY_MS = int(EXPIRY.replace(tzinfo=datetime.timezone.utc).timestamp() * 1000)
CREATED = "2021-04-21T11:30:16Z"
CREATED_MS = 1619004616000

# Name of each field in tests (as in the Node SDK): its name in MQTT topics, and its name in events.
SYSTEM = {
    "messageId": ("$.mid", "message-id"),
    "correlationId": ("$.cid", "correlation-id"),
    "userId": ("$.uid", "user-id"),
    "contentType": ("$.ct", "content-type"),
    "contentEncoding": ("$.ce", "content-encoding"),
    "expiryTimeUtc": ("$.exp", "absolute-expiry-time"),
}
# Names in @azure/event-hubs: the same names in the protocol.
NODE_NAMES = {
    "messageId": "message-id",
    "correlationId": "correlation-id",
    "userId": "user-id",
    "contentType": "content-type",
    "contentEncoding": "content-encoding",
    "absoluteExpiryTime": "absolute-expiry-time",
    "to": "to",
    "creationTime": "creation-time",
}
# Set by the hub. Tests check them separately.
HUB_PROPERTIES = {
    "x-opt-sequence-number",
    "x-opt-offset",
    "x-opt-enqueued-time",
    "x-opt-partition-key",
    "to",
    "iothub-connection-device-id",
    "iothub-connection-auth-generation-id",
    "iothub-connection-auth-method",
    "iothub-enqueuedtime",
    "iothub-message-source",
}


def variant(device_id, number):
    """Returns message `number` of a device. There are five variants, so that each property is present in some messages
    and absent in others."""
    message = {"app": [], "body": f"{device_id} #{number}".encode()}
    kind = number % 5
    if kind == 0:
        message |= {
            "messageId": f"id/{number} x",
            "correlationId": "c&1=2",
            "userId": "u$1",
            "contentType": "application/json",
            "contentEncoding": "utf-8",
            "expiryTimeUtc": EXPIRY.isoformat(),
            "app": [["k 1", "v=1+2"], ["empty", ""], ["ümläut", "grün €"]],
            "body": f'{{"device": "{device_id}", "n": {number}, "text": "ä"}}'.encode(),
        }
    elif kind == 1:
        message |= {"messageId": f"{number}", "app": [["n", str(number)], ["a/b", "c?d#e"]]}
    elif kind == 2:
        message |= {"contentType": "application/octet-stream", "body": bytes(range(256)) + str(number).encode()}
    elif kind == 3:
        message |= {"app": [["iothub-creation-time-utc", CREATED], ["percent", "100%25"]]}
    return message


def sendable(message):
    """Encodes the body for JSON."""
    return {**message, "body": base64.b64encode(message["body"]).decode()}


def bag(message):
    """Returns the property bag as hand-written clients send it, with an unencoded `$` in system names."""
    pairs = [(SYSTEM[name][0], value) for name, value in message.items() if name in SYSTEM]
    quoted = [f"{name}={urllib.parse.quote(value, safe='')}" for name, value in pairs]
    for name, value in message["app"]:
        name = urllib.parse.quote(name, safe="")
        quoted.append(name if value is None else f"{name}={urllib.parse.quote(value, safe='')}")
    return "&".join(quoted)


def expected(message):
    """Returns the event that consumers must receive, without the properties that the hub sets."""
    system = {SYSTEM[name][1]: value for name, value in message.items() if name in SYSTEM}
    if "absolute-expiry-time" in system:
        system["absolute-expiry-time"] = EXPIRY_MS
    return {"body": base64.b64encode(message["body"]).decode(), "system": system, "app": dict(message["app"])}


def normalize(event):
    """Returns a received event in the form of `expected`, for both SDKs."""
    system = {NODE_NAMES.get(name, name): value for name, value in event["system"].items()}
    app = dict(event["app"])
    # Consumers receive the creation time as an annotation and as an application property, because programs read only one.
    assert system.pop("iothub-creation-time-utc", None) == app.get("iothub-creation-time-utc"), event
    if "iothub-creation-time-utc" in app:
        assert system.pop("creation-time", CREATED_MS) == CREATED_MS
    return {
        "body": event["body"],
        "system": {name: value for name, value in system.items() if name not in HUB_PROPERTIES},
        "app": app,
    }
