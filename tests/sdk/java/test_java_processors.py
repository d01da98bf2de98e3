"""Tests the unmodified Java EventProcessorClient: load balancing between processors, checkpoints in the hub's blob
storage, and resuming from checkpoints of the Python SDK."""

import itertools

import pytest
from azure.storage.blob import ContainerClient

import eventhub
from java_objects import Callback
from processor import caught_up, new_container, state
from test_checkpoints import PARTITIONS, balanced, send
from test_checkpoints import processors as python_processors
from waiting import until

DEVICES = 8
TRANSPORTS = ["AMQP", "AMQP_WEB_SOCKETS"]
names = itertools.count(1)
processors = python_processors


class Processor:
    """An event processor. The test updates its checkpoints, event by event."""

    def __init__(self, hub, java, container, transport):
        self.java = java
        self.name = f"processor {next(names)}"
        hubs, storage = java.azure.messaging.eventhubs, java.azure.storage.blob
        blobs = storage.BlobContainerClientBuilder().connectionString(hub.storage).containerName(container)
        store = hubs.checkpointstore.blob.BlobCheckpointStore(blobs.buildAsyncClient())
        start = {str(number): hubs.models.EventPosition.earliest() for number in range(PARTITIONS)}
        retry = java.azure.core.amqp.AmqpRetryOptions().setMaxRetries(0)
        self.client = (
            hubs.EventProcessorClientBuilder()
            .connectionString(hub.events)
            .consumerGroup("$Default")
            .checkpointStore(store)
            .retryOptions(retry)
            .transportType(transport)
            .initialPartitionEventPosition(start)
            .loadBalancingUpdateInterval("PT1S")
            .partitionOwnershipExpirationInterval("PT6S")
            .processEvent(Callback(self.name))
            .processError(Callback(f"{self.name} failed"))
            .buildEventProcessorClient()
        )
        self.client.start()
        self.done = 0
        self.bodies = []

    def update_checkpoints(self):
        """Updates the checkpoint for every event since the last call."""
        calls = [event for event in list(self.java.events) if event.get("name") == self.name]
        if len(calls) > self.done:
            for (context,) in self.java.calls(self.name, len(calls))[self.done :]:
                self.bodies.append(context.getEventData().getBodyAsString())
                context.updateCheckpoint()
            self.done = len(calls)

    def close(self):
        self.client.stop()
        assert not self.client.isRunning()


@pytest.fixture(scope="module")
def devices(hub):
    return [hub.device(f"j-checkpoint-{number}") for number in range(DEVICES)]


@pytest.fixture
def java_processors(hub, java):
    running = []

    def start(container, transport="AMQP"):
        running.append(Processor(hub, java, container, transport))
        return running[-1]

    yield start
    for one in running:
        one.client.stop()


def checkpoints(hub, container):
    """Reads the sequence numbers of the checkpoints from the blobs, because the Java SDK stores no offset and the
    Python SDK needs one."""
    with ContainerClient.from_connection_string(hub.storage, container, connection_verify=hub.ca) as blobs:
        found = [blob for blob in blobs.list_blobs(include=["metadata"]) if "/checkpoint/" in blob.name]
        return {blob.name.rpartition("/")[2]: int(blob.metadata["sequencenumber"]) for blob in found}


def wait_for_checkpoints(hub, container, *running):
    """Waits until the checkpoint of every partition is its last event. The processors update their checkpoints
    meanwhile."""
    last = {partition: number for partition, number in eventhub.last_numbers(hub).items() if number >= 0}

    def reached():
        for one in running:
            one.update_checkpoints()
        return checkpoints(hub, container) == last

    until(reached, lambda: f"checkpoints at {last}; they are {checkpoints(hub, container)}")


@pytest.mark.parametrize("transport", TRANSPORTS)
def test_processors_balance_partitions_and_resume_from_checkpoints(hub, devices, java_processors, transport):
    container = new_container(hub, f"java-{transport.lower().replace('_', '-')}")
    first = java_processors(container, transport)
    until(lambda: len(state(hub, container)[0]) == 1, "one processor owns all partitions")
    assert set(state(hub, container)[0]) == {first.client.getIdentifier()}
    second = java_processors(container, transport)
    until(
        lambda: balanced(hub, container),
        lambda: f"the partitions are balanced between two processors: {state(hub, container)[0]}",
    )
    sent = send(devices)
    wait_for_checkpoints(hub, container, first, second)
    assert len(first.bodies) + len(second.bodies) >= sent
    first.close()
    second.close()

    sent = send(devices)
    third = java_processors(container, transport)
    wait_for_checkpoints(hub, container, third)
    # Events before the checkpoints are not delivered again.
    assert sorted(third.bodies) == sorted(["0", "1"] * (sent // 2))
    third.close()


def test_java_resumes_from_checkpoints_of_python(hub, devices, java_processors, processors):
    container = new_container(hub, "java-and-python")
    send(devices)
    python = processors(container)
    caught_up(hub, container)
    python.close()
    sent = send(devices)
    java = java_processors(container)
    wait_for_checkpoints(hub, container, java)
    assert sorted(java.bodies) == sorted(["0", "1"] * (sent // 2))
    java.close()
