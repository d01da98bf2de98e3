"""Runs the scripts in node/, with JSON as input and output. NODE_EXTRA_CA_CERTS makes them trust the hub."""

import json
import os
import subprocess
from pathlib import Path

HERE = Path(__file__).parent.parent / "node"


def environment(hub):
    return {**os.environ, "NODE_EXTRA_CA_CERTS": hub.ca}


def command(script):
    return [os.environ["IRONHUB_SDK"] + "/node/node", str(HERE / script)]


def node(hub, script, request, limit=240):
    """Returns the output of a script. If it fails, the error contains its standard error."""
    result = subprocess.run(
        command(script),
        input=json.dumps(request),
        capture_output=True,
        text=True,
        timeout=limit,
        env=environment(hub),
        check=False,
    )
    assert result.returncode == 0, f"{script} ended with {result.returncode}:\n{result.stderr[-4000:]}"
    return json.loads(result.stdout)
