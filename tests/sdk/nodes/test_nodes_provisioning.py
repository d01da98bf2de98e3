"""Devices register through any node, also while the leader of their registration dies."""

from concurrent.futures import ThreadPoolExecutor

from chosen_nodes import NUMBERS, ChosenNodesHub
from enrollments import Applicant, Enrollment, IssuedCertificate, Requester
from waiting import until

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


def test_assignments_survive_the_loss_of_a_node(hub):
    group = Enrollment(hub.at(2), group=True)
    devices = [group.device() for _ in range(60)]
    states = {}

    def register(device):
        def attempt():
            answer = device.try_to_register()
            assert answer.status == 202 or "Retry-After" in answer.headers, answer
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
