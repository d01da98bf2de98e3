"""The first minute, and the tasks of the console with devices of the Python SDK."""

import json
import os
import pty
import queue
import re
import subprocess
import threading
from pathlib import Path

import paho.mqtt.client as paho
import pytest
from azure.iot.device import MethodResponse

from browser import TOOLS, chromium, expect, json_message, new_person, owner, sdk_device  # noqa: F401
from waiting import LIMIT, until

ASSETS = Path(__file__).parents[3] / "broker/console/assets"
ATTACK = "<img src=x onerror=alert(1)><script>alert(2)</script>"


def test_scripts_pass_the_type_checker():
    node = Path(os.environ["IRONHUB_SDK"], "node/node")
    options = "--allowJs --checkJs --noEmit --strict false --noUnusedLocals --target esnext --module preserve"
    result = subprocess.run(
        [node, TOOLS / "node_modules/.bin/tsc", *options.split(), ASSETS / "app.js"],
        capture_output=True,
        text=True,
        check=False,
    )
    assert result.returncode == 0, result.stdout


@pytest.mark.one_node("the hub is started as on a laptop")
def test_link_of_a_new_hub_leads_to_the_first_message(tmp_path, new_person):
    terminal, its_end = pty.openpty()
    hub = subprocess.Popen(
        [os.environ["IRONHUB_BIN"], "serve"],
        cwd=tmp_path,
        env={**os.environ, "PATH": "/nonexistent"},
        stdin=its_end,
        stdout=its_end,
        stderr=its_end,
    )
    os.close(its_end)
    try:
        with open(terminal, errors="replace", closefd=False) as output:
            link = next(found[0] for line in output if (found := re.search(r"http://\S+#\w+", line)))
        person = new_person()
        person.follow(link)
        person.sees("Your hub is ready.", "h1")
        assert "#" not in person.page.url
        person.check("first-minute")

        person.click("mosquitto")
        person.sees("mosquitto_pub", ".snippet")
        # The program is not installed, as after the first command of the README.
        person.sees("export PATH=", ".snippet")
        recipe = person.page.locator(".snippet pre").inner_text()
        subprocess.run(["bash", "-ec", recipe], cwd=tmp_path, check=True, timeout=LIMIT)
        person.sees("dev1 has sent:")
        person.click("Or send a test message from here")
        person.click("Where did the message go?", "link")
        person.sees("Stored in the event log events.", "h1")

        stranger = new_person()
        stranger.expected_failures = {401}
        stranger.visit(link)
        stranger.sees("This link was already used")
        stranger.check("used-link")
        for each in (person, stranger):
            each.page.goto("about:blank")
    finally:
        hub.terminate()
        hub.wait(LIMIT)
        os.close(terminal)


def test_device_is_watched_and_controlled(hub, owner):
    device = hub.device("cool-1")
    hub.registry.update_twin(device, {"tags": {"site": "lyon"}, "properties": {"desired": {"setpoint": -18}}})
    with sdk_device(device) as client:
        patches = queue.Queue()
        client.on_twin_desired_properties_patch_received = patches.put
        client.on_method_request_received = lambda it: client.send_method_response(
            MethodResponse.create_from_method_request(it, 200, {"started": it.payload["minutes"]})
        )
        client.send_message(json_message('{"t":-13.0,"door":"closed"}'))

        # Only with the keyboard.
        owner.press("/")
        owner.page.keyboard.type("cool-")
        owner.sees("cool-1", "[role=listbox]")
        owner.check("finder")
        owner.press("Enter")
        owner.sees("Connected over MQTT")
        owner.sees('{"t":-13.0,"door":"closed"}', "Activity")
        owner.sees("Live", ".stream .status")

        client.send_message(json_message('{"t":-11.4,"n":12345678901234567890}', "m-2", level="high"))
        owner.sees("12345678901234567890", "Activity")
        client.patch_twin_reported_properties({"setpoint": -18, "firmware": "4.2.1"})
        owner.sees("4.2.1", "Twin")

        owner.press("t")
        owner.fill("Desired properties", '{"firmware": "4.3.0"}')
        owner.check("edit-twin")
        owner.submit("Save")
        while "firmware" not in (patch := patches.get(timeout=LIMIT)):
            pass
        assert {**patch, "$version": 0} == {"firmware": "4.3.0", "setpoint": None, "$version": 0}
        owner.sees("4.3.0", "tr.differs")

        owner.press("m")
        owner.page.keyboard.type("defrost")
        owner.press("Tab")
        owner.page.keyboard.type('{"minutes": 12345678901234567891}')
        owner.sees("""ironhub method invoke defrost cool-1 --payload '{"minutes": 12345678901234567891}'""", ".cli")
        owner.press("Enter")
        owner.sees('200{"started":12345678901234567891}', "Call a method")

        owner.click("Send a message")
        owner.fill("Body", "Inspection at 15:00")
        owner.fill("Message id", "price-list-88")
        owner.fill("Properties", "room=kitchen")
        owner.submit("Send")
        owner.sees("price-list-88", "Messages to the device")
        for text in ("Reported", "Desired", "defrost: 200 in", "price-list-88 is queued"):
            owner.sees(text, "Activity")
        owner.page.get_by_role("button", name="12345678901234567890").click()
        owner.sees("levelhigh", ".detail")
        owner.check("device")
        owner.click("Continue")

        messages = queue.Queue()
        client.on_message_received = messages.put
        received = messages.get(timeout=LIMIT)
        assert (received.data, received.custom_properties) == (b"Inspection at 15:00", {"room": "kitchen"})
        owner.sees("price-list-88 is completed", "Activity")
        owner.sees("The queue is empty.")

        owner.click("Disable…")
        owner.fill("Reason", "stolen")
        owner.submit("Disable 1 device")
        owner.sees("Disabled “stolen”")
    assert hub.registry.get(device.id).json["authentication"]["symmetricKey"]["primaryKey"] == device.primary

    owner.click("Renew keys…")
    owner.check_commands()
    owner.click("Renew")
    owner.sees("SharedAccessKey=")
    renewed = hub.registry.get(device.id).json
    assert renewed["status"] == "disabled" and device.primary not in json.dumps(renewed)
    owner.sees(renewed["authentication"]["symmetricKey"]["primaryKey"])
    owner.click("Close")

    owner.expected_failures = {404}
    owner.press("m", "Enter")
    expect(owner.page.get_by_role("alert")).to_be_visible()
    owner.click("Delete…")
    owner.fill("Type cool-1 to confirm", "cool-1")
    owner.submit("Delete")
    assert hub.registry.get(device.id).status == 404


def test_devices_are_found_and_changed_together(hub, owner):
    versions = ["4.2.1", "4.10.0", "4.3"]
    items = [
        {
            "id": f"pump-{n:03}",
            "importMode": "create",
            "tags": {"site": "nice" if n % 2 else "saint denis", "floor": n % 5},
            "properties": {"reported": {"firmware": versions[n % 3]}},
        }
        for n in range(90)
    ]
    assert hub.registry.request("POST", "/devices", items).json["isSuccessful"]
    owner.press("g", "d")
    for text, found in [
        ("pump-01", 10),
        ("*p-08", 10),
        ('site:"saint denis"', 45),
        ("pump firmware<4.10", 60),
        ("floor>=3 site:nice", 18),
        ("pump is:offline floor:0", 18),
        ("where tags.floor = 1 OR tags.floor = 2", 36),
        ("tags.site = 'saint denis'", 45),
        ("SELECT * FROM devices WHERE tags.floor = 1", 18),
        ("floor:1 OR floor:2", 36),
        ("floor:1 OR floor:2 site:nice", 18),
        ("pump lastActivityTime<2026-12-27", 90),
        ("tags.floor IN [1, 2, 3]", 54),
        ("site:nice", 45),
    ]:
        owner.fill("Search devices", text)
        owner.press("Enter")
        expect(owner.page.locator(".search .box strong")).to_have_text(str(found))
    owner.fill("Count by", "firmware")
    owner.press("Enter")
    owner.sees("4.10.015", ".bars")

    # The address has the search.
    owner.page.reload()
    owner.sees("4.10.015", ".bars")
    owner.press("j", "x", "j", "x")
    owner.sees("2 selected")
    owner.check("devices")
    owner.click("Select all 45")
    owner.click("Disable…")
    owner.submit("Disable 45 devices")
    owner.sees("45 of 45 devices succeeded", "h1")
    assert hub.registry.request("GET", "/statistics/devices").json["disabledDeviceCount"] == 45
    owner.click("Show the devices", "link")
    owner.click("Select this page", "checkbox")
    owner.click("Update twins…")
    owner.fill("Desired properties", '{"interval": 5}')
    owner.submit("Start job")
    owner.sees("45 of 45 devices succeeded", "h1")
    owner.check("job")

    owner.open("devices?q=pump")
    owner.click("Next")
    owner.sees("pump-089")
    expect(owner.page.locator("tbody tr")).to_have_count(40)


def test_texts_of_strangers_stay_text(hub, owner):
    owner.open("devices")
    for device_id in ("..", "-a'$(reboot)%41#?"):
        owner.click("Create device…")
        owner.fill("Device id", device_id)
        owner.click("Create")
        owner.sees(f"DeviceId={device_id};SharedAccessKey=")
        owner.click(f"Open {device_id}", "link")
        owner.sees("The twin has no properties yet.")
        owner.check_commands()
        owner.press("Escape")
        owner.sees(device_id, "table")

    device = hub.device("stranger")
    owner.open("device?id=stranger")
    owner.sees("Live", ".stream .status")
    with sdk_device(device) as client:
        client.patch_twin_reported_properties(
            {"__proto__": {"tag": "script", "props": {}, "children": ["alert(3)"]}, "<b>": ATTACK}
        )
        client.send_message(
            json_message(json.dumps({"a": ATTACK}) + "\u202e" + "x" * 100_000, ATTACK, **{ATTACK: ATTACK})
        )
    owner.sees(ATTACK, "Twin")
    owner.page.get_by_role("button", name="Telemetry {").click()
    owner.click("Where did it go?", "link")
    owner.sees(f'{ATTACK}"}}\\u{{202e}}xxx', "pre.block")
    owner.check("attack")
    expect(owner.page.locator("main img, main script")).to_have_count(0)
    assert "TrustedHTML" in owner.page.evaluate(
        "() => { try { document.body.innerHTML = 'x' } catch (error) { return error.message } }"
    )
    owner.problems = [problem for problem in owner.problems if "TrustedHTML" not in problem]


def test_flood_on_a_slow_connection_leaves_the_page_usable(hub, owner):
    device = hub.device("flood")
    owner.open("device?id=flood")
    owner.sees("Live", ".stream .status")
    network = {"offline": False, "latency": 200, "downloadThroughput": 100_000, "uploadThroughput": 50_000}
    owner.context.new_cdp_session(owner.page).send("Network.emulateNetworkConditions", network)
    client = paho.Client(device.id)
    client.username_pw_set(device.user, device.token())
    client.tls_set(hub.ca)
    client.connect(hub.hostname, 8883)
    client.loop_start()
    stop = threading.Event()

    def flood():
        while not stop.wait(0.05):
            for number in range(100):
                client.publish(device.topic, json.dumps({"n": number}))

    sender = threading.Thread(target=flood)
    sender.start()
    try:
        owner.sees("entries are left out")
        hub.registry.update_twin(device, {"properties": {"desired": {"rare": 1}}})
        owner.click("Twin")
        owner.sees('"rare":1', "Activity")
        owner.click("All")
        until(lambda: 50 <= owner.page.locator(".stream li").count() <= 250, "a limited list")
        owner.fill("Filter the activity", "NEEDLE")
        client.publish(device.topic, "a needle in the flood")
        owner.sees("a needle in the flood", "Activity")
    finally:
        stop.set()
        sender.join()
        client.disconnect()
        client.loop_stop()
