"""A partition has one name: for receivers, in the status, in commands, in errors and in logs."""

import json
import re

import eventhub
from chosen_nodes import ChosenNodesHub
from three_nodes import leader
from waiting import until

HUB = ChosenNodesHub
HUB_PARTITIONS = 2
NAMES = ["system", "0", "1"]


def count_takeovers(node, name):
    """Counts the lines in which a node logs that it leads a partition."""
    lists = re.findall(rf"leadership changed leader={node.number} partitions=(\S+)", node.log.read_text())
    return sum(name in re.split("[,-]", names) for names in lists)


def test_reports_list_the_names_that_receivers_see(hub):
    assert sorted(eventhub.last_numbers(hub)) == NAMES[1:]
    run = hub.at(1).run
    listed = json.loads(run("cluster", "status", "--json").stdout)["partitions"]
    assert [(one["name"], one["id"], one["event_partition"]) for one in listed] == [
        ("system", 0, None),
        ("0", 1, "0"),
        ("1", 2, "1"),
    ]
    assert [line.split("\t")[0] for line in run("cluster", "status").stdout.splitlines()[-3:]] == NAMES
    assert [one["name"] for one in json.loads(run("cluster", "verify", "--json").stdout)["partitions"]] == NAMES


def test_commands_errors_and_logs_mean_the_same_partition(hub):
    for position, name in enumerate(NAMES):
        refused = hub.at(1).run("partition", "transfer", "--name", name, "--to", 9)
        assert f"no voting replica of partition {name}" in refused.stderr
        former = until(lambda position=position: leader(hub.nodes, position), f"a leader of partition {name}")
        target = hub.nodes[former.number % 3]
        before = count_takeovers(target, name)
        hub.at(target.number).until_succeeds("partition", "transfer", "--name", name, "--to", target.number)
        hub.until_led(position, [target.number])
        until(lambda node=target, name=name, before=before: count_takeovers(node, name) > before, hub.tail)
