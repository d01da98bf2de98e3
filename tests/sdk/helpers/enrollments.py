"""Enrollments, and devices that register with plain HTTPS and MQTT."""

import asyncio
import base64
import contextlib
import hashlib
import hmac
import http.client
import itertools
import json
import os
import ssl
import subprocess
import urllib.parse

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

import sas
from certificates import Certificate
from mqtt import Mqtt
from registry import Response
from waiting import LIMIT

SCOPE = "0ne00000000"
KINDS = ["key", "group-key", "certificate", "group-certificate"]

numbers = itertools.count(1)


def new_id(prefix="reg"):
    return f"{prefix}-{next(numbers)}"


def new_key():
    return base64.b64encode(os.urandom(32)).decode()


def derive_key(group_key, registration_id):
    return base64.b64encode(hmac.digest(base64.b64decode(group_key), registration_id.encode(), hashlib.sha256)).decode()


def by_key(key=None):
    return {"type": "symmetricKey", "symmetricKey": {"primaryKey": key}}


def by_certificate(member, certificate):
    return {"type": "x509", "x509": {member: {"primary": {"certificate": certificate.pem}}}}


def ironhub(hub, *arguments, status=0, text=None):
    """Runs a command of the program, and returns the ended process."""
    result = subprocess.run(
        [os.environ["IRONHUB_BIN"], *map(str, arguments)],
        capture_output=True,
        text=True,
        input=text,
        timeout=LIMIT,
        check=False,
        env={**os.environ, "IRONHUB_DATA_DIR": str(hub.data)},
    )
    assert result.returncode == status, result
    return result


class Enrollment:
    """An individual enrollment, or with `group` a group. It has a key unless `fields` has another attestation."""

    def __init__(self, hub, name=None, group=False, **fields):
        self.hub = hub
        self.id = name or new_id("group" if group else "reg")
        self.group = group
        self.path = f"/{'enrollmentGroups' if group else 'enrollments'}/{self.id}"
        self.record = {"attestation": by_key()}
        self.update(**fields)

    def update(self, **fields):
        headers = {"If-Match": "*"} if "etag" in self.record else {}
        answer = self.hub.registry.request("PUT", self.path, {**self.record, **fields}, headers)
        assert answer.status == 200, answer
        self.record = answer.json

    def delete(self):
        assert self.hub.registry.request("DELETE", self.path).status == 204

    @property
    def key(self):
        return self.record["attestation"]["symmetricKey"]["primaryKey"]

    def device(self, name=None):
        """Returns a device with a key of this enrollment."""
        name = name or (new_id() if self.group else self.id)
        return Applicant(self.hub, name, key=derive_key(self.key, name) if self.group else self.key)


def enroll(hub, kind, directory, **fields):
    """Returns a device with a new enrollment of one of the KINDS."""
    name = new_id()
    if kind.endswith("key"):
        return Enrollment(hub, name if kind == "key" else None, kind != "key", **fields).device(name)
    if kind == "certificate":
        own = Certificate(directory, name)
        Enrollment(hub, name, attestation=by_certificate("clientCertificates", own), **fields)
    else:
        root = Certificate(directory, f"{name}-root", ca=True)
        own = Certificate(directory, name, issuer=Certificate(directory, f"{name}-line", issuer=root, ca=True))
        Enrollment(hub, group=True, attestation=by_certificate("signingCertificates", root), **fields)
    return Applicant(hub, name, certificate=own)


class Applicant:
    """A device with a key or a certificate, before it has a hub."""

    def __init__(self, hub, registration_id, key=None, certificate=None, scope=SCOPE):
        self.hub = hub
        self.id = registration_id
        self.key = key
        self.certificate = certificate
        self.scope = scope

    def at(self, hub):
        """Returns the same device for another node."""
        return Applicant(hub, self.id, self.key, self.certificate, self.scope)

    @property
    def resource(self):
        return f"{self.scope}/registrations/{self.id}"

    @property
    def context(self):
        context = ssl.create_default_context(cafile=self.hub.ca)
        if self.certificate:
            context.load_cert_chain(*self.certificate.files)
        return context

    def request(self, method, suffix, body=None):
        headers = {"Authorization": sas.token(self.resource, self.key, "registration")} if self.key else {}
        connection = http.client.HTTPSConnection(self.hub.hostname, 443, timeout=LIMIT, context=self.context)
        try:
            path = f"/{urllib.parse.quote(self.resource)}{suffix}?api-version=2021-06-01"
            connection.request(
                method, path, body if body is None or isinstance(body, str) else json.dumps(body), headers
            )
            return Response(connection.getresponse())
        finally:
            connection.close()

    def try_to_register(self, **body):
        """Returns the refusal of a registration, or else the response to its poll."""
        answer = self.request("PUT", "/register", {"registrationId": self.id, **body})
        if answer.status != 202:
            return answer
        assert (answer.json["status"], answer.headers["Retry-After"]) == ("assigning", "1"), answer
        return self.request("GET", f"/operations/{answer.json['operationId']}")

    def register(self, **body):
        """Registers over HTTPS, and returns the registration state."""
        answer = self.try_to_register(**body)
        assert (answer.status, answer.json.get("status")) == (200, "assigned"), f"{answer}\n{self.log()}"
        return answer.json["registrationState"]

    def expect_refusal(self, code, cause, **body):
        """Checks the code that the device gets, and the cause that the operator sees. Returns the response."""
        answer = self.try_to_register(**body)
        assert (answer.status, answer.json.get("errorCode")) == (code // 1000, code), answer
        assert self.log()[0]["result"] == cause, self.log()
        return answer

    def log(self):
        return self.hub.registry.request("GET", f"/provisioning/log?registrationId={self.id}").json["entries"]

    async def connect(self, context=None, **options):
        """Opens an MQTT connection for provisioning."""
        client = await Requester.open_with(self.hub.hostname, context or self.context)
        user = f"{self.resource}/api-version=2019-03-31"
        client.send_connect(self.id, user, self.key and sas.token(self.resource, self.key), **options)
        assert await client.return_code() == 0
        assert await client.subscribe("$dps/registrations/res/#") == [1]
        return client


class Requester(Mqtt):
    """An MQTT client for requests with responses."""

    @classmethod
    async def open_with(cls, host, context):
        client = cls(*await asyncio.wait_for(asyncio.open_connection(host, 8883, ssl=context), LIMIT))
        client.responses = asyncio.Queue()
        client.on_publish = lambda topic, payload, *_: client.responses.put_nowait(
            (topic, json.loads(payload), list(client.acked))
        )
        client.task.add_done_callback(lambda _: client.responses.put_nowait(None))
        return client

    async def ask(self, topic, body):
        """Returns the topic and the JSON of the first response."""
        self.publish(topic, json.dumps(body))
        return await self.next_response()

    async def next_response(self):
        response = await asyncio.wait_for(self.responses.get(), LIMIT)
        if response is None:
            raise ConnectionError("closed before the response")
        topic, body, self.acked_before_response = response
        return topic, body

    async def ask_to_register(self, **body):
        return await self.ask("$dps/registrations/PUT/iotdps-register/?$rid=1", body)

    async def poll(self, accepted, query="$rid=2"):
        """`accepted` is the response to the registration."""
        return await self.ask(
            f"$dps/registrations/GET/iotdps-get-operationstatus/?{query}&operationId={accepted['operationId']}", {}
        )


@contextlib.asynccontextmanager
async def fill_queue(device):
    """Sends more registrations of a device than the hub queues, at a rate limit of one per second. Yields their tasks."""
    clients = [await device.connect() for _ in range(20)]
    ironhub(device.hub, "hub", "set", "provisioning.registrations_per_second=1")
    requests = [asyncio.create_task(client.ask_to_register()) for client in clients]
    try:
        for request in asyncio.as_completed(requests):
            if "/429/" in (await request)[0]:
                break
        yield requests
    finally:
        ironhub(device.hub, "hub", "set", "provisioning.registrations_per_second=default")
        await asyncio.gather(*requests)
        await asyncio.gather(*(client.disconnect() for client in clients))


class IssuedCertificate:
    """A private key with its request. `store` writes the files of a device with the chain that the hub has issued."""

    def __init__(self, directory, name):
        self.key = ec.generate_private_key(ec.SECP256R1())
        subject = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, name)])
        request = x509.CertificateSigningRequestBuilder().subject_name(subject).sign(self.key, hashes.SHA256())
        self.csr = base64.b64encode(request.public_bytes(serialization.Encoding.DER)).decode()
        stem = directory / new_id(name)
        self.files = f"{stem}.pem", f"{stem}.key"
        self.chain = []

    def store(self, chain):
        self.chain = [x509.load_der_x509_certificate(base64.b64decode(one)) for one in chain]
        encoding = serialization.Encoding.PEM
        texts = (
            b"".join(one.public_bytes(encoding) for one in self.chain),
            self.key.private_bytes(encoding, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()),
        )
        for file, text in zip(self.files, texts, strict=True):
            with open(file, "wb") as out:
                out.write(text)
        return self

    @property
    def serial(self):
        return f"{self.chain[0].serial_number:X}"
