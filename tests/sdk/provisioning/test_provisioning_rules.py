"""The rules of registration, with plain clients."""

import asyncio
import contextlib
import http.client
import json
import re
from concurrent.futures import ThreadPoolExecutor

import pytest

import sas
from certificates import Certificate
from enrollments import (
    Applicant,
    Enrollment,
    by_certificate,
    by_key,
    derive_key,
    enroll,
    fill_queue,
    ironhub,
    new_id,
    new_key,
)
from hub import Device
from mqtt import Mqtt
from raw_amqp import Amqp
from raw_message import message


def twin(hub, name):
    return hub.registry.request("GET", f"/twins/{name}").json


def test_new_device_gets_its_id_twin_and_capability(hub):
    initial = {"tags": {"plant": "north"}, "properties": {"desired": {"interval": 10}}}
    name = new_id("device")
    device = Enrollment(hub, new_id("a:B"), deviceId=name, initialTwin=initial, capabilities={"iotEdge": True}).device()
    assert device.request("POST", "", {}).json["errorCode"] == 404202
    answer = device.try_to_register()
    state = answer.json["registrationState"]
    assert (state["deviceId"], state["assignedHub"]) == (name, "127.0.0.1")
    assert device.request("GET", f"/operations/{answer.json['operationId']}").json == answer.json
    assert device.request("POST", "", {}).json == state
    assert (twin(hub, name)["tags"], twin(hub, name)["properties"]["desired"]["interval"]) == (initial["tags"], 10)
    assert hub.registry.request("GET", f"/devices/{name}/modules/$edgeHub").status == 200


def test_device_that_registers_again_or_at_the_same_time_has_one_identity(hub):
    group = Enrollment(hub, group=True, initialTwin={"tags": {"a": 1}})
    device = group.device(new_id("lower"))
    with ThreadPoolExecutor(8) as pool:
        states = list(pool.map(lambda _: device.register(), range(8)))
    assert all(state == states[0] for state in states)
    hub.registry.request("PATCH", f"/twins/{device.id}", {"tags": {"a": 2}})
    before = hub.registry.get(device.id).json
    assert Applicant(hub, device.id.upper(), device.key).register() == states[0]
    assert hub.registry.get(device.id.upper()).status == 404
    assert (hub.registry.get(device.id).json, twin(hub, device.id)["tags"]) == (before, {"a": 2})

    hub.registry.delete(device.id)
    device.register()
    assert twin(hub, device.id)["tags"] == {"a": 1}


def test_refusals_do_not_reveal_which_ids_exist(hub, tmp_path):
    group = Enrollment(hub, group=True)
    registered = group.device()
    registered.register()
    names = [
        new_id(),
        Enrollment(hub).id,
        Enrollment(hub, provisioningStatus="disabled").id,
        registered.id,
        enroll(hub, "certificate", tmp_path).id,
        hub.device(new_id()).id,
    ]
    strangers = [
        Applicant(hub, name, **credential)
        for name in names
        for credential in (
            {},
            {"key": new_key()},
            {"certificate": Certificate(tmp_path, new_id(), name)},
            {"key": group.key},
        )
    ]
    strangers.append(Applicant(hub, registered.id, registered.key, scope="0neFFFFFFFF"))

    def attempt(device):
        answers = [device.try_to_register(), device.request("POST", "", {}), device.request("GET", "/operations/1")]
        return {(one.status, one.json["errorCode"], one.json["message"], len(one.body)) for one in answers}

    with ThreadPoolExecutor(8) as pool:
        (only,) = set().union(*pool.map(attempt, strangers))
    assert only[:3] == (401, 401002, "Unauthorized")
    assert {entry["result"] for entry in registered.log()} == {
        "assigned",
        "wrong_id_scope",
        "not_enrolled",
        "invalid_credentials",
    }
    assert hub.registry.get(names[0]).status == 404


def test_imported_device_registers_only_with_its_own_key(hub):
    group = Enrollment(hub, group=True, initialTwin={"tags": {"new": True}})
    device = group.device()
    keys = {"primaryKey": new_key(), "secondaryKey": device.key}
    before = hub.registry.create(device.id, authentication={"type": "sas", "symmetricKey": keys})
    hub.registry.request("PATCH", f"/twins/{device.id}", {"tags": {"old": True}})
    for _ in range(2):
        device.register()
    assert (hub.registry.get(device.id).json, twin(hub, device.id)["tags"]) == (before, {"old": True})

    other = hub.device(new_id())
    group.device(other.id).expect_refusal(409202, "device_conflict")
    Enrollment(hub, deviceId=other.id).device().expect_refusal(409202, "device_conflict")
    Enrollment(hub, group=True).device(device.id).expect_refusal(409202, "device_conflict")
    assert hub.registry.get(other.id).json == other.record


def test_only_the_group_that_registered_a_device_replaces_its_certificate(hub, tmp_path):
    name = new_id()
    own, other = (Certificate(tmp_path, f"ca{number}", ca=True) for number in (1, 2))
    for root in (own, other):
        Enrollment(hub, group=True, attestation=by_certificate("signingCertificates", root))
    old, new, foreign = (
        Applicant(hub, name, certificate=Certificate(tmp_path, new_id(), name, issuer)) for issuer in (own, own, other)
    )
    thumbprint = {"primaryThumbprint": old.certificate.thumbprint()}
    before = hub.registry.create(name, authentication={"type": "selfSigned", "x509Thumbprint": thumbprint})
    new.expect_refusal(409202, "device_conflict")
    old.register()
    foreign.expect_refusal(409202, "device_conflict")
    new.register()
    after = hub.registry.get(name).json
    assert after["generationId"] == before["generationId"]
    assert set(after["authentication"]["x509Thumbprint"].values()) == {new.certificate.thumbprint("sha256")}


def test_group_of_the_nearest_issuer_decides(hub, tmp_path):
    root = Certificate(tmp_path, "root", ca=True)
    lines = [Certificate(tmp_path, f"line{number}", issuer=root, ca=True) for number in (1, 2)]
    ironhub(hub, "ca", "create", "factory", root.files[0])
    whole = Enrollment(hub, group=True, attestation={"type": "x509", "x509": {"caReferences": {"primary": "factory"}}})
    Enrollment(
        hub, group=True, attestation=by_certificate("signingCertificates", lines[0]), provisioningStatus="disabled"
    )

    def device(issuer, **options):
        name = new_id()
        return Applicant(hub, name, certificate=Certificate(tmp_path, name, issuer=issuer, **options))

    assert device(lines[0]).try_to_register().json["status"] == "disabled"
    assert device(lines[1]).register()["x509"] == {"enrollmentGroupId": whole.id}
    device(lines[1], days=-1).expect_refusal(401002, "not_enrolled")
    # The same name, but another key.
    forged = device(Certificate(tmp_path, "forged", "root", ca=True))
    forged.expect_refusal(401002, "not_enrolled")
    assert '["root"]' in forged.log()[0]["message"]

    imported = device(lines[1])
    before = hub.registry.create(imported.id, authentication={"type": "certificateAuthority"})
    imported.register()
    assert hub.registry.get(imported.id).json == before


async def test_disabled_enrollment_refuses_registrations_but_not_connections(hub):
    group = Enrollment(hub, group=True)
    device = group.device()
    device.register()
    connection = await Mqtt.connect(Device(hub, hub.registry.get(device.id).json))
    group.update(provisioningStatus="disabled")
    assert device.try_to_register().json["status"] == "disabled"
    group.update(provisioningStatus="enabled")
    block = Enrollment(hub, device.id, provisioningStatus="disabled")
    device.expect_refusal(401002, "invalid_credentials")
    block.delete()
    device.register()
    group.delete()
    device.expect_refusal(401002, "not_enrolled")
    await connection.ping()
    await connection.disconnect()


def test_disabled_device_stays_disabled(hub):
    device = Enrollment(hub).device()
    device.register()
    ironhub(hub, "device", "disable", device.id)
    device.expect_refusal(403202, "device_disabled")


@pytest.mark.parametrize("kind", ["group-key", "group-certificate"])
def test_imported_device_gets_no_second_identity_with_another_letter_case(hub, tmp_path, kind):
    device = enroll(hub, kind, tmp_path)
    if device.key:
        authentication = {"type": "sas", "symmetricKey": {"primaryKey": device.key, "secondaryKey": new_key()}}
    else:
        authentication = {
            "type": "selfSigned",
            "x509Thumbprint": {"primaryThumbprint": device.certificate.thumbprint()},
        }
    hub.registry.create(device.id, authentication=authentication)
    upper = Applicant(hub, device.id.upper(), device.key, device.certificate)
    ironhub(hub, "device", "disable", device.id)
    upper.expect_refusal(403202, "device_disabled")
    ironhub(hub, "device", "enable", device.id)
    assert [upper.register()["deviceId"], device.register()["deviceId"]] == [device.id] * 2
    assert hub.registry.get(upper.id).status == 404


async def test_disabled_enrollment_also_refuses_waiting_registrations(hub):
    group = Enrollment(hub, group=True)
    device = group.device()
    async with fill_queue(device) as requests:
        group.update(provisioningStatus="disabled")
        await asyncio.gather(*requests)
    assert "enrollment_disabled" in [entry["result"] for entry in device.log()]


@pytest.mark.one_node("each node has its own log")
async def test_one_address_does_not_displace_the_refusals_of_others(hub):
    device = Applicant(hub, new_id(), new_key())
    with contextlib.closing(
        http.client.HTTPSConnection(hub.hostname, context=device.context, source_address=("127.0.0.2", 0))
    ) as connection:
        connection.request("PUT", f"/{device.resource}/register", "{}")
        assert connection.getresponse().status == 401
    # An invalid id is refused without a delay.
    stranger = await Applicant(hub, "in*valid", new_key()).connect()
    for _ in range(1001):
        await stranger.ask_to_register()
    await stranger.disconnect()
    assert [entry["address"] for entry in device.log()] == ["127.0.0.2"]


def test_new_keys_of_a_group_reach_the_identity(hub):
    group = Enrollment(hub, group=True)
    device = group.device()
    device.register()
    group.update(attestation=by_key(new_key()))
    device.expect_refusal(401002, "not_enrolled")
    group.device(device.id).register()
    assert Device(hub, hub.registry.get(device.id).json).primary == derive_key(group.key, device.id)


@pytest.mark.one_node("the replicas that count may lag")
def test_number_of_registrations_is_limited(hub):
    group = Enrollment(hub, group=True)
    known = group.device()
    known.register()
    count = hub.registry.request("GET", "/provisioning").json["registrations"]
    ironhub(hub, "hub", "set", f"provisioning.max_registrations={count}")
    try:
        waiting = group.device()
        waiting.expect_refusal(403002, "registration_limit")
        known.register()
        assert hub.registry.request("DELETE", f"/registrations/{known.id}").status == 204
        waiting.register()
    finally:
        ironhub(hub, "hub", "set", "provisioning.max_registrations=default")


async def test_throttled_devices_learn_different_times_to_retry(hub):
    group = Enrollment(hub, group=True)
    clients = await asyncio.gather(*(group.device().connect() for _ in range(30)))
    ironhub(hub, "hub", "set", "provisioning.registrations_per_second=1")
    try:
        topics = [topic for topic, _ in await asyncio.gather(*(client.ask_to_register() for client in clients))]
    finally:
        ironhub(hub, "hub", "set", "provisioning.registrations_per_second=default")
    refused = [topic for topic in topics if topic != "$dps/registrations/res/202/?$rid=1&retry-after=1"]
    times = {re.fullmatch(r"\$dps/registrations/res/429/\?\$rid=1&retry-after=(\d+)", topic)[1] for topic in refused}
    assert len(times) > 2 and len(refused) < len(topics)
    await asyncio.gather(*(client.disconnect() for client in clients))


async def test_amqp_answers_with_an_operation_and_has_the_result_at_the_poll(hub):
    device = Enrollment(hub).device()
    client = await Amqp.connect(
        hub, "PLAIN", f"\0{device.resource}\0{sas.token(device.resource, device.key, 'registration')}".encode()
    )
    session = await client.begin()
    requests, responses = await session.sender(device.resource), await session.receiver(device.resource)

    async def ask(operation, **properties):
        await requests.send(
            message(b"{}", app={"iotdps-operation-type": operation, **properties}, correlation_id=operation)
        )
        response = (await responses.receive()).message
        assert response.correlation_id == operation
        return response.app, json.loads(response.body)

    properties, accepted = await ask("iotdps-register")
    assert (properties["status"], properties["retry-after"], accepted["status"]) == (202, "1", "assigning")
    properties, result = await ask("iotdps-get-operationstatus", **{"iotdps-operation-id": accepted["operationId"]})
    assert (properties["status"], result["status"], result["registrationState"]["deviceId"]) == (
        200,
        "assigned",
        device.id,
    )
    assert (await ask("iotdps-get-registration"))[1]["deviceId"] == device.id
    await client.close()


async def test_mqtt_acknowledges_before_it_responds_and_answers_polls(hub):
    client = await Enrollment(hub).device().connect()
    assert await client.subscribe("devices/other/#") == [0x80]
    topic, accepted = await client.ask_to_register()
    assert (topic, accepted["status"]) == ("$dps/registrations/res/202/?$rid=1&retry-after=1", "assigning")
    assert client.acked_before_response
    topic, result = await client.poll(accepted, "$rid=a-b")
    assert (topic, result["operationId"]) == ("$dps/registrations/res/200/?$rid=a-b", accepted["operationId"])
    assert result["status"] == result["registrationState"]["status"] == "assigned"
    client.publish("devices/other/messages/events/", "no session", qos=0)
    await client.until_closed()


async def test_requests_without_an_id_are_answered_with_an_empty_one(hub):
    client = await Enrollment(hub).device().connect()
    topic, accepted = await client.ask("$dps/registrations/PUT/iotdps-register/?rid=1", {})
    assert topic == "$dps/registrations/res/202/?$rid=&retry-after=1"
    assert (await client.poll(accepted, "rid=2"))[0] == "$dps/registrations/res/200/?$rid="
    await client.disconnect()


async def test_device_of_the_hub_may_be_named_registrations(hub):
    client = await Mqtt.connect(hub.device("registrations"))
    await client.send_acked("devices/registrations/messages/events/", "telemetry")
    await client.disconnect()


@pytest.mark.parametrize(
    ("body", "status", "text"),
    [
        ("[1]", 400, "JSON object"),
        ("{", 400, "valid JSON"),
        ('{"csr": "?"}', 400, "base64"),
        ('{"csr": "AAAA"}', 400, "does not issue certificates"),
        ('{"tpm": {"endorsementKey": "AAAA"}}', 400, "TPM attestation is not supported"),
        (json.dumps({"payload": "x" * 70_000}), 413, "too large"),
    ],
    ids=lambda value: str(value)[:20],
)
def test_invalid_request_gets_the_reason(hub, body, status, text):
    answer = Enrollment(hub).device().request("PUT", "/register", body)
    assert (answer.status, answer.json["errorCode"] // 1000) == (status, status) and text in answer.json["message"], (
        answer
    )


def test_id_scope_is_a_setting(hub):
    device = Enrollment(hub).device()
    ironhub(hub, "hub", "set", "provisioning.id_scope=0ne00AB12CD")
    try:
        device.expect_refusal(401002, "wrong_id_scope")
        Applicant(hub, device.id, device.key, scope="0ne00ab12cd").register()
    finally:
        ironhub(hub, "hub", "set", "provisioning.id_scope=default")
