"""Runs the commands of docs/CLUSTER.md as written."""

import os
import re
import subprocess
from pathlib import Path

from hub_process import admin
from launch import ROOT
from network import run
from waiting import until

ADDRESSES = ("127.0.0.11", "127.0.0.12", "127.0.0.13")


def commands(title):
    """Returns the first shell commands below a heading."""
    text = (ROOT / "docs" / "CLUSTER.md").read_text()
    return re.search(rf"^#+ {title}\n.*?```sh\n(.*?)```", text, re.DOTALL | re.MULTILINE)[1]


def test_three_nodes_on_one_machine(tmp_path):
    run("ip", "link", "set", "lo", "up")
    (tmp_path / "ironhub").symlink_to(os.environ["IRONHUB_BIN"])
    environment = {**os.environ, "PATH": f"{tmp_path}:{os.environ['PATH']}", "IRONHUB_DATA_DIR": "node1"}
    # The nodes end when the standard input of the shell ends.
    shell = subprocess.Popen(
        ["bash", "-c", f"{commands('Try it on one machine')}\nread; kill $(jobs -p); wait"], cwd=tmp_path, env=environment,
        stdin=subprocess.PIPE)
    try:
        until(lambda: all(admin("/health/ready", address)[0] == 200 for address in ADDRESSES),
              lambda: "\n".join(file.read_text()[-3000:] for file in sorted(Path(tmp_path).glob("node*.log"))))
        status = ["ironhub", "cluster", "status"]
        until(lambda: subprocess.run(status, cwd=tmp_path, env=environment, check=False).returncode == 0, "three nodes")
        until(lambda: any(re.search(r"leadership changed leader=\d groups=\d", log.read_text()) for log in tmp_path.glob("node*.log")),
              "the leader in a log")
    finally:
        shell.stdin.close()
        assert shell.wait(60) == 0
