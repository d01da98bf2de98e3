"""Steps of `cluster.py` that change the number of nodes. Each begins and ends with three."""

import json
import time


def resize(cluster, count):
    """`helm upgrade` alone gives each node its share, and restarts none of those that stay."""
    before = cluster.containers()
    cluster.upgrade("--set", f"replicas={count}")
    settle(cluster, count)
    after = cluster.containers()
    assert all(after[name] == before[name] for name in before.keys() & after.keys()), "a node was restarted"


def settle(cluster, count):
    end = time.monotonic() + 300
    while True:
        status = cluster.ready()
        shares = [node["replicas"] for node in status["nodes"]]
        if len(shares) == len(cluster.pods()) == count and min(shares) > 0 and not status["moves"]["replicas"]:
            return
        assert time.monotonic() < end, f"replicas of the nodes: {shares}, moves: {status['moves']}"
        time.sleep(1)


def up_and_down(cluster):
    """The second time, the nodes start with the volumes of the removed ones."""
    # Removes the pod annotations of earlier steps. This restarts the nodes, which a resize must not do.
    cluster.upgrade("--set", "replicas=3")
    cluster.ready()
    for count in (6, 3, 6, 3):
        resize(cluster, count)
        yield


def time_out(cluster):
    """Begins a scale-down that cannot end."""
    before = cluster.containers()
    cluster.ironhub("cluster", "pause-moves")
    try:
        cluster.upgrade("--set", "replicas=3", "--timeout", "20s", wait=False)
    except RuntimeError:
        assert "paused" in cluster.kubectl("logs", "job/hub-resize"), "the job does not say why it waits"
    else:
        raise AssertionError("the upgrade did not wait for the removal")
    assert cluster.containers() == before, "a pod was deleted before its node was removed"


def interrupt(cluster):
    """A rollback cancels a scale-down that has timed out, and a second upgrade completes one."""
    resize(cluster, 6)
    time_out(cluster)
    cluster.helm("rollback", "hub", "--wait")
    cluster.ironhub("cluster", "resume-moves")
    settle(cluster, 6)
    yield
    time_out(cluster)
    cluster.ironhub("cluster", "resume-moves")
    resize(cluster, 3)


def scale_by_mistake(cluster):
    """`kubectl scale` removes no node. A rollback to three nodes does."""
    revision = json.loads(cluster.helm("history", "hub", "-o", "json"))[-1]["revision"]
    resize(cluster, 6)
    cluster.kubectl("scale", "statefulset", "hub", "--replicas=3")
    time.sleep(30)
    yield
    force = [] if cluster.helm("version", "--short").startswith("v3") else ["--force-conflicts"]
    cluster.upgrade("--set", "replicas=6", *force)
    settle(cluster, 6)
    yield
    cluster.helm("rollback", "hub", revision, "--wait")
    settle(cluster, 3)
