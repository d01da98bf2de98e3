"""Each dialog that cuts off devices or removes data names its effect, and the hub then does exactly that."""

from contextlib import contextmanager
from pathlib import Path

from azure.iot.device import IoTHubDeviceClient, MethodResponse

import eventhub
import routing
import sas
from browser import chromium, expect, json_message, new_person, owner, sdk_device  # noqa: F401
from enrollments import Enrollment, IssuedCertificate, ironhub
from https_device import HttpsDevice
from rollouts import count_desired, create_fleet, roll_out, until_applied
from waiting import until


def delete_by_name(person, name):
    person.fill(f"Type {name} to confirm", name)
    person.submit("Delete")


def until_state(device, state):
    until(lambda: device.hub.registry.get(device.id).json["connectionState"] == state, f"{device.id} is {state}")


@contextmanager
def connect_with_policy(device, policy):
    """The device, connected once with a token of the policy's primary key."""
    key = device.hub.registry.request("GET", f"/policies/{policy}").json["primaryKey"]
    token = sas.token(f"localhost/devices/{device.id}", key, policy)
    client = IoTHubDeviceClient.create_from_sastoken(
        token, server_verification_cert=Path(device.hub.ca).read_text(), connection_retry=False
    )
    try:
        client.connect()
        until_state(device, "Connected")
        yield client
    finally:
        client.shutdown()


def test_rollout_removes_its_properties_and_a_deployment_keeps_them(hub, owner):
    devices = create_fleet(hub, "cool")
    roll_out(
        hub, "cool", {"deviceContent": {"properties.desired.firmware": "4.3.0", "properties.desired.setpoint": -20}}
    )
    modules = [device.add_module("camera") for device in create_fleet(hub, "edge")]
    roll_out(hub, "edge", {"modulesContent": {"camera": {"properties.desired": {"zoom": 2}}}})
    until(lambda: count_desired(hub, modules, "zoom") == 5, "the deployment")
    owner.open("rollout?id=cool")
    owner.click("Edit…")
    for condition, effect in [
        ("tags.flete = 'cool'", "This applies to 0 devices now. This removes firmware, setpoint from 5 devices."),
        ("fleet:cool OR site:oslo", "such as tags.fleet = 'cool'"),
        ("lastActivityTime<2026-12-27", "Put quotes around the date"),
        # The condition is undefined for the two devices that it drops.
        (
            "tags.fleet = 'cool' AND tags.site = 'lyon'",
            "This applies to 3 devices now. This removes firmware, setpoint from 2 devices.",
        ),
    ]:
        owner.fill("Devices", condition)
        owner.click("Save")
        owner.sees(effect, "dialog")
    owner.submit("Save")
    until_applied(hub, "cool", 3)
    assert count_desired(hub, devices, "firmware") == 3

    owner.sees("tags.site = 'lyon'", "Rules")
    owner.click("Delete…")
    owner.sees("This removes firmware, setpoint from 3 devices. Earlier values do not return", "dialog")
    owner.check("delete-rollout")
    # The page can refresh while its rollout is being deleted.
    owner.expected_failures = {404}
    delete_by_name(owner, "cool")
    until_applied(hub, "cool", 0)
    assert count_desired(hub, devices, "firmware") == count_desired(hub, devices, "setpoint") == 0

    owner.click("edge", "link")
    owner.click("Edit…")
    owner.fill("Priority", "7")
    owner.click("Save")
    owner.sees("This applies to 5 devices now. It can replace their modules.", "dialog")
    owner.click("Cancel")
    owner.click("Delete…")
    owner.sees("The deployment ends on 5 devices. Its modules stay", "dialog")
    delete_by_name(owner, "edge")
    until_applied(hub, "edge", 0)
    until(
        lambda: not any(hub.registry.twin(module).get("configurations") for module in modules),
        "the end of the deployment",
    )
    assert count_desired(hub, modules, "zoom") == 5


def test_dialogs_of_a_device_count_its_modules_messages_and_children(hub, owner):
    gateway = hub.device("gw", capabilities={"iotEdge": True})
    ironhub(hub, "device", "create", "child", "--edge", "--parent", "gw")
    ironhub(hub, "device", "create", "grandchild", "--parent", "child")
    camera = gateway.add_module("camera")
    for body in ("a", "b"):
        ironhub(hub, "c2d", "send", "gw", body)
    owner.expected_failures = {404}
    owner.open("device?id=gw")
    owner.click("Purge…")
    owner.sees("The device will not receive 2 messages.", "dialog")
    owner.submit("Delete")
    assert hub.registry.queued("gw") == 0

    owner.click("Renew keys…")
    owner.sees("Modules keep their own keys.This also cuts off 2 devices behind it.", "dialog")
    owner.click("Renew")
    owner.click("Close")
    assert camera.primary in str(hub.registry.request("GET", "/devices/gw/modules/camera").json)
    owner.click("Delete camera")
    delete_by_name(owner, "camera")
    assert hub.registry.request("GET", "/twins/gw/modules/camera").status == 404

    owner.click("Delete…")
    owner.sees("2 modules and 0 queued messages for good. This also cuts off 2 devices behind it.", "dialog")
    delete_by_name(owner, "gw")
    assert [
        hub.registry.request("GET", path).status
        for path in ("/twins/gw", "/twins/gw/modules/$edgeHub", "/devices/child")
    ] == [404, 404, 200]


def test_group_shows_its_devices_and_they_keep_their_identity(hub, owner):
    group = Enrollment(hub, "sensors", group=True)
    devices = [group.device(f"sn-{number}") for number in range(3)]
    for device in [*devices, Enrollment(hub, "stranger").device()]:
        device.register()
    owner.expected_failures = {404}
    owner.open("enrollment-group?id=sensors")
    for name, rows in (("Last attempts", "li"), ("Registrations", "tbody tr")):
        expect(owner.page.get_by_role("region", name=name, exact=True).locator(rows)).to_have_count(3)
    owner.open("enrollment?id=sn-2")
    owner.click("Delete the registration sn-2")
    owner.submit("Delete")
    owner.open("enrollment-group?id=sensors")
    owner.click("Disable sensors")
    owner.sees("The group has registered 2 devices. They keep their identity, but cannot register again", "dialog")
    owner.submit("Disable")
    for device in (devices[0], group.device("sn-004")):
        device.try_to_register()
        assert device.log()[0]["problem"]
    owner.sees("sn-004", "Last attempts")
    owner.click("Delete sensors")
    owner.sees("has registered 2 devices", "dialog")
    delete_by_name(owner, "sensors")
    assert [hub.registry.get(device.id).status for device in devices] == [200] * 3
    owner.open("device?id=sn-004")
    owner.sees("the registration was refused", "Connections and refusals")


def test_dialogs_say_when_a_device_gets_no_further_certificate(hub, owner, tmp_path):
    device = Enrollment(hub, "meters", group=True, credentialPolicyName="default").device("meter-1")
    csr = IssuedCertificate(tmp_path, device.id).csr
    device.register(csr=csr)
    owner.expected_failures = {404}
    owner.open("enrollment?id=meter-1")
    owner.click("Delete the registration meter-1")
    owner.sees("can register again only after you delete the device", "dialog")
    owner.submit("Delete")
    device.expect_refusal(409202, "device_conflict", csr=csr)
    ironhub(hub, "device", "delete", device.id)
    device.register(csr=csr)

    owner.open("enrollment-group?id=meters")
    owner.click("Edit meters")
    owner.scope.get_by_label("The hub signs their certificate requests").uncheck()
    owner.click("Save")
    owner.sees("Devices that request a certificate can no longer register. meters has 1 device.", "dialog")
    owner.submit("Save")
    device.expect_refusal(400210, "certificate_refused", csr=csr)


def test_event_log_loses_its_route_and_its_receivers_only_with_consent(hub, owner):
    routing.put(
        hub,
        {
            "endpoints": {"eventHubs": [{"name": "alarms"}]},
            "routes": [routing.route("both", "DeviceMessages", "events", "alarms")],
            "fallbackRoute": {"isEnabled": False},
        },
    )
    device = hub.device("siren")
    owner.open("route?id=both")
    owner.click("Edit both")
    owner.scope.get_by_label("alarms").uncheck()
    owner.click("Save")
    owner.sees("This route then sends nothing more to alarms.", "dialog")
    owner.fill("Condition", "false")
    owner.click("Save")
    owner.sees("Those that match no other route are acknowledged and dropped.", "dialog")
    owner.submit("Save")
    eventhub.send(device, 1)
    device.until_logged("no_route", None)
    with eventhub.receiving(hub, "0", {"connection_string": routing.connection_string(hub, "alarms")}) as receiver:
        until(receiver.started.is_set, "the receiver")
        owner.open("event-log?id=alarms")
        owner.click("Delete the event log alarms")
        owner.sees("This disconnects 1 receiver.", "dialog")
        delete_by_name(owner, "alarms")
        receiver.wait_for_error()


def test_dialogs_of_routes_say_which_messages_are_lost(hub, owner, webhook):
    server = webhook(lambda number, events: 503)
    routing.put(
        hub,
        {
            **routing.webhook_routing(server, maxDeliveryCount=100, maxRetryDelayInSeconds=1),
            "fallbackRoute": {"isEnabled": False},
        },
    )
    device = hub.device("sender")
    owner.open("route?id=r")
    with sdk_device(device) as client:
        for body in ("1", "2"):
            client.send_message(json_message(body))
        owner.click("Delete the route r")
        owner.sees(
            "Those that match no other route are acknowledged and dropped. Stored ones are still delivered.", "dialog"
        )
        owner.submit("Delete")
        client.send_message(json_message("3"))
        device.until_logged("no_route", None)
    owner.open("endpoint?id=hook")
    owner.click("Delete the endpoint hook")
    owner.sees("It has 2 waiting messages.", "dialog")
    owner.click("Cancel")
    server.answers = lambda number, events: 200
    until(lambda: routing.health(hub, "hook")["delivered"] == 2, "the stored messages")

    server.answers = lambda number, events: 503
    document = routing.webhook_routing(server, maxDeliveryCount=100, maxRetryDelayInSeconds=1)
    routing.put(hub, document)
    eventhub.send(device, 1)
    routing.put(hub, {**document, "routes": []})
    owner.click("Delete the endpoint hook")
    owner.sees("It has 1 waiting message.", "dialog")
    # The page may ask for the health while the endpoint is deleted.
    owner.expected_failures = {404}
    delete_by_name(owner, "hook")
    routing.put(hub, document)
    assert routing.health(hub, "hook")["backlog"] == 0


def test_deleted_consumer_group_loses_its_receivers_and_no_message(hub, owner):
    routing.put(hub, {})
    device = hub.device("meter")
    eventhub.send(device, 1)
    ironhub(hub, "consumer-group", "create", "billing")
    before = eventhub.read_all(hub)
    with eventhub.receiving(hub, "0", {"group": "billing"}) as receiver:
        until(receiver.started.is_set, "the receiver")
        owner.open("event-log?id=events&group=billing")
        owner.click("Delete the consumer group billing")
        owner.sees("This disconnects 1 receiver.", "dialog")
        owner.submit("Delete")
        receiver.wait_for_error()
    assert eventhub.read_all(hub) == before


def test_canceled_job_leaves_finished_devices_as_they_are(hub, owner):
    done, _ = (hub.device(name) for name in ("job-done", "job-away"))
    with sdk_device(done) as client:
        client.on_method_request_received = lambda call: client.send_method_response(
            MethodResponse.create_from_method_request(call, 200)
        )
        job = {
            "jobId": "half",
            "type": "scheduleDeviceMethod",
            "queryCondition": "STARTSWITH(deviceId, 'job-')",
            "cloudToDeviceMethod": {"methodName": "m", "connectTimeoutInSeconds": 300},
        }
        assert hub.registry.request("PUT", "/jobs/v2/half", job).status == 200
        owner.open("job?id=half")
        owner.sees("1 of 2 devices succeeded", "h1")
    owner.click("Cancel job…")
    owner.submit("Cancel job")
    owner.sees("The job is cancelled: 1 of 2 devices succeeded", "h1")


def test_selected_devices_are_disconnected_or_disabled_with_those_behind_them(hub, owner):
    gateway, _ = (hub.device(name, capabilities={"iotEdge": True}) for name in ("hall-1", "hall-2"))
    for name in ("hall-1", "hall-2"):
        ironhub(hub, "device", "create", f"in-{name}", "--parent", name)
    owner.open("devices?q=hall")
    owner.sees("hall-2")
    owner.press("j", "x", "j", "x")
    with connect_with_policy(gateway, "device") as client:
        owner.click("Disconnect…")
        owner.submit("Disconnect 2 devices")
        until(lambda: not client.connected, "the disconnect")
        client.connect()
        owner.click("Disable…")
        owner.sees("This also cuts off 2 devices behind them.", "dialog")
        owner.submit("Disable 2 devices")
        until(lambda: not client.connected, "the second disconnect")


def test_dialogs_of_a_policy_cut_off_its_devices(hub, owner):
    device = hub.device("online")

    def remove_right():
        owner.click("Edit tokens")
        owner.scope.get_by_label("DeviceConnect").uncheck()
        owner.click("Save")
        owner.sees(
            "All clients of this policy lose DeviceConnect. Devices can use this policy: up to 1 connected device.",
            "dialog",
        )
        assert "DeviceConnect" in hub.registry.request("GET", "/policies/tokens").json["rights"]
        owner.submit("Save")

    def renew_key():
        owner.click("Renew key of tokens")
        owner.sees("up to 1 connected device.", "dialog")
        owner.scope.get_by_label("Key", exact=True).select_option("primary")
        owner.submit("Renew")

    def delete():
        owner.click("Delete tokens")
        owner.sees("up to 1 connected device.", "dialog")
        delete_by_name(owner, "tokens")

    owner.open("access")
    for change in (remove_right, renew_key, delete):
        hub.registry.request("PUT", "/policies/tokens", {"rights": "RegistryRead, DeviceConnect"})
        owner.page.reload()
        with connect_with_policy(device, "tokens"):
            change()
            until_state(device, "Disconnected")


def test_dialogs_of_settings_stop_registrations_and_delete_events(hub, owner):
    routing.put(hub, {})
    device = Enrollment(hub).device()
    device.register()
    owner.open("settings?tab=provisioning")
    owner.click("Change provisioning.enabled")
    owner.sees("While this is off, devices cannot register: ", "dialog")
    owner.scope.get_by_role("combobox").select_option("false")
    owner.submit("Save")
    assert device.try_to_register().status >= 400

    sender = hub.device("talker")
    for _ in range(12):
        assert HttpsDevice(sender).request("POST", "/messages/events", bytes(200_000))[0] == 204
    owner.click("Events", "link")
    owner.click("Change events.retention_bytes")
    owner.sees("A smaller size deletes the oldest events for good", "dialog")
    owner.scope.get_by_role("textbox").fill(str(1 << 20))
    owner.submit("Save")
    until(
        lambda: 0 < len(eventhub.of_device(eventhub.read_all(hub), sender.id)) < 12, "the deletion of the oldest events"
    )
