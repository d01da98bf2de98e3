"""Runs `ironhub` against the hub of a test."""

import json
import os
import subprocess

from waiting import LIMIT


def ironhub(hub, *arguments, expect=0, text=""):
    """Runs a command and checks its exit code. Returns standard output, or standard error if the command must fail."""
    result = subprocess.run(
        [os.environ["IRONHUB_BIN"], *arguments],
        capture_output=True,
        text=True,
        check=False,
        input=text,
        timeout=LIMIT,
        env={**os.environ, "IRONHUB_DATA_DIR": str(hub.data)},
    )
    assert result.returncode == expect, f"{arguments}: {result.returncode}\n{result.stdout}{result.stderr}"
    return result.stdout if expect == 0 else result.stderr


def ironhub_json(hub, *arguments):
    return json.loads(ironhub(hub, *arguments, "--json"))


def first_column(hub, *arguments):
    return [line.split("\t")[0] for line in ironhub(hub, *arguments).splitlines()]
