"""Delays packets in user space, because not every kernel has netem."""

import fcntl
import os
import select
import struct
import threading
import time
from collections import deque

DEVICE = "delay0"
TUNSETIFF, IFF_TUN, IFF_NO_PI = 0x400454CA, 0x0001, 0x1000


class DelayDevice:
    """A network device that returns each packet to the router after `seconds`. It exists until `close`."""

    def __init__(self, seconds: float) -> None:
        self.seconds = seconds
        self.file = os.open("/dev/net/tun", os.O_RDWR)
        fcntl.ioctl(self.file, TUNSETIFF, struct.pack("16sH", DEVICE.encode(), IFF_TUN | IFF_NO_PI))
        self.is_closed = False
        self.thread = threading.Thread(target=self.pass_on, daemon=True)
        self.thread.start()

    def pass_on(self) -> None:
        packets: deque[tuple[float, bytes]] = deque()
        while packets or not self.is_closed:
            wait = max(0, packets[0][0] - time.monotonic()) if packets else 0.05
            if select.select([self.file], [], [], wait)[0]:
                packets.append((time.monotonic() + self.seconds, os.read(self.file, 65536)))
            while packets and packets[0][0] <= time.monotonic():
                os.write(self.file, packets.popleft()[1])

    def close(self) -> None:
        """Passes the waiting packets on first."""
        self.is_closed = True
        self.thread.join()
        os.close(self.file)
