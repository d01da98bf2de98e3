"""Event readers with checkpoints of an earlier hub: its name and their storage are the same, but the event logs are new. All
SDKs must report an error, with their default retries. Otherwise their programs wait for events that never come."""

import threading

import pytest
from azure.eventhub import EventHubConsumerClient, TransportType

import eventhub
from test_receivers import Watcher
from waiting import until

EVENTS = 3


@pytest.fixture(scope="module")
def partition(hub):
    eventhub.send(hub.device("new-hub"), EVENTS)
    (name,) = (name for name, last in eventhub.last_numbers(hub).items() if last >= 0)
    return name


def python_error(hub, partition, position, group="$Default"):
    """Returns the first error that the Python SDK reports with its default options."""
    errors = []
    with EventHubConsumerClient.from_connection_string(
        hub.events,
        consumer_group=group,
        connection_verify=hub.ca,
        transport_type=TransportType.Amqp,
    ) as client:
        options = {"on_event": lambda *_: None, "on_error": lambda _, error: errors.append(str(error))}
        options |= {"partition_id": partition, "starting_position": position}
        reader = threading.Thread(target=client.receive, kwargs=options, daemon=True)
        reader.start()
        return until(lambda: errors, f"an error of the Python SDK for position {position!r}")[0]


def test_checkpoints_after_the_last_event_are_reported(hub, partition):
    texts = {}
    for name, value in {"offset": "8589934592", "sequenceNumber": 5000}.items():
        texts[name] = python_error(hub, partition, value)
        watcher = Watcher(hub, partition, startPosition={name: value})
        try:
            error = watcher.until("error")
        finally:
            watcher.close()
        assert error["error"] == "ArgumentError" and error["message"] in texts[name], (error, texts[name])
    assert "The supplied offset '8589934592' is invalid. The last offset in the system is '" in texts["offset"]
    last = f"The last sequence number in the system is '{EVENTS - 1}'"
    assert f"The supplied sequence number '5000' is invalid. {last}" in texts["sequenceNumber"]


def test_an_offset_of_another_log_is_reported(hub, partition):
    """The new log is already longer than the old one was."""
    events = eventhub.read_all(hub)[partition]
    between = str(int(events[1]["offset"]) + 1)
    assert f"offset '{between}' is invalid" in python_error(hub, partition, between)


def test_the_python_sdk_reports_refused_receivers(hub, partition):
    assert "nobody" in python_error(hub, partition, "-1", group="nobody")
