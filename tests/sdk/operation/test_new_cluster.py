"""The first seconds of a hub of three nodes, in which its data is on one node."""

import json
import os
import subprocess

import pytest

from hub import ThreeNodeHub
from test_backup import hubs  # noqa: F401 - fixture
from waiting import until

pytestmark = pytest.mark.one_node("the test starts three nodes itself")


def test_cluster_status_succeeds_only_with_three_replicas(hubs):  # noqa: F811
    hub = hubs(ThreeNodeHub, "hub", "--hub-partitions", "2").start(wait=False)
    command = [os.environ["IRONHUB_BIN"], "cluster", "status", "--json", "--data-dir", hub.data]

    def read_good_status():
        done = subprocess.run(command, capture_output=True, check=False)
        return done.returncode == 0 and json.loads(done.stdout)

    status = until(read_good_status, hub.tail)
    assert [partition["replicas"] for partition in status["partitions"]] == [[1, 2, 3]] * 3
