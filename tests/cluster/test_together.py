"""With `--cluster-leaders together`, as during a rolling upgrade, one node leads and serves. The others pass connections on to it."""

import asyncio
import time

import pytest

from test_bad_days import send, until_taken_over
from test_files import REPAIR_SECONDS, Files, until_served
from test_stopping import amqp_devices, check_rate, closing_times, connect_all, devices, start_cluster, stop_with_clients

__all__ = ["amqp_devices", "devices"]


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with start_cluster(tmp_path_factory.mktemp("together"), "--cluster-leaders", "together") as cluster:
        yield cluster


def test_one_node_takes_over_all_partitions(cluster, devices):
    former = cluster.leader()
    former.kill()
    until_taken_over(cluster, devices[1], former)
    former.start(wait=False)
    cluster.until_whole("a restart")
    assert len(set(cluster.leaders())) == 1
    assert [send(devices[1], address=machine.address) for machine in cluster.machines] == [204] * 3


def test_download_replaces_a_damaged_copy_of_a_follower_that_takes_over(cluster):
    cluster.until_whole("the previous test")
    files, follower = Files(cluster), cluster.follower()
    files.damage(follower)
    files.check(cluster.machines)
    cluster.command("partition", "transfer", 0, "--to", follower.number)
    cluster.until_whole("a transfer")
    until_served(files, cluster.machines)
    files.check(cluster.machines)
    files.until_copied(REPAIR_SECONDS)


@pytest.mark.parametrize("leads", [False, True], ids=["follower", "leader"])
def test_stopping_node_closes_idle_connections_gradually(cluster, devices, amqp_devices, leads):
    cluster.until_whole("the previous test")
    acknowledged = stop_with_clients(cluster, cluster.leader() if leads else cluster.follower(), devices, amqp_devices)
    assert leads or acknowledged > 0, "a follower serves its clients until their turn"


def test_drained_leader_closes_idle_connections_gradually(cluster, devices):
    cluster.until_whole("the previous test")
    former = cluster.leader()

    async def run():
        # Half of the clients are connected through another node.
        idle = await connect_all(devices, former, cluster.follower())
        start = time.monotonic()
        await asyncio.to_thread(cluster.command, "node", "drain", former.number, "--wait")
        for group in (idle[::2], idle[1::2]):
            check_rate(await closing_times(group, start))

    asyncio.run(run())
