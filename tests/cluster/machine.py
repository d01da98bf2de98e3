"""A node with a network, a disk and a clock of its own."""

import contextlib
import re
import shutil
import signal
from pathlib import Path

from clock import Clock
from disk import Disk
from three_nodes import Node
from waiting import freeze


class Machine(Node):
    """`number` is the node's id."""

    def __init__(self, number, network, directory, token, *flags, disk_bytes=4 << 30, founders=None):
        self.network = network
        self.disk = Disk(directory / f"disk{number}.img", directory / f"disk{number}", disk_bytes)
        self.clock = Clock(directory / f"clock{number}")
        self.prefix = network.prefix(number)
        self.paused = False
        # The address for the other nodes. Clients keep the first one.
        self.advertised = network.addresses[number]
        super().__init__(
            number,
            network.addresses,
            self.disk.place / "data",
            directory / f"node{number}.log",
            *flags,
            token=token,
            founders=founders,
            env={**self.clock.environment, "IRONHUB_OUTBOUND_ALLOW": "10.0.0.0/8"},
        )

    def pause(self):
        """Stops the process without closing its connections."""
        freeze(self.process)
        self.paused = True

    def resume(self):
        if self.paused and self.alive():
            self.process.send_signal(signal.SIGCONT)
        self.paused = False

    def cut_power(self):
        """Ends the process and loses all data that it had not synced."""
        # Paused first, so that it cannot report errors of the disk to its clients.
        self.pause()
        self.disk.cut_power()
        self.kill()
        self.paused = False
        self.disk.remount()

    def lose_disk(self):
        """Ends the process and replaces its disk by an empty one."""
        self.kill()
        self.disk.lose()

    def lose_files(self, names):
        """Ends the process and deletes files and folders of its data directory."""
        self.kill()
        for name in names:
            path = self.data / name
            shutil.rmtree(path) if path.is_dir() else path.unlink()

    def replace_address(self, former, address):
        """Replaces the address of a node in the options for other nodes. This takes effect at the next start."""
        flags = list(self.flags)
        join, advertise = flags.index("--join") + 1, flags.index("--advertise") + 1
        flags[join] = flags[join].replace(f"{former}:", f"{address}:")
        if self.advertised == former:
            self.advertised = flags[advertise] = address
            flags[flags.index(f"--cluster-listen={former}:7400")] = f"--cluster-listen={address}:7400"
        self.flags = tuple(flags)

    def join_through(self, machines):
        """Replaces the join list. This takes effect at the next start."""
        flags = list(self.flags)
        flags[flags.index("--join") + 1] = ",".join(f"{machine.advertised}:7400" for machine in machines)
        self.flags = tuple(flags)

    def measure_log(self):
        """Returns the bytes of the write-ahead log on the disk."""
        total = 0
        for file in (self.data / "log").glob("*.log"):
            with contextlib.suppress(FileNotFoundError):
                total += file.stat().st_size
        return total

    def measure_memory(self):
        """Returns the largest resident memory that the running process has had, in bytes."""
        status = Path(f"/proc/{self.process.pid}/status").read_text()
        return int(re.search(r"VmHWM:\s*(\d+)", status)[1]) * 1024

    def count_rebuilds(self):
        """Returns how often the node has restarted by itself to rebuild damaged state."""
        return self.log.read_bytes().count(b"starting again to rebuild it")

    def heal(self):
        """Ends all faults of this node, and starts it if it does not run."""
        self.resume()
        self.disk.heal()
        self.clock.set(0)
        if not self.alive():
            self.start(wait=False)
