"""A file system for each node, with faults: a power cut, no space, slow or hanging writes."""

import errno
import fcntl
import os
import struct
import subprocess
import threading
import time
from pathlib import Path

from network import run
from waiting import until

MIB = 1 << 20
# Requests of linux/fs.h and of ext4. Level 2 of a shutdown loses everything that is not on the disk, also the journal.
SHUTDOWN, WITHOUT_FLUSH = 0x8004587D, struct.pack("I", 2)
FREEZE, THAW = 0xC0045877, 0xC0045878


class Disk:
    """An ext4 file system in a sparse file, mounted at `place`. An existing file keeps its contents."""

    def __init__(self, image, place, size):
        self.image = Path(image)
        self.place = Path(place)
        self.size = size
        self.slow = None
        self.place.mkdir(parents=True, exist_ok=True)
        if not self.image.exists():
            self.format()
        self.mount()

    def format(self):
        with open(self.image, "wb") as file:
            file.truncate(self.size)
        run("mkfs.ext4", "-q", "-m", "0", "-E", "lazy_itable_init=0,nodiscard", self.image)

    def mount(self):
        run("mount", "-o", "loop,noatime,discard", self.image, self.place)

    def unmount(self):
        # The kernel releases the files of a killed process a moment after its end.
        until(
            lambda: subprocess.run(["umount", self.place], capture_output=True, check=False).returncode == 0,
            f"{self.place} can be unmounted",
            limit=30,
        )
        # A mount that reuses the device would return the file system that was shut down.
        until(lambda: not self.loop_devices(), f"{self.image} is released", limit=30)

    def loop_devices(self):
        return subprocess.run(["losetup", "-j", self.image], capture_output=True, text=True, check=True).stdout.strip()

    def control(self, request, argument=0):
        """Sends an ioctl to the file system."""
        file = os.open(self.place, os.O_RDONLY)
        try:
            fcntl.ioctl(file, request, argument)
        finally:
            os.close(file)

    def drop_cache(self, files):
        """Makes the next reads of these files go to the disk, as on a node without spare memory."""
        for name in (*files, self.image):
            with open(name, "rb") as file:
                os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)

    def cut_power(self):
        """Loses all data that was not synced. The processes that use the disk must be stopped, and end before
        `remount`."""
        self.control(SHUTDOWN, WITHOUT_FLUSH)

    def remount(self):
        self.unmount()
        self.mount()

    def lose(self):
        """Replaces the disk by an empty one."""
        self.unmount()
        self.image.unlink()
        self.format()
        self.mount()

    def copy(self):
        """Keeps a copy of the disk for `set_back`. No process may use the disk."""
        self.unmount()
        run("cp", "--sparse=always", "--reflink=auto", self.image, self.image.with_suffix(".old"))
        self.mount()

    def set_back(self):
        """Replaces the disk by the copy."""
        self.unmount()
        self.image.with_suffix(".old").replace(self.image)
        self.mount()

    def fill(self, leave):
        """Writes a file that leaves about `leave` bytes free."""
        space = os.statvfs(self.place)
        step, size = space.f_bavail * space.f_frsize - leave, 0
        with open(self.place / "filler", "wb") as file:
            while step > 4096:
                try:
                    os.posix_fallocate(file.fileno(), size, step)
                    size += step
                except OSError as error:
                    if error.errno != errno.ENOSPC:
                        raise
                # The rest is space for metadata, or was taken by another program.
                step //= 2

    def fill_to(self, free):
        """Writes a file that leaves `free` bytes, for a disk that is not quite full."""
        space = os.statvfs(self.place)
        with open(self.place / "filler", "wb") as file:
            os.posix_fallocate(file.fileno(), 0, space.f_bavail * space.f_frsize - free)

    def empty(self):
        (self.place / "filler").unlink(missing_ok=True)

    def slow_down(self, blocked=0.4, free=0.02):
        """Blocks writes for `blocked` of each `blocked + free` seconds, until `speed_up`."""
        stop = threading.Event()

        def work():
            while not stop.is_set():
                self.freeze()
                stop.wait(blocked)
                self.thaw()
                time.sleep(free)

        thread = threading.Thread(target=work, daemon=True)
        thread.start()
        self.slow = (stop, thread)

    def speed_up(self):
        if self.slow:
            stop, thread = self.slow
            stop.set()
            thread.join()
            self.slow = None

    def freeze(self):
        """Blocks all writes until `thaw`."""
        self.control(FREEZE)

    def thaw(self):
        try:
            self.control(THAW)
        except OSError as error:
            if error.errno != errno.EINVAL:  # not frozen
                raise

    def heal(self):
        self.speed_up()
        self.thaw()
        self.empty()


def list_files(machine):
    """Returns the files with the content of large blobs and of blocks. Each starts with the content."""
    return sorted((machine.data / "blobs" / "files").glob("*/*"))


def flip_byte(file, position):
    with open(file, "r+b") as stream:
        stream.seek(position)
        byte = stream.read(1)[0]
        stream.seek(position)
        stream.write(bytes([byte ^ 0xFF]))
