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
