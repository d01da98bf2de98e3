"""Tests the unmodified Java SDKs over each transport: all device features, and the service client that they need."""

import base64
import itertools
import ssl
import urllib.request

import pytest

import eventhub
from java_client import HOSTNAME, JavaError, JavaHub, connection_string
from waiting import until

HUB = JavaHub

STREAMING = ["MQTT", "MQTT_WS", "AMQPS", "AMQPS_WS"]
ALL = [*STREAMING, "HTTPS"]
SETTLING = ["AMQPS", "AMQPS_WS", "HTTPS"]
names = itertools.count(1)
# The expected feedback of each message id: (status, device).
outcomes = {}


@pytest.fixture(scope="module")
def java(hub, java):
    java.ask("serviceOpen", connectionString=hub.service, protocol="AMQPS")
    return java


@pytest.fixture
def device_client(hub, java, request):
    """A new device that is connected over the transport of the test."""
    device = hub.device(f"java-{request.param.lower()}-{next(names)}")
    device.protocol = request.param
    java.ask("open", name=device.id, connectionString=connection_string(device), protocol=request.param)
    yield device
    java.ask("close", name=device.id)


def with_transports(protocols):
    return pytest.mark.parametrize("device_client", protocols, indirect=True)


def base64_text(body):
    return base64.b64encode(body).decode()


MESSAGES = [
    {
        "body": base64_text(b'{"t": 21.5}'),
        "messageId": "id-1",
        "correlationId": "c-1",
        "userId": "u-1",
        "contentType": "application/json",
        "contentEncoding": "utf-8",
        "app": [["k", "v=1+2"], ["a b", "c&d/e"]],
    },
    {"body": base64_text(bytes(range(256))), "messageId": "id-2", "app": []},
    {"body": base64_text(b"x" * 60_000), "messageId": "id-3", "app": [["n", "3"]]},
]


def check_events(hub, device_id, messages, exact=True):
    events = eventhub.wait_for(hub, device_id, len(messages))
    compare(messages, events, exact)
    return events


def compare(messages, events, exact):
    assert len(events) == len(messages)
    for expected, event in zip(messages, events, strict=True):
        assert event["body"] == expected["body"]
        # HTTPS header names are case-insensitive, and `iothub-creation-time-utc` may be added by the SDK.
        assert dict(expected["app"]).items() <= event["app"].items()
        for name, system_name in [
            ("messageId", "message-id"),
            ("correlationId", "correlation-id"),
            ("userId", "user-id"),
            ("contentType", "content-type"),
            ("contentEncoding", "content-encoding"),
        ]:
            # Over AMQP the SDK does not send the user id.
            if name != "userId" or exact:
                found = event["system"].get(system_name)
                assert found == expected.get(name, found), (name, event)


@with_transports(STREAMING)
def test_telemetry_keeps_all_properties(hub, java, device_client):
    assert java.ask("send", name=device_client.id, messages=MESSAGES) == len(MESSAGES)
    check_events(hub, device_client.id, MESSAGES, exact=device_client.protocol.startswith("MQTT"))


@with_transports(["HTTPS"])
def test_https_telemetry_arrives_singly_and_in_a_batch(hub, java, device_client):
    # Over HTTPS a property is a header, and a header name must not contain a space.
    messages = [{**message, "app": [pair for pair in message["app"] if " " not in pair[0]]} for message in MESSAGES]
    java.ask("send", name=device_client.id, messages=messages)
    check_events(hub, device_client.id, messages)
    java.ask("send", name=device_client.id, messages=messages, batch=True)
    events = eventhub.wait_for(hub, device_client.id, 2 * len(messages))[len(messages) :]
    assert [event["body"] for event in events] == [message["body"] for message in messages]
    assert [event["app"].get("n") for event in events] == [None, None, "3"]


def send_command(java, device_id, number, **app):
    java.ask(
        "serviceSend",
        deviceId=device_id,
        messageId=f"{device_id}-{number}",
        correlationId=f"c-{number}",
        body=f"command {number}",
        app=app,
    )


def check_settled(device, *statuses):
    """Waits until the device's queue is empty, and saves the expected feedback for the last check."""
    until(lambda: device.hub.registry.queued(device.id) == 0, "all commands settled")
    outcomes.update({f"{device.id}-{number}": (status, device) for number, status in enumerate(statuses)})


@with_transports(ALL)
def test_command_is_received_and_completed(java, device_client):
    # Without a callback, the SDK abandons the messages.
    java.ask("receive", name=device_client.id)
    for number in range(3):
        send_command(java, device_client.id, number, k=f"v={number}/&", n=str(number))
    for number in range(3):
        event = java.event("message", name=device_client.id, body=f"command {number}")
        assert event["messageId"] == f"{device_client.id}-{number}"
        assert event["correlationId"] == f"c-{number}"
        assert {"k": f"v={number}/&", "n": str(number)}.items() <= dict(event["app"]).items()
    check_settled(device_client, "success", "success", "success")
    bodies = [
        event["body"] for event in java.events if event["event"] == "message" and event["name"] == device_client.id
    ]
    assert bodies == ["command 0", "command 1", "command 2"], "the commands must arrive in order, each once"


@with_transports(SETTLING)
def test_command_can_be_rejected_and_abandoned(java, device_client):
    java.ask("receive", name=device_client.id)
    send_command(java, device_client.id, 0, do="reject")
    send_command(java, device_client.id, 1, do="abandon")
    send_command(java, device_client.id, 2)
    assert java.event("message", 2, name=device_client.id, body="command 1")["result"] == "COMPLETE"
    check_settled(device_client, "rejected", "success", "success")


def test_feedback_reports_every_outcome(java):
    """Checks the feedback of all commands of this file at once, because the hub collects feedback for up to 15 s
    (device-protocols.md 6.2)."""
    for message_id, (status, device) in outcomes.items():
        record = java.event("feedback", messageId=message_id)
        assert (record["status"].lower(), record["deviceId"]) == (status, device.id), record
        assert record["generationId"] == device.record["generationId"]


LOSES_TWIN_RESPONSES = pytest.mark.client_fault(
    "the Java SDK can lose a twin response (Azure/azure-iot-sdk-java issue 1803)"
)


def ask_with_retry(java, op, **fields):
    """Sends a twin request, and repeats it if the SDK times out. Returns the response and the number of timeouts.

    The SDK queues a response before it looks up the callback of the request. If another thread processes the response in
    between, the SDK never finds the callback, and the request times out although the hub has answered it
    (Azure/azure-iot-sdk-java issue 1803). This happens on busy machines."""
    try:
        return java.ask(op, **fields), 0
    except JavaError as error:
        if "Timed out" not in str(error):
            raise
        return java.ask(op, **fields), 1


def get_twin(java, name):
    twin, _ = ask_with_retry(java, "twin", name=name)
    return twin


def report(java, name, patch, version):
    """Updates the reported properties of this version. Returns the new version."""
    new_version, timeouts = ask_with_retry(java, "patch", name=name, patch=patch)
    # The hub has applied the patch of the first request too.
    assert new_version == version + 1 + timeouts
    return new_version


@with_transports(STREAMING)
@LOSES_TWIN_RESPONSES
def test_twin_is_read_patched_and_observed(java, device_client):
    # The SDK requires a subscription to desired properties before `getTwin`.
    java.ask("desired", name=device_client.id)
    start = get_twin(java, device_client.id)
    assert (start["desiredVersion"], start["reportedVersion"]) == (1, 1)
    reported_version = report(java, device_client.id, {"a": {"b": "c"}, "gone": "x", "list": [1, "two"]}, 1)
    reported_version = report(java, device_client.id, {"gone": None, "t": 1.5}, reported_version)
    for number in (2, 3, 4):
        java.ask("servicePatch", deviceId=device_client.id, desired={"step": f"{number}", "old": {"x": number}})
        event = java.event("desired", name=device_client.id, version=number)
        assert event["desired"]["step"] == f"{number}"
    versions = [
        event["version"] for event in java.events if event["event"] == "desired" and event["name"] == device_client.id
    ]
    assert versions == [2, 3, 4]
    twin = get_twin(java, device_client.id)
    assert (twin["desiredVersion"], twin["reportedVersion"]) == (4, reported_version)
    assert {"a": {"b": "c"}, "list": [1, "two"], "t": 1.5}.items() <= twin["reported"].items()
    assert "gone" not in twin["reported"]
    service = java.ask("serviceTwin", deviceId=device_client.id)
    assert service["reported"]["t"] == 1.5 and service["desired"]["step"] == "4"


@with_transports(STREAMING)
@LOSES_TWIN_RESPONSES
def test_invalid_twin_patch_is_refused(java, device_client):
    deep = {"a": {"b": {"c": {"d": {"e": {"f": {"g": {"h": {"i": {"j": {"k": {"l": 1}}}}}}}}}}}}
    java.ask("desired", name=device_client.id)
    with pytest.raises(JavaError):
        java.ask("patch", name=device_client.id, patch=deep)
    assert get_twin(java, device_client.id)["reportedVersion"] == 1
    report(java, device_client.id, {"fine": True}, 1)


@with_transports(STREAMING)
def test_direct_method_returns_the_devices_response(java, device_client):
    java.ask("methods", name=device_client.id)
    payload = {"delay": 3.0, "text": "ä", "list": [1.0, None]}
    answer = java.ask("serviceMethod", deviceId=device_client.id, method="reboot", payload=payload)
    assert answer == {"status": 200, "payload": payload}
    assert java.ask("serviceMethod", deviceId=device_client.id, method="refuse", payload=None)["status"] == 418
    waiting = [java.begin("serviceMethod", deviceId=device_client.id, method="many", payload=n) for n in range(20)]
    assert [get()["payload"] for get in waiting] == list(range(20))


def test_method_call_to_an_offline_device_fails(hub, java, device):
    with pytest.raises(JavaError) as raised:
        java.ask("serviceMethod", deviceId=device.id, method="reboot", payload=None)
    assert raised.value.type == "IotHubNotFoundException"


def put(hub, uri, content):
    request = urllib.request.Request(uri, content, {"x-ms-blob-type": "BlockBlob"}, method="PUT")
    with urllib.request.urlopen(request, timeout=60, context=ssl.create_default_context(cafile=hub.ca)) as answer:
        return answer.status


@with_transports(["MQTT", "AMQPS", "HTTPS"])
def test_file_upload_notifies_the_service(hub, java, device_client):
    storage_info = java.ask("uploadUri", name=device_client.id, blobName="logs/day-one.txt")
    assert storage_info["blobName"] == f"{device_client.id}/logs/day-one.txt"
    assert put(hub, storage_info["uri"], b"log text") == 201
    java.ask("uploadDone", name=device_client.id, correlationId=storage_info["correlationId"], isSuccess=True)
    notification = java.event("file", deviceId=device_client.id)
    assert (notification["blobName"], notification["size"]) == (storage_info["blobName"], len(b"log text"))


@pytest.mark.parametrize("protocol", STREAMING)
@LOSES_TWIN_RESPONSES
def test_module_has_its_own_identity_and_twin(hub, java, device, protocol):
    path = hub.registry.path(device.id) + "/modules/mod1"
    answer = hub.registry.request("PUT", path, {"deviceId": device.id, "moduleId": "mod1"})
    assert answer.status in (200, 201), answer
    key = answer.json["authentication"]["symmetricKey"]["primaryKey"]
    name = f"{device.id}/mod1"
    java.ask(
        "open",
        name=name,
        protocol=protocol,
        connectionString=f"HostName={HOSTNAME};DeviceId={device.id};ModuleId=mod1;SharedAccessKey={key}",
    )
    java.ask("send", name=name, messages=MESSAGES[:1], output="out1")
    (event,) = check_events(hub, device.id, MESSAGES[:1], exact=protocol.startswith("MQTT"))
    assert event["system"]["iothub-connection-module-id"] == "mod1"
    java.ask("desired", name=name)
    report(java, name, {"source": "module"}, 1)
    assert get_twin(java, name)["reported"]["source"] == "module"
    twin = java.ask("serviceTwin", deviceId=device.id)
    assert "source" not in twin["reported"], "the device's twin must not change"
    java.ask("close", name=name)


@pytest.mark.parametrize("protocol", ["AMQPS", "AMQPS_WS"])
@LOSES_TWIN_RESPONSES
def test_multiplexed_devices_share_one_connection(hub, java, protocol):
    devices = [hub.device(f"mux-{protocol.lower()}-{number}") for number in range(10)]
    assert java.ask(
        "multiplex",
        name=protocol,
        hostName=HOSTNAME,
        protocol=protocol,
        devices=[{"name": device.id, "connectionString": connection_string(device)} for device in devices],
    ) == len(devices)
    for device in devices:
        java.ask("receive", name=device.id)
        java.ask("methods", name=device.id)
        java.ask("desired", name=device.id)
    # The SDK identifies the messages of a connection by their ids alone, so every device needs ids of its own.
    messages = {
        device.id: [{**message, "messageId": f"{device.id} {message['messageId']}"} for message in MESSAGES]
        for device in devices
    }
    for wait in [java.begin("send", name=name, messages=batch) for name, batch in messages.items()]:
        wait()
    events = eventhub.read_all(hub)
    for number, device in enumerate(devices):
        compare(messages[device.id], eventhub.of_device(events, device.id), exact=False)
        send_command(java, device.id, number)
        java.event("message", name=device.id, body=f"command {number}")
        report(java, device.id, {"n": number}, 1)
        assert java.ask("serviceMethod", deviceId=device.id, method="m", payload=number)["payload"] == number
    java.ask("close", name=protocol)


@pytest.mark.parametrize("protocol", ["AMQPS", "MQTT"])
def test_wrong_key_is_an_authentication_error(hub, java, device, protocol):
    wrong = connection_string(device).replace(device.primary, base64_text(b"not the key of this device at al"))
    with pytest.raises(JavaError, match="authentication error"):
        java.ask("open", name="wrong", connectionString=wrong, protocol=protocol)
