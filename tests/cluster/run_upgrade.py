"""The course of `tests/cluster/upgrade`."""

import asyncio
import os
import re
import subprocess

from clients import TOPIC_ACCESS
from faults import FAULTS, NODE, Fault
from run_campaign import Campaign, show
from streams import abort
from topic_client import ACCOUNT, PASSWORD, V5, V311, Nodes


def read_version(program):
    """Returns the major and the minor part."""
    return re.search(r"\d+\.\d+", subprocess.check_output([program, "--version"], text=True))[0]


class Upgrade(Campaign):
    def play(self, old):
        new, cluster = os.environ["IRONHUB_BIN"], self.cluster
        assert read_version(old) != read_version(new), "the programs must have different minor versions"
        for machine in cluster.machines:
            machine.program = old
        first, *others = cluster.machines
        self.has_topics = read_version(old) != "0.1"
        with cluster:
            self.device = cluster.device("mqtt5")
            self.start_clients()
            self.replace(others, new)
            refusal = cluster.command("cluster", "finalize", check=False)
            assert refusal.returncode == 1 and "node 1 runs version" in refusal.stderr, refusal
            # Each version joins the other, loads its snapshots, and leads the system partition.
            for machine in (first, others[0]):
                self.inject(FAULTS["lost-disk"], choose=lambda *_, one=machine: one)
                if machine.number in cluster.status()["partitions"][0]["replicas"]:
                    cluster.command("partition", "transfer", "--name", "system", "--to", machine.number)
                cluster.verify()
            self.replace([first], new)
            assert cluster.status()["version"] == read_version(old)
            self.check_backup(old, is_usable=True)
            self.replace(cluster.machines, old)
            self.replace(cluster.machines, new)
            show(cluster.command("cluster", "finalize").stderr.strip())
            if not self.has_topics:
                self.clients.start_topics()
                self.clients.until_served("the upgrade")
            for machine in cluster.machines:
                assert self.log_in(machine, V5, self.device.user, self.device.token()) == 0
            self.check_backup(old, is_usable=False)
            self.inject(Fault("late-rollback", "", lambda _, one, __: refuse(one, old), (0,), NODE))
            assert cluster.status()["version"] == read_version(new)
            self.stop_clients()
            return self.report(*self.check())

    def replace(self, machines, program):
        def restart(cluster, machine, _random):
            cluster.command("node", "drain", machine.number, "--before-stop", 100)
            assert machine.terminate() == 0
            machine.program = program
            return f"node {machine.number} starts with version {read_version(program)}"

        for machine in machines:
            self.inject(Fault("replacement", "", restart, (0,), NODE), choose=lambda *_, one=machine: one)
            if not self.has_topics:
                for one in self.cluster.machines:
                    self.check_refusals(one)

    def check_refusals(self, machine):
        """A hub that works as version 0.1 refuses accounts, rules and MQTT 5. A new program names the fix."""
        is_new = read_version(machine.program) != "0.1"
        registry = self.cluster.registry
        registry.address, registry.context.check_hostname = machine.address, False
        for path, body in TOPIC_ACCESS.items():
            answer = registry.request("PUT", path, body)
            assert answer.status == (400 if is_new else 404), answer
            assert not is_new or "ironhub cluster finalize" in answer.text, answer
        # "Unsupported protocol version" and "not authorized".
        codes = [
            self.log_in(machine, V5, self.device.user, self.device.token()),
            self.log_in(machine, V311, ACCOUNT, PASSWORD),
        ]
        assert codes == [0x84, 5], f"node {machine.number} answers CONNECT with {codes}"

    def log_in(self, machine, level, user, password):
        """Returns the code of the CONNACK."""

        async def connect():
            connection = await Nodes(self.cluster, [machine.address]).open(1, level)
            code = await connection.log_in(self.device.id, user, password)
            abort(connection.writer)
            return code

        return asyncio.run(connect())

    def check_backup(self, old, is_usable):
        file = self.cluster.directory / f"after-{len(self.state['faults'])}.backup"
        self.cluster.command("backup", "create", file, limit=600)
        done = subprocess.run(
            [old, "backup", "restore", file, "--data-dir", file.with_suffix("")], capture_output=True, check=False
        )
        assert (done.returncode == 0) == is_usable, done.stderr


def refuse(machine, old):
    machine.kill()
    new, machine.program = machine.program, old
    machine.start(wait=False)
    assert machine.process.wait(60) == 1 and "cannot be one of its nodes" in machine.tail(5), machine.tail()
    machine.program = new
    return f"the old program refuses the data of node {machine.number}"
