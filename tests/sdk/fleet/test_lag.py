"""The hub notices a back end that stops reading, and lets people look into its event logs."""

import asyncio
import json

import pytest

import eventhub
from commands import ironhub, ironhub_json
from monitoring import get, metric, problems
from routing import event_log, put, route, send
from waiting import until

LAG = 'ironhub_consumer_lag_events{log="events",group="billing"'


def group(hub, name):
    return next(found for found in get(hub, "/eventLogs")["logs"][0]["groups"] if found["name"] == name)


def test_a_stopped_reader_stays_a_problem_after_a_crash(new_hub):
    hub = new_hub("--hub-partitions", "1", "--events-max-lag-seconds", "1").start()
    ironhub(hub, "consumer-group", "create", "billing")
    device = hub.device("meter")
    eventhub.send(device, 3)
    assert (group(hub, "$Default")["state"], group(hub, "$Default")["lagEvents"]) == ("neverRead", 3)
    with eventhub.receiving(hub, "0", {"group": "billing"}) as receiver:
        receiver.wait_for(3)
        [partition] = ironhub_json(hub, "consumer-group", "show", "billing")["partitions"]
        assert (partition["sequenceNumber"], partition["lagEvents"], partition["receivers"]) == (3, 0, 1)
        assert "127.0.0." in partition["receiver"]
        assert "is reading" in ironhub(hub, "consumer-group", "forget", "billing", expect=1)
    until(lambda: group(hub, "billing")["state"] == "stopped", "the end of the receiver")
    assert not problems(hub, "ConsumerBehind"), "nothing waits, and $Default is unused"

    eventhub.send(device, 5)
    until(lambda: metric(hub, LAG) == [5], "the metric, on one node")
    hub.kill()
    hub.start()
    [problem] = until(lambda: problems(hub, "ConsumerBehind"), "the problem")
    assert problem["subject"] == "events/billing"
    assert "Events that wait: 5. The hub keeps them beyond the retention time" in ironhub(hub, "status")
    assert "billing\tstopped, behind\t5\t" in ironhub(hub, "consumer-group", "lag")

    ironhub(hub, "consumer-group", "forget", "billing")
    assert not problems(hub, "ConsumerBehind")
    with eventhub.receiving(hub, "0", {"group": "billing"}) as receiver:
        receiver.wait_for(8)
        assert group(hub, "billing")["state"] == "reading"
    ironhub(hub, "consumer-group", "delete", "billing")
    until(lambda: not metric(hub, LAG), "the end of the series")


def test_a_group_that_somebody_has_created_has_a_lag_before_its_first_read(new_hub):
    hub = new_hub("--hub-partitions", "1").start()
    device = hub.device("meter")
    eventhub.send(device, 3)
    ironhub(hub, "events", "--from", "earliest", "--count", "3", "--consumer-group", "$Default")
    ironhub(hub, "consumer-group", "create", "late")
    eventhub.send(device, 2)
    assert (group(hub, "late")["state"], group(hub, "late")["lagEvents"]) == ("neverRead", 2)
    ironhub(hub, "consumer-group", "forget", "late")
    assert group(hub, "late")["state"] == "unused"


@pytest.mark.one_node("it restarts the hub to end the wait for the group")
def test_a_stopped_group_starts_the_partitions_of_a_doubling_at_their_first_event(new_hub):
    hub = new_hub("--hub-partitions", "1").start()
    devices = [hub.device(name) for name in "abcdef"]
    eventhub.send(devices[0], 1)
    with eventhub.receiving(hub, "0") as receiver:
        receiver.wait_for(1)
    eventhub.send(devices[0], 2)
    until(lambda: metric(hub, 'ironhub_consumer_lag_events{log="events"') == [2], "the stored position")
    hub.stop()
    hub.start()
    ironhub(hub, "partition", "double")
    for device in devices:
        eventhub.send(device, 1)
    with eventhub.receiving(hub, "1", starting_position="@latest") as receiver:
        assert receiver.wait_for(1)[0]["sequence"] == 0


def test_people_search_a_log_and_draw_the_numbers_of_a_device(new_hub):
    hub = new_hub().start()
    routes = [route("all", "DeviceMessages", "events"), route("hot", "DeviceMessages", "alarms", condition="hot = '1'")]
    put(hub, {**event_log("alarms"), "routes": routes})
    pump = hub.device("pump")
    bodies = [json.dumps({"pad": "x" * 600, "motor": {"rpm": rpm}, "note": f"Run-{rpm}"}) for rpm in range(4)]
    asyncio.run(send(pump, *bodies[:3], b"\xff"))
    asyncio.run(send(pump, bodies[3], properties="hot=1"))
    for options, count in [
        (["--log", "events"], 5),
        (["--log", "alarms"], 1),
        (["--contains", "run-"], 4),
        (["--contains", "RUN-1"], 1),
        (["--log", "alarms", "--contains", "run-1"], 0),
    ]:
        assert len(ironhub_json(hub, "message", "list", *options)) == count, options
    assert "not found" in ironhub(hub, "message", "list", "--log", "nothing", expect=1)
    series = ironhub_json(hub, "message", "chart", "pump")
    assert {name: [value for _, value in points] for name, points in series.items()} == {"motor.rpm": [0, 1, 2, 3]}
    assert ironhub(hub, "message", "chart", "pump", "--limit", "2").endswith("\t▁█\n")


def test_a_look_at_the_events_changes_no_lag(hub, device):
    eventhub.send(device, 1)
    ironhub(hub, "events", "--from", "earliest", "--count", "1")
    assert (group(hub, "$Default")["state"], group(hub, "$Default")["lagEvents"]) == ("neverRead", 1)
    ironhub(hub, "events", "--from", "earliest", "--count", "1", "--consumer-group", "$Default")
    assert group(hub, "$Default")["lagEvents"] == 0
