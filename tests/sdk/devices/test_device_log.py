"""Tests that `ironhub device log` names the cause for each way to misconfigure a device."""

import asyncio
import base64
import contextlib
import http.client
import json
import socket
import ssl
import subprocess
import time

import paho.mqtt.client as paho
import pytest
import uamqp
from uamqp import authentication

import sas
from adapters import GatewayHub, Stream, proto
from certificates import Certificate
from mqtt import Mqtt, packet, text
from raw_device import RawDevice
from test_matrix_x509 import register
from three_nodes import NODES
from transfers import cli
from uamqp_client import TRANSPORTS
from waiting import LIMIT, until

HUB = GatewayHub
WRONG_KEY = base64.b64encode(b"another key of thirty-two bytes!").decode()
KEY_WITH_SLASH = "abcdefghijklmnopqrst/vwxyzABCDEFGHIJKLMNOPQ="
TOO_LARGE = "x" * 300_000


def mosquitto(device, *more, body="hello", **changes):
    """Publishes one message. `changes` replaces options of mosquitto_pub, and None removes one."""
    options = {
        "V": "mqttv311",
        "h": "localhost",
        "p": "8883",
        "cafile": device.hub.ca,
        "i": device.id,
        "u": device.user,
        "P": device.token(),
        "t": device.topic,
        "q": "1",
        **changes,
    }
    arguments = [
        part
        for name, value in options.items()
        if value is not None
        for part in (("-" if len(name) == 1 else "--") + name, str(value))
    ]
    subprocess.run(
        ["mosquitto_pub", *arguments, *more, "-s"], input=body.encode(), capture_output=True, timeout=LIMIT, check=False
    )


def amqp(device, token=None, address="messages/events", transport="amqp", body="hello", audience=None):
    """Sends one message with the AMQP library of the C SDK."""
    url = f"amqps://localhost/devices/{device.id}"
    auth = authentication.SASTokenAuth(
        audience or f"localhost/devices/{device.id}",
        url,
        token or device.token(),
        expires_at=time.time() + 3600,
        verify=device.hub.ca,
        transport_type=TRANSPORTS[transport],
        retry_policy=authentication.TokenRetryPolicy(0),
    )
    client = uamqp.SendClient(f"{url}/{address}", auth=auth, error_policy=uamqp.errors.ErrorPolicy(max_retries=0))
    with pytest.raises(uamqp.errors.AMQPError):
        client.send_message(uamqp.Message(body), close_on_done=True)


def https(device, token=None, path="messages/events", body="hello", method="POST"):
    connection = http.client.HTTPSConnection("localhost", context=ssl.create_default_context(cafile=device.hub.ca))
    with contextlib.closing(connection):
        headers = {} if token == "" else {"Authorization": token or device.token()}
        connection.request(method, f"/devices/{device.id}/{path}?api-version=2021-04-12", body, headers)
        assert connection.getresponse().status >= 400


def gateway(device, key):
    stream = Stream(device.hub)
    stream.ask(device.id, expect=401003, attach=proto.Attach(credentials=proto.Credentials(key=key)))
    stream.close()


def expired(device):
    return device.token(expiry=int(time.time()) - 3600)


def token_for(device, resource):
    return sas.token(resource, device.primary)


def policy_token(device, name):
    account = sas.parse(device.hub.settings[f"IRONHUB_POLICY_{name.upper()}_CONNECTION_STRING"])
    return sas.token("localhost", account["SharedAccessKey"], name)


def disable(device):
    device.hub.registry.update(device.record, status="disabled")
    return device


def delete(device):
    device.hub.registry.delete(device.id)
    return device


def with_certificate(device, kind, name=None):
    """Registers the device for X.509, and connects with a certificate that has this common name."""
    files = device.hub.data.parent
    register(device.hub, device.id, Certificate(files, f"{device.id}-ca", ca=True))
    thumbprints = {"x509Thumbprint": {"primaryThumbprint": "AB" * 20}} if kind == "selfSigned" else {}
    device.hub.registry.update(device.record, authentication={"type": kind, **thumbprints})
    cert, key = Certificate(files, device.id, common_name=name).files if name else (None, None)
    mosquitto(device, P=None, cert=cert, key=key)


def module_with_wrong_key(device):
    module = device.add_module("m")
    mosquitto(module, i=f"{device.id}/m", P=module.token(WRONG_KEY))


async def second_connection(device):
    first = await Mqtt.connect(device)
    second = await Mqtt.connect(device)
    await first.until_closed()
    await second.disconnect()


async def silence(device):
    await (await Mqtt.connect(device, keep_alive=1)).until_closed()


async def wrong_subscription(device):
    client = await Mqtt.connect(device)
    assert list(await client.subscribe("commands/#")) == [0x80]
    await client.disconnect()


def mqtt_over_websocket(device, token):
    client = paho.Client(device.id, transport="websockets", reconnect_on_failure=False)
    client.ws_set_options(path="/$iothub/websocket")
    client.tls_set(device.hub.ca)
    client.username_pw_set(device.user, token)
    client.connect("localhost", 443)
    until(lambda: client.loop(), "the hub closes the connection")


async def too_many_filters(device):
    client = await Mqtt.connect(device)
    client.send(packet(0x82, b"\x00\x01" + (text("topic") + b"\x01") * 65))
    await client.until_closed()


async def oversized_transfer(device):
    """SDKs check the size themselves, so this needs a client that does not."""
    client = await RawDevice.connect(device)
    link = await client.telemetry()
    with contextlib.suppress(Exception):
        await link.send(b"\x00\x53\x75\xb0" + len(TOO_LARGE).to_bytes(4, "big") + TOO_LARGE.encode())
    await client.close()


# The protocol, the cause, a part of the message for people, and the mistake.
MISTAKES = [
    ("mqtt", "wrong_key", "wrong key", lambda it: mosquitto(it, P=it.token(WRONG_KEY))),
    ("mqtt", "wrong_key", "wrong key", module_with_wrong_key),
    ("mqtt", "token_expired", "expired at 20", lambda it: mosquitto(it, P=expired(it))),
    ("mqtt", "token_missing", "no valid token", lambda it: mosquitto(it, P=None)),
    ("mqtt", "token_malformed", "not a SAS token", lambda it: mosquitto(it, P=it.connection_string)),
    ("mqtt", "wrong_token_resource", "other", lambda it: mosquitto(it, P=token_for(it, "localhost/devices/other"))),
    ("mqtt", "wrong_host_name", "old.example", lambda it: mosquitto(it, u=f"old.example/{it.id}/")),
    ("mqtt", "permission_missing", "DeviceConnect", lambda it: mosquitto(it, P=policy_token(it, "service"))),
    ("mqtt", "client_id_mismatch", '"sensor"', lambda it: mosquitto(it, i="sensor")),
    ("mqtt", "invalid_user_name", "user name", lambda it: mosquitto(it, u=it.id)),
    ("mqtt", "invalid_user_name", "not HOST/ID", lambda it: mosquitto(it, u=KEY_WITH_SLASH)),
    (
        "mqtt",
        "invalid_user_name",
        "not HOST/ID",
        lambda it: mosquitto(it, u=f"HostName=a.b;SharedAccessKey={KEY_WITH_SLASH}"),
    ),
    ("mqtt", "mqtt_version", "protocol level 3", lambda it: mosquitto(it, V="mqttv31")),
    ("mqtt", "qos_2", "QoS 2", lambda it: mosquitto(it, q=2)),
    ("mqtt", "unknown_topic", "sensors/hall", lambda it: mosquitto(it, t="sensors/hall")),
    ("mqtt", "topic_of_other_device", "devices/x/", lambda it: mosquitto(it, t="devices/x/messages/events/")),
    ("mqtt", "too_large", "too large", lambda it: mosquitto(it, body=TOO_LARGE)),
    (
        "mqtt",
        "invalid_request",
        "reported properties",
        lambda it: mosquitto(it, t="$iothub/twin/PATCH/properties/reported/?$rid=1"),
    ),
    ("mqtt", "disabled", "disabled", lambda it: mosquitto(disable(it))),
    ("mqtt", "unknown_device", "not registered", lambda it: mosquitto(delete(it))),
    ("mqtt", "unknown_module", "module", lambda it: mosquitto(it, i=f"{it.id}/m", u=f"localhost/{it.id}/m/")),
    ("mqtt", "certificate_missing", "no client certificate", lambda it: with_certificate(it, "selfSigned")),
    ("mqtt", "wrong_thumbprint", "thumbprint", lambda it: with_certificate(it, "selfSigned", it.id)),
    ("mqtt", "wrong_common_name", '"x"', lambda it: with_certificate(it, "certificateAuthority", "x")),
    ("mqtt", "certificate_not_trusted", "not trusted", lambda it: with_certificate(it, "certificateAuthority", it.id)),
    ("mqtt", "limit_exceeded", "too many topic filters", lambda it: asyncio.run(too_many_filters(it))),
    ("mqtt", "replaced", "second connection", lambda it: asyncio.run(second_connection(it))),
    ("mqtt", "keep_alive_timeout", "keep-alive", lambda it: asyncio.run(silence(it))),
    (None, "unknown_topic", "commands/#", lambda it: asyncio.run(wrong_subscription(it))),
    ("mqtt-ws", "token_expired", "expired", lambda it: mqtt_over_websocket(it, expired(it))),
    ("amqp", "wrong_key", "wrong key", lambda it: amqp(it, it.token(WRONG_KEY))),
    ("amqp", "token_expired", "expired", lambda it: amqp(it, expired(it))),
    ("amqp", "token_malformed", "not a SAS token", lambda it: amqp(it, it.primary)),
    ("amqp", "permission_missing", "do not permit", lambda it: amqp(it, policy_token(it, "service"))),
    ("amqp", "disabled", "disabled", lambda it: amqp(disable(it))),
    ("amqp", "unknown_device", "not registered", lambda it: amqp(delete(it))),
    ("amqp", "unknown_address", "/telemetry", lambda it: amqp(it, address="telemetry")),
    ("amqp", "too_large", "too large", lambda it: asyncio.run(oversized_transfer(it))),
    ("amqp-ws", "wrong_key", "wrong key", lambda it: amqp(it, it.token(WRONG_KEY), transport="amqp-ws")),
    ("https", "wrong_key", "wrong key", lambda it: https(it, it.token(WRONG_KEY))),
    ("https", "token_expired", "expired", lambda it: https(it, expired(it))),
    ("https", "token_missing", "Authorization", lambda it: https(it, "")),
    ("https", "wrong_host_name", "old.example", lambda it: https(it, token_for(it, f"old.example/devices/{it.id}"))),
    ("https", "disabled", "disabled", lambda it: https(disable(it))),
    ("https", "unknown_address", "messages/event", lambda it: https(it, path="messages/event")),
    ("https", "too_large", "too large", lambda it: https(it, body=TOO_LARGE)),
    ("gateway", "wrong_key", "wrong key", lambda it: gateway(it, WRONG_KEY)),
]


def log(hub, *arguments):
    return json.loads(cli(hub, "device", "log", *arguments, "--json").stdout)


def problems(hub, *arguments):
    return until(lambda: [entry for entry in log(hub, *arguments) if entry["problem"]], "a problem in the device log")


@pytest.mark.parametrize("protocol, cause, words, mistake", MISTAKES, ids=[f"{it[0]}-{it[1]}" for it in MISTAKES])
def test_the_log_names_the_cause(hub, device, protocol, cause, words, mistake):
    mistake(device)
    found = problems(hub, device.id)
    assert [(entry["cause"], entry["protocol"]) for entry in found] == [(cause, protocol)], found
    assert words in found[0]["message"] and found[0]["fix"], found
    assert device.primary not in str(found) and "sig=" not in str(found)


def test_repeats_are_counted_and_people_see_cause_and_fix(hub, device):
    for _ in range(3):
        mosquitto(device, P=device.token(WRONG_KEY))
    until(lambda: problems(hub, device.id)[0]["count"] >= 3, "the third refusal")
    [line] = cli(hub, "device", "log", device.id).stdout.splitlines()
    _, name, _, *rest = line.split("\t")
    assert [name, *rest[:4]] == [device.id, "mqtt", "connection_refused", "wrong_key", "3"]
    shown = cli(hub, "device", "show", device.id).stdout
    assert "wrong key" in shown and "3 times" in shown and rest[-1] in shown
    assert json.loads(cli(hub, "device", "show", device.id, "--json").stdout)["problems"][0]["cause"] == "wrong_key"


def test_errors_of_services_are_not_in_the_log_of_a_device(hub, device):
    https(device, sas.token("localhost", WRONG_KEY, "iothubowner"), path="modules", body=None, method="GET")
    https(device, policy_token(device, "service"), path="moduls")
    https(device, policy_token(device, "device"), path="messages/event")
    assert [(entry["cause"], entry["count"]) for entry in problems(hub, device.id)] == [("unknown_address", 1)]


def test_an_encoded_id_has_one_entry(hub):
    device = hub.device("a:b")
    amqp(device, device.token(WRONG_KEY), audience="localhost/devices/a%3Ab")
    assert [entry["cause"] for entry in problems(hub, "a:b")] == ["wrong_key"]
    assert log(hub, "a%3Ab") == []


def test_a_client_that_leaves_port_443_after_the_handshake_is_in_the_log(hub):
    host = NODES[0] if hasattr(hub, "nodes") else "127.0.0.1"
    with socket.create_connection((host, 443), source_address=("127.9.2.1", 0)) as plain:
        ssl.create_default_context(cafile=hub.ca).wrap_socket(plain, server_hostname="localhost").close()
    assert [entry["cause"] for entry in problems(hub, "--address", "127.9.2.1")] == ["handshake_aborted"]


def test_a_message_without_a_route_is_in_the_log(hub, device):
    cli(hub, "route", "delete", "$fallback")
    mosquitto(device, t=device.topic + "$.mid=lost-1")
    cli(hub, "route", "create", "$fallback")
    [entry] = problems(hub, device.id)
    assert entry["cause"] == "no_route" and "lost-1" in entry["message"]


def test_failed_handshakes_are_found_by_address_on_every_node(hub, device, tmp_path):
    other_ca = Certificate(tmp_path, "other-ca", ca=True).files[0]
    for number, host in enumerate(NODES if hasattr(hub, "nodes") else ["127.0.0.1"]):
        address = f"127.9.0.{number + 1}"
        # The health check of a load balancer is no problem.
        socket.create_connection((host, 8883), source_address=(address, 0)).close()
        mosquitto(device, h=host, A=address, cafile=other_ca)
        assert [entry["cause"] for entry in problems(hub, "--address", address)] == ["hub_certificate_not_trusted"]
    assert f"from {address}: the client does not trust" in cli(hub, "device", "log", device.id).stderr
    assert address in [entry["address"] for entry in log(hub)]
    mosquitto(device, h=host, A="127.9.1.1", cafile=None, p=5671)
    assert problems(hub, "--address", "127.9.1.1")[0]["cause"] == "tls_failed"


def test_text_of_clients_is_escaped_and_has_no_secrets(hub, device, one_process):
    async def connect(client_id):
        await Mqtt.connect(device, client_id=client_id, expect=5)

    for client_id, expected in ("a\x1b[2J\nb" + "c" * 3000, "ccc..."), (device.connection_string, "[secret removed]"):
        asyncio.run(connect(client_id))
        until(
            lambda: expected in problems(hub, device.id)[-1]["message"], lambda: f"{expected} in {log(hub, device.id)}"
        )
        [entry] = problems(hub, device.id)
        assert entry["message"].isprintable() and len(entry["message"]) < 500


@pytest.mark.one_node("the leaders record unknown ids, and each node has its own limits")
def test_a_flood_of_unknown_ids_neither_hides_a_device_nor_fills_the_log(hub, device):
    async def flood():
        await asyncio.gather(
            *(
                Mqtt.connect(device, client_id=f"ghost{number}", user=f"localhost/ghost{number}/", expect=5)
                for number in range(70)
            )
        )

    mosquitto(device, q=2)
    asyncio.run(flood())
    assert [entry["cause"] for entry in problems(hub, device.id)] == ["qos_2"]
    ghosts = [entry for entry in log(hub, "--limit", "1000") if entry["cause"] == "unknown_device"]
    assert len(ghosts) == 50
    lines = [line for line in hub.tail(5000).splitlines() if "WARN" in line]
    assert 0 < sum("ghost" in line for line in lines) <= 40
