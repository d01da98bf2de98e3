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
    # The command can end early if its node still remembers an earlier term of this leader.
    until(lambda: cluster.leader(partition).number == number, f"node {number} leads partition {partition}")


def read_bodies(cluster):
    return [eventhub.body(event) for events in eventhub.read_all(cluster).values() for event in events]


def refuse_recovery(cluster, machine, *options):
    """Returns the reason."""
    command = ("cluster", "recover", "--data-dir", machine.data, "--partition", "0", "--yes", *options)
    refused = cluster.command(*command, machine=machine, check=False)
    assert refused.returncode == 1, refused.stdout
    return refused.stderr


def test_a_recovery_is_refused_if_another_node_has_a_better_copy(cluster, device):
    outdated, stopped, newer = cluster.machines[:3]
    transfer(cluster, DEVICES, newer.number)
    outdated.kill()
    until(lambda: send(device, b"kept", newer.address) == 204, "a write without node 1")
    assert "needs no recovery" in refuse_recovery(cluster, outdated)
    stopped.kill()
    until(lambda: newer.status()["partitions"][DEVICES]["leader"] is None, "the partition has no leader")
    assert "node 3 has a newer copy" in refuse_recovery(cluster, outdated)
    newer.kill()
    outdated.start(wait=False)
    until(lambda: (outdated.status() or {}).get("nodes"), "the node with the older copy has started")
    assert [missing["node"] for missing in recover(newer, "--partition", "0")["missing_nodes"]] == [stopped.number]
    assert f"node {stopped.number} may have a newer copy" in refuse_recovery(cluster, newer)
    cluster.heal()
    cluster.until_whole("a refused recovery")
    assert b"kept" in read_bodies(cluster)


def test_a_recovered_copy_prevails_over_returning_ones_and_reuses_no_number(cluster, device):
    bodies = [*read_bodies(cluster), b"kept"]
    assert send(device, b"kept") == 204
    cluster.verify()
    survivor, lost, returning = cluster.machines[:3]
    survivor.kill()
    until(lambda: send(device, b"lost", returning.address) == 204, "a write without node 1")
    checkpoint = eventhub.last_numbers(cluster)["0"]
    for number in (2, 3) * 3:
        transfer(cluster, DEVICES, number)
    lost.lose_disk()
    (copy,) = recover(survivor, "--partition", "0", "--yes", "--force")["partitions"]
    assert copy["nodes"] == [1, 2, 3] and copy["term"] + 3 < returning.status()["partitions"][DEVICES]["term"]
    cluster.heal()
    cluster.until_whole("the recovery of a partition", limit=60)
    assert send(device, b"new") == 204
    assert read_bodies(cluster) == [*bodies, b"new"]
    with eventhub.receiving(cluster, "0", starting_position=checkpoint) as receiver:
        assert eventhub.body(receiver.wait_for(1)[0]) == b"new"
    cluster.verify()


def test_the_hub_continues_after_the_loss_of_all_voters(cluster, device):
    first, learner = cluster.machines[0], cluster.machines[3]
    cluster.verify()
    first.kill()
    assert "has data" in refuse_recovery(cluster, first, "--empty")
    for machine in cluster.others(learner):
        machine.lose_disk()
        # Otherwise the three would found another hub.
        machine.join_through(cluster.machines)
    learner.kill()
    recover(learner, "--partition", "system", "--yes", "--force")
    cluster.heal()
    until(lambda: len(cluster.status()["partitions"][SYSTEM]["replicas"]) == 3, "three voters of the system partition")
    until(first.ready, "a node is ready without the lost partition")
    assert first.terminate() == 0
    recover(first, "--partition", "0", "--empty", "--yes")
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


def test_a_leader_moves_to_a_node_with_room_while_all_its_replicas_have_full_disks(cluster):
    holders = [cluster.all[number - 1] for number in cluster.status()["partitions"][DEVICES]["replicas"]]
    leaving = next(machine for machine in holders if machine.number in (1, 4))
    transfer(cluster, DEVICES, leaving.number)
    # The leader is last, so that it keeps the partition. This is too little for telemetry, but enough for the registry.
    for machine in sorted(holders, key=lambda machine: machine is leaving):
        machine.disk.fill_to(150 << 20)
        until(lambda one=machine: "telemetry refused" in one.log.read_text(), "the node notices its full disk")
    assert cluster.leader(DEVICES) is leaving
    cluster.command("node", "remove", leaving.number, "--timeout", "60s")
    cluster.machines.remove(leaving)
