"""Kills the hub (kill -9) under mixed load: telemetry, C2D messages, reported and desired properties, registry
requests."""

import asyncio
import json
import threading
import time

from mqtt import Mqtt
from service import Service
from test_kill import Progress, Sender, check_events
from waiting import LIMIT, until

CYCLES = 20
SENDERS = 2
# The acknowledgements of each kind that a cycle waits for before the kill.
PER_CYCLE = {"telemetry": 150, "c2d": 8, "reported": 25, "desired": 8}
SLOTS = 7


class Counter:
    """Patches that number a document's versions. Patch `number` sets `n` to the number, and one of SLOTS more
    properties."""

    @staticmethod
    def patch(number):
        return {"n": number, f"s{number % SLOTS}": number}

    @staticmethod
    def check(section, acked, sent, name):
        number = section.get("n", -1)
        assert acked <= number <= sent, f"{name}: {acked} was acknowledged, {sent} was sent, {number} is stored"
        for slot in range(SLOTS):
            newest = next((one for one in range(number, number - SLOTS, -1) if one >= 0 and one % SLOTS == slot), None)
            assert section.get(f"s{slot}") == newest, f"{name}: a patch was applied in part or skipped"


class SimulatedDevice:
    """A device that updates its reported properties, observes its desired properties and completes its C2D messages."""

    def __init__(self, device):
        self.device = device
        self.reported = self.reported_acked = -1
        self.reported_version = self.desired_version = 0
        self.received = []
        self.problems = []

    async def run(self, counts):
        client = await Mqtt.connect(self.device, clean=False)
        answers = asyncio.Queue()
        versions = []

        def on_publish(topic, payload, _qos, _packet_id):
            if topic.startswith("$iothub/twin/res/"):
                answers.put_nowait(topic)
            elif topic.startswith("$iothub/twin/PATCH/"):
                versions.append(json.loads(payload)["$version"])
                if versions != sorted(set(versions)):
                    self.problems.append(f"desired versions {versions}")
            else:
                self.received.append(int(payload))
                counts["received"] += 1

        client.on_publish = on_publish
        try:
            await client.subscribe(
                f"devices/{self.device.id}/messages/devicebound/#",
                "$iothub/twin/res/#",
                "$iothub/twin/PATCH/properties/desired/#",
            )
            while not client.closed.is_set():
                self.reported += 1
                number = self.reported
                client.publish(
                    f"$iothub/twin/PATCH/properties/reported/?$rid={number}", json.dumps(Counter.patch(number)), qos=0
                )
                response = asyncio.create_task(answers.get())
                disconnected = asyncio.create_task(client.closed.wait())
                await asyncio.wait({response, disconnected}, return_when=asyncio.FIRST_COMPLETED, timeout=LIMIT)
                disconnected.cancel()
                if not response.done():
                    response.cancel()
                    if not client.closed.is_set():
                        self.problems.append(f"no answer to report {number}")
                    return
                topic = response.result()
                if not topic.startswith(f"$iothub/twin/res/204/?$rid={number}&$version="):
                    self.problems.append(topic)
                    return
                self.reported_acked = number
                self.reported_version = int(topic.rpartition("=")[2])
                counts["reported"] += 1
        except (ConnectionError, TimeoutError):
            pass


class BackEnd:
    """Sends numbered C2D messages and desired properties, each on its own thread, until the hub is killed."""

    def __init__(self, hub, simulated):
        self.hub = hub
        self.simulated = simulated
        self.device = simulated.device
        self.c2d = self.desired = self.desired_acked = -1
        self.desired_version = 0
        self.accepted = []
        self.problems = []
        self.expects_errors = False

    def send(self, counts, ended):
        try:
            service = Service(self.hub)
            while not ended.is_set():
                # A device's queue holds 50 messages, of which the device may have received 16. Wait for it instead
                # of being refused.
                if self.c2d - max(self.simulated.received, default=-1) > 30:
                    ended.wait(0.01)
                    continue
                self.c2d += 1
                service.send(self.device.id, f"{self.c2d}")
                self.accepted.append(self.c2d)
                counts["c2d"] += 1
        except Exception as error:  # noqa: BLE001 - the SDK raises plain exceptions
            self.note(error)

    def patch_desired(self, counts, ended):
        while not ended.is_set():
            self.desired += 1
            try:
                twin = self.hub.registry.update_twin(
                    self.device, {"properties": {"desired": Counter.patch(self.desired)}}
                )
            except Exception as error:  # noqa: BLE001
                self.note(error)
                return
            self.desired_acked = self.desired
            self.desired_version = twin["properties"]["desired"]["$version"]
            counts["desired"] += 1

    def note(self, error):
        """A request may fail only because of the kill. It then has no response, and does not count."""
        if not self.expects_errors:
            self.problems.append(repr(error))


async def cycle(hub, senders, simulated, back_end, number):
    """Runs the mixed load, and kills the hub once there are enough acknowledgements of each kind."""
    progress = Progress()
    counts = {"c2d": 0, "reported": 0, "desired": 0, "received": 0}
    ended = threading.Event()
    back_end.expects_errors = False
    threads = [
        threading.Thread(target=job, args=(counts, ended), daemon=True)
        for job in (back_end.send, back_end.patch_desired)
    ]
    tasks = [asyncio.create_task(sender.run(progress)) for sender in senders]
    tasks.append(asyncio.create_task(simulated.run(counts)))
    for thread in threads:
        thread.start()
    deadline = time.monotonic() + LIMIT
    try:
        while progress.acks < PER_CYCLE["telemetry"] + 13 * number or any(
            counts[kind] < least for kind, least in PER_CYCLE.items() if kind != "telemetry"
        ):
            assert hub.alive(), hub.tail()
            assert not simulated.problems, simulated.problems
            assert not back_end.problems, back_end.problems
            assert not any(task.done() for task in tasks), "a connection ended before the kill"
            assert time.monotonic() < deadline, f"cycle {number} stalls at {progress.acks} PUBACKs and {counts}"
            await asyncio.sleep(0.001)
    finally:
        # The threads send until the hub is dead, so that the kill hits their requests.
        back_end.expects_errors = True
        hub.kill()
        ended.set()
    await asyncio.gather(*tasks)
    await asyncio.to_thread(lambda: [thread.join(LIMIT) for thread in threads])
    assert not any(thread.is_alive() for thread in threads)


def check_twin(hub, simulated, back_end):
    """Checks the twin after a restart: acknowledged updates are stored, no update is stored in part, versions never
    decrease."""
    properties = hub.registry.twin(simulated.device)["properties"]
    Counter.check(properties["reported"], simulated.reported_acked, simulated.reported, "reported")
    Counter.check(properties["desired"], back_end.desired_acked, back_end.desired, "desired")
    assert properties["reported"]["$version"] >= simulated.reported_version
    assert properties["desired"]["$version"] >= back_end.desired_version
    # Updates that were sent but not acknowledged may have been applied, so the next cycle starts from the stored
    # numbers.
    simulated.reported, back_end.desired = properties["reported"]["n"], properties["desired"]["n"]


async def drain(hub, simulated):
    """Receives the remaining messages of the queue."""
    client = await Mqtt.connect(simulated.device, clean=False)
    client.on_publish = lambda topic, payload, qos, packet_id: simulated.received.append(int(payload))
    await client.subscribe(f"devices/{simulated.device.id}/messages/devicebound/#")
    await asyncio.to_thread(until, lambda: hub.registry.queued(simulated.device.id) == 0, "the queue is empty")
    await client.disconnect()


def test_twenty_kills_under_mixed_load_lose_no_acknowledged_data(new_hub):
    hub = new_hub("--hub-partitions", "4").start()
    senders = [Sender(hub.device(f"sender-{number}")) for number in range(SENDERS)]
    simulated = SimulatedDevice(hub.device("simulated"))
    back_end = BackEnd(hub, simulated)
    for number in range(CYCLES):
        asyncio.run(cycle(hub, senders, simulated, back_end, number))
        hub.start()
        check_twin(hub, simulated, back_end)
    asyncio.run(drain(hub, simulated))
    check_events(hub, senders)
    assert not simulated.problems, simulated.problems
    lost = sorted(set(back_end.accepted) - set(simulated.received))
    assert not lost, f"accepted C2D messages that were not delivered: {lost}"
    assert set(simulated.received) <= set(range(back_end.c2d + 1))
    first_seen = list(dict.fromkeys(simulated.received))
    assert first_seen == sorted(first_seen), "C2D messages out of order"
    assert len(back_end.accepted) >= CYCLES * PER_CYCLE["c2d"]
