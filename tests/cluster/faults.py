"""The faults of the campaign. Each function injects one at `machine`, and returns its description. `Cluster.heal` ends all of
them."""

import time
from dataclasses import dataclass
from typing import Callable

from disk import flip_byte, list_files
from waiting import until

MIB = 1 << 20
MINUTES, HOURS, DAYS = 5 * 60, 5 * 3600, 2 * 24 * 3600
# The node may lose its contact with the majority; so may all nodes of its zone; the node stops; any node may stop.
CONTACT, ZONE, NODE, HUB = "contact", "zone", "node", "hub"


@dataclass(frozen=True)
class Fault:
    """The fault lasts until `recovery` returns, and then for the first or, now and then, for the second of `seconds`. Only an
    `outage` permits a node to disconnect devices. A campaign injects each kind in proportion to its `weight`. With
    `stops_clients`, all clients finish their requests before the fault, and start again after it. It needs a hub that begins
    with one of the numbers in `nodes`."""

    name: str
    about: str
    inject: Callable
    seconds: tuple
    outage: str | None = None
    recovery: Callable | None = None
    weight: int = 1
    stops_clients: bool = False
    nodes: tuple = (3, 5)


FAULTS = {}


def fault(name, about, short, long, **options):
    def register(inject):
        FAULTS[name] = Fault(name, about, inject, (short, long), **options)
        return inject

    return register


def list_kinds(nodes):
    return [name for name, kind in FAULTS.items() if nodes in kind.nodes]


def until_replaced(clients, machine, description):
    until(lambda: clients.cluster.is_replaced(machine), f"the other nodes lead all partitions after: {description}")


def until_served(clients, _machine, description):
    clients.until_served(description)


def choose(cluster, random):
    """Returns the leader of a random partition, or one time in five any node."""
    return (
        random.choice(cluster.machines)
        if random.random() < 1 / 5
        else cluster.leader(random.randrange(len(cluster.leaders())))
    )


@fault("kill", "kill -9 of a node", 0.2, 12, outage=NODE, recovery=until_replaced, weight=6)
def kill(cluster, machine, random):
    machine.kill()
    return f"kill -9 of node {machine.number}"


@fault("restart", "kill -9 of a node that starts again at once", 0, 0, outage=NODE, weight=3)
def restart(cluster, machine, random):
    machine.kill()
    return f"restart of node {machine.number} after kill -9"


@fault("stop", "SIGTERM to a node", 0, 4, outage=NODE, weight=2)
def stop(cluster, machine, random):
    code = machine.terminate()
    assert code == 0, f"node {machine.number} ended with {code} after SIGTERM\n{machine.tail()}"
    return f"SIGTERM to node {machine.number}"


@fault("transfer", "planned transfer of the leader of one partition", 0, 0, weight=24)
def transfer(cluster, machine, random):
    # The balancer leaves a transferred partition where it is. With more than the share of a node, it could not balance the others.
    partition = random.randrange(max(1, len(cluster.leaders()) // len(cluster.all)))
    voters = cluster.status()["partitions"][partition]["replicas"]
    target = random.choice([one for one in cluster.others(cluster.leader(partition)) if one.number in voters])
    # A node that has not caught up yet is refused.
    until(
        lambda: cluster.command("partition", "transfer", partition, "--to", target.number, check=False).returncode == 0,
        f"a transfer of partition {partition} to node {target.number}",
    )
    return f"transfer of partition {partition} to node {target.number}"


@fault("drain", "planned transfer of all leaders of a node", 0, 0, weight=4)
def drain(cluster, machine, random):
    # A node that is not connected is refused.
    cluster.until_connections_last()
    cluster.command("node", "drain", machine.number, "--wait")
    cluster.command("node", "undrain", machine.number)
    return f"node {machine.number} is drained"


def cut_link(cluster, machine, random):
    """Cuts the link to another node, in one direction or in both."""
    first, second = random.sample([machine.number, random.choice(cluster.others(machine)).number], 2)
    cluster.network.cut(first, second)
    if random.random() < 1 / 3:
        return f"node {second} receives nothing from node {first}"
    cluster.network.cut(second, first)
    return f"the link between nodes {first} and {second} is cut"


fault(
    "link", "two nodes reach only the third, until all devices are served again", 0, 12, recovery=until_served, weight=4
)(cut_link)
fault("link-brief", "two nodes reach only the third for a moment", 0.7, 2.5, weight=12)(cut_link)


@fault("link-reset", "the connections between two nodes are reset", 0.2, 2, weight=16)
def link_reset(cluster, machine, random):
    other = random.choice(cluster.others(machine))
    cluster.network.reset(machine.number, other.number)
    return f"the connections between nodes {machine.number} and {other.number} are reset"


@fault(
    "pause", "a node stands still, with open connections", 0.2, 13, outage=CONTACT, recovery=until_replaced, weight=5
)
def pause(cluster, machine, random):
    machine.pause()
    return f"node {machine.number} stands still"


@fault(
    "partition",
    "a node is cut from the other nodes, but not from its clients",
    0.2,
    13,
    outage=CONTACT,
    recovery=until_replaced,
    weight=4,
)
def partition(cluster, machine, random):
    cluster.network.isolate(machine.number)
    return f"node {machine.number} is cut from the other nodes, but not from its clients"


@fault(
    "one-way",
    "a node receives nothing from the other nodes, or they receive nothing from it",
    0.2,
    13,
    outage=CONTACT,
    recovery=until_replaced,
    weight=3,
)
def one_way(cluster, machine, random):
    sends = random.random() < 0.5
    for other in cluster.others(machine):
        pair = (machine.number, other.number)
        cluster.network.cut(*(pair if sends else reversed(pair)))
    return f"the other nodes {'receive' if sends else 'send'} nothing {'from' if sends else 'to'} node {machine.number}"


@fault("black-hole", "all packets of a node are dropped", 0.2, 13, outage=CONTACT, recovery=until_replaced, weight=3)
def black_hole(cluster, machine, random):
    cluster.network.black_hole(machine.number)
    return f"all packets of node {machine.number} are dropped"


@fault("flapping", "the link of a node fails again and again", 4, 10, outage=CONTACT)
def flapping(cluster, machine, random):
    cluster.network.flap(machine.number, random.uniform(0.3, 1.5), random.uniform(0.3, 1.5))
    return f"the link of node {machine.number} fails again and again"


@fault("loss", "a node loses 5 to 40 % of its packets", 3, 10, outage=CONTACT)
def loss(cluster, machine, random):
    share = random.choice([0.05, 0.2, 0.4])
    cluster.network.lose(machine.number, share)
    return f"node {machine.number} loses {share:.0%} of its packets"


@fault("delay", "the round trip between a node and the others takes 20 to 160 ms", 3, 10, weight=3)
def delay(cluster, machine, random):
    seconds = random.choice([0.01, 0.04, 0.08])
    cluster.network.delay(machine.number, seconds)
    return f"the round trip between node {machine.number} and the others takes {2000 * seconds:.0f} ms"


@fault(
    "mtu",
    "large packets are lost between a node and the others, in one direction or in both",
    0.2,
    13,
    outage=CONTACT,
    recovery=until_replaced,
    weight=2,
)
def mtu(cluster, machine, random):
    directions = random.choice([["from"], ["to"], ["from", "to"]])
    for other in cluster.others(machine):
        if "from" in directions:
            cluster.network.lose_large_packets(machine.number, other.number)
        if "to" in directions:
            cluster.network.lose_large_packets(other.number, machine.number)
    witness = cluster.others(machine)[0]
    link = f"the link from node {witness.number} to node {machine.number} loses large packets"
    until(
        lambda: link in cluster.command("cluster", "status", machine=witness, check=False).stderr,
        f"the status says: {link}",
    )
    return f"large packets {' and '.join(directions)} node {machine.number} are lost"


@fault("new-addresses", "one, two or all nodes start with other addresses", 0, 0, outage=HUB, weight=2)
def new_addresses(cluster, machine, random):
    machines = [machine, *random.sample(cluster.others(machine), random.randint(0, 2))]
    for one in machines:
        one.kill()
        former, first = one.advertised, one.address
        for node in cluster.all:
            node.replace_address(former, cluster.network.spares[one.number] if former == first else first)
    return f"nodes {[one.number for one in machines]} start with the addresses {', '.join(one.advertised for one in machines)}"


@fault(
    "power-cut",
    "kill -9 of a node, and loss of all data that was not synced",
    0.2,
    5,
    outage=NODE,
    recovery=until_replaced,
    weight=2,
)
def power_cut(cluster, machine, random):
    machine.cut_power()
    return f"power cut of node {machine.number}"


@fault("power-cut-all", "the same for all nodes at once", 0, 3, outage=HUB)
def power_cut_all(cluster, machine, random):
    # All stand still first: no node may acknowledge anything after another one has lost its data.
    for one in cluster.machines:
        one.pause()
    for one in cluster.machines:
        one.cut_power()
    return "power cut of all nodes"


@fault("full-disk", "no space on a node's disk", 4, 10)
def full_disk(cluster, machine, random):
    machine.disk.fill(leave=random.choice([0, 4 * MIB]))
    return f"the disk of node {machine.number} is full"


@fault("full-disk-at-start", "a node starts on a full disk", 1, 6, outage=NODE)
def full_disk_at_start(cluster, machine, random):
    machine.kill()
    machine.disk.fill(leave=0)
    machine.start(wait=False)
    until(lambda: not machine.alive() or machine.status(), f"node {machine.number} starts on a full disk")
    assert machine.alive(), f"node {machine.number} does not start on a full disk\n{machine.tail()}"
    return f"node {machine.number} starts on a full disk"


@fault("backup", "a backup goes to the disk of a node", 0, 0)
def backup(cluster, machine, random):
    cluster.command("backup", "create", f"{machine.disk.place}/backups/", "--keep", 1, limit=600)
    return f"a backup goes to the disk of node {machine.number}"


@fault("restore", "all disks are lost after a backup, which is then restored", 0, 0, outage=HUB, stops_clients=True)
def restore(cluster, machine, random):
    file = cluster.directory / "hub.backup"
    cluster.command("backup", "create", file, limit=600)
    for one in cluster.all:
        # A removed node would wait for a hub that knows it.
        if one.alive():
            one.lose_disk()
    cluster.command("backup", "restore", file, "--data-dir", cluster.machines[0].data, machine=machine, limit=600)
    file.unlink()
    return "the hub is restored from a backup"


@fault("slow-disk", "each write of a node takes up to 0.8 s", 5, 10)
def slow_disk(cluster, machine, random):
    machine.disk.slow_down(random.uniform(0.1, 0.8))
    return f"the disk of node {machine.number} is slow"


@fault("hanging-disk", "a node's disk does not respond", 5, 10)
def hanging_disk(cluster, machine, random):
    machine.disk.freeze()
    return f"the disk of node {machine.number} does not respond"


@fault("slow-bridge", "two nodes reach only the third, whose disk is slow", 0, 6, recovery=until_served, nodes=(3,))
def slow_bridge(cluster, machine, random):
    machine.disk.slow_down(0.3)
    until(lambda: not cluster.count_leaders()[machine.number - 1], f"node {machine.number} hands its leaders over")
    first, second = (other.number for other in cluster.others(machine))
    cluster.network.cut(first, second)
    cluster.network.cut(second, first)
    until(lambda: cluster.count_leaders()[machine.number - 1], f"node {machine.number} leads again")
    return f"the link between nodes {first} and {second} is cut, and the disk of node {machine.number} is slow"


@fault("lost-disk", "a node continues with an empty disk", 0, 4, outage=NODE)
def lost_disk(cluster, machine, random):
    machine.lose_disk()
    return f"the disk of node {machine.number} is replaced by an empty one"


def choose_file(machine, random):
    """Returns a file of the log, the state or the events of a node. Each of the three is equally likely."""
    folders = [sorted((machine.data / name).iterdir()) for name in ("log", "state", "events")]
    folders = [[file for file in files if file.is_file() and file.stat().st_size] for files in folders]
    return random.choice(random.choice([files for files in folders if files]))


def stop_ahead_of_another(cluster, machine, random):
    """Kills a node when it has confirmed writes that another node lacks. Returns that node, which is down too."""
    behind = random.choice(cluster.others(machine))
    behind.kill()
    until(lambda: cluster.is_replaced(behind), f"the other nodes lead all partitions without node {behind.number}")
    time.sleep(random.uniform(1, 3))
    machine.kill()
    return behind


@fault("truncated-file", "a file of a node loses its end while another node is behind", 0, 4, outage=HUB)
def truncated_file(cluster, machine, random):
    behind = stop_ahead_of_another(cluster, machine, random)
    file = choose_file(machine, random)
    data = file.read_bytes()
    length = random.randrange(len(data.rstrip(b"\0")) or 1)
    is_zeroed = random.random() < 0.5
    file.write_bytes(data[:length].ljust(len(data) if is_zeroed else 0, b"\0"))
    what = "is zeroed from" if is_zeroed else "is cut at"
    return (
        f"{file.parent.name}/{file.name} of node {machine.number} {what} byte {length}; node {behind.number} is behind"
    )


@fault("old-file", "a file of a node is set back to an older copy while another node is behind", 0, 4, outage=HUB)
def old_file(cluster, machine, random):
    machine.pause()
    file = choose_file(machine, random)
    data = file.read_bytes()
    machine.resume()
    behind = stop_ahead_of_another(cluster, machine, random)
    file.write_bytes(data)
    return f"{file.parent.name}/{file.name} of node {machine.number} is set back; node {behind.number} is behind"


@fault("flipped-bit", "one bit changes in a file of a node that is down", 0, 4, outage=NODE)
def flipped_bit(cluster, machine, random):
    machine.kill()
    file = choose_file(machine, random)
    data = bytearray(file.read_bytes())
    bit = random.randrange(8)
    # The rest of a segment of the log is empty.
    place = random.randrange(len(data.rstrip(b"\0")) or 1)
    data[place] ^= 1 << bit
    file.write_bytes(data)
    return f"bit {bit} changes in byte {place} of {file.parent.name}/{file.name} of node {machine.number}"


@fault("damaged-file", "one byte changes in the copy of an uploaded file on a running node", 0.5, 2)
def damaged_file(cluster, machine, random):

    def damage():
        try:
            file = random.choice(list_files(machine))
            place = random.randrange(file.stat().st_size)
            flip_byte(file, place)
        except (IndexError, FileNotFoundError):
            return None  # there is no file yet, or the node has just deleted it
        return f"byte {place} changes in file {file.name} of node {machine.number}"

    return until(damage, f"node {machine.number} stores an uploaded file")


@fault("lost-files", "a node continues without some of its files", 0, 4, outage=NODE)
def lost_files(cluster, machine, random):
    names = sorted(path.name for path in machine.data.iterdir())
    lost = random.sample(names, random.randint(1, len(names)))
    machine.lose_files(lost)
    return f"node {machine.number} loses {', '.join(lost)}"


@fault("clock-minutes", "the clock of one node or of all is five minutes off", 2, 8)
def clock_minutes(cluster, machine, random):
    machines = random.choice([[machine], cluster.machines])
    seconds = random.choice([-MINUTES, MINUTES])
    for one in machines:
        one.clock.set(seconds)
    return f"the clocks of nodes {[one.number for one in machines]} are off by {seconds} s"


@fault("clock-days", "a node's clock jumps by two days", 2, 8)
def clock_days(cluster, machine, random):
    seconds = random.choice([-DAYS, DAYS])
    machine.clock.set(seconds)
    return f"the clock of node {machine.number} jumps by {seconds} s"


@fault(
    "changed-replicas",
    "all nodes are killed when the replicas of a new disk are complete; one returns late, or with an empty disk",
    1,
    5,
    outage=HUB,
)
def changed_replicas(cluster, machine, random):
    last = random.choice(cluster.others(machine))
    machine.lose_disk()
    machine.start(wait=False)
    cluster.until_whole(f"an empty disk of node {machine.number}")
    for other in cluster.machines:
        other.kill()
    is_lost = random.random() < 0.5
    if is_lost:
        last.lose_disk()
    for other in cluster.others(last):
        other.start(wait=False)
    # Any two of three nodes carry on.
    until(lambda: cluster.is_replaced(last), "two nodes lead all partitions")
    return f"kill -9 of all nodes after new replicas on node {machine.number}; node {last.number} returns {'empty' if is_lost else 'late'}"


@fault("old-disk", "a node's disk is set back to an older copy", 0, 4, outage=NODE)
def old_disk(cluster, machine, random):
    machine.kill()
    machine.disk.copy()
    machine.start(wait=False)
    cluster.until_whole(f"a copy of the disk of node {machine.number}")
    time.sleep(random.uniform(2, 4))
    machine.kill()
    machine.disk.set_back()
    return f"the disk of node {machine.number} is set back to an older copy"


# A node that has seen the lost writes keeps running. Without one, no protocol could keep them.
@fault("old-disk-ahead", "a node's disk is set back to an older copy while another node is behind", 0, 4, outage=HUB)
def old_disk_ahead(cluster, machine, random):
    machine.kill()
    machine.disk.copy()
    machine.start(wait=False)
    cluster.until_whole(f"a copy of the disk of node {machine.number}")
    behind = stop_ahead_of_another(cluster, machine, random)
    machine.disk.set_back()
    return f"the disk of node {machine.number} is set back to an older copy; node {behind.number} is behind"


@fault("clocks-at-start", "nodes start with a wrong clock", 3, 8, outage=HUB)
def clocks_at_start(cluster, machine, random):
    machines = [machine, *random.sample(cluster.others(machine), random.randint(0, 2))]
    seconds = random.choice([-MINUTES, MINUTES, -HOURS, HOURS, -DAYS, DAYS, 60 - time.time()])
    for one in machines:
        one.kill()
        one.clock.set(seconds)
    for one in machines:
        one.start(wait=False)
    return f"nodes {[one.number for one in machines]} start with clocks that are off by {seconds:.0f} s"


def draw_size(cluster, random):
    return random.choice(
        [count for count in range(cluster.count, len(cluster.all) + 1) if count != len(cluster.machines)]
    )


@fault("resize", "one or two nodes join, or are removed", 0, 0, weight=2, nodes=(5,))
def resize(cluster, machine, random):
    before = len(cluster.machines)
    cluster.resize(draw_size(cluster, random))
    return f"the hub changes from {before} to {len(cluster.machines)} nodes"


@fault("resize-kill", "the same, with kill -9 of a node at a random moment", 0, 4, outage=NODE, weight=3, nodes=(5,))
def resize_kill(cluster, machine, random):
    description = resize(cluster, machine, random)
    time.sleep(random.uniform(0, 6))
    machine.kill()
    time.sleep(random.uniform(0, 2))
    machine.heal()
    return f"{description}, with kill -9 of node {machine.number}"


@fault("removal", "any node is removed, and returns as a new one", 0, 0, outage=NODE, nodes=(5,))
def removal(cluster, machine, random):
    cluster.command("node", "remove", machine.number, limit=300)
    cluster.resize(len(cluster.machines))
    return f"node {machine.number} is removed, and returns as a new node"


@fault("cancelled-moves", "the removal of a node is cancelled while its replicas move", 0, 0, weight=2, nodes=(5,))
def cancelled_moves(cluster, machine, random):
    if len(cluster.machines) == cluster.count:
        cluster.resize(cluster.count + 1)
        cluster.until_whole("a join")
    count = len(cluster.machines)
    cluster.command("cluster", "resize", count - 1)
    time.sleep(random.uniform(0, 2))
    if random.random() < 0.5:
        cluster.command("cluster", "pause-moves")
        time.sleep(1)
    cluster.resize(count)
    cluster.command("cluster", "resume-moves")
    return f"the removal of node {count} is cancelled"


@fault(
    "replacement",
    "a node is down until the others replace it, and returns with its old disk",
    0,
    0,
    outage=NODE,
    nodes=(5,),
)
def replacement(cluster, machine, random):
    cluster.command("hub", "set", "cluster.replace_after_seconds=10")
    machine.kill()
    until(lambda: cluster.find_node(machine)["replicas"] == 0, f"the other nodes replace node {machine.number}", 180)
    machine.heal()
    until(lambda: not cluster.find_node(machine)["replaced"], f"node {machine.number} gets replicas again")
    cluster.command("hub", "set", "cluster.replace_after_seconds=900")
    return f"the other nodes replace node {machine.number}, which then returns"


@fault(
    "zone", "the nodes of a zone reach only each other and their clients", 0.2, 13, outage=ZONE, weight=3, nodes=(5,)
)
def zone(cluster, machine, random):
    inside = cluster.zone_of(machine)
    outside = [one for one in cluster.machines if one not in inside]
    cluster.network.split([one.number for one in inside], [one.number for one in outside])
    until(
        lambda: all(one in outside for one in cluster.leaders(outside) or [None]), "the other zones lead all partitions"
    )
    return f"the zone of nodes {[one.number for one in inside]} is cut off"
