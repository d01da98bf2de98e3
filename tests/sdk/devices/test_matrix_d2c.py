"""Tests telemetry of each SDK over each transport: all properties, messages of 256 KB, and batches."""

import pytest

import eventhub
from each_client import each_client, outcomes, result
from messages import expected, normalize, variant
from programs import with_features

VARIANTS = 5
# The Node SDK adds the AMQP link address or the HTTPS path to the message. It counts towards the limit of 256 KB.
LARGE = 256 * 1024 - 512


def new_message(body, **properties):
    return {"body": body, "app": [[name, value] for name, value in properties.items()]}


def supported_message(kind, message):
    """Removes the properties that an SDK cannot send over its transport."""
    message = {**message, "app": [pair for pair in message["app"] if kind.name != "node-http" or is_valid_header(pair)]}
    if kind.client.startswith("Node") and kind.transport.startswith("AMQP"):
        # The Node SDK does not send the user id over AMQP.
        message.pop("userId", None)
    return message


def is_valid_header(pair):
    """Returns whether a property can be an HTTP header. HTTP clients refuse all others."""
    name, value = pair
    return name.isascii() and value.isascii() and all(one.isalnum() or one in "-_" for one in name)


def messages_of(kind, device):
    messages = [supported_message(kind, variant(device.id, number)) for number in range(VARIANTS)]
    return [
        *messages,
        new_message(bytes(number % 253 for number in range(LARGE))),
        new_message(b"the last", order="kept"),
    ]


@pytest.fixture(scope="module")
def sent(hub, agent):
    """Sends the messages with every client, before any test reads them."""

    def send(kind):
        device = hub.device(f"d2c-{kind.name}")
        program = kind.open(device, agent)
        try:
            messages = messages_of(kind, device)
            for message in messages:
                program.send(message)
        finally:
            program.close()
        return device, messages

    return outcomes(with_features("d2c"), send)


@each_client("D2C: all properties, 256 KB", "d2c")
def test_events_contain_the_sent_messages(sent, events, kind):
    device, messages = result(sent, kind)
    found = events.wait_for(device.id, len(messages))
    for number, (message, event) in enumerate(zip(messages, found, strict=True)):
        assert normalize(event) == expected(message), f"message {number} of {kind.name}"
        assert event["system"]["iothub-connection-device-id"] == device.id
        assert event["system"]["iothub-connection-auth-generation-id"] == device.record["generationId"]
        assert event["system"]["iothub-message-source"] == "Telemetry"


@each_client("D2C: batches", "batch")
def test_batch_is_stored_as_single_messages(hub, events, start, kind):
    device = hub.device(f"batch-{kind.name}")
    program = start(kind, device)
    batch = [new_message(f"{number}".encode(), n=f"{number}") for number in range(20)]
    program.send_batch(batch)
    found = events.wait_for(device.id, len(batch))
    assert [normalize(event) for event in found] == [expected(message) for message in batch]


@each_client("D2C: batches", "batch")
def test_batches_are_limited_to_256_kb(hub, events, start, kind):
    device = hub.device(f"large-batch-{kind.name}")
    program = start(kind, device)
    program.send_batch([new_message(b"x" * 65000, n=f"{number}") for number in range(4)])
    with pytest.raises(Exception, match="(?i)large|413"):
        program.send_batch([new_message(b"x" * 65000, n=f"{number}") for number in range(5)])
    program.send(new_message(b"after"))
    found = events.wait_for(device.id, 5)
    assert [len(eventhub.body(event)) for event in found] == [65000] * 4 + [5]
