"""The course of `tests/cluster/double`."""

import json
import time
from functools import partial

import eventhub
from faults import HUB, NODE, Fault
from processors import LANGUAGES, Processor
from run_campaign import Campaign, show
from waiting import until

# By the new number of partitions: the node that is killed in each phase.
VICTIMS = {
    8: lambda cluster, _: cluster.leader(),
    16: lambda cluster, _: cluster.follower(),
    32: lambda cluster, random: random.choice(cluster.machines),
}


class Doubling(Campaign):
    def play(self):
        with self.cluster:
            self.processors = {language: Processor(self.cluster, language) for language in LANGUAGES}
            self.start_clients()
            until(
                lambda: all(one.output.stat().st_size for one in self.processors.values()), "each processor reads", 180
            )
            for count, victim in VICTIMS.items():
                for phase in (self.create, self.wait, self.split):
                    outage = HUB if (count, phase) == (32, self.split) else NODE
                    self.inject(Fault(phase.__name__, "", partial(phase, count), (0.5,), outage), choose=victim)
            self.stop_clients()
            self.check_registry()
            self.check_processors()
            return self.report(*self.check())

    def until_phase(self, condition, description):
        until(
            lambda: condition(self.cluster.status()["doubling"] or {}),
            lambda: f"{description}: {self.cluster.status()['doubling']}",
            400,
        )

    def create(self, count, cluster, machine, _random):
        assert cluster.registry.request("POST", f"/cluster/double/{count}").status == 200
        self.until_phase(lambda doubling: doubling.get("phase") == "creating", "the creation")
        machine.kill()
        return f"to {count}: kill -9 of node {machine.number} while the partitions are created"

    def wait(self, count, _cluster, machine, _random):
        def names_python(doubling):
            return "python" in [unread["consumer_group"] for unread in doubling.get("unread", [])]

        self.until_phase(names_python, "the hub names the consumer that finds no new partitions")
        machine.kill()
        return f"to {count}: kill -9 of node {machine.number} while the hub waits for consumers"

    def split(self, count, cluster, machine, random):
        assert cluster.status()["doubling"]["phase"] == "waiting", "the hub has not waited for the processor in Python"
        # These two SDKs ask for the partitions only at their start.
        for language in ("python", "java"):
            self.processors[language].stop()
            self.processors[language].start()
        kills, split = 0, -1
        while True:
            self.until_phase(
                lambda now, last=split: not now or now["phase"] == "splitting" and now["split"] > last, "a split"
            )
            if not (doubling := cluster.status()["doubling"]):
                break
            split = doubling["split"]
            time.sleep(random.uniform(0, 0.3))
            for one in cluster.machines if count == 32 and kills == 1 else [machine]:
                one.cut_power() if kills % 2 else one.kill()
            kills += 1
            cluster.heal()
            until(lambda: all(one.ready() for one in cluster.machines), "all nodes are ready", 120)
        assert kills, "the doubling has ended before the first kill"
        cluster.command("partition", "double", "--to", count)
        return f"to {count}: {kills} kills and power cuts of node {machine.number} during the splits"

    def check_registry(self):
        registry = self.cluster.registry
        ids, headers = [], {}
        while None not in headers.values():
            page = registry.request("POST", "/devices/query", {"query": "SELECT deviceId FROM devices"}, headers)
            ids += [row["deviceId"] for row in page.json]
            headers = {"x-ms-continuation": page.headers.get("x-ms-continuation") or None}
        counted = registry.request("GET", "/statistics/devices").json["totalDeviceCount"]
        assert len(ids) == len(set(ids)) == counted, "a device is doubled or not counted"
        assert json.loads((self.cluster.directory / "devices.json").read_text()).keys() <= set(ids), "a device is lost"

    def check_processors(self):
        last = eventhub.last_numbers(self.cluster)
        assert len(last) == 32
        for language, one in self.processors.items():
            until(
                lambda one=one: time.sleep(1) or not one.count_missing(last),
                f"the processor in {language} reads every event",
                400,
            )
            show(f"the processor in {language} has read all {sum(last.values()) + len(last)} events")
            one.stop()
