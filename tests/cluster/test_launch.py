"""Ctrl-C reaches the campaign, which then needs the programs that it has started for its checks."""

import os
import signal
import subprocess
import sys

PROGRAM = """
import signal, subprocess, sys, launch
launch.leave_terminal()
node = subprocess.Popen(["cat"], stdin=subprocess.PIPE, stdout=subprocess.PIPE)
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGINT])
print("started", flush=True)
signal.sigwait([signal.SIGINT])
print(node.communicate(b"alive")[0].decode())
sys.exit(7)
"""


def test_interrupt_spares_started_programs():
    with subprocess.Popen(
        [sys.executable, "-c", PROGRAM], stdout=subprocess.PIPE, text=True, start_new_session=True
    ) as command:
        assert command.stdout.readline() == "started\n"
        os.killpg(command.pid, signal.SIGINT)
        assert command.communicate(timeout=60)[0] == "alive\n"
    assert command.returncode == 7
