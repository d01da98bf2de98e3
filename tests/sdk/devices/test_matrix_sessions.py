"""Tests token renewal, takeover and forced disconnects with each SDK over each transport."""

import threading
import time

import pytest

import eventhub
from each_client import each_client, outcomes, result
from programs import BY_NAME, NODE, with_features
from waiting import until

# The Python SDK renews a token this many seconds before it expires.
PYTHON_MARGIN = 120
RENEWALS = 2
# Seconds between renewals. After a reconnection without a subscription, as the Node SDK makes it, the hub holds back
# C2D messages for two seconds.
INTERVAL = 6


def short_tokens(kind):
    """Returns options that make an SDK renew its token every few seconds."""
    if kind.client == NODE:
        return {
            "options": {"tokenRenewal": {"tokenValidTimeInSeconds": INTERVAL + 3, "tokenRenewalMarginInSeconds": 3}}
        }
    return {"sastoken_ttl": PYTHON_MARGIN + INTERVAL}


def wait_for_desired(program, version):
    """Waits until the client knows this version of the desired properties."""
    # An SDK drops changes that arrive while it reconnects. The hub sends them again in the next session.
    while program.desired.take(60)["$version"] < version:
        pass


@pytest.fixture(scope="module")
def renewed(hub, agent, service):
    """Uses all features on a device of each kind while its token is renewed a few times."""
    one_sender = threading.Lock()

    def send_command(program, device, body):
        """Sends a C2D message, and waits until the client has received it."""
        with one_sender:
            service.send(device.id, body)
        while True:
            message = program.take()
            program.settle(message)
            # A message whose delivery was interrupted by a reconnection is delivered twice.
            if message["body"] == body.encode():
                return

    def run(kind):
        device = hub.device(f"renewing-{kind.name}")
        program = kind.open(device, agent, **short_tokens(kind))
        try:
            program.listen()
            program.answer_methods()
            program.watch()
            # This also subscribes the Python SDK to twin responses.
            program.twin()
            end = time.monotonic() + INTERVAL * RENEWALS + 3
            count = 0
            while time.monotonic() < end:
                program.send({"body": f"{count}".encode(), "app": []})
                if count % 10 == 0:
                    send_command(program, device, f"c2d {count}")
                    twin = hub.registry.update_twin(device, {"properties": {"desired": {"count": count}}})
                    wait_for_desired(program, twin["properties"]["desired"]["$version"])
                    # A method call fails if the client reconnects at that moment, so call again.
                    until(lambda: hub.registry.invoke(device, "echo", connect=10).status == 200, "a method response")
                count += 1
        finally:
            program.close()
        return device, count

    return outcomes(with_features("renewal"), run, in_parallel=True)


@each_client("token renewal without a gap", "renewal")
def test_no_message_is_lost_while_tokens_are_renewed(renewed, events, kind):
    device, count = result(renewed, kind)

    def missing():
        # A message that is sent again is stored twice, so the last messages may come after the first `count` events.
        return set(range(count)) - {int(eventhub.body(event)) for event in events.wait_for(device.id, count)}

    until(lambda: not missing(), lambda: f"lost: {sorted(missing())}")
    assert max(int(eventhub.body(event)) for event in events.wait_for(device.id, count)) < count


PAIRS = [
    ("node-mqtt", "node-amqp"),
    ("node-amqp", "node-mqtt-ws"),
    ("node-amqp-ws", "node-amqp"),
    ("node-mqtt-ws", "node-amqp-ws"),
    ("python-mqtt", "node-amqp-ws"),
    ("node-amqp", "python-mqtt-ws"),
    ("paho-mqtt", "node-amqp"),
    ("node-amqp", "paho-mqtt-ws"),
]


def marks(old, new):
    return [
        pytest.mark.feature("takeover", client=BY_NAME[name].client, transport=BY_NAME[name].transport)
        for name in (old, new)
    ]


@pytest.mark.parametrize(("old", "new"), [pytest.param(*pair, marks=marks(*pair)) for pair in PAIRS])
def test_second_connection_replaces_the_first(hub, service, start, old, new):
    device = hub.device(f"taken-{old}-{new}")
    first = start(BY_NAME[old], device)
    first.listen()
    first.answer_methods()
    assert service.invoke(device, "echo", 1) == (200, 1)
    second = start(BY_NAME[new], device)
    second.listen()
    second.answer_methods()
    second.watch()
    wait_for_disconnect(first, BY_NAME[old])
    service.send(device.id, "to the second")
    message = second.take()
    second.settle(message)
    assert message["body"] == b"to the second"
    assert service.invoke(device, "reboot", 2) == (200, {"method": "reboot", "got": 2})
    assert first.empty()
    second.send({"body": b"still here", "app": []})


@each_client("disabled and deleted devices lose their connection", "twin")
def test_disabled_or_deleted_device_is_disconnected(hub, start, kind):
    for number, revoke in enumerate(
        (
            lambda device: hub.registry.update(device.record, status="disabled"),
            lambda device: hub.registry.delete(device.id),
        )
    ):
        device = hub.device(f"ending-{number}-{kind.name}")
        program = start(kind, device)
        program.watch()
        assert revoke(device).status in (200, 204)
        wait_for_disconnect(program, kind)
        with pytest.raises(Exception):  # noqa: B017 - each SDK has errors of its own
            start(kind, device).send({"body": b"never", "app": []})


def wait_for_disconnect(program, kind):
    if kind.client == NODE:
        program.disconnects.take()
    elif kind.name.startswith("paho"):
        until(program.gone.is_set, "the end of the connection")
    else:
        until(lambda: not program.client.connected, "the end of the connection")
