"""The common part of all load programs: settings, history, and the end of the load."""

import asyncio
import json
import os
import queue
import random
import sys
import threading
from pathlib import Path

from history import History
from hub import Device, HubFiles


class Load(HubFiles):
    """Reads the settings that `Clients` in clients.py passes: the directory of the campaign, the names of the devices, and
    the history file. The load ends when the campaign closes the standard input."""

    def __init__(self):
        settings = json.loads(sys.argv[1])
        directory = Path(settings["directory"])
        self.data = directory / "client"
        records = json.loads((directory / "devices.json").read_text())
        self.devices = {name: Device(self, records[name]) for name in settings["devices"]}
        self.history = History(settings["history"], settings["base"])
        self.run = settings["run"]
        self.addresses = settings["addresses"]
        self.largest_file = settings["largest_file"]
        self.ended = threading.Event()
        # The lines of the standard input, then None.
        self.lines = queue.Queue()
        threading.Thread(target=self.wait_for_end, daemon=True).start()

    def wait_for_end(self):
        for line in sys.stdin:
            self.lines.put(line)
        self.lines.put(None)
        self.ended.set()

    async def pause(self, seconds):
        """Waits for a random time around `seconds`, but not beyond the end of the load."""
        left = seconds * random.uniform(0.5, 1.5)
        while left > 0 and not self.ended.is_set():
            await asyncio.sleep(min(left, 0.5))
            left -= 0.5

    def first_number(self):
        """The first message number of a run. Runs do not share numbers, so that a campaign can continue."""
        return self.run * 1_000_000

    def run_all(self, tasks, grace=20):
        """Runs asynchronous tasks until the load ends, and ends the process."""

        async def work():
            running = [asyncio.create_task(task) for task in tasks]
            done, pending = await asyncio.wait(running, return_when=asyncio.FIRST_EXCEPTION)
            for task in done:
                task.result()
            assert not pending

        def end():
            self.ended.wait()
            # Requests that still wait for a response then are recorded without an outcome.
            threading.Event().wait(grace)
            os._exit(0)

        threading.Thread(target=end, daemon=True).start()
        asyncio.run(work())
        os._exit(0)
