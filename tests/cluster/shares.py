"""The shares of the nodes in leaders and connections. A campaign proves little about a hub in which one node does all the work."""

from statistics import fmean

from waiting import until

# As a part of an even share.
MINIMUM = 3 / 4
KINDS = ("leaders", "connections")


def take_sample(cluster):
    """Returns the numbers of led partitions and of connections of each node that is always a member."""
    status = until(lambda: cluster.leader().status(), "the status of the cluster")
    connections = [node["connections"] for node in status["nodes"]]
    return {"leaders": cluster.count_leaders()[: cluster.count], "connections": connections[: cluster.count]}


def average(samples, kind):
    """Returns the mean share of each node."""
    shares = [[count / max(1, sum(sample[kind])) for count in sample[kind]] for sample in samples]
    return [fmean(node) for node in zip(*shares, strict=True)]


def is_spread(samples):
    shares = average(samples, "leaders")
    return min(shares) >= MINIMUM / len(shares)


def check_shares(samples):
    """On average over these samples, each node had three quarters of an even share of the leaders and of the connections."""
    means = {kind: average(samples, kind) for kind in KINDS}
    problems = [
        f"node {number} had only {share:.1%} of the {kind}"
        for kind, shares in means.items()
        for number, share in enumerate(shares, 1)
        if share < MINIMUM / len(shares)
    ]
    details = {kind: [round(share, 3) for share in shares] for kind, shares in means.items()}
    return problems, {**details, "spread_faults": sum(is_spread([sample]) for sample in samples)}


def check_balance(counts):
    """The numbers of led partitions differ by at most one."""
    return (
        [f"the leaders are not balanced at the end: the nodes lead {counts} partitions"]
        if max(counts) - min(counts) > 1
        else []
    )
