"""Starts the programs of this directory in namespaces of their own."""

import os
import shutil
import signal
import subprocess
import sys
from pathlib import Path

HERE = Path(__file__).resolve().parent
ROOT = HERE.parent.parent
SDK = HERE.parent / "sdk"
# The tests of the SDKs have the clients.
CLIENTS = [str(SDK / "helpers"), str(SDK / "raw")]
sys.path[:0] = CLIENTS


def fail(message):
    sys.exit(f"{Path(sys.argv[0]).name}: {message}")


def enter(command):
    """Replaces this process by `command`, which runs with the Python packages of the acceptance tests. Its network, mounts
    and processes are its own, and disappear when it ends."""
    if os.geteuid() != 0:
        fail("needs root, because it mounts disks and creates networks; run it with sudo")
    if not shutil.which("haproxy"):
        fail("haproxy not found; install it with: scripts/setup --tests")
    program = os.environ.get("IRONHUB_BIN") or f"{os.environ.get('CARGO_TARGET_DIR', ROOT / 'target')}/release/ironhub"
    if not os.access(program, os.X_OK):
        fail(f"no program at {program}; build it with: cargo build --release --bin ironhub")
    packages = run_setup(SDK / "setup")
    environment = {
        **os.environ,
        "IRONHUB_BIN": str(Path(program).resolve()),
        "IRONHUB_SDK": packages,
        "IRONHUB_CHECKER": run_setup(HERE / "checker" / "setup"),
        "IRONHUB_CLUSTER_NAMESPACE": "1",
        "PYTHONDONTWRITEBYTECODE": "1",
        "PYTHONPATH": ":".join([str(HERE), *CLIENTS]),
    }
    namespaces = ["unshare", "--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"]
    os.execvpe("unshare", [*namespaces, f"{packages}/venv/bin/python", *command], environment)


def run_setup(script):
    """Runs a script that installs packages, and returns the directory that it prints."""
    done = subprocess.run([script], stdout=subprocess.PIPE, text=True, check=False)
    if done.returncode != 0:
        fail(f"{script} failed")
    return done.stdout.strip()


def inside():
    """Returns whether this process runs in the namespaces of `enter`."""
    return "IRONHUB_CLUSTER_NAMESPACE" in os.environ


def leave_terminal():
    """Continues in a session of its own, and leaves a process behind that passes signals on. A terminal sends Ctrl-C to all
    processes of a command, so that it would also end the nodes, their networks and the load balancer."""
    child = os.fork()
    if child == 0:
        os.setsid()
        return
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, lambda received, _: os.kill(child, received))
    status = os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])
    sys.exit(status if status >= 0 else 128 - status)


def describe_faults():
    """Prints the kinds of faults."""
    from faults import FAULTS

    for name, fault in FAULTS.items():
        print(f"{name:17} {fault.about}")
