"""The problems and metrics of a hub."""

import re


def get(hub, path):
    answer = hub.registry.request("GET", path)
    assert answer.status == 200, answer
    return answer.json


def problems(hub, name):
    return [problem for problem in get(hub, "/status")["problems"] if problem["name"] == name]


def metric(hub, start):
    """Returns the values of the series whose line begins with `start`, from all nodes."""
    text = "".join(node.admin("/metrics")[1] for node in hub.nodes)
    return [float(value) for value in re.findall(rf"^{re.escape(start)}\S* (\S+)$", text, re.MULTILINE)]
