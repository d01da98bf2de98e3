"""Bad days of a hub with more than three nodes. Its only device partition begins on nodes 1 to 3. The tests build on each other."""

import pytest

import eventhub
from cluster import Cluster
from test_bad_days import recover, send
from waiting import until

SYSTEM, DEVICES = 0, 1


@pytest.fixture(scope="module")
def shared_cluster(tmp_path_factory):
    with Cluster(tmp_path_factory.mktemp("large"), "--hub-partitions", "1", spares=2) as cluster:
        cluster.resize(4)
        cluster.until_whole("a fourth node")
        yield cluster


def transfer(cluster, partition, number):
    until(
        lambda: cluster.command("partition", "transfer", partition, "--to", number, check=False).returncode == 0,
        f"a transfer of partition {partition} to node {number}",
    )


def read_bodies(cluster):
    return [eventhub.body(event) for events in eventhub.read_all(cluster).values() for event in events]


def test_a_recovered_copy_prevails_over_returning_ones_with_later_terms(cluster, device):
    assert send(device, b"kept") == 204
    cluster.verify()
    survivor, lost, returning = cluster.machines[:3]
    survivor.kill()
    for number in (2, 3) * 3:
        transfer(cluster, DEVICES, number)
    lost.lose_disk()
    (copy,) = recover(survivor, "--partition", "0", "--yes")["partitions"]
    assert copy["nodes"] == [1, 2, 3] and copy["term"] + 3 < returning.status()["partitions"][DEVICES]["term"]
    cluster.heal()
    cluster.until_whole("the recovery of a partition", limit=60)
    assert read_bodies(cluster) == [b"kept"]
    cluster.verify()


def test_the_hub_continues_after_the_loss_of_all_voters(cluster, device):
    first, learner = cluster.machines[0], cluster.machines[3]
    cluster.verify()
    first.kill()
    options = ("--partition", "0", "--empty", "--yes")
    refused = cluster.command("cluster", "recover", "--data-dir", first.data, *options, check=False)
    assert refused.returncode == 1 and "has data" in refused.stderr, refused.stderr
    for machine in cluster.others(learner):
        machine.lose_disk()
        # Otherwise the three would found another hub.
        machine.join_through(cluster.machines)
    learner.kill()
    recover(learner, "--partition", "system", "--yes")
    cluster.heal()
    until(lambda: len(cluster.status()["partitions"][SYSTEM]["replicas"]) == 3, "three voters of the system partition")
    until(first.ready, "a node is ready without the lost partition")
    assert first.terminate() == 0
    recover(first, *options)
    cluster.heal()
    cluster.until_whole("an empty start", limit=60)
    assert send(device) == 401
    assert send(cluster.device(device.id), b"new") == 204
    assert read_bodies(cluster) == [b"new"]
    cluster.verify()


def test_a_node_returns_to_a_leader_that_has_joined_in_its_absence(cluster, device):
    absent, new = cluster.all[3:]
    absent.kill()
    cluster.machines.append(new)
    new.start()
    # The new node takes the vote of the other one in its zone. The removal cannot end while a node is down.
    cluster.command("node", "remove", 2, "--timeout", "1s", check=False)
    transfer(cluster, SYSTEM, new.number)
    until(lambda: "node 4 is down" in cluster.find_node(cluster.all[1])["removal"], "the removal says why it waits")
    cluster.command("node", "remove", 2, "--cancel")
    absent.start()
    assert send(device, address=absent.address) == 204
