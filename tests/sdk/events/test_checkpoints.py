"""Event processors of the SDKs: they share partitions and store checkpoints in the hub's storage."""

import pytest

import eventhub
from compiled_client import ask
from node_client import node
from processor import GROUP, Processor, caught_up, new_container, state
from transfers import cli
from waiting import until

PARTITIONS = 4
DEVICES = 8


@pytest.fixture
def processors(hub):
    """Starts Python consumers, and closes them after the test."""
    running = []

    def start(container, group=GROUP):
        running.append(Processor(hub, container, group))
        return running[-1]

    yield start
    for processor in running:
        processor.close()


def balanced(hub, container):
    owners, _ = state(hub, container)
    owners.pop("", None)
    return sorted(map(len, owners.values())) == [PARTITIONS // 2] * 2


@pytest.fixture(scope="module")
def devices(hub):
    return [hub.device(f"checkpoint-{number}") for number in range(DEVICES)]


def send(devices):
    for device in devices:
        eventhub.send(device, 2)
    return 2 * len(devices)


def test_python_consumers_share_partitions_and_resume_at_checkpoints(hub, devices, processors):
    container = new_container(hub, "python-checkpoints")
    first = processors(container)
    until(lambda: len(state(hub, container)[0]) == 1, "one consumer owns partitions")
    second = processors(container)
    until(lambda: balanced(hub, container), lambda: f"two consumers share the partitions: {state(hub, container)[0]}")
    sent = send(devices)
    caught_up(hub, container)
    assert len(first.bodies) + len(second.bodies) >= sent
    first.close()
    second.close()

    sent = send(devices)
    third = processors(container)
    caught_up(hub, container)
    # Events before the checkpoints are not repeated.
    assert sorted(third.bodies) == sorted(["0", "1"] * (sent // 2))


@pytest.fixture(scope="module", params=["node", "go"])
def client(hub, request):
    """Returns the name of an SDK, which is also its consumer group. The checkpoint store for Go finds the checkpoints of the
    other SDKs only if this name has no capital letters."""
    cli(hub, "consumer-group", "create", request.param)
    return request.param


def consume(hub, client, container, count):
    """Runs consumers of this SDK until every event is checkpointed. Returns the bodies of the events that they read, and
    the number of partitions of each consumer."""
    request = {
        "connectionString": hub.events,
        "group": client,
        "storage": hub.storage,
        "container": container,
        "consumers": count,
    }
    output = ask(hub, "go", "checkpoints", request) if client == "go" else node(hub, "checkpoints.mjs", request)
    assert output["errors"] == []
    return output


def test_consumers_of_other_sdks_share_partitions_and_resume_at_checkpoints(hub, devices, client):
    container = new_container(hub, f"{client}-checkpoints")
    send(devices)
    assert consume(hub, client, container, 2)["shares"] == [PARTITIONS // 2] * 2
    _, checkpoints = state(hub, container, client)
    assert checkpoints == {p: n for p, n in eventhub.last_numbers(hub).items() if n >= 0}

    sent = send(devices)
    assert sorted(consume(hub, client, container, 1)["bodies"]) == sorted([0, 1] * (sent // 2))


def test_python_and_other_sdks_resume_at_each_others_checkpoints(hub, devices, processors, client):
    container = new_container(hub, f"python-and-{client}")
    send(devices)
    reader = processors(container, client)
    caught_up(hub, container, client)
    reader.close()
    sent = send(devices)
    assert sorted(consume(hub, client, container, 1)["bodies"]) == sorted([0, 1] * (sent // 2))
    sent = send(devices)
    reader = processors(container, client)
    caught_up(hub, container, client)
    assert sorted(reader.bodies) == sorted(["0", "1"] * (sent // 2))
