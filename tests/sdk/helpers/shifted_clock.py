"""Runs a hub in the past or the future."""

import struct
import subprocess
from pathlib import Path


def shift_clock(folder, seconds):
    """Returns the variables with which the clock of a process is ahead."""
    source = Path(__file__).parents[2] / "cluster" / "clock.c"
    subprocess.run(["cc", "-shared", "-fPIC", "-o", folder / "clock.so", source, "-ldl"], check=True)
    (folder / "offset").write_bytes(struct.pack("q", seconds))
    return {"LD_PRELOAD": str(folder / "clock.so"), "IRONHUB_CLOCK": str(folder / "offset")}


def start_in_the_past(folder, hours):
    """Returns the variables of a process that runs some hours ago, and a function after which these hours have passed for it."""
    variables = {**shift_clock(folder, -3600 * hours), "IRONHUB_CLOCK_SUSPENDS": "1"}

    def return_to_the_present():
        with open(folder / "offset", "r+b") as offset:
            offset.write(struct.pack("q", 0))

    return variables, return_to_the_present
