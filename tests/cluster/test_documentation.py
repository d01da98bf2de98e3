"""Runs the commands of docs/operations/cluster.md as written."""

import os
import re
import subprocess
from pathlib import Path

import sas
from hub import HubFiles
from hub_process import admin
from launch import ROOT
from network import run
from waiting import until

ADDRESSES = ("127.0.0.1", "127.0.0.2", "127.0.0.3")


def commands(title):
    """Returns the blocks of shell commands in a section."""
    text = (ROOT / "docs/operations/cluster.md").read_text()
    section = re.search(rf"^#+ {title}\n(.*?)^##", text, re.DOTALL | re.MULTILINE)[1]
    return re.findall(r"```sh\n(.*?)```", section, re.DOTALL)


def test_three_nodes_on_one_machine_work_and_log_no_warning(tmp_path):
    start, status = commands("Try it on one machine")
    run("ip", "link", "set", "lo", "up")
    (tmp_path / "ironhub").symlink_to(os.environ["IRONHUB_BIN"])
    environment = {**os.environ, "PATH": f"{tmp_path}:{os.environ['PATH']}"}
    # The nodes end when the standard input of the shell ends.
    shell = subprocess.Popen(
        ["bash", "-c", f"{start}\nread; kill $(jobs -p); wait"], cwd=tmp_path, env=environment, stdin=subprocess.PIPE
    )
    try:
        until(
            lambda: all(admin("/health/ready", address)[0] == 200 for address in ADDRESSES),
            lambda: "\n".join(file.read_text()[-3000:] for file in sorted(Path(tmp_path).glob("node*.log"))),
        )
        until(
            lambda: subprocess.run(["bash", "-c", status], cwd=tmp_path, env=environment, check=False).returncode == 0,
            "three nodes",
        )
        until(
            lambda: any(
                re.search(r"leadership changed leader=\d partitions=\w", log.read_text())
                for log in tmp_path.glob("node*.log")
            ),
            "the leader in a log",
        )
        # Unlike the command line, an SDK connects to the host in the connection string.
        files = HubFiles()
        files.data = tmp_path / "node1"
        files.hostname = sas.parse(files.service)["HostName"]
        files.device("first")
        lines = [line for log in tmp_path.glob("node*.log") for line in log.read_text().splitlines()]
        assert not [line for line in lines if re.search(" (WARN|ERROR) ", line)]
    finally:
        shell.stdin.close()
        assert shell.wait(60) == 0
