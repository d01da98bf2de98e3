"""A network for each node, joined by routes, with faults that the nodes notice only by missing packets."""

import subprocess
import threading
from pathlib import Path

from delay import DEVICE, DelayDevice
from waiting import until

# The address of the tests, the load balancer and the clients.
CLIENTS = "10.0.0.254"
# The routing table for delayed packets.
DELAYED = 100


def run(*command):
    done = subprocess.run([str(part) for part in command], capture_output=True, text=True, check=False)
    assert done.returncode == 0, f"{' '.join(map(str, command))}: {done.stderr.strip()}"


class Network:
    """Routes packets between the namespaces of the nodes. Node N has the address 10.0.0.N, and 10.0.1.N as a spare one."""

    def __init__(self, count):
        Path("/proc/sys/net/ipv4/ip_forward").write_text("1")
        run("ip", "link", "set", "lo", "up")
        run("ip", "address", "add", f"{CLIENTS}/32", "dev", "lo")
        for command in ("-N FAULTS", "-A FORWARD -j FAULTS", "-A INPUT -j FAULTS", "-A OUTPUT -j FAULTS"):
            run("iptables", "-w", *command.split())
        self.addresses = {number: f"10.0.0.{number}" for number in range(1, count + 1)}
        self.spares = {number: f"10.0.1.{number}" for number in self.addresses}
        self.holders = {number: self.connect(number, address) for number, address in self.addresses.items()}
        self.flapping = None
        self.delaying = None

    def connect(self, number, address):
        """Creates the namespace of a node. It exists as long as the returned process."""
        holder = subprocess.Popen(["unshare", "--net", "sleep", "infinity"])
        own = Path("/proc/self/ns/net").readlink()
        until(lambda: Path(f"/proc/{holder.pid}/ns/net").readlink() != own, "a network namespace")
        link = f"node{number}"
        run("ip", "link", "add", link, "type", "veth", "peer", "name", "eth0", "netns", holder.pid)
        run("ip", "link", "set", link, "up")
        run("ip", "route", "add", f"{address}/32", "dev", link, "src", CLIENTS)
        run("ip", "route", "add", f"{self.spares[number]}/32", "dev", link, "src", CLIENTS)
        inside = ("nsenter", f"--net=/proc/{holder.pid}/ns/net", "ip")
        run(*inside, "link", "set", "lo", "up")
        run(*inside, "address", "add", f"{address}/32", "dev", "eth0")
        run(*inside, "address", "add", f"{self.spares[number]}/32", "dev", "eth0")
        run(*inside, "link", "set", "eth0", "up")
        run(*inside, "route", "add", f"{CLIENTS}/32", "dev", "eth0")
        run(*inside, "route", "add", "default", "via", CLIENTS, "src", address)
        return holder

    def prefix(self, number):
        """Returns the command that runs a program in the network of a node."""
        return ("nsenter", f"--net=/proc/{self.holders[number].pid}/ns/net")

    def count_bytes(self):
        """Returns the bytes that the nodes have sent to each other. Packets of clients are not forwarded."""
        rule = subprocess.check_output(["iptables", "-w", "-nvxL", "FORWARD", "1"], text=True)
        return int(rule.split()[1])

    def match(self, number):
        """Returns the pattern of iptables for both addresses of a node, or with None for that of the clients."""
        return CLIENTS if number is None else f"{self.addresses[number]}/255.255.254.255"

    def cut(self, source, target, *conditions):
        """Drops the packets from `source` to `target`: a node's number, or None for the clients."""
        self.drop("-s", self.match(source), "-d", self.match(target), *conditions)

    def lose_large_packets(self, source, target):
        """Drops full packets without an ICMP message, as an overlay network with a wrong MTU does."""
        self.cut(source, target, "-m", "length", "--length", "1451:65535")

    def drop(self, *conditions):
        run("iptables", "-w", "-A", "FAULTS", *conditions, "-j", "DROP")

    def reset(self, first, second):
        """Answers each TCP packet between two nodes with a reset, as a firewall does that has forgotten the connections."""
        for source, target in ((first, second), (second, first)):
            run(
                "iptables",
                "-w",
                "-A",
                "FAULTS",
                "-s",
                self.match(source),
                "-d",
                self.match(target),
                "-p",
                "tcp",
                "-j",
                "REJECT",
                "--reject-with",
                "tcp-reset",
            )

    def isolate(self, number, clients=False):
        """Cuts a node from the other nodes and, with `clients`, from the clients."""
        for other in [*self.addresses, *([None] if clients else [])]:
            if other != number:
                self.cut(number, other)
                self.cut(other, number)

    def split(self, first, second):
        """Cuts all links between two groups of nodes."""
        first, second = (",".join(map(self.match, group)) for group in (first, second))
        self.drop("-s", first, "-d", second)
        self.drop("-s", second, "-d", first)

    def black_hole(self, number):
        """Drops all packets from and to a node, with one rule each so that the moment is the same for all."""
        self.drop("-s", self.match(number))
        self.drop("-d", self.match(number))

    def lose(self, number, share):
        """Drops this share of the packets that a node sends."""
        self.drop("-s", self.match(number), "-m", "statistic", "--mode", "random", "--probability", share)

    def delay(self, number, seconds):
        """Delays the packets between a node and the others, in both directions."""
        self.delaying = DelayDevice(seconds)
        # The packets return through another device than that of their source.
        for device in ("all", DEVICE):
            Path(f"/proc/sys/net/ipv4/conf/{device}/rp_filter").write_text("0")
        run("ip", "link", "set", DEVICE, "txqueuelen", 10_000, "up")
        run("ip", "route", "add", "default", "dev", DEVICE, "table", DELAYED)
        run("ip", "rule", "add", "iif", f"node{number}", "table", DELAYED)
        for other in self.addresses.keys() - {number}:
            for address in (self.addresses[number], self.spares[number]):
                run("ip", "rule", "add", "iif", f"node{other}", "to", address, "table", DELAYED)

    def flap(self, number, down=0.7, up=0.7):
        """Isolates a node again and again, until `heal`."""
        stop = threading.Event()

        def work():
            while not stop.is_set():
                self.isolate(number)
                stop.wait(down)
                run("iptables", "-w", "-F", "FAULTS")
                stop.wait(up)

        thread = threading.Thread(target=work, daemon=True)
        thread.start()
        self.flapping = (stop, thread)

    def heal(self):
        if self.delaying:
            run("ip", "rule", "flush", "table", DELAYED)
            self.delaying.close()
            self.delaying = None
        if self.flapping:
            stop, thread = self.flapping
            stop.set()
            thread.join()
            self.flapping = None
        run("iptables", "-w", "-F", "FAULTS")

    def close(self):
        for number, holder in self.holders.items():
            # The system deletes the link of a namespace some time after its last process has ended.
            run("ip", "link", "delete", f"node{number}")
            holder.kill()
            holder.wait()
        self.heal()
        for command in ("-D FORWARD -j FAULTS", "-D INPUT -j FAULTS", "-D OUTPUT -j FAULTS", "-X FAULTS"):
            run("iptables", "-w", *command.split())
        run("ip", "address", "delete", f"{CLIENTS}/32", "dev", "lo")
