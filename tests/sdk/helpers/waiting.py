"""Waits for conditions. The limit only turns a hang into a failure."""

import os
import signal
import time

# The clients of the fault campaign give up earlier, as real clients do.
LIMIT = float(os.environ.get("IRONHUB_TEST_LIMIT", "60"))


def until(condition, description, limit=LIMIT):
    """Returns the first true result of `condition`. Fails with the description if there is none within the limit."""
    end = time.monotonic() + limit
    while True:
        result = condition()
        if result:
            return result
        if time.monotonic() > end:
            description = description() if callable(description) else description
            raise AssertionError(f"waited {limit:.0f} s for: {description}")
        time.sleep(0.02)


def freeze(process):
    """Stops a child process with SIGSTOP. Its threads run on until one of them has taken the signal, so this waits for that."""
    process.send_signal(signal.SIGSTOP)
    if process.returncode is None:
        os.waitid(os.P_PID, process.pid, os.WSTOPPED | os.WEXITED | os.WNOWAIT)
