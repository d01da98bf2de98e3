"""A webhook decides about devices, and devices move between this hub and a linked one."""

import json
import signal
import socket
import threading
from concurrent.futures import FIRST_COMPLETED, ThreadPoolExecutor, wait
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest
from azure.iot.device import IoTHubDeviceClient

from enrollments import Enrollment, IssuedCertificate, enroll, ironhub, new_key
from hub import Hub, OneNodeHub
from three_nodes import LISTENERS
from waiting import freeze

OWN = "127.0.0.1"
OTHER = "127.0.0.21"


def listen_on(address):
    return [
        f"--{name}-listen={address}:{port}" for name, port in LISTENERS.items() if name not in ("cluster", "gateway")
    ]


class OtherHub(OneNodeHub):
    hostname = address = OTHER


@pytest.fixture(scope="module")
def other(tmp_path_factory):
    root = tmp_path_factory.mktemp("other")
    running = OtherHub(root / "data", root / "hub.log", *listen_on(OTHER)).start()
    yield running
    running.stop()


@pytest.fixture(scope="module")
def hub(other, tmp_path_factory):
    root = tmp_path_factory.mktemp("hub")
    # Three nodes have their own addresses.
    listeners = listen_on(OWN) if hasattr(Hub, "address") else []
    running = Hub(root / "data", root / "hub.log", "--hub-partitions", "4", "--outbound-ca-file", other.ca, *listeners)
    running.start()
    ironhub(running, "enrollment", "hub", "create", "-", text=other.service)
    yield running
    running.stop()


@pytest.fixture
def allocator():
    """A webhook that records its requests, and sends the status and the JSON in `response`."""

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self):
            server.requests.append((self.path, json.loads(self.rfile.read(int(self.headers["Content-Length"])))))
            server.before_response()
            self.send_response(server.response[0])
            self.end_headers()
            self.wfile.write(json.dumps(server.response[1]).encode())

        def log_message(self, *_):
            pass

    server = ThreadingHTTPServer((OWN, 0), Handler)
    server.requests = []
    server.before_response = lambda: None
    url = f"http://{OWN}:{server.server_port}/allocate?code=secret"
    server.fields = {
        "allocationPolicy": "custom",
        "customAllocationDefinition": {"webhookUrl": url, "apiVersion": "2021-10-01"},
    }
    threading.Thread(target=server.serve_forever, args=(0.02,), daemon=True).start()
    yield server
    server.shutdown()
    server.server_close()


def twin(hub, device):
    return hub.registry.request("GET", f"/twins/{device.id}").json


def report(hub, device, properties):
    client = IoTHubDeviceClient.create_from_symmetric_key(
        device.key, hub.hostname, device.id, server_verification_cert=Path(hub.ca).read_text()
    )
    try:
        client.patch_twin_reported_properties(properties)
    finally:
        client.shutdown()


def test_webhook_chooses_hub_twin_and_payload(hub, other, allocator):
    group = Enrollment(hub, group=True, initialTwin={"tags": {"from": "group"}}, **allocator.fields)
    device = group.device()
    allocator.response = (
        200,
        {"iotHubHostName": OTHER, "initialTwin": {"tags": {"from": "webhook"}}, "payload": {"n": 1}},
    )
    state = device.register(payload={"model": "a"})
    assert (state["assignedHub"], state["payload"], twin(other, device)["tags"]) == (
        OTHER,
        {"n": 1},
        {"from": "webhook"},
    )
    path, request = allocator.requests[0]
    assert (path, request["linkedHubs"], request["enrollmentGroup"]["enrollmentGroupId"]) == (
        "/allocate?code=secret",
        [OWN, OTHER],
        group.id,
    )
    assert request["deviceRuntimeContext"] == {
        "registrationId": device.id,
        "payload": {"model": "a"},
        "symmetricKey": {},
    }
    assert group.key not in json.dumps(request)

    # An update must keep the query of the URL, which the command cannot read.
    ironhub(hub, "enrollment", "group", "update", group.id, "--reprovision", "never")
    allocator.response = 200, {"iotHubHostName": OTHER, "initialTwin": {"tags": {"from": "later"}}, "payload": {"n": 2}}
    assert (device.register()["payload"], twin(other, device)["tags"]) == ({"n": 2}, {"from": "webhook"})
    path, request = allocator.requests[1]
    assert (path, request["linkedHubs"], request["deviceRuntimeContext"]["currentIotHubHostName"]) == (
        "/allocate?code=secret",
        [OTHER],
        OTHER,
    )


@pytest.mark.parametrize(
    ("response", "code", "cause"),
    [
        ((403, {}), 400207, "webhook_refused"),
        ((200, []), 400207, "webhook_refused"),
        ((200, {"iotHubHostName": "unknown.example.org"}), 400208, "no_hub"),
        ((500, {}), 503002, "server_unreachable"),
    ],
)
def test_device_is_refused_if_the_webhook_fails(hub, allocator, tmp_path, response, code, cause):
    device = enroll(hub, "certificate", tmp_path, **allocator.fields)
    allocator.response = response
    answer = device.expect_refusal(code, cause)
    assert ("Retry-After" in answer.headers) == (code == 503002)
    assert "secret" not in answer.text + json.dumps(device.log())
    assert "clientCertificate" in allocator.requests[0][1]["deviceRuntimeContext"]["x509"]
    assert hub.registry.get(device.id).status == 404


def test_revocation_and_disabling_do_not_wait_for_the_webhook(hub, allocator, tmp_path):
    group = Enrollment(hub, group=True, credentialPolicyName="default", **allocator.fields)
    device = group.device()
    allocator.response = 200, {"iotHubHostName": OWN}
    device.register(csr=IssuedCertificate(tmp_path, device.id).csr)
    statuses = []

    def intervene():
        statuses.append(hub.registry.request("POST", f"/registrations/{device.id}/revoke").status)
        group.update(provisioningStatus="disabled")

    allocator.before_response = intervene
    assert device.try_to_register().json["status"] == "disabled"
    assert statuses == [200]


@pytest.mark.one_node("each node has a limit of its own")
def test_webhook_that_hangs_does_not_block_another_one(hub, allocator):
    allocator.response = 200, {"iotHubHostName": OWN}
    device = Enrollment(hub, group=True, **allocator.fields).device()
    with ThreadPoolExecutor(87) as pool, socket.create_server((OWN, 0), backlog=256) as silent:
        webhook = {"webhookUrl": f"http://{OWN}:{silent.getsockname()[1]}/", "apiVersion": "2021-10-01"}
        group = Enrollment(hub, group=True, allocationPolicy="custom", customAllocationDefinition=webhook)
        answered, _ = wait(
            [pool.submit(group.device().try_to_register) for _ in range(87)], return_when=FIRST_COMPLETED
        )
        assert {request.result().json["errorCode"] for request in answered} == {503002}
        device.register()


@pytest.mark.one_node("each node has a limit of its own")
def test_group_leaves_room_for_another_one_at_a_slow_linked_hub(hub, other):
    busy, quiet = (Enrollment(hub, group=True, iotHubs=[OTHER]) for _ in range(2))
    with ThreadPoolExecutor(88) as pool:
        freeze(other.process)
        try:
            wait([pool.submit(busy.device().try_to_register) for _ in range(87)], return_when=FIRST_COMPLETED)
            registration = pool.submit(quiet.device().register)
            # A refusal would come at once.
            wait([registration], timeout=1)
        finally:
            other.process.send_signal(signal.SIGCONT)
        assert registration.result()["assignedHub"] == OTHER


def test_request_for_the_device_of_another_group_does_not_lock_its_registration(hub, other):
    device = Enrollment(hub, group=True, iotHubs=[OTHER]).device()
    device.register()
    thief = Enrollment(hub, group=True, iotHubs=[OTHER]).device(device.id)
    with ThreadPoolExecutor(1) as pool:
        freeze(other.process)
        try:
            attempt = pool.submit(thief.expect_refusal, 409202, "device_conflict")
            # Nothing shows when the request has reached the linked hub.
            wait([attempt], timeout=1)
            assert hub.registry.request("DELETE", f"/registrations/{device.id}").status == 204
        finally:
            other.process.send_signal(signal.SIGCONT)
        # With the lock, the deletion waits until the request has timed out.
        attempt.result()


@pytest.mark.parametrize("outwards", [True, False])
@pytest.mark.parametrize(
    ("update", "migrate", "substatus"),
    [(True, True, "deviceDataMigrated"), (True, False, "deviceDataReset"), (False, False, "initialAssignment")],
)
def test_device_moves_as_its_enrollment_says(hub, other, outwards, update, migrate, substatus):
    (source, first), (target, second) = [(hub, OWN), (other, OTHER)][:: 1 if outwards else -1]
    policy = {"updateHubAssignment": update, "migrateDeviceData": migrate}
    enrollment = Enrollment(hub, iotHubs=[first], reprovisionPolicy=policy, initialTwin={"tags": {"age": "new"}})
    device = enrollment.device()
    assert device.register()["assignedHub"] == first
    source.registry.request(
        "PATCH", f"/twins/{device.id}", {"tags": {"age": "old"}, "properties": {"desired": {"a": 1}}}
    )
    report(source, device, {"b": 2})

    enrollment.update(iotHubs=[second])
    state = device.register()
    assert (state["assignedHub"], state["substatus"]) == (second if update else first, substatus)
    assert device.register() == state
    home, left = (target, source) if update else (source, target)
    assert left.registry.get(device.id).status == 404
    after = twin(home, device)
    data = after["tags"]["age"], after["properties"]["desired"].get("a"), after["properties"]["reported"].get("b")
    is_reset = update and not migrate
    assert data == (("new", None, None) if is_reset else ("old", 1, 2))
    assert after["properties"]["reported"]["$version"] == (1 if is_reset else 2)


def test_move_takes_over_no_other_device(hub, other):
    group = Enrollment(hub, group=True)
    device = group.device()
    device.register()
    Enrollment(hub, group=True, iotHubs=[OTHER]).device(device.id).expect_refusal(409202, "device_conflict")
    other.registry.create(device.id)
    group.update(iotHubs=[OTHER])
    device.expect_refusal(409202, "device_conflict")
    assert hub.registry.get(device.id).status == 200


def test_certificate_moves_with_its_device_and_is_revoked_there(hub, other, tmp_path):
    enrollment = Enrollment(hub, credentialPolicyName="default")
    device = enrollment.device()
    device.register(csr=IssuedCertificate(tmp_path, device.id).csr)
    before = hub.registry.get(device.id).json["authentication"]
    enrollment.update(iotHubs=[OTHER])
    device.register()
    assert other.registry.get(device.id).json["authentication"] == before
    ironhub(hub, "enrollment", "certificate", "revoke", device.id)
    assert other.registry.get(device.id).json["authentication"]["type"] == "none"


def test_link_is_checked_and_its_key_is_not_shown(hub, other):
    wrong = f"HostName={OTHER};SharedAccessKeyName=iothubowner;SharedAccessKey={new_key()}"
    assert "401" in ironhub(hub, "enrollment", "hub", "create", wrong, status=1).stderr
    assert "other keys" in ironhub(hub, "enrollment", "hub", "create", hub.service, status=1).stderr
    assert ironhub(hub, "enrollment", "hub", "list").stdout == f"{OTHER}\tiothubowner\t0\n"


def test_interrupted_move_leaves_one_identity(hub, other):
    enrollment = Enrollment(hub)
    device = enrollment.device()
    device.register()
    enrollment.update(iotHubs=[OTHER])
    other.kill()
    assert "Retry-After" in device.expect_refusal(503002, "server_unreachable").headers
    other.start()
    assert hub.registry.get(device.id).status == 200
    assert device.register()["substatus"] == "deviceDataMigrated"
    assert [one.registry.get(device.id).status for one in (hub, other)] == [404, 200]


def test_weights_spread_the_devices_of_a_group(hub, other):
    group = Enrollment(hub, group=True)
    devices = [group.device(f"spread-{number}") for number in range(10)]
    ironhub(hub, "enrollment", "hub", "create", other.service, "--weight", 100)
    assert {device.register()["assignedHub"] for device in devices} == {OWN, OTHER}
    ironhub(hub, "enrollment", "hub", "delete", OTHER)
    assert {device.register()["assignedHub"] for device in devices} == {OWN}


def test_a_link_that_must_be_new_replaces_no_other(hub, other):
    def link(weight):
        body = {"connectionString": other.service, "weight": weight}
        return hub.registry.request("PUT", f"/provisioning/linkedHubs/{OTHER}", body, {"If-None-Match": "*"}).status

    hub.registry.request("DELETE", f"/provisioning/linkedHubs/{OTHER}")
    assert [link(5), link(7)] == [200, 412]
    assert ironhub(hub, "enrollment", "hub", "list").stdout == f"{OTHER}\tiothubowner\t5\n"
