"""Tests event receivers of the Python and Node SDKs: epochs, the limit of five, properties, missing entities and
authorization."""

import json
import subprocess
import threading

import pytest
from azure.eventhub.exceptions import AuthenticationError, ConnectError, ConnectionLostError, EventHubError

import eventhub
import sas
from eventhub import receiving
from node_client import command, environment
from waiting import LIMIT, until


@pytest.fixture(scope="module")
def partition(hub):
    """A partition with three events."""
    eventhub.send(hub.device("receivers"), 3)
    (name,) = (name for name, last in eventhub.last_numbers(hub).items() if last >= 0)
    return name


class Watcher:
    """Runs node/watch.mjs on one partition. `output` contains its JSON lines."""

    def __init__(self, hub, partition, **options):
        request = {"connectionString": hub.events, "partition": partition, "options": options}
        self.output = []
        self.process = subprocess.Popen(
            [*command("watch.mjs"), json.dumps(request)],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
            env=environment(hub),
        )
        self.thread = threading.Thread(target=self.listen, daemon=True)
        self.thread.start()

    def listen(self):
        for line in self.process.stdout:
            self.output.append(json.loads(line))

    def until(self, name):
        """Waits for a line with this key, and returns its value."""
        return until(
            lambda: [line for line in self.output if name in line],
            lambda: f"'{name}' from the Node receiver; its last lines are {self.output[-5:]}",
        )[0]

    def close(self):
        self.process.stdin.close()
        try:
            self.process.wait(20)
        except subprocess.TimeoutExpired:
            self.process.kill()
            self.process.wait(LIMIT)


def test_higher_epoch_disconnects_lower_one_in_python(hub, partition):
    with receiving(hub, partition, owner_level=1) as first:
        first.wait_for(3)
        with receiving(hub, partition, owner_level=2) as second:
            second.wait_for(3)
            assert isinstance(first.wait_for_error(), ConnectionLostError), first.errors


def test_higher_epoch_disconnects_lower_one_in_node(hub, partition):
    first = Watcher(hub, partition, ownerLevel=1)
    second = None
    try:
        first.until("event")
        second = Watcher(hub, partition, ownerLevel=2)
        second.until("event")
        assert first.until("error")["error"] == "ReceiverDisconnectedError"
    finally:
        for watcher in (first, second):
            if watcher:
                watcher.close()


def test_unknown_consumer_group_is_refused(hub, partition):
    with receiving(hub, partition, {"group": "nobody"}) as receiver:
        assert isinstance(receiver.wait_for_error(), EventHubError)


def test_unknown_partition_is_refused(hub):
    with eventhub.client(hub) as client, pytest.raises(ConnectError):
        client.get_partition_properties("99")
    # The Python SDK checks the name before it attaches, and the Node SDK does not.
    watcher = Watcher(hub, "99")
    try:
        assert "99" in watcher.until("error")["message"]
    finally:
        watcher.close()


def test_event_hub_and_partition_properties(hub, partition):
    with eventhub.client(hub) as client:
        properties = client.get_eventhub_properties()
        assert properties["eventhub_name"] == eventhub.entity(hub)
        assert properties["partition_ids"] == ["0", "1", "2", "3"]
        assert properties["created_at"].year >= 2024
        for name in properties["partition_ids"]:
            partition_properties = client.get_partition_properties(name)
            assert partition_properties["id"] == name and partition_properties["eventhub_name"] == eventhub.entity(hub)
            assert partition_properties["beginning_sequence_number"] == 0
            assert partition_properties["is_empty"] == (name != partition)
            if name == partition:
                assert partition_properties["last_enqueued_sequence_number"] == 2
                last = eventhub.read_all(hub)[name][-1]
                assert partition_properties["last_enqueued_offset"] == last["offset"]
                assert round(partition_properties["last_enqueued_time_utc"].timestamp() * 1000) == last["enqueued"]
            else:
                assert partition_properties["last_enqueued_offset"] == "-1"


def test_runtime_metrics_are_sent_on_request(hub, partition):
    with receiving(hub, partition, track_last_enqueued_event_properties=True) as receiver:
        receiver.wait_for(3)
        assert receiver.last["sequence_number"] == 2
        assert receiver.last["offset"] == receiver.events[-1]["offset"]
        assert receiver.last["retrieval_time"] >= receiver.last["enqueued_time"]


def test_wrong_key_or_policy_is_refused(hub, partition):
    parts = sas.parse(hub.events)
    wrong_key = hub.events.replace(parts["SharedAccessKey"], "A" * 43 + "=")
    no_policy = hub.events.replace("SharedAccessKeyName=iothubowner", "SharedAccessKeyName=nobody")
    for connection_string in (wrong_key, no_policy):
        with eventhub.client(hub, connection_string=connection_string) as client, pytest.raises(AuthenticationError):
            client.get_eventhub_properties()
        with receiving(hub, partition, {"connection_string": connection_string}) as receiver:
            assert isinstance(receiver.wait_for_error(), AuthenticationError), receiver.errors
