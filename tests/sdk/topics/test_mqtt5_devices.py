"""MQTT 5 on the hub's own topics, in a hub without accounts and rules."""

import json
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

import eventhub
from free_topics import TopicClient, call
from mqtt import text
from raw_mqtt5 import PUBACK, PUBLISH, Client
from topic_site import PERSISTENT
from waiting import until

HUB_PARTITIONS = 1


def connect(device, **options):
    return Client(device.hub).login(device.id, device.user, device.token(), **options)


def c2d_filter(device):
    return f"devices/{device.id}/messages/devicebound/#"


def send_c2d(device, *bodies):
    for body in bodies:
        call(device.hub, "POST", f"/devices/{device.id}/messages/deviceBound", body)


@pytest.mark.parametrize("websocket", [False, True], ids=["mqtt", "mqtt-ws"])
def test_paho_uses_telemetry_c2d_twin_and_methods(hub, device, events, websocket):
    with TopicClient(hub, device.user, device.id, password=device.token(), websocket=websocket) as client:
        properties = {"ContentType": "text/plain", "PayloadFormatIndicator": 1, "CorrelationData": b"c1"}
        client.publish(device.topic + "a=1", "21", UserProperty=("b", "ä"), ResponseTopic="reply", **properties)
        [event] = events.wait_for(device.id, 1)
        assert (eventhub.body(event), event["app"]) == (b"21", {"a": "1", "b": "ä", "response-topic": "reply"})
        expected = {"content-type": "text/plain", "content-encoding": "utf-8", "correlation-id": "c1"}
        assert expected.items() <= event["system"].items()

        for name in ("twin/res", "twin/PATCH/properties/desired", "methods/POST"):
            assert client.subscribe(f"$iothub/{name}/#", 0) == 0
        client.publish("$iothub/twin/PATCH/properties/reported/?$rid=1", '{"a":1}')
        assert client.next().topic == "$iothub/twin/res/204/?$rid=1&$version=2"
        client.publish("$iothub/twin/GET/?$rid=2")
        assert json.loads(client.next().payload)["reported"] == {"a": 1, "$version": 2}
        hub.registry.update_twin(device, {"properties": {"desired": {"b": 2}}})
        assert json.loads(client.next().payload) == {"b": 2, "$version": 2}

        with ThreadPoolExecutor() as pool:
            answer = pool.submit(hub.registry.invoke, device, "echo", [1])
            request = client.next()
            client.publish(request.topic.replace("POST/echo", "res/201"), request.payload)
            assert answer.result().json == {"status": 201, "payload": [1]}

        assert client.subscribe(c2d_filter(device), 2) == 1
        send_c2d(device, "open")
        assert client.next().payload == b"open"


def test_connack_names_the_limits(device):
    limits = connect(device, keep_alive=0, session_expiry=0xFFFFFFFF).connack.properties
    assert limits.pop("maximum_packet_size") > 256 * 1024
    assert limits == {
        "maximum_qos": 1,
        "receive_maximum": 1024,
        "alias_maximum": 10,
        "server_keep_alive": 1177,
        "session_expiry": 7 * 24 * 3600,
    }


def test_refused_logins_have_reason_codes(hub, device):
    Client(hub).login(device.id, device.user, device.token(expiry=1), expect=0x87)
    Client(hub).login("client", "account", "password", expect=0x87)
    connect(device, authentication_method="SCRAM-SHA-1", expect=0x8C)
    connect(device, receive_maximum=0, expect=0x82)
    connect(device, will={"topic": device.topic, "qos": 2}, expect=0x9B)


def test_refused_messages_have_reason_codes_in_order_and_the_connection_stays(device, events):
    client = connect(device)
    table = [
        (device.topic, b"first", 0),
        ("home/lamp", b"", 0x87),
        ("devices/other/messages/events/", b"", 0x87),
        ("$iothub/twin/DELETE/?$rid=1", b"", 0x90),
        (device.topic, bytes(256 * 1024 + 1), 0x83),
        (device.topic, b"last", 0),
    ]
    codes = {client.send_publish(topic, payload): code for topic, payload, code in table}
    assert {number: client.take_ack(PUBACK, number) for number in codes} == codes
    assert [eventhub.body(event) for event in events.wait_for(device.id, 2)] == [b"first", b"last"]
    for cause in ("unknown_topic", "topic_of_other_device", "too_large"):
        device.until_logged(cause, "mqtt")
    client.subscribe("home/#", c2d_filter(device), "$share/g/home", expect=[0x87, 1, 0x87])
    assert client.unsubscribe("home/#", c2d_filter(device)) == [0x11, 0]


ENDS = {
    "takeover": (0x8E, lambda client, device: connect(device)),
    "disabled": (0x87, lambda client, device: device.hub.registry.update(device.record, status="disabled")),
    "QoS 2": (0x9B, lambda client, device: client.send_publish(device.topic, qos=2)),
    "alias above the maximum": (0x94, lambda client, device: client.send_publish(device.topic, alias=11)),
    "unknown alias": (0x82, lambda client, device: client.send_publish("", alias=1)),
    "unknown property": (0x81, lambda client, device: client.send(0x30, text(device.topic) + b"\x02\x7f\x00")),
    "packet of 2 MB": (0x95, lambda client, device: client.socket.sendall(b"\x30\xff\xff\x7f")),
    "late session expiry": (
        0x82,
        lambda client, device: client.send(0xE0, b"\0" + client.encode({"session_expiry": 1})),
    ),
}


@pytest.mark.parametrize("label", ENDS)
def test_disconnect_has_a_reason_code(device, label):
    (code, provoke), client = ENDS[label], connect(device)
    provoke(client, device)
    assert client.until_closed() == code


def test_aliases_and_wills_become_telemetry(device, events):
    client = connect(device, will={"topic": device.topic, "user_properties": [("why", "battery")]})
    client.publish(device.topic + "a=1", alias=10, user_properties=[("iothub-connection-device-id", "forged")])
    client.publish("", alias=10, correlation_data=b"\xff\x00")
    client.disconnect(0x04)
    assert [event["app"] for event in events.wait_for(device.id, 3)] == [
        {"a": "1"},
        {"a": "1", "correlation-data": "ff00"},
        {"why": "battery", "iothub-MessageType": "Will"},
    ]


def test_c2d_keeps_the_limits_of_the_client(hub, device):
    client = connect(device, receive_maximum=2, maximum_packet_size=1000).subscribe(c2d_filter(device), identifiers=[7])
    send_c2d(device, "1", "2", "x" * 1000, "3")
    first, second = client.take(PUBLISH), client.take(PUBLISH)
    assert (first.payload, second.payload, first.properties) == (b"1", b"2", {"identifiers": [7]})
    client.publish(device.topic)
    assert client.ping() == []
    client.send_ack(PUBACK, first.id, 0x80)
    assert client.next().payload == b"3"
    client.acknowledge(second)
    until(lambda: hub.registry.queued(device.id) == 0, "an empty queue")


def test_a_session_stays_until_its_expiry(device):
    connect(device, session_expiry=3600).subscribe(c2d_filter(device), identifiers=[7]).disconnect()
    send_c2d(device, "waiting")
    client = connect(device, **PERSISTENT)
    assert client.connack.session_present and client.next().properties == {"identifiers": [7]}
    for seconds in (0, 1):
        client.disconnect(session_expiry=seconds)
        # Only a login shows the session, and would renew it.
        time.sleep(1.5 * seconds)
        client = connect(device, **PERSISTENT).subscribe(c2d_filter(device))
        assert not client.connack.session_present, seconds
