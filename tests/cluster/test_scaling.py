"""A hub grows from three nodes to five and shrinks again, under the load of the campaign. The tests build on each other."""

import pytest

from check import check_all
from faults import Fault
from run_campaign import Campaign
from waiting import until


@pytest.fixture(scope="module")
def campaign(tmp_path_factory):
    campaign = Campaign(tmp_path_factory.mktemp("scaling"), seed=1, scale=0.2, spares=2)
    with campaign.cluster:
        campaign.start_clients()
        yield campaign
        campaign.stop_clients()


def change(campaign, name, action):
    """Records a change as a fault that permits no disconnect."""

    def inject(*_):
        action()
        return name

    campaign.inject(Fault(name, name, inject, (0, 0)))


def is_removed(machine):
    code, text = machine.admin("/health/ready", limit=2)
    return code == 503 and "removed" in text


def test_new_nodes_get_their_share_and_nothing_else_moves(campaign):
    cluster = campaign.cluster
    change(campaign, "grow", lambda: cluster.resize(5))
    status = cluster.status()
    # Node 3 is alone in its zone.
    assert [node["replicas"] for node in status["nodes"]] == [4, 4, 8, 4, 4]
    assert all({node % 3 for node in one["replicas"]} == {0, 1, 2} for one in status["partitions"])
    assert "zone0" in cluster.command("cluster", "status").stderr
    cluster.until_balanced()
    cluster.verify()


def test_a_removal_says_why_it_waits_and_can_be_cancelled(campaign):
    cluster = campaign.cluster
    cluster.command("cluster", "pause-moves")
    waiting = cluster.command("node", "remove", 5, "--timeout", "3s", check=False)
    assert waiting.returncode == 1 and "resume-moves" in waiting.stderr, waiting.stderr
    assert cluster.find_node(cluster.all[4])["state"] == "leaving"
    cluster.command("node", "remove", 5, "--cancel")
    cluster.command("cluster", "resume-moves")
    cluster.until_whole("a cancelled removal")


def test_the_removal_of_the_last_node_of_a_zone_prints_a_warning(campaign):
    cluster = campaign.cluster
    cluster.command("cluster", "pause-moves")
    assert "two zones" in cluster.command("node", "remove", 3, "--timeout", "1s", check=False).stderr
    cluster.command("node", "remove", 3, "--cancel")
    cluster.command("cluster", "resume-moves")
    cluster.until_whole("a cancelled removal")


def test_a_removed_node_deletes_its_data_and_waits(campaign):
    cluster, machine = campaign.cluster, campaign.cluster.all[4]

    def remove():
        cluster.command("node", "remove", 5, machine=machine)
        cluster.machines.remove(machine)

    change(campaign, "remove", remove)
    assert is_removed(machine) and machine.admin("/health/live")[0] == 200
    assert not any(
        (machine.data / name).exists() for name in ("node.json", "ca.key", "node-ca.pem", "hub.env", "blobs")
    )


def test_a_lost_node_cannot_return_with_its_old_disk(campaign):
    cluster, machine = campaign.cluster, campaign.cluster.all[3]

    def remove():
        machine.kill()
        cluster.machines.remove(machine)
        cluster.command("node", "remove", 4, "--force")
        machine.start(wait=False)
        until(lambda: is_removed(machine), "the node learns of its removal")

    change(campaign, "force", remove)
    assert [(node["id"], node["replicas"]) for node in cluster.status()["nodes"]] == [(1, 8), (2, 8), (3, 8)]


def test_three_nodes_must_remain(campaign):
    for command in (("node", "remove", 3), ("node", "remove", 3, "--force"), ("cluster", "resize", 2)):
        refused = campaign.cluster.command(*command, check=False)
        assert refused.returncode == 1 and "needs 3 nodes" in refused.stderr, refused.stderr


def test_no_promise_was_broken(campaign):
    campaign.stop_clients()
    problems, details = check_all(campaign.cluster, campaign.state["faults"])
    assert not problems, "\n".join(problems)
    assert details["telemetry"]["acknowledged"] > 500 and details["files"]["upload"]
