"""Tests that queues, twins, sessions, feedback, uploads and certificates survive a crash of the hub (kill -9)."""

import base64

import pytest

from agent import Agent
from certificates import Certificate
from feedback import Feedback
from https_device import HttpsDevice
from hub import Hub
from programs import BY_NAME, KINDS
from python_program import PythonProgram, storage
from service import Service
from waiting import until

PYTHON = next(kind for kind in KINDS if kind.make is PythonProgram)


class State:
    """Creates state of every kind on a hub. The tests check it after the crash."""

    def __init__(self, hub, directory):
        self.hub = hub
        self.service = Service(hub)
        self.twin_device = hub.device("twin")
        self.queue_device = hub.device("queue")
        self.session_device = hub.device("session")
        self.upload_device = hub.device("upload")
        self.module = self.twin_device.add_module("mod1")
        self.ca = Certificate(directory, "ca", ca=True)
        answer = hub.registry.request(
            "PUT",
            "/certificates/ca",
            {"properties": {"certificate": base64.b64encode(self.ca.pem.encode()).decode(), "isVerified": True}},
        )
        assert answer.status in (200, 201), answer
        self.twins()
        self.queue()
        self.session()
        self.upload()
        self.service.close()

    def twins(self):
        program = BY_NAME["paho-mqtt"].open(self.twin_device, None)
        self.versions = [program.report({"n": number}) for number in range(5)]
        program.close()
        self.hub.registry.update_twin(
            self.twin_device, {"tags": {"a": 1}, "properties": {"desired": {"b": {"c": [2]}}}}
        )
        self.service.patch_desired(self.module, {"of": "the module"})
        self.documents = [self.hub.registry.twin(identity) for identity in (self.twin_device, self.module)]

    def queue(self):
        client = HttpsDevice(self.queue_device)
        self.sent = [self.service.send(self.queue_device.id, f"{number}", ack="full", k="v") for number in range(4)]
        for _ in range(2):
            client.settle(client.take()[0], "abandon")
        # Completed; its feedback is not delivered yet.
        lock, headers, _ = client.take()
        assert headers["iothub-messageid"] == self.sent[0] and headers["iothub-deliverycount"] == "2", headers
        client.settle(lock)
        # This message is locked when the hub is killed.
        self.lock, headers, _ = client.take()
        assert headers["iothub-messageid"] == self.sent[1]
        client.close()

    def session(self):
        self.unacknowledging = BY_NAME["paho-mqtt"].open(self.session_device, None, clean=False, acknowledge=False)
        self.unacknowledging.listen()
        self.service.send(self.session_device.id, "unacknowledged")
        self.unacknowledging.take()
        self.service.send(self.session_device.id, "second")

    def upload(self):
        program = PYTHON.open(self.upload_device, None)
        program.upload("kept", b"content" * 1000)
        self.storage_info = program.client.get_storage_info_for_blob("kept")
        program.close()


@pytest.fixture(scope="module")
def state(tmp_path_factory):
    root = tmp_path_factory.mktemp("restart")
    hub = Hub(root / "data", root / "hub.log", "--hub-partitions", "4").start()
    try:
        created = State(hub, root)
        hub.kill()
        hub.start()
        yield created
    finally:
        hub.stop()


def stable_fields(twin):
    return {name: value for name, value in twin.items() if name not in ("connectionState", "lastActivityTime")}


def test_twins_and_their_versions_survive(state):
    twins = [state.hub.registry.twin(identity) for identity in (state.twin_device, state.module)]
    assert [stable_fields(twin) for twin in twins] == [stable_fields(twin) for twin in state.documents]
    program = BY_NAME["paho-mqtt"].open(state.twin_device, None)
    assert state.versions == list(range(state.versions[0], state.versions[0] + 5))
    assert program.report({"n": 5}) == state.versions[-1] + 1
    program.close()


def test_queue_keeps_order_delivery_counts_and_locks(state):
    client = HttpsDevice(state.queue_device)
    assert state.hub.registry.queued(state.queue_device.id) == 3
    # The second message is still locked, and its lock token is still valid.
    lock, headers, body = client.take()
    assert (headers["iothub-messageid"], body, headers["iothub-app-k"]) == (state.sent[2], b"2", "v")
    client.settle(state.lock)
    client.settle(lock, "abandon")
    lock, headers, _ = client.take()
    assert (headers["iothub-messageid"], headers["iothub-deliverycount"]) == (state.sent[2], "1")
    client.settle(lock)
    client.settle(client.take()[0], "reject")
    assert client.take() is None
    client.close()


def test_feedback_and_file_notifications_are_delivered(state):
    agent = Agent(state.hub)
    try:
        feedback = Feedback(state.hub, agent)
        assert feedback.wait_for(state.sent[0])["statusCode"] == "Success"
        name = agent.name("files")
        agent.ask("service", client=name, transport="amqp", connectionString=state.hub.service)
        agent.ask("files", client=name)
        assert agent.inbox(name, "file").take()["records"]["blobName"] == f"{state.upload_device.id}/kept"
    finally:
        agent.close()


def test_mqtt_session_is_resumed(state):
    assert state.unacknowledging.gone.wait(60)
    program = BY_NAME["paho-mqtt"].open(state.session_device, None, clean=False)
    assert program.session_present == 1
    assert [program.take()["body"] for _ in range(2)] == [b"unacknowledged", b"second"]
    until(lambda: state.hub.registry.queued(state.session_device.id) == 0, "an empty queue")
    program.close()


def test_uploaded_blob_survives(state):
    assert storage(state.hub, state.storage_info).download_blob().readall() == b"content" * 1000


def test_ca_certificates_and_modules_survive(state):
    answer = state.hub.registry.request("GET", "/certificates/ca")
    assert answer.status == 200 and answer.json["properties"]["thumbprint"] == state.ca.thumbprint(), answer
    program = PYTHON.open(state.module, None)
    assert program.twin()["desired"]["of"] == "the module"
    program.close()
