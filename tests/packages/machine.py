"""A fresh Debian with systemd, in a container with a network of its own. Its changes are kept in memory."""

import os
import platform
import signal
import subprocess
import time
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
HOST = platform.machine()
DEBIAN_ARCH = {"x86_64": "amd64", "aarch64": "arm64"}
# Only turns a hang into a failure. Emulated programs on a busy machine are slow.
LIMIT = 600
ENVIRONMENT = {
    "PATH": "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin",
    "HOME": "/root",
    "DEBIAN_FRONTEND": "noninteractive",
}


def run(*command, **options):
    """Returns the standard output of a command that must succeed."""
    process = subprocess.run(command, capture_output=True, text=True, timeout=LIMIT, check=False, **options)
    assert process.returncode == 0, f"{command} ended with {process.returncode}:\n{process.stdout}{process.stderr}"
    return process.stdout.strip()


def until(condition, description):
    end = time.monotonic() + LIMIT
    while not (result := condition()):
        assert time.monotonic() < end, f"waited {LIMIT} s for: {description}"
        time.sleep(0.1)
    return result


class Machine:
    """`shares` maps paths in the machine to directories of the host."""

    def __init__(self, suite, folder, shares):
        base = run(ROOT / "deploy/release/debian-root", "machine", suite, DEBIAN_ARCH[HOST])
        self.folder = folder
        self.root = folder / "root"
        self.shares = shares
        self.container = None
        self.init = None
        run("mount", "--mkdir", "-t", "tmpfs", "tmpfs", folder)
        for name in ("changes", "work", "root"):
            (folder / name).mkdir()
        run(
            "mount",
            "-t",
            "overlay",
            "overlay",
            "-o",
            f"lowerdir={base},upperdir={folder}/changes,workdir={folder}/work",
            self.root,
        )

    def boot(self):
        # On a host without systemd, nobody creates a control group for the container.
        group = [] if Path("/run/systemd/system").is_dir() else ["--keep-unit"]
        shares = [f"--bind-ro={source}:{path}" for path, source in self.shares.items()]
        with open(self.folder / "console", "ab") as console:
            self.container = subprocess.Popen(
                [
                    "systemd-nspawn",
                    "--boot",
                    f"--directory={self.root}",
                    f"--machine=ironhub-test-{os.getpid()}",
                    "--register=no",
                    "--private-network",
                    "--link-journal=no",
                    *group,
                    *shares,
                ],
                stdin=subprocess.DEVNULL,
                stdout=console,
                stderr=console,
                env={**os.environ, "SYSTEMD_NSPAWN_UNIFIED_HIERARCHY": "1"},
            )
        self.init = until(self.find_init, "systemd starts")
        until(lambda: self.succeeds("systemctl is-active multi-user.target"), "the machine has booted")

    def find_init(self):
        pid = self.container.pid
        assert self.container.poll() is None, (self.folder / "console").read_text(errors="replace")
        children = Path(f"/proc/{pid}/task/{pid}/children").read_text().split()
        return next((child for child in children if Path(f"/proc/{child}/root/run/systemd/private").exists()), None)

    def shut_down(self):
        if self.container:
            self.container.send_signal(signal.SIGTERM)
            self.container.wait(LIMIT)

    def reboot(self):
        self.shut_down()
        self.boot()

    def delete(self):
        self.shut_down()
        run("umount", self.root, self.folder)

    def command(self, script, is_online=False):
        network = [] if is_online else ["--net"]
        return [
            "nsenter",
            f"--target={self.init}",
            "--mount",
            "--pid",
            "--uts",
            "--ipc",
            *network,
            "bash",
            "-euo",
            "pipefail",
            "-c",
            script,
        ]

    def run(self, script, is_online=False):
        """Runs a script as root. With `is_online`, it uses the network of the host, to download packages."""
        proxies = {name: value for name, value in os.environ.items() if is_online and name.endswith("_proxy")}
        return run(*self.command(script, is_online), env=ENVIRONMENT | proxies, stdin=subprocess.DEVNULL)

    def succeeds(self, script):
        return (
            subprocess.run(
                self.command(script), env=ENVIRONMENT, capture_output=True, timeout=LIMIT, check=False
            ).returncode
            == 0
        )

    def install(self, *packages):
        """Installs packages with their dependencies. Updates the lists only if they are outdated, which takes seconds."""
        install = f"apt-get install -y --no-install-recommends {' '.join(packages)}"
        return self.run(f"{install} || {{ apt-get update && {install}; }}", is_online=True)

    def allow_programs_of(self, arch):
        """Lets the machine install packages of another architecture. QEMU runs their programs, and has to write code for this."""
        if arch != HOST:
            self.run(f"dpkg --add-architecture {DEBIAN_ARCH[arch]} && apt-get update", is_online=True)
            self.run(
                "mkdir -p /etc/systemd/system/ironhub.service.d && cd /etc/systemd/system/ironhub.service.d\n"
                "printf '[Service]\\nMemoryDenyWriteExecute=no\\n' >emulation.conf"
            )
