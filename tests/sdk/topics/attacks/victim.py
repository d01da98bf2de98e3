"""The clients of another account, and a few devices. Their own process keeps the attacker's work out of their times."""

import multiprocessing
import statistics
import time
from collections import defaultdict
from contextlib import contextmanager
from types import SimpleNamespace

from free_topics import PASSWORD
from raw_mqtt5 import Client
from topic_site import PERSISTENT, Site, numbers_of

# Several clients of each kind, so that they are in different partitions.
CLIENTS = 8
SECONDS = 10
PAUSE_SECONDS = 0.02


def use_hub(pipe, address, account, logins):
    """Works for SECONDS, and then sends the seconds that each step took. Ends with an error at a wrong or missing answer."""
    seconds = defaultdict(list)

    @contextmanager
    def timed(step):
        start = time.monotonic()
        yield
        seconds[step].append(time.monotonic() - start)

    def connect(client_id, **options):
        with timed("login"):
            return Client(address).login(client_id, account, PASSWORD, **options)

    def subscribe(client, topic):
        with timed("subscribe"):
            return client.subscribe(topic)

    reader = subscribe(connect("reader"), "victim/live")
    for sleeper in range(CLIENTS):
        subscribe(connect(f"sleeper-{sleeper}", **PERSISTENT), "victim/live").disconnect()
    publishers = [connect(f"publisher-{number}") for number in range(CLIENTS)]
    devices = [Client(address).login(*login) for login in logins]
    pipe.send("ready")
    number, end = 0, time.monotonic() + SECONDS
    while time.monotonic() < end:
        with timed("message"):
            publishers[number % CLIENTS].publish("victim/live", number)
            assert int(reader.next().payload) == number
        with timed("telemetry"):
            devices[number % CLIENTS].publish(f"devices/{logins[number % CLIENTS][0]}/messages/events/")
        visitor = connect(f"visitor-{number}")
        with timed("retain"):
            visitor.publish("victim/retained", number, retain=True)
        with timed("subscribe"):
            assert int(visitor.subscribe("victim/retained").next().payload) == number
        visitor.disconnect()
        number += 1
        time.sleep(PAUSE_SECONDS)
    for sleeper in range(CLIENTS):
        client = connect(f"sleeper-{sleeper}", **PERSISTENT)
        got = numbers_of(client.next() for _ in range(number))
        # MQTT 5.0 §4.6 orders the messages of each publisher. Those of two publishers can pass each other between partitions.
        for publisher in range(CLIENTS):
            own = [one for one in got if one % CLIENTS == publisher]
            assert own == list(range(publisher, number, CLIENTS)), f"sleeper-{sleeper} got {got}"
    pipe.send(dict(seconds))


class Victim:
    def __init__(self, hub):
        site, devices = Site(hub), [hub.device(f"victim-{number}") for number in range(CLIENTS)]
        site.restrict("victim/#")
        logins = [(device.id, device.user, device.token()) for device in devices]
        self.arguments = SimpleNamespace(hostname=hub.hostname, ca=hub.ca), site.name, logins

    @contextmanager
    def working(self):
        """Yields a function that tells whether the victim is done, and prints its times. An attack that continues until then
        turns a delay without an end into a timeout."""
        # A forked process would keep the sockets of the attacker open.
        context = multiprocessing.get_context("spawn")
        pipe, remote = context.Pipe()
        process = context.Process(target=use_hub, args=(remote, *self.arguments))
        process.start()
        remote.close()
        try:
            pipe.recv()
            yield pipe.poll
            times = [
                f"{step} {statistics.median(all) * 1e3:.0f}/{max(all) * 1e3:.0f}" for step, all in pipe.recv().items()
            ]
            print(f"\n    median/longest in ms: {', '.join(times)}")
        except EOFError:
            raise AssertionError("the attack has harmed the victim; its error is above") from None
        finally:
            process.kill()
            process.join()
