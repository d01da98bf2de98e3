"""Parsed JSON can need 130 times the size of its text. The limits of the hub must count this memory (docs/reference/limits.md)."""

import json


def nested(count):
    """Returns an array with ten objects for each of `count`. The size limits of twins count none of them."""
    return [{"": {"": {"": {"": {"": {}}}}}}] * (2 * count)


def send(hub, method, path, body, **headers):
    return hub.registry.request(method, path, json.dumps(body, separators=(",", ":")), headers)


def test_bodies_with_too_many_objects_are_refused(hub, device):
    desired = {"properties": {"desired": {"a": nested(4000)}}}
    for method, path, body in [
        ("PATCH", f"/twins/{device.id}", desired),
        ("PATCH", f"/digitaltwins/{device.id}", [{"op": "add", "path": "/a", "value": nested(4000)}]),
        ("PUT", "/jobs/v2/nested", {"type": "scheduleUpdateTwin", "queryCondition": "*", "updateTwin": desired}),
        ("PUT", "/configurations/nested", {"content": {"deviceContent": {"properties.desired.a": nested(4000)}}}),
        ("POST", "/devices", [{"id": f"bulk-{number}", **desired} for number in range(10)]),
    ]:
        answer = send(hub, method, path, body)
        assert answer.status == 400 and "too many objects" in answer.text, (path, answer.status, answer.text[:200])


def test_twin_cannot_grow_beyond_the_limit_in_steps(hub, device):
    statuses = [send(hub, "PATCH", f"/twins/{device.id}", {"tags": {name: nested(140)}}).status for name in "abc"]
    assert statuses == [200, 200, 400]


def test_queries_count_the_memory_of_their_rows(hub, device):
    for number in range(12):
        module = device.add_module(f"m{number}")
        hub.registry.update_twin(module, {"tags": {"a": nested(280), "number": number}})
    source = f"FROM devices.modules WHERE deviceId = '{device.id}'"
    for columns in ["*", "tags"]:
        page = send(hub, "POST", "/devices/query", {"query": f"SELECT {columns} {source}"})
        assert len(page.json) <= 5 and "x-ms-continuation" in page.headers, columns
    copies = ", ".join(f"tags AS copy{number}" for number in range(64))
    for query in [f"SELECT {copies} {source}", f"SELECT tags, COUNT() {source} GROUP BY tags"]:
        answer = send(hub, "POST", "/devices/query", {"query": query})
        assert answer.status == 400 and "too large" in answer.text, answer.text[:200]
