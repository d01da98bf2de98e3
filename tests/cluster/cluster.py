"""The nodes for the fault campaign: each has its own network, disk and clock. Clients connect through a load balancer."""

import json
import os
import shutil
import subprocess
import time
from pathlib import Path

from balancer import Balancer
from hub import HubFiles
from machine import Machine
from network import Network
from three_nodes import write_token
from waiting import until


class Cluster(HubFiles):
    """A hub whose data is in `directory`. A cluster that starts in the same directory again continues with it.

    It begins with `count` machines, and can grow by `spares`. With more than three, they are in three zones."""

    def __init__(self, directory, *flags, count=3, spares=0, **options):
        self.directory = Path(directory).resolve()
        self.directory.mkdir(parents=True, exist_ok=True)
        self.data = self.directory / "client"
        self.data.mkdir(exist_ok=True)
        self.network = Network(count + spares)
        token = write_token(self.directory)
        self.count = count
        self.all = []
        for number in range(1, count + spares + 1):
            zone = ["--zone", f"zone{number % 3}"] if count + spares > 3 else []
            self.all.append(
                Machine(number, self.network, self.directory, token, *flags, *zone, founders=count, **options)
            )
        # The members of the hub.
        self.machines = [one for one in self.all if one.number <= count or (one.data / "node.json").exists()]
        self.balancer = Balancer(self.directory, self.network.addresses.values())

    def __enter__(self):
        return self.start()

    def __exit__(self, *_):
        self.close()

    def start(self):
        for machine in self.machines:
            machine.start(wait=False)
        self.balancer.start()
        self.until_whole("the cluster starts")
        self.copy_files()
        return self

    def copy_files(self):
        """Copies the files for clients from a node, because a test may take its disk away."""
        for name in ("ca.pem", "hub.env"):
            shutil.copyfile(self.machines[0].data / name, self.data / name)

    def close(self):
        self.network.heal()
        for machine in self.all:
            machine.disk.heal()
            # After SIGTERM, each node would wait some seconds for another one to take its leaders.
            if machine.alive():
                machine.kill()
            machine.disk.unmount()
        self.balancer.stop()
        self.network.close()

    def resize(self, count):
        """Begins to add or remove the machines with the highest numbers, as a Helm upgrade does. Removed nodes keep running."""
        self.command("cluster", "resize", count)
        self.machines = self.all[:count]
        for machine in self.machines:
            machine.heal()

    def status(self):
        """Returns the status that the system leader has."""
        return until(
            lambda: (status := self.leader().status()) and status["hub"] == "ready" and status,
            "the status of the cluster",
        )

    def find_node(self, machine):
        """Returns the entry of a machine in the status, or None."""
        return next((node for node in self.status()["nodes"] if node["id"] == machine.number), None)

    def zone_of(self, machine):
        return [other for other in self.machines if other.number % 3 == machine.number % 3]

    def others(self, machine):
        return [other for other in self.machines if other is not machine]

    def leaders(self, machines=None):
        """Returns the leading machine of each partition, or None, as these machines know it. If they disagree, the highest
        term counts."""
        statuses = [machine.status() for machine in machines or self.machines if machine.alive() and not machine.paused]
        views = [[(one["term"], one["leader"] or 0) for one in status["partitions"]] for status in statuses if status]
        running = {machine.number: machine for machine in self.all if machine.alive()}
        return [running.get(max(partition)[1]) for partition in zip(*filter(None, views))]

    def leader(self, partition=0):
        """Returns the machine that leads a partition, by default the system partition."""
        return until(
            lambda: dict(enumerate(self.leaders())).get(partition),
            lambda: f"a leader of partition {partition}\n{self.tail()}",
        )

    def follower(self, skip=0, partition=0):
        """Returns a machine that does not lead this partition. It may lead others."""
        return self.others(self.leader(partition))[skip]

    def is_replaced(self, machine):
        """Returns whether the other nodes lead all partitions."""
        leaders = self.leaders(self.others(machine))
        return bool(leaders) and None not in leaders and machine not in leaders

    def count_leaders(self):
        """Returns the number of partitions that each machine leads."""
        leaders = self.leaders()
        return [leaders.count(machine) for machine in self.machines]

    def is_balanced(self):
        leaders = self.leaders()
        counts = [leaders.count(machine) for machine in self.machines]
        return bool(leaders) and None not in leaders and max(counts) - min(counts) <= 1

    def until_balanced(self):
        """Waits until each node leads its share. A node that was away gets leaders only after 10 s."""
        until(self.is_balanced, lambda: f"balanced leaders instead of {self.count_leaders()}\n{self.tail()}", 120)

    def problems(self):
        """Returns the reasons why the cluster is not whole: every node is ready and has its files, every partition has a
        leader and all replicas, all nodes agree, and the load balancer accepts clients."""
        found = []
        views = set()
        for machine in self.machines:
            if not machine.alive():
                found.append(f"node {machine.number} does not run")
                continue
            code, text = machine.admin("/health/ready", limit=2)
            if code != 200:
                found.append(f"node {machine.number} is not ready: {code} {text.strip()}")
            status = machine.status()
            if not status:
                found.append(f"node {machine.number} has no status")
                continue
            found += [
                f"node {machine.number} sees node {node['id']} as {node['state']}"
                for node in status["nodes"]
                if node["state"] != "up"
            ]
            found += [
                f"node {machine.number} sees that node {node['id']} cannot reach {node['unreachable']}"
                for node in status["nodes"]
                if node.get("unreachable")
            ]
            found += [
                f"node {machine.number} sees that node {node['id']} has {node[kind]} {kind.replace('_', ' ')}"
                for node in status["nodes"]
                for kind in ("missing_files", "lost_files")
                if node.get(kind)
            ]
            found += [
                f"node {machine.number}: partition {one['name']} has leader {one['leader']}, replicas "
                f"{one['replicas']}, learners {one['learners']}"
                for one in status["partitions"]
                if one["leader"] is None
                or len(one["replicas"]) < min(3, len(self.machines))
                or one["replicas"] != one["wanted"]
                # All other nodes are learners of the system partition.
                or len(one["learners"]) != (0 if one["id"] else len(self.machines) - len(one["replicas"]))
            ]
            found += [
                f"node {machine.number}: partition {one['name']} is changing its replicas"
                for one in status["partitions"]
                if one["changing"]
            ]
            found += [f"node {machine.number} sees the move {move}" for move in status["moves"]["replicas"]]
            views.add(json.dumps([(one["id"], one["leader"]) for one in status["partitions"]]))
        if len(views) > 1:
            found.append("the nodes disagree about the leaders")
        if not self.balancer.ready([machine.number for machine in self.machines]):
            found.append("the load balancer has no node")
        return found

    def until_whole(self, after, limit=300):
        """Waits until the cluster has no problems; returns the seconds."""
        start = time.monotonic()

        def is_whole():
            for machine in self.machines:
                if machine.process is not None and not machine.alive():
                    raise AssertionError(
                        f"{after}: node {machine.number} ended with {machine.process.returncode}\n{machine.tail()}"
                    )
            return not self.problems()

        until(is_whole, lambda: f"the cluster is whole after: {after}\n" + "\n".join(self.problems()[:20]), limit)
        return time.monotonic() - start

    def heal(self):
        """Ends all faults, and starts the nodes that do not run."""
        self.network.heal()
        for machine in self.machines:
            machine.heal()

    def until_connections_last(self):
        """Waits until no connection can end because of an earlier fault. A connection that has lost packets can time out a
        second after the network works again, and the status of the cluster shows that half a second later."""
        time.sleep(2)
        self.until_whole("the timeouts of an earlier fault")

    def command(self, *arguments, machine=None, check=True, limit=120):
        """Runs an `ironhub` command with the files of a client and the admin listener of `machine`, by default the leader of
        the system partition."""
        admin = f"{(machine or self.leader()).address}:9600"
        done = subprocess.run(
            [os.environ["IRONHUB_BIN"], *map(str, arguments)],
            capture_output=True,
            text=True,
            timeout=limit,
            env={**os.environ, "IRONHUB_DATA_DIR": str(self.data), "IRONHUB_ADMIN": admin},
            cwd=self.directory,
            check=False,
        )
        if check:
            assert done.returncode == 0, (
                f"ironhub {' '.join(map(str, arguments))}: {done.returncode}\n{done.stderr}{done.stdout}"
            )
        return done

    def verify(self, check=True, limit=120):
        """Runs `ironhub cluster verify`, which compares the state of all replicas."""
        return self.command("cluster", "verify", "--json", check=check, limit=limit)

    def tail(self, lines=30):
        return "\n".join(
            f"-- node {machine.number} --\n{machine.tail(lines)}" for machine in self.machines if machine.log.exists()
        )
