"""Lets the replicas of one node lag."""

import ctypes
import os
from contextlib import contextmanager
from pathlib import Path

PTRACE_SEIZE, PTRACE_INTERRUPT, PTRACE_DETACH = 0x4206, 0x4207, 17


@contextmanager
def stall_disk(node):
    """Stops only the thread that writes the Raft log. The node still answers, but its replicas get no new events."""
    tasks = Path(f"/proc/{node.process.pid}/task")
    thread = next(int(task.name) for task in tasks.iterdir() if (task / "comm").read_text() == "log-writer\n")
    ptrace = ctypes.CDLL(None).ptrace
    assert ptrace(PTRACE_SEIZE, thread, None, None) == ptrace(PTRACE_INTERRUPT, thread, None, None) == 0
    os.waitpid(thread, 0)
    try:
        yield
    finally:
        ptrace(PTRACE_DETACH, thread, None, None)
