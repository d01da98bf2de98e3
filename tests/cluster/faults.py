"""The faults of the campaign. Each function injects one and returns its description. `Cluster.heal` ends all of them."""

import time
from dataclasses import dataclass
from typing import Callable

from disk import flip_byte, list_files
from waiting import until

MIB = 1 << 20
MINUTES, HOURS, DAYS = 5 * 60, 5 * 3600, 2 * 24 * 3600


@dataclass(frozen=True)
class Fault:
    """`seconds` is the shortest and longest time until the fault ends."""

    name: str
    about: str
    inject: Callable
    seconds: tuple


FAULTS = {}


def fault(name, about, shortest, longest):
    def register(inject):
        FAULTS[name] = Fault(name, about, inject, (shortest, longest))
        return inject

    return register


def choose(cluster, random):
    """Returns the leading node, or one time in three another one."""
    leader = cluster.leader()
    followers = [machine for machine in cluster.machines if machine is not leader]
    return random.choice(followers) if followers and random.random() < 1 / 3 else leader


@fault("kill", "kill -9 of a node", 2, 6)
def kill(cluster, random):
    machine = choose(cluster, random)
    machine.kill()
    return f"kill -9 of node {machine.number}"


@fault("stop", "SIGTERM to a node", 2, 4)
def stop(cluster, random):
    machine = choose(cluster, random)
    code = machine.terminate()
    assert code == 0, f"node {machine.number} ended with {code} after SIGTERM\n{machine.tail()}"
    return f"SIGTERM to node {machine.number}"


@fault("transfer", "planned transfer of the leaders", 1, 2)
def transfer(cluster, random):
    leader = cluster.leader()
    target = random.choice([machine for machine in cluster.machines if machine is not leader])
    # Clients of the previous leader are just connecting again, and so is this command.
    until(lambda: cluster.command("partition", "transfer", 0, "--to", target.number, check=False).returncode == 0,
          f"a transfer to node {target.number}")
    return f"transfer to node {target.number}"


@fault("pause", "a node stands still, with open connections", 3, 8)
def pause(cluster, random):
    machine = choose(cluster, random)
    machine.pause()
    return f"node {machine.number} stands still"


@fault("partition", "a node is cut from the other nodes, but not from its clients", 4, 12)
def partition(cluster, random):
    machine = choose(cluster, random)
    cluster.network.isolate(machine.number)
    return f"node {machine.number} is cut from the other nodes, but not from its clients"


@fault("one-way", "a node receives nothing from the other nodes, or they receive nothing from it", 4, 10)
def one_way(cluster, random):
    machine = choose(cluster, random)
    sends = random.random() < 0.5
    for other in cluster.machines:
        if other is not machine:
            pair = (machine.number, other.number)
            cluster.network.cut(*(pair if sends else reversed(pair)))
    return f"the other nodes {'receive' if sends else 'send'} nothing {'from' if sends else 'to'} node {machine.number}"


@fault("black-hole", "all packets of the leading node are dropped", 4, 8)
def black_hole(cluster, _random):
    machine = cluster.leader()
    cluster.network.black_hole(machine.number)
    return f"all packets of leading node {machine.number} are dropped"


@fault("flapping", "the link of a node fails again and again", 5, 10)
def flapping(cluster, random):
    machine = choose(cluster, random)
    cluster.network.flap(machine.number, random.uniform(0.3, 1.5), random.uniform(0.3, 1.5))
    return f"the link of node {machine.number} fails again and again"


@fault("loss", "a node loses 5 to 40 % of its packets", 5, 10)
def loss(cluster, random):
    machine = choose(cluster, random)
    share = random.choice([0.05, 0.2, 0.4])
    cluster.network.lose(machine.number, share)
    return f"node {machine.number} loses {share:.0%} of its packets"


@fault("power-cut", "kill -9 of a node, and loss of all data that was not synced", 2, 5)
def power_cut(cluster, random):
    machine = choose(cluster, random)
    machine.cut_power()
    return f"power cut of node {machine.number}"


@fault("power-cut-all", "the same for all nodes at once", 1, 3)
def power_cut_all(cluster, _random):
    # All stand still first: no node may acknowledge anything after another one has lost its data.
    for machine in cluster.machines:
        machine.pause()
    for machine in cluster.machines:
        machine.cut_power()
    return "power cut of all nodes"


@fault("full-disk", "no space on a node's disk", 5, 10)
def full_disk(cluster, random):
    machine = choose(cluster, random)
    machine.disk.fill(leave=random.choice([0, 4 * MIB]))
    return f"the disk of node {machine.number} is full"


@fault("slow-disk", "each write of a node takes up to 0.8 s", 5, 10)
def slow_disk(cluster, random):
    machine = choose(cluster, random)
    machine.disk.slow_down(random.uniform(0.1, 0.8))
    return f"the disk of node {machine.number} is slow"


@fault("hanging-disk", "a node's disk does not respond", 4, 8)
def hanging_disk(cluster, random):
    machine = choose(cluster, random)
    machine.disk.freeze()
    return f"the disk of node {machine.number} does not respond"


@fault("lost-disk", "a node continues with an empty disk", 1, 4)
def lost_disk(cluster, random):
    machine = choose(cluster, random)
    machine.lose_disk()
    return f"the disk of node {machine.number} is replaced by an empty one"


@fault("flipped-bit", "one bit changes in a file of a node that is down", 1, 4)
def flipped_bit(cluster, random):
    machine = choose(cluster, random)
    machine.kill()
    files = sorted(file for folder in ("log", "state") for file in (machine.data / folder).iterdir())
    file = random.choice([file for file in files if file.is_file() and file.stat().st_size])
    data = bytearray(file.read_bytes())
    bit = random.randrange(8)
    # The rest of a segment of the log is empty.
    place = random.randrange(len(data.rstrip(b"\0")) or 1)
    data[place] ^= 1 << bit
    file.write_bytes(data)
    return f"bit {bit} changes in byte {place} of {file.parent.name}/{file.name} of node {machine.number}"


@fault("damaged-file", "one byte changes in the copy of an uploaded file on a running node", 0.5, 2)
def damaged_file(cluster, random):
    machine = choose(cluster, random)

    def damage():
        try:
            file = random.choice(list_files(machine))
            place = random.randrange(file.stat().st_size)
            flip_byte(file, place)
        except (IndexError, FileNotFoundError):
            return None  # there is no file yet, or the node has just deleted it
        return f"byte {place} changes in file {file.name} of node {machine.number}"

    return until(damage, f"node {machine.number} stores an uploaded file")


@fault("lost-files", "a node continues without some of its files", 1, 4)
def lost_files(cluster, random):
    machine = choose(cluster, random)
    names = sorted(path.name for path in machine.data.iterdir())
    lost = random.sample(names, random.randint(1, len(names)))
    machine.lose_files(lost)
    return f"node {machine.number} loses {', '.join(lost)}"


@fault("clock-minutes", "a node's clock is five minutes off", 4, 8)
def clock_minutes(cluster, random):
    machine = choose(cluster, random)
    seconds = random.choice([-MINUTES, MINUTES])
    machine.clock.set(seconds)
    return f"the clock of node {machine.number} is off by {seconds} s"


@fault("clock-days", "a node's clock jumps by two days", 4, 8)
def clock_days(cluster, random):
    machine = choose(cluster, random)
    seconds = random.choice([-DAYS, DAYS])
    machine.clock.set(seconds)
    return f"the clock of node {machine.number} jumps by {seconds} s"


@fault("changed-replicas", "all nodes are killed when the replicas of a new disk are complete; one returns late, or with an empty disk",
       2, 5)
def changed_replicas(cluster, random):
    machine, last = random.sample(cluster.machines, 2)
    machine.lose_disk()
    machine.start(wait=False)
    cluster.until_whole(f"an empty disk of node {machine.number}")
    for other in cluster.machines:
        other.kill()
    is_lost = random.random() < 0.5
    if is_lost:
        last.lose_disk()
    for other in cluster.machines:
        if other is not last:
            other.start(wait=False)
    # Any two of three nodes carry on.
    cluster.leader()
    return f"kill -9 of all nodes after new replicas on node {machine.number}; node {last.number} returns {'empty' if is_lost else 'late'}"


@fault("old-disk", "a node's disk is set back to an older copy", 1, 4)
def old_disk(cluster, random):
    machine = choose(cluster, random)
    machine.kill()
    machine.disk.copy()
    machine.start(wait=False)
    cluster.until_whole(f"a copy of the disk of node {machine.number}")
    time.sleep(random.uniform(2, 10))
    machine.kill()
    machine.disk.set_back()
    return f"the disk of node {machine.number} is set back to an older copy"


@fault("clocks-at-start", "nodes start with a wrong clock", 4, 8)
def clocks_at_start(cluster, random):
    machines = random.sample(cluster.machines, random.randint(1, len(cluster.machines)))
    seconds = random.choice([-HOURS, HOURS, -DAYS, DAYS, 60 - time.time()])
    for machine in machines:
        machine.kill()
        machine.clock.set(seconds)
    for machine in machines:
        machine.start(wait=False)
    return f"nodes {[machine.number for machine in machines]} start with clocks that are off by {seconds:.0f} s"
