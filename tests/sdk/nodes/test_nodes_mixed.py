"""Devices, services and consumers work together, although each of them is connected to another node."""

import itertools
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pytest
from azure.storage.blob import ContainerClient

import eventhub
from chosen_nodes import NUMBERS, ChosenNodesHub, on_node
from edge import Gateway, new_keys, sas_keys
from event_collector import EventCollector
from feedback import Feedback
from programs import BY_NAME
from raw_mqtt import MqttDevice
from service import Service
from test_edge_connections import CHANGES, code, tree  # noqa: F401 - fixture
from test_matrix_sessions import wait_for_disconnect
from test_matrix_upload import Files
from test_revocation import REMOVALS, PolicyDevice, create_policy, service_links, wait_for_close
from uploads import CONTENT
from waiting import until

HUB = ChosenNodesHub
# The nodes of the device, the service and the consumer. The leader of the device has each role once.
PLACES = [(1, 2, 3), (2, 3, 1), (3, 1, 2)]


def exchange(device, program, service, files, events):
    """Uses each feature once. Returns the id of a message whose feedback is due."""
    node = device.hub.hostname
    program.listen()
    program.watch()
    program.answer_methods()

    bodies = [f"{number} through {node}".encode() for number in range(10)]
    for body in bodies:
        program.send({"body": body, "app": []})
    until(lambda: [eventhub.body(event) for event in events.wait_for(device.id, 10)[-10:]] == bodies, "the telemetry")

    before = service.twin(device).properties.desired
    version = service.patch_desired(device, {"node": node}).properties.desired["$version"]
    notice = program.desired.take()
    # The previous session may have been too short to prove the arrival of its change.
    if notice == {"node": before.get("node"), "$version": version - 1}:
        notice = program.desired.take()
    assert notice == {"node": node, "$version": version}
    assert program.twin()["desired"]["node"] == node
    program.report({"node": node})
    twin = service.twin(device)
    assert (twin.properties.reported["node"], twin.connection_state) == (node, "Connected")

    message_id = service.send(device.id, "command", ack="full")
    message = program.take()
    assert (message["body"], message["messageId"]) == (b"command", message_id)
    program.settle(message)

    assert service.invoke(device, "echo", {"to": node}) == (200, {"to": node})

    program.upload(node, CONTENT)
    notification = files.wait_for(f"{device.id}/{node}")
    assert notification["blobSizeInBytes"] == len(CONTENT)
    with ContainerClient.from_connection_string(
        service.hub.storage, "ironhub-uploads", connection_verify=service.hub.ca
    ) as uploads:
        assert uploads.download_blob(notification["blobName"]).readall() == CONTENT
    return message_id


def test_device_service_and_consumer_use_three_nodes(hub, agent):
    devices = {BY_NAME[name]: hub.device(f"mixed-{name}") for name in ("python-mqtt", "node-amqp")}
    message_ids = []
    for device_node, service_node, consumer_node in PLACES:
        files = Files(hub.at(service_node), agent)
        with (
            closing(Service(hub.at(service_node))) as service,
            closing(EventCollector(hub.at(consumer_node))) as events,
        ):
            for kind, device in devices.items():
                device = on_node(device, device_node)
                with closing(kind.open(device, agent)) as program:
                    message_ids.append(exchange(device, program, service, files, events))
        agent.ask("serviceClose", client=files.name)
    # The hub sends only one batch of feedback in 15 s.
    with closing(Feedback(hub.at(2), agent)) as feedback:
        assert {feedback.wait_for(message_id)["statusCode"] for message_id in message_ids} == {"Success"}


@pytest.mark.parametrize("kinds", [("paho-mqtt", "node-amqp"), ("node-amqp", "paho-mqtt")], ids=" then ".join)
def test_new_connection_replaces_the_one_on_another_node(hub, device, start, kinds):
    # The sequence has each pair of nodes in both directions.
    older = None
    for number, name in zip((1, 2, 3, 1, 3, 2, 1), itertools.cycle(kinds)):
        program = start(BY_NAME[name], on_node(device, number))
        program.answer_methods()
        if older:
            wait_for_disconnect(*older)
        assert hub.registry.invoke(device, "echo", number, connect=30).json == {"status": 200, "payload": number}
        assert program.calls.take()["payload"] == number
        assert hub.registry.twin(device)["connectionState"] == "Connected"
        older = program, BY_NAME[name]


REVOCATIONS = {
    "disabled": lambda registry, device: registry.update(device.record, status="disabled"),
    "deleted": lambda registry, device: registry.delete(device.id),
    "new keys": lambda registry, device: registry.update(device.record, authentication=sas_keys(new_keys())),
}


@pytest.mark.parametrize("how", REVOCATIONS)
async def test_revoked_device_is_closed_and_refused_on_every_node(hub, device, how):
    for number, other, _ in PLACES:
        # The same id keeps the device in its partition, so each of the nodes is its leader once.
        hub.registry.delete(device.id)
        revoked = hub.at(number).device(device.id)
        client = await MqttDevice.login(revoked)
        assert REVOCATIONS[how](hub.at(other).registry, revoked).status in (200, 204)
        for any_number in NUMBERS:
            assert await code(on_node(revoked, any_number)) == 5
        await wait_for_close(client, f"on node {number}")


@pytest.mark.parametrize(("number", "how"), zip(NUMBERS, REMOVALS))
async def test_revoked_policy_closes_its_clients_on_every_node(hub, number, how):
    policy = await create_policy(hub, f"revoked-{number}")
    clients = []
    for other in NUMBERS:
        clients.append(await MqttDevice.login(PolicyDevice(hub.at(other).device(f"signed-{number}-{other}"), policy)))
        clients.append((await service_links(hub.at(other), policy))[0])
    assert (await REMOVALS[how](hub.at(number), policy["keyName"])).status in (200, 204)
    for client in clients:
        await wait_for_close(client, how)


@pytest.mark.parametrize("change", [change for change in CHANGES if not change.startswith("the child")])
async def test_sessions_below_a_revoked_gateway_end_on_every_node(hub, tree, change):  # noqa: F811
    children = []
    for number in NUMBERS:
        child = tree.top.behind(hub.device(f"{tree.deep.id}-{number}", deviceScope=tree.below.scope).id)
        child.hub = hub.at(number)
        children.append(child)
    clients = [await MqttDevice.login(child) for child in children]
    CHANGES[change](hub, tree)
    for child, client in zip(children, clients):
        assert await code(child) == 5
        await wait_for_close(client, change)


def test_concurrent_changes_of_parents_form_no_cycle(hub):
    for attempt in range(5):
        gateways = [Gateway(hub, f"ring-{attempt}-{number}") for number in NUMBERS]

        def adopt(number, gateways=gateways):
            child, parent = gateways[number - 1], gateways[number % 3]
            return hub.at(number).registry.update(child.device.record, parentScopes=[parent.scope]).status

        with ThreadPoolExecutor() as pool:
            assert sorted(pool.map(adopt, NUMBERS)) == [200, 200, 400]
