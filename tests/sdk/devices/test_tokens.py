"""Tests authentication over MQTT: keys, policies, user names, and the token format of each SDK."""

import base64
import json
import time

import pytest
from azure.iot.device import IoTHubDeviceClient
from azure.iot.device.exceptions import CredentialError

import eventhub
import sas
from mqtt import Mqtt
from node_client import node


def certificate(hub):
    with open(hub.ca, encoding="ascii") as file:
        return file.read()


def send_through(client, body):
    try:
        client.connect()
        client.send_message(body)
    finally:
        client.shutdown()


def connect_and_send(hub, connection_string, body):
    send_through(
        IoTHubDeviceClient.create_from_connection_string(
            connection_string, server_verification_cert=certificate(hub), connection_retry=False
        ),
        body,
    )


def test_sdks_connect_with_primary_secondary_and_policy_keys(hub, device):
    policy = sas.parse(hub.service)
    owner, key = policy["SharedAccessKeyName"], policy["SharedAccessKey"]
    connect_and_send(hub, device.connection_string, "primary")
    connect_and_send(hub, device.connection_string.replace(device.primary, device.secondary), "secondary")
    # The Python SDK needs a complete token for a policy. The Node SDK accepts the policy in the connection string.
    token = sas.token(f"localhost/devices/{device.id}", key, owner)
    send_through(
        IoTHubDeviceClient.create_from_sastoken(
            token, server_verification_cert=certificate(hub), connection_retry=False
        ),
        "policy, Python",
    )
    by_policy = f"HostName=localhost;DeviceId={device.id};SharedAccessKeyName={owner};SharedAccessKey={key}"
    body = base64.b64encode(b"policy, Node").decode()
    node(hub, "send.mjs", [{"connectionString": by_policy, "messages": [{"body": body, "app": []}]}])
    events = eventhub.wait_for(hub, device.id, 4)
    assert [eventhub.body(event) for event in events] == [b"primary", b"secondary", b"policy, Python", b"policy, Node"]
    scopes = [json.loads(event["system"]["iothub-connection-auth-method"])["scope"] for event in events]
    assert scopes == ["device", "device", "hub", "hub"]


def test_wrong_key_is_a_credential_error(hub, device):
    wrong = base64.b64encode(b"not the key of this device at al").decode()
    with pytest.raises(CredentialError):
        connect_and_send(hub, device.connection_string.replace(device.primary, wrong), "never")


async def test_scopes_of_policy_tokens(hub, device):
    """Forms that only services and hand-written programs use. The tokens of the device SDKs are in
    broker/domain/src/auth/tests/tokens.txt."""
    policy = sas.parse(hub.service)
    owner, key = policy["SharedAccessKeyName"], policy["SharedAccessKey"]
    for token in [
        sas.token("localhost", key, owner),
        sas.token("localhost/devices", key, owner),
        sas.token(f"localhost/devices/{device.id}", key, owner),
        sas.token(f"LOCALHOST/devices/{device.id}", device.primary),
    ]:
        await (await Mqtt.connect(device, password=token)).disconnect()


async def test_all_forms_of_the_user_name_are_accepted(hub, device):
    for user in (
        # az_iot_hub_client_get_user_name of azure-sdk-for-c 1.6.0-beta.1
        f"localhost/{device.id}/?api-version=2020-09-30&DeviceClientType=azsdk-c%2F1.6.0-beta.1"
        "&model-id=dtmi%3Acom%3Aexample%3AThermostat%3B1",
        # azure-iot-sdk-c 1.15.0
        f"localhost/{device.id}/?api-version=2020-09-30"
        "&DeviceClientType=iothubclient%2f1.15.0%20(native%3b%20Linux%3b%20x86_64)"
        "&model-id=dtmi%3acom%3aexample%3aThermostat%3b1",
        # amenzhinsky/iothub 0.9.1
        f"localhost/{device.id}/api-version=2020-09-30&model-id=dtmi%3Acom%3Aexample%3AThermostat%3B1",
        # Programs without an SDK
        f"localhost/{device.id}/?api-version=2021-04-12",
        f"localhost/{device.id}/?api-version=2020-09-30&model-id=dtmi:acme:x;1&DeviceClientType=a b c",
        f"localhost/{device.id}/",
        f"localhost/{device.id}",
    ):
        await (await Mqtt.connect(device, user=user)).disconnect()


async def test_wrong_credentials_are_refused_with_code_5(hub, device):
    other = hub.device(device.id + "-x")
    disabled = hub.registry.create(device.id + "-off", status="disabled")
    off_key = disabled["authentication"]["symmetricKey"]["primaryKey"]
    off = disabled["deviceId"]
    past = int(time.time()) - 3600
    owner_key = sas.parse(hub.service)["SharedAccessKey"]
    for label, client_id, user, password in [
        ("expired", device.id, device.user, device.token(expiry=past)),
        ("expired long ago", device.id, device.user, device.token(expiry=1)),
        ("wrong key", device.id, device.user, device.token(key=other.primary)),
        ("token for another device", device.id, device.user, other.token()),
        ("token for a prefix of the id", other.id, other.user, device.token()),
        ("token for another hub", device.id, device.user, sas.token("a.example/devices/" + device.id, device.primary)),
        ("token of an unknown policy", device.id, device.user, sas.token("localhost", owner_key, "no-such-policy")),
        ("changed signature", device.id, device.user, device.token().replace("sig=", "sig=A")),
        ("unknown device", "nobody", "localhost/nobody/", sas.token("localhost/devices/nobody", device.primary)),
        ("unknown module", f"{device.id}/m", f"localhost/{device.id}/m/", device.token()),
        ("disabled device", off, f"localhost/{off}/", sas.token(f"localhost/devices/{off}", off_key)),
        ("no password", device.id, device.user, None),
        ("empty password", device.id, device.user, ""),
        ("password that is not a token", device.id, device.user, "password"),
        ("password that is not UTF-8", device.id, device.user, b"\xff"),
        ("not decodable", device.id, device.user, "SharedAccessSignature sr=%zz&sig=%%%&se=x"),
        (
            "signature of the wrong length",
            device.id,
            device.user,
            "SharedAccessSignature sr=localhost&sig=QQ&se=2000000000",
        ),
        ("user of another device", device.id, other.user, device.token()),
        ("client id of another device", other.id, device.user, device.token()),
        ("user of another hub", device.id, f"elsewhere.example/{device.id}/", device.token()),
        ("no user name", device.id, None, None),
        ("empty user name", device.id, "", device.token()),
        ("empty client id", "", "localhost/", device.token()),
        ("invalid client id", "a b", "localhost/a b", device.token()),
    ]:
        client = await Mqtt.open(hub)
        client.send_connect(client_id, user, password)
        assert await client.return_code() == 5, label
        await client.until_closed()


async def test_other_protocol_levels_are_refused(hub, device):
    for level in (3, 6):
        client = await Mqtt.open(hub)
        client.send_connect(device.id, device.user, device.token(), level=level)
        assert await client.return_code() == 1, level
        await client.until_closed()
