"""A hub of one node on a machine whose clock is wrong when the hub starts."""

import http.client
import time

import pytest

import eventhub
import sas
from clock import Clock
from faults import DAYS
from https_device import HttpsDevice
from hub import Hub
from network import run
from waiting import until


@pytest.fixture
def hub(tmp_path):
    run("ip", "link", "set", "lo", "up")
    clock = Clock(tmp_path / "clock")
    hub = Hub(tmp_path / "data", tmp_path / "hub.log", "--hub-partitions", "1", env=clock.environment)
    hub.clock = clock
    yield hub
    hub.stop()


def delete_old_data(hub, hours):
    """Each change of the settings deletes old events now instead of within 30 seconds. Messages expire every second."""
    registry = hub.registry
    token = sas.token(registry.hostname, registry.key, registry.policy, expiry=2_000_000_000)
    change = {"events": {"retention_hours": hours}}

    def is_changed():
        try:
            return registry.request("PATCH", "/settings", change, authorization=token).status == 200
        except (OSError, http.client.HTTPException):
            return False

    until(is_changed, "the settings change")
    time.sleep(1.5)


def test_wrong_clock_deletes_nothing(hub):
    # The hub is created before the machine has a time.
    hub.clock.set(60 - time.time())
    hub.start()
    device = hub.device("dev")
    HttpsDevice(device).send(b"kept")
    answer = hub.registry.request("POST", f"/devices/{device.id}/messages/deviceBound", b"command")
    assert answer.status < 300, answer
    hub.clock.set(0)
    until(lambda: "is corrected" in hub.log.read_text(), "the hub follows the clock")
    delete_old_data(hub, 25)
    for hours, seconds in ((26, 3 * DAYS), (27, 60 - time.time()), (28, 0)):
        hub.kill()
        hub.clock.set(seconds)
        hub.start()
        delete_old_data(hub, hours)
    assert [eventhub.body(event) for event in eventhub.of_device(eventhub.read_all(hub), device.id)] == [b"kept"]
    received = HttpsDevice(device).take()
    assert received and received[2] == b"command", "the device gets the message when the clock is right"


def send_command(hub, device, body):
    answer = hub.registry.request("POST", f"/devices/{device.id}/messages/deviceBound", body)
    assert answer.status < 300, answer


def set_clock(hub, seconds):
    corrections = hub.log.read_text().count("is corrected")
    hub.clock.set(seconds)
    until(lambda: hub.log.read_text().count("is corrected") > corrections, "the hub follows the clock")


def test_clock_that_is_minutes_or_hours_off_deletes_no_command(hub):
    hub.start()
    assert hub.registry.request("PATCH", "/settings", {"c2d": {"default_ttl_seconds": 240}}).status == 200
    device = hub.device("dev")
    send_command(hub, device, b"before the jump")
    set_clock(hub, 300)
    delete_old_data(hub, 25)
    set_clock(hub, -5 * 3600)
    send_command(hub, device, b"while the clock is behind")
    set_clock(hub, 0)
    for hours, seconds in ((26, 300), (27, 0)):
        hub.kill()
        hub.clock.set(seconds)
        hub.start()
        delete_old_data(hub, hours)
    received = [HttpsDevice(device).take() for _ in range(2)]
    assert [one and one[2] for one in received] == [b"before the jump", b"while the clock is behind"]


def test_command_that_expired_during_a_stop_is_held_back(hub):
    hub.start()
    assert hub.registry.request("PATCH", "/settings", {"c2d": {"default_ttl_seconds": 240}}).status == 200
    device = hub.device("dev")
    send_command(hub, device, b"old")
    hub.kill()
    hub.clock.set(300)
    hub.start()
    send_command(hub, device, b"new")
    assert HttpsDevice(device).take()[2] == b"new"
    set_clock(hub, 0)
    assert until(HttpsDevice(device).take, "the correction releases the message")[2] == b"old"


def test_clock_that_was_once_ahead_does_not_hide_a_later_stop(hub):
    hub.clock.set(400)
    hub.start()
    assert hub.registry.request("PATCH", "/settings", {"c2d": {"default_ttl_seconds": 240}}).status == 200
    device = hub.device("dev")
    set_clock(hub, 0)
    send_command(hub, device, b"old")
    assert hub.terminate() == 0
    hub.clock.set(290)
    hub.start()
    send_command(hub, device, b"new")
    assert HttpsDevice(device).take()[2] == b"new"


def test_times_of_events_are_right_after_the_clock_was_ahead(hub):
    hub.start()
    device = hub.device("dev")
    for number, days in enumerate((300, 0), 1):
        hub.clock.set(days * 24 * 3600)
        until(lambda n=number: hub.log.read_text().count("is corrected") == n, "the hub follows the clock")
        delete_old_data(hub, 24 + number)
        connection = HttpsDevice(device)
        connection.send(b"x", Authorization=device.token(expiry=2_000_000_000))
    events = eventhub.of_device(eventhub.read_all(hub), device.id)
    assert [round((event["enqueued"] / 1000 - time.time()) / 24 / 3600) for event in events] == [300, 0]
