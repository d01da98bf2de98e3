"""The course of a fault campaign: load, faults, checks and report."""

import json
import random
import signal
import sys
import time
from collections import Counter

from check import check_all
from clients import Clients
from cluster import Cluster
from faults import FAULTS
from waiting import until

# The load between two faults.
QUIET_SECONDS = 3


class Campaign:
    """Its state is in `directory`, so that it can continue."""

    def __init__(self, directory, seed=None, scale=1.0, partitions=8, largest_file=0):
        self.cluster = Cluster(directory, "--hub-partitions", str(partitions))
        self.file = self.cluster.directory / "campaign.json"
        self.state = json.loads(self.file.read_text()) if self.file.exists() else {"runs": 0, "faults": []}
        self.state["runs"] += 1
        self.random = random.Random(seed)
        self.scale = scale
        self.largest_file = largest_file
        self.clients = None
        self.interrupted = False

    def save(self):
        new = self.file.with_suffix(".new")
        new.write_text(json.dumps(self.state, indent=1))
        new.replace(self.file)

    def interrupt(self, *_):
        # A second Ctrl-C ends the program at once.
        signal.signal(signal.SIGINT, signal.default_int_handler)
        self.interrupted = True

    def run(self, kinds, faults):
        """Injects faults until there are `faults` in all runs; returns the report."""
        self.save()
        signal.signal(signal.SIGINT, self.interrupt)
        signal.signal(signal.SIGTERM, self.interrupt)
        problems = []
        show("starting the nodes")
        with self.cluster:
            if len(self.state["faults"]) < faults:
                problems += self.inject_all(kinds, faults)
            show("checking the requests")
            found, details = check_all(self.cluster, self.state["faults"])
        return self.report(problems + found, details)

    def inject_all(self, kinds, faults):
        """Returns the problems."""
        self.start_clients()
        # The first fault hits a hub with all clients connected.
        time.sleep(10)
        try:
            while len(self.state["faults"]) < faults and not self.interrupted:
                self.inject(self.next_kind(kinds), faults)
        except AssertionError as error:
            return [str(error)]
        finally:
            self.cluster.heal()
            self.stop_clients()
        return []

    def start_clients(self):
        self.clients = Clients(self.cluster, self.state["runs"], self.scale, self.largest_file)
        self.clients.start()

    def stop_clients(self):
        """Lets all clients finish their requests."""
        if self.clients:
            self.clients.stop()
            self.clients = None

    def next_kind(self, kinds):
        """Returns one of the kinds that were injected least often."""
        counts = Counter(fault["kind"] for fault in self.state["faults"])
        fewest = min(counts[kind] for kind in kinds)
        return FAULTS[self.random.choice([kind for kind in kinds if counts[kind] == fewest])]

    def inject(self, fault, faults=0, quiet=QUIET_SECONDS):
        """Injects a fault, ends it after some seconds, and waits until the cluster is whole. `faults` is the total for the
        progress bar."""
        record = {"kind": fault.name, "run": self.state["runs"], "start": self.clients.now()}
        record["description"] = fault.inject(self.cluster, self.random)
        show(record["description"], len(self.state["faults"]) + 1, faults)
        time.sleep(self.random.uniform(*fault.seconds))
        self.cluster.heal()
        record["whole_after"] = round(self.cluster.until_whole(record["description"]), 1)
        if fault.name in ("flipped-bit", "damaged-file"):
            # The hub may find the damage hours later. Until then, the loss of another disk would be a second fault.
            until(lambda: self.cluster.verify(check=False).returncode == 0, "all replicas are equal", 300)
            self.cluster.until_whole("the comparison of all replicas")
        self.clients.check()
        time.sleep(quiet)
        record["end"] = self.clients.now()
        self.state["faults"].append(record)
        self.save()

    def report(self, problems, details):
        faults = self.state["faults"]
        report = {
            "passed": not problems, "problems": problems, "runs": self.state["runs"], "total": len(faults),
            "faults": dict(Counter(fault["kind"] for fault in faults)), **details}
        (self.cluster.directory / "report.json").write_text(json.dumps(report, indent=1))
        return report


def show(text, number=0, total=0):
    """Shows the progress: a bar on a terminal, otherwise lines."""
    if total:
        filled = 20 * number // total
        text = f"[{'#' * filled}{'.' * (20 - filled)}] {number}/{total} {text}"
    if sys.stderr.isatty():
        print(f"\r\033[K{text}", end="", file=sys.stderr, flush=True)
    else:
        print(time.strftime("%H:%M:%S"), text, file=sys.stderr, flush=True)
