"""Sessions continue when the leader of their partition moves or dies. No client of these tests reconnects or retries."""

import itertools
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from functools import partial

import pytest

import eventhub
from chosen_nodes import ChosenNodesHub, Move, on_node
from event_collector import EventCollector
from feedback import Feedback
from programs import BY_NAME
from routing import put, route, webhook_routing
from service import Service
from test_matrix_sessions import wait_for_disconnect
from waiting import until
from webhook import Webhook

HUB = ChosenNodesHub
# All devices are in the only device partition, whose `id` in the status is 1.
HUB_PARTITIONS = 1
PAHO, PYTHON, AMQP = (BY_NAME[name] for name in ("paho-mqtt", "python-mqtt", "node-amqp"))
# The steps of each client before the move, and again after it.
STEPS = 5
BURST = 8
names = itertools.count(1)


@pytest.fixture(params=Move.KINDS)
def move(hub, request):
    yield Move(hub, 1, request.param)
    hub.start()


@pytest.fixture(scope="module")
def hook(hub):
    """A webhook that gets the same events as the built-in endpoint: telemetry, and changes of the connection state."""
    server = Webhook()
    routes = [route(source, source, "events", "hook") for source in ("DeviceMessages", "DeviceConnectionStateEvents")]
    put(hub, {**webhook_routing(server), "routes": routes})
    yield server
    server.close()


@pytest.fixture(scope="module")
def events(hub, hook):
    """One receiver, which must also stay connected through all moves."""
    collector = EventCollector(hub.at(3))
    yield collector
    collector.close()


@pytest.fixture(scope="module", autouse=True)
def idle(hub, agent, hook):
    """Sessions that do nothing while the tests move their leader."""
    devices = {hub.at(number).device(f"idle-{number}"): kind for number, kind in ((2, PAHO), (3, AMQP))}
    sessions = {device: kind.open(device, agent) for device, kind in devices.items()}
    for program in sessions.values():
        program.watch()
    yield sessions
    for program in sessions.values():
        program.close()


@pytest.fixture(scope="module")
def settled():
    """The ids of completed messages. A later test reads their feedback, because the hub sends only one batch in 15 s."""
    return []


@pytest.fixture
def connect(hub, move, start):
    """Connects a new device of a kind to each node that stays. Returns the client of each device."""

    def connect_kind(kind, **options):
        devices = [hub.at(number).device(f"{kind.name}-on-{number}-{next(names)}") for number in move.numbers]
        return {device: start(kind, device, **options) for device in devices}

    return connect_kind


def assert_connected_once(sessions, events):
    """Checks twins and connection state events. The last message of a device follows all its earlier events."""
    for device, program in sessions.items():
        program.send({"body": b"last", "app": []})
        until(
            lambda device=device: b"last" in map(eventhub.body, events.wait_for(device.id, 1)),
            f"the last message of {device.id}",
        )
        states = [event["app"]["opType"] for event in events.wait_for(device.id, 1) if "opType" in event["app"]]
        assert states == ["deviceConnected"], device.id
        assert device.hub.registry.twin(device)["connectionState"] == "Connected"


def repeat_during(move, steps):
    """Calls each function with 0, 1, 2, … in a thread of its own: before, during and after the move. Returns the numbers of calls."""
    counts, stop = [0] * len(steps), threading.Event()

    def repeat(index):
        while not stop.wait(0.005):
            steps[index](counts[index])
            counts[index] += 1

    def until_progress(threads):
        goals = [count + STEPS for count in counts]
        until(
            lambda: (
                any(thread.done() for thread in threads) or all(count >= goal for count, goal in zip(counts, goals))
            ),
            lambda: f"{goals} steps; there are {counts}",
        )

    with ThreadPoolExecutor(len(steps)) as pool:
        threads = [pool.submit(repeat, index) for index in range(len(steps))]
        try:
            until_progress(threads)
            move()
            until_progress(threads)
        finally:
            stop.set()
        for thread in threads:
            thread.result()
    return counts


def test_telemetry_stays_complete_and_in_order(move, connect, events):
    def send_burst(program, step):
        for number in range(step * BURST, (step + 1) * BURST):
            sent = program.client.publish(f"devices/{program.id}/messages/events/", str(number), 1)
        program.finish(sent)

    def send_one(program, step):
        program.send({"body": b"%d" % step, "app": []})

    bursting, single = connect(PAHO), connect(AMQP)
    counts = repeat_during(
        move,
        [
            *(partial(send_burst, program) for program in bursting.values()),
            *(partial(send_one, program) for program in single.values()),
        ],
    )
    assert_connected_once(bursting | single, events)
    for device, count in zip(bursting | single, counts):
        sent = [b"%d" % number for number in range(count * BURST if device in bursting else count)]
        stored = [eventhub.body(event) for event in events.wait_for(device.id, 1) if "opType" not in event["app"]]
        # QoS 1 permits a second copy of a message that had no acknowledgement yet.
        assert list(dict.fromkeys(stored)) == [*sent, b"last"], device.id


def test_reported_patches_are_applied_once(move, connect, events):
    sessions = connect(PAHO) | connect(PYTHON) | connect(AMQP)
    counts = repeat_during(
        move, [lambda step, program=program: program.report({"step": step}) for program in sessions.values()]
    )
    for device, count in zip(sessions, counts):
        reported = device.hub.registry.twin(device)["properties"]["reported"]
        assert (reported["step"], reported["$version"]) == (count - 1, count + 1), device.id
    assert_connected_once(sessions, events)


def test_desired_patches_arrive_once_and_in_order(hub, move, connect, events):
    sessions = connect(PAHO) | connect(AMQP)
    unknown = dict.fromkeys(sessions, 0)

    def patch(device, registry, step):
        answer = registry.request(
            "PATCH", f"/twins/{device.id}", {"properties": {"desired": {f"slot{step % 7}": step}}}
        )
        assert answer.status == 200 or (answer.status, move.kind) == (500, "kill"), answer
        unknown[device] += answer.status == 500

    for program in sessions.values():
        program.watch()
    counts = repeat_during(
        move, [partial(patch, device, hub.at(3).registry.reuse_connections()) for device in sessions]
    )
    for (device, program), count in zip(sessions.items(), counts):
        desired = device.hub.registry.twin(device)["properties"]["desired"]
        del desired["$metadata"]
        assert count - unknown[device] <= desired["$version"] - 1 <= count, device.id
        known = {"$version": 1}
        while known["$version"] < desired["$version"]:
            change = program.desired.take()
            assert change["$version"] > known["$version"], (device.id, known, change)
            known |= change
        assert known == desired
    assert_connected_once(sessions, events)


def test_locked_message_is_not_delivered_again_and_can_be_settled(hub, move, connect, events, settled):
    sessions = connect(PAHO, acknowledge=False) | connect(AMQP)
    with closing(Service(hub.at(2))) as service:
        locked = {}
        for device, program in sessions.items():
            program.listen()
            service.send(device.id, "locked", ack="full")
            locked[device] = program.take()
        move()
        for device, program in sessions.items():
            service.send(device.id, "next")
            # A second delivery of the locked message would come first.
            following = program.take()
            assert following["body"] == b"next", device.id
            program.settle(locked[device])
            program.settle(following)
    until(lambda: not any(device.hub.registry.queued(device.id) for device in sessions), "empty queues")
    settled += [message["messageId"] for message in locked.values()]
    assert_connected_once(sessions, events)
    assert all(program.empty() for program in sessions.values())


def test_method_calls_run_once_and_are_answered(hub, move, connect, events):
    sessions = connect(PYTHON) | connect(AMQP)
    # Each node has callers, and devices are called from their own node and from another one.
    callers = {device: hub.at(number).registry for device, number in zip(sessions, sorted(move.numbers * 2))}

    def call(device, step):
        answer = callers[device].invoke(device, "echo", step)
        assert (answer.status, answer.json) == (200, {"status": 200, "payload": step}), (device.id, answer)

    with ThreadPoolExecutor(len(sessions)) as pool:
        running = {}
        for device, program in sessions.items():
            program.answer_methods()
            running[device] = pool.submit(callers[device].invoke, device, "silent", response=60, connect=30)
            assert program.calls.take()["name"] == "silent"
        counts = repeat_during(move, [partial(call, device) for device in sessions])
        for (device, program), count in zip(sessions.items(), counts):
            program.respond("after the move")
            assert running[device].result().json == {"status": 200, "payload": "after the move"}, device.id
            assert [program.calls.take()["payload"] for _ in range(count)] == list(range(count)), device.id
    assert_connected_once(sessions, events)
    assert all(program.calls.empty() for program in sessions.values())


def test_new_connection_replaces_a_session_that_has_moved(hub, move, connect, start):
    older = {kind: connect(kind) for kind in (PAHO, AMQP)}
    for program in older[AMQP].values():
        # The session of an AMQP device begins with its first link.
        program.watch()
    move()
    for kind, sessions in older.items():
        for (device, program), number in zip(sessions.items(), move.numbers[1:] + move.numbers[:1]):
            newer = start(PAHO, on_node(device, number))
            newer.answer_methods()
            wait_for_disconnect(program, kind)
            assert hub.at(number).registry.invoke(device, "echo", 1).json == {"status": 200, "payload": 1}


def test_each_settlement_has_one_feedback_record(hub, agent, settled):
    with closing(Feedback(hub.at(3), agent)) as feedback:
        assert all(feedback.wait_for(message_id)["statusCode"] == "Success" for message_id in settled)


def test_idle_sessions_consumer_and_webhook_have_missed_nothing(hub, idle, events, hook):
    for device, program in idle.items():
        hub.registry.update_twin(device, {"properties": {"desired": {"awake": True}}})
        assert program.desired.take()["awake"]
    assert_connected_once(idle, events)
    received = list(events.receivers[0].events)
    assert [event["sequence"] for event in received] == list(range(len(received)))
    # A webhook may get an event again after a move.
    delivered = hook.wait_for(len(received))[: len(received)]
    assert [
        (event["SystemProperties"]["connectionDeviceId"], event["Properties"].get("opType")) for event in delivered
    ] == [(event["device"], event["app"].get("opType")) for event in received]
