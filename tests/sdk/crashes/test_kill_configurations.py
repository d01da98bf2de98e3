"""Kills the hub (kill -9) while it applies an automatic device configuration: after the restart it continues until
every device is configured."""

from concurrent.futures import ThreadPoolExecutor

from waiting import until

DEVICES = 2000
BULK_SIZE = 100
# For each version of the configuration: how many devices are configured when the hub is killed.
KILLS_AT = ((0, 700), (100, 1500))


class Target:
    """A device of which only the id matters."""

    module = None

    def __init__(self, number):
        self.id = f"target-{number:05}"


def create(hub, targets):
    for at in range(0, len(targets), BULK_SIZE):
        items = [{"id": target.id, "importMode": "create"} for target in targets[at : at + BULK_SIZE]]
        answer = hub.registry.request("POST", "/devices", items)
        assert answer.status == 200, answer


def configured_count(hub, run):
    query = {"query": f"SELECT COUNT() AS n FROM devices WHERE properties.desired.run = {run}"}
    answer = hub.registry.request("POST", "/devices/query", query)
    assert answer.status == 200, answer
    return answer.json[0]["n"] if answer.json else 0


def desired(hub, targets):
    with ThreadPoolExecutor(8) as pool:
        return [twin["properties"]["desired"] for twin in pool.map(hub.registry.reuse_connections().twin, targets)]


def test_configuration_continues_after_a_crash(new_hub):
    hub = new_hub("--hub-partitions", "4").start()
    targets = [Target(number) for number in range(DEVICES)]
    create(hub, targets)
    interrupted = 0
    for run, kills in enumerate(KILLS_AT):
        body = {"targetCondition": "*", "content": {"deviceContent": {"properties.desired.run": run}}}
        answer = hub.registry.request("PUT", "/configurations/c", body, {"If-Match": "*"} if run else {})
        assert answer.status in (200, 201), answer
        for done in kills:
            until(lambda done=done: configured_count(hub, run) >= done, f"{done} configured devices")
            interrupted += configured_count(hub, run) < DEVICES
            hub.kill()
            hub.start()
        until(lambda: configured_count(hub, run) == DEVICES, "all devices configured")
        for found in desired(hub, targets):
            assert (found["run"], found["$version"]) == (run, run + 2), found
    assert hub.registry.request("DELETE", "/configurations/c").status == 204
    hub.kill()
    hub.start()
    until(
        lambda: not any("run" in found for found in desired(hub, targets)), "the removal of the configured properties"
    )
    assert interrupted >= 2, "too few kills hit an unfinished configuration"
