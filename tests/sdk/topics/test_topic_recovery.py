"""Shared groups after `ironhub cluster recover --partition` with an old copy."""

import pytest

from chosen_nodes import ChosenNodesHub
from topic_site import Site, numbers_of
from waiting import until

HUB = ChosenNodesHub
HUB_PARTITIONS = 2


# The tests share their hub, so only the first copy can be older than any use of free topics.
@pytest.mark.parametrize("copy", ["without free topics", "with free topics"])
def test_groups_lose_their_lost_members_and_lost_groups_return(hub, copy):
    site, stale = Site(hub), hub.nodes[2]
    stale.stop()
    hub.balancer.until_down(stale.number)
    for partition in range(HUB_PARTITIONS + 1):
        hub.until_led(partition, [1, 2])
    members = {f"member-{number}": site.connect(f"member-{number}", node=1) for number in range(12)}
    partitions = {name: session["partition"] for name, session in site.sessions().items()}
    survivor = next(name for name in members if partitions[name] != partitions["member-0"])
    # Some of these groups are in each partition.
    topics = [f"topic-{number}" for number in range(8)]
    for name in ("member-0", survivor):
        members[name].subscribe(*(f"$share/g/{topic}" for topic in topics))

    arguments = ["--data-dir", stale.data, "--partition", partitions["member-0"], "--force", "--yes"]
    result = hub.at(1).run("cluster", "recover", *arguments)
    assert result.returncode == 0, result
    hub.start()
    until(lambda: "member-0" not in site.sessions(), "the recovered copy leads")
    site.until_distributed()
    writer = site.connect(node=1)
    writer.publish_all([(topics[number % 8], number) for number in range(32)])
    assert sorted(numbers_of(members[survivor].next() for _ in range(32))) == list(range(32))
    site.clear()
