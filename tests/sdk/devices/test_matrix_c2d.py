"""Tests cloud-to-device messages with every client: both service SDKs send, and each device SDK receives and settles
over each transport."""

import time

import pytest

from agent import NodeError
from each_client import each_client, outcomes, result
from feedback import Feedback
from programs import with_features
from service import Service
from waiting import until

MAX_DELIVERIES = 10
QUEUE = 50
# The message properties that a device SDK does not return, by client and transport.
HIDDEN = {
    ("Python azure-iot-device", "MQTT"): {"to"},
    ("Python azure-iot-device", "MQTT-WS"): {"to"},
    ("Node azure-iot-device", "MQTT"): {"ack"},
    ("Node azure-iot-device", "MQTT-WS"): {"ack"},
    ("Node azure-iot-device", "HTTPS"): {"ack", "contentType", "contentEncoding"},
}


@pytest.fixture(scope="module")
def feedback(hub, agent):
    feedback = Feedback(hub, agent)
    yield feedback
    feedback.close()


@pytest.fixture(scope="module")
def back_end(hub, agent):
    """Returns a function `send(device, message)` that uses Node's service client over AMQP over WebSocket."""
    name = agent.name("back-end")
    agent.ask("service", client=name, transport="amqp-ws", connectionString=hub.service)
    yield lambda device, message: agent.ask("serviceSend", client=name, device=device.id, message=message)
    agent.ask("serviceClose", client=name)


FULL = {
    "body": "YmluYXJ5IAD/",
    "messageId": "mid/1 =&?",
    "correlationId": "cid+1",
    "contentType": "application/json",
    "contentEncoding": "utf-8",
    "ack": "full",
    "app": [["plain", "value"], ["signs", "a=b&c/d?e#f+g%20 h"], ["empty", ""]],
}


@each_client("C2D: receive, complete", "c2d")
def test_messages_keep_all_properties_and_their_order(hub, service, back_end, start, kind):
    device = hub.device(f"c2d-{kind.name}")
    # Two messages are queued before the device connects, and two are sent while it is connected.
    back_end(device, FULL)
    service.send(device.id, "second", messageId="second", key="value")
    assert hub.registry.queued(device.id) == 2
    program = start(kind, device)
    program.listen()
    first = program.take()
    program.settle(first)
    sent = {**FULL, "to": f"/devices/{device.id}/messages/devicebound"}
    for name in ("messageId", "correlationId", "contentType", "contentEncoding", "ack", "to"):
        if name not in HIDDEN.get((kind.client, kind.transport), ()):
            assert first.get(name) == sent[name], name
    # Over HTTPS, the Node SDK decodes the body as text.
    assert first["body"].startswith(b"binary \x00") and (kind.transport == "HTTPS" or first["body"].endswith(b"\xff"))
    app = {name: value for name, value in first["app"].items() if name != "iothub-ack"}
    assert app == dict(FULL["app"])
    second = program.take()
    program.settle(second)
    assert (second["body"], second["messageId"], second["app"]) == (b"second", "second", {"key": "value"})
    for number in range(2):
        service.send(device.id, f"live {number}")
    for number in range(2):
        message = program.take()
        program.settle(message)
        assert message["body"] == f"live {number}".encode()
    until(lambda: hub.registry.queued(device.id) == 0, "an empty queue")
    assert program.empty()


@each_client("C2D: receive, complete", "c2d")
def test_messages_are_not_sent_without_a_subscription(hub, service, start, kind):
    device = hub.device(f"unsubscribed-{kind.name}")
    program = start(kind, device)
    service.send(device.id, "queued")
    program.send({"body": b"telemetry", "app": []})
    assert hub.registry.queued(device.id) == 1 and program.empty()


@each_client("C2D: receive, complete", "c2d")
def test_message_of_60_kb_is_delivered(hub, back_end, service, start, kind):
    device = hub.device(f"c2d-large-{kind.name}")
    program = start(kind, device)
    program.listen()
    body = "0123456789abcdef" * (60 * 1024 // 16)
    service.send(device.id, body)
    message = program.take()
    program.settle(message)
    assert message["body"] == body.encode()


@each_client("C2D: reject, abandon", "settle")
def test_abandoned_message_is_delivered_again(hub, service, start, kind):
    device = hub.device(f"abandon-{kind.name}")
    service.send(device.id, "one", messageId="one")
    program = start(kind, device)
    program.listen()
    first = program.take()
    service.send(device.id, "two", messageId="two")
    program.settle(first, "abandon")
    messages = [program.take() for _ in range(2)]
    assert sorted(message["messageId"] for message in messages) == ["one", "two"]
    for message in messages:
        program.settle(message)
    until(lambda: hub.registry.queued(device.id) == 0, "an empty queue")


@pytest.fixture(scope="module")
def settled(hub, agent, service, feedback):
    """Settles messages with each outcome on each client, before any test waits for feedback."""

    def settle_all(kind):
        device = hub.device(f"feedback-{kind.name}")
        program = kind.open(device, agent)
        sent = {}
        try:
            program.listen()
            for ack in ("none", "positive", "negative", "full"):
                sent["complete", ack] = service.send(device.id, "complete this", ack=ack, todo="complete")
                if "settle" in kind.features:
                    sent["reject", ack] = service.send(device.id, "reject this", ack=ack, todo="reject")
                    sent["abandon", ack] = service.send(device.id, "abandon this", ack=ack, todo="abandon")
            expected = len(sent) + (MAX_DELIVERIES - 1) * sum(outcome == "abandon" for outcome, _ in sent)
            for _ in range(expected):
                message = program.take()
                program.settle(message, message["app"]["todo"])
            until(lambda: hub.registry.queued(device.id) == 0, "an empty queue")
        finally:
            program.close()
        return device, sent

    return outcomes(with_features("c2d"), settle_all)


STATUS = {"complete": "Success", "reject": "Rejected", "abandon": "DeliveryCountExceeded"}


@each_client("C2D: feedback", "c2d")
def test_feedback_reports_the_outcome(settled, feedback, kind):
    device, sent = result(settled, kind)
    for (outcome, ack), message_id in sent.items():
        if ack == "full" or ack == ("positive" if outcome == "complete" else "negative"):
            record = feedback.wait_for(message_id)
            assert (record["statusCode"], record["description"]) == (STATUS[outcome],) * 2
            assert record["deviceId"] == device.id
            assert record["deviceGenerationId"] == device.record["generationId"]
            assert record["enqueuedTimeUtc"].endswith("Z")
    # The hub sends the records of a device together, so no record can arrive later.
    for (outcome, ack), message_id in sent.items():
        if ack == "none" or ack == ("negative" if outcome == "complete" else "positive"):
            assert message_id not in feedback.records, f"{outcome} with ack {ack}"


@pytest.mark.feature("C2D: feedback", client="Node azure-iothub", transport="AMQP")
def test_purged_and_expired_messages_have_feedback(hub, service, feedback):
    device = hub.device("purged-and-expired")
    purged = {ack: service.send(device.id, "purge this", ack=ack) for ack in ("none", "positive", "negative", "full")}
    assert service.purge(device.id) == 4
    assert hub.registry.queued(device.id) == 0
    expiring = service.send(device.id, "too late", ack="full", expiryTimeUtc=int(time.time() * 1000) + 1500)
    kept = service.send(device.id, "in time", ack="full")
    for ack in ("negative", "full"):
        assert feedback.wait_for(purged[ack])["statusCode"] == "Purged"
    assert feedback.wait_for(expiring)["statusCode"] == "Expired"
    assert hub.registry.queued(device.id) == 1
    for message_id in (purged["none"], purged["positive"], kept):
        assert message_id not in feedback.records


@pytest.mark.feature("C2D: the 51st is refused", client="Python azure-iot-hub", transport="AMQP")
@pytest.mark.feature("C2D: the 51st is refused", client="Node azure-iothub", transport="AMQP-WS")
def test_51st_message_is_refused_without_affecting_other_devices(hub, service, back_end):
    full, other = hub.device("full"), hub.device("not-full")
    for number in range(QUEUE - 1):
        service.send(full.id, f"{number}")
    back_end(full, {"body": "", "app": []})
    with pytest.raises(NodeError) as refused:
        back_end(full, {"body": "", "app": []})
    assert refused.value.name == "DeviceMaximumQueueDepthExceededError"
    with pytest.raises(Exception, match="C2D message send failure"):
        service.send(full.id, "one too many")
    # The hub does not detach the links.
    back_end(other, {"body": "", "app": []})
    service.send(other.id, "fine")
    assert (hub.registry.queued(full.id), hub.registry.queued(other.id)) == (QUEUE, 2)
    assert service.purge(full.id) == QUEUE
    service.send(full.id, "after the purge")
    assert hub.registry.queued(full.id) == 1


@pytest.mark.feature("C2D: send", client="Node azure-iothub", transport="AMQP-WS")
def test_message_to_an_unknown_device_is_refused(hub, service, back_end):
    class Unknown:
        id = "unknown"

    with pytest.raises(NodeError) as refused:
        back_end(Unknown, {"body": "", "app": []})
    assert refused.value.name == "DeviceNotFoundError"
    with pytest.raises(Exception, match="C2D message send failure"):
        service.send("unknown", "hello")


def python_sender(hub, transport):
    service = Service(hub, transport)
    return service.send, service.close


def node_sender(hub, agent, transport):
    name = agent.name("sender")
    agent.ask("service", client=name, transport=transport.lower(), connectionString=hub.service)

    def send(device_id, body, **properties):
        agent.ask("serviceSend", client=name, device=device_id, message={"body": "", "app": [], **properties})

    return send, lambda: agent.ask("serviceClose", client=name)


def marked_transport(transport):
    clients = ("Python azure-iot-hub", "Node azure-iothub")
    marks = [pytest.mark.feature("C2D: send", client=client, transport=transport) for client in clients]
    return pytest.param(transport, marks=marks)


@pytest.mark.parametrize("transport", [marked_transport("AMQP"), marked_transport("AMQP-WS")])
def test_both_service_sdks_send_over_each_transport(hub, agent, transport):
    device = hub.device(f"sent-by-{transport}")
    for send, close in (python_sender(hub, transport), node_sender(hub, agent, transport)):
        for _ in range(3):
            send(device.id, "hello")
        close()
    assert hub.registry.queued(device.id) == 6
