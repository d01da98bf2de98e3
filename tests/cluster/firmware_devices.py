"""The devices of `tests/cluster/measure firmware`: all download one image at the same time, and compare each byte."""

import asyncio
import json
import os
import resource
import socket
import ssl
import sys
import time
import urllib.parse
from collections import Counter
from pathlib import Path

from content import generate
from streams import abort

# A device gives up after this time without data, and after this many attempts.
SILENT_SECONDS = 120
ATTEMPTS = 200
# Otherwise the buffers of all devices grow to gigabytes on this one machine, and its kernel drops packets.
RECEIVE_BUFFER_BYTES = 128 << 10


class Devices:
    def __init__(self, settings):
        self.settings = settings
        self.url = urllib.parse.urlsplit(settings["url"])
        self.image = generate("image", settings["size"])
        self.context = ssl.create_default_context(cafile=settings["ca"])
        self.refused = Counter()
        self.failed = Counter()
        self.running = 0
        self.most_running = 0
        self.start = time.monotonic()
        self.start_cpu = time.process_time()

    def cpu_seconds(self):
        return time.process_time() - self.start_cpu

    def throttle(self):
        """Without a control group, stops the whole process until it is within its share of the CPU time again."""
        if not self.settings["cgroup"]:
            time.sleep(max(0, self.cpu_seconds() / self.settings["cores"] - (time.monotonic() - self.start)))

    async def compare(self, reader):
        position = 0
        while position < len(self.image):
            async with asyncio.timeout(SILENT_SECONDS):
                data = await reader.read(1 << 20)
            if not data:
                raise EOFError
            if not self.image.startswith(data, position):
                raise ValueError("wrong bytes")
            position += len(data)
            self.throttle()

    async def download(self, address):
        """Returns whether the hub delivered the image."""
        async with asyncio.timeout(SILENT_SECONDS):
            connection = socket.socket()
            connection.setblocking(False)
            connection.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, RECEIVE_BUFFER_BYTES)
            await asyncio.get_running_loop().sock_connect(connection, (address, 443))
            reader, writer = await asyncio.open_connection(
                sock=connection, ssl=self.context, server_hostname="localhost", ssl_handshake_timeout=SILENT_SECONDS
            )
        try:
            writer.write(f"GET {self.url.path}?{self.url.query} HTTP/1.1\r\nHost: {self.url.netloc}\r\n\r\n".encode())
            self.throttle()
            status = int((await asyncio.wait_for(reader.readuntil(b"\r\n\r\n"), SILENT_SECONDS)).split()[1])
            if status != 200:
                self.refused[status] += 1
                return False
            self.running += 1
            self.most_running = max(self.most_running, self.running)
            try:
                await self.compare(reader)
            finally:
                self.running -= 1
            return True
        finally:
            abort(writer)

    async def run_device(self, address):
        """Retries, so that a hub that refuses downloads does not get a smaller load."""
        for _ in range(ATTEMPTS):
            try:
                if await self.download(address):
                    return True
            except ValueError as error:
                self.failed[str(error)] += 1
                return False
            except (OSError, EOFError) as error:
                self.failed[type(error).__name__] += 1
            await asyncio.sleep(2)
        return False

    async def run(self):
        self.start = time.monotonic()
        self.start_cpu = time.process_time()
        addresses = self.settings["addresses"]
        done = await asyncio.gather(
            *(self.run_device(addresses[number % len(addresses)]) for number in range(self.settings["devices"]))
        )
        return {
            "complete": sum(done),
            "refused": self.refused,
            "failed": self.failed,
            "most_at_once": self.most_running,
            "client_cores": round(self.cpu_seconds() / (time.monotonic() - self.start), 2),
            "limited_by": "cgroup" if self.settings["cgroup"] else "pauses",
        }


def main():
    settings = json.loads(sys.argv[1])
    _, most_files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most_files, most_files))
    devices = Devices(settings)
    if settings["cgroup"]:
        Path(settings["cgroup"], "cgroup.procs").write_text(str(os.getpid()))
    print("ready", flush=True)
    if sys.stdin.readline():
        print(json.dumps(asyncio.run(devices.run())))


if __name__ == "__main__":
    main()
