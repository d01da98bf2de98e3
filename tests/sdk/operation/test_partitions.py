"""`ironhub partition double` while clients work. No device of these tests reconnects or retries."""

import contextlib
import itertools
import json
from concurrent.futures import ThreadPoolExecutor

import pytest

import eventhub
from enrollments import Enrollment
from hub import OneNodeHub
from processor import Processor, new_container
from programs import BY_NAME
from test_loadtest import access, measure
from transfers import cli
from waiting import until

HUB_PARTITIONS = 1
KINDS = [BY_NAME[name] for name in ("paho-mqtt", "python-mqtt", "node-amqp")]


def count_partitions(hub):
    return len(eventhub.last_numbers(hub))


def double(hub, *options, expect=0):
    return cli(hub, "partition", "double", *map(str, options), expect=expect)


def query(hub, text, **headers):
    return hub.registry.request("POST", "/devices/query", {"query": text}, {"x-ms-max-item-count": "1000", **headers})


def read_records(hub, devices):
    paths = [
        "/statistics/devices",
        *(f"/{kind}/{device.id}" for device in devices for kind in ("devices", "twins", "registrations")),
    ]
    paths += [f"/devices/{device.id}/modules" for device in devices]
    records = {path: answer.json for path in paths if (answer := hub.registry.request("GET", path)).status == 200}
    for text in ("devices", "devices.modules", "devices WHERE tags.room = 1"):
        records[text] = sorted(row["deviceId"] for row in query(hub, f"SELECT deviceId FROM {text}").json)
    return records


def test_records_follow_their_devices_and_events_stay(hub):
    senders = [hub.device(f"sender-{number}") for number in range(8)]
    for device in senders:
        eventhub.send(device, 1)
    group = Enrollment(hub, group=True)
    applicants = [group.device() for _ in range(6)]
    with ThreadPoolExecutor() as pool:
        list(pool.map(lambda applicant: applicant.register(), applicants))
    devices = [hub.device(f"stored-{number}") for number in range(16)]
    for number, device in enumerate(devices):
        hub.registry.update_twin(device, {"tags": {"room": number % 2}, "properties": {"desired": {"a": number}}})
        device.add_module("filter")
        assert hub.registry.request("POST", f"/devices/{device.id}/messages/deviceBound", device.id).status == 204
    records, events = read_records(hub, devices + applicants), eventhub.read_all(hub)
    token = query(hub, "SELECT * FROM devices", **{"x-ms-max-item-count": "2"}).headers["x-ms-continuation"]

    assert json.loads(double(hub, "--force", "--json").stdout) == {"partitions": 2}

    assert read_records(hub, devices + applicants) == records
    assert eventhub.read_all(hub) == {**events, "1": []}
    assert query(hub, "SELECT * FROM devices", **{"x-ms-continuation": token}).status == 400, (
        "it would skip or repeat devices"
    )
    for device in devices:
        message = hub.registry.request(
            "GET", f"/devices/{device.id}/messages/deviceBound", authorization=device.token()
        )
        assert message.text == device.id
        eventhub.send(device, 1)
    assert 0 < len(eventhub.read_all(hub)["1"]) < len(devices)


def test_sessions_continue(hub, start):
    devices = [hub.device(f"live-{number}") for number in range(9)]
    sessions = {device: start(kind, device) for device, kind in zip(devices, itertools.cycle(KINDS))}
    for program in sessions.values():
        program.listen()
        program.watch()
        program.answer_methods()

    def work(device):
        program = sessions[device]
        for step in itertools.count():
            is_last = doubling.done()
            program.send({"body": b"%d" % step, "app": []})
            program.report({"step": step})
            hub.registry.update_twin(device, {"properties": {"desired": {"step": step}}})
            assert program.desired.take()["step"] == step
            assert hub.registry.invoke(device, "echo", step).status == 200
            assert hub.registry.request("POST", f"/devices/{device.id}/messages/deviceBound", str(step)).status == 204
            message = program.messages.take()
            assert message["body"] == b"%d" % step
            program.settle(message)
            if is_last:
                return step + 1

    with ThreadPoolExecutor(len(devices) + 1) as pool:
        doubling = pool.submit(double, hub, "--force", "--to", 4 * count_partitions(hub))
        counts = list(pool.map(work, devices))
        doubling.result()
    events = [event for _, found in sorted(eventhub.read_all(hub).items()) for event in found]
    for device, count in zip(devices, counts):
        bodies = [int(eventhub.body(event)) for event in events if event["device"] == device.id]
        assert list(dict.fromkeys(bodies)) == list(range(count))
        twin = hub.registry.twin(device)
        assert (twin["connectionState"], twin["properties"]["reported"]["$version"]) == ("Connected", count + 1)


def test_the_hub_waits_for_a_consumer_and_names_it_also_after_a_kill(hub):
    count, container = 2 * count_partitions(hub), new_container(hub, "billing")
    cli(hub, "consumer-group", "create", "billing")
    with contextlib.closing(Processor(hub, container, "billing")) as processor:
        until(lambda: processor.bodies, "the first event")
        until(
            lambda: "group billing does not read" in double(hub, "--timeout", 1, expect=1).stderr,
            "the name of the group",
        )
    hub.kill()
    hub.start()
    assert "group billing does not read" in double(hub, "--timeout", 3, expect=1).stderr
    with contextlib.closing(Processor(hub, container, "billing")):
        double(hub, "--to", count)
    assert count_partitions(hub) == count


def test_devices_that_share_connections_notice_nothing(hub):
    load = ("telemetry", "c2d", "methods", "consumers", "--protocol", "amqp", "--multiplex", 50, "--rate", 30)
    with ThreadPoolExecutor() as pool:
        run = pool.submit(measure, "run", *load, *access(hub, "shared-"), "--create", "--duration", 15, "--timeout", 60)
        until(
            lambda: hub.registry.request("GET", "/statistics/service").json["connectedDeviceCount"] >= 300,
            "all devices",
        )
        double(hub, "--force")
        run.result()


def test_only_a_doubling_is_possible(hub):
    count = count_partitions(hub)
    for wrong in (0, 3 * count, 1 << 20):
        assert "can only be doubled" in double(hub, "--to", wrong, expect=1).stderr
    assert hub.registry.request("POST", f"/cluster/double/{3 * count}").status == 400
    double(hub, "--to", count)
    cli(hub, "cluster", "verify")


@pytest.mark.one_node("it starts a second hub")
def test_a_backup_has_the_new_partitions(hub, tmp_path):
    devices = [hub.device(f"saved-{number}") for number in range(8)]
    before = read_records(hub, devices), eventhub.last_numbers(hub)
    cli(hub, "backup", "create", tmp_path / "hub.backup")
    hub.stop()
    restored = OneNodeHub(tmp_path / "data", tmp_path / "hub.log")
    try:
        cli(restored, "backup", "restore", tmp_path / "hub.backup")
        restored.start()
        assert eventhub.last_numbers(restored) == before[1]
        double(restored)
        records = read_records(restored, devices)
        assert records.keys() == before[0].keys() and records["devices"] == before[0]["devices"]
        # The old hub may have doubled after its backup, too, so no partition begins with 0.
        for number in range(12):
            eventhub.send(restored.device(f"new-{number}"), 1)
        new = [last for name, last in eventhub.last_numbers(restored).items() if name not in before[1] and last >= 0]
        assert new and min(new) > 1 << 32
    finally:
        restored.stop()
        hub.start()
