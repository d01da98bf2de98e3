"""Clients of free topics, with MQTT 3.1.1 and 5: publishers, persistent subscribers, shared groups, wills and retained messages.

Each topic is `FOLDER/NAME` and has one publisher at a time, each subscription is `FOLDER/+`, and each payload is a rising number. Each run has
its own folders and client ids. As in load_fleet.py, a line on the standard input starts a roll call.
"""

import asyncio
import contextlib
import itertools
import json
import os
import random
import traceback
from collections import defaultdict
from posixpath import dirname

from history import OK, UNKNOWN
from load import Load
from load_fleet import ROLL_CALL_SECONDS
from mqtt import PINGRESP, PUBLISH, packet, text
from streams import abort
from topic_client import ROAM_SECONDS, V5, V311, Nodes, Session

# The seconds between the rounds of a client.
INTERVAL = 2
OFFLINE_SECONDS, WILL_SECONDS = 6, 4
# A reader waits for this many answered pings, which take 40 s.
RETAINED_PINGS = 20
# For the last messages. The will of a client on a lost node takes 10 s.
END_SECONDS = 50
RETAIN = 1
KEEPERS = ("keeper1", "keeper2")


async def until(condition):
    while not condition():
        await asyncio.sleep(0.05)


class Topics:
    def __init__(self, load, tasks):
        self.load = load
        self.history = load.history
        self.tasks = tasks
        self.nodes = Nodes(load, load.addresses)
        self.homes = itertools.cycle(range(1, len(load.addresses) + 1))
        self.numbers = itertools.count(load.first_number())
        self.root = f"campaign/{load.run}"
        # Has the number of the last run, if that has ended in order.
        self.finished = load.data / "topics-finished"
        self.sessions = {}
        # The QoS of each publisher.
        self.publishers = {}
        # The names of the subscribers by folder, and the numbers that each has yet to get. These only tell when to stop waiting.
        self.subscribers = defaultdict(set)
        self.missing = defaultdict(set)

    def start(self, name, level, stays=False, run=None, **options):
        client_id = f"{name}-{run or self.load.run}"
        session = Session(self.nodes, self.history, client_id, level, next(self.homes) if stays else None, **options)
        session.on_message = lambda _, number: self.missing[session.name].discard(number)
        self.sessions[session] = self.tasks.create_task(session.run())
        return session

    async def subscribe(self, session, folder, qos, kind):
        request = self.history.begin("topic-subscribe", session.name, {"folder": folder, "qos": qos, "kind": kind})
        await session.subscribe(f"$share/{session.name}/{folder}/+" if kind == "shared" else f"{folder}/+", qos)
        self.history.end(request, OK)
        self.subscribers[folder].add(session.name)

    def begin(self, op, topic, qos):
        """Returns the number of a new message, and its request."""
        number = next(self.numbers)
        for name in self.subscribers[dirname(topic)]:
            self.missing[name].add(number)
        return number, self.history.begin(op, topic, {"number": number, "qos": qos})

    async def publish(self, session, topic=None, retain=False):
        topic, qos = topic or f"{self.root}/data/{session.id}", self.publishers[session]
        number, request = self.begin("topic-publish", topic, qos)
        await session.publish(topic, number, qos, retain)
        self.history.end(request, OK)
        return number

    async def send_burst(self, session):
        await asyncio.gather(*(self.publish(session) for _ in range(random.randint(1, 3))))
        await self.load.pause(INTERVAL)

    async def probe(self, session):
        """Subscribes to a folder that no other filter covers. Two clients publish there right after the SUBACK."""
        folder = f"{self.root}/new/{next(self.numbers)}"
        await self.subscribe(session, folder, 2, "new")
        await asyncio.gather(*(self.publish(one, f"{folder}/{one.id}") for one in random.sample([*self.publishers], 2)))
        await until(lambda: not self.missing[session.name])
        await session.unsubscribe(f"{folder}/+")
        await self.load.pause(INTERVAL)

    async def leave_will(self, level, is_persistent):
        """Connects with a will, and cuts the connection. After the loss of a node, the next connection to a persistent session
        causes the will. For the other sessions, the hub must notice the loss by itself."""
        client_id = f"will{level}-{self.load.run}" if is_persistent else f"will-{next(self.numbers)}"
        topic = f"{self.root}/wills/{client_id}"
        number, request = self.begin("topic-will", topic, 2)
        node = random.randint(1, len(self.nodes.addresses))
        options = {"clean": not is_persistent, "will": (topic, number)}
        connection = await self.nodes.connect(client_id, level, node, ROAM_SECONDS, **options)
        self.history.end(request, OK if connection else UNKNOWN)
        if connection:
            await self.load.pause(WILL_SECONDS)
            # In a persistent session, an earlier CONNECT that the client has given up can cause the will before this.
            if not is_persistent:
                self.history.note("topic-cut", topic, node)
            abort(connection.writer)
        else:
            for numbers in self.missing.values():
                numbers.discard(number)
            await self.load.pause(INTERVAL)

    async def retain(self, name):
        """Replaces a retained message, and reads it at once or after a pause."""
        topic = f"{self.root}/retained/{name}"
        await self.publish(random.choice([*self.publishers]), topic, retain=True)
        await self.load.pause(random.choice([0, 2 * INTERVAL]))
        await self.read_retained(topic)
        await self.load.pause(INTERVAL)

    async def read_retained(self, topic):
        """Subscribes with a new session. The result is None if the connection stays open and gets no retained message."""
        request = self.history.begin("topic-retained", topic)
        while True:
            connection = await self.nodes.connect(f"reader-{next(self.numbers)}", V311)
            if not connection:
                continue
            connection.send(packet(0x82, b"\0\1" + text(topic) + b"\1"))
            try:
                while received := await connection.next_packet():
                    kind = received[0] >> 4
                    # An older message of another session can still arrive live.
                    if kind == PUBLISH and received[0] & RETAIN:
                        return self.history.end(request, OK, connection.parse_publish(*received)[2])
                    connection.pongs += kind == PINGRESP
                    if connection.pongs > RETAINED_PINGS:
                        return self.history.end(request, OK, None)
            finally:
                abort(connection.writer)

    async def repeat(self, step, *arguments):
        while not self.load.ended.is_set():
            await step(*arguments)

    async def start_clients(self):
        """Returns the tasks that end with the load."""
        data, subscriptions = f"{self.root}/data", []
        for index, (level, qos) in enumerate([(V311, 2), (V5, 2), (V5, 1)]):
            self.publishers[self.start(f"steady{index}", level, stays=True)] = qos
            self.publishers[self.start(f"roaming{index}", level)] = qos
            online = self.start(f"online{index}", level, stays=True)
            offline = self.start(f"offline{index}", level, offline_seconds=OFFLINE_SECONDS)
            subscriptions += [(online, data, qos, "online"), (offline, data, qos, "offline")]
            if qos == 2:
                subscriptions += [(one, f"{self.root}/wills", qos, "wills") for one in (online, offline)]
        for qos, level in itertools.product((1, 2), (V311, V5)):
            member = self.start(f"member{qos}{level}", level, offline_seconds=INTERVAL)
            member.name = f"group{qos}-{self.load.run}"
            subscriptions.append((member, data, qos, "shared"))
        await asyncio.gather(*(self.subscribe(*one) for one in subscriptions))
        steps = [(self.send_burst, one) for one in self.publishers]
        steps += [(self.retain, name) for name in KEEPERS]
        for level in (V311, V5):
            steps += [(self.probe, self.start(f"probe{level}", level, stays=level == V5))]
            steps += [(self.leave_will, level, is_persistent) for is_persistent in (False, True)]
        return [self.tasks.create_task(self.repeat(*step), name=step[0].__name__) for step in steps]

    async def call_roll(self):
        """Each steady publisher sends a message to each steady subscriber. Returns the clients that the hub does not serve."""
        steady = [one for one in self.sessions if one.node]
        sent = {one: self.tasks.create_task(self.publish(one)) for one in steady if one in self.publishers}
        # A request also reveals a connection that has ended during the fault.
        answers = {one: sent.get(one) or self.tasks.create_task(one.unsubscribe(self.root)) for one in steady}

        def list_unserved():
            silent = [one for one, task in answers.items() if not task.done()]
            return silent or [
                one for one in steady if self.missing[one.name] & {task.result() for task in sent.values()}
            ]

        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(until(lambda: not list_unserved()), ROLL_CALL_SECONDS)
        return [f"{one.id} on node {one.node}" for one in list_unserved()]

    async def finish(self, steps):
        """Waits for all messages, and leaves a session with waiting messages for the next run, which may follow a restore."""
        await asyncio.wait(steps)
        sleeper, folder = self.start("sleeper", V5), f"{self.root}/last"
        await self.subscribe(sleeper, folder, 2, "next_run")
        self.sessions.pop(sleeper).cancel()
        self.subscribers[folder].clear()
        await asyncio.gather(*(self.publish(one, f"{folder}/{one.id}") for one in self.publishers))
        await until(lambda: not any(self.missing.values()))
        self.finished.write_text(str(self.load.run))

    async def run(self):
        steps = await asyncio.wait_for(self.start_clients(), ROLL_CALL_SECONDS)
        if self.finished.exists():
            run = self.finished.read_text()
            self.finished.unlink()
            self.start("sleeper", V5, stays=True, run=run)
            steps += [
                self.tasks.create_task(self.read_retained(f"campaign/{run}/retained/{name}"), name="read_retained")
                for name in KEEPERS
            ]
        while await asyncio.to_thread(self.load.lines.get):
            print(json.dumps(await self.call_roll()), flush=True)
        for session in self.sessions:
            session.offline_seconds = 0
            self.history.note("topic-end", session.name, None)
        try:
            await asyncio.wait_for(self.finish(steps), END_SECONDS)
        except TimeoutError:
            waiting = [step.get_name() for step in steps if not step.done()]
            waiting += [one.id for one in self.sessions if one.answers or self.missing[one.name]]
            self.history.note("topic-error", self.root, f"these still wait for the hub at the end: {waiting}")


async def main():
    load = Load()
    try:
        async with asyncio.TaskGroup() as tasks:
            await Topics(load, tasks).run()
            os._exit(0)
    except ExceptionGroup as errors:
        load.history.note("topic-error", "load_topics.py", repr(errors.exceptions[0]))
        traceback.print_exc()
        # A normal exit would wait for the thread that reads the roll calls.
        os._exit(1)


if __name__ == "__main__":
    asyncio.run(main())
