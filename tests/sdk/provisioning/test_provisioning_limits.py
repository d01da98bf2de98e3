"""Neither strangers nor the holder of a group's key can use up what other devices need."""

import asyncio
import contextlib
import http.client
import json
from pathlib import Path

import pytest

from enrollments import Applicant, Enrollment, ironhub, new_id, new_key
from waiting import LIMIT

# 63 KB, which need 8 MB as parsed JSON.
NESTED = json.loads("[" + ",".join(['{"":' * 100 + "0" + "}" * 100] * 125) + "]")
COMPACT = json.dumps({"payload": NESTED}, separators=(",", ":"))


def read_peak(hub):
    """Returns the highest resident memory of the hub so far, in MB."""
    return int(Path(f"/proc/{hub.process.pid}/status").read_text().split("VmHWM:")[1].split()[0]) // 1024


def test_stranger_is_refused_before_its_body_is_parsed(hub):
    for body in ("{", '{"tpm": {"endorsementKey": "AAAA"}}'):
        assert Applicant(hub, new_id(), new_key()).request("PUT", "/register", body).status == 401


def test_stranger_is_not_asked_for_its_body(hub):
    device = Applicant(hub, new_id())
    with contextlib.closing(
        http.client.HTTPSConnection(hub.hostname, context=device.context, timeout=LIMIT)
    ) as connection:
        connection.request(
            "PUT", f"/{device.resource}/register", headers={"Content-Length": "100", "Expect": "100-continue"}
        )
        assert connection.sock.recv(12) == b"HTTP/1.1 401"


@pytest.mark.one_node("it measures one process")
async def test_waiting_payloads_need_no_more_memory_than_their_text(hub):
    group = Enrollment(hub, group=True)
    clients = await asyncio.gather(*(group.device().connect() for _ in range(40)))
    ironhub(hub, "hub", "set", "provisioning.registrations_per_second=20")
    before = read_peak(hub)
    try:
        for client in clients:
            client.publish("$dps/registrations/PUT/iotdps-register/?$rid=1", COMPACT)
        responses = await asyncio.gather(*(client.next_response() for client in clients))
    finally:
        ironhub(hub, "hub", "set", "provisioning.registrations_per_second=default")
    assert read_peak(hub) - before < 60
    assert {body["status"] for _, body in responses} == {"assigning"}
    await asyncio.gather(*(client.disconnect() for client in clients))


async def test_group_that_is_throttled_does_not_delay_other_enrollments(hub):
    group = Enrollment(hub, group=True)
    flood = await asyncio.gather(*(group.device().connect() for _ in range(30)))
    others = [await Enrollment(hub, group=is_group).device().connect() for is_group in (True, False)]
    ironhub(hub, "hub", "set", "provisioning.registrations_per_second=1")
    requests = [asyncio.create_task(client.ask_to_register()) for client in flood]
    try:
        for request in asyncio.as_completed(requests):
            if "/429/" in (await request)[0]:
                break
        assert [body.get("status") for _, body in await asyncio.gather(*(it.ask_to_register() for it in others))] == [
            "assigning"
        ] * 2
    finally:
        ironhub(hub, "hub", "set", "provisioning.registrations_per_second=default")
        await asyncio.gather(*requests)
    await asyncio.gather(*(client.disconnect() for client in flood + others))


@pytest.mark.one_node("the replicas that count may lag")
def test_group_has_a_limit_of_devices(hub):
    group, other = (Enrollment(hub, group=True, maxDevices=2) for _ in range(2))
    first, second, third, fourth = (group.device() for _ in range(4))
    for device in (first, second, other.device(), first):
        device.register()
    third.expect_refusal(403002, "registration_limit")
    assert hub.registry.request("DELETE", f"/registrations/{second.id}").status == 204
    third.register()
    ironhub(hub, "enrollment", "group", "update", group.id, "--max-devices", 1)
    assert hub.registry.request("GET", group.path).json["maxDevices"] == 1
    fourth.expect_refusal(403002, "registration_limit")
    ironhub(hub, "enrollment", "group", "update", group.id, "--max-devices", "default")
    fourth.register()
    assert (
        hub.registry.request(
            "PUT", f"/enrollments/{new_id()}", {"attestation": group.record["attestation"], "maxDevices": 1}
        ).status
        == 400
    )


def test_setting_turns_provisioning_off(hub):
    device = Enrollment(hub).device()
    ironhub(hub, "hub", "set", "provisioning.enabled=false")
    try:
        device.expect_refusal(403203, "turned_off")
        assert hub.registry.request("GET", "/provisioning").json["enabled"] is False
    finally:
        ironhub(hub, "hub", "set", "provisioning.enabled=default")
    device.register()


async def test_strangers_do_not_push_devices_off_the_first_page_of_the_log(hub):
    device = Enrollment(hub).device()
    device.register()
    stranger = await Applicant(hub, "in*valid", new_key()).connect()
    for _ in range(30):
        await stranger.ask_to_register()
    await stranger.disconnect()
    entries = hub.registry.request("GET", "/provisioning/log?top=25").json["entries"]
    assert entries[0]["result"] == "invalid_request" and device.id in [entry["registrationId"] for entry in entries]
