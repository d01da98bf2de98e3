"""Configurations, and the twins that they change."""

from waiting import until


def create_fleet(hub, name):
    """Creates three devices in Lyon and two without a site. All have the tag `fleet`, and a desired `setpoint`."""
    devices = [hub.device(f"{name}-{number}") for number in range(5)]
    for number, device in enumerate(devices):
        tags = {"fleet": name, **({"site": "lyon"} if number < 3 else {})}
        hub.registry.update_twin(device, {"tags": tags, "properties": {"desired": {"setpoint": -18}}})
    return devices


def roll_out(hub, name, content):
    """Applies a content to a fleet, and waits for its five devices."""
    body = {"id": name, "targetCondition": f"tags.fleet = '{name}'", "content": content}
    assert hub.registry.request("PUT", f"/configurations/{name}", body).status == 200
    until_applied(hub, name, 5)


def until_applied(hub, name, number):
    query = {"query": f"SELECT deviceId FROM devices WHERE configurations.[[{name}]].status = 'Applied'"}
    until(
        lambda: len(hub.registry.request("POST", "/devices/query", query).json) == number, f"{name} on {number} devices"
    )


def count_desired(hub, identities, name):
    return sum(name in hub.registry.twin(identity)["properties"]["desired"] for identity in identities)
