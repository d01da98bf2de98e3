"""Runs the commands of docs/operations/cluster.md and scaling.md as written."""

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


def commands(title, page="cluster"):
    """Returns the blocks of shell commands in a section."""
    text = (ROOT / f"docs/operations/{page}.md").read_text()
    section = re.search(rf"^#+ {title}\n(.*?)^##", text, re.DOTALL | re.MULTILINE)[1]
    return re.findall(r"```sh\n(.*?)```", section, re.DOTALL)


def test_nodes_on_one_machine_work_and_log_no_warning(tmp_path):
    start, status = commands("Try it on one machine")
    add, spread, remove = (
        commands(title, "scaling")[0] for title in ("Add nodes", "Spread the connections", "Remove a node")
    )
    run("ip", "link", "set", "lo", "up")
    (tmp_path / "ironhub").symlink_to(os.environ["IRONHUB_BIN"])
    environment = {**os.environ, "PATH": f"{tmp_path}:{os.environ['PATH']}"}
    # A line of input adds two nodes. All end when the standard input of the shell ends.
    shell = subprocess.Popen(
        ["bash", "-c", f"{start}\nread && {add}\nread; kill $(jobs -p); wait"],
        cwd=tmp_path,
        env=environment,
        stdin=subprocess.PIPE,
        bufsize=0,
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
        shell.stdin.write(b"\n")
        until(
            lambda: admin("/health/ready", "127.0.0.4")[0] == admin("/health/ready", "127.0.0.5")[0] == 200,
            "five nodes",
        )
        subprocess.run(["bash", "-ec", spread + remove], cwd=tmp_path, env=environment, check=True, timeout=120)
        assert not (tmp_path / "node5/hub.env").exists()
    finally:
        shell.stdin.close()
        assert shell.wait(60) == 0
