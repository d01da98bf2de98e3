"""Tests C2D messages that the Node SDK acknowledges just before it ends an MQTT connection."""

import time

import pytest

from programs import BY_NAME
from waiting import until


@pytest.fixture(params=["node-mqtt", "node-mqtt-ws"])
def kind(request):
    return BY_NAME[request.param]


@pytest.fixture
def program(hub, service, start, kind, device):
    """A client that has subscribed more than 2 s ago. Before that, the hub trusts its PUBACKs."""
    program = start(kind, device)
    program.listen()
    service.send(device.id, "first")
    expect(hub, device, program, b"first")
    time.sleep(2)
    return program


def expect(hub, device, program, *bodies):
    """Checks that the client receives exactly these messages, and that they leave the queue."""
    assert tuple(program.take(30)["body"] for _ in bodies) == bodies
    until(lambda: hub.registry.queued(device.id) == 0, "the completion of all messages")
    program.ask("ping")
    assert program.empty()


def test_messages_that_the_sdk_drops_in_a_renewal_come_again(hub, service, device, program):
    program.ask("stall", end="renew")
    for body in ("second", "third"):
        service.send(device.id, body)
    program.ask("ping")
    service.send(device.id, "fourth")
    expect(hub, device, program, b"second", b"third", b"fourth")


def test_message_that_the_sdk_drops_while_it_closes_comes_again(hub, agent, service, start, kind, device, program):
    closed = agent.inbox(program.name, "closed")
    program.ask("stall", end="close")
    service.send(device.id, "second")
    closed.take()
    assert program.empty()
    restarted = start(kind, device)
    restarted.listen()
    expect(hub, device, restarted, b"second")


def test_command_cannot_restart_its_device_without_end(hub, agent, service, start, kind, device, program):
    closed = agent.inbox(program.name, "closed")
    program.ask("stall", end="answerAndClose")
    service.send(device.id, "restart")
    closed.take()
    assert program.take()["body"] == b"restart"
    restarted = start(kind, device)
    closed = agent.inbox(restarted.name, "closed")
    restarted.ask("closeAtMessage", reply=False, chatter=True)
    closed.take()
    expect(hub, device, restarted, b"restart")


@pytest.mark.parametrize("reply", [False, True])
def test_program_that_closes_at_a_waiting_message_completes_it(hub, agent, service, start, kind, device, reply):
    service.send(device.id, "restart")
    program = start(kind, device)
    closed = agent.inbox(program.name, "closed")
    program.ask("closeAtMessage", reply=reply, chatter=False)
    closed.take()
    expect(hub, device, program, b"restart")


def test_program_that_only_sends_and_closes_gets_each_waiting_message_once(hub, service, start, kind, device):
    received = []
    for number in range(5):
        service.send(device.id, f"{number}")
        program = start(kind, device)
        program.listen()
        for _ in range(3):
            program.send({"body": b"awake", "app": []})
        program.close()
        while not program.empty():
            received.append(int(program.take()["body"]))
    # A session can end before its message arrives, which then waits for the next one.
    assert received
    assert received == list(range(len(received)))
