"""Devices register through any node, also while the leader of their registration dies."""

import asyncio
from concurrent.futures import ThreadPoolExecutor

from chosen_nodes import NUMBERS, ChosenNodesHub
from enrollments import Applicant, Enrollment, IssuedCertificate, Requester, new_id, new_key
from raw_http2 import Http2
from waiting import LIMIT, until

HUB = ChosenNodesHub


def test_changed_enrollment_is_in_force_on_every_node_at_once(hub):
    for enrollment in (Enrollment(hub.at(1)), Enrollment(hub.at(1), group=True)):
        devices = [enrollment.device().at(hub.at(number)) for number in NUMBERS]
        with ThreadPoolExecutor() as pool:
            list(pool.map(Applicant.register, devices))
            enrollment.update(provisioningStatus="disabled")
            assert {answer.json["status"] for answer in pool.map(Applicant.try_to_register, devices)} == {"disabled"}
            enrollment.delete()
            assert {answer.status for answer in pool.map(Applicant.try_to_register, devices)} == {401}


async def test_certificate_from_one_node_is_revoked_on_the_others(hub, tmp_path):
    group = Enrollment(hub.at(1), group=True, credentialPolicyName="default")
    for number in NUMBERS:
        device = group.device()
        issued = IssuedCertificate(tmp_path, device.id)
        issued.store(device.register(csr=issued.csr)["issuedCertificateChain"])
        host = hub.at(number).hostname
        client = await Requester.open_with(host, Applicant(hub, device.id, certificate=issued).context)
        client.send_connect(device.id, f"{host}/{device.id}/?api-version=2021-04-12", None)
        assert await client.return_code() == 0
        assert hub.at(2).registry.request("POST", f"/registrations/{device.id}/revoke").status == 200
        await client.until_closed()


async def test_operation_is_polled_on_another_node_after_its_leader_has_changed(hub):
    device = Enrollment(hub.at(1)).device()
    partitions = range(1, 5)
    for partition in partitions:
        hub.transfer(partition, 1)
    client = await device.connect()
    _, accepted = await client.ask_to_register()
    for partition in partitions:
        hub.transfer(partition, 2)
    _, result = await client.poll(accepted)
    assert result["registrationState"]["deviceId"] == device.id
    assert device.at(hub.at(3)).request("GET", f"/operations/{accepted['operationId']}").json == result
    await client.disconnect()


def test_bodies_of_strangers_stay_on_their_node(hub):
    def count_sent():
        lines = hub.nodes[0].admin("/metrics")[1].splitlines()
        return sum(float(line.split()[-1]) for line in lines if line.startswith("ironhub_link_bytes_total"))

    before = count_sent()
    strangers = [Applicant(hub.at(1), new_id(), new_key()) for _ in range(64)]
    for partition in range(1, 5):
        hub.transfer(partition, 2)
    with ThreadPoolExecutor(8) as pool:
        assert {
            answer.status for answer in pool.map(lambda it: it.try_to_register(payload="x" * 60_000), strangers)
        } == {401}
    assert 0 < count_sent() - before < 1_000_000


async def test_http_2_request_of_a_stranger_ends_with_its_connection(hub):
    for partition in range(5):
        hub.transfer(partition, 2 if partition else 1)
    gone, staying = (Applicant(hub.at(1), new_id()) for _ in range(2))
    client = await Http2.open(hub.at(1))
    # A refusal waits for the leader, and is logged afterwards.
    with hub.pause(2):
        client.request("PUT", f"/{gone.resource}/register?api-version=2021-06-01")
        client.request("GET", "/unknown")
        await asyncio.wait_for(client.has_response.wait(), LIMIT)
        client.abort()
        await client.closed.wait()
        for partition in range(1, 5):
            hub.until_led(partition, [1, 3])
    until(lambda: staying.try_to_register().status == 401, "a refusal by the new leader")
    assert staying.log() and not gone.log()


def test_assignments_survive_the_loss_of_a_node(hub):
    group = Enrollment(hub.at(2), group=True)
    devices = [group.device() for _ in range(60)]
    states = {}

    def register(device):
        def attempt():
            answer = device.try_to_register()
            assert answer.status == 200 or "Retry-After" in answer.headers, answer
            return answer.json.get("registrationState")

        state = until(attempt, f"the registration of {device.id}")
        assert states.setdefault(device.id, state) == state
        return hub.at(3).registry.get(device.id).json.get("generationId")

    hub.transfer(0, 1)
    with ThreadPoolExecutor(12) as pool:
        first = pool.map(register, [device.at(hub.at(number)) for device in devices for number in (2, 3)])
        until(lambda: len(states) >= 15, "the first registrations")
        hub.nodes[0].kill()
        generations = list(first)
        assert generations[::2] == generations[1::2] == list(pool.map(register, devices))
    listed = hub.at(3).registry.request("POST", f"/registrations/{group.id}/query").json
    assert sorted(state["deviceId"] for state in listed) == sorted(states)
    hub.nodes[0].start()
