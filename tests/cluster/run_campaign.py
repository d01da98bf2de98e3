"""The course of a fault campaign: load, faults, checks and report."""

import contextlib
import json
import random
import signal
import sys
import time
from collections import Counter
from itertools import takewhile

from check import check_all
from clients import Clients
from cluster import Cluster
from faults import CONTACT, FAULTS, HUB, NODE, ZONE, choose
from shares import check_balance, check_shares, is_spread, take_sample
from waiting import until

# The share of the faults that last long, for example until a node without a majority closes its clients.
LONG_SHARE = 0.06
# So short that the nodes cut their logs between restarts, and that a node that was away may need snapshots.
LOG_BYTES = 1 << 20
# The limit of a node in a container of 1 GiB, which is the default of the chart.
MEMORY_BYTES = 819 << 20


class Campaign:
    """Its state is in `directory`, so that it can continue. With `balanced`, each fault waits for balanced leaders."""

    def __init__(self, directory, seed=None, scale=1.0, partitions=8, largest_file=0, balanced=False, **size):
        limits = ("--limits-log-bytes", str(LOG_BYTES), "--limits-memory-bytes", str(MEMORY_BYTES))
        self.cluster = Cluster(directory, "--hub-partitions", str(partitions), *limits, **size)
        self.file = self.cluster.directory / "campaign.json"
        self.state = json.loads(self.file.read_text()) if self.file.exists() else {"runs": 0, "faults": []}
        self.state["runs"] += 1
        self.random = random.Random(seed)
        self.scale = scale
        self.largest_file = largest_file
        self.balanced = balanced
        self.clients = None
        self.has_topics = True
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
            found, details = self.check()
        return self.report(problems + found, details)

    def inject_all(self, kinds, faults):
        """Returns the problems."""
        try:
            self.start_clients()
            while len(self.state["faults"]) < faults and not self.interrupted:
                self.inject(self.next_kind(kinds), self.random.random() < LONG_SHARE, faults)
        except AssertionError as error:
            return [str(error)]
        finally:
            self.stop_clients()
        return []

    def start_clients(self):
        self.clients = Clients(self.cluster, self.state["runs"], self.scale, self.largest_file)
        self.clients.start()
        if self.has_topics:
            self.clients.start_topics()
        self.clients.until_served("the start")

    def stop_clients(self):
        """Lets all clients finish their requests."""
        if self.clients:
            self.clients.stop()
            self.clients = None

    def next_kind(self, kinds):
        """Returns one of the kinds that were injected least often for their weight. Each kind comes once before any repeats."""
        counts = Counter(fault["kind"] for fault in self.state["faults"])
        turns = {kind: counts[kind] and (counts[kind] + self.random.random()) / FAULTS[kind].weight for kind in kinds}
        return FAULTS[min(self.random.sample(kinds, len(kinds)), key=turns.get)]

    def wait_for_shares(self):
        """Returns the leaders and connections of the nodes. A node that was away gets leaders only after 10 s, so this waits
        for the balancer only if a node would otherwise lead less than three quarters of its share on average."""

        def sample():
            found = take_sample(self.cluster)
            is_enough = not self.balanced and is_spread([*self.state["faults"], found])
            return (is_enough or not check_balance(found["leaders"])) and found

        return until(sample, lambda: f"balanced leaders instead of {self.cluster.count_leaders()}", 120)

    def inject(self, fault, is_long=False, faults=0, choose=choose):
        """Injects a fault, ends it, and waits until the cluster is whole and serves all devices. `faults` is the total for the
        progress bar. `choose` returns the machine."""
        shares = self.wait_for_shares()
        machine = choose(self.cluster, self.random)
        stopped = {NODE: [machine], HUB: self.cluster.machines}.get(fault.outage, [])
        isolated = {CONTACT: [machine], ZONE: self.cluster.zone_of(machine)}.get(fault.outage, [])
        record = {
            "kind": fault.name,
            "description": fault.name,
            "run": self.state["runs"],
            "start": self.clients.now(),
            **shares,
            "stopped": [one.number for one in stopped],
            "isolated": [one.number for one in isolated],
        }
        damaged = {one: one.count_rebuilds() for one in self.cluster.machines if self.has_flipped_bit(one)}
        try:
            if fault.stops_clients:
                self.clients.stop()
            description = record["description"] = fault.inject(self.cluster, machine, self.random)
            show(description, len(self.state["faults"]) + 1, faults)
            if fault.recovery:
                fault.recovery(self.clients, machine, description)
            time.sleep(fault.seconds[is_long] * self.random.uniform(0.8, 1.2))
            self.cluster.heal()
            self.cluster.until_whole(description)
            record["whole"] = self.clients.now()
            if fault.stops_clients:
                self.state["runs"] += 1
                self.save()
                self.start_clients()
            if fault.name in ("flipped-bit", "damaged-file"):
                # The hub may find the damage hours later. Until then, the loss of another disk would be a second fault.
                until(lambda: self.cluster.verify(check=False).returncode == 0, "all replicas are equal", 300)
                self.cluster.until_whole("the comparison of all replicas")
            self.clients.until_served(description)
            self.check_logs(description)
            peaks = [one.measure_memory() for one in self.cluster.machines]
            assert max(peaks) <= MEMORY_BYTES, f"the nodes have used {peaks} bytes of memory after: {description}"
        except AssertionError as error:
            record["problem"] = str(error)
            self.cluster.heal()
            raise
        finally:
            record["end"] = self.clients.now()
            record.setdefault("whole", record["end"])
            record["rebuilt"] = [one.number for one, rebuilds in damaged.items() if one.count_rebuilds() > rebuilds]
            self.state["faults"].append(record)
            self.save()

    def check_logs(self, after):
        """The limit is exceeded by the writes since the last flush, and because the log is deleted in whole segments."""

        def measure():
            return [machine.measure_log() for machine in self.cluster.machines]

        until(
            lambda: max(measure()) <= 2 * LOG_BYTES,
            lambda: f"short logs instead of {measure()} bytes after: {after}",
            90,
        )

    def has_flipped_bit(self, machine):
        """Returns whether a bit was flipped on this node since its last rebuild. A compaction may reach the bit minutes later,
        and the node then restarts as it should."""
        faults = takewhile(lambda fault: machine.number not in fault.get("rebuilt", []), reversed(self.state["faults"]))
        return any(fault["kind"] == "flipped-bit" and machine.number in fault["stopped"] for fault in faults)

    def check(self):
        """Returns (problems, details) for the faults and requests of all runs."""
        faults = self.state["faults"]
        problems, details = check_all(self.cluster, faults)
        found, details["shares"] = check_shares(faults)
        with contextlib.suppress(AssertionError):
            self.cluster.until_balanced()
        details["leaders"] = self.cluster.count_leaders()
        problems += (
            [fault["problem"] for fault in faults if "problem" in fault] + found + check_balance(details["leaders"])
        )
        return problems, details

    def report(self, problems, details):
        faults = self.state["faults"]
        problems = list(dict.fromkeys(problems))
        report = {
            "passed": not problems,
            "problems": problems,
            "runs": self.state["runs"],
            "total": len(faults),
            "faults": dict(Counter(fault["kind"] for fault in faults).most_common()),
            **details,
        }
        (self.cluster.directory / "report.json").write_text(json.dumps(report, indent=1))
        return report


def summary(report):
    """Returns the report as text."""
    lines = [
        f"{report['total']} faults in {report['runs']} runs: "
        + ", ".join(f"{count} {kind}" for kind, count in report["faults"].items())
    ]
    lines += [
        f"{op}: " + ", ".join(f"{number} {outcome}" for outcome, number in outcomes.items())
        for op, outcomes in report["requests"].items()
    ]
    lines += [
        f"files: {report['files']['bytes'] / 1e6:.0f} MB uploaded, the largest with {report['files']['largest'] / 1e6:.0f} MB"
    ]
    lines += [
        f"{kind}: devices on working nodes waited {times['median']} s for an acknowledgement, at most {times['maximum']} s"
        for kind, times in report["waits"].items()
    ]
    lines += ["checked on free topics: " + ", ".join(f"{count} {kind}" for kind, count in report["topics"].items())]
    shares, connections = report["shares"], report["connections"]
    lines += [
        f"node {number}: {leaders:.0%} of the leaders and {connected:.0%} of the connections on average, {last} leaders at the end"
        for number, (leaders, connected, last) in enumerate(
            zip(shares["leaders"], shares["connections"], report["leaders"]), 1
        )
    ]
    lines += [
        f"{shares['spread_faults']} faults began while each node led at least three quarters of its share",
        f"{connections['devices']} devices were disconnected {connections['closed_by_lost_nodes']} times by lost nodes, and "
        f"{connections['closed_by_working_nodes']} times by working nodes",
    ]
    lines += [f"PROBLEM: {problem}" for problem in report["problems"]]
    return "\n".join([*lines, "passed" if report["passed"] else "FAILED"])


def show(text, number=0, total=0):
    """Shows the progress: a bar on a terminal, otherwise lines."""
    if total:
        filled = 20 * number // total
        text = f"[{'#' * filled}{'.' * (20 - filled)}] {number}/{total} {text}"
    if sys.stderr.isatty():
        print(f"\r\033[K{text}", end="", file=sys.stderr, flush=True)
    else:
        print(time.strftime("%H:%M:%S"), text, file=sys.stderr, flush=True)
