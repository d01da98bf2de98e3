"""Events outlive their retention time for their readers, and give way on a full disk (docs/reference/guarantees.md)."""

import asyncio
import shutil

import pytest

import eventhub
from commands import ironhub, ironhub_json
from monitoring import get, problems
from mqtt import Mqtt
from raw_kafka import EARLIEST, Kafka
from routing import body, event_log, health, put, route, webhook_routing
from shifted_clock import start_in_the_past
from test_disk import MIB, fill, small_disk  # noqa: F401
from waiting import until

pytestmark = pytest.mark.one_node("it lets days pass for one process")


@pytest.fixture
def weekend(new_hub, tmp_path):
    """Starts a hub on a Friday. Returns it, and a function after which it is Monday."""

    def start(*flags, **options):
        variables, end = start_in_the_past(tmp_path, 60)
        return new_hub("--hub-partitions", "1", *flags, env=variables, **options).start(), end

    return start


def count_events(hub, name="events"):
    return next(log["events"] for log in get(hub, "/eventLogs")["logs"] if log["name"] == name)


def delete_now(hub):
    """Each change of the settings starts a round of deletions."""
    seconds = get(hub, "/settings")["events"]["max_lag_seconds"]
    ironhub(hub, "hub", "set", f"events.max_lag_seconds={seconds + 1}")


def list_losses(hub):
    return {loss["subject"]: loss["count"] for loss in ironhub_json(hub, "loss", "list")}


def read(hub, group, count):
    with eventhub.receiving(hub, "0", {"group": group}) as receiver:
        return receiver.wait_for(count)


def test_stopped_readers_get_all_events_after_a_weekend(weekend, webhook):
    hub, end_weekend = weekend()
    hook = webhook()
    document = webhook_routing(hook, isPaused=True)
    document["endpoints"] |= event_log("unread")["endpoints"]
    put(hub, {**document, "routes": [route("r", "DeviceMessages", "hook", "events", "unread")]})
    ironhub(hub, "consumer-group", "create", "billing")
    device = hub.device("meter")
    eventhub.send(device, 3)
    read(hub, "billing", 3)
    assert Kafka.connect(hub).commit("archive", 1) == 0
    eventhub.send(device, 5)
    end_weekend()

    delete_now(hub)
    until(lambda: count_events(hub, "unread") == 0, "the deletion in the log without readers")
    overdue = {"events/billing": "5", "events/kafka/archive": "7", "hook": "8"}
    until(
        lambda: {it["subject"]: it["summary"].split()[-1] for it in problems(hub, "EventsOverdue")} == overdue,
        lambda: f"the warnings: {problems(hub, 'EventsOverdue')}",
    )
    ironhub(hub, "endpoint", "resume", "hook")
    assert [body(event) for event in hook.wait_for(8)] == list("01201234")
    # The checkpoint of an Event Hubs client can be before the last event that the hub has sent to it.
    assert [event["sequence"] for event in read(hub, "billing", 8)] == list(range(8))

    delete_now(hub)
    until(lambda: Kafka.connect(hub).find_offset(EARLIEST)[0] == 1, "the deletion up to the Kafka group")
    assert Kafka.connect(hub).commit("archive", 8) == 0
    delete_now(hub)
    until(lambda: count_events(hub) == 0 and not problems(hub, "EventsOverdue"), "the deletion of all events")
    assert list_losses(hub) == {}


def test_a_hub_that_must_delete_on_time_counts_the_loss_of_each_reader(weekend, webhook):
    hub, end_weekend = weekend("--events-keep-unread", "false")
    put(hub, {**webhook_routing(webhook(), isPaused=True), "routes": [route("r", "DeviceMessages", "hook", "events")]})
    device = hub.device("meter")
    eventhub.send(device, 3)
    read(hub, "$Default", 3)
    assert Kafka.connect(hub).commit("archive", 1) == 0
    eventhub.send(device, 5)
    end_weekend()

    delete_now(hub)
    until(lambda: count_events(hub) == health(hub, "hook")["backlog"] == 0, "the deletion")
    eventhub.send(device, 1)
    assert [event["sequence"] for event in read(hub, "$Default", 1)] == [8]
    hub.kill()
    hub.start()
    delete_now(hub)
    assert list_losses(hub) == {"events/$Default": 5, "events/kafka/archive": 7, "hook": 8}
    # The hub has not known this group.
    ironhub(hub, "consumer-group", "create", "moved")
    with eventhub.receiving(hub, "0", {"group": "moved"}, starting_position=5) as receiver:
        assert receiver.wait_for(1)[0]["sequence"] == 8
    assert list_losses(hub)["events/moved"] == 2
    for problem in problems(hub, "EventsLost"):
        ironhub(hub, "loss", "dismiss", problem["lossId"])
    assert not problems(hub, "EventsLost")


def test_the_oldest_unread_events_give_way_before_devices_are_slowed_down(weekend, small_disk):  # noqa: F811
    hub, end_weekend = weekend("--limits-log-bytes", str(16 * MIB), data=small_disk / "data")
    device = hub.device("camera")
    count = 400

    async def send():
        client = await Mqtt.connect(device)
        for _ in range(count):
            await client.send_acked(device.topic, bytes(128 * 1024))
        await client.disconnect()

    assert Kafka.connect(hub).commit("archive", 0) == 0
    asyncio.run(send())
    # The stop moves the events from memory to their files.
    hub.stop()
    hub.start()
    end_weekend()
    eventhub.send(device, 2)
    until(lambda: problems(hub, "EventsOverdue"), "the warning", limit=90)
    assert count_events(hub) == count + 2

    # Events give way below 224 MiB, and devices are slowed down below 160 MiB.
    fill(small_disk, 210 * MIB)
    until(lambda: shutil.disk_usage(small_disk).free >= 224 * MIB, "room on the disk")
    first = Kafka.connect(hub).find_offset(EARLIEST)[0]
    assert 0 < first < count * 3 / 4 and list_losses(hub) == {"events/kafka/archive": first}

    fill(small_disk, 100 * MIB)
    until(lambda: count_events(hub) == 2, "the deletion of all events beyond the retention time, and of no other")
    assert list_losses(hub) == {"events/kafka/archive": count}
