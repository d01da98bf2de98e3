"""An IoT Edge gateway as its runtime talks to the hub: identity service and `$edgeHub` (docs/features/edge.md 3).

Tokens, addresses and requests are copied from the source code of these programs, with the files named below:
- Azure/iotedge 1.6.1 (commit 55353a6), in edge-hub/core/src and edge-util/src
- its device SDK, Azure/azure-iot-sdk-csharp 1.43.0-edgeLts (commit 639cf3b), in iothub/device/src
- Azure/iot-identity-service 1.6.0 (commit a6b1d16), in identity/aziot-cloud-client-async/src
"""

import base64
import hashlib
import hmac
import http.client
import json
import os
import ssl
import time
import urllib.parse

from raw_amqp import Amqp
from raw_device import Cbs

DAEMON_API = "api-version=2017-11-08-preview"
EDGE_API = "api-version=2020-06-30-preview"
TOKEN_TYPE = "azure-devices.net:sastoken"


def quoted(text):
    return urllib.parse.quote(text, safe="")


def url_encode(text):
    """`WebUtility.UrlEncode` of .NET."""
    return urllib.parse.quote(text, safe="-_.!*()")


def path_encode(text):
    """`ENCODE_SET` of the identity service (lib.rs)."""
    return "".join(f"%{ord(c):02X}" if c in ' "<>`#?{}=' else c for c in text)


def signed(resource, key, expiry):
    """`SasTokenHelper.BuildSasToken`, and `generate_token` of the identity service (connector.rs): `resource` is the
    text in the token."""
    digest = hmac.new(base64.b64decode(key), f"{resource}\n{expiry}".encode(), hashlib.sha256).digest()
    signature = urllib.parse.quote(base64.b64encode(digest), safe="")
    return f"SharedAccessSignature sr={resource}&sig={signature}&se={expiry}"


def audience(device, module):
    """`SasTokenHelper.BuildAudience`."""
    return url_encode(f"localhost/devices/{url_encode(device)}/modules/{url_encode(module)}")


def new_keys():
    return [base64.b64encode(os.urandom(32)).decode() for _ in range(2)]


def sas_keys(keys):
    return {"type": "sas", "symmetricKey": {"primaryKey": keys[0], "secondaryKey": keys[1]}}


def ask(hub, method, target, body=None, token=None, condition=None):
    """(status, JSON or None) of a request on a connection of its own, which is how `$edgeHub` asks."""
    connection = http.client.HTTPSConnection(
        "localhost", 443, timeout=60, context=ssl.create_default_context(cafile=hub.ca)
    )
    headers = {"Content-Type": "application/json; charset=utf-8"} if body is not None else {}
    headers |= {"Authorization": token} if token else {}
    headers |= {"If-Match": condition} if condition else {}
    try:
        connection.request(method, target, None if body is None else json.dumps(body), headers)
        answer = connection.getresponse()
        text = answer.read()
        if text:
            assert "application/json" in answer.headers["Content-Type"], answer.headers
        return answer.status, json.loads(text) if text else None
    finally:
        connection.close()


class Gateway:
    """An edge device whose runtime has started once: its `$edgeHub` has keys of the device's choice."""

    def __init__(self, hub, name, **fields):
        self.hub, self.id = hub, name
        self.device = hub.device(name, capabilities={"iotEdge": True}, **fields)
        self.scope = self.device.record["deviceScope"]
        self.keys = new_keys()
        status, changed = self.update("$edgeHub", self.keys)
        assert status == 200, changed

    def as_device(self, method, module="", body=None, condition=None):
        """A request of the identity service about the device's own modules (hub/mod.rs `build_request`)."""
        resource = path_encode(f"localhost/devices/{self.id}".lower())
        token = signed(resource, self.device.primary, int(time.time()) + 30)
        path = f"/devices/{path_encode(self.id)}/modules" + (f"/{path_encode(module)}" if module else "")
        return ask(self.hub, method, f"{path}?{DAEMON_API}", body, token, condition)

    def update(self, module, keys):
        """What the identity service does with a module at each start of the runtime."""
        body = {"moduleId": module, "deviceId": self.id, "authentication": sas_keys(keys)}
        return self.as_device("PUT", module, body, "*")

    def token(self, key=None, module="$edgeHub", expiry=None):
        """The token of a module's connections: CommonModule.cs `EdgeHubClientAuthTokenProvider`, and for other modules
        `SasTokenBuilder.BuildAudience` of the SDK."""
        return signed(audience(self.id, module), key or self.keys[0], expiry or int(time.time()) + 3600)

    def service_token(self, key=None, module="$edgeHub", expiry=None):
        """The token of `$edgeHub`'s HTTPS requests: CommonModule.cs `EdgeHubServiceAuthTokenProvider` encodes the ids
        before `BuildAudience` does."""
        resource = audience(url_encode(self.id), url_encode(module))
        return signed(resource, key or self.keys[0], expiry or int(time.time()) + 3600)

    def call(self, what, body, method="POST", token=None, module="$edgeHub", condition=None):
        """A request of `$edgeHub` (NestedDeviceScopeApiClient.cs, RegistryOnBehalfOfApiClient.cs). The ids in the path are
        not encoded."""
        target = f"/devices/{self.id}/modules/{module}/{what}?{EDGE_API}"
        return ask(self.hub, method, target, body, token or self.service_token(), condition)

    def page(self, chain=None, size=10, link=None, **options):
        """A page of a scope."""
        body = {"pageSize": size, "authChain": chain or self.id}
        if link:
            body["continuationLink"] = link
        return self.call("devicesAndModulesInTargetDeviceScope", body, **options)

    def one(self, device, module=None, chain=None, **options):
        """One identity in a scope."""
        body = {"targetDeviceId": device, "authChain": chain or self.id}
        if module:
            body["targetModuleId"] = module
        return self.call("getDeviceAndModuleOnBehalfOf", body, **options)

    def behind(self, identity, chain=None):
        """An identity (`leaf1` or `gw1/temp`) as this gateway connects it."""
        return Behind(self, identity, chain)

    async def amqp(self, *identities):
        """A connection with a token for each identity: (session, the status of each put-token)."""
        session = await (await Amqp.connect(self.hub)).begin()
        session.cbs = await Cbs.open(session)
        return session, [await self.put(session.cbs, identity) for identity in identities]

    async def put(self, cbs, identity):
        return await cbs.put(f"localhost{sdk_path(identity)}", self.token(), type=TOKEN_TYPE)


def sdk_path(identity):
    """The path of an identity in audiences and link addresses (DeviceIdentity.cs `CreateAudience`, AmqpIotSession.cs
    `BuildLinkAddress`)."""
    device, _, module = identity.partition("/")
    return f"/devices/{url_encode(device)}" + (f"/modules/{url_encode(module)}" if module else "")


class Behind:
    """An identity that a gateway connects with its own token."""

    def __init__(self, gateway, identity, chain=None):
        self.gateway, self.hub, self.id = gateway, gateway.hub, identity
        # ServiceIdentityTree.cs `MakeAuthChainFromParent`
        self.chain = chain or (gateway.id if identity == gateway.id else f"{identity};{gateway.id}")
        # MqttTransportHandler.cs `OpenAsync`
        self.user = (
            f"localhost/{identity}/?api-version=2020-09-30&DeviceClientType={quoted('.NET/1.43.2-edgeLts (x)')}"
            f"&auth-chain={quoted(self.chain)}"
        )
        self.address = f"amqps://localhost:5671{sdk_path(identity)}"
        device, _, module = identity.partition("/")
        self.topic = f"devices/{device}" + (f"/modules/{module}" if module else "") + "/messages/events/"

    def token(self, **options):
        return self.gateway.token(**options)

    @property
    def properties(self):
        """Of each of its AMQP links."""
        return {
            "com.microsoft:auth-chain": self.chain,
            "com.microsoft:client-version": ".NET/1.43.2-edgeLts (x)",
            "com.microsoft:api-version": "2020-09-30",
        }
