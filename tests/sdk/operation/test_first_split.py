"""Tokens and feedback from before the only partition of a hub is split."""

from edge import Gateway
from transfers import cli
from waiting import until

HUB_PARTITIONS = 1


def test_a_split_ends_the_pages_of_a_scope_and_hides_no_deletion_from_feedback(hub):
    gateway = Gateway(hub, "gateway")
    children = [hub.device(f"child-{number}", deviceScope=gateway.scope) for number in range(12)]
    for device in children:
        headers = {"iothub-ack": "full", "iothub-messageid": device.id}
        hub.registry.request("POST", f"/devices/{device.id}/messages/deviceBound", b"x", headers)
        assert hub.registry.request("DELETE", f"/devices/{device.id}/commands").status == 200
    link = gateway.page(size=8)[1]["continuationLink"]
    assert gateway.page(link=link)[0] == 200

    cli(hub, "partition", "double", "--force")

    assert gateway.page(link=link)[0] == 400, "it would repeat children"
    for device in children[1:]:
        hub.registry.delete(device.id)
    hub.device(children[1].id)
    receive = lambda: hub.registry.request("GET", "/messages/serviceBound/feedback")  # noqa: E731
    batch = until(lambda: (answer := receive()).status == 200 and answer.json, "the feedback")
    assert [record["deviceId"] for record in batch] == [children[0].id]
