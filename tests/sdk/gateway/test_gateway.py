"""The gateway API: devices behind an adapter are like native ones, and adapters cannot do more than they may."""

import asyncio
import time

import pytest

import eventhub
import sas
from adapters import GatewayHub, Stream, metric, policy, policy_metadata, proto
from certificates import Certificate
from mqtt import Mqtt
from raw_mqtt import MqttDevice
from waiting import until

HUB = GatewayHub


@pytest.fixture
def adapter(hub):
    stream = Stream(hub)
    yield stream
    stream.close()


def state(hub, device):
    return hub.registry.get(device.id).json["connectionState"]


def edge_device(hub, name, **fields):
    """Creates an edge device; returns it with the metadata of its adapter."""
    device = hub.device(name, capabilities={"iotEdge": True}, **fields)
    return device, [("ironhub-gateway", device.id), ("authorization", device.token())]


def child(hub, parent, name):
    return hub.device(name, parentScopes=[parent.record["deviceScope"]])


def test_a_device_sends_and_receives_like_a_native_one(hub, device, adapter, service):
    sent = service.send(device.id, "early", ack="full", key="value")
    adapter.attach(device)
    until(lambda: state(hub, device) == "Connected", "the device is connected")
    adapter.send(device.id, b"one", b"two")
    system = proto.SystemProperties(message_id="m1", content_type="application/json", content_encoding="utf-8")
    message = proto.TelemetryMessage(body=b"{}", system=system)
    message.properties.add(name="room", value="kitchen")
    message.properties.add(name="iothub-connection-device-id", value="other")
    adapter.ask(device.id, telemetry=proto.Telemetry(messages=[message]))
    asyncio.run(by_mqtt(device))
    events = eventhub.wait_for(hub, device.id, 4)
    assert [eventhub.body(event) for event in events] == [b"one", b"two", b"{}", b"{}"]
    hidden = {"x-opt-sequence-number", "x-opt-offset", "x-opt-enqueued-time", "iothub-enqueuedtime"}
    through, native = [
        {key: value for key, value in event["system"].items() if key not in hidden} for event in events[2:]
    ]
    assert through == native and events[2]["app"] == events[3]["app"] == {"room": "kitchen"}
    # The MQTT connection has replaced the device.
    assert adapter.event(device.id, "detached").reason == proto.Detached.TAKEN_OVER
    adapter.send(device.id, b"late", expect=404103)

    adapter.attach(device)
    service.patch_desired(device, {"interval": 5})
    adapter.ask(device.id, subscribe=proto.Subscribe(messages=1, methods=True, desired=True))
    desired = adapter.event(device.id, "desired")
    assert desired.version == 2 and b'"interval":5' in desired.json
    adapter.ask(device.id, confirm_desired=proto.ConfirmDesired(version=2))
    reported = adapter.ask(device.id, update_reported=proto.UpdateReported(json=b'{"on":true}'))
    assert reported.reported_version == 2
    conflict = proto.UpdateReported(json=b'{"on":false}', if_version=1)
    adapter.ask(device.id, update_reported=conflict, expect=412001)
    assert b'"reported":{"on":true' in adapter.ask(device.id, get_twin=proto.GetTwin()).twin.json

    message = adapter.event(device.id, "message")
    assert message.body == b"early" and message.system.message_id == sent
    assert {it.name: it.value for it in message.properties}["key"] == "value"
    abandon = proto.SettleMessage(sequence=message.sequence, outcome="ABANDON")
    adapter.ask(device.id, settle_message=abandon)
    again = adapter.event(device.id, "message")
    assert again.sequence == message.sequence and again.delivery_count == 1
    adapter.ask(device.id, settle_message=proto.SettleMessage(sequence=again.sequence), expect=400004)
    adapter.ask(device.id, settle_message=proto.SettleMessage(sequence=again.sequence, outcome="COMPLETE"))
    adapter.ask(device.id, settle_message=abandon, expect=412002)
    assert hub.registry.queued(device.id) == 0

    async def call():
        called = asyncio.create_task(asyncio.to_thread(service.invoke, device, "reboot", {"delay": 1}))
        method = await asyncio.to_thread(adapter.event, device.id, "method")
        assert method.name == "reboot" and method.json == b'{"delay": 1}'
        answer = proto.MethodResponse(id=method.id, status=201, json=b'{"ok":true}')
        await asyncio.to_thread(adapter.ask, device.id, method_response=answer)
        assert await called == (201, {"ok": True})

    asyncio.run(call())
    adapter.ask(device.id, detach=proto.Detach())
    until(lambda: state(hub, device) == "Disconnected", "the device is disconnected")
    adapter.attach(device)


async def by_mqtt(device):
    mqtt = await Mqtt.connect(device)
    await mqtt.send_acked(device.topic + "%24.mid=m1&%24.ct=application%2Fjson&%24.ce=utf-8&room=kitchen", b"{}")
    await mqtt.disconnect()


def test_a_device_needs_its_own_credentials(hub, device, adapter):
    other = hub.device(f"{device.id}-other")
    for credentials, expect in [
        (None, 401003),
        (proto.Credentials(key=other.primary), 401003),
        (proto.Credentials(key="?"), 401003),
        (proto.Credentials(token=other.token()), 401003),
        (proto.Credentials(token=device.token()), 0),
    ]:
        adapter.ask(device.id, attach=proto.Attach(credentials=credentials), expect=expect)
    adapter.attach(device, expect=409000)
    adapter.ask("no-such-device", attach=proto.Attach(credentials=proto.Credentials(key=other.primary)), expect=401003)
    # Requests that follow a refused login.
    attach = adapter.request(other.id, attach=proto.Attach())
    twin = adapter.request(other.id, get_twin=proto.GetTwin())
    adapter.post(attach, twin)
    assert [adapter.response(it).error.code for it in (attach, twin)] == [401003, 404103]


def test_an_adapter_needs_a_permission_that_no_policy_has_by_default(hub, device):
    name, key = (sas.parse(hub.service)[part] for part in ("SharedAccessKeyName", "SharedAccessKey"))
    refused = metric("ironhub.gateway.logins.refused.total")
    for metadata in [
        [],
        [("authorization", "x")],
        [("authorization", sas.token("localhost", key, name))],
        policy_metadata(hub, name="devices", rights="DeviceConnect"),
        [("authorization", device.token())],
        [("ironhub-gateway", device.id), ("authorization", device.token())],
        [("ironhub-gateway", device.id), ("authorization", sas.token("localhost", key, name))],
    ]:
        stream = Stream(hub, metadata)
        assert stream.refusal() == "UNAUTHENTICATED", metadata
        stream.close()
    assert metric("ironhub.gateway.logins.refused.total") == refused + 7


def test_an_edge_device_may_attach_only_its_children(hub, device):
    gateway, metadata = edge_device(hub, "gateway")
    inside = child(hub, gateway, "inside")
    adapter = Stream(hub, metadata)
    adapter.ask(inside.id, attach=proto.Attach())
    adapter.send(inside.id, b"x")
    (event,) = eventhub.wait_for(hub, inside.id, 1)
    assert '"scope":"device"' in event["system"]["iothub-connection-auth-method"]
    for outside in (device.id, "no-such-device"):
        adapter.ask(outside, attach=proto.Attach(), expect=401003)
    adapter.attach(device)
    # The device leaves the gateway.
    hub.registry.update(hub.registry.get(inside.id).json, parentScopes=[], deviceScope=None)
    assert adapter.event(inside.id, "detached").reason == proto.Detached.REKEYED
    adapter.send(device.id, b"x")
    # The gateway loses its key.
    record = hub.registry.get(gateway.id).json
    key = device.primary
    authentication = {"type": "sas", "symmetricKey": {"primaryKey": key, "secondaryKey": key}}
    assert hub.registry.update(record, authentication=authentication).status == 200
    assert adapter.refusal() == "UNAUTHENTICATED"
    until(lambda: state(hub, device) == "Disconnected", "the device is disconnected")


def test_an_adapter_can_have_a_certificate(hub, tmp_path):
    registered, other = Certificate(tmp_path, "adapter"), Certificate(tmp_path, "other")
    authentication = {"type": "selfSigned", "x509Thumbprint": {"primaryThumbprint": registered.thumbprint()}}
    record = hub.registry.create("certified", capabilities={"iotEdge": True}, authentication=authentication)
    inside = hub.device("behind-certificate", parentScopes=[record["deviceScope"]])
    adapter = Stream(hub, [("ironhub-gateway", "certified")], certificate=registered)
    adapter.ask(inside.id, attach=proto.Attach())
    adapter.send(inside.id, b"x")
    assert Stream(hub, [("ironhub-gateway", "certified")], certificate=other).refusal() == "UNAUTHENTICATED"
    assert Stream(hub, [("ironhub-gateway", "certified")]).refusal() == "UNAUTHENTICATED"
    adapter.close()


def test_the_death_of_an_adapter_returns_its_messages_at_once(hub, device, service):
    adapter = Stream(hub)
    adapter.attach(device)
    service.send(device.id, "kept")
    adapter.ask(device.id, subscribe=proto.Subscribe(messages=1))
    assert adapter.event(device.id, "message").body == b"kept"
    adapter.close()
    began = time.monotonic()
    until(lambda: state(hub, device) == "Disconnected", "the device is disconnected")
    assert time.monotonic() - began < 5

    async def receive():
        mqtt = await MqttDevice.login(device)
        await mqtt.subscribe(f"devices/{device.id}/messages/devicebound/#")
        assert (await mqtt.message())[1] == b"kept"
        await mqtt.disconnect()

    asyncio.run(receive())


def test_a_deleted_policy_ends_the_stream(hub, device):
    adapter = Stream(hub, policy_metadata(hub, name="temporary"))
    adapter.attach(device)
    assert hub.registry.request("DELETE", "/policies/temporary").status in (200, 204)
    assert adapter.refusal() == "UNAUTHENTICATED"
    until(lambda: state(hub, device) == "Disconnected", "the device is disconnected")


def test_tokens_can_be_renewed(hub, device, adapter):
    def credentials(seconds):
        return proto.Credentials(token=device.token(expiry=int(time.time()) + seconds))

    adapter.ask(device.id, attach=proto.Attach(credentials=credentials(600)))
    assert adapter.ask(device.id, renew=credentials(1200)).renewed.expires_ms > (time.time() + 1000) * 1000
    adapter.ask(device.id, renew=proto.Credentials(token="x"), expect=401003)
    adapter.send(device.id, b"x")
    account = sas.parse(policy(hub))
    token = sas.token("localhost", account["SharedAccessKey"], "adapter", expiry=int(time.time()) + 1200)
    assert adapter.ask("", renew=proto.Credentials(token=token)).renewed.expires_ms > time.time() * 1000
    adapter.ask("", renew=proto.Credentials(token=device.token()), expect=401003)
