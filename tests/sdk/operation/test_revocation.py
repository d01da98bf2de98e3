"""Tests that sessions, links and running requests end when their key, policy, CA or device is changed or deleted."""

import asyncio
import http.client
import json
import ssl
import urllib.parse

import pytest
from azure.core.exceptions import HttpResponseError
from azure.storage.blob import BlobServiceClient

import eventhub
import sas
import uploads
from certificates import Certificate
from mqtt import Mqtt
from raw_amqp import Amqp
from raw_device import Cbs, RawDevice
from raw_http import Http, target
from raw_mqtt import MqttDevice
from raw_service import FEEDBACK, request
from raw_websocket import tls
from test_matrix_x509 import register
from test_policies import cli
from waiting import until

LIMIT = 10


class PolicyDevice:
    """A device whose tokens are signed with the key of a policy."""

    def __init__(self, device, policy):
        self.hub, self.id, self.user, self.module = device.hub, device.id, device.user, None
        self.name, self.key = policy["keyName"], policy["primaryKey"]

    def token(self, **options):
        return sas.token(f"localhost/devices/{self.id}", self.key, self.name, **options)


async def create_policy(hub, name, rights="ServiceConnect, DeviceConnect"):
    answer = await request(hub, "PUT", f"/policies/{name}", {"rights": rights})
    assert answer.status in (200, 201), answer
    return answer.json


async def service_links(hub, policy):
    """Opens a connection with a link to each service endpoint."""
    connection = await Amqp.connect(hub)
    session = await connection.begin()
    token = sas.token("localhost", policy["primaryKey"], policy["keyName"])
    assert await (await Cbs.open(session)).put("localhost", token) == 200
    return connection, [
        await session.sender("/messages/devicebound"),
        await session.receiver(FEEDBACK),
        await session.receiver("/messages/serviceBound/filenotifications"),
        await session.receiver("$management"),
        await session.receiver(f"{eventhub.entity(hub)}/ConsumerGroups/$Default/Partitions/0"),
    ]


async def wait_for_close(client, label):
    await asyncio.wait_for(client.closed.wait(), LIMIT)
    assert client.closed.is_set(), label


REMOVALS = {
    "deleted": lambda hub, name: request(hub, "DELETE", f"/policies/{name}"),
    "new key": lambda hub, name: request(hub, "POST", f"/policies/{name}/regenerate", {"key": "primary"}),
    "fewer rights": lambda hub, name: request(hub, "PUT", f"/policies/{name}", {"rights": "RegistryRead"}),
}


@pytest.mark.parametrize("how", REMOVALS)
async def test_connections_end_when_their_policy_is_revoked(hub, device, how):
    name = f"revoked-{how.replace(' ', '-')}"
    policy, other = await create_policy(hub, name), await create_policy(hub, "bystander")
    second, third, fourth = (hub.device(f"{device.id}-{number}") for number in range(3))
    by_policy = [PolicyDevice(one, policy) for one in (device, second, third)]
    connection, links = await service_links(hub, policy)
    bystander, bystander_links = await service_links(hub, other)
    revoked = {
        "MQTT": await MqttDevice.login(by_policy[0]),
        "WebSocket": await MqttDevice.login(by_policy[1], True),
        "AMQP device": (await RawDevice.connect(by_policy[2])).connection,
        "AMQP service": connection,
    }
    unaffected = await MqttDevice.login(fourth)
    await revoked["MQTT"].subscribe("$iothub/methods/POST/#")
    # The device does not answer, so the call would wait for five minutes.
    token = sas.token("localhost", policy["primaryKey"], name)
    call = asyncio.ensure_future(
        request(
            hub,
            "POST",
            f"/twins/{fourth.id}/methods",
            {"methodName": "m", "responseTimeoutInSeconds": 300, "connectTimeoutInSeconds": 300},
            authorization=token,
        )
    )
    await asyncio.sleep(1)
    assert not call.done() and not any(one.closed.is_set() for one in revoked.values())
    answer = await REMOVALS[how](hub, name)
    assert answer.status in (200, 204), answer
    for label, one in revoked.items():
        await wait_for_close(one, label)
    assert (await asyncio.wait_for(call, LIMIT)).status == 401
    assert all(link.detached.done() for link in links) or connection.closed.is_set()
    # Clients with other credentials stay connected.
    assert not bystander.closed.is_set() and not any(link.detached.done() for link in bystander_links)
    await unaffected.disconnect()
    await bystander.close()
    client = await Mqtt.open(hub)
    client.send_connect(device.id, device.user, by_policy[0].token())
    assert await client.return_code() == 5


async def test_request_can_replace_the_key_of_its_own_token(hub):
    policy = await create_policy(hub, "own", "RegistryRead, RegistryWrite, ServiceConnect, DeviceConnect")
    token = sas.token("localhost", policy["primaryKey"], "own")
    answer = await request(hub, "POST", "/policies/own/regenerate", {"key": "primary"}, authorization=token)
    assert answer.status == 200 and answer.json["primaryKey"] != policy["primaryKey"]


async def test_connections_end_when_their_ca_is_deleted(hub, tmp_path):
    authority = Certificate(tmp_path, "stolen", ca=True)
    register(hub, "stolen", authority)
    connections = []
    for device_id in ("by-ca-mqtt", "by-ca-amqp"):
        hub.registry.create(device_id, authentication={"type": "certificateAuthority"})
    certificate = Certificate(tmp_path, "by-ca-mqtt", "by-ca-mqtt", authority)
    client = Mqtt(*await tls(hub, 8883, certificate.files))
    client.send_connect("by-ca-mqtt", "localhost/by-ca-mqtt/?api-version=2021-04-12", "")
    assert await client.return_code() == 0
    connections.append(client)
    certificate = Certificate(tmp_path, "by-ca-amqp", "by-ca-amqp", authority)
    amqp = await Amqp.connect(hub, certificate=certificate.files)
    await (await amqp.begin()).sender("/devices/by-ca-amqp/messages/events")
    connections.append(amqp)
    answer = await request(hub, "DELETE", "/certificates/stolen", headers={"If-Match": "*"})
    assert answer.status == 204, answer
    for one in connections:
        await wait_for_close(one, one)


def revoke(hub, device, change):
    record = hub.registry.get(device.id).json
    if change == "disabled":
        answer = hub.registry.update(record, status="disabled")
    elif change == "rekeyed":
        answer = hub.registry.update(
            record,
            authentication={
                "type": "sas",
                "symmetricKey": {"primaryKey": "A" * 43 + "=", "secondaryKey": "B" * 42 + "A="},
            },
        )
    else:
        answer = hub.registry.delete(device.id)
    assert answer.status in (200, 204), answer


changes = pytest.mark.parametrize("change", ["disabled", "rekeyed", "deleted"])


@changes
async def test_connections_end_when_their_device_is_revoked(hub, device, change):
    with_link, without = await RawDevice.connect(device), await RawDevice.connect(device)
    await with_link.telemetry()
    revoke(hub, device, change)
    await wait_for_close(with_link.connection, change)
    await wait_for_close(without.connection, change)


@changes
def test_upload_url_is_invalid_after_revocation(hub, device, change):
    blob = uploads.client(device, "file.txt")
    blob.upload_blob(b"x")
    revoke(hub, device, change)
    with pytest.raises(HttpResponseError) as refused:
        blob.upload_blob(b"y", overwrite=True)
    assert refused.value.status_code == 403


async def send_slowly(hub, device, method, path, body, meanwhile=None):
    """Sends a request whose body is complete only after the hub has checked its credentials again. Returns the
    status."""
    client, body = await Http.open(hub), json.dumps(body).encode()
    client.head(method, target(device, path), Authorization=device.token(), Content_Length=len(body))
    client.send(body[:1])
    if meanwhile:
        await asyncio.to_thread(meanwhile)
    await asyncio.sleep(2.5)
    client.send(body[1:])
    return (await client.answer()).status


async def test_slow_request_is_refused_after_revocation(hub, device):
    storage_info = await asyncio.to_thread(uploads.storage_info, device, "file.txt")
    finished = f"files/notifications/{storage_info['correlationId']}"
    assert await send_slowly(hub, device, "POST", finished, {"isSuccess": False}) == 204
    module = {"deviceId": device.id, "moduleId": "m"}
    assert await send_slowly(hub, device, "PUT", "modules/m", module) == 200
    module["moduleId"] = "n"
    status = await send_slowly(hub, device, "PUT", "modules/n", module, lambda: revoke(hub, device, "rekeyed"))
    assert status == 401
    assert (await request(hub, "GET", f"/devices/{device.id}/modules/n")).status == 404


def test_old_storage_key_is_invalid_after_renewal(hub):
    """Checks the connection string, the URL of a container, and a running download."""
    account = lambda: BlobServiceClient.from_connection_string(hub.storage, connection_verify=hub.ca)  # noqa: E731
    old, string = account(), hub.storage
    container = old.create_container("renewed")
    container.upload_blob("large", b"x" * 48_000_000)
    url = urllib.parse.urlsplit(cli(hub, "storage", "sas", "--container", "renewed").strip())
    get = f"{url.path}/large?{url.query}"

    def download():
        connection = http.client.HTTPSConnection(
            "localhost", 443, timeout=30, context=ssl.create_default_context(cafile=hub.ca)
        )
        connection.request("GET", get)
        return connection.getresponse()

    running_download = download()
    assert running_download.status == 200 and running_download.read(1000) == b"x" * 1000
    cli(hub, "storage", "renew-key")
    until(lambda: hub.storage != string, "a new connection string in hub.env")
    with pytest.raises((http.client.IncompleteRead, OSError)):
        running_download.read()
    assert download().status == 403
    with pytest.raises(HttpResponseError):
        container.get_container_properties()
    assert account().get_container_client("renewed").get_container_properties().name == "renewed"
