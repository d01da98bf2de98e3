"""Tests C2D messages, twins and direct methods with paho-mqtt: the exact topics, QoS levels and packet identifiers."""

import json
import threading

import pytest

from programs import KINDS
from waiting import until

PAHO = {kind.transport: kind for kind in KINDS if kind.name.startswith("paho")}
WINDOW = 16
QUEUE = 50


def connect(start, device, **options):
    return start(PAHO["MQTT"], device, **options)


@pytest.mark.feature("C2D: persistent sessions", client="paho-mqtt", transport="MQTT")
def test_persistent_session_keeps_its_subscription(hub, service, start):
    device = hub.device("persistent")
    first = connect(start, device, clean=False)
    assert first.session_present == 0
    first.listen()
    first.close()
    for number in range(3):
        service.send(device.id, f"{number}")
    second = connect(start, device, clean=False)
    assert second.session_present == 1
    messages = [second.take() for _ in range(3)]
    assert [(message["body"], message["qos"], message["dup"]) for message in messages] == [
        (f"{number}".encode(), 1, False) for number in range(3)
    ]
    until(lambda: hub.registry.queued(device.id) == 0, "an empty queue")
    second.close()
    # A clean session deletes the stored session. The queue belongs to the device, so it is kept.
    service.send(device.id, "kept")
    third = connect(start, device, clean=True)
    assert third.session_present == 0
    third.listen()
    assert third.take()["body"] == b"kept"
    third.close()
    assert connect(start, device, clean=False).session_present == 0


@pytest.mark.feature("C2D: redelivery", client="paho-mqtt", transport="MQTT")
def test_unacknowledged_messages_are_sent_again_after_reconnecting(hub, service, start):
    device = hub.device("redelivery")
    first = connect(start, device, clean=False, acknowledge=False)
    first.listen()
    sent = [service.send(device.id, f"{number}") for number in range(3)]
    for _ in sent:
        first.take()
    assert hub.registry.queued(device.id) == 3
    first.drop()
    second = connect(start, device, clean=False, acknowledge=False)
    redelivered = [second.take() for _ in sent]
    assert [message["messageId"] for message in redelivered] == sent
    second.drop()
    # In a new session, the DUP flag is not set.
    third = connect(start, device, clean=True)
    third.listen()
    assert [(message["messageId"], message["dup"]) for message in (third.take() for _ in sent)] == [
        (message_id, False) for message_id in sent
    ]
    until(lambda: hub.registry.queued(device.id) == 0, "an empty queue")


@pytest.mark.feature("C2D: redelivery", client="paho-mqtt", transport="MQTT")
def test_redelivery_in_a_session_keeps_packet_id_and_sets_dup(hub, service, start):
    device = hub.device("dup")
    first = connect(start, device, clean=False, acknowledge=False)
    first.listen()
    for number in range(3):
        service.send(device.id, f"{number}")
    before = [first.take() for _ in range(3)]
    first.client._send_command_with_mid(0x40, before[0]["mid"], False)
    until(lambda: hub.registry.queued(device.id) == 2, "the first completed message")
    first.drop()
    second = connect(start, device, clean=False)
    redelivered = [second.take() for _ in range(2)]
    assert [(message["mid"], message["dup"]) for message in redelivered] == [
        (message["mid"], True) for message in before[1:]
    ]


@pytest.mark.feature("C2D: QoS 0 and 1")
@pytest.mark.parametrize("kind", PAHO.values(), ids=PAHO)
def test_subscription_sets_the_qos_of_messages(hub, service, start, kind):
    device = hub.device(f"qos-{kind.name}")
    program = start(kind, device)
    service.send(device.id, "first")
    assert program.subscribe(f"devices/{device.id}/messages/devicebound/#", qos=0) == [0]
    first = program.take()
    assert (first["body"], first["qos"]) == (b"first", 0)
    # At QoS 0, a message is completed when it is sent.
    until(lambda: hub.registry.queued(device.id) == 0, "an empty queue")
    assert program.subscribe(f"devices/{device.id}/messages/devicebound/#", qos=2) == [1]
    service.send(device.id, "second")
    assert program.take()["qos"] == 1


@pytest.mark.feature("C2D: the 51st is refused", client="paho-mqtt", transport="MQTT")
def test_at_most_16_messages_are_unacknowledged(hub, service, start):
    device = hub.device("window")
    program = connect(start, device, clean=False, acknowledge=False)
    program.listen()
    for number in range(QUEUE):
        service.send(device.id, f"{number}")
    with pytest.raises(Exception, match="C2D message send failure"):
        service.send(device.id, "one too many")
    assert [int(program.take()["body"]) for _ in range(WINDOW)] == list(range(WINDOW))
    # The twin response is sent after all messages that were sent before it.
    program.twin()
    assert program.empty()
    assert hub.registry.queued(device.id) == QUEUE
    program.drop()
    program = connect(start, device, clean=False)
    assert [int(program.take()["body"]) for _ in range(QUEUE)] == list(range(QUEUE))
    until(lambda: hub.registry.queued(device.id) == 0, "an empty queue")


@pytest.mark.parametrize("qos", [0, 1])
def test_messages_that_the_device_has_received_take_at_most_16_places_of_its_queue(hub, service, start, qos):
    device = hub.device(f"places-{qos}")
    program = connect(start, device)
    for number in range(QUEUE):
        service.send(device.id, f"{number}")
    program.subscribe(f"devices/{device.id}/messages/devicebound/#", qos=qos)
    assert [int(program.take()["body"]) for _ in range(QUEUE)] == list(range(QUEUE))
    assert hub.registry.queued(device.id) <= WINDOW


@pytest.mark.feature("C2D: redelivery", client="paho-mqtt", transport="MQTT")
def test_pubacks_are_accepted_in_any_order(hub, service, start):
    device = hub.device("any-order")
    program = connect(start, device, clean=False, acknowledge=False)
    program.listen()
    sent = [service.send(device.id, f"{number}") for number in range(5)]
    messages = [program.take() for _ in sent]
    for message in (messages[3], messages[1]):
        program.client._send_command_with_mid(0x40, message["mid"], False)
    until(lambda: hub.registry.queued(device.id) == 3, "two completed messages")
    program.drop()
    program = connect(start, device, clean=False)
    assert [program.take()["messageId"] for _ in range(3)] == [sent[0], sent[2], sent[4]]


FILTERS = [
    ("devices/{d}/messages/devicebound/#", 1, 1),
    ("devices/{d}/messages/devicebound/#", 2, 1),
    ("devices/+/messages/devicebound/#", 1, 1),
    ("$iothub/twin/res/#", 0, 0),
    ("$iothub/twin/res/#", 1, 1),
    ("$iothub/twin/PATCH/properties/desired/#", 1, 1),
    ("$iothub/methods/POST/#", 2, 1),
    ("$iothub/methods/POST/reboot/#", 0, 0),
    ("devices/stranger/messages/devicebound/#", 1, 0x80),
    ("#", 1, 1),
    ("$iothub/#", 0, 0),
    ("devices/{d}/messages/events/#", 1, 0x80),
]


def test_suback_contains_a_code_for_each_filter(hub, start):
    device = hub.device("filters")
    program = connect(start, device)
    for text, requested, granted in FILTERS:
        assert program.subscribe(text.format(d=device.id), qos=requested) == [granted], (text, requested)
    # One refused filter does not affect the others in the packet.
    several = ["$iothub/twin/res/#", "devices/stranger/messages/devicebound/#", "$iothub/methods/POST/#"]
    assert program.subscribe(*several, qos=1) == [1, 0x80, 1]


TWIN_ERRORS = [
    ("GET", "", 200),
    ("GET", " ", 200),
    ("GET", "no JSON", 200),
    ("PATCH/properties/reported", "{", 400),
    ("PATCH/properties/reported", "[]", 400),
    ("PATCH/properties/reported", "7", 400),
    ("PATCH/properties/reported", '{"a": 1e400}', 400),
    ("PATCH/properties/reported", '{"a b": 1}', 400),
    ("PATCH/properties/reported", '{"$b": 1}', 400),
    ("PATCH/properties/reported", '{"n": 4503599627370496}', 400),
    ("PATCH/properties/reported", "{}", 204),
    ("PATCH/properties/reported", '{"$version": 5, "ok": 1}', 204),
]


@pytest.mark.feature("twin: get, reported patch", client="paho-mqtt", transport="MQTT")
def test_twin_requests_return_the_status(hub, start):
    device = hub.device("by-hand")
    program = connect(start, device)
    program.twin()
    for topic, payload, status in TWIN_ERRORS:
        response_status, version, body = program.request(f"$iothub/twin/{topic}", payload)
        assert response_status == status, (topic, payload, body)
        if status >= 400:
            assert set(json.loads(body)) >= {"errorCode", "message"}, body
            assert json.loads(body)["errorCode"] // 1000 == status
        assert (version is not None) == (status == 204)
    reported = hub.registry.twin(device)["properties"]["reported"]
    assert {name: value for name, value in reported.items() if name[0] != "$"} == {"ok": 1}


@pytest.mark.feature("twin: get, reported patch", client="paho-mqtt", transport="MQTT")
def test_patch_with_an_outdated_version_is_refused(hub, start):
    device = hub.device("expected-version")
    program = connect(start, device)
    version = program.report({"a": 1})
    program.client.publish(f"$iothub/twin/PATCH/properties/reported/?$rid=ok&$version={version}", '{"a": 2}', 1)
    topic, _ = program.answers.get(timeout=60)
    assert topic == f"$iothub/twin/res/204/?$rid=ok&$version={version + 1}"
    program.client.publish(f"$iothub/twin/PATCH/properties/reported/?$rid=stale&$version={version}", '{"a": 3}', 1)
    topic, body = program.answers.get(timeout=60)
    assert topic == "$iothub/twin/res/412/?$rid=stale" and json.loads(body)["errorCode"] == 412001
    assert hub.registry.twin(device)["properties"]["reported"]["a"] == 2


@pytest.mark.feature("twin: get, reported patch", client="paho-mqtt", transport="MQTT")
def test_patch_is_applied_without_a_subscription_to_responses(hub, start):
    device = hub.device("no-answer")
    program = connect(start, device)
    program.client.publish("$iothub/twin/PATCH/properties/reported/?$rid=x y~1", '{"quiet": true}', 1)
    until(lambda: "quiet" in hub.registry.twin(device)["properties"]["reported"], "the reported property")
    # A request id can contain every character except a slash, and is returned unchanged.
    program.subscribe("$iothub/twin/res/#")
    program.client.publish("$iothub/twin/GET/?$rid=a%20b c=d", "", 1)
    assert program.answers.get(timeout=60)[0] == "$iothub/twin/res/200/?$rid=a%20b c=d"


@pytest.mark.feature("direct methods", client="paho-mqtt", transport="MQTT")
def test_direct_method_topics(hub, start):
    device = hub.device("methods-by-hand")
    program = connect(start, device)
    program.on_method = lambda topic, payload: program.calls.put((topic, payload))
    program.answer_methods()
    answers = []
    call = threading.Thread(target=lambda: answers.append(hub.registry.invoke(device, "fan", {"speed": 3})))
    call.start()
    topic, payload = program.calls.take()
    prefix, rid = topic.split("/?$rid=")
    assert prefix == "$iothub/methods/POST/fan" and json.loads(payload) == {"speed": 3}
    assert all(letter in "0123456789abcdef" for letter in rid)
    # Responses with an unknown request id or an invalid status are ignored.
    for status, other in ((200, "ffffff"), ("yes", rid)):
        program.client.publish(f"$iothub/methods/res/{status}/?$rid={other}", "{}", 1)
    program.client.publish(f"$iothub/methods/res/299/?$rid={rid}", "", 0)
    call.join(60)
    assert answers[0].json == {"status": 299, "payload": None}
    # Without a subscription to methods, the device counts as offline for method calls.
    program.client.unsubscribe("$iothub/methods/POST/#")
    program.send({"body": b"after", "app": []})
    assert hub.registry.invoke(device, "fan").status == 404
