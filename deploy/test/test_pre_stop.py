"""The preStop hook of a node, with a program that stands in for `ironhub`."""

import os
import subprocess

import pytest

from chart import only, render

PROGRAM = """\
#!/bin/sh
echo "$*" >>"$FOLDER/calls"
echo "$OUTPUT" >&2
exit "$STATUS"
"""


@pytest.mark.parametrize(
    "status, output, expected",
    [
        (0, "", ""),
        (1, "partition 4 would have 1 of 3 replicas", "although the hub may need it"),
        # An image without this option.
        (2, "unexpected argument", "although the hub may need it"),
    ],
)
def test_a_node_stops_after_the_hook_in_any_case(tmp_path, status, output, expected):
    (tmp_path / "ironhub").write_text(PROGRAM)
    (tmp_path / "ironhub").chmod(0o755)
    nodes = only(render("--set", "shutdown.delaySeconds=0,shutdown.waitSeconds=77"), "StatefulSet")
    container = nodes["spec"]["template"]["spec"]["containers"][0]
    command = [
        part.replace("/proc/1/fd/2", str(tmp_path / "log"))
        for part in container["lifecycle"]["preStop"]["exec"]["command"]
    ]
    (tmp_path / "log").touch()
    environment = {
        "PATH": f"{tmp_path}:{os.environ['PATH']}",
        "FOLDER": str(tmp_path),
        "IRONHUB_NODE_ID": "2",
        "STATUS": str(status),
        "OUTPUT": output,
    }
    assert subprocess.run(command, env=environment, timeout=60).returncode == 0
    log = (tmp_path / "log").read_text()
    assert output in log and expected in log
    assert (tmp_path / "calls").read_text() == "node drain 2 --before-stop 77\n"
