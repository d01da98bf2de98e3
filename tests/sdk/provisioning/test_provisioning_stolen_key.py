"""The thief of a group's key can neither exceed the limits of the group nor take what other clients need."""

import asyncio

import pytest

import sas
from enrollments import Enrollment
from mqtt import Mqtt
from streams import abort

pytestmark = pytest.mark.one_node("each node has limits of its own")


async def test_devices_of_a_group_leave_connections_for_other_clients(new_hub):
    hub = new_hub("--hub-partitions", "4", "--limits-connections", "40").start()
    group, other = (Enrollment(hub, group=True) for _ in range(2))
    clients = []
    while True:
        device = group.device()
        device.register()
        client = await Mqtt.open(hub)
        client.send_connect(
            device.id,
            f"localhost/{device.id}/?api-version=2021-04-12",
            sas.token(f"localhost/devices/{device.id}", device.key),
        )
        if await client.return_code() != 0:
            break
        clients.append(client)
    assert 30 <= len(clients) <= 35
    other.device().register()
    clients.append(await Mqtt.connect(hub.device("neighbor")))
    await asyncio.gather(*(client.disconnect() for client in clients))


async def test_canceled_requests_create_no_device_without_a_registration(new_hub):
    hub = new_hub("--hub-partitions", "4").start()
    group = Enrollment(hub, group=True)
    devices = [group.device() for _ in range(60)]
    for number, device in enumerate(devices):
        client = await device.connect()
        client.publish("$dps/registrations/PUT/iotdps-register/?$rid=1", "{}", qos=0)
        await asyncio.sleep(number / 10_000)
        abort(client.writer)
    for device in devices:
        if hub.registry.get(device.id).status == 200:
            assert hub.registry.request("GET", f"/registrations/{device.id}").status == 200
