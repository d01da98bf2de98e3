"""Rollouts in stages, with devices that report their results."""

from contextlib import ExitStack

from browser import chromium, expect, new_person, owner, sdk_device  # noqa: F401
from enrollments import ironhub
from rollouts import count_desired, create_fleet, until_applied
from waiting import until


def until_desired(hub, devices, name, value, number):
    """Returns the ids of the devices with a desired value, when there are so many."""

    def find():
        found = [it.id for it in devices if hub.registry.twin(it)["properties"]["desired"].get(name) == value]
        return len(found) == number and found

    return until(find, f"{name} = {value} on {number} devices")


def confirm(person, action, promise):
    person.click(f"{action}…")
    person.sees(promise, "dialog")
    person.submit(action)


def test_rollout_halts_continues_and_is_deleted(hub, owner):
    devices = create_fleet(hub, "pump")
    for device in devices:
        hub.registry.update_twin(device, {"properties": {"desired": {"firmware": "4.2"}}})
    owner.open("rollouts?new=tags.fleet%20%3D%20'pump'")
    expect(owner.page.get_by_label("Stages, in %")).to_have_value("1, 10, 100")
    owner.fill("Name", "firmware-4")
    owner.fill("Desired properties", '{"firmware": "4.3", "url": "https://files.example.org/pump-4.3.bin"}')
    owner.fill("Stages, in %", "20, 80, 100")
    owner.fill("Failed when", "IS_DEFINED(properties.reported.error)")
    owner.check("rollout-form")
    owner.click("Show failure limit, waiting time, priority and metrics", "checkbox")
    owner.fill("Metrics", "lyon=SELECT deviceId FROM devices WHERE tags.site = 'lyon' AND tags.fleet = 'pump'")
    owner.click("Start rollout")
    owner.sees("This applies to 5 devices now. The first stage updates 1 device.", "dialog")
    owner.submit("Start rollout")
    [first] = until_desired(hub, devices, "firmware", "4.3", 1)
    owner.sees("is done on 0 of 5 devices.", "h1")
    owner.sees("Stage 2 begins when 1 more device is done.", "Stages")
    owner.sees(first, "Pending devices")
    owner.sees("pump-4.3.bin", "Content")
    owner.sees("lyon3", "Metrics")

    with ExitStack() as stack:
        clients = {it.id: stack.enter_context(sdk_device(it)) for it in devices}
        clients[first].patch_twin_reported_properties({"firmware": "4.3"})
        broken = min(set(until_desired(hub, devices, "firmware", "4.3", 4)) - {first})
        clients.pop(broken).patch_twin_reported_properties({"firmware": "4.2", "error": "<b>bad checksum\u202e"})
        owner.sees("has halted: 1 of 4 devices failed.", "h1")
        owner.sees(broken, "Failed devices")
        owner.sees('error: "<b>bad checksum\\u{202e}"', "Failed devices")
        owner.check("rollout")
        owner.click("1 done")
        owner.page.reload()
        owner.sees(first, "Done devices")
        owner.press("g", "u")
        owner.sees("One rollout is halted.", "h1")
        owner.sees("1 done, 1 failed, 2 pending, 1 waiting")
        owner.check("rollouts")

        owner.open(f"device?id={first}")
        owner.sees("not reported", "Twin")
        owner.sees("rollout firmware-4", "Twin")
        expect(owner.page.locator("tr.differs")).to_have_count(0)
        owner.check("controlled-twin")
        owner.click("Edit the twin")
        owner.fill("Desired properties", '{"firmware": "5"}')
        owner.click("Save")
        owner.sees("The rollout firmware-4 controls firmware.", "dialog")
        owner.submit("Save")
        until_desired(hub, devices, "firmware", "4.3", 4)
        owner.page.get_by_role("link", name="firmware-4").first.click()

        confirm(owner, "Continue", "So far, 1 device failed.")
        for client in clients.values():
            client.patch_twin_reported_properties({"firmware": "4.3"})
        owner.sees("Completed", ".head")
    owner.sees("is done on 4 of 5 devices, and failed on 1.", "h1")
    owner.click("History", "link")
    owner.sees("the hub itself", "tr:has-text('Halted the rollout firmware-4')")
    owner.page.go_back()

    owner.click("Delete…")
    owner.sees("Deleting a completed rollout also rolls it back.", "dialog")
    owner.sees("This takes firmware, url back from 5 devices. Each twin gets its earlier value", "dialog")
    owner.fill("Type firmware-4 to confirm", "firmware-4")
    owner.submit("Delete")
    owner.sees("There is no rollout.", "h1")
    until_desired(hub, devices, "firmware", "4.2", 5)
    assert count_desired(hub, devices, "url") == 0


def test_each_control_keeps_its_promise(hub, owner):
    devices = create_fleet(hub, "cool")
    desired = '{"setpoint": -20}'
    ironhub(
        hub, "rollout", "create", "colder", "--where", "tags.fleet = 'cool'", "--desired", desired, "--stages", "20,100"
    )
    until_applied(hub, "colder", 1)
    owner.open("rollout?id=colder")
    owner.sees("1 pending", ".tally")
    confirm(owner, "Next stage", "for 1 pending device. 100 % of the devices then have the values.")
    until_desired(hub, devices, "setpoint", -20, 5)

    owner.click("Pause")
    owner.sees("Paused in stage 2 of 2", ".head")
    late = hub.device("cool-late")
    hub.registry.update_twin(late, {"tags": {"fleet": "cool"}})
    owner.sees("1 waiting", ".tally")
    assert count_desired(hub, [late], "setpoint") == 0
    confirm(owner, "Continue", "Further devices get the values")
    until_applied(hub, "colder", 6)

    owner.sees("Running", ".head")
    owner.click("Edit…")
    owner.sees('"properties.desired.setpoint": -20', "dialog")
    owner.fill("Devices", "tags.fleet = 'cool' AND tags.site = 'lyon'")
    owner.click("Show failure limit, waiting time, priority and metrics", "checkbox")
    owner.fill("Priority", "20")
    owner.fill("A stage needs, in % done", "0")
    owner.fill("Wait after each stage, in minutes", "30")
    owner.click("Save")
    owner.sees("This applies to 3 devices now. This takes setpoint back from 3 devices.", "dialog")
    owner.submit("Save")
    owner.sees("Priority20", "Rules")
    owner.sees("The rollout completes in 30 min", "Stages")
    until_desired(hub, devices, "setpoint", -18, 2)
    until_applied(hub, "colder", 3)

    confirm(owner, "Roll back", "This takes setpoint back from 3 devices.")
    owner.sees("colder is rolled back.", "h1")
    until_desired(hub, devices, "setpoint", -18, 5)
    confirm(owner, "Start again", "20 % of the devices get the values.")
    until_desired(hub, devices, "setpoint", -20, 1)


def test_rollout_of_an_azure_sdk_lists_its_modules(hub, owner):
    hub.device("gate").add_module("camera")
    body = {"targetCondition": "FROM devices.modules", "content": {"moduleContent": {"properties.desired.zoom": 2}}}
    assert hub.registry.request("PUT", "/configurations/zoom", body).status == 200
    owner.open("rollout?id=zoom")
    owner.sees("This rollout has no stages", "Stages")
    owner.click("gate/camera", "link")
    owner.sees("rollout zoom", "Twin of the module camera")
