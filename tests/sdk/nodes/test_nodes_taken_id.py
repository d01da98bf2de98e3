"""The old disk of a node returns after a node with an empty disk has taken its id."""

import shutil

from chosen_nodes import ChosenNodesHub
from waiting import until

HUB = ChosenNodesHub
HUB_PARTITIONS = 1


def test_a_node_whose_id_is_taken_stops_and_keeps_its_data(hub, tmp_path):
    node = hub.nodes[2]
    node.kill()
    shutil.move(node.data, tmp_path / "old")
    hub.start()
    node.kill()
    shutil.rmtree(node.data)
    shutil.move(tmp_path / "old", node.data)
    node.start(wait=False)
    until(lambda: not node.alive(), node.tail)
    assert node.process.returncode == 1 and "another disk has joined the hub with this id (3)" in node.tail()
    assert (node.data / "node.json").exists()
    shutil.rmtree(node.data)
    hub.start()
